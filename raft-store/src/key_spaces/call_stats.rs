//! The [counts of calls](protocol::call_stats).

use protocol::{
    call_stats::{CallCounts, CallKey, CallTotals, CallType, Callee, Period},
    entity::SemVer,
    names::EntityName,
};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

key_space!(
/// The period comes first, so that one range expires the rows of all namespaces.
CallRows = 0x71: CallKey => CallCounts,
|key, out| {
    write_callee(out.u32(key.period.0).text(key.namespace.as_str()), &key.callee);
    out.u32(key.version.major).u32(key.version.minor).u32(key.version.patch);
},
|from| Some(CallKey {
    period: Period(from.u32()?),
    namespace: from.name()?,
    callee: read_callee(from)?,
    version: SemVer { major: from.u32()?, minor: from.u32()?, patch: from.u32()? },
}));
key_space!(
    /// The number of [`CallRows`] of a namespace in a period.
    CallRowCounts = 0x72: (Period, EntityName) => u64,
    |key, out| { out.u32(key.0.0).text(key.1.as_str()); },
    |from| Some((Period(from.u32()?), from.name()?)));
key_space!(
    /// They expire with the callee's last period.
    CalleeTotals = 0x73: (EntityName, Callee) => CallTotals,
    |key, out| write_callee(out.text(key.0.as_str()), &key.1),
    |from| Some((from.name()?, read_callee(from)?)));
key_space!(
    /// The number of [`CalleeTotals`] of a namespace.
    CalleeCounts = 0x74: EntityName => u64, |key, out| { out.text(key.as_str()); }, |from| from.name());
key_space!(
    /// When the shard began to count. It is absent if the shard had no calls before.
    CountedSince = 0x75: () => u64, |_key, _out| {}, |_from| Some(()));
key_space!(
    /// A time before which none of a namespace's [`CalleeTotals`] is idle. It is set once they are full. From level 7.
    FirstIdleTimes = 0x76: EntityName => u64, |key, out| { out.text(key.as_str()); }, |from| from.name());

/// The prefix of a period in `space`, followed by a namespace and a callee's name as far as `names` has them.
pub fn period_prefix(space: u8, period: Period, names: &[&str]) -> Vec<u8> {
    let mut out = KeyWriter::new(space);
    out.u32(period.0);
    for name in names {
        out.text(name);
    }
    out.finish()
}

pub fn callee_totals_prefix(namespace: &EntityName) -> Vec<u8> {
    let mut out = KeyWriter::new(CalleeTotals::NUMBER);
    out.text(namespace.as_str());
    out.finish()
}

fn write_callee(out: &mut KeyWriter, callee: &Callee) {
    out.text(&callee.name).u8(callee.call_type as u8);
}

fn read_callee(from: &mut KeyReader<'_>) -> Option<Callee> {
    Some(Callee { name: from.text()?.into(), call_type: *CallType::STORED.get(usize::from(from.u8()?))? })
}
