//! The requests that make one change.

use protocol::app::ingress::IngressChange;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use whisp_client::{
    Error, Invocation, Lifecycle, Name, Route,
    build::{
        BuildRequest,
        check::{FunctionUpdate, Preparation},
    },
};
use whisp_public_api::bodies::dependents::Dependent;

use super::{Change, Operation, report::ChangeLine};
use crate::{
    EntityKind,
    app::{hosts, ingress, release::Release, rollout::RolloutError},
    host::{self, Host, Stored},
    manifest::with_keys,
    marker::{MARKER, Marker},
    project::{Id, split_package},
};

pub(super) struct Step {
    pub change: Change,
    pub is_app: bool,
    pub requests: Vec<Request>,
    /// What the user should know before the step runs.
    pub warnings: Vec<String>,
    /// What the step would destroy, as far as the client can tell.
    pub losses: Vec<Dependent>,
    /// Whether a package gives its functions other environment variables.
    pub changes_variables: bool,
    /// Whether `--force` writes a feed that does not differ. Its details only say how.
    pub repeats_feed: bool,
    /// Set by the check of a function.
    pub preparation: Option<Preparation>,
    /// The version that the step has stored.
    pub written: Option<Written>,
    /// Set if the step has started or updated a webhook.
    pub webhook_url: Option<String>,
    /// The number of requests that have taken effect, or may have.
    pub sent: usize,
}

#[derive(Deserialize)]
pub(super) struct Written {
    version: String,
    /// A rollout does not report it.
    updated: Option<u64>,
}

impl Written {
    pub fn is(&self, stored: &Stored) -> bool {
        stored.version == self.version && self.updated.is_none_or(|updated| stored.updated == updated)
    }
}

pub(super) enum Request {
    /// Creates or replaces an entity.
    Put(Route, Value),
    /// Like `Put`, for an action with code, which the host may build.
    Build(Route, Value, BuildRequest),
    Post(Route, Value),
    /// Puts a new version of an app into service, if there is one, and gives the app these host names.
    App {
        release: Option<Release>,
        claims: Vec<String>,
    },
    Ingress(IngressChange),
    /// Also succeeds if the entity is gone.
    Delete(Route),
    StartFeed(Name, Map<String, Value>),
    /// Replaces the inputs of a built-in feed, which keeps its position.
    UpdateFeed(Name, Map<String, Value>),
    /// Writes this trigger, with the date of its built-in feed added to the marker.
    RecordFeed(Name, Value),
    /// A failure is only a warning, because a feed whose action is gone or broken must not keep its trigger forever.
    StopFeed(Name),
}

impl Step {
    pub fn new(operation: Operation, entity: EntityKind, name: &str, requests: Vec<Request>) -> Self {
        Self {
            change: Change { operation, entity, name: name.to_owned(), details: Vec::new() },
            is_app: false,
            requests,
            warnings: Vec::new(),
            losses: Vec::new(),
            changes_variables: false,
            repeats_feed: false,
            preparation: None,
            written: None,
            webhook_url: None,
            sent: 0,
        }
    }

    pub fn id(&self) -> Id {
        (self.change.entity.collection(), self.change.name.clone())
    }

    pub fn noun(&self) -> String {
        if self.is_app { "app".to_owned() } else { self.change.entity.to_string() }
    }

    pub fn subject(&self) -> String {
        format!("{} {}", self.noun(), self.change.name)
    }

    pub fn is_for_action(&self, name: &str) -> bool {
        self.change.entity.collection() == "actions" && self.change.name == name
    }

    /// False if it changes only what an app has besides its version.
    pub fn replaces_entity(&self) -> bool {
        let releases = |request: &Request| matches!(request, Request::App { release: Some(_), .. });
        !self.is_app || self.change.operation == Operation::Delete || self.requests.iter().any(releases)
    }

    /// The requests that have taken effect, or may have.
    pub fn sent(&self) -> &[Request] {
        &self.requests[..self.sent]
    }

    /// The line of the change, after that of a feed which the trigger loses.
    pub fn lines(&self) -> Vec<ChangeLine> {
        let mut lines = Vec::new();
        if self.change.entity == EntityKind::Trigger && matches!(self.requests.first(), Some(Request::StopFeed(_))) {
            let deletion = Change { operation: Operation::Delete, details: Vec::new(), ..self.change.clone() };
            lines.push(deletion.line(EntityKind::Feed));
        }
        lines.push(self.change.line(self.noun()));
        lines
    }

    /// Adds to the change whether a webhook is signed, which only the host knows if a binding sets it.
    pub fn run(&mut self, host: &Host, warnings: &mut Vec<String>) -> Result<(), Error> {
        while self.sent < self.requests.len() {
            let mut has_effect = None;
            let sent = self.send_next(host, warnings, &mut has_effect);
            let request = &self.requests[self.sent];
            let is_refused = || sent.as_ref().is_err_and(|error| request.is_refused_by(error));
            self.sent += usize::from(has_effect.unwrap_or_else(|| !is_refused()));
            sent?;
        }
        Ok(())
    }

