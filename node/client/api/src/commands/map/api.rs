//! The requests for maps. All but a deletion can be repeated, so a command outlasts an election or a node's restart.

use std::{
    cell::Cell,
    thread,
    time::{Duration, Instant},
};

use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use whisp_base::backoff::Backoff;
use whisp_public_api::bodies::{
    activations::ActiveActivation,
    maps::{MapLimitsDocument, MapRerun, MapStart, MapUpload, NewMap},
};

use super::status::Status;
use crate::{
    Client, DEFAULT_NAMESPACE, Error, Method, Name, Reply, Route, commands::activation::record::Activation,
    oldest_host, output,
};

/// How long one request is repeated.
const MAX_OUTAGE: Duration = Duration::from_secs(5 * 60);
pub(super) const MAX_LIST_PAGE: usize = 200;
const MAX_RESULT_PAGE: usize = 10_000;

/// The maps of the key's namespace.
pub(super) struct Maps {
    client: Client,
    /// Until a host has answered, a failure to connect more likely means a wrong address than a restart.
    has_answered: Cell<bool>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub max_inputs: u64,
    /// Of one input together with the shared parameters.
    pub max_input_bytes: usize,
    /// What the map's parameters take of that.
    pub parameter_bytes: usize,
    pub max_request_bytes: usize,
    pub max_request_inputs: u64,
    /// The namespace's quota.
    pub max_bytes: u64,
    /// What an input counts against the quota beyond its text.
    pub bytes_per_input: u64,
    /// The ranges in one request for results.
    pub max_ranges: usize,
}

/// The first and the last index of consecutive inputs.
pub(super) type IndexRange = [u32; 2];

impl Maps {
    pub fn new(client: Client) -> Self {
        Self::with_idempotency_key(client, None)
    }

    /// Without the user's `key`, a random one makes a creation repeatable, and lets each POST fail over between hosts.
    pub fn with_idempotency_key(client: Client, key: Option<String>) -> Self {
        let key = key.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        Self { client: client.with_idempotency_key(Some(key)), has_answered: Cell::new(false) }
    }

    pub fn limits(&self) -> Result<Limits, Error> {
        let limits: MapLimitsDocument = self.get(&route().join("limits"))?.json()?;
        Ok(Limits {
            max_inputs: limits.max_inputs.into(),
            max_input_bytes: limits.max_input_bytes as usize,
            parameter_bytes: 0,
            max_request_bytes: limits.max_request_bytes as usize,
            max_request_inputs: limits.max_request_inputs as u64,
            max_bytes: limits.max_bytes,
            bytes_per_input: limits.bytes_per_input,
            max_ranges: limits.max_ranges.ok_or_else(oldest_host::refusal)?,
        })
    }

    pub fn create(&self, definition: &NewMap) -> Result<Status, Error> {
        self.post(&route(), definition)
    }

    /// `inputs` is a JSON array, whose first element has the index `from`.
    pub fn upload(&self, id: &str, from: u64, inputs: &str) -> Result<(), Error> {
        let route = route().join(id).join("inputs");
        let inputs: &RawValue = serde_json::from_str(inputs).map_err(|error| Error::Failed(error.to_string()))?;
        self.repeat(|| self.client.post(&route, &MapUpload { from: from as u32, inputs })).map(drop)
    }

    pub fn start(&self, id: &str, total: u64) -> Result<Status, Error> {
        self.post(&route().join(id).join("start"), &MapStart { total: total as u32 })
    }

    pub fn status(&self, id: &str) -> Result<Status, Error> {
        self.get(&route().join(id))?.json()
    }

    pub fn list(&self, limit: usize) -> Result<Vec<Status>, Error> {
        let mut listed: Vec<Status> = Vec::new();
        loop {
            let wanted = MAX_LIST_PAGE.min(limit - listed.len());
            let mut route = route().query("limit", wanted);
            if let Some(last) = listed.last() {
                route = route.query("before", &last.id);
            }
            let page: Vec<Status> = self.get(&route)?.json()?;
            let is_last = page.len() < wanted;
            listed.extend(page);
            if is_last || listed.len() >= limit {
                return Ok(listed);
            }
        }
    }

