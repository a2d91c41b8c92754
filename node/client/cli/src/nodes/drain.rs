//! `whisp node drain`, and waiting for the node's activations and tasks to finish.

use std::{
    io::{IsTerminal, stderr},
    thread,
    time::{Duration, Instant},
};

use whisp_admin_api::{FullStatus, NodeInfo, NodeState, RunningTask, Status};
use whisp_base::clock;
use whisp_client::progress::Progress;

use super::One;
use crate::{CliError, Target, client};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least time that activations get, which is the default maximum of releases that report none.
const MIN_ACTIVATION_MS: u32 = 300_000;
/// For a cold start and the record.
const MARGIN: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Drain {
    #[command(flatten)]
    which: One,
    /// Wait until the node has finished its activations and tasks; Ctrl-C does not undo the drain [default: on a terminal]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    wait: Option<bool>,
    /// Stop waiting after this time, such as 10m; a bare number is in seconds. With --wait, the exit code is then 1
    /// [default: enough for the longest timeout that an action can have, and for the node's tasks]
    #[arg(long, value_name = "DURATION", value_parser = whisp_client::units::seconds)]
    timeout: Option<u64>,
}

impl Drain {
    pub fn run(self) -> Result<(), CliError> {
        self.which.set_draining(true)?;
        let One { node, target } = &self.which;
        let task_time = name_tasks(target, node.as_deref()).unwrap_or_else(|error| {
            eprintln!("whisp: cannot list the node's tasks: {error}");
            Duration::ZERO
        });
        let wait = || {
            let timeout = match self.timeout {
                Some(seconds) => Duration::from_secs(seconds),
                None => activation_time(target)? + task_time,
            };
            wait_until_idle(target, node.as_deref(), timeout)
        };
        match self.wait {
            Some(true) => wait(),
            // Without the flag, the exit code says only whether the drain began.
            None if stderr().is_terminal() && !target.json => {
                wait().unwrap_or_else(|error| eprintln!("whisp: {error}"));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// How long a running activation may still take.
fn activation_time(target: &Target) -> Result<Duration, CliError> {
    let status: FullStatus = client::get(target, "/status")?;
    let longest_ms = status.max_action_timeout_ms.unwrap_or(0).max(MIN_ACTIVATION_MS);
    Ok(Duration::from_millis(longest_ms.into()) + MARGIN)
}

/// Prints the tasks that run on the node, and returns how long they may still take.
fn name_tasks(target: &Target, name: Option<&str>) -> Result<Duration, CliError> {
    let node = find_node(target, node_id(target, name)?, name)?;
    let tasks: Vec<RunningTask> = match client::get(target, &format!("/nodes/tasks?node={}", node.id)) {
        // A release without this route runs no tasks.
        Err(CliError::Failed(_)) => Vec::new(),
        tasks => tasks?,
    };
    let mut longest = Duration::ZERO;
    for RunningTask { id, app, process, ends_by_ms } in tasks {
        let left = Duration::from_millis(ends_by_ms.saturating_sub(clock::unix_ms()));
        let minutes = left.as_secs().div_ceil(60);
        eprintln!("{} still runs task {id} ({process} of {app}), for at most {minutes} min", node.name);
        longest = longest.max(left);
    }
    Ok(longest)
}

/// The id of the local node, or `name` if that is a number.
fn node_id(target: &Target, name: Option<&str>) -> Result<Option<u64>, CliError> {
    Ok(match name {
        Some(name) => name.parse().ok(),
        None => Some(client::get::<Status>(target, "/status")?.node),
    })
}

fn find_node(target: &Target, id: Option<u64>, name: Option<&str>) -> Result<NodeInfo, CliError> {
    let nodes: Vec<NodeInfo> = client::get(target, "/nodes")?;
    let node = nodes.into_iter().find(|node| Some(node.id) == id || Some(node.name.as_str()) == name);
    let gone = || CliError::NoNode("the drained node no longer responds; see `whisp node list`".to_owned());
    node.filter(|node| node.state != NodeState::Silent).ok_or_else(gone)
}

fn wait_until_idle(target: &Target, name: Option<&str>, timeout: Duration) -> Result<(), CliError> {
    let id = node_id(target, name)?;
    let look = || find_node(target, id, name);
    let remaining = |node: &NodeInfo| u64::from(node.running) + u64::from(node.queued);
    let (began, mut node) = (Instant::now(), look()?);
    let total = remaining(&node);
    let progress = Progress::items("draining", total, !target.json);
    // A peer's state and load arrive together by gossip, so a load from before the drain does not count.
    while node.state != NodeState::Draining || remaining(&node) > 0 {
        let work = format!("{} running, {} waiting", node.running, node.queued);
        if began.elapsed() >= timeout {
            let reason = format!("the drain continues ({work}); to wait longer, run it again with a larger --timeout");
            return Err(CliError::Refused(reason));
        }
        progress.set_label(&format!("draining {}: {work}", node.name));
        progress.set_position(total.saturating_sub(remaining(&node)));
        thread::sleep(POLL_INTERVAL);
        node = look()?;
    }
    Ok(())
}
