//! Passes a binding's new connection parameters on to its running feeds, each of which has a copy of the earlier ones.

use std::collections::BTreeMap;

use protocol::{RawJson, annotations::FEED, entity::Parameters};
use serde_json::Value;
use whisp_public_api::packages::BuiltinPackage;

use crate::{
    Collection, Error, Lifecycle, Name, Reply,
    commands::entity::{Entity, Target},
    name::DEFAULT_NAMESPACE,
    output::{self, bold},
    platform,
};

const SYSTEM_NAMESPACE: &str = "whisk.system";
/// In any case, this is part of each message with which OpenWhisk's feeds, and so ours, refuse an update that changes nothing.
const NO_CHANGE: &str = "at least one of";

/// The values of a write that say how a built-in package connects to its server.
struct Connection<'a> {
    package: &'static BuiltinPackage,
    values: BTreeMap<&'a str, &'a RawJson>,
}

/// Follows a write of the package `target`, whose reply is `stored`. It has set `given`, and may have `removed` others.
///
/// # Errors
/// If a feed keeps the earlier connection.
pub(super) fn apply(target: &Target, stored: &Reply, given: &Parameters, removed: bool) -> Result<(), Error> {
    let provider = stored.json::<Entity>()?.binding;
    let Some(provider_name) = provider["name"].as_str() else { return Ok(()) };
    let package = BuiltinPackage::named(provider_name).filter(|_| provider["namespace"] == SYSTEM_NAMESPACE);
    let connection = package.and_then(|package| Connection::of(package, given));
    let mut failures = Vec::new();
    let feeds = match feeds_of(target) {
        Err(error) if connection.is_none() || platform::is_wsk() => {
            output::warning(format_args!("unable to look for feeds that use the binding: {error}"));
            Vec::new()
        }
        feeds => feeds.map_err(|error| error.context("the binding is stored, but its feeds are unknown"))?,
    };
    for (trigger, action) in feeds {
        let name = trigger.relative();
        let passed = match &connection {
            // There is none under the name `wsk`, or on OpenWhisk.
            Some(connection) if target.client.builtin_feed_of(&trigger)?.is_some() => {
                match connection.pass_on(target, &trigger, action) {
                    Err(error) => failures.push(format!("the feed of trigger '{name}' keeps its connection: {error}")),
                    Ok(true) if !target.json => {
                        output::ok(format_args!("updated the feed of trigger {}", bold(&name)))?
                    }
                    Ok(_) => {}
                }
                connection.values.len()
            }
            _ => 0,
        };
        if removed || passed < given.0.len() {
            output::warning(format_args!(
                "the feed of trigger '{name}' keeps {} earlier parameters; `whisp trigger update {name}` applies the binding's",
                if passed == 0 { "its" } else { "its other" }
            ));
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    let remedy = "repeat this command once the cause is gone, or create the trigger again";
    Err(Error::Failed(format!("the binding is stored, but {}; {remedy}", failures.join("; "))))
}

/// The triggers whose feed is an action of the binding `target`, each with that action's name.
fn feeds_of(target: &Target) -> Result<Vec<(Name, String)>, Error> {
    let triggers = target.client.list::<Entity>(&Collection::Triggers.route(&target.name.namespace), 0, 0)?;
    let feed_of = |trigger: Entity| {
        let feed = Name::parse(&trigger.annotation::<String>(FEED)?).ok()?;
        let is_own = feed.namespace == DEFAULT_NAMESPACE || feed.namespace == trigger.namespace;
        let name = Name { namespace: trigger.namespace, package: None, entity: trigger.name };
        (is_own && feed.package.as_ref() == Some(&target.name.entity)).then_some((name, feed.entity))
    };
    Ok(triggers.into_iter().filter_map(feed_of).collect())
}

impl<'a> Connection<'a> {
    /// `None` if `given` has no such value.
    fn of(package: &'static BuiltinPackage, given: &'a Parameters) -> Option<Self> {
        let connects = |name: &str| package.names(|it| it.bind_time || it.credential.is_some()).any(|it| it == name);
        let values = BTreeMap::from_iter(given.0.iter().filter(|it| connects(&it.key)).map(|it| (&*it.key, &it.value)));
        (!values.is_empty()).then_some(Self { package, values })
    }

    /// Returns whether the feed has changed. The call bypasses the binding, whose other values would replace the feed's own.
    fn pass_on(&self, target: &Target, trigger: &Name, action: String) -> Result<bool, Error> {
        let package = Some(self.package.name.to_owned());
        let feed = Name { namespace: SYSTEM_NAMESPACE.to_owned(), package, entity: action };
        let read = target.client.feed(&feed, trigger, Lifecycle::Read, &BTreeMap::<&str, &str>::new())?;
        let current: Value = serde_json::from_str(read.result()).unwrap_or_default();
        if current["status"]["state"] == "disabled" {
            return Ok(false);
        }
        // Some feeds ignore another server or database, and report success.
        let differs = |name: &&str| {
            let new = self.values.get(*name).and_then(|value| value.read::<String>().ok());
            new.zip(current["config"][*name].as_str()).is_some_and(|(new, old)| !new.eq_ignore_ascii_case(old))
        };
        if let Some(name) = self.package.names(|parameter| parameter.is_origin).find(differs) {
            return Err(Error::Failed(format!("its position belongs to another '{name}'")));
        }
        match target.client.feed(&feed, trigger, Lifecycle::Update, &self.values) {
            Err(error) if error.to_string().to_ascii_lowercase().contains(NO_CHANGE) => Ok(false),
            updated => updated.map(|_| true),
        }
    }
}
