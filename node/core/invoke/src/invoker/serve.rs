//! Runs the activations that peers forward, and reports this node's load to them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationStatus, NodeId,
    flow::Flow,
    peer::{
        gossip::NodeLoad,
        invoke::{RanHere, RunHere, RunOutcome, RunStep, RunTask},
    },
    task::Task,
};
use whisp_base::background;
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_containers::disk_space::DiskLevels;
use whisp_entities::resolved::ResolvedAction;
use whisp_transport::liveness::Conditions;

use super::Invoker;
use crate::{
    InvocationError, Invoked,
    forwarding::web_call::WebCall,
    job::{Job, action_of, transaction},
    responder::WebRequest,
    shortage::WaitReasons,
    stream::Sink,
};
use whisp_logging::in_transaction;
use whisp_records::web::Rules;

/// How long the receiver waits to reach the sender's applied index.
const CATCH_UP: Duration = Duration::from_millis(500);
/// Interval between load reports.
const LOAD_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// What a forwarded [`Job`] may have besides its work.
#[derive(Default)]
pub(super) struct JobParts {
    pub flow: Option<Arc<Flow>>,
    pub request: Option<WebRequest>,
    pub stream: Option<Sink>,
    pub task: Option<Arc<Task>>,
}

impl Invoker {
    /// Registers the handlers for forwarded activations.
    pub fn run_for_others(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        let invoker = self.clone();
        peers
            .serve(runtime, move |caller, call: RunHere| invoker.clone().serve(caller.node, call, JobParts::default()));
        let invoker = self.clone();
        peers.serve(runtime, move |caller, WebCall(call, request): WebCall<RunHere>| {
            invoker.clone().serve(caller.node, call, JobParts { request: Some(request), ..JobParts::default() })
        });
        self.stream_for_others();
        let invoker = self.clone();
        peers.serve(runtime, move |caller, call: RunStep| {
            let parts = JobParts { flow: Some(Arc::new(call.flow)), ..JobParts::default() };
            invoker.clone().serve(caller.node, call.run, parts)
        });
        let invoker = self.clone();
        peers.serve(runtime, move |caller, call: RunTask| {
            let parts = JobParts { task: Some(Arc::new(call.task)), ..JobParts::default() };
            invoker.clone().serve(caller.node, call.run, parts)
        });
        WaitReasons::serve(&self.0.context, &self.0.scheduler.shortages);
        crate::forwarding::loans::start(&self.0.context);
        super::min_warm::MinWarmHealth(self.clone()).serve();
    }

    pub(super) async fn serve(self, sender: Option<NodeId>, call: RunHere, parts: JobParts) -> RanHere {
        // Register the task before checking for shutdown, so that a drain cannot miss it.
        let _under_way = self.0.context.tasks.token();
        let action = if self.0.context.is_stopping() { None } else { self.forwarded_action(&call, &parts).await };
        let key = action.as_ref().map(|action| self.0.context.pool_id(&call.work, action));
        let outcome = match action {
            Some(action) => in_transaction(transaction(&call.work), self.run_for(sender, call, action, parts)).await,
            None => RunOutcome::Bounced,
        };
        let pools = &self.0.context.pools;
        if let Some(key) = key {
            // The reply overtakes the container's return. Reporting it as busy would give the next call a cold start.
            let is_returning = matches!(&outcome, RunOutcome::Done(record) if keeps_container(record));
            pools.publish_pool(&key, is_returning);
        }
        let load = self.0.scheduler.forwarder.node_load(pools.published_load());
        RanHere { load: self.with_accepted(load), outcome }
    }

    /// The action of `call`, if this node has its revision and can run it.
    async fn forwarded_action(&self, call: &RunHere, parts: &JobParts) -> Option<Arc<ResolvedAction>> {
        let (context, work) = (&self.0.context, &call.work);
        context.groups.applied(call.applied, CATCH_UP).await.ok()?;
        let action = action_of(&context.entities, work, parts.task.as_ref()).await.ok()??;
        (action.call_version() == work.version && self.0.scheduler.forwarder.runs_here(&action)).then_some(action)
    }

    async fn run_for(
        &self,
        sender: Option<NodeId>,
        call: RunHere,
        action: Arc<ResolvedAction>,
        JobParts { flow, request, stream, task }: JobParts,
    ) -> RunOutcome {
        let RunHere { work, wait_ms, must_stay, accepted, .. } = call;
        let own = self.with_accepted(self.0.scheduler.forwarder.own_load(&work, &action));
        if !must_stay && self.0.scheduler.forwarder.knows_better_peer(&own, &work, &action) {
            return RunOutcome::Elsewhere;
        }
        let (id, deadline) = (work.activation_id, Instant::now() + Duration::from_millis(wait_ms));
        let responder = self.0.new_responder.zip(request).map(|(new, request)| new(request, Rules::of(&action.action)));
        let job = Job { responder, stream, task, ..Job::new(work, flow) };
        if let Some((shard, attempt)) = accepted {
            return self.0.backlog.start_for_owner(sender, Waiting { id, shard, attempt }, job, action, deadline).await;
        }
        match self.run_blocking(Box::new(job), action, None, deadline, false).await {
            Ok(Invoked::Done(record)) => RunOutcome::Done(Box::new(Arc::unwrap_or_clone(record))),
            Ok(Invoked::Accepted(id)) => RunOutcome::Accepted(id),
            Err(InvocationError::StillRunning(_)) => RunOutcome::StillRunning(id),
            Err(InvocationError::SentBack) => RunOutcome::Elsewhere,
            Err(InvocationError::Recursion) => RunOutcome::Recursion,
            Err(_) => RunOutcome::Bounced,
        }
    }

    /// How busy this node is now. This visits every action, so it is not for the path of a call.
    pub fn load(&self) -> NodeLoad {
        self.with_accepted(self.0.scheduler.forwarder.node_load(self.0.context.pools.load(0)))
    }

    /// What keeps this node from taking work, or limits it.
    pub fn conditions(&self) -> Conditions {
        let context = &self.0.context;
        let space = context.space();
        Conditions {
            is_drained: context.is_drained(),
            is_disk_short: space.was_short(),
            cannot_create_containers: context.pools.cannot_create(),
            is_memory_short: self.0.scheduler.shortages.recent_shortage().is_some(),
            is_state_limited: space.last_free_bytes() < DiskLevels::new(space.min_free_bytes()).state,
            is_scratch_in_memory: context.pools.scratch_problem().is_some(),
            has_unenforced_limits: context.pools.unenforced_limits().is_some(),
            has_unplaceable_work: context.pools.stored_backlogs().iter().any(|backlog| backlog.obstacle.is_some()),
            has_loop_panicked: background::recent_panics().is_some(),
            has_dropped_log: whisp_logging::stderr::has_recent_drops(),
            ..context.members.own_conditions()
        }
    }

    fn with_accepted(&self, load: NodeLoad) -> NodeLoad {
        NodeLoad { queued: load.queued + self.queued() as u32, ..load }
    }

    /// Periodically publishes this node's load. Never returns.
    pub async fn tell_load(self) {
        let context = &self.0.context;
        loop {
            context.members.publish_conditions(self.conditions());
            context.members.publish(self.load());
            tokio::time::sleep(LOAD_REPORT_INTERVAL).await;
        }
    }
}

fn keeps_container(record: &Activation) -> bool {
    matches!(record.response.status, ActivationStatus::Success | ActivationStatus::ApplicationError)
}
