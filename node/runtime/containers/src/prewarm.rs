//! Stem cells: prewarmed containers without code. They are kept per kind and memory size, refilled in the background,
//! counted against the node's memory, and evicted before any container that is in service.
//!
//! Their number is fixed or [`Reactive`]: cold starts per interval, divided by `threshold`, times `increment`, clamped
//! to the configured range. Surplus cells stay until their TTL expires.
//!
//! Source: apache/openwhisk `ContainerPool.adjustPrewarmedContainer`, `ContainerPoolTests`.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use protocol::ByteSize;
use whisp_base::backoff::Backoff;

use crate::{
    config,
    held::Held,
    kinds::Kinds,
    manifest::{Manifest, Reactive},
    spec::{PoolSpec, container_name},
};

/// Maximum number of expired cells removed per adjustment.
///
/// Source: apache/openwhisk `application.conf`, `prewarm-expiration-limit`.
const EXPIRED_AT_ONCE: usize = 100;

/// The backoff after a failed creation.
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));

/// How many containers of one kind and memory are kept ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StemCell {
    /// A resolved kind, such as `nodejs:20`; never `blackbox`.
    pub kind: String,
    /// Only an action with exactly this limit can use it.
    pub memory: ByteSize,
    /// Initial count, which stays fixed unless `reactive` is set.
    pub count: usize,
    pub reactive: Option<Reactive>,
}

impl StemCell {
    /// The stem cells from the configuration, else from the operator's manifest, else the defaults. Unavailable kinds
    /// are skipped with a warning.
    pub fn configured(config: &config::Containers, manifest: &Manifest, kinds: &Kinds) -> Vec<Self> {
        let fixed = |config::Prewarm { kind, memory, count }| Self { kind, memory, count, reactive: None };
        let mut cells: Vec<Self> = match &config.prewarm {
            Some(prewarm) => prewarm.iter().cloned().map(fixed).collect(),
            None if manifest.is_own => of_manifest(manifest).collect(),
            None => config.default_prewarm().into_iter().map(fixed).collect(),
        };
        let usable = |kind: &str| kinds.resolve(kind).filter(|kind| !kinds.is_deprecated(kind));
        cells.retain_mut(|cell| match usable(&cell.kind) {
            Some(kind) => {
                cell.kind = kind;
                true
            }
            None => {
                tracing::warn!(kind = cell.kind, "skipping prewarm: kind is not available on this node");
                false
            }
        });
        cells
    }

    pub(crate) fn container_name(&self, node: u64, counter: u64) -> String {
        container_name(node, counter, "prewarm", &self.kind)
    }
}

fn of_manifest(manifest: &Manifest) -> impl Iterator<Item = StemCell> {
    manifest.stem_cells().map(|(kind, cells)| StemCell {
        kind: kind.to_owned(),
        memory: cells.memory,
        count: cells.initial_count,
        reactive: cells.reactive.clone(),
    })
}

/// Index of a configured stem cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CellId(pub usize);

/// All stem cells of a node.
#[derive(Debug)]
pub struct Cells<C> {
    cells: Vec<Cell<C>>,
}

#[derive(Debug)]
struct Cell<C> {
    config: StemCell,
    /// Ready containers with their creation times. The oldest is first and is taken next.
    ready: VecDeque<(Held<C>, Instant)>,
    creating: usize,
    /// Target count.
    wanted: usize,
    /// Cold starts of this kind and size since the last [`Cells::adjust`].
    cold_starts: usize,
    /// The last creation failed.
    backoff: Option<RetryState>,
    /// A memory shortage was logged. Reset when a cell fits again.
    short: bool,
    /// A cell has had to make room for another container.
    was_evicted: bool,
    /// After an eviction, nothing is created until [`Cells::retry`].
    is_refill_delayed: bool,
}

/// Retry state after failed creations.
#[derive(Debug)]
struct RetryState {
    /// Consecutive failures.
    failures: u32,
    reason: String,
    /// Nothing is created until [`Cells::retry`].
    suspended: bool,
}

/// What is to be done about a creation that failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failed {
    /// Memory to release.
    pub bytes: u64,
    /// Delay before calling [`Cells::retry`]; `None` if a retry is already scheduled.
    pub retry: Option<Duration>,
    /// The error is not a repeat of the previous one.
    pub is_news: bool,
}

impl<C> Cells<C> {
    pub fn new(config: Vec<StemCell>) -> Self {
        let cell = |config: StemCell| Cell {
            wanted: config.count,
            config,
            ready: VecDeque::new(),
            creating: 0,
            cold_starts: 0,
            backoff: None,
            short: false,
            was_evicted: false,
            is_refill_delayed: false,
        };
        Self { cells: config.into_iter().map(cell).collect() }
    }

    /// Takes a ready cell that matches `spec` exactly.
    pub(crate) fn take_for(&mut self, spec: &PoolSpec) -> Option<Held<C>> {
        let (held, _) =
            self.cells.iter_mut().filter(|cell| cell.matches(spec)).find_map(|cell| cell.ready.pop_front())?;
        Some(held)
    }

    /// Takes a ready cell to free its memory, beginning with the last that is configured.
    pub(crate) fn evict(&mut self) -> Option<(CellId, Held<C>)> {
        let at = self.cells.iter().rposition(|cell| !cell.ready.is_empty())?;
        let cell = &mut self.cells[at];
        cell.was_evicted = true;
        cell.is_refill_delayed = true;
        // The shortage is expected, so it gets no warning.
        cell.short = true;
        cell.ready.pop_front().map(|(held, _)| (CellId(at), held))
    }