    /// A page of results. The host waits up to `wait` for the first one.
    pub fn results(&self, id: &str, from: u64, only_failed: bool, wait: Duration) -> Result<Reply, Error> {
        self.get(&results_route(id, from, only_failed).query("wait", wait.as_millis()))
    }

    /// A page of the results that there are in `ranges`.
    pub fn results_in(&self, id: &str, from: u64, only_failed: bool, ranges: &[IndexRange]) -> Result<Reply, Error> {
        let ranges: Vec<String> = ranges.iter().map(|[first, last]| format!("{first}-{last}")).collect();
        self.get(&results_route(id, from, only_failed).query("indexes", ranges.join(",")))
    }

    pub fn cancel(&self, id: &str) -> Result<Status, Error> {
        self.post(&route().join(id).join("cancel"), &json!({}))
    }

    pub fn rerun(&self, id: &str, next_run: &MapRerun) -> Result<Status, Error> {
        self.post(&route().join(id).join("rerun"), next_run)
    }

    pub fn delete(&self, id: &str) -> Result<Status, Error> {
        self.client.delete(&route().join(id)).map_err(|error| self.explain(error))?.json()
    }

    /// Whether the activation `id` of `action`, or a retry of it, is queued or running.
    pub fn is_active(&self, action: &Name, id: &str) -> Result<bool, Error> {
        let route =
            Route::new(["namespaces", DEFAULT_NAMESPACE, "active-activations"]).query("name", action.relative());
        let active: Vec<ActiveActivation> = self.repeat(|| self.client.list(&route, 0, 0))?;
        Ok(active.iter().any(|activation| activation.activation_id == id))
    }

    pub fn record(&self, id: &str) -> Result<Option<Activation>, Error> {
        self.repeat(|| match Activation::fetch(&self.client, id) {
            Err(error) if error.is_not_found() => Ok(None),
            other => other.map(Some),
        })
    }

    fn get(&self, route: &Route) -> Result<Reply, Error> {
        self.repeat(|| self.client.send(Method::GET, route, None)?.success())
    }

    fn post(&self, route: &Route, body: &impl Serialize) -> Result<Status, Error> {
        self.repeat(|| self.client.post(route, body))?.json()
    }

    fn repeat<T>(&self, request: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let mut first_failure = None;
        loop {
            let outcome = request();
            if !matches!(outcome, Err(Error::Unreachable(_))) {
                self.has_answered.set(true);
            }
            let error = match outcome {
                Err(error) if self.has_answered.get() && is_outage(&error) => error,
                other => return other.map_err(|error| self.explain(error)),
            };
            let minutes = MAX_OUTAGE.as_secs() / 60;
            let since = *first_failure.get_or_insert_with(|| {
                output::warning(format_args!("{}; trying again for up to {minutes} minutes", cause(&error)));
                Instant::now()
            });
            if since.elapsed() > MAX_OUTAGE {
                return Err(Error::Unreachable(format!("gave up after {minutes} minutes: {}", cause(&error))));
            }
            thread::sleep(backoff.next_delay());
        }
    }

    /// Tells a host without maps from a missing map: every key may list maps.
    fn explain(&self, error: Error) -> Error {
        let is_refusal = |error: &Error| matches!(error.status(), Some(404 | 405));
        if is_refusal(&error) && self.client.get(&route().query("limit", 1)).is_err_and(|error| is_refusal(&error)) {
            return Error::Failed(oldest_host::needed_for("a map"));
        }
        error
    }
}

pub(super) fn route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "maps"])
}

fn results_route(id: &str, from: u64, only_failed: bool) -> Route {
    route().join(id).join("results").query("from", from).query("limit", MAX_RESULT_PAGE).query("failed", only_failed)
}

/// A proxy answers 502 or 504 for a node that is down.
fn is_outage(error: &Error) -> bool {
    matches!(error, Error::Unreachable(_)) || matches!(error.status(), Some(408 | 502..=504))
}

/// The error without its next step, which is meant for a request that is not repeated.
fn cause(error: &Error) -> String {
    match error {
        Error::Unreachable(text) => text.rsplit_once("; ").map_or(text.as_str(), |(cause, _)| cause).to_owned(),
        other => other.to_string(),
    }
}
