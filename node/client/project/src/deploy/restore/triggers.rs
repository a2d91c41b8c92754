//! Restores a trigger with its feed.

use serde_json::{Map, Value, json};
use whisp_client::{Error, Lifecycle};

use super::{Undone, entities};
use crate::{
    deploy::step::{self, Request, Step},
    feed::RunningFeed,
    host::{Host, Stored},
    marker::{MARKER, Marker},
};

const UNKNOWN_INPUTS: &str = "the earlier inputs of its feed cannot be read from the host; deploy the earlier manifest";

pub(super) struct TriggerSnapshot {
    stored: Stored,
    /// Set if a built-in feed runs and has revealed all of them.
    feed_inputs: Option<Map<String, Value>>,
}

impl TriggerSnapshot {
    pub fn take(host: &Host, stored: Stored) -> Self {
        Self { feed_inputs: feed_inputs(host, &stored), stored }
    }
}

fn feed_inputs(host: &Host, trigger: &Stored) -> Option<Map<String, Value>> {
    let feed = trigger.feed(&host.namespace)?;
    let action = host.get_brief("actions", &feed).ok()?.found().filter(Stored::is_builtin_feed)?;
    let running = RunningFeed::read(host, &feed, &action, &trigger.name).ok()??;
    (running.secrets.is_empty() && !running.has_ended).then_some(running.inputs)
}

/// `before` is `None` for a new trigger.
pub(super) fn restore(host: &Host, before: Option<TriggerSnapshot>, steps: &[&Step]) -> Result<Undone, Error> {
    let (client, trigger) = (&host.client, host.own(&steps[0].change.name));
    let old_feed = before.as_ref().and_then(|before| before.stored.feed(&host.namespace));
    // The event that gives the old feed its inputs again, if it has lost them.
    let mut repair = None;
    for request in steps.iter().flat_map(|step| step.sent()) {
        match request {
            Request::StartFeed(feed, _) if Some(feed) != old_feed.as_ref() => {
                let stopped = client.feed(feed, &trigger, Lifecycle::Delete, &json!({}));
                stopped.map_err(|error| error.context(format_args!("its new feed {feed} did not stop")))?;
            }
            Request::StartFeed(..) | Request::StopFeed(_) => repair = Some(Lifecycle::Create),
            Request::UpdateFeed(..) => repair = Some(Lifecycle::Update),
            _ => {}
        }
    }
    let Some(TriggerSnapshot { stored, feed_inputs }) = before else { return entities::remove(host, steps[0]) };
    let (route, body) = (entities::overwriting(host, "triggers", &stored), entities::body(&stored));
    let Some((feed, event)) = old_feed.zip(repair) else { return client.put(&route, &body).map(|_| Undone::Restored) };

    // Until the feed has its earlier inputs, the next deployment must not take it for unchanged.
    client.put(&route, &without_digest(body.clone()))?;
    let inputs = feed_inputs.ok_or_else(|| Error::Failed(UNKNOWN_INPUTS.to_owned()))?;
    let inputs = if matches!(event, Lifecycle::Update) { step::replacing(&inputs) } else { inputs };
    client.feed(&feed, &trigger, event, &inputs)?;
    step::record_feed(host, &feed, &trigger, body).map(|()| Undone::Restored)
}

fn without_digest(mut body: Value) -> Value {
    for annotation in body["annotations"].as_array_mut().into_iter().flatten().filter(|it| it["key"] == MARKER) {
        annotation["value"] =
            json!(Marker { digest: None, feed_changed: None, ..Marker::read(annotation.get("value")) });
    }
    body
}
