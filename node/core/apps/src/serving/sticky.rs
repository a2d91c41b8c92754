//! Chooses the one node that runs a sticky app, and notices when the app leaves a stream behind.

use protocol::NodeId;
use tokio::time::Instant;

use super::{Apps, Location, Target};

/// Where a stream runs, compared with the home of its app.
pub(super) struct StreamPlacement {
    node: NodeId,
    /// The home that did not take the stream, for example because it had just failed, and when.
    declined_by: Option<(NodeId, Instant)>,
}

impl StreamPlacement {
    pub fn new(apps: &Apps, target: &Target, location: Location) -> Self {
        let node = match location {
            Location::Here => apps.0.context.groups.node(),
            Location::Peer(node) => node,
        };
        let other_home = apps.sticky_home(target, &[]).filter(|home| *home != node);
        Self { node, declined_by: other_home.map(|home| (home, Instant::now())) }
    }

    /// Whether the app is sticky, and its requests now go to another node than the stream's.
    pub fn is_left_behind(&mut self, apps: &Apps, target: &Target) -> bool {
        let Some(home) = apps.sticky_home(target, &[]) else { return false };
        self.declined_by.take_if(|(node, _)| *node != home);
        match self.declined_by {
            None => home != self.node,
            // It may still decline everything. Gossip lists only some servers, so the client retries in any case.
            Some((_, at)) => apps.has_server(home, target) || at.elapsed() >= target.action.processes.stop_grace(),
        }
    }
}

impl Apps {
    pub(super) fn sticky_home(&self, target: &Target, unable: &[NodeId]) -> Option<NodeId> {
        target.app.sticky.then(|| self.0.scheduler.forwarder.home_of(&target.action, unable))?
    }

    fn has_server(&self, node: NodeId, target: &Target) -> bool {
        let (context, key) = (&self.0.context, target.pool_id());
        if node == context.groups.node() {
            return context.pools.warm_count(&key) > 0;
        }
        context.members.live().iter().any(|peer| peer.node == node && peer.load.has_idle(key.hash32()))
    }
}
