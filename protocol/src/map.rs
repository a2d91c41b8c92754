//! Maps: one action run over many inputs. From feature level 5.
//!
//! A map, its inputs and their outcomes are in the namespace's shard. An *item* is one call, with one input or a batch.
//! `apply` derives it from a [`WorkTemplate`] when the map's window has room. Replicas must agree on all constants here.

pub mod isolation;
pub mod outcome;
pub mod query;
pub mod run;
pub mod share;

use serde::{Deserialize, Serialize};

use self::share::{ItemRates, ShareLimits};
use crate::{
    Activation, ActivationId, EntityName, FullyQualifiedName, RawJson,
    envelope::Work,
    hold::HeldVersion,
    retry::{RetryPolicy, RetryTerms},
};

pub const MAX_INPUTS: u32 = 10_000_000;
/// Per namespace.
pub const MAX_UNFINISHED: u32 = 100;
/// The activation records that one run of a map may store.
pub const MAX_RECORDS: u32 = 100;
/// How often an item runs again after failures of the platform, before those use up its retries.
pub const MAX_LOSSES: u32 = 5;
/// A map that has not started is deleted this long after its last upload.
pub const UPLOAD_TIMEOUT_MS: u64 = 3_600_000;
/// What a map counts against the quota besides its contents. This bounds the number of maps.
pub const MAP_OVERHEAD_BYTES: u64 = 16 << 10;
/// The same for each input and each outcome.
pub const ROW_OVERHEAD_BYTES: u64 = 32;
/// The annotation of an item that was rejected for a reason that holds for all items. Its value is the map's error.
pub const ENDS_MAP: &str = "endsMap";
/// The annotation of an item, or of its step, that failed before the action got its input. Its value is the number of
/// nodes that could run the action. From feature level 6.
pub const FAILED_TO_START: &str = "failedToStart";
/// The annotation of an item that its node gives back without running it. Such an item has no stored record.
pub const RETURNED: &str = "returned";

const VERSION_SHIFT: u32 = 76;
const VERSION_BITS: u128 = 0xf << VERSION_SHIFT;
/// The UUID version for custom formats. Activations have version 7.
const MAP_VERSION: u128 = 8 << VERSION_SHIFT;
const ACTIVATION_VERSION: u128 = 7 << VERSION_SHIFT;
const TIME_SHIFT: u32 = 80;
/// The bits of a UUID below its variant.
const RANDOM_BITS: u128 = (1 << 62) - 1;
/// The bits between the version and those.
const KEPT_BITS: u128 = ((1 << VERSION_SHIFT) - 1) & !RANDOM_BITS;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    pub id: ActivationId,
    pub namespace: EntityName,
    /// Counts from 1. A rerun increments it.
    pub run: u32,
    pub state: MapState,
    /// Why the run ended before every input had an outcome, unless it was cancelled.
    pub error: Option<String>,
    pub held: HeldVersion,
    pub options: MapOptions,
    pub limits: MapLimits,
    /// The number of inputs.
    pub total: u32,
    pub progress: MapProgress,
    /// Every input below this index has been in an item, in some run.
    pub fed: u32,
    /// The number of activations that the map has accepted, in all runs.
    pub activations: u64,
    /// What it counts against the quota.
    pub bytes: u64,
    /// `None` while it runs.
    pub expires_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MapState {
    Uploading,
    Running,
    Succeeded,
    Failed,
    Cancelled,
}

/// How far the current run has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapProgress {
    pub start_ms: Option<u64>,
    pub end_ms: Option<u64>,
    /// Includes the inputs that are `carried_over` from earlier runs.
    pub succeeded: u32,
    pub carried_over: u32,
    pub failed: u32,
    /// The number of items that are accepted work. From level 6, an item in backoff is none.
    pub active: u32,
    /// The run has passed the inputs below this index.
    pub cursor: u32,
    pub records: u32,
    pub then_activation: Option<ActivationId>,
}

