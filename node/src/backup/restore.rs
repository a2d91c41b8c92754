//! Verifies a backup, and builds the data directory of a new cluster's first node from it.

use std::{
    collections::BTreeSet,
    fs::{self, File, TryLockError},
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::level::FeatureLevel;
use raft_store::{
    GroupId, OpenError, Options, Restoring, StillOpen, Store, StoreError,
    backup::{About, BackupError, Part, Reader},
};
use whisp_cluster::{
    blobs::files::{BlobError, Blobs},
    membership::bootstrap,
};
use whisp_entities::auth::{DataKey, DataKeyError};

use super::{
    code::References,
    first_start::{FirstStart, UsedKeys},
};
use crate::backup_encryption::Identities;

/// Name of the store directory until the restore completes. Other files of a partial restore are harmless.
pub const UNFINISHED: &str = "store.part";
/// Timeout for closing the store.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why nothing was restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("{}: {source}", file.display())]
    Backup { file: PathBuf, source: BackupError },
    #[error("{} is not empty; restore into an empty or new directory", .0.display())]
    NotEmpty(PathBuf),
    #[error("another restore is in progress in {}", .0.display())]
    Busy(PathBuf),
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Close(#[from] StillOpen),
    #[error(transparent)]
    DataKey(#[from] DataKeyError),
    #[error(transparent)]
    Code(#[from] BlobError),
}

fn failed(path: &Path) -> impl Fn(io::Error) -> RestoreError {
    move |source| RestoreError::Io { path: path.to_owned(), source }
}

/// Restores `file` into `data_dir`, which must be empty or absent, as the first node of a new cluster. The file is
/// verified in a first pass before anything is written. `tell` receives the phase and the bytes processed. An
/// interrupted restore can be run again. Blocking.
///
/// # Errors
/// [`RestoreError`].
pub fn restore(file: &Path, data_dir: &Path, tell: &mut dyn FnMut(&str, u64)) -> Result<(), RestoreError> {
    restore_with(file, &Identities::default(), data_dir, tell).map(drop)
}

/// Like [`restore`], for a backup that may be encrypted. Returns the toolchains that containers need and it lacks.
pub fn restore_with(
    file: &Path,
    keys: &Identities,
    data_dir: &Path,
    tell: &mut dyn FnMut(&str, u64),
) -> Result<BTreeSet<String>, RestoreError> {
    check_empty(data_dir)?;
    let contents = verify(file, keys, tell)?;
    let (about, mut reader) = open(file, keys)?;
    let (unfinished, _lock) = claim(data_dir)?;
    let store = Store::open(&unfinished, Options::default())?;
    store.raise_data_version(reader.level())?;
    DataKey::adopt(data_dir, &about.data_key)?;
    let blobs = Blobs::open(data_dir.join("blobs"))?;
    let founder = bootstrap::founder(uuid::Uuid::new_v4().to_string());
    let mut restoring = Restoring::new(store.clone(), founder.clone(), about.taken_ms);
    let mut used_keys = UsedKeys::default();
    while let Some(part) = reader.next_part().map_err(unreadable(file))? {
        match part {
            Part::State { group, index, chunk } => {
                if GroupId::of_number(group) == Some(GroupId::Meta) {
                    used_keys.add_chunk(&chunk).map_err(io::Error::other).map_err(failed(file))?;
                }
                restoring.write(group, index, &chunk)?;
            }
            Part::Code(part) => {
                blobs.write_part(&part.upload, part.offset, &part.chunk)?;
                if let Some(sha256) = &part.sha256 {
                    blobs.finish(&part.upload, sha256)?;
                }
            }
            // The reader never returns these.
            Part::End | Part::BrokenOff(_) => {}
        }
        tell("restored", reader.bytes());
    }
    drop(restoring);
    FirstStart::prepare(data_dir, &store, &used_keys).map_err(failed(data_dir))?;
    store.set_identity(&bootstrap::new_identity(None, Some(founder)))?;
    store.close(CLOSE_TIMEOUT)?;
    // The rename commits the restore.
    fs::rename(&unfinished, data_dir.join("store")).map_err(failed(&unfinished))?;
    File::open(data_dir).and_then(|dir| dir.sync_all()).map_err(failed(data_dir))?;
    Ok(contents.omitted_toolchains)
}

/// What a complete backup holds.
pub struct Contents {
    pub taken_ms: u64,
    pub level: FeatureLevel,
    pub shards: BTreeSet<u16>,
    pub code_blobs: u64,
    /// Those that containers need.
    pub omitted_toolchains: BTreeSet<String>,
}

/// Reads all of `file` and checks its checksums. Blocking.
pub fn verify(file: &Path, keys: &Identities, tell: &mut dyn FnMut(&str, u64)) -> Result<Contents, RestoreError> {
    let (about, mut reader) = open(file, keys)?;
    let (mut shards, mut code_blobs, mut references) = (BTreeSet::new(), 0, References::default());
    while let Some(part) = reader.next_part().map_err(unreadable(file))? {
        match part {
            Part::State { group, chunk, .. } => match GroupId::of_number(group) {
                Some(GroupId::Shard(shard)) => {
                    shards.insert(shard.0);
                }
                Some(GroupId::Meta) => references.add_chunk(&chunk).map_err(io::Error::other).map_err(failed(file))?,
                None => {}
            },
            // Blobs follow `meta`.
            Part::Code(part) => {
                let is_code = part.sha256.is_some_and(|sha256| references.packages.remove(&sha256).is_none());
                code_blobs += u64::from(is_code);
            }
            Part::End | Part::BrokenOff(_) => {}
        }
        tell("checked", reader.bytes());
    }
    let omitted_toolchains = references.packages.into_values().flat_map(|package| package.needed_by).collect();
    Ok(Contents { taken_ms: about.taken_ms, level: reader.level(), shards, code_blobs, omitted_toolchains })
}

fn open(file: &Path, keys: &Identities) -> Result<(About, Reader<Box<dyn Read>>), RestoreError> {
    let plaintext = File::open(file).and_then(|opened| keys.decrypt(BufReader::new(opened)));
    plaintext.map_err(BackupError::Io).and_then(Reader::open).map_err(unreadable(file))
}

fn unreadable(file: &Path) -> impl Fn(BackupError) -> RestoreError {
    move |source| RestoreError::Backup { file: file.to_owned(), source }
}

/// Rejects a non-empty directory, unless it holds an interrupted restore.
fn check_empty(data_dir: &Path) -> Result<(), RestoreError> {
    let is_empty = match fs::read_dir(data_dir) {
        // A fresh file system has `lost+found`, and runtimes and toolchains may be installed before the restore.
        Ok(mut found) => found.all(|entry| {
            entry
                .is_ok_and(|entry| matches!(entry.file_name().to_str(), Some("lost+found" | "runtimes" | "toolchains")))
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(failed(data_dir)(error)),
    };
    if is_empty || data_dir.join(UNFINISHED).exists() {
        return Ok(());
    }
    Err(RestoreError::NotEmpty(data_dir.to_owned()))
}

/// Locks `data_dir` and removes any partial store. Returns the path for the new store and the lock.
fn claim(data_dir: &Path) -> Result<(PathBuf, File), RestoreError> {
    let failed = failed(data_dir);
    fs::create_dir_all(data_dir).map_err(&failed)?;
    let lock = File::open(data_dir).map_err(&failed)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(RestoreError::Busy(data_dir.to_owned())),
        Err(TryLockError::Error(source)) => return Err(failed(source)),
    }
    // Check again under the lock.
    check_empty(data_dir)?;
    let unfinished = data_dir.join(UNFINISHED);
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished).map_err(&failed)?;
    }
    Ok((unfinished, lock))
}
