//! What a simulated node knows of its peers and of its actions, and the [`Router`] that its queues ask.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use parking_lot::Mutex;
use protocol::{FullyQualifiedName, NodeId, peer::gossip::NodeLoad};
use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::{
    placement::{self, PeerLoad, PlacementRequest},
    queue::{LocalState, Offer, Router},
    spec::{AdmissionTerms, PoolSpec},
};

pub(super) struct ClusterView {
    pub now: Instant,
    cores: u16,
    /// Each peer's load and its arrival, by the peer's index in the cluster, which is also its [`NodeId`].
    pub peers: BTreeMap<usize, (NodeLoad, Instant)>,
    /// The time of the latest run, by the hash of its pool.
    pub last_runs: BTreeMap<u32, Duration>,
    /// The terms of the actions that have been updated.
    pub updates: HashMap<FullyQualifiedName, AdmissionTerms>,
    random: StdRng,
}

impl ClusterView {
    pub fn new(index: usize, cores: u16, now: Instant) -> Self {
        let random = StdRng::seed_from_u64(index as u64);
        Self { now, cores, peers: BTreeMap::new(), last_runs: BTreeMap::new(), updates: HashMap::new(), random }
    }

    pub fn peers(&self) -> impl Iterator<Item = PeerLoad<'_>> {
        self.peers.iter().map(|(index, (load, at))| PeerLoad { node: NodeId(*index as u64), load, reported: *at })
    }

    /// A request to place work of `spec`, on a node with the load `own`.
    pub fn request(&mut self, spec: &PoolSpec, own: &NodeLoad) -> PlacementRequest {
        let (pool_hash, brief_limit) = (spec.id.hash32(), placement::brief_limit(own.running as usize, self.cores));
        PlacementRequest {
            pool_hash,
            memory_mb: spec.memory.as_mib() as u32,
            has_followers: false,
            is_brief: self.last_runs.get(&pool_hash).is_some_and(|run| *run < brief_limit),
            // The loads that arrived in this step are older than the request.
            arrived: self.now + Duration::from_micros(1),
            seed: self.random.random(),
            refusals: 0,
        }
    }
}

pub(super) struct SimulatedRouter {
    pub view: Arc<Mutex<ClusterView>>,
    pub spec: PoolSpec,
    /// The terms of the work's own version.
    pub terms: AdmissionTerms,
}

impl SimulatedRouter {
    pub fn terms(&self) -> AdmissionTerms {
        self.view.lock().updates.get(&self.spec.id.action).copied().unwrap_or(self.terms)
    }
}

#[async_trait]
impl Router for SimulatedRouter {
    fn choose_peer(&self, offer: Offer, local: &LocalState) -> Option<NodeId> {
        let mut view = self.view.lock();
        let any_peer = view.peers().next()?.node;
        let own = NodeLoad { cores: view.cores, ..local.load.clone() };
        let request = view.request(&self.spec, &own);
        let request = match offer {
            Offer::Required => return Some(any_peer),
            Offer::Arrival => placement::for_call(request, local)?,
            Offer::Backlog { has_followers } => {
                placement::for_call(PlacementRequest { has_followers, ..request }, local)?
            }
            Offer::Relief(cause) => {
                let relieving = view.peers().filter(|peer| placement::may_relieve(cause, peer.load, &request));
                placement::has_vacancy(&own, relieving, &request).then_some(request)?
            }
        };
        placement::better_peer(&own, view.peers(), &request)
    }

    fn has_peer(&self) -> bool {
        !self.view.lock().peers.is_empty()
    }

    async fn current_terms(&self) -> Option<AdmissionTerms> {
        Some(self.terms())
    }
}
