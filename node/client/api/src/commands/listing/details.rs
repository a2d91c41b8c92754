//! What a listing does not say about its entries: who can call them, where, and how their feeds are doing.

use std::{cell::OnceCell, collections::HashMap};

use protocol::annotations::{FEED, REQUIRE_WHISK_AUTH, WEB_EXPORT};
use serde::Deserialize;
use serde_json::Value;
use whisp_public_api::bodies::{
    apis::ClosedAction, apps::AppSummary, monitoring::FeedSummary, schedules::ScheduleSummary,
};

use crate::{
    Client, Collection, DEFAULT_NAMESPACE, Error, Route,
    commands::{api::closed_actions, entity::Entity},
    output,
};

pub(super) const PRIVATE: &str = "private";
/// Only APIs lead to it.
const CLOSED: &str = "api-only";
const UNKNOWN: &str = "unknown";

/// Another listing by name, which is requested when an entry first needs it. `None` if that failed.
type Lookup<T> = OnceCell<Option<HashMap<String, T>>>;

#[derive(Deserialize)]
struct Package {
    name: String,
    #[serde(default)]
    publish: bool,
}

pub(super) struct Details<'a> {
    client: &'a Client,
    collection: Collection,
    apps: Lookup<AppSummary>,
    closed: Lookup<ClosedAction>,
    feeds: Lookup<FeedSummary>,
    packages: Lookup<Package>,
    schedules: Lookup<ScheduleSummary>,
}

impl<'a> Details<'a> {
    pub fn new(client: &'a Client, collection: Collection) -> Self {
        Self {
            client,
            collection,
            apps: Lookup::new(),
            closed: Lookup::new(),
            feeds: Lookup::new(),
            packages: Lookup::new(),
            schedules: Lookup::new(),
        }
    }

    /// Who can call `entity` at a URL of its own, in one word.
    pub fn access(&self, entity: &Entity) -> &str {
        match self.collection {
            Collection::Actions if is_app(entity) => match self.app(entity) {
                Some(app) if app.closed_by.is_some() => CLOSED,
                // A host without access rules serves every app to anyone.
                Some(app) => app.access.as_deref().unwrap_or("public"),
                None => UNKNOWN,
            },
            Collection::Actions if is_web(entity) && self.is_closed(entity) => CLOSED,
            Collection::Actions if is_web(entity) => match entity.annotation::<Value>(REQUIRE_WHISK_AUTH) {
                None | Some(Value::Bool(false)) => "public",
                Some(Value::Bool(true)) => "web-key",
                Some(_) => "web-secret",
            },
            Collection::Triggers if self.feed(entity).is_some_and(|feed| feed.source == "webhook") => "webhook",
            _ => PRIVATE,
        }
    }

    /// The URL of an app or a web action, unless it is closed.
    pub fn url(&self, action: &Entity) -> Option<String> {
        if is_app(action) {
            return self.app(action)?.url.clone();
        }
        let (namespace, package) = action.namespace.split_once('/').unwrap_or((&action.namespace, "default"));
        (is_web(action) && !self.is_closed(action))
            .then(|| self.client.url(&Route::new(["web", namespace, package, &action.name])))
    }

    /// Whether other namespaces can invoke `action` through its package.
    pub fn is_shared(&self, action: &Entity) -> bool {
        let Some((namespace, package)) = action.namespace.split_once('/') else { return false };
        let list = || self.client.list(&Collection::Packages.route(namespace), 0, 0);
        find(&self.packages, "packages", list, |it| &it.name, package).is_some_and(|package| package.publish)
    }

    /// The built-in feed of `trigger`.
    pub fn feed(&self, trigger: &Entity) -> Option<&FeedSummary> {
        trigger.annotation::<String>(FEED)?;
        find(&self.feeds, "feeds", || self.client.list(&route("feeds"), 0, 0), |it| &it.name, &trigger.name)
    }

    /// The schedule of `trigger`, if its feed is an alarm.
    pub fn schedule(&self, trigger: &Entity) -> Option<&ScheduleSummary> {
        self.feed(trigger).filter(|feed| feed.source == "alarms")?;
        find(&self.schedules, "schedules", || self.client.get_as(&route("schedules")), |it| &it.name, &trigger.name)
    }

    fn is_closed(&self, action: &Entity) -> bool {
        let name = format!("/{}/{}", action.namespace, action.name);
        find(&self.closed, "APIs", || closed_actions(self.client), |it| &it.action, &name).is_some()
    }

    fn app(&self, action: &Entity) -> Option<&AppSummary> {
        let app =
            find(&self.apps, "apps", || self.client.get_as(&route("apps")), |it| &it.name, &action.relative_name())?;
        // The listing may be that of another namespace's package.
        (Some(app.namespace.as_str()) == action.namespace.split('/').next()).then_some(app)
    }
}

pub(super) fn is_app(action: &Entity) -> bool {
    action.annotation::<Value>(protocol::app::ANNOTATION).is_some()
}

fn is_web(action: &Entity) -> bool {
    action.annotation(WEB_EXPORT) == Some(true)
}

fn route(listing: &str) -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, listing])
}

fn find<'a, T>(
    lookup: &'a Lookup<T>,
    what: &str,
    list: impl FnOnce() -> Result<Vec<T>, Error>,
    name_of: fn(&T) -> &String,
    name: &str,
) -> Option<&'a T> {
    let by_name = lookup.get_or_init(|| match list() {
        Ok(entries) => Some(entries.into_iter().map(|entry| (name_of(&entry).clone(), entry)).collect()),
        // OpenWhisk lacks some of these listings.
        Err(error) if error.is_not_found() => None,
        Err(error) => {
            output::warning(format_args!("unable to list the {what}, so some details are missing: {error}"));
            None
        }
    });
    by_name.as_ref()?.get(name)
}