/// What the caller chose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapOptions {
    /// The most items that run or are ready.
    pub parallel: u32,
    pub retry: RetryPolicy,
    pub max_failures: Option<u32>,
    pub batch: Option<u32>,
    /// The action that follows a run, by the name under which it is invoked.
    pub then: Option<FullyQualifiedName>,
}

/// The settings under which a run was requested, because `apply` reads no configuration. From level 6, the current
/// [`ShareLimits`] replace `max_bytes`, `backlog_share` and `interval_us`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapLimits {
    /// For all maps of the namespace.
    pub max_bytes: u64,
    /// For the inputs of one item together with the parameters.
    pub max_item_bytes: u64,
    pub retention_ms: u64,
    /// Maps fill the namespace's backlog up to this size.
    pub backlog_share: u32,
    /// The least time between two items of the namespace, in microseconds. 0 without a rate limit.
    pub interval_us: u64,
}

/// What all maps of a namespace use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapUsage {
    pub maps: u32,
    pub uploading: u32,
    pub running: u32,
    pub bytes: u64,
    /// When the rate limit allows the next item, in microseconds since the epoch.
    pub next_item_us: u64,
}

/// Accepted work without its id and input. [`Work::id`] is the id of the map.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WorkTemplate {
    pub terms: Option<RetryTerms>,
    pub work: Work,
    pub if_lost: Activation,
}

/// All that differs between the runs of a map.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunPlan {
    pub held: HeldVersion,
    pub options: MapOptions,
    pub limits: MapLimits,
    pub item: WorkTemplate,
    pub then: Option<WorkTemplate>,
}

/// The JSON object that every call of a map gets, encrypted with the data key because it may hold credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedParameters {
    #[serde(with = "crate::codec::bytes")]
    pub sealed: Vec<u8>,
    /// The length of the plain text.
    pub bytes: u64,
}

/// A run from feature level 6.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewRun {
    pub plan: RunPlan,
    pub limits: ShareLimits,
    /// `None` keeps those of an earlier run.
    pub parameters: Option<SharedParameters>,
    /// Whether the action is a sequence or a conductor.
    pub is_flow: bool,
}

/// What a node needs to start an item of a [`NewRun`], besides its arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemTerms {
    pub run: u32,
    /// The length of the map's parameters. 0 if it has none.
    pub parameter_bytes: u64,
    /// The limits under which the item was admitted. A node that knows stricter ones returns it.
    pub rates: ItemRates,
}

/// Every op may be repeated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MapOp {
    pub namespace: EntityName,
    pub id: ActivationId,
    pub change: MapChange,
}

/// Inputs are JSON objects.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MapChange {
    /// With `inputs`, the map also starts.
    Create {
        plan: Box<RunPlan>,
        parameters: Option<SharedParameters>,
        inputs: Option<Vec<RawJson>>,
    },
    Append {
        from: u32,
        inputs: Vec<RawJson>,
    },
    Start {
        total: u32,
    },
    /// Ends `run` as failed, or without an `error` as cancelled.
    Stop {
        run: u32,
        error: Option<String>,
    },
    /// Begins `run`, for the inputs that have not succeeded.
    Rerun {
        run: u32,
        plan: Box<RunPlan>,
    },
    Delete,
    /// Deletes the map if it has expired.
    Expire,
    /// [`Self::Create`] from level 6.
    Submit {
        first: Box<NewRun>,
        inputs: Option<Vec<RawJson>>,
    },
    /// [`Self::Rerun`] from level 6. With `repeats_reducer`, a map that has succeeded runs its reducer again.
    Resubmit {
        run: u32,
        next: Box<NewRun>,
        repeats_reducer: bool,
    },
    /// Applies to all maps of the namespace.
    SetLimits(ShareLimits),
}

