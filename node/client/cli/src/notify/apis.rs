//! The requests for a namespace's notification targets, and for the operators'.

use std::fmt::Display;

use serde_json::json;
use whisp_admin_api::{NewNotificationTarget, NotificationTarget, WhichNotificationTarget};
use whisp_client::{Connection, DEFAULT_NAMESPACE, Error, Route, oldest_host};

use crate::{CliError, Target, client};

pub trait NotificationApi {
    type Error: From<Error> + Display;
    const COMMAND: &str;

    fn prints_json(&self) -> bool;
    fn list(&self) -> Result<Vec<NotificationTarget>, Self::Error>;
    fn add(&self, new: &NewNotificationTarget) -> Result<NotificationTarget, Self::Error>;
    fn test(&self, name: &str) -> Result<NotificationTarget, Self::Error>;
    fn remove(&self, name: &str) -> Result<NotificationTarget, Self::Error>;
}

impl NotificationApi for Connection {
    type Error = Error;
    const COMMAND: &str = "whisp notify";

    fn prints_json(&self) -> bool {
        self.json
    }

    fn list(&self) -> Result<Vec<NotificationTarget>, Error> {
        self.client()?.get_as(&route()).map_err(|error| explain("Unable to list the targets", error))
    }

    fn add(&self, new: &NewNotificationTarget) -> Result<NotificationTarget, Error> {
        self.client()?.put(&route(), new).map_err(|error| explain("Unable to add the target", error))?.json()
    }

    fn test(&self, name: &str) -> Result<NotificationTarget, Error> {
        let sent = self.client()?.post(&route().query("name", name), &json!({}));
        sent.map_err(|error| error.context(format_args!("The test of '{name}' failed")))?.json()
    }

    fn remove(&self, name: &str) -> Result<NotificationTarget, Error> {
        let removed = self.client()?.delete(&route().query("name", name));
        removed.map_err(|error| error.context("Unable to remove the target"))?.json()
    }
}

impl NotificationApi for Target {
    type Error = CliError;
    const COMMAND: &str = "whisp cluster notify";

    fn prints_json(&self) -> bool {
        self.json
    }

    fn list(&self) -> Result<Vec<NotificationTarget>, CliError> {
        client::get(self, "/notifications")
    }

    fn add(&self, new: &NewNotificationTarget) -> Result<NotificationTarget, CliError> {
        client::post(self, "/notifications/add", new)
    }

    fn test(&self, name: &str) -> Result<NotificationTarget, CliError> {
        client::post(self, "/notifications/test", &WhichNotificationTarget { name: name.to_owned() })
    }

    fn remove(&self, name: &str) -> Result<NotificationTarget, CliError> {
        client::post(self, "/notifications/remove", &WhichNotificationTarget { name: name.to_owned() })
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        Self::Refused(error.to_string())
    }
}

fn route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "notifications"])
}

/// For a request that gets 404 only from a host without the route.
pub(super) fn explain(context: &str, error: Error) -> Error {
    if error.is_not_found() {
        return error.context(format_args!("{context}, because {}", oldest_host::needed_for("that")));
    }
    error.context(context)
}
