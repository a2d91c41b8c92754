//! The requests that make one change.

use protocol::app::ingress::IngressChange;
use serde_json::{Map, Value, json};
use whisp_client::{Error, Invocation, Lifecycle, Name, Route, build::BuildRequest};

use super::{Change, Operation, report::ChangeLine};
use crate::{
    EntityKind,
    app::{hosts, ingress, release::Release},
    host::{self, Host},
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
        }
    }

    pub fn id(&self) -> Id {
        (self.change.entity.collection(), self.change.name.clone())
    }

    pub fn noun(&self) -> String {
        if self.is_app { "app".to_owned() } else { self.change.entity.to_string() }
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
        let (client, name) = (&host.client, &self.change.name);
        for request in &self.requests {
            match request {
                Request::Put(route, body) => drop(client.put(&route.clone().query("overwrite", true), body)?),
                Request::Build(route, body, build) => {
                    let mut of_build = Vec::new();
                    build.put(client, &route.clone().query("overwrite", true), body, &mut of_build)?;
                    warnings.extend(of_build.into_iter().map(|text| naming(name, text)));
                }
                Request::Post(route, body) => {
                    // Only the gateway's reply is JSON.
                    let reply: Value = client.post(route, body)?.json().unwrap_or_default();
                    let texts = reply["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
                    for text in texts {
                        // Each route of an API repeats its warnings.
                        if !warnings.iter().any(|earlier| earlier == text) {
                            warnings.push(text.to_owned());
                        }
                    }
                }
                Request::App { release, claims } => {
                    let mut of_build = Vec::new();
                    let released = hosts::claim_for(host, name, claims, || {
                        release.as_ref().map(|release| release.run(host, &mut of_build)).transpose()
                    });
                    released.inspect_err(|_| of_build.iter().for_each(whisp_client::output::warning))?;
                    warnings.extend(of_build.into_iter().map(|text| naming(name, with_keys(&text))));
                }
                Request::Ingress(change) => warnings.extend(ingress::apply(host, name, *change)?.warnings),
                Request::Delete(route) => match client.delete(route) {
                    Err(error) if !error.is_not_found() => return Err(error),
                    _ => {}
                },
                Request::StartFeed(feed, inputs) => {
                    let started = client.feed(feed, &host.own(name), Lifecycle::Create, inputs)?;
                    warnings.extend(feed_warnings(name, &started));
                    self.change.details.extend(started.webhook_signature());
                }
                Request::UpdateFeed(feed, inputs) => {
                    let updated = client.feed(feed, &host.own(name), Lifecycle::Update, &replacing(inputs))?;
                    warnings.extend(feed_warnings(name, &updated));
                    self.change.details.extend(updated.webhook_signature());
                    if result(&updated)["replaced"] != true {
                        let cause = "a node of an older release kept the inputs that the manifest omits";
                        warnings.push(format!("feed {name}: {cause}; deploy with --force after the upgrade"));
                    }
                }
                Request::RecordFeed(feed, body) => record_feed(host, feed, &host.own(name), body.clone())?,
                Request::StopFeed(feed) => match client.feed(feed, &host.own(name), Lifecycle::Delete, &json!({})) {
                    // These mean that the host did not run the action, and will when it is asked again.
                    Err(error) if matches!(error.status(), None | Some(429 | 503)) => return Err(error),
                    Err(error) => warnings.push(format!("the feed {feed} of the trigger {name} did not stop: {error}")),
                    Ok(stopped) => warnings.extend(feed_warnings(name, &stopped)),
                },
            }
        }
        Ok(())
    }
}

/// A build's `warning`, with the action that it is about.
fn naming(action: &str, warning: String) -> String {
    let is_named = warning.starts_with(&format!("{} was ", split_package(action).1));
    if is_named { warning } else { format!("{action}: {warning}") }
}

fn record_feed(host: &Host, feed: &Name, trigger: &Name, mut body: Value) -> Result<(), Error> {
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
