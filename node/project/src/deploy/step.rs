//! The requests that make one change.

use serde_json::{Map, Value, json};
use whisp_client::{Error, Lifecycle, Name, Route};

use super::{Change, Operation};
use crate::{EntityKind, host::Host, project::Id};

pub(super) struct Step {
    pub change: Change,
    pub requests: Vec<Request>,
}

pub(super) enum Request {
    /// Creates or replaces an entity.
    Put(Route, Value),
    Post(Route, Value),
    /// Also succeeds if the entity is gone.
    Delete(Route),
    StartFeed(Name, Map<String, Value>),
    /// A failure is only a warning, because a feed whose action is gone or broken must not keep its trigger forever.
    StopFeed(Name),
}

impl Step {
    pub fn new(operation: Operation, entity: EntityKind, name: &str, requests: Vec<Request>) -> Self {
        Self { change: Change { operation, entity, name: name.to_owned(), details: Vec::new() }, requests }
    }

    pub fn id(&self) -> Id {
        (self.change.entity.collection(), self.change.name.clone())
    }

    pub fn run(&self, host: &Host, warnings: &mut Vec<String>) -> Result<(), Error> {
        let (client, name) = (&host.client, &self.change.name);
        for request in &self.requests {
            match request {
                Request::Put(route, body) => drop(client.put(&route.clone().query("overwrite", true), body)?),
                Request::Post(route, body) => drop(client.post(route, body)?),
                Request::Delete(route) => match client.delete(route) {
                    Err(error) if !error.is_not_found() => return Err(error),
                    _ => {}
                },
                Request::StartFeed(feed, inputs) => {
                    drop(client.feed(feed, &host.own(name), Lifecycle::Create, inputs)?)
                }
                Request::StopFeed(feed) => match client.feed(feed, &host.own(name), Lifecycle::Delete, &json!({})) {
                    // These mean that the host did not run the action, and will when it is asked again.
                    Err(error) if matches!(error.status(), None | Some(429 | 503)) => return Err(error),
                    Err(error) => warnings.push(format!("the feed {feed} of the trigger {name} did not stop: {error}")),
                    Ok(_) => {}
                },
            }
        }
        Ok(())
    }
}
