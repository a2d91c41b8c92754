//! The activations that this node holds in memory, so that they can be listed, followed and stopped: every activation
//! while it runs, and blocking calls while they wait as well. One call may have several entries.
//!
//! Every call registers here, so the table is split into stripes with a lock each. A stripe is chosen by the random
//! bits of the root id, which all steps of a flow share.

use std::{
    collections::HashMap,
    net::IpAddr,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    ActivationId, ByteSize, EntityName, NodeId,
    call::ActionCall,
    cancel::{Active, ActiveQuery, ActiveState, Named},
    flow::Flow,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use whisp_containers::logs::{LiveLog, LogWatcher};
use whisp_entities::resolved::ResolvedAction;

use whisp_records::logs::{RunningLog, Selection};

const STRIPES: usize = 64;
/// How long a cancelled id is remembered, for work that is between two steps or two nodes when it is cancelled. It
/// exceeds the longest wait of a blocking call.
const TOMBSTONE_TTL: Duration = Duration::from_secs(120);

/// Asks a node for the activations in its table.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListActive(pub ActiveQuery);

impl PeerCall for ListActive {
    const CALL: Call = Call::LIST_ACTIVE;
    type Answer = Vec<Active>;
}

/// The active activations of this node.
pub struct ActiveTable([Arc<Stripe>; STRIPES]);

/// Aligned so that two stripes never share a cache line.
#[derive(Default)]
#[repr(align(128))]
struct Stripe(Mutex<State>);

#[derive(Default)]
struct State {
    entries: Vec<Arc<Entry>>,
    /// Cancelled root ids, with the time of their cancellation.
    tombstones: HashMap<ActivationId, Instant>,
    /// The node is about to exit, so no activation may continue.
    is_interrupted: bool,
}

#[derive(Debug)]
struct Entry {
    namespace: EntityName,
    root: Named,
    current: Named,
    nesting: Nesting,
    /// The source address of its requests, while it has a container that it does not share.
    address: Mutex<Option<IpAddr>>,
    /// Milliseconds since the epoch; 0 until the activation has a container.
    start_ms: AtomicU64,
    cancellation: CancellationToken,
    /// The cancellation comes from the node's shutdown, not from a user.
    is_interrupted: AtomicBool,
    log_limit: ByteSize,
    /// Set by the container once the log can be read.
    log: Mutex<Option<Arc<RunningLog>>>,
}

/// What is around an activation, besides its root.
#[derive(Debug, Default)]
struct Nesting {
    /// The flows between the root and the activation.
    flows: Vec<ActivationId>,
    called_by: Option<ActivationId>,
}

impl LogWatcher for Entry {
    fn activation(&self) -> ActivationId {
        self.current.id
    }

    fn attach(&self, log: LiveLog) {
        if self.log_limit.bytes() > 0 {
            *self.log.lock() = Some(Arc::new(RunningLog::new(self.current.clone(), log, self.log_limit)));
        }
    }
}

impl Entry {
    fn describe(&self, node: NodeId) -> Active {
        let state = match self.start_ms.load(Ordering::Relaxed) {
            0 => ActiveState::Queued,
            start_ms => ActiveState::Running { node, start_ms: Some(start_ms) },
        };
        Active { root: self.root.clone(), current: self.current.clone(), state }
    }

    fn interrupt(&self) {
        self.is_interrupted.store(!self.cancellation.is_cancelled(), Ordering::SeqCst);
        self.cancellation.cancel();
    }
}

/// Keeps one activation in the table until it is dropped.
pub struct ActiveGuard {
    stripe: Arc<Stripe>,
    entry: Arc<Entry>,
}

impl Default for ActiveTable {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Arc::default()))
    }
}

impl ActiveTable {
    /// Registers `work`, an activation of `action` that may be a step of `flow`.
    pub fn register(&self, work: &ActionCall, flow: Option<&Flow>, action: &ResolvedAction) -> ActiveGuard {
        let current = Named { id: work.activation_id, name: Arc::clone(&action.recorded.filter_name) };
        let outermost = flow.map(|flow| Named::from(flow.outermost()));
        let log_limit = ByteSize::mib(action.action.limits.logs_mb.into());
        let frames = flow.into_iter().flat_map(|flow| flow.outer.iter().chain([&flow.top]));
        let flows = frames.skip(1).map(|frame| frame.record.activation_id).collect();
        let nesting = Nesting { flows, called_by: work.lineage.chain.called_by };
        self.insert(work.namespace.clone(), outermost.unwrap_or_else(|| current.clone()), current, nesting, log_limit)
    }

