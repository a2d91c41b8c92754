//! Assembles [`Groups`]: opens the Raft groups, and attaches the features that every node needs from the start.

use std::sync::Arc;

use protocol::{NodeId, cluster::ClusterSettings};
use raft_store::{Observer, Store};
use tokio::runtime::Handle;
use whisp_base::{background::loops, task::boxed};
use whisp_transport::{liveness::Members, peers::Peers};

use crate::{
    audit::TrailWriter,
    health_monitor,
    membership::{identity_check, unfit_leader},
    raft::{GroupTimers, Groups, Setup, StartError, opening::Opening, timers::NodeTimers},
};

impl Groups {
    /// Opens the groups that this node hosts. A founder creates them, or resumes an interrupted bootstrap. Other nodes
    /// return once they have the cluster settings, from disk or from the leader.
    ///
    /// Runs on the Raft runtime.
    ///
    /// # Errors
    /// [`StartError`].
    #[boxed]
    pub async fn start(setup: Setup) -> Result<Self, StartError> {
        let opening = Opening::begin(setup)?;
        // Opening can wait for a leader, and other starting nodes need the evidence meanwhile.
        identity_check::serve_evidence(&opening.host.peers, &opening.host.acknowledgements);
        let groups = opening.finish(Box::<TrailWriter>::default()).await?;
        groups.serve_surveys();
        Ok(groups)
    }

    /// The groups of a node that is a cluster of its own, with `shards` activations groups if it is new.
    ///
    /// # Errors
    /// [`StartError`].
    #[boxed]
    pub async fn alone(
        store: Store,
        shards: u16,
        timers: GroupTimers,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, StartError> {
        let founding = Some(ClusterSettings { cluster_id: uuid::Uuid::new_v4().to_string(), shards });
        let (node, peers, address) = (NodeId(1), Peers::none(), String::new());
        let timers = Arc::new(NodeTimers::fixed(timers));
        Self::start(Setup { node, store, peers, address, timers, observer, founding }).await
    }

    /// Lets gossip inform health, session expiry and leadership. Call it once, on the Raft runtime.
    pub fn use_gossip(&self, members: &Members) {
        if self.set_gossip(members) {
            let state = (self.clone(), members.clone());
            loops::HEALTH_MONITOR
                .spawn(&Handle::current(), state.clone(), |(groups, members)| health_monitor::run(groups, members));
            loops::LOSSY_LEADER
                .spawn(&Handle::current(), state, |(groups, members)| unfit_leader::run(groups, members));
        }
    }
}