/// Why an op had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MapRefusal {
    #[error("The map does not exist. It may have expired or been deleted.")]
    Missing,
    #[error("The namespace has {MAX_UNFINISHED} unfinished maps. Wait for one, or cancel one.")]
    TooManyMaps,
    #[error("A map can have at most {MAX_INPUTS} inputs.")]
    TooManyInputs,
    #[error("Input {index} has more than {allowed} bytes, counting the map's parameters.")]
    InputTooLarge { index: u32, allowed: u64 },
    #[error("The namespace's maps would exceed {allowed} bytes. Delete maps, or have an operator raise maps.max_size.")]
    Full { allowed: u64 },
    #[error("The map has {total} inputs.")]
    OtherTotal { total: u32 },
    #[error("Input {index} was already uploaded with other content.")]
    OtherInput { index: u32 },
    #[error("The map has started or ended, and takes no more inputs.")]
    Closed,
    #[error("The map is running. Wait for it, or cancel it.")]
    Running,
    #[error("The map's upload was not completed.")]
    NeverStarted,
    #[error("Every input of the map has succeeded.")]
    NothingLeft,
    #[error("The map's next run is number {next}.")]
    OtherRun { next: u32 },
}

/// The id of a new map.
pub fn new_id(unix_ms: u64) -> ActivationId {
    let random = bits(ActivationId::new(unix_ms));
    ActivationId::from_bytes(((random & !VERSION_BITS) | MAP_VERSION).to_be_bytes())
}

/// Whether `id` is that of a map. An item is recognized by its cause, so other work pays for no read.
pub fn is_map(id: ActivationId) -> bool {
    bits(id) & VERSION_BITS == MAP_VERSION
}

/// The map that `record` is an item of. For a step, ask with the record of its outermost flow.
pub fn map_of(record: &Activation) -> Option<ActivationId> {
    record.cause.filter(|cause| is_map(*cause))
}

/// Whether `map` has accepted the activation `id`, as an item or as its reducer. See [`Map::next_activation`].
pub fn has_accepted(map: ActivationId, id: ActivationId) -> bool {
    let (map, id) = (bits(map), bits(id));
    let number = (id & RANDOM_BITS).wrapping_sub(map & RANDOM_BITS) & RANDOM_BITS;
    map & KEPT_BITS == id & KEPT_BITS && (1..=u128::from(u32::MAX)).contains(&number)
}

fn bits(id: ActivationId) -> u128 {
    u128::from_be_bytes(*id.as_bytes())
}

impl MapState {
    pub const fn has_ended(self) -> bool {
        !matches!(self, Self::Uploading | Self::Running)
    }
}

impl MapUsage {
    pub const fn unfinished(&self) -> u32 {
        self.uploading + self.running
    }
}

impl Map {
    /// The number of inputs that have no outcome in this run.
    pub const fn remaining(&self) -> u32 {
        self.total - self.progress.succeeded - self.progress.failed
    }

    /// An id that the map has not used, and on which all replicas agree, for an activation that is due at `due_ms`.
    pub fn next_activation(&mut self, due_ms: u64) -> ActivationId {
        self.activations += 1;
        let own = bits(self.id);
        let kept = own & KEPT_BITS;
        let random = ((own & RANDOM_BITS) + u128::from(self.activations)) & RANDOM_BITS;
        ActivationId::from_bytes(
            ((u128::from(due_ms) << TIME_SHIFT) | ACTIVATION_VERSION | kept | random).to_be_bytes(),
        )
    }

    /// Whether `run` is yet to begin. False for a repeated request.
    ///
    /// # Errors
    /// If it cannot begin.
    pub fn check_rerun(&self, run: u32, repeats_reducer: bool) -> Result<bool, MapRefusal> {
        match self.state {
            _ if run == self.run && run > 1 => Ok(false),
            _ if self.progress.start_ms.is_none() => Err(MapRefusal::NeverStarted),
            MapState::Running => Err(MapRefusal::Running),
            MapState::Succeeded if !repeats_reducer => Err(MapRefusal::NothingLeft),
            _ if run != self.run + 1 => Err(MapRefusal::OtherRun { next: self.run + 1 }),
            _ => Ok(true),
        }
    }

    /// The input of the action that follows this run.
    pub fn then_input(&self) -> String {
        let Self { id, total, progress: MapProgress { succeeded, failed, .. }, .. } = self;
        format!(r#"{{"map":{{"id":"{id}","total":{total},"succeeded":{succeeded},"failed":{failed}}}}}"#)
    }
}