    fn insert(
        &self,
        namespace: EntityName,
        root: Named,
        current: Named,
        nesting: Nesting,
        log_limit: ByteSize,
    ) -> ActiveGuard {
        let stripe = self.stripe(root.id);
        let (start_ms, cancellation) = (AtomicU64::new(0), CancellationToken::new());
        let entry = Arc::new(Entry {
            namespace,
            root,
            current,
            nesting,
            address: Mutex::default(),
            start_ms,
            cancellation,
            is_interrupted: AtomicBool::new(false),
            log_limit,
            log: Mutex::default(),
        });
        let mut state = stripe.0.lock();
        if state.tombstones.contains_key(&entry.root.id) {
            entry.cancellation.cancel();
        }
        if state.is_interrupted {
            entry.interrupt();
        }
        state.entries.push(Arc::clone(&entry));
        ActiveGuard { stripe: Arc::clone(stripe), entry }
    }

    /// The activations of `namespace`. `node` is this node.
    pub fn list(&self, namespace: &EntityName, node: NodeId) -> Vec<Active> {
        self.select(namespace, |entry| Some(entry.describe(node)))
    }

    /// Those of [`Self::list`] that one of `callers` has called.
    pub(crate) fn calls_of(&self, namespace: &EntityName, callers: &[ActivationId], node: NodeId) -> Vec<Active> {
        self.select(namespace, |entry| callers.contains(&entry.nesting.called_by?).then(|| entry.describe(node)))
    }

    /// The root around `flow`, if that is a flow inside another.
    pub(crate) fn root_around(&self, namespace: &EntityName, flow: ActivationId) -> Option<ActivationId> {
        self.select(namespace, |entry| entry.nesting.flows.contains(&flow).then_some(entry.root.id)).pop()
    }

    /// The activation whose requests come from `address`.
    pub(crate) fn at_address(&self, namespace: &EntityName, address: IpAddr) -> Option<ActivationId> {
        self.select(namespace, |entry| (*entry.address.lock() == Some(address)).then_some(entry.current.id)).pop()
    }

    fn select<T>(&self, namespace: &EntityName, pick: impl Fn(&Entry) -> Option<T>) -> Vec<T> {
        let mut found = Vec::new();
        for stripe in &self.0 {
            for entry in stripe.0.lock().entries.iter().filter(|entry| entry.namespace == *namespace) {
                found.extend(pick(entry));
            }
        }
        found
    }

    /// The logs of the activations of `namespace` that `selection` names and that started within `started_ms`.
    pub fn logs(
        &self,
        namespace: &EntityName,
        selection: &Selection,
        started_ms: RangeInclusive<u64>,
    ) -> Vec<Arc<RunningLog>> {
        let is_selected = |entry: &&Arc<Entry>| {
            entry.namespace == *namespace
                && started_ms.contains(&entry.start_ms.load(Ordering::Relaxed))
                && selection.name.as_deref().is_none_or(|name| *entry.current.name == *name)
                && selection.activation.is_none_or(|id| entry.current.id == id || entry.root.id == id)
        };
        let mut found = Vec::new();
        for stripe in &self.0 {
            found.extend(
                stripe.0.lock().entries.iter().filter(is_selected).filter_map(|entry| entry.log.lock().clone()),
            );
        }
        found
    }

    /// Signals the activations under `root`, including those that arrive later. Returns whether there is one now.
    pub fn cancel(&self, root: ActivationId, now: Instant) -> bool {
        let mut state = self.stripe(root).0.lock();
        state.tombstones.retain(|_, since| now.saturating_duration_since(*since) < TOMBSTONE_TTL);
        state.tombstones.insert(root, now);
        let mut found = false;
        for entry in state.entries.iter().filter(|entry| entry.root.id == root) {
            entry.cancellation.cancel();
            found = true;
        }
        found
    }

    /// Signals the running activations that started before the time that `cutoff_ms` returns for their namespace.
    pub(crate) fn cancel_started_before(&self, cutoff_ms: impl Fn(&EntityName) -> u64) {
        let is_older =
            |entry: &&Arc<Entry>| (1..cutoff_ms(&entry.namespace)).contains(&entry.start_ms.load(Ordering::Relaxed));
        for stripe in &self.0 {
            stripe.0.lock().entries.iter().filter(is_older).for_each(|entry| entry.cancellation.cancel());
        }
    }

