//! The temporary directory of one project's `whisp dev`: the node's data and log, and the client's properties.
//!
//! Its name derives from the user and the project. A second terminal therefore keeps working when `whisp dev` restarts,
//! and each start removes what a power failure left.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use sha2::{Digest, Sha256};

use crate::Error;

/// How long a start waits for the previous `whisp dev` of the project to finish cleaning up.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while it saves its state, which may be large.
const SAVING_TIMEOUT: Duration = Duration::from_secs(120);
const LOCK_POLL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone)]
pub(super) struct Scratch {
    pub path: PathBuf,
    pub remove_cgroups: fn(&Path),
}

impl Scratch {
    /// The directory for the project in `directory`, a canonical path. It need not exist.
    pub fn of(directory: &Path, remove_cgroups: fn(&Path)) -> Result<Self, Error> {
        let digest = Sha256::digest(directory.as_os_str().as_encoded_bytes());
        let hash = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        let parent = std::env::temp_dir();
        let parent = parent.canonicalize().map_err(|error| Error::io("use the temporary directory", &parent, error))?;
        let scratch = Self { path: parent.join(format!("whisp-dev-{}-{hash:08x}", own_uid())), remove_cgroups };
        scratch.check_owner()?;
        Ok(scratch)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.path.join("data")
    }

    pub fn config(&self) -> PathBuf {
        self.path.join("whisp.toml")
    }

    pub fn log(&self) -> PathBuf {
        self.path.join("node.log")
    }

    pub fn properties(&self) -> PathBuf {
        self.path.join("wskprops")
    }

    /// Holds the path to which the node's state is still to be saved.
    pub fn state_destination(&self) -> PathBuf {
        self.path.join("state-destination")
    }

    /// Exists once the node has ended.
    pub fn saving(&self) -> PathBuf {
        self.path.join("saving")
    }

    /// Creates the directory empty, after calling `salvage` for one that an earlier run has left. It is locked until the
    /// returned file and all its duplicates are closed.
    pub fn claim(&self, salvage: impl Fn()) -> Result<File, Error> {
        let began = Instant::now();
        let mut timeout = LOCK_TIMEOUT;
        loop {
            let created = match DirBuilder::new().mode(0o700).create(&self.path) {
                Ok(()) => true,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
                Err(error) => return Err(Error::io("create", &self.path, error)),
            };
            self.check_owner()?;
            if self.saving().exists() {
                timeout = SAVING_TIMEOUT;
            }
            match self.try_lock().map_err(|error| Error::io("lock", &self.path, error))? {
                Some(lock) if created => return Ok(lock),
                Some(_lock) => {
                    salvage();
                    self.remove().map_err(|error| Error::io("remove", &self.path, error))?;
                }
                None if began.elapsed() < timeout => std::thread::sleep(LOCK_POLL),
                None => {
                    let text = "`whisp dev` is already running for this project; use that one, or stop it with Ctrl-C";
                    return Err(Error::Failed(text.to_owned()));
                }
            }
        }
    }

    /// `None` if another process holds the lock, or has removed the directory meanwhile.
    fn try_lock(&self) -> io::Result<Option<File>> {
        let directory = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        match directory.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        Ok(self.is_locked_by(&directory).then_some(directory))
    }

    /// Whether `lock` is this directory, and not one that had its name.
    pub fn is_locked_by(&self, lock: &File) -> bool {
        let (Ok(held), Ok(current)) = (lock.metadata(), fs::symlink_metadata(&self.path)) else { return false };
        current.is_dir() && (held.dev(), held.ino()) == (current.dev(), current.ino())
    }

    /// The name is predictable, so another user may have taken it.
    fn check_owner(&self) -> Result<(), Error> {
        match fs::symlink_metadata(&self.path) {
            Ok(found) if !found.is_dir() || found.uid() != own_uid() => Err(Error::Failed(format!(
                "`{}` is not a directory of yours; remove it, or set TMPDIR to another directory",
                self.path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Removes the directory, and the cgroups that its node leaves if it is killed. The caller holds the lock.
    pub fn remove(&self) -> io::Result<()> {
        for sandboxes in ["sandbox", "egress"] {
            (self.remove_cgroups)(&self.data_dir().join(sandboxes));
        }
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// Creates a file that only its owner can read.
pub(super) fn write_private(path: &Path, text: &str) -> Result<(), Error> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| Error::io("write", path, error))
}

fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_removes_leftovers_and_excludes_others() {
        let parent = tempfile::tempdir().unwrap();
        let scratch = Scratch { path: parent.path().join("dev"), remove_cgroups: |_| () };
        fs::create_dir_all(scratch.data_dir()).unwrap();
        let lock = scratch.claim(|| ()).unwrap();
        assert_eq!(fs::read_dir(&scratch.path).unwrap().count(), 0);
        assert_eq!(fs::metadata(&scratch.path).unwrap().mode() & 0o777, 0o700);
        assert!(scratch.try_lock().unwrap().is_none());
        drop(lock);
    }

    #[test]
    fn a_symbolic_link_in_its_place_is_not_followed() {
        let parent = tempfile::tempdir().unwrap();
        let (scratch, precious) =
            (Scratch { path: parent.path().join("dev"), remove_cgroups: |_| () }, parent.path().join("precious"));
        fs::create_dir_all(precious.join("data")).unwrap();
        std::os::unix::fs::symlink(&precious, &scratch.path).unwrap();
        assert!(scratch.claim(|| ()).unwrap_err().to_string().contains("set TMPDIR"));
        assert!(precious.join("data").exists());
    }
}
