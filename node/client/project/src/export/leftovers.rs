//! Finds what a Whisp namespace holds besides its entities, for which a manifest has no keys.

use std::collections::BTreeSet;

use serde_json::Value;
use whisp_client::{Error, Route};

use super::Omission;
use crate::host::Host;

/// What the exported entities refer to.
#[derive(Default)]
pub(super) struct Named {
    pub secrets: BTreeSet<String>,
    pub apps: BTreeSet<String>,
    /// Base paths.
    pub apis: BTreeSet<String>,
}

pub(super) fn find(host: &Host, named: &Named) -> Result<Vec<(Omission, String)>, Error> {
    let route = |collection: &str| Route::new(["namespaces", &host.namespace, collection]);
    let mut found = Vec::new();
    for api in &named.apis {
        if read(host, &route("apikeys").query("api", api))?.get(0).is_some() {
            found.push((Omission::ApiKeys, format!("API {api}: its keys are left out, so its callers need new ones")));
        }
        if read(host, &route("apisharing").query("api", api))?["sharing"].as_str().is_some_and(|it| it != "private") {
            found.push((Omission::ApiKeys, format!("API {api}: its sharing with other namespaces is left out")));
        }
    }
    for claim in read(host, &route("hosts"))?.as_array().into_iter().flatten() {
        let [name, app] = ["host", "action"].map(|member| claim[member].as_str().unwrap_or_default());
        if !named.apps.contains(app) {
            found.push((Omission::Hosts, format!("the host name {name} is left out: it leads to no app")));
        }
    }
    for (kind, collection, known, noun, cause) in [
        (Omission::Secrets, "secrets", &named.secrets, "secret", "nothing in the export names it"),
        (Omission::Notifications, "notifications", &BTreeSet::new(), "notification target", "its URL is secret"),
    ] {
        let listed = read(host, &route(collection))?;
        let names = listed.as_array().into_iter().flatten().filter_map(|entry| entry["name"].as_str());
        let unknown = names.filter(|name| !known.contains(*name));
        found.extend(unknown.map(|name| (kind, format!("the {noun} {name} is left out: {cause}"))));
    }
    for (kind, route, member, what) in [
        (Omission::State, Route::new(["state", "containers", &host.namespace]), "keys", "the keys of the state"),
        (Omission::Work, route("delayed-calls").query("count", true), "activations", "the delayed calls"),
        (Omission::Work, route("dead-letters").query("count", true), "count", "the dead letters"),
    ] {
        let answer = read(host, &route)?;
        // The dead letters that expire are like the records, which no export has.
        let expiring = answer["expiring"].as_u64().unwrap_or(0);
        if let Some(count @ 1..) = answer[member].as_u64().map(|count| count.saturating_sub(expiring)) {
            found.push((kind, format!("{what} are left out ({count})")));
        }
    }
    Ok(found)
}

/// Null on a host without the feature: OpenWhisk, an older release, or a cluster below its feature level.
fn read(host: &Host, route: &Route) -> Result<Value, Error> {
    match host.client.get(route) {
        Err(error) if error.lacks_route() => Ok(Value::Null),
        read => read.map_err(|error| error.context(format_args!("cannot read {}", route.path()))),
    }
}
