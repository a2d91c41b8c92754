//! Stores a version of an app, which the host starts before it gets requests.

use std::sync::Arc;

use protocol::app::ingress::AppAccess;
use serde_json::{Value, json};
use whisp_client::{Error, Reply, Route, build::PLAN_ANNOTATION};
use whisp_public_api::bodies::rollouts::RolloutStatus;

use super::{
    commit,
    rollout::{self, RolloutError},
};
use crate::{
    bundle::Bundle,
    host::{self, Host},
};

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
        let route = self.with_rollout(route);
        let rollout = rollout::run(host, &self.name, |id| self.store(host, &route.clone().query("id", id), warnings))?;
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
