//! Stores a version of an app, and has the host start it before it gets requests.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use whisp_client::{
    Error, Method, Route,
    build::{BuildSupport, PLAN_ANNOTATION},
    output,
};

use super::bundle::Bundle;
use crate::host::{self, Host};

pub(crate) struct Release {
    /// `[package/]name`.
    pub name: String,
    /// The action, for its `PUT`.
    pub body: Value,
    pub bundle: Arc<Bundle>,
    pub no_cache: bool,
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

#[derive(Deserialize)]
struct StoredVersion {
    version: String,
}

/// The response for a version that was tried and given up.
#[derive(Deserialize)]
struct Failure {
    output: Vec<String>,
}

/// Adds `keys` to the annotations that the `PUT` of `body` removes.
pub(crate) fn remove_annotations(body: &mut Value, keys: &[&str]) {
    let removed = body["delAnnotations"].as_array().into_iter().flatten().cloned();
    body["delAnnotations"] = removed.chain(keys.iter().map(|key| json!(key))).collect();
}

impl Release {
    /// Prints the output of the build, and of a failed start, on stderr.
    ///
    /// # Errors
    /// The earlier version then still serves, and a first one is deleted again.
    pub fn run(&self, host: &Host, warnings: &mut Vec<String>) -> Result<Started, Error> {
        let (client, name) = (&host.client, host.own(&self.name));
        let action = host::route("actions", &name);
        // Without `overwrite`, an action that has appeared since the check is not replaced.
        let route =
            if self.is_update { action.clone().query("overwrite", true).query("canary", 0) } else { action.clone() };
        let version = self.store(host, &route, warnings).map_err(|error| match error.root() {
            Error::Unreachable(_) => error,
            _ => error.context("nothing was stored"),
        })?;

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

    /// Returns the new version.
    fn store(&self, host: &Host, route: &Route, warnings: &mut Vec<String>) -> Result<String, Error> {
        let (client, bundle) = (&host.client, &self.bundle);
        let is_static_only = bundle.needs_build && bundle.is_detected_site();
        let route = if is_static_only { route.clone().query("staticOnly", true) } else { route.clone() };
        let request = bundle.build_request(self.no_cache);
        let reply = match request.put(client, &route, &self.body, warnings) {
            // The local `go` may have modules, generated files or a version that the node cannot get.
            Err(error) if error.status() == Some(400) && bundle.can_compile_here() => {
                let Ok(local) = bundle.compiled_here(&BuildSupport::of(client)?) else { return Err(error) };
                let reply = client.put(&route, &self.body_with(&local))?;
                warnings
                    .push(format!("{} was compiled here, without cgo, because the host could not. {error}", self.name));
                warnings.extend(local.warnings_beyond(bundle));
                reply
            }
            reply => reply?,
        };
        Ok(reply.json::<StoredVersion>()?.version)
    }

    fn body_with(&self, compiled: &Bundle) -> Value {
        let mut body = self.body.clone();
        body["exec"] = compiled.exec();
        if let Some(annotations) = body["annotations"].as_array_mut() {
            annotations.retain(|annotation| annotation["key"] != PLAN_ANNOTATION);
        }
        remove_annotations(&mut body, &[PLAN_ANNOTATION]);
        body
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
