//! Finds the node that runs on the data directory, and reports its own warnings.

use std::{io::ErrorKind, path::Path, time::Duration};

use raft_store::Timers;
use whisp_admin_api::{FullStatus, Problem, Severity};
use whisp_cli::{Target, client};
use whisp_cluster::{raft::GroupTimers, timing::TimersMs};

use super::report::Report;
use crate::{
    admin::{self, problems::startup},
    cli::socket,
    config::{BackendChoice, NodeConfig},
};

pub(super) const CHECK: &str = "node";
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum NodeState {
    Absent,
    Running(Box<FullStatus>),
    /// A node may be running, but its status is unavailable for these reasons.
    Unknown(Vec<Problem>),
}

pub(super) fn find(data_dir: &Path) -> NodeState {
    // First, because a node opens its admin socket before it closes this one.
    if let Some(problems) = startup::read(data_dir) {
        return NodeState::Unknown(problems);
    }
    let unknown =
        |severity, reason| NodeState::Unknown(vec![Problem::new(CHECK, severity, reason, "see the node's log")]);
    let if_silent = match admin::connect(data_dir) {
        Ok(_) => Severity::Error,
        Err(error) if error.kind() == ErrorKind::PermissionDenied && data_dir.is_dir() => Severity::Warning,
        Err(_) if socket::is_locked(data_dir) => {
            let reason = format!("a node uses {} but is not ready; it is starting or stopping", data_dir.display());
            return unknown(Severity::Error, reason);
        }
        Err(_) => return NodeState::Absent,
    };
    client::get_within(&Target::local(data_dir.to_owned(), false), "/status", STATUS_TIMEOUT)
        .map_or_else(|error| unknown(if_silent, error.to_string()), NodeState::Running)
}

/// The Raft timers in effect: the running node's, or else the configured ones.
pub(super) fn timers(node: &NodeState, config: &NodeConfig) -> GroupTimers {
    let of = |timers: TimersMs| {
        let [heartbeat, election_min, election_max] =
            [timers.heartbeat_ms, timers.election_min_ms, timers.election_max_ms]
                .map(|ms| Duration::from_micros((ms * 1e3).round() as u64));
        Timers { heartbeat, election_min, election_max }
    };
    match node {
        NodeState::Running(full) if let Some(timers) = &full.timers => {
            GroupTimers { meta: of(timers.meta), shards: of(timers.shard) }
        }
        _ => GroupTimers { meta: config.raft.meta, shards: config.raft.shard },
    }
}

fn add_problems(problems: Vec<Problem>, report: &mut Report) {
    for problem in problems {
        match problem.severity {
            Severity::Error => report.error(CHECK, problem.message, problem.fix),
            Severity::Warning => report.warning(CHECK, problem.message, problem.fix),
        }
    }
}

pub(super) fn check(node: &NodeState, config: &NodeConfig, report: &mut Report) {
    let full = match node {
        NodeState::Absent => return report.ok(CHECK, format!("none runs on {}", config.data_dir.display())),
        NodeState::Unknown(problems) => return add_problems(problems.clone(), report),
        NodeState::Running(full) => full,
    };
    let status = &full.status;
    add_problems(full.known_problems(), report);
    report.ok(CHECK, format!("{} runs as process {}, whisp {}", status.node_name, status.pid, status.version));
    for warning in status.backend.warnings.iter().chain(full.timers.iter().flat_map(|timers| &timers.warnings)) {
        report.relay(CHECK, warning.clone());
    }
    for problem in full.tls.iter().flat_map(|tls| &tls.status.problems).chain(&full.token_warning) {
        report.relay(CHECK, problem.clone());
    }
    if status.containers.draining {
        report.warning(CHECK, "it is drained and takes no new work", "run `whisp node undrain`");
    }
    let running = status.backend.name.as_str();
    let is_configured = match config.containers.backend {
        BackendChoice::Auto => running != "simulated",
        BackendChoice::Docker => running == "docker",
        BackendChoice::Process => running == "process",
        BackendChoice::Simulated => running == "simulated",
    };
    if !is_configured {
        report.warning(
            CHECK,
            format!("it uses the {running} back end, but the settings that are checked here select another"),
            "give doctor the flags, environment and --config of the node",
        );
    }
}
