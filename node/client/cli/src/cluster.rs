//! `whisp cluster`.

pub mod backup;
mod finalize;
mod interrupt;
mod verify;

use clap::Subcommand;

use self::{
    backup::{Backup, BackupKey, Restore},
    finalize::Finalize,
    verify::Verify,
};
use super::{CliError, Target, audit::OfCluster, notify::TargetCommand, server::ServerCommand};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Back up a cluster to one file, or verify such a file
    ///
    /// The backup contains users and their keys, limits, packages, actions with their code, triggers, rules,
    /// activation records, and accepted activations that have not finished. Run this command on any node. If the cluster
    /// has lost its quorum for good, stop a surviving node and use --offline.
    ///
    /// The file holds all keys, parameters and results. It is encrypted for the cluster's backups.recipients, if there are
    /// any, and only its owner can read it. It does not contain the [parameter_storage] keys, so back up the configuration
    /// file too.
    Backup(Backup),
    /// Create a key pair that encrypts backups
    ///
    /// Writes the private key to a file and prints the public key, which goes into `recipients` under [backups]. Keep
    /// the file away from the nodes: without it, the backups cannot be restored.
    BackupKey(BackupKey),
    /// Create a new cluster from a backup
    ///
    /// Creates the data directory of the first node; run it as the user that will run the node. Then start the node
    /// with `whisp start`, and join other nodes with empty data directories. Accepted activations that had not started
    /// at backup time run in the new cluster, even if the old cluster has run them since. Those that were running are
    /// recorded as lost.
    Restore(Restore),
    /// Check that all replicas are consistent; exits with 1 if they differ or a node does not respond
    ///
    /// Every node reads and checksums all of its data while it continues to serve.
    Verify(Verify),
    /// Finish a rolling upgrade by enabling the new version's features; this cannot be undone
    ///
    /// Every node must be running the new version. The command lists the actions that would become public web actions
    /// and asks for confirmation. Afterwards older versions cannot open the data directories, join the cluster or
    /// restore new backups. If it is interrupted, run it again.
    Finalize(Finalize),
    /// Show who changed what, when and from where, in all namespaces and as an operator
    Audit(OfCluster),
    /// Post the cluster's problems to Slack, Discord, Teams, ntfy or a webhook
    ///
    /// A cluster that has lost its quorum cannot send messages, so also monitor /ready?quorum from outside.
    #[command(subcommand)]
    Notify(TargetCommand<Target>),
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::Backup(command) => command.run(),
        Command::BackupKey(command) => ServerCommand::BackupKey(command).run(),
        Command::Restore(command) => ServerCommand::Restore(command).run(),
        Command::Verify(command) => command.run(),
        Command::Finalize(command) => command.run(),
        Command::Notify(command) => command.run(),
        Command::Audit(command) => command.run(),
    }
}
