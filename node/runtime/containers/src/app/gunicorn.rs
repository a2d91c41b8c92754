//! Hides a pause from gunicorn, which would otherwise take its workers for hung and kill them.
//!
//! Each worker touches a deleted file, whose age the master compares with `--timeout`. Moving the file's time forward by
//! the length of the pause works for any command line, and leaves the timeout in force.
//!
//! Source: benoitc/gunicorn `workers/workertmp.py`; `arbiter.py`, `murder_workers`.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, Timespec, Timestamps};
use tokio::task::{JoinHandle, spawn_blocking};
use whisp_base::task;

const FILE_PREFIX: &[u8] = b"wgunicorn-";
/// The search covers this many open files, beginning with those of the parent processes.
const MAX_DESCRIPTORS: usize = 4096;

/// The heartbeat files of a paused container.
pub(super) struct Heartbeats {
    /// Returns paths in `/proc`.
    search: Option<JoinHandle<Vec<PathBuf>>>,
    paused_at: Instant,
}

impl Heartbeats {
    /// Searches the process `root` and its descendants in the background, because a request may be waiting for the pause.
    pub fn find(root: Option<i32>) -> Self {
        Self { search: root.map(|root| spawn_blocking(move || search(root))), paused_at: Instant::now() }
    }

    /// Call it before the container resumes.
    pub async fn skip_pause(self) {
        let Self { search: Some(search), paused_at } = self else { return };
        let descriptors = search.await.unwrap_or_default();
        if descriptors.is_empty() {
            return;
        }
        let advance_all = move || descriptors.iter().try_for_each(|path| advance(path, paused_at.elapsed()));
        if let Ok(Err(error)) = task::blocking(advance_all).await {
            tracing::debug!(%error, "failed to advance gunicorn's heartbeats");
        }
    }
}

fn search(root: i32) -> Vec<PathBuf> {
    let processes = whisp_sandbox::descendants(root).into_iter();
    let open_files = processes.filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten().flatten();
    // Both the master and the worker have the file open.
    let mut by_file = BTreeMap::new();
    for descriptor in open_files.take(MAX_DESCRIPTORS).map(|entry| entry.path()) {
        if let Ok(file) = fs::read_link(&descriptor)
            && file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(FILE_PREFIX))
        {
            by_file.entry(file).or_insert(descriptor);
        }
    }
    by_file.into_values().collect()
}

/// Older releases of gunicorn read the time of the last status change, which this sets to the present.
fn advance(descriptor: &Path, pause: Duration) -> io::Result<()> {
    // The container chooses the file, so the node pins it without opening it, and accepts only a deleted, empty one.
    let file = File::from(rustix::fs::open(descriptor, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
    let status = file.metadata()?;
    if !status.is_file() || status.nlink() > 0 || status.size() > 0 {
        return Ok(());
    }
    let seconds = status.mtime().saturating_add_unsigned(pause.as_secs() + 1);
    let time = Timespec { tv_sec: seconds, tv_nsec: status.mtime_nsec() };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, format!("/proc/self/fd/{}", file.as_raw_fd()), &times, AtFlags::empty())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deleted_file_is_advanced() {
        let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let before = file.metadata().unwrap().mtime();
        let advanced_by = || {
            advance(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref(), Duration::from_millis(59_500)).unwrap();
            file.metadata().unwrap().mtime() - before
        };
        assert_eq!(advanced_by(), 0);
        path.close().unwrap();
        assert_eq!(advanced_by(), 60);
    }
}
