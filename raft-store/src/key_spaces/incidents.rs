//! The incidents of a shard's namespaces, and their logs of notices.

use protocol::{
    incident::{Incident, IncidentKey, IncidentKind, Notice, window::CallWindow},
    names::EntityName,
};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct IncidentSummary {
    pub incidents: u32,
    pub newest_notice: u64,
}

key_space!(
    /// Open incidents, and those that have ended recently.
    Incidents = 0x58: IncidentKey => Incident, |key, out| write_key(key, out), |from| read_key(from));
key_space!(
    /// The newest notices of each namespace, by number.
    Notices = 0x59: (EntityName, u64) => Notice,
    |key, out| { out.text(key.0.as_str()).u64(key.1); }, |from| Some((from.name()?, from.u64()?)));
key_space!(
    /// Exists from a namespace's first incident until its purge.
    IncidentSummaries = 0x5a: EntityName => IncidentSummary,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The recent direct calls of each action, under the key of the incident that they would open.
    CallWindows = 0x78: IncidentKey => CallWindow, |key, out| write_key(key, out), |from| read_key(from));

fn write_key(key: &IncidentKey, out: &mut KeyWriter) {
    out.text(key.namespace.as_str()).u8(key.kind as u8).text(&key.name);
    out.text(key.process.as_deref().unwrap_or_default());
}

fn read_key(from: &mut KeyReader<'_>) -> Option<IncidentKey> {
    Some(IncidentKey {
        namespace: from.name()?,
        kind: *IncidentKind::ALL.get(usize::from(from.u8()?))?,
        name: from.text()?.to_owned(),
        process: Some(from.text()?.to_owned()).filter(|process| !process.is_empty()),
    })
}
