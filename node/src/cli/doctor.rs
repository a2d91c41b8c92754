//! `whisp doctor`: checks whether a node with the given settings would start here and run actions.
//!
//! | file | contents |
//! | --- | --- |
//! | `doctor/report.rs` | findings and their output |
//! | `doctor/settings.rs` | which settings are checked |
//! | `doctor/machine.rs` | kernel, processor, open files, memory, clock |
//! | `doctor/running.rs` | the node that runs on the data directory, if any |
//! | `doctor/storage.rs`, `doctor/scratch.rs` | the data directory; the temporary directory for the checks |
//! | `doctor/addresses.rs`, `doctor/seeds.rs` | listen addresses; `--join` addresses |
//! | `doctor/backend.rs`, `doctor/actions.rs` | a temporary back end; the trial actions that it runs |
//! | `doctor/runtimes.rs` | interpreters and stock libraries |
//! | `doctor/builds.rs` | toolchains and their channel |
//! | `doctor/proxy.rs` | the outbound proxy |

mod actions;
mod addresses;
mod backend;
mod builds;
mod machine;
mod proxy;
mod report;
mod running;
mod runtimes;
mod scratch;
mod seeds;
mod settings;
mod sizes;
mod storage;

use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::ArgMatches;
use futures_util::future::select_all;
use tokio::{
    runtime::Runtime,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;
use whisp_containers::manifest::Manifest;

use self::report::Report;
use super::{CliError, start};
use crate::config::NodeConfig;

/// How long background tasks of the temporary back end get to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs all checks and prints the findings. Fails if any of them is an error.
pub fn run(flags: &ArgMatches, json: bool) -> Result<(), CliError> {
    let mut report = Report::new(json);
    machine::kernel(&mut report);
    machine::processor(&mut report);
    match settings::choose(flags, &mut report).and_then(load) {
        Ok((config, manifest)) => {
            report.ok("configuration", "valid");
            check_node(&config, &manifest, &mut report)?;
        }
        Err(problem) => {
            let fix = "correct it and run doctor again; the remaining checks depend on the configuration";
            report.error("configuration", problem, fix);
        }
    }
    report.finish()
}

/// Loads everything that `whisp start` validates before it touches the machine.
fn load(arguments: start::Arguments) -> Result<(NodeConfig, Manifest), String> {
    let config = arguments.load().map_err(|error| error.to_string())?;
    // The back end's log would interleave with the report, so it is shown only on request.
    if std::env::var_os(whisp_logging::FILTER_VARIABLE).is_some() {
        whisp_logging::init(config.log_format).map_err(|error| error.to_string())?;
    }
    let manifest = match &config.containers.runtimes_manifest {
        None => Manifest::upstream(),
        Some(path) => Manifest::read(path).map_err(|error| error.to_string())?,
    };
    Ok((config, manifest))
}

fn check_node(config: &NodeConfig, manifest: &Manifest, report: &mut Report) -> Result<(), CliError> {
    let node = running::find(&config.data_dir);
    running::check(&node, config, report);
    machine::open_files(config, report);
    machine::memory(config, report);
    sizes::check(config, report);
    machine::clock(config, report);
    let api_addr = addresses::check(config, &node, report);

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.context("cannot start threads")?;
    // From here on there is something to clean up, so a signal must not end the process at once.
    let interrupted = catch_signals(&runtime).context("cannot listen for signals")?;
    let timers = running::timers(&node, config);
    let storage = storage::check(config, timers, report);
    runtime.block_on(interrupted.run_until_cancelled(seeds::check(config, timers, storage.fsync, report)));
    if let Some(scratch) = &storage.scratch {
        let trial = backend::Trial { config, manifest, node: &node, scratch: scratch.path(), api_addr };
        runtime.block_on(trial.run(&runtime, &interrupted, report));
    }
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    if let Some(scratch) = storage.scratch {
        scratch.remove(report);
    }
    if interrupted.is_cancelled() {
        return Err(anyhow!("interrupted").into());
    }
    Ok(())
}

/// Returns a token that SIGINT, SIGTERM or SIGHUP cancels.
fn catch_signals(runtime: &Runtime) -> std::io::Result<CancellationToken> {
    let _context = runtime.enter();
    let mut signals =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let interrupted = CancellationToken::new();
    let token = interrupted.clone();
    runtime.spawn(async move {
        select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
        token.cancel();
    });
    Ok(interrupted)
}
