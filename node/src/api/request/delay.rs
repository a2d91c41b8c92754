//! The parameters `delay` and `at`, with which a call starts later, and `key`, by which it is replaced or cancelled.

use protocol::{
    FullyQualifiedName,
    delay::{MAX_DELAY_MS, MAX_KEY_BYTES},
    idempotency::KeyDigest,
    level::FeatureLevel,
};
use whisp_base::{
    clock,
    units::{HumanDuration, parse_unix_ms},
};
use whisp_entities::auth::AdmittedInput;
use whisp_invoke::{DelayedCalls, Invocation, InvocationError};
use whisp_public_api::routes::NamespaceRoute;

use super::{
    error::ApiError,
    extract::{Call, Query},
    idempotency::{Bound, KeyedRequest, hash},
};

const UNCONFIRMED: &str = "The delayed call was not confirmed in time, and may still run. With an idempotency key, such \
    a request can be repeated safely.";
/// A smaller number is far more likely a time in seconds than one before 1973.
const MIN_UNIX_MS: u64 = 100_000_000_000;

/// # Errors
/// 400 if the request asks for a delay, and `route` would start its work at once.
pub(crate) fn refuse_elsewhere(call: &Call, route: NamespaceRoute) -> Result<(), ApiError> {
    use NamespaceRoute as R;
    let starts_work = matches!(
        route,
        R::InvokeAction
            | R::FireTrigger
            | R::CreateMap
            | R::StartMap
            | R::RerunMap
            | R::SubmitTask
            | R::RetryActivation
            | R::RedriveDeadLetter
            | R::ControlSchedule
    );
    match call.query.names().find(|name| starts_work && matches!(*name, "delay" | "at")) {
        Some(name) => Err(ApiError::bad_request(format!(
            "This route starts its work at once, so it takes no parameter `{name}`. To call an action later, send \
             the request to /namespaces/_/delayed-calls/ACTION."
        ))),
        None => Ok(()),
    }
}

/// The parameter `key` of a request about the action `name`. As with an idempotency key, each binding has its own keys.
///
/// # Errors
/// 400 if it is empty or too long, or below feature level 8.
pub(crate) fn key_of(call: &Call, name: &FullyQualifiedName) -> Result<Option<KeyDigest>, ApiError> {
    let Some(key) = call.query.parsed_unless_absent::<String>("key", "text")? else { return Ok(None) };
    if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Err(ApiError::query("key", format!("it must have 1 to {MAX_KEY_BYTES} bytes")));
    }
    call.state.groups.require_level(FeatureLevel::V8, "The keys of delayed calls need")?;
    Ok(Some(KeyDigest(hash(&[name.to_string().as_str(), key.as_str()]))))
}

/// What a request for a delayed call asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delay {
    start: Start,
    key: Option<KeyDigest>,
}

/// When a call is to start, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    After(u64),
    /// Since the epoch.
    At(u64),
}

impl Delay {
    /// # Errors
    /// 400 unless the query has exactly one of `delay` and `at`, within a year · those of [`key_of`].
    pub fn of(call: &Call, name: &FullyQualifiedName) -> Result<Self, ApiError> {
        if call.query.boolean("blocking", false)? {
            return Err(ApiError::query("blocking", "a delayed call cannot be blocking"));
        }
        Ok(Self { start: Start::parse(&call.query, clock::unix_ms())?, key: key_of(call, name)? })
    }

