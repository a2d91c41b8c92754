//! The server's command line: that of the crate `whisp-cli`, plus what needs the node's code or its machine.
//!
//! Exit codes: 0 success, 1 refused or failed, 2 usage error, 3 node unreachable, 4 node removed. The commands for
//! namespaces use those of `wsk`.

mod auto_address;
mod backup;
mod dev_state;
mod doctor;
mod offline_report;
#[cfg(test)]
mod reference;
mod runtimes;
mod service;
mod socket;
mod start;

use std::{ffi::OsString, fs::File, path::Path, process::ExitCode, time::Duration};

use clap::{Args, FromArgMatches};
use reqwest::blocking::ClientBuilder;
use whisp_admin_api::Problem;
use whisp_cli::{
    CliError,
    server::{self, NodeFlags, Server, ServerCommand},
};
use whisp_logging::stderr;
use whisp_project::LocalNode;

use crate::admin::problems::startup;

/// Runs the command that `arguments` (with the program's name) ask for.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    server::install(&LocalServer);
    whisp_cli::run(arguments)
}

struct LocalServer;

impl Server for LocalServer {
    fn run(&self, command: ServerCommand) -> Result<(), CliError> {
        match command {
            ServerCommand::Start(flags) => exit_immediately(start::run(start_arguments(&flags)?)),
            ServerCommand::Doctor(command) => doctor::run(&command.node.0, command.json),
            ServerCommand::Runtimes(command) => runtimes::run(command),
            ServerCommand::OfflineBackup(command) => backup::take_offline(command),
            ServerCommand::VerifyBackup(command) => backup::verify(command),
            ServerCommand::BackupKey(command) => backup::create_key(&command.file),
            ServerCommand::Restore(command) => exit_immediately(backup::restore(command)),
        }
    }

    fn add_node_flags(&self, command: clap::Command) -> clap::Command {
        start::Arguments::augment_args(command)
    }

    fn dev_node(&self) -> LocalNode {
        LocalNode { read_state: dev_state::read, remove_cgroups: whisp_sandbox::remove_cgroups }
    }

    fn use_socket(
        &self,
        builder: ClientBuilder,
        data_dir: &Path,
        route: &str,
    ) -> Result<(ClientBuilder, File), CliError> {
        socket::configure(builder, data_dir, route)
    }

    fn wait_for_socket(&self, data_dir: &Path, timeout: Duration) -> Result<(), CliError> {
        socket::wait(data_dir, timeout)
    }

    fn startup_problems(&self, data_dir: &Path) -> Option<Vec<Problem>> {
        startup::read(data_dir)
    }
}

fn start_arguments(flags: &NodeFlags) -> Result<start::Arguments, CliError> {
    start::Arguments::from_arg_matches(&flags.0).map_err(|error| CliError::Usage(error.to_string()))
}

/// Exits without running static destructors. A normal exit would destroy RocksDB's static mutexes while compaction
/// threads use them, which aborts the process. All durable state is already on disk.
fn exit_immediately(outcome: Result<(), CliError>) -> ! {
    use std::io::Write;
    if let Err(error) = &outcome {
        stderr::write_line(format!("{}\n", error.line()).into_bytes());
    }
    stderr::flush();
    let code = outcome.map_or_else(|error| error.exit_code(), |()| 0);
    // There is nowhere left to report a failure.
    let _ = std::io::stdout().flush();
    // SAFETY: `_exit` terminates the process without accessing its memory.
    unsafe { libc::_exit(code.into()) }
}
