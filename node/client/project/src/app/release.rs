//! Stores a version of an app, which the host starts before it gets requests.

use std::sync::Arc;

use protocol::app::ingress::AppAccess;
use serde::Deserialize;
use serde_json::{Value, json};
use whisp_client::{Error, Method, Reply, Route, build::PLAN_ANNOTATION};
use whisp_public_api::bodies::{
    builds::FailureWithOutput,
    rollouts::{ProbedVersion, RolloutStatus},
};

use super::{
    bundle::Bundle,
    commit,
    rollout::{self, RolloutError},
};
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
    /// Replaces the Git commit of the bundle's folder.
    pub commit: Option<String>,
    /// Set if `body` repeats stored variables, and would undo a change of them during the build.
    pub if_match: Option<String>,
    /// Narrows the app's access in the transaction that stores the version. It never widens it.
    pub restriction: Option<AppAccess>,
}

#[derive(Deserialize)]
struct StoredVersion {
    version: String,
}

/// Adds `keys` to the annotations that the `PUT` of `body` removes.
pub(crate) fn remove_annotations(body: &mut Value, keys: &[&str]) {
    let removed = body["delAnnotations"].as_array().into_iter().flatten().cloned();
    body["delAnnotations"] = removed.chain(keys.iter().map(|key| json!(key))).collect();
}

impl Release {
    /// Prints the output of the build, the release command and a failed start on stderr.
    ///
    /// # Errors
    /// After [`RolloutError::Failed`], the earlier version still serves, and a first one is deleted again.
    pub fn run(&self, host: &Host, warnings: &mut Vec<String>) -> Result<RolloutStatus, RolloutError> {
        // Without `overwrite`, an action that has appeared since the check is not replaced.
        let route = host::route("actions", &host.own(&self.name)).query("overwrite", self.is_update);
        let rollout = if rollout::is_supported(host).map_err(RolloutError::Failed)? {
            let route = self.with_rollout(route);
            rollout::run(host, &self.name, |id| self.store(host, &route.clone().query("id", id), warnings))?
        } else if let Some(access @ (AppAccess::Team | AppAccess::Private)) = self.restriction {
            return Err(RolloutError::Failed(Error::Failed(format!("{access} access {}", rollout::UNSUPPORTED))));
        } else {
            let route = if self.is_update { route.query("canary", 0) } else { route };
            let reply =
                self.store(host, &route, warnings).map_err(|error| RolloutError::of_request(error, &self.name))?;
            self.promote(host, &reply.json::<StoredVersion>().map_err(RolloutError::Unknown)?.version)?
        };
        warnings.extend(rollout::probe_warning(&rollout, &self.name));
        Ok(rollout)
    }

    fn with_rollout(&self, route: Route) -> Route {
        let source = &self.bundle.source;
        let folder = source.is_from_path().then_some(source.path.as_path());
        let options = [
            ("weight", self.weight.map(|weight| weight.to_string())),
            ("restrict", self.restriction.map(|access| access.to_string())),
            ("ifMatch", self.if_match.clone()),
            ("commit", self.commit.clone().or_else(|| commit::of(folder?))),
        ];
        let given = options.into_iter().filter_map(|(option, value)| Some((option, value?)));
        given.fold(route.query("rollout", true), |route, (option, value)| route.query(option, value))
    }

    /// Below feature level 4, a version starts only on this second request.
    fn promote(&self, host: &Host, version: &str) -> Result<RolloutStatus, RolloutError> {
        let (client, name) = (&host.client, &self.name);
        let route = rollout::route(host, name).query("version", version);
        let route = self.weight.into_iter().fold(route, |route, weight| route.query("weight", weight));
        let unknown = |error: Error| {
            let outcome = format!("version {version} is stored but may not be in service, so deploy again");
            RolloutError::Unknown(error.context(outcome))
        };
        let reply = client.send(Method::POST, &route, None).map_err(unknown)?;
        if reply.is_success() {
            let ProbedVersion { version, start_ms, probe_status } = reply.json().map_err(unknown)?;
            return Ok(RolloutStatus { version, start_ms, probe_status, ..RolloutStatus::default() });
        }
        if reply.status == 409 {
            let outcome = format!("another deployment has replaced version {version}");
            return Err(RolloutError::Failed(reply.error().context(outcome)));
        }
        let failure: FailureWithOutput = reply.json().map_err(|_| unknown(reply.error()))?;
        rollout::print_last_output(name, version, &failure.output);
        let outcome = if self.is_update {
            format!("version {version} did not start, and the previous one keeps serving")
        } else if client.delete(&host::route("actions", &host.own(name))).is_ok() {
            "the app did not start, and was removed again".to_owned()
        } else {
            format!("the app did not start, and `whisp app delete {name}` removes it")
        };
        Err(RolloutError::Failed(reply.error().context(outcome)))
    }

    fn store(&self, host: &Host, route: &Route, warnings: &mut Vec<String>) -> Result<Reply, Error> {
        let (client, bundle) = (&host.client, &self.bundle);
        let is_static_only = bundle.needs_build && bundle.is_detected_site();
        let route = if is_static_only { route.clone().query("staticOnly", true) } else { route.clone() };
        let request = bundle.build_request(self.no_cache);
        match request.put(client, &route, &self.body, warnings) {
            // The local `go` may have modules, generated files or a version that the node cannot get.
            Err(error) if error.status() == Some(400) && bundle.can_compile_here() => {
                let Ok(local) = bundle.compiled_here(&client.build_support()?) else { return Err(error) };
                let reply = client.put(&route, &self.body_with(&local))?;
                warnings
                    .push(format!("{} was compiled here, without cgo, because the host could not. {error}", self.name));
                warnings.extend(local.warnings_beyond(bundle));
                Ok(reply)
            }
            reply => reply,
        }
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
}
