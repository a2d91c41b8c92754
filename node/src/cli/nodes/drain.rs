//! `whisp node drain`, and waiting for the node's activations to finish.

use std::{
    io::{IsTerminal, stderr},
    thread,
    time::{Duration, Instant},
};

use whisp_client::progress::Progress;

use super::One;
use crate::{
    admin::{NodeInfo, NodeState, Status},
    cli::{CliError, Target, client},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub struct Drain {
    #[command(flatten)]
    which: One,
    /// Wait until the node has finished its activations; Ctrl-C does not undo the drain [default: on a terminal]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    wait: Option<bool>,
    /// Stop waiting after this many seconds; with --wait, the exit code is then 1
    #[arg(long, value_name = "SECONDS", default_value_t = 330)]
    timeout: u64,
}

impl Drain {
    pub fn run(self) -> Result<(), CliError> {
        self.which.set_draining(true)?;
        let One { node, target } = &self.which;
        let wait = || wait_until_idle(target, node.as_deref(), Duration::from_secs(self.timeout));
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

fn wait_until_idle(target: &Target, name: Option<&str>, timeout: Duration) -> Result<(), CliError> {
    let id = match name {
        Some(name) => name.parse().ok(),
        None => Some(client::get::<Status>(target, "/status")?.node),
    };
    let look = || {
        let nodes: Vec<NodeInfo> = client::get(target, "/nodes")?;
        let node = nodes.into_iter().find(|node| Some(node.id) == id || Some(node.name.as_str()) == name);
        let gone = || CliError::NoNode("the drained node no longer responds; see `whisp node list`".to_owned());
        node.filter(|node| node.state != NodeState::Silent).ok_or_else(gone)
    };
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