    /// Sets `has_effect` if it knows more about a failure than the error says.
    fn send_next(
        &mut self,
        host: &Host,
        warnings: &mut Vec<String>,
        has_effect: &mut Option<bool>,
    ) -> Result<(), Error> {
        let (client, name) = (&host.client, &self.change.name);
        match &self.requests[self.sent] {
            Request::Put(route, body) => {
                let reply = client.put(&route.clone().query("overwrite", true), body)?;
                // For an app, this was a schedule.
                if !self.is_app {
                    self.written = reply.json().ok();
                }
            }
            Request::Build(route, body, build) => {
                let (route, mut of_build) = (route.clone().query("overwrite", true), Vec::new());
                let code = body["exec"]["code"].as_str();
                let update = FunctionUpdate { client, name: &host.own(name), body, code, build, waits: true };
                let reply = match &self.preparation {
                    Some(preparation) => update.store(&route, preparation, &mut of_build)?,
                    None => build.put(client, &route, body, &mut of_build)?,
                };
                self.written = reply.json().ok();
                warnings.extend(of_build.into_iter().map(|text| naming(name, text)));
            }
            Request::Post(route, body) => {
                add_gateway_warnings(&client.post(route, body)?.text, warnings);
            }
            Request::App { release, claims } => {
                let mut of_build = Vec::new();
                let released = hosts::claim_for(host, name, claims, || {
                    let rollout = release.as_ref().map(|release| release.run(host, &mut of_build)).transpose();
                    *has_effect = Some(!matches!(rollout, Err(RolloutError::Failed(_))));
                    self.written = rollout?.map(|rollout| Written { version: rollout.version, updated: None });
                    Ok(())
                });
                released.inspect_err(|_| of_build.iter().for_each(whisp_client::output::warning))?;
                warnings.extend(of_build.into_iter().map(|text| naming(name, with_keys(&text))));
            }
            Request::Ingress(change) => warnings.extend(ingress::apply(host, name, *change)?.warnings),
            Request::Delete(route) => match client.delete(route) {
                Ok(reply) if matches!(self.change.entity, EntityKind::Route | EntityKind::Api) => {
                    add_gateway_warnings(&reply.text, warnings);
                }
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            },
            Request::StartFeed(feed, inputs) => {
                let started = client.feed(feed, &host.own(name), Lifecycle::Create, inputs)?;
                warnings.extend(feed_warnings(name, &started));
                self.change.details.extend(started.webhook_signature());
                self.webhook_url = webhook_url(&started, inputs);
            }
            Request::UpdateFeed(feed, inputs) => {
                let updated = client.feed(feed, &host.own(name), Lifecycle::Update, &replacing(inputs))?;
                warnings.extend(feed_warnings(name, &updated));
                self.change.details.extend(updated.webhook_signature());
                self.webhook_url = webhook_url(&updated, inputs);
            }
            Request::RecordFeed(feed, body) => record_feed(host, feed, &host.own(name), body.clone())?,
            Request::StopFeed(feed) => match client.feed(feed, &host.own(name), Lifecycle::Delete, &json!({})) {
                // These mean that the host did not run the action, and will when it is asked again.
                Err(error) if matches!(error.status(), None | Some(429 | 503)) => return Err(error),
                Err(error) => warnings.push(format!("the feed {feed} of the trigger {name} did not stop: {error}")),
                Ok(stopped) => warnings.extend(feed_warnings(name, &stopped)),
            },
        }
        Ok(())
    }
}

impl Request {
    /// Whether `error` means that the request has changed nothing.
    fn is_refused_by(&self, error: &Error) -> bool {
        match error.status() {
            Some(400..=499) => true,
            // The status of a feed action that has failed.
            Some(502) => matches!(self, Self::StartFeed(..) | Self::UpdateFeed(..)),
            _ => false,
        }
    }
}

/// Only the gateway's `reply` is JSON with warnings. Each route of an API repeats them, so duplicates are left out.
fn add_gateway_warnings(reply: &str, warnings: &mut Vec<String>) {
    let reply: Value = serde_json::from_str(reply).unwrap_or_default();
    for text in reply["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if !warnings.iter().any(|earlier| earlier == text) {
            warnings.push(text.to_owned());
        }
    }
}

/// A `token` among the inputs is masked, because the output of a deployment shows no input's value.
fn webhook_url(invocation: &Invocation, inputs: &Map<String, Value>) -> Option<String> {
    invocation.webhook_signature()?;
    let result = result(invocation);
    let url = result.get("config").unwrap_or(&result)["url"].as_str()?;
    let base = inputs.get("token").and_then(|_| url.rsplit_once('/'));
    Some(base.map_or_else(|| url.to_owned(), |(base, _)| format!("{base}/TOKEN")))
}

/// A build's `warning`, with the action that it is about.
fn naming(action: &str, warning: String) -> String {
    let is_named = warning.starts_with(&format!("{} was ", split_package(action).1));
    if is_named { warning } else { format!("{action}: {warning}") }
}

pub(super) fn record_feed(host: &Host, feed: &Name, trigger: &Name, mut body: Value) -> Result<(), Error> {
    let read = host.client.feed(feed, trigger, Lifecycle::Read, &Map::new())?;
    let feed_changed = result(&read)["status"]["dateChanged"].as_u64();
    let annotations = body["annotations"].as_array_mut().into_iter().flatten();
    for annotation in annotations.filter(|annotation| annotation["key"] == MARKER) {
        annotation["value"] = json!(Marker { feed_changed, ..Marker::read(annotation.get("value")) });
    }
    host.client.put(&host::route("triggers", trigger).query("overwrite", true), &body).map(drop)
}

/// `inputs` as all of a built-in feed's parameters, for its READ or UPDATE.
pub(super) fn replacing(inputs: &Map<String, Value>) -> Map<String, Value> {
    inputs.clone().into_iter().chain([("replace".to_owned(), true.into())]).collect()
}

pub(super) fn result(invocation: &Invocation) -> Value {
    serde_json::from_str(invocation.result()).unwrap_or_default()
}

fn feed_warnings(trigger: &str, invocation: &Invocation) -> Vec<String> {
    let result = result(invocation);
    let texts = result["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    texts.map(|text| format!("feed {trigger}: {text}")).collect()
}