    /// Makes a repeat of `keyed` with another delay or key, or without one, a different request.
    pub fn bind<'a>(delay: Option<&Self>, keyed: KeyedRequest<'a>) -> KeyedRequest<'a> {
        let Some(delay) = delay else { return keyed };
        // These texts are part of stored hashes.
        let keyed = match delay.start {
            Start::After(ms) => keyed.with_terms(&format!("delay={ms}")),
            Start::At(unix_ms) => keyed.with_terms(&format!("at={unix_ms}")),
        };
        match delay.key {
            Some(KeyDigest(digest)) => keyed.with_terms(&format!("key={digest}")),
            None => keyed,
        }
    }

    /// # Errors
    /// 422 · 429 the namespace has too many delayed calls · 503.
    pub async fn accept(
        &self,
        call: &Call,
        invocation: AdmittedInput<Invocation>,
        keyed: Option<&KeyedRequest<'_>>,
    ) -> Result<Bound, ApiError> {
        // While clocks are disputed, a delay counts from the latest one, so that the call starts early by none.
        let now_ms: u64 = if matches!(self.start, Start::After(_)) { clock::latest_ms() } else { clock::unix_ms() };
        let (calls, quota) = (DelayedCalls(&call.state.invoker), &call.state.services.delay_quota);
        let outcome =
            calls.accept(invocation, self.start.due_ms(now_ms), self.key, keyed.map(KeyedRequest::claim), quota).await;
        match (keyed, outcome) {
            (Some(keyed), outcome) => keyed.accepted(outcome),
            (None, Ok(id)) => Ok(Bound { id, is_replay: false }),
            (None, Err(InvocationError::NotRecorded(reason))) => {
                tracing::warn!(reason, "failed to confirm a delayed call");
                Err(ApiError::unavailable(UNCONFIRMED))
            }
            (None, Err(error)) => Err(error.into()),
        }
    }
}

impl Start {
    fn parse(query: &Query, now_ms: u64) -> Result<Self, ApiError> {
        let after: Option<HumanDuration> = query.parsed_unless_absent("delay", "a duration such as 90s, 3h or 7d")?;
        let at: Option<String> = query.parsed_unless_absent("at", "a time")?;
        let (name, delay) = match (after, at) {
            (Some(after), None) => ("delay", Self::After(after.0.as_millis() as u64)),
            (None, Some(at)) => ("at", Self::At(parse_time(&at)?)),
            _ => return Err(ApiError::bad_request("A delayed call needs either the parameter `delay` or `at`.")),
        };
        if delay.due_ms(now_ms) - now_ms > MAX_DELAY_MS {
            return Err(ApiError::query(name, "a call can be delayed by at most 366 days"));
        }
        Ok(delay)
    }

    /// A time that has passed means now.
    fn due_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::After(ms) => now_ms.saturating_add(ms),
            Self::At(unix_ms) => unix_ms.max(now_ms),
        }
    }
}

fn parse_time(text: &str) -> Result<u64, ApiError> {
    // A query decodes the unescaped plus of an offset as a space.
    let with_plus = || text.rsplit_once(' ').and_then(|(time, offset)| parse_unix_ms(&format!("{time}+{offset}")));
    let unix_ms = parse_unix_ms(text).or_else(with_plus);
    let expected = "it must be a time such as 2030-01-31T12:00:00Z, or milliseconds since the epoch";
    unix_ms.filter(|unix_ms| *unix_ms >= MIN_UNIX_MS).ok_or_else(|| ApiError::query("at", expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_893_456_000_000;

    fn due_after(query: &str) -> Option<u64> {
        Start::parse(&Query::parse(query), NOW).ok().map(|delay| delay.due_ms(NOW) - NOW)
    }

    #[test]
    fn a_call_is_due_within_a_year_and_never_in_the_past() {
        for (query, ms) in [
            ("delay=1.5s", 1500),
            ("delay=0", 0),
            ("delay=366d", MAX_DELAY_MS),
            ("at=1893456000007", 7),
            ("at=2030-01-01T02:00:01+02:00", 1000),
            ("at=2030-01-01%2002:00:01%2B02:00", 1000),
            ("at=2030-01-01+02:00:01+02:00", 1000),
            ("delay=PT6M", 360_000),
            ("at=2020-01-01T00:00:00Z", 0),
        ] {
            assert_eq!(due_after(query), Some(ms), "{query}");
        }
        let wrong = ["", "delay=", "delay=5", "delay=-1s", "delay=367d", "delay=1s&at=1893456000007", "at=1893456000"];
        for query in
            wrong.into_iter().chain(["at=2030-01-01T00:00:00", "at=2032-01-01T00:00:00Z", "delay=1s&at=", "delay=6M"])
        {
            assert_eq!(due_after(query), None, "{query}");
        }
    }
}
