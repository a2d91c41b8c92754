//! The flags of the backup commands.

use std::path::PathBuf;

use crate::{DEFAULT_DATA_DIR, Target};

#[derive(Debug, clap::Args)]
pub struct Backup {
    /// Backup file to create, which must not exist, or to verify
    pub file: PathBuf,
    /// Read the data directory of a stopped node, without changing it, and list what that node lacks
    #[arg(long)]
    pub(crate) offline: bool,
    /// Data directories of further stopped nodes of the cluster; each Raft group is read from the newest replica
    #[arg(long, value_name = "DIR", num_args = 1.., requires = "offline", conflicts_with = "verify")]
    pub merge: Vec<PathBuf>,
    /// Encrypt an offline backup for this public key instead of the cluster's recipients; may be repeated
    #[arg(long = "recipient", value_name = "KEY", requires = "offline", conflicts_with = "verify")]
    pub recipients: Vec<String>,
    /// Check that an existing file is a complete and intact backup; needs no node
    #[arg(long, conflicts_with_all = ["offline", "without_shards"])]
    pub(crate) verify: bool,
    /// File with the private key of an encrypted backup
    #[arg(long, value_name = "FILE", requires = "verify", conflicts_with_all = ["offline", "without_shards"])]
    pub identity: Option<PathBuf>,
    /// Omit these shards, with their state and activations; --offline can save a shard that has a replica left
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub without_shards: Vec<u16>,
    /// Include the packages of downloaded toolchains, so that a restore needs no channel
    #[arg(long, conflicts_with = "verify")]
    pub toolchains: bool,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// File written by `whisp cluster backup`, or a scheduled backup
    pub file: PathBuf,
    /// File with the private key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Data directory of the new cluster's first node; it must be empty or absent
    #[arg(long, value_name = "DIR", env = "WHISP_DATA_DIR", default_value = DEFAULT_DATA_DIR)]
    pub data_dir: PathBuf,
}

#[derive(Debug, clap::Args)]
pub struct BackupKey {
    /// File to create for the private key; must not exist
    pub file: PathBuf,
}
