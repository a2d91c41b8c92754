//! What the server adds to the command line: the commands that need its code, and the way to a node on this machine.

pub(crate) mod backup;
pub mod runtimes;

use std::{fs::File, path::Path, sync::OnceLock, time::Duration};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use reqwest::blocking::ClientBuilder;
use whisp_admin_api::Problem;

use self::backup::{Backup, BackupKey, Restore};
use crate::{CliError, client_only};

/// A static, because clap builds the grammar in functions that take no context. Empty in the client.
static SERVER: OnceLock<&'static dyn Server> = OnceLock::new();

/// The server's part of the program.
pub trait Server: Sync {
    fn run(&self, command: ServerCommand) -> Result<(), CliError>;

    /// Adds the flags that configure a node, whose values have the server's types.
    fn add_node_flags(&self, command: Command) -> Command;

    /// What `whisp dev` needs to run a node of its own.
    fn dev_node(&self) -> whisp_project::LocalNode;

    /// Points `builder` at the socket in `data_dir` that serves `route`, for as long as the returned directory is open.
    fn use_socket(
        &self,
        builder: ClientBuilder,
        data_dir: &Path,
        route: &str,
    ) -> Result<(ClientBuilder, File), CliError>;

    /// Waits up to `timeout` for a node to listen on that socket. The error says why none does.
    fn wait_for_socket(&self, data_dir: &Path, timeout: Duration) -> Result<(), CliError>;

    /// Why the node on `data_dir` is not ready, if it is starting.
    fn startup_problems(&self, data_dir: &Path) -> Option<Vec<Problem>>;
}

/// A command that only the server can run. `client_only.rs` has the client's advice for each.
pub enum ServerCommand {
    Start(NodeFlags),
    Doctor(Doctor),
    Runtimes(runtimes::Command),
    OfflineBackup(Backup),
    VerifyBackup(Backup),
    BackupKey(BackupKey),
    Restore(Restore),
}

/// The values of the flags of [`Server::add_node_flags`].
#[derive(Debug)]
pub struct NodeFlags(pub ArgMatches);

/// Takes the flags, environment variables and configuration file of `whisp start`.
#[derive(Debug, Args)]
pub struct Doctor {
    #[command(flatten)]
    pub node: NodeFlags,
    /// Print the output as JSON
    #[arg(long)]
    pub json: bool,
}

/// Makes this process the server. Call it before [`crate::run`]; later calls change nothing.
pub fn install(server: &'static dyn Server) {
    SERVER.get_or_init(|| server);
}

pub(crate) fn installed() -> Option<&'static dyn Server> {
    SERVER.get().copied()
}

impl ServerCommand {
    pub(crate) fn run(self) -> Result<(), CliError> {
        installed().ok_or_else(|| CliError::Usage(format!("this command {}", client_only::NEEDS_SERVER)))?.run(self)
    }
}

impl FromArgMatches for NodeFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

impl Args for NodeFlags {
    fn augment_args(command: Command) -> Command {
        match installed() {
            Some(server) => server.add_node_flags(command),
            None => command,
        }
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
