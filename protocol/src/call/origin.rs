//! What a trace knows about its beginning beyond its `traceparent`. Work carries it only while tracing is on.

use std::sync::Arc;

/// W3C Trace Context asks every vendor to pass on this much.
const MAX_STATE_BYTES: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceOrigin {
    pub trigger: FaasTrigger,
    /// The caller's `tracestate`.
    pub(super) state: Option<Arc<str>>,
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
    pub(super) const ALL: [Self; 5] = [Self::Datasource, Self::Http, Self::Pubsub, Self::Timer, Self::Other];

    /// The trigger of the events of the feed source `name`.
    pub fn of_source(name: &str) -> Self {
        match name {
            "alarms" | "schedules" => Self::Timer,
            "couchdb" | "postgres" | "s3" | "state" => Self::Datasource,
            "github" | "webhook" => Self::Http,
            "kafka" | "mqtt" => Self::Pubsub,
            _ => Self::Other,
        }
    }

    pub fn as_str(self) -> &'static str {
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
    pub fn of(trigger: FaasTrigger) -> Self {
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

    pub fn state(&self) -> Option<&str> {
        self.state.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tracestate_is_kept_unchanged_within_its_limit() {
        let kept = |state: &str| {
            let origin = TraceOrigin::of_request(state);
            assert_eq!(origin.trigger, FaasTrigger::Http);
            origin.state().map(str::to_owned)
        };
        assert_eq!(kept(r#"a=1.2,b="x~y""#).as_deref(), Some(r#"a=1.2,b="x~y""#));
        assert_eq!(kept("a=1,\tb=2").as_deref(), Some("a=1,\tb=2"));
        assert_eq!(kept(&format!("a=1,b={}", "x".repeat(600))).as_deref(), Some("a=1"));
        assert_eq!([kept(""), kept("a=é"), kept(&"x".repeat(600))], [None, None, None]);
    }
}
