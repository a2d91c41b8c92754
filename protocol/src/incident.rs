//! Incidents: what is failing in a namespace, and when its people are told. From feature level 5.
//!
//! A shard keeps one [`Incident`] for each [`IncidentKey`]. When one is due, the shard appends a [`Notice`] to the
//! namespace's log, from which feeds and notification targets read. Replicas must agree on all constants here.

pub mod error_text;
#[cfg(test)]
mod tests;
pub mod threshold;
pub mod window;

use serde::{Deserialize, Serialize};

use crate::{ActivationId, EntityName, FullyQualifiedName, level::FeatureLevel};

/// Per namespace. Further subjects share one incident of their kind, named [`OVERFLOW`].
pub const MAX_INCIDENTS: u32 = 500;
pub const OVERFLOW: &str = "*";
/// A namespace's log keeps this many notices.
pub const MAX_NOTICES: u64 = 1000;
pub const MAX_MESSAGE_BYTES: usize = 1024;
/// An incident stays this long after its end, so a [`Finding::Failed`] may be repeated for that long.
pub const RETENTION_MS: u64 = 25 * HOUR_MS;

const HOUR_MS: u64 = 3_600_000;
/// Failures are announced together once they pause for this long, and at the latest after [`MAX_GROUPING_MS`].
const QUIET_MS: u64 = 5000;
const MAX_GROUPING_MS: u64 = 60_000;
/// A shorter outage is not announced.
const MIN_OUTAGE_MS: u64 = 30_000;
/// How long a recovery must last before it is announced, by the number of recent relapses.
const RECOVERY_MS: [u64; 4] = [10_000, 60_000, 600_000, HOUR_MS];
/// Longer than the interval of a monthly job.
const MAX_IDLE_MS: u64 = 35 * 24 * HOUR_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IncidentKind {
    Work,
    Rollout,
    Feed,
    App,
    Worker,
    Notification,
    Cluster,
    /// From feature level 6, like the next.
    Rule,
    /// The calls whose callers wait for the result. See [`window`].
    Calls,
    /// From feature level 7: the containers that a function keeps without calls.
    #[serde(rename = "min-warm")]
    MinWarm,
}

/// The subject of an incident.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IncidentKey {
    pub namespace: EntityName,
    pub kind: IncidentKind,
    /// Without the namespace. Another namespace's action has its full name, with a leading slash.
    pub name: String,
    /// The process of a task, the feed of an app's schedule, or the node that has a problem of the cluster.
    pub process: Option<String>,
}

/// What was observed of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// One failure. With a `serial`, it counts only if that is the highest so far, so it can be reported again.
    Failed {
        message: String,
        activation: Option<ActivationId>,
        serial: Option<u64>,
    },
    /// An outage of `count` parts, which lasts until [`Self::Healthy`].
    Down {
        message: String,
        count: u64,
    },
    Healthy,
    /// Ends the incident without a notice.
    Dismissed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub count: u64,
    pub since_ms: u64,
    pub last_ms: u64,
    /// The latest cause. It may contain secrets, except in a [`Notice`].
    pub message: String,
    pub activation: Option<ActivationId>,
    pub ended_ms: Option<u64>,
    is_outage: bool,
    serial: Option<u64>,
    /// Since when there is a failure to announce.
    pending_ms: Option<u64>,
    /// When a failure was last announced, until the recovery is.
    announced_ms: Option<u64>,
    recovered_ms: Option<u64>,
    relapses: u8,
}

/// What time brings about for an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentStep {
    Announce(NoticeStatus),
    Expire,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NoticeStatus {
    Failing,
    Recovered,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// Counts from 1 in each namespace.
    pub number: u64,
    pub status: NoticeStatus,
    pub key: IncidentKey,
    pub incident: Incident,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoticePage {
    pub notices: Vec<Notice>,
    /// How many notices before these the log has dropped.
    pub missed: u64,
    /// The number of the log's newest notice.
    pub newest: u64,
}

/// Both ops may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentOp {
    Observe {
        key: IncidentKey,
        finding: Finding,
    },
    /// Takes the step that is due, if one is. `masked` is the incident's message without secrets.
    Advance {
        key: IncidentKey,
        masked: String,
    },
}

