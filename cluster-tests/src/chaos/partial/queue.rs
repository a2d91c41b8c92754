//! Work that a node has accepted and cannot start yet. It must start promptly when that node begins to lose packets.

use std::{
    fs,
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{DEADLINE, load::Load, tenant::Tenant, testbed::Testbed};

const CALLS: usize = 100;
/// A call whose start has been committed cannot move, and its node learns of the commit over the lossy links.
const MAX_STRANDED: usize = CALLS / 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Queue<'l> {
    tenant: &'l Tenant,
    ids: Vec<String>,
    /// The calls that have a container wait until this file exists, and the others wait for them.
    gate: PathBuf,
}

impl<'l> Queue<'l> {
    /// Has `node` accept the calls, in a shard that another node leads.
    pub fn fill(node: usize, testbed: &Testbed, load: &'l Load) -> Result<Self> {
        let groups = testbed.groups(&testbed.statuses(&Vec::from_iter(testbed.nodes()))?);
        let shard = groups[1..].iter().position(|shard| shard.leader != Some(node));
        let tenant = load.tenant(shard.context("the victim leads every shard")?);
        let gate = testbed.new_gate();
        let ids = (0..CALLS).map(|_| tenant.accept_gated(node, &gate)).collect::<Result<Vec<_>>>()?;
        ensure!(tenant.count_unstarted(&ids) > CALLS / 2, "most of the calls have started instead of queuing");
        Ok(Self { tenant, ids, gate })
    }

    /// Opens the gate, and returns the time until the calls have started. The final check finds any that started twice.
    pub fn release(&self) -> Result<Duration> {
        let began = Instant::now();
        fs::write(&self.gate, "")?;
        loop {
            let unstarted = self.tenant.count_unstarted(&self.ids);
            if unstarted <= MAX_STRANDED {
                return Ok(began.elapsed());
            }
            ensure!(began.elapsed() < DEADLINE, "{unstarted} queued calls have not started after {DEADLINE:?}");
            sleep(POLL_INTERVAL);
        }
    }
}