    /// Signals every activation, including those that arrive later.
    pub(crate) fn interrupt_all(&self) {
        for stripe in &self.0 {
            let mut state = stripe.0.lock();
            if !std::mem::replace(&mut state.is_interrupted, true) {
                state.entries.iter().for_each(|entry| entry.interrupt());
            }
        }
    }

    fn stripe(&self, root: ActivationId) -> &Arc<Stripe> {
        &self.0[usize::from(root.as_bytes()[15]) % STRIPES]
    }
}

impl ActiveGuard {
    /// Marks the activation as running since `now_ms`.
    pub fn start(&self, now_ms: u64) {
        self.entry.start_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Notes the source address of the activation's requests.
    pub(crate) fn set_address(&self, address: Option<IpAddr>) {
        *self.entry.address.lock() = address;
    }

    pub(crate) fn log_watcher(&self) -> Arc<dyn LogWatcher> {
        self.entry.clone()
    }

    pub fn is_cancelled(&self) -> bool {
        self.entry.cancellation.is_cancelled()
    }

    /// Whether it was cancelled by [`ActiveTable::interrupt_all`].
    pub fn is_interrupted(&self) -> bool {
        self.entry.is_interrupted.load(Ordering::SeqCst)
    }

    /// Completes when the activation is cancelled. Cancel safe.
    pub async fn cancelled(&self) {
        self.entry.cancellation.cancelled().await;
    }
}

impl Drop for ActiveGuard {
    fn drop(&mut self) {
        let entries = &mut self.stripe.0.lock().entries;
        if let Some(index) = entries.iter().position(|entry| Arc::ptr_eq(entry, &self.entry)) {
            entries.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All these ids share one stripe.
    fn named(n: u8) -> Named {
        let mut bytes = [0; 16];
        bytes[0] = n;
        Named { id: ActivationId::from_bytes(bytes), name: "a".into() }
    }

    fn namespace(name: &str) -> EntityName {
        EntityName::new(name).expect("a name")
    }

    #[test]
    fn an_activation_is_listed_in_its_namespace_while_its_guard_lives() {
        let table = ActiveTable::default();
        let states = || table.list(&namespace("a"), NodeId(1)).iter().map(|active| active.state).collect::<Vec<_>>();
        let _other = table.insert(namespace("b"), named(2), named(2), Nesting::default(), ByteSize(0));
        let guard = table.insert(namespace("a"), named(1), named(1), Nesting::default(), ByteSize(0));
        assert_eq!(states(), [ActiveState::Queued]);
        guard.start(7);
        assert_eq!(states(), [ActiveState::Running { node: NodeId(1), start_ms: Some(7) }]);
        drop(guard);
        assert_eq!(states(), []);
    }

    #[test]
    fn a_step_is_found_by_its_caller_its_flows_and_its_address_only_in_its_namespace() {
        let (table, address) = (ActiveTable::default(), IpAddr::from([10, 0, 0, 2]));
        let nesting = Nesting { flows: vec![named(2).id], called_by: Some(named(9).id) };
        let guard = table.insert(namespace("a"), named(1), named(3), nesting, ByteSize(0));
        let _other = table.insert(namespace("a"), named(4), named(4), Nesting::default(), ByteSize(0));
        guard.set_address(Some(address));
        let find = |name: &str| {
            let calls = table.calls_of(&namespace(name), &[named(9).id], NodeId(1));
            let roots: Vec<ActivationId> = calls.iter().map(|call| call.root.id).collect();
            (roots, table.root_around(&namespace(name), named(2).id), table.at_address(&namespace(name), address))
        };
        assert_eq!(find("a"), (vec![named(1).id], Some(named(1).id), Some(named(3).id)));
        assert_eq!(find("b"), (Vec::new(), None, None));
    }

    #[test]
    fn a_cancellation_reaches_later_steps_until_its_tombstone_expires() {
        let (table, now) = (ActiveTable::default(), Instant::now());
        let step = |root, n| table.insert(namespace("a"), named(root), named(n), Nesting::default(), ByteSize(0));
        let (running, unrelated) = (step(1, 2), step(9, 9));
        assert!(table.cancel(named(1).id, now));
        assert!(running.is_cancelled() && step(1, 3).is_cancelled() && !unrelated.is_cancelled());

        assert!(!table.cancel(named(5).id, now + TOMBSTONE_TTL));
        assert!(step(5, 5).is_cancelled() && !step(1, 4).is_cancelled());
    }
}
