//! Answers the questions of an action's actor about the peers, and about the action's current version.

use std::sync::{Arc, Weak};

use protocol::{NodeId, call::ActionCall, peer::gossip::NodeLoad, task::Task};
use whisp_base::task::boxed;
use whisp_containers::{
    Workload,
    placement::{self, PlacementRequest},
    queue::{Entry, LocalState, Offer, Request, Router},
    spec::{AdmissionTerms, WaitCause},
};
use whisp_entities::resolved::ResolvedAction;

use super::{Forwarder, loans, peer_load};
use crate::job::{action_of, without_arguments};

struct PoolRouter {
    /// Weak, because the forwarder's pools hold this.
    forwarder: Weak<Forwarder>,
    work: ActionCall,
    action: Arc<ResolvedAction>,
    workload: Workload,
}

impl Forwarder {
    /// The request that queues `work` as `entry`, with a router for its pool.
    pub(crate) fn queue_request(
        self: &Arc<Self>,
        work: &ActionCall,
        action: &Arc<ResolvedAction>,
        entry: Entry,
    ) -> Request {
        let spec = self.context.pool_spec(work, action);
        let (forwarder, workload) = (Arc::downgrade(self), spec.id.workload);
        let router = PoolRouter { forwarder, work: without_arguments(work), action: Arc::clone(action), workload };
        Request { spec, terms: self.context.hosts(action).terms(), entry, router: Some(Arc::new(router)) }
    }

    /// Whether a peer could start work at once that waits for `cause` on this node, whose load is `own`.
    fn sees_vacancy(
        &self,
        own: &NodeLoad,
        action: &ResolvedAction,
        request: &PlacementRequest,
        cause: WaitCause,
    ) -> bool {
        let live = self.context.members.live();
        let relieving = live.iter().filter(|peer| placement::may_relieve(cause, &peer.load, request));
        placement::has_vacancy(own, self.candidates(relieving, action).into_iter().map(peer_load), request)
    }
}

#[boxed]
impl Router for PoolRouter {
    fn choose_peer(&self, offer: Offer, local: &LocalState) -> Option<NodeId> {
        let forwarder = self.forwarder.upgrade().filter(|it| !it.context.members.live().is_empty())?;
        let (own, request) =
            (forwarder.node_load(local.load.clone()), forwarder.placement_request(&self.work, &self.action));
        let request = match offer {
            Offer::Required => request,
            Offer::Relief(cause) => Some(request).filter(|it| forwarder.sees_vacancy(&own, &self.action, it, cause))?,
            // The containers that this node has are no reason to stay if it takes no work.
            _ if own.draining || forwarder.context.space().was_short() => request,
            Offer::Arrival if self.workload == Workload::Server => placement::for_app_request(request, local),
            Offer::Arrival => placement::for_call(request, local)?,
            Offer::Backlog { has_followers } => {
                placement::for_call(PlacementRequest { has_followers, ..request }, local)?
            }
        };
        forwarder.better_peer(&own, &self.action, &request, &[])
    }

    fn has_peer(&self) -> bool {
        self.forwarder.upgrade().is_some_and(|forwarder| {
            let live = forwarder.context.members.live();
            !forwarder.candidates(live.iter().filter(|peer| peer.load.takes_work()), &self.action).is_empty()
        })
    }

    fn is_in_cluster(&self) -> bool {
        self.forwarder.upgrade().is_some_and(|forwarder| !forwarder.context.members.live().is_empty())
    }

    fn is_draining(&self) -> bool {
        self.forwarder.upgrade().is_some_and(|forwarder| forwarder.context.is_draining())
    }

    fn obstacle(&self) -> Option<String> {
        self.forwarder.upgrade()?.context.hosts(&self.action).obstacle()
    }

    fn is_pinned(&self) -> bool {
        self.work.version.is_pinned()
    }

    async fn lend_instance(&self) {
        if let Some(context) = self.forwarder.upgrade().map(|forwarder| Arc::clone(&forwarder.context)) {
            loans::offer(&context, &self.action).await;
        }
    }

    async fn borrow_instance(&self) {
        if let Some(context) = self.forwarder.upgrade().map(|forwarder| Arc::clone(&forwarder.context)) {
            loans::request(&context, &self.action).await;
        }
    }

    async fn current_terms(&self) -> Option<AdmissionTerms> {
        let context = Arc::clone(&self.forwarder.upgrade()?.context);
        let task: Option<&Arc<Task>> = self.action.task.as_ref();
        // Each version of an app has its own servers, and a request looks for a later version when its server starts.
        let current = match self.workload {
            Workload::Server => Arc::clone(&self.action),
            _ => action_of(&context.entities, &self.work, task)
                .await
                .unwrap_or_else(|_| Some(Arc::clone(&self.action)))?,
        };
        (context.pool_id(&self.work, &current) == context.pool_id(&self.work, &self.action))
            .then(|| context.hosts(&current).terms())
    }
}
