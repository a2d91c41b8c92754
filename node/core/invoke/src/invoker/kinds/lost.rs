//! Decides which interpreters this node downloads, so that stored actions survive an upgrade of the host's system.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use protocol::cluster::NodeTable;
use tokio::time::{Instant, sleep};
use whisp_base::backoff::Backoff;
use whisp_containers::{backend::toolchains::Toolchains, kinds::labels};

use crate::{context::Context, invoker::Invoker};

/// Between checks of the host's interpreters.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Between scans of the stored actions while the interpreters stay the same.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);

struct Replacer<'a> {
    context: &'a Context,
    toolchains: Arc<Toolchains>,
    /// At the last scan.
    lost: BTreeSet<String>,
    next_scan: Instant,
    backoff: Backoff,
}

/// Never returns.
pub(super) async fn replace_interpreters(invoker: Invoker, toolchains: Arc<Toolchains>) {
    invoker.0.scheduler.forwarder.discover_kinds().await;
    let mut replacer = Replacer {
        context: &invoker.0.context,
        toolchains,
        lost: BTreeSet::new(),
        next_scan: Instant::now(),
        backoff: Backoff::new(CHECK_INTERVAL, SCAN_INTERVAL),
    };
    loop {
        if let Err(error) = replacer.check().await {
            tracing::warn!(error, "failed to check the interpreters of stored actions");
            sleep(SCAN_INTERVAL).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

impl Replacer<'_> {
    async fn check(&mut self) -> Result<(), String> {
        let lost = self.toolchains.lost_kinds().await?;
        if lost == self.lost && Instant::now() < self.next_scan {
            return Ok(());
        }
        self.lost = lost;
        let stored = self.context.entities.stored_kinds().await.map_err(|error| error.to_string())?;
        let table = self.context.groups.node_table().map_err(|error| error.to_string())?.value;
        let needed: BTreeSet<String> = stored.keys().filter_map(|label| self.kind_to_replace(label, &table)).collect();
        let has_failed = self.toolchains.keep_replacements(&needed).await;
        self.next_scan = Instant::now() + if has_failed { self.backoff.next_delay() } else { SCAN_INTERVAL };
        Ok(())
    }

    fn kind_to_replace(&self, label: &str, table: &NodeTable) -> Option<String> {
        let kind = labels::interpreted_kind(label).filter(|kind| !self.context.entities.kinds().is_deprecated(kind))?;
        (self.lost.contains(&kind) || self.runs_nowhere(label, table)).then_some(kind)
    }

    /// True after a restore on a newer system, for example. A member that is away may return with the interpreter.
    fn runs_nowhere(&self, label: &str, table: &NodeTable) -> bool {
        let (groups, members) = (&self.context.groups, &self.context.members);
        let peers = members.peer_kinds();
        let mut others = table.members().map(|member| member.node).filter(|node| *node != groups.node());
        !members.runs_here(label) && others.all(|node| peers.runs(node, label) == Some(false))
    }
}
