//! Slow and hanging fsyncs for unmodified nodes, through the preloaded library `inputs/slow_fsync.c`.

use std::{fs, time::Duration};

use tempfile::{TempDir, TempPath};

use crate::{
    machine,
    node::{Options, TestNode, inputs},
};

const LIBRARY: &str = "slow_fsync.so";

/// Controls the fsync latency of the nodes that were started with [`SlowDisks::preload`]. It must outlive them.
pub struct SlowDisks {
    folder: TempDir,
}

impl SlowDisks {
    /// Compiles the library. No fsync is delayed yet.
    ///
    /// # Panics
    /// If there is no C compiler.
    pub fn build() -> Self {
        let folder = tempfile::Builder::new().prefix("whisp-fsync-").tempdir().expect("a temporary folder");
        let (library, source) = (folder.path().join(LIBRARY), inputs().join("slow_fsync.c"));
        let (library, source) = (library.to_string_lossy(), source.to_string_lossy());
        machine::run("cc", &["-O1", "-shared", "-fPIC", "-o", &library, &source, "-ldl"]);
        Self { folder }
    }

    pub fn preload(&self, mut like: Options) -> Options {
        let folder = self.folder.path().display();
        like.environment.extend([("LD_PRELOAD", format!("{folder}/{LIBRARY}")), ("SLOW_FSYNC", folder.to_string())]);
        like
    }

    /// Makes every fsync take at least `latency`, on nodes that have no latency of their own.
    pub fn set_all(&self, latency: Duration) {
        self.write("all", latency);
    }

    /// Makes every fsync of the running process of `node` take at least `latency`.
    pub fn set(&self, node: &TestNode, latency: Duration) {
        self.write(&node.pid().to_string(), latency);
    }

    /// Undoes [`Self::set`] for the process `pid`, which may have ended.
    pub(crate) fn unset(&self, pid: i32) {
        fs::remove_file(self.folder.path().join(pid.to_string())).expect("the process has a latency of its own");
    }

    /// Blocks every fsync of the running process of `node` until the returned value is dropped.
    pub(crate) fn hang(&self, node: &TestNode) -> TempPath {
        let name = format!("{}.hangs", node.pid());
        let marker = tempfile::Builder::new().prefix(&name).rand_bytes(0).tempfile_in(self.folder.path());
        marker.expect("the folder is writable").into_temp_path()
    }

    /// Replaces the file atomically, because nodes read it at any time.
    fn write(&self, name: &str, latency: Duration) {
        let draft = self.folder.path().join(format!("{name}.new"));
        fs::write(&draft, latency.as_millis().to_string()).expect("the folder is writable");
        fs::rename(draft, self.folder.path().join(name)).expect("the folder is writable");
    }
}
