//! Stores a version of an app, and has the host start it before it gets requests.

use serde::Deserialize;
use serde_json::Value;
use whisp_client::{
    Error, Method,
    build::{self, Need},
    output,
};

use crate::host::{self, Host};

pub(crate) struct Release {
    /// `[package/]name`.
    pub name: String,
    /// The action, for its `PUT`.
    pub body: Value,
    pub build: bool,
    /// Whether the host must refuse a build output that has a server's files.
    pub is_detected_site: bool,
    /// Whether an earlier version serves in the meantime.
    pub is_update: bool,
    /// The percentage of requests that it gets, if it is to stay a canary.
    pub weight: Option<u8>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Started {
    pub version: String,
    pub start_ms: Option<u64>,
    probe_status: Option<u16>,
}

/// The response for a version that was tried and given up.
#[derive(Deserialize)]
struct Failure {
    output: Vec<String>,
}

impl Release {
    /// Prints the output of a failed build or start on stderr.
    ///
    /// # Errors
    /// The earlier version then still serves, and a first one is deleted again.
    pub fn run(&self, host: &Host) -> Result<Started, Error> {
        let (client, name) = (&host.client, host.own(&self.name));
        let action = host::route("actions", &name);
        // Without `overwrite`, an action that has appeared since the check is not replaced.
        let route =
            if self.is_update { action.clone().query("overwrite", true).query("canary", 0) } else { action.clone() };
        let route = if self.build && self.is_detected_site { route.query("staticOnly", true) } else { route };
        let need = if self.build { Need::Compilation } else { Need::Nothing };
        let stored = build::put(client, &route, &self.body, need, &mut Vec::new());
        let Started { version, .. } = stored.map_err(|error| error.context("nothing was stored"))?.json()?;

        let rollout = host::route("rollouts", &name).query("version", &version);
        let rollout = self.weight.into_iter().fold(rollout, |route, weight| route.query("weight", weight));
        let (error, is_aborted) = match client.send(Method::POST, &rollout, None) {
            Ok(reply) if reply.is_success() => return reply.json().inspect(|started| self.warn_if_failing(started)),
            Ok(reply) => {
                let failure = reply.json::<Failure>().ok();
                let lines = failure.as_ref().map_or(&[][..], |failure| &failure.output);
                if !lines.is_empty() {
                    output::stderr_line(&output::clean(&format!("The last output of {} {version}:", self.name)));
                }
                lines.iter().for_each(|line| output::stderr_line(&format!("  {}", output::clean_lines(line))));
                (reply.error(), failure.is_some())
            }
            Err(error) => (error, false),
        };
        let outcome = match (error.status(), self.is_update) {
            (Some(409), _) => format!("another deployment has replaced version {version}"),
            (_, true) if is_aborted => format!("version {version} did not start, and the previous one keeps serving"),
            (_, true) => format!("version {version} is stored but may not be in service, so deploy again"),
            (_, false) => match client.delete(&action) {
                Ok(_) => "the app did not start, and was removed again".to_owned(),
                Err(_) => format!("the app did not start, and `whisp app delete {}` removes it", self.name),
            },
        };
        Err(error.context(outcome))
    }

    /// Only an app without a probe is promoted after such a response.
    fn warn_if_failing(&self, started: &Started) {
        if let Some(status) = started.probe_status.filter(|status| *status >= 500) {
            output::warning(format_args!(
                "app {0} is deployed, but answered {status} to GET /; see `whisp app logs {0}`, and name a probe to \
                 keep such a version out of service",
                self.name
            ));
        }
    }
}
