//! What a trace knows about its beginning beyond its `traceparent`. Work carries it only while tracing is on.

use std::sync::Arc;

/// The prefixes of its elements in a [lineage](crate::lineage). Older releases skip them.
const TRIGGER: &str = "by";
const STATE: &str = "ts";
/// W3C Trace Context asks every vendor to pass on this much.
const MAX_STATE_BYTES: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceOrigin {
    pub trigger: FaasTrigger,
    /// The caller's `tracestate`.
    state: Option<Arc<str>>,
}

/// The values of OpenTelemetry's attribute `faas.trigger`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FaasTrigger {
    Datasource,
    Http,
    Pubsub,
    Timer,
    #[default]
    Other,
}

impl FaasTrigger {
    const ALL: [Self; 5] = [Self::Datasource, Self::Http, Self::Pubsub, Self::Timer, Self::Other];

    /// The trigger of the events of the feed source `name`.
    pub(crate) fn of_source(name: &str) -> Self {
        match name {
            "alarms" | "schedules" => Self::Timer,
            "couchdb" | "postgres" | "s3" | "state" => Self::Datasource,
            "github" | "webhook" => Self::Http,
            "kafka" | "mqtt" => Self::Pubsub,
            _ => Self::Other,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Datasource => "datasource",
            Self::Http => "http",
            Self::Pubsub => "pubsub",
            Self::Timer => "timer",
            Self::Other => "other",
        }
    }
}

impl TraceOrigin {
    pub(crate) fn of(trigger: FaasTrigger) -> Self {
        Self { trigger, state: None }
    }

    /// The origin of an HTTP request. A long `state` loses its last members, and one that is not ASCII is dropped.
    pub fn of_request(state: &str) -> Self {
        let fits = state.len() <= MAX_STATE_BYTES;
        let kept =
            if fits { Some(state) } else { state.get(..=MAX_STATE_BYTES).and_then(|it| Some(it.rsplit_once(',')?.0)) };
        let is_valid =
            |state: &&str| !state.is_empty() && state.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
        Self { trigger: FaasTrigger::Http, state: kept.filter(is_valid).map(Arc::from) }
    }

    pub(crate) fn state(&self) -> Option<&str> {
        self.state.as_deref()
    }

    /// Skips all other elements of `text`.
    pub(crate) fn decode(text: &str) -> Self {
        let element = |prefix: &str| text.split('.').find_map(|element| element.strip_prefix(prefix));
        let trigger = FaasTrigger::ALL.into_iter().find(|trigger| Some(trigger.as_str()) == element(TRIGGER));
        let state = element(STATE).and_then(|state| String::from_utf8(hex::decode(state).ok()?).ok());
        Self { trigger: trigger.unwrap_or_default(), state: state.map(Arc::from) }
    }

    pub(crate) fn elements(&self) -> impl Iterator<Item = String> {
        let trigger = (self.trigger != FaasTrigger::Other).then(|| format!("{TRIGGER}{}", self.trigger.as_str()));
        trigger.into_iter().chain(self.state().map(|state| format!("{STATE}{}", hex::encode(state))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tracestate_travels_unchanged_within_its_limit() {
        let travelled = |state: &str| {
            let elements: Vec<String> = TraceOrigin::of_request(state).elements().collect();
            let origin = TraceOrigin::decode(&format!("depth1.{}", elements.join(".")));
            assert_eq!(origin.trigger, FaasTrigger::Http);
            origin.state().map(str::to_owned)
        };
        assert_eq!(travelled(r#"a=1.2,b="x~y""#).as_deref(), Some(r#"a=1.2,b="x~y""#));
        assert_eq!(travelled("a=1,\tb=2").as_deref(), Some("a=1,\tb=2"));
        assert_eq!(travelled(&format!("a=1,b={}", "x".repeat(600))).as_deref(), Some("a=1"));
        assert_eq!([travelled(""), travelled("a=é"), travelled(&"x".repeat(600))], [None, None, None]);
    }
}
