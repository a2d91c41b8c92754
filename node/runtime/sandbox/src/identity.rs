//! The name under which a node's cgroups, interfaces and firewall rules appear on the host.
//!
//! It derives from a random token in the state directory, because nodes in containers have equal paths, and from the
//! device and inode of the token's file, because a copy or a snapshot of the directory has an equal token.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::{self, Read},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::Path,
    time::{Duration, Instant},
};

use sha2::{Digest, Sha256};

const FILE: &str = "identity";

/// How long a start waits for the reaper of the previous run.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_POLL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) struct Identity {
    /// Such as `w3fa2b1`.
    pub name: String,
    /// Selects among ranges of uids or addresses.
    pub seed: u64,
}

impl Identity {
    /// The identity of `state_dir`, and a file that excludes other nodes from it until all its duplicates are closed.
    pub(crate) fn claim(state_dir: &Path) -> io::Result<(Self, File)> {
        let file = open(&state_dir.join(FILE))?;
        let began = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok((Self::of(&file, &read_or_create(&file)?)?, file)),
                Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_TIMEOUT => std::thread::sleep(LOCK_POLL),
                Err(TryLockError::WouldBlock) => return Err(io::Error::other("another node uses this directory")),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }

    /// `None` if no node has claimed `state_dir`.
    pub(crate) fn find(state_dir: &Path) -> Option<Self> {
        let file = File::open(state_dir.join(FILE)).ok()?;
        Self::of(&file, &read(&file).ok()??).ok()
    }

    /// The identity that earlier releases used. It stays the same when the directory is mounted from another device.
    pub(crate) fn of_path(canonical_state_dir: &Path) -> Self {
        Self::from_bytes(canonical_state_dir.as_os_str().as_encoded_bytes())
    }

    fn of(file: &File, token: &str) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self::from_bytes(format!("{token}:{}:{}", metadata.dev(), metadata.ino()).as_bytes()))
    }

    fn from_bytes(bytes: &[u8]) -> Self {
        let digest = Sha256::digest(bytes);
        let seed = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        // Six digits, because the name of an interface has only 15 characters.
        Self { name: format!("w{:06x}", seed >> 8), seed: seed.into() }
    }

    pub(crate) fn cgroup(&self) -> String {
        format!("whisp-{}", self.name)
    }
}

/// The random token in the file `path`, which is written on first use. Blocks.
pub fn stored_token(path: &Path) -> io::Result<String> {
    read_or_create(&open(path)?)
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// `None` if the file is new, or its first write was interrupted.
fn read(file: &File) -> io::Result<Option<String>> {
    let mut token = [0; 32];
    file.read_at(&mut token, 0)?;
    Ok(token.iter().all(u8::is_ascii_hexdigit).then(|| String::from_utf8_lossy(&token).into_owned()))
}

fn read_or_create(file: &File) -> io::Result<String> {
    if let Some(token) = read(file)? {
        return Ok(token);
    }
    let mut random = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut random)?;
    let token = format!("{:032x}", u128::from_ne_bytes(random));
    file.write_all_at(format!("{token}\n").as_bytes(), 0)?;
    Ok(token)
}