impl IncidentKind {
    /// By their numbers in stored keys.
    pub const ALL: [Self; 10] = [
        Self::Work,
        Self::Rollout,
        Self::Feed,
        Self::App,
        Self::Worker,
        Self::Notification,
        Self::Cluster,
        Self::Rule,
        Self::Calls,
        Self::MinWarm,
    ];

    /// Whether the subject is an action, and the message a part of its result.
    pub fn is_about_activations(self) -> bool {
        matches!(self, Self::Work | Self::Calls)
    }
}

impl IncidentOp {
    pub fn required_level(&self) -> FeatureLevel {
        let (Self::Observe { key, .. } | Self::Advance { key, .. }) = self;
        key.kind.required_level()
    }
}

impl IncidentKey {
    pub fn new(namespace: &EntityName, kind: IncidentKind, name: &str) -> Self {
        Self { namespace: namespace.clone(), kind, name: name.to_owned(), process: None }
    }

    /// The entity that has the name.
    pub fn entity(&self) -> Option<FullyQualifiedName> {
        let own = format!("{}/{}", self.namespace, self.name);
        FullyQualifiedName::parse(self.name.strip_prefix('/').unwrap_or(&own)).ok()
    }

    /// Reads `namespace/name`, which `#process` may follow.
    pub fn parse(kind: IncidentKind, path: &str) -> Option<Self> {
        let (namespace, rest) = path.split_once('/')?;
        let (name, process) = rest.split_once('#').map_or((rest, None), |(name, process)| (name, Some(process)));
        Some(Self { process: process.map(str::to_owned), ..Self::new(&EntityName::new(namespace).ok()?, kind, name) })
    }
}

/// The form that [`IncidentKey::parse`] reads.
impl std::fmt::Display for IncidentKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)?;
        self.process.iter().try_for_each(|process| write!(f, "#{process}"))
    }
}

impl Finding {
    pub fn is_failure(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::Down { .. })
    }
}

impl Incident {
    pub fn is_open(&self) -> bool {
        self.count > 0 && self.ended_ms.is_none()
    }

    /// Whether its people were told of a failure, and not yet of the recovery.
    pub fn is_announced(&self) -> bool {
        self.announced_ms.is_some()
    }

    /// Whether it has failures that will be announced even if it ends now.
    pub fn has_unannounced_failures(&self) -> bool {
        self.pending_ms.is_some() && !self.is_outage
    }

    /// Whether it reports a state, which a check can find over, and not single failures.
    pub fn is_outage(&self) -> bool {
        self.is_outage
    }

    /// For the incident of a rule: whether the rule has dropped an event and has not invoked its action since.
    pub fn is_dropping_events(&self) -> bool {
        self.is_open() && !self.is_outage
    }

    /// Counts an event that a rule has dropped. An outage of that rule continues as an incident of single failures.
    pub fn observe_dropped_event(&mut self, message: String, fire: Option<ActivationId>, now_ms: u64) {
        if std::mem::take(&mut self.is_outage) {
            self.count = 0;
        }
        self.observe(&Finding::Failed { message, activation: fire, serial: None }, now_ms);
    }

    /// [`Self::observe`] for the check of a rule's action. That check cannot foresee a throttle or a payload, so it
    /// neither ends an incident of dropped events, nor turns it into an outage, whose end would cancel its notice.
    pub fn observe_rule_check(&mut self, finding: &Finding, now_ms: u64) {
        match finding {
            Finding::Healthy if self.is_dropping_events() => {}
            Finding::Down { message, .. } if self.is_dropping_events() || self.has_unannounced_failures() => {
                self.open(message, now_ms);
            }
            finding => self.observe(finding, now_ms),
        }
    }

