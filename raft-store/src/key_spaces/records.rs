//! The activation records of a shard, with their indexes, counts and logs.

use std::sync::Arc;

use protocol::{Activation, ActivationId, SessionId, names::EntityName};
use serde::{Deserialize, Serialize};

use super::define::{DAYS, DaySpace, KeySpace, day_space, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// A stored record. The rest of its log is in the [`LogParts`] of `session`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecordValue {
    pub record: Arc<Activation>,
    pub log_parts: u32,
    /// The session that finished it; `None` if `apply` wrote the record because the node was lost.
    pub session: Option<SessionId>,
}

key_space!(
    /// The earliest and the latest day that disputed clocks showed, until the records of both have expired. From level 6.
    DisputedDays = 0x70: () => (u32, u32), |_k, _out| {}, |_from| Some(()));

day_space!(
    /// Records by id. From level 6, the values are compact.
    Records = 1: (id: ActivationId) => RecordValue, |out| out.id(id), |from, day| (day, from.id()?));
day_space!(
    /// Summaries (records without logs and result) of a namespace, newest start first. From feature level 3, the value of a
    /// short record is `()`, and its summary is read from [`Records`]. From level 6, short records share the keys of this
    /// index and of [`ByName`], as `apply/activations/buckets.rs` describes.
    ByStart = 2: (namespace: EntityName, start_ms: u64, id: ActivationId) => Activation,
    |out| out.text(namespace.as_str()).newest_first(*start_ms).id(id),
    |from, day| (day, from.name()?, from.newest_first()?, from.id()?));
day_space!(
    /// An index by the names that the `name` filter matches, newest start first. The record of a task is also listed
    /// under the names of `protocol::task::filter_name`, which have no counts.
    ByName = 3: (namespace: EntityName, name: Arc<str>, start_ms: u64, id: ActivationId) => (),
    |out| out.text(namespace.as_str()).text(name).newest_first(*start_ms).id(id),
    |from, day| (day, from.name()?, from.text()?.into(), from.newest_first()?, from.id()?));
day_space!(
    /// The number of records per namespace and hour (since the epoch) of their start.
    CountByHour = 4: (namespace: EntityName, hour: u32) => u64,
    |out| out.text(namespace.as_str()).u32(*hour), |from, day| (day, from.name()?, from.u32()?));
day_space!(
    /// The number of records per namespace, name and hour.
    CountByName = 5: (namespace: EntityName, name: Arc<str>, hour: u32) => u64,
    |out| out.text(namespace.as_str()).text(name).u32(*hour),
    |from, day| (day, from.name()?, from.text()?.into(), from.u32()?));
day_space!(
    /// The lines of long logs, by sending session. Only those of the session that finished the activation are read.
    LogParts = 6: (id: ActivationId, session: SessionId, part: u32) => Vec<String>,
    |out| out.id(id).session(*session).u32(*part), |from, day| (day, from.id()?, from.session()?, from.u32()?));
day_space!(
    /// Activations that ended without a stored record, so that none is accepted or finished twice.
    Ended = 7: (id: ActivationId) => (), |out| out.id(id), |from, day| (day, from.id()?));
day_space!(
    /// The bytes of the result and the logs of each record that is not short. From level 7.
    OutputSizes = 8: (id: ActivationId) => u64, |out| out.id(id), |from, day| (day, from.id()?));
day_space!(
    /// The sum of [`OutputSizes`] per namespace and name.
    OutputByName = 9: (namespace: EntityName, name: Arc<str>) => u64,
    |out| out.text(namespace.as_str()).text(name), |from, day| (day, from.name()?, from.text()?.into()));

/// The prefix of the day's space `S`, followed by `names`.
pub fn day_space_prefix<S: DaySpace>(day: u32, names: &[&str]) -> Vec<u8> {
    let mut out = KeyWriter::new(DAYS);
    out.u32(day).u8(S::SUB);
    for name in names {
        out.text(name);
    }
    out.finish()
}
