//! The maps of a shard's namespaces, with their inputs and outcomes.

use protocol::{
    ActivationId, EntityName, RawJson,
    map::{
        Map, MapUsage, SharedParameters, WorkTemplate, isolation::Isolation, outcome::InputOutcome, run::RunState,
        share::MapShare,
    },
};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// What the work of a map is made from. It is apart from the [`Map`], which every item rewrites.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MapTemplate {
    /// `None` from level 6, which has [`MapParameters`].
    pub parameters: Option<SharedParameters>,
    pub item: WorkTemplate,
    pub then: Option<WorkTemplate>,
}

/// An unfinished call of a map's action.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapItem {
    /// The indexes of its inputs, ascending.
    pub inputs: Vec<u32>,
    /// The retries that they have used.
    pub retries: u32,
    /// How often they ran again because of the platform.
    pub losses: u32,
    /// The unfinished step, once a sequence or composition has begun.
    pub step: Option<ActivationId>,
}

/// An item of a run from level 6 that runs or is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowItem {
    pub item: MapItem,
    /// What it counts against the quota.
    pub bytes: u64,
}

/// How far the search for the cause of an item's failure has come.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    /// The isolation in which the item runs.
    pub isolation: Option<Isolation>,
    /// The isolation that the current attempt, or one of its steps, has asked for.
    pub requested: Option<Isolation>,
    /// If the item is a probe, the other inputs of its batch. They wait for its end.
    pub waiting: Vec<u32>,
    /// The probes of the item's batch that have failed.
    pub failed_probes: u32,
}

key_space!(
    /// The maps of each namespace, the newest first.
    Maps = 0x60: (EntityName, ActivationId) => Map,
    |key, out| { out.text(key.0.as_str()).id(&inverted(key.1)); }, |from| Some((from.name()?, inverted(from.id()?))));
key_space!(
    /// Exists while the namespace has a map.
    MapUsages = 0x61: EntityName => MapUsage,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The template of each map's current run.
    MapTemplates = 0x62: ActivationId => MapTemplate, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// Inputs by map and index.
    MapInputs = 0x63: (ActivationId, u32) => RawJson,
    |key, out| { out.id(&key.0).u32(key.1); }, |from| Some((from.id()?, from.u32()?)));
key_space!(
    /// The latest outcome of each input.
    MapOutcomes = 0x64: (ActivationId, u32) => InputOutcome,
    |key, out| { out.id(&key.0).u32(key.1); }, |from| Some((from.id()?, from.u32()?)));
key_space!(
    /// The inputs that have failed or whose item was stopped, until they succeed.
    MapFailures = 0x65: (ActivationId, u32) => (),
    |key, out| { out.id(&key.0).u32(key.1); }, |from| Some((from.id()?, from.u32()?)));
key_space!(
    /// The window of each run from level 5, by map and activation.
    MapItems = 0x66: (ActivationId, ActivationId) => MapItem,
    |key, out| { out.id(&key.0).id(&key.1); }, |from| Some((from.id()?, from.id()?)));
key_space!(
    /// The namespaces of the maps that do not run, by expiry.
    MapExpiries = 0x67: (u64, ActivationId) => EntityName,
    |key, out| { out.u64(key.0).id(&key.1); }, |from| Some((from.u64()?, from.id()?)));
key_space!(
    /// Exists once a run of the map has been requested at level 6, like all the following.
    MapRuns = 0x68: ActivationId => RunState, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// It is deleted with the namespace's last map.
    MapShares = 0x69: EntityName => MapShare,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The one copy of each map's parameters.
    MapParameters = 0x6a: ActivationId => SharedParameters, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The window of each run, by map and activation.
    MapWindows = 0x6b: (ActivationId, ActivationId) => WindowItem,
    |key, out| { out.id(&key.0).id(&key.1); }, |from| Some((from.id()?, from.id()?)));
key_space!(
    /// Items in backoff, by map, due time and first input. The time [`HALVES`] has a stack of halves, by position.
    MapDeferred = 0x6c: (ActivationId, u64, u32) => MapItem,
    |key, out| { out.id(&key.0).u64(key.1).u32(key.2); }, |from| Some((from.id()?, from.u64()?, from.u32()?)));
key_space!(
    /// The namespaces of the maps that wait for a time, by that time.
    MapWakes = 0x6d: (u64, ActivationId) => EntityName,
    |key, out| { out.u64(key.0).id(&key.1); }, |from| Some((from.u64()?, from.id()?)));
key_space!(
    /// The map of the latest reducer of each map, by the reducer's first activation.
    MapReducers = 0x6e: ActivationId => ActivationId, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// From level 7, the diagnosis of each running or deferred item that has one, by map and first input.
    MapDiagnoses = 0x6f: (ActivationId, u32) => Diagnosis,
    |key, out| { out.id(&key.0).u32(key.1); }, |from| Some((from.id()?, from.u32()?)));

/// See [`MapDeferred`].
pub(crate) const HALVES: u64 = 0;

/// The prefix of the keys of `map` in a space whose keys begin with a map.
pub(crate) fn map_prefix(space: u8, map: ActivationId) -> Vec<u8> {
    let mut out = KeyWriter::new(space);
    out.id(&map);
    out.finish()
}

fn inverted(id: ActivationId) -> ActivationId {
    ActivationId::from_bytes(id.as_bytes().map(|byte| !byte))
}