    /// The memory that must stay free beside a new cell. Without it, each call to a full node would evict the cell again.
    pub(crate) fn headroom(&self, id: CellId) -> u64 {
        let cell = &self.cells[id.0];
        if cell.was_evicted { cell.config.memory.bytes() } else { 0 }
    }

    pub(crate) fn ready_bytes(&self) -> u64 {
        self.cells.iter().map(|cell| cell.config.memory.bytes() * cell.ready.len() as u64).sum()
    }

    /// Records a cold start for `spec`.
    pub(crate) fn count_cold_start(&mut self, spec: &PoolSpec) {
        self.cells.iter_mut().filter(|cell| cell.matches(spec)).for_each(|cell| cell.cold_starts += 1);
    }

    /// Updates the target counts from the cold starts since the last call. Returns up to [`EXPIRED_AT_ONCE`] expired
    /// cells, oldest first; they are replaced up to the target.
    pub fn adjust(&mut self, now: Instant) -> Vec<Held<C>> {
        let mut expired = Vec::new();
        while expired.len() < EXPIRED_AT_ONCE {
            let due = self.cells.iter_mut().filter_map(|cell| Some((cell.expires().filter(|at| *at <= now)?, cell)));
            let Some((_, oldest)) = due.min_by_key(|(at, _)| *at) else { break };
            expired.extend(oldest.ready.pop_front().map(|(held, _)| held));
        }
        for cell in &mut self.cells {
            let cold_starts = std::mem::take(&mut cell.cold_starts);
            if let Some(reactive) = &cell.config.reactive {
                let asked_for = (cold_starts / reactive.threshold).saturating_mul(reactive.increment);
                // A surplus cell stays until it expires, and is replaced if it is taken.
                cell.wanted = asked_for.clamp(reactive.min_count, reactive.max_count).max(cell.existing());
            }
        }
        expired
    }

    /// Whether [`Cells::adjust`] ever does anything.
    pub fn are_reactive(&self) -> bool {
        self.cells.iter().any(|cell| cell.config.reactive.is_some())
    }

    /// The id and container size of each cell type that is below its target count.
    pub fn wanted(&self) -> impl Iterator<Item = (CellId, u64)> {
        let below = |cell: &Cell<C>| !cell.is_suspended() && cell.existing() < cell.wanted;
        let indexed = self.cells.iter().enumerate();
        indexed.filter(move |(_, cell)| below(cell)).map(|(at, cell)| (CellId(at), cell.config.memory.bytes()))
    }

    /// Records that a cell's creation has begun.
    pub fn creating(&mut self, id: CellId) -> &StemCell {
        let cell = &mut self.cells[id.0];
        cell.creating += 1;
        cell.short = false;
        &cell.config
    }

    /// Records that a cell does not fit. Returns its configuration unless that was already reported.
    pub fn is_short(&mut self, id: CellId) -> Option<StemCell> {
        let cell = &mut self.cells[id.0];
        let known = std::mem::replace(&mut cell.short, true);
        (!known).then(|| cell.config.clone())
    }

    pub fn created(&mut self, id: CellId, held: Held<C>, now: Instant) {
        let cell = &mut self.cells[id.0];
        cell.creating -= 1;
        cell.backoff = None;
        cell.ready.push_back((held, now));
    }

    /// Suspends creation until [`Cells::retry`]. Reactive cells are retried only up to their minimum count.
    pub fn failed(&mut self, id: CellId, reason: String) -> Failed {
        let cell = &mut self.cells[id.0];
        cell.creating -= 1;
        if let Some(reactive) = &cell.config.reactive {
            cell.wanted = cell.wanted.min(cell.existing().max(reactive.min_count));
        }
        let before = cell.backoff.take();
        let is_news = before.as_ref().is_none_or(|before| before.reason != reason);
        // Concurrent failures count as one.
        let was_suspended = before.as_ref().is_some_and(|before| before.suspended);
        let failures = before.map_or(0, |before| before.failures) + u32::from(!was_suspended);
        let pause = RETRY.delay_after(failures);
        cell.backoff = Some(RetryState { failures, reason, suspended: true });
        Failed { bytes: cell.config.memory.bytes(), retry: (!was_suspended).then_some(pause), is_news }
    }

    pub fn retry(&mut self, id: CellId) {
        self.cells[id.0].is_refill_delayed = false;
        if let Some(backoff) = &mut self.cells[id.0].backoff {
            backoff.suspended = false;
        }
    }

    /// Forgets a creation that is no longer wanted.
    pub fn discard(&mut self, id: CellId) {
        self.cells[id.0].creating -= 1;
    }

    /// All that are ready, to be destroyed.
    pub fn take_all(&mut self) -> Vec<Held<C>> {
        self.cells.iter_mut().flat_map(|cell| cell.ready.drain(..)).map(|(held, _)| held).collect()
    }

    /// Kind and memory, wanted, ready and being created.
    pub fn counts(&self) -> impl Iterator<Item = (&StemCell, usize, usize, usize)> {
        self.cells.iter().map(|cell| (&cell.config, cell.wanted, cell.ready.len(), cell.creating))
    }
}

impl<C> Cell<C> {
    fn existing(&self) -> usize {
        self.ready.len() + self.creating
    }

    /// When the oldest cell expires.
    fn expires(&self) -> Option<Instant> {
        let (_, since) = self.ready.front()?;
        Some(*since + self.config.reactive.as_ref()?.ttl)
    }

    fn is_suspended(&self) -> bool {
        self.is_refill_delayed || self.backoff.as_ref().is_some_and(|backoff| backoff.suspended)
    }

    fn matches(&self, spec: &PoolSpec) -> bool {
        spec.can_use_stem_cell() && self.config.kind == spec.kind && self.config.memory == spec.memory
    }
}
