//! Errors of opening, reading and writing the store.

use std::{io, path::PathBuf};

use protocol::codec::DecodeError;

/// Why a data directory cannot be opened. The directory is unchanged, except that a torn WAL tail may have been
/// dropped.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// RocksDB was compiled for CPU features that this machine lacks.
    #[error("this program needs a processor with SSE4.2 and PCLMULQDQ")]
    Processor,
    #[error("data directory {dir}: {source}", dir = dir.display())]
    Io { dir: PathBuf, source: io::Error },
    #[error("data directory {dir} is in use by another process: {detail}", dir = dir.display())]
    InUse { dir: PathBuf, detail: String },
    #[error(
        "data directory {dir} was written by a newer whisp: its data version is {found}, this build knows up to {known}; \
         start the newer version, or restore a backup",
        dir = dir.display()
    )]
    NewerVersion { dir: PathBuf, found: u32, known: u32 },
    #[error("data directory {dir} has a database without a data version: not a Whisp store", dir = dir.display())]
    NoVersion { dir: PathBuf },
    /// Durable data is corrupt. Starting would lose acknowledged writes.
    #[error(
        "{file} is damaged at byte {offset}: {cause}; it was durable, so starting would lose acknowledged writes: \
         restore the file or this node's data from another copy",
        file = file.display()
    )]
    DamagedLog { file: PathBuf, offset: u64, cause: String },
    #[error("data directory {dir} is damaged: {detail}", dir = dir.display())]
    Damaged { dir: PathBuf, detail: String },
    #[error("data directory {dir}: {source}", dir = dir.display())]
    Store { dir: PathBuf, source: StoreError },
}

/// Why the store could not be read or written.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    #[error("rocksdb: {0}")]
    RocksDb(#[from] rocksdb::Error),
    /// Stored bytes cannot be decoded: they are corrupt, or a newer version wrote them.
    #[error("{what} cannot be read: {cause}")]
    Unreadable { what: String, cause: String },
    /// A non-blocking read found the value uncached or too large.
    #[error("read would block: value is not cached or is too large")]
    NotAtHand,
    /// A write to disk has failed. What is durable is now unknown, so all further writes are rejected.
    #[error("an earlier write to disk failed: {0}; the process must be restarted")]
    Failed(String),
    /// A command that is invalid for this group.
    #[error("log entry {index} of {group}: {cause}; stopping the group")]
    Command { group: String, index: u64, cause: String },
    /// A received snapshot is incomplete or damaged.
    #[error("snapshot: {0}")]
    Snapshot(String),
}

impl StoreError {
    pub(crate) fn unreadable(what: impl Into<String>, cause: &DecodeError) -> Self {
        Self::Unreadable { what: what.into(), cause: cause.to_string() }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}
