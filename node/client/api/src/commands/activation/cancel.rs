//! `activation cancel`.

use std::collections::HashSet;

use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use whisp_public_api::bodies::activations::{ActiveActivation, CancelledActivation, OrderingKey};

use super::{delayed, record};
use crate::{
    ApiError, Client, Connection, DEFAULT_NAMESPACE, Error, Name, Route,
    commands::map::items,
    output::{self, bold},
};

/// A host lists at most this many active activations.
const MAX_LISTED: usize = 10_000;
const HINT: &str = "`whisp activation active` shows queued and running activations";

#[derive(Debug, clap::Args)]
pub struct Cancel {
    /// ID of the activation; that of a step cancels its sequence or composition
    #[arg(value_parser = parse_id, required_unless_present = "all")]
    id: Option<String>,
    /// Cancel all queued and running activations of this action, and its running maps
    #[arg(long, value_name = "ACTION", conflicts_with = "id")]
    all: Option<String>,
    /// With --all, cancel only the activations with this ordering key
    #[arg(long, value_name = "KEY", requires = "all", conflicts_with = "id", value_parser = NonEmptyStringValueParser::new())]
    ordering_key: Option<String>,
    /// With --all, cancel the action's delayed calls that still wait, and nothing else
    #[arg(long, requires = "all", conflicts_with_all = ["id", "ordering_key"])]
    delayed: bool,
    /// With --all, cancel only the action's delayed call with this key
    #[arg(long, value_name = "KEY", requires = "all", conflicts_with_all = ["id", "ordering_key"], value_parser = delayed::parse_key)]
    delay_key: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Cancel {
    pub fn run(self) -> Result<(), Error> {
        match (&self.id, &self.all) {
            (Some(id), _) => self.cancel_one(id),
            (None, Some(action)) if self.delayed || self.delay_key.is_some() => self.cancel_delayed(action),
            (None, Some(action)) => self.cancel_all(action),
            (None, None) => unreachable!("clap requires one of the two"),
        }
    }

    fn cancel_one(&self, id: &str) -> Result<(), Error> {
        let client = self.connection.client()?;
        let reply = client.post(&route(id), &json!({})).map_err(|mut error| {
            if let Error::Api(error @ ApiError { status: 404, .. }) = &mut error {
                error.hint = Some(HINT.to_owned());
            }
            error.context(format!("Unable to cancel activation '{id}'"))
        })?;
        if self.connection.json {
            return output::line(&output::pretty(&reply.text));
        }
        let CancelledActivation { activation_id, confirmed } = reply.json()?;
        output::ok(format_args!("{} activation {}", verb(confirmed), bold(&activation_id)))?;
        if let Some(map) = items::map_of(&client, &activation_id) {
            let note = format!("Its map continues without this item's inputs; `whisp map cancel {map}` stops it.");
            output::stderr_line(&output::advice(note));
        }
        Ok(())
    }

    fn cancel_delayed(&self, action: &str) -> Result<(), Error> {
        let mut cancelled: u64 = 0;
        let (client, name) = (self.connection.client()?, Name::parse(action)?);
        let outcome = match &self.delay_key {
            Some(key) => delayed::cancel_key(&client, &name, key, &mut cancelled),
            None => delayed::cancel_all(&client, &name, &mut cancelled),
        };
        outcome.map_err(|error| {
            error.context(format!("Unable to cancel the delayed calls of '{action}' ({cancelled} were cancelled)"))
        })?;
        if cancelled == 0 {
            let scope = if self.delay_key.is_some() { " with this key" } else { "" };
            return Err(Error::Failed(format!(
                "'{action}' has no delayed calls{scope}; `whisp activation delayed` lists all"
            )));
        }
        if self.connection.json {
            return output::json(&json!({ "cancelled": cancelled }));
        }
        output::ok(format_args!("cancelled {} of {}", output::counted(cancelled, "delayed call"), bold(action)))
    }

    fn cancel_all(&self, action: &str) -> Result<(), Error> {
        let mut cancelled: Vec<CancelledActivation> = Vec::new();
        let (client, name) = (self.connection.client()?, Name::parse(action)?);
        let list = || match &self.ordering_key {
            Some(key) => list_with_key(&client, &name, key),
            None => list_active(&client, &name),
        };
        let mut has_maps = false;
        // Maps are first, because they would replace each cancelled item.
        if self.ordering_key.is_none() {
            let report = |map: &str| {
                has_maps = true;
                output::stderr_line(&format!("cancelled map {}", output::clean(map)));
            };
            let context = format!("Unable to cancel all activations of '{action}'");
            items::cancel_maps(&client, &name, report).map_err(|error| error.context(context))?;
        }
        cancel_listed(&client, list, &mut cancelled).map_err(|error| {
            error
                .context(format!("Unable to cancel all activations of '{action}' ({} were cancelled)", cancelled.len()))
        })?;
        if self.ordering_key.is_none()
            && let count @ 1.. = delayed::count(&client, &name)
        {
            output::warning(format_args!(
                "delayed calls stay, of which '{action}' has {count}; add --delayed to cancel them"
            ));
        }
        if cancelled.is_empty() && !has_maps {
            let scope = if self.ordering_key.is_some() { " with this ordering key" } else { "" };
            return Err(Error::Failed(format!("'{action}' has nothing to cancel{scope}; {HINT}")));
        }
        if self.connection.json {
            return output::json(&cancelled);
        }
        if cancelled.is_empty() {
            return output::ok(format_args!("cancelled the running maps of {}", bold(action)));
        }
        let done = verb(cancelled.iter().all(|activation| activation.confirmed));
        output::ok(format_args!("{done} {} of {}", output::counted(cancelled.len(), "activation"), bold(action)))
    }
}

/// Lists repeatedly, because pages shift as activations end. It leaves the calls that are newer than the first complete list,
/// so a caller that keeps sending cannot make it run forever.
fn cancel_listed(
    client: &Client,
    list: impl Fn() -> Result<Vec<ActiveActivation>, Error>,
    cancelled: &mut Vec<CancelledActivation>,
) -> Result<(), Error> {
    let mut seen: HashSet<String> = HashSet::new();
    let mut newest: Option<u64> = None;
    loop {
        let mut items: Vec<ActiveActivation> = list()?;
        if newest.is_none() && items.len() < MAX_LISTED {
            newest = items.iter().map(|item| item.created).max();
        }
        items.retain(|item| newest.is_none_or(|newest| item.created <= newest));
        items.retain(|item| seen.insert(item.activation_id.clone()));
        if items.is_empty() {
            return Ok(());
        }
        // The oldest go last, or queued calls would start on the containers that they free.
        for item in items.iter().rev() {
            match client.post(&route(&item.activation_id), &json!({})) {
                Ok(reply) => cancelled.push(reply.json()?),
                // It has ended meanwhile.
                Err(error) if matches!(error.status(), Some(404 | 409)) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

pub(super) fn list_active(client: &Client, action: &Name) -> Result<Vec<ActiveActivation>, Error> {
    let route = Route::new(["namespaces", &action.namespace, "active-activations"]).query("name", action.relative());
    client.get_as(&route.query("limit", MAX_LISTED))
}

/// The activation that holds `key`, and then those that wait for it.
fn list_with_key(client: &Client, action: &Name, key: &str) -> Result<Vec<ActiveActivation>, Error> {
    let own = Route::new(["namespaces", DEFAULT_NAMESPACE]);
    let mut waiting: Vec<ActiveActivation> = client.list(&own.clone().join("active-activations"), 0, MAX_LISTED)?;
    let route = own.join("ordering-keys").query("name", action.to_string()).query("key", key);
    let Some(OrderingKey { key, head, .. }) = client.get_as::<Vec<OrderingKey>>(&route)?.pop() else {
        return Ok(Vec::new());
    };
    waiting.retain(|item| item.waits_for.as_ref().is_some_and(|ahead| ahead.key == key));
    let mut items = vec![head];
    // The action's bindings share its keys under other names, so only the links between activations show their calls.
    while let Some(next) = waiting.iter().position(|item| follows(item, &items[items.len() - 1])) {
        items.push(waiting.remove(next));
    }
    // An activation with two keys shows only one of its links.
    items.extend(waiting.into_iter().filter(|item| item.name == action.relative()));
    Ok(items)
}

fn follows(item: &ActiveActivation, previous: &ActiveActivation) -> bool {
    item.waits_for.as_ref().is_some_and(|ahead| ahead.activation_id.to_string() == previous.activation_id)
}

fn route(id: &str) -> Route {
    record::route().join(id).join("cancel")
}

fn verb(is_confirmed: bool) -> &'static str {
    if is_confirmed { "cancelled" } else { "requested the cancellation of" }
}

pub(super) fn parse_id(text: &str) -> Result<String, &'static str> {
    let id = text.trim().to_ascii_lowercase();
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(id).ok_or("expected 32 hexadecimal digits; see `whisp activation active`, or use --all ACTION")
}
