//! Removes a command's temporary files, which contain secrets, when SIGINT or SIGTERM ends it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context;
use parking_lot::Mutex;

const EXIT_CODE: i32 = 130;
/// Other threads may still create files in a directory that is being removed.
const ATTEMPTS: usize = 10;

/// The paths to remove.
pub struct OnInterrupt(Arc<Mutex<Vec<PathBuf>>>);

impl OnInterrupt {
    pub fn listen() -> anyhow::Result<Self> {
        let paths = Arc::<Mutex<Vec<PathBuf>>>::default();
        let registered = Arc::clone(&paths);
        let handler = move || {
            // Held until the exit, so that nothing more is created.
            let paths = registered.lock();
            for path in paths.iter().filter(|path| !(0..ATTEMPTS).any(|_| remove(path))) {
                eprintln!("whisp: cannot remove {}, which contains secrets", path.display());
            }
            eprintln!("whisp: interrupted");
            // SAFETY: a call without pointers. `exit` would run RocksDB's static destructors under its running threads.
            unsafe { libc::_exit(EXIT_CODE) };
        };
        whisp_project::on_stop(handler).context("cannot listen for signals")?;
        Ok(Self(paths))
    }

    /// Runs `create`, and registers the path that it returns before a signal can end the process.
    pub fn register<T, E>(&self, create: impl FnOnce() -> Result<(PathBuf, T), E>) -> Result<T, E> {
        let mut paths = self.0.lock();
        let (path, created) = create()?;
        paths.push(path);
        Ok(created)
    }
}

impl Drop for OnInterrupt {
    /// Waits for the exit if a signal is being handled, so that the failure which the removal causes is not reported.
    fn drop(&mut self) {
        self.0.lock().clear();
    }
}

/// Returns whether `path` is gone.
fn remove(path: &Path) -> bool {
    let _ = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    !path.exists()
}