    pub fn observe(&mut self, finding: &Finding, now_ms: u64) {
        match finding {
            Finding::Failed { serial: serial @ Some(_), .. } if *serial <= self.serial => {}
            Finding::Failed { message, activation, serial } => {
                self.open(message, now_ms);
                (self.activation, self.serial) = (*activation, *serial);
                self.count += 1;
                // No timer causes a reminder, so the failures that a notice causes lead to no further one.
                if self.announced_ms.is_none_or(|announced| now_ms.abs_diff(announced) >= HOUR_MS) {
                    self.pending_ms.get_or_insert(now_ms);
                }
            }
            Finding::Down { message, count } => {
                self.open(message, now_ms);
                if self.announced_ms.is_none() || *count > self.count {
                    self.pending_ms.get_or_insert(now_ms);
                }
                self.is_outage = true;
                self.count = self.count.max(*count);
            }
            Finding::Healthy => {
                self.ended_ms.get_or_insert(now_ms);
                self.pending_ms = self.pending_ms.filter(|_| !self.is_outage);
            }
            Finding::Dismissed => {
                self.ended_ms.get_or_insert(now_ms);
                (self.pending_ms, self.announced_ms) = (None, None);
            }
        }
    }

    /// Continues the incident, or begins another if its people consider it over.
    fn open(&mut self, message: &str, now_ms: u64) {
        if self.pending_ms.is_none() && self.announced_ms.is_none() {
            (self.count, self.since_ms) = (0, now_ms);
            if self.recovered_ms.is_none_or(|recovered| now_ms.abs_diff(recovered) >= HOUR_MS) {
                self.relapses = 0;
            }
        }
        (self.last_ms, self.ended_ms) = (now_ms, None);
        self.message = shorten(message, MAX_MESSAGE_BYTES);
    }

    pub fn due(&self, now_ms: u64) -> Option<IncidentStep> {
        // A time from a clock that was far ahead must not postpone a notice.
        let has_passed = |delay_ms: u64, since_ms: u64| now_ms.abs_diff(since_ms) >= delay_ms;
        let failing = IncidentStep::Announce(NoticeStatus::Failing);
        match (self.pending_ms, self.ended_ms) {
            (Some(pending), _) if self.is_outage => has_passed(MIN_OUTAGE_MS, pending).then_some(failing),
            (Some(pending), _) => {
                (has_passed(QUIET_MS, self.last_ms) || has_passed(MAX_GROUPING_MS, pending)).then_some(failing)
            }
            (None, Some(ended)) if self.announced_ms.is_some() => {
                let delay_ms = RECOVERY_MS.get(usize::from(self.relapses)).unwrap_or(&HOUR_MS);
                has_passed(*delay_ms, ended).then_some(IncidentStep::Announce(NoticeStatus::Recovered))
            }
            (None, Some(ended)) => has_passed(RETENTION_MS, ended).then_some(IncidentStep::Expire),
            (None, None) => has_passed(MAX_IDLE_MS, self.last_ms).then_some(IncidentStep::Expire),
        }
    }

    /// Notes that a notice was appended, and returns the incident as the notice shows it.
    pub fn announce(&mut self, status: NoticeStatus, masked: &str, now_ms: u64) -> Self {
        match status {
            NoticeStatus::Failing => (self.pending_ms, self.announced_ms) = (None, Some(now_ms)),
            NoticeStatus::Recovered => {
                (self.announced_ms, self.recovered_ms) = (None, Some(now_ms));
                self.relapses = self.relapses.saturating_add(1);
            }
        }
        Self { message: shorten(masked, MAX_MESSAGE_BYTES), ..self.clone() }
    }
}

/// At most `max_bytes` of `text`, and an ellipsis if there are more.
pub fn shorten(text: &str, max_bytes: usize) -> String {
    match text.floor_char_boundary(max_bytes) {
        end if end < text.len() => format!("{}…", &text[..end]),
        _ => text.to_owned(),
    }
}
