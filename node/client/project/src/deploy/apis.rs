//! Decides how routes and Swagger documents must be written, and whether the gateway would accept them.

use serde_json::{Value, json};
use whisp_api_spec::swagger::{CREDENTIALS, PROTECT_PARAMETERS};
use whisp_client::{
    Error,
    swagger::{OWN_URL, foreign_targets, path_parameters, restrict_document, restrict_operation},
};

use super::{
    compare,
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    manifest::as_text,
    marker::{self, Marker, SWAGGER_MARKER},
    project::{Entity, Route},
    swagger,
};

impl Planner<'_> {
    pub(super) fn route(&mut self, entity: &Entity, route: &Route) -> Result<Option<Step>, Error> {
        let host = self.host;
        let document = self.stored_document(&route.base_path)?;
        let stored =
            document.and_then(|document| swagger::operations(document).find(|stored| stored.name == entity.name));
        let details = stored.map(|stored| {
            let differences = [
                ("action", stored.action_in(&host.namespace).as_ref() != Some(&route.action.name)),
                ("response", stored.response() != Some(route.response.as_str())),
                ("secret", as_text(stored.secret().clone()) != as_text(route.secret.clone())),
                // The gateway keeps `closed` unless a route says otherwise.
                (
                    "own-url",
                    stored.own_url().filter(|state| route.own_url.is_some() || *state != "closed") != route.own_url,
                ),
            ];
            differences.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned()).collect()
        });

        let mut apidoc = json!({
            "namespace": host.namespace,
            "apiName": route.api_name,
            "gatewayBasePath": route.base_path,
            "gatewayPath": route.path,
            "gatewayMethod": route.method,
            "action": {
                "namespace": host.namespace,
                "name": route.action.name,
                "backendMethod": route.method,
                "backendUrl": format!("{}.http", host.web_url(&route.action.name)),
                "authkey": host.client.key(),
            },
        });
        if !route.secret.is_null() {
            apidoc["action"]["secureKey"] = route.secret.clone();
        }
        if let Some(state) = route.own_url {
            apidoc[OWN_URL] = state.into();
        }
        restrict_operation(&mut apidoc);
        let parameters = path_parameters(&route.path);
        if !parameters.is_empty() {
            apidoc["pathParameters"] = parameters.into();
        }
        let create = host.gateway("createApi.http").query("responsetype", &route.response);
        let step = self.step(entity, details, vec![Request::Post(create, json!({ "apidoc": apidoc }))]);
        if step.is_some() {
            self.check_creation(entity, &route.base_path, apidoc, Some(&route.response))?;
        }
        Ok(step)
    }

    pub(super) fn api(&mut self, entity: &Entity, document: &Value) -> Result<Option<Step>, Error> {
        let host = self.host;
        let mut document = document.clone();
        restrict_document(&mut document);
        let digest = Some(marker::digest("", &document));
        let marker = Marker { name: self.project.declared_name.clone(), digest, ..Marker::default() };
        let warnings = foreign_targets(&document, &host.namespace);
        self.warnings.extend(warnings.into_iter().map(|warning| entity.at.problem(warning).to_string()));
        swagger::retarget(&mut document, "_", &host.namespace, host.client.first_host());
        document[SWAGGER_MARKER] = json!(marker);
        let details = self.stored_document(&entity.name)?.map(|stored| {
            let has_same_operations = swagger::operations(stored).count() == swagger::operations(&document).count();
            // The host adds members to a document, and rewrites the ones that are not compared here.
            let is_same = has_same_operations
                && Marker::read(stored.get(SWAGGER_MARKER)) == marker
                && stored[OWN_URL] == document[OWN_URL]
                && [
                    CREDENTIALS,
                    PROTECT_PARAMETERS,
                    "paths",
                    "security",
                    "x-ibm-configuration",
                    "x-gateway-configuration",
                ]
                .into_iter()
                .all(|member| contains(&stored[member], &document[member]));
            Vec::from_iter((!is_same).then(|| "document".to_owned()))
        });
        let apidoc = json!({ "namespace": host.namespace, "swagger": document.to_string() });
        let create = Request::Post(host.gateway("createApi.http"), json!({ "apidoc": apidoc }));
        let step = self.step(entity, details, vec![create]);
        if step.is_some() {
            self.check_creation(entity, &entity.name, apidoc, None)?;
        }
        Ok(step)
    }

    /// Runs the gateway's own validation on a creation, after the earlier ones for the same API.
    fn check_creation(
        &mut self,
        entity: &Entity,
        base_path: &str,
        apidoc: Value,
        response: Option<&str>,
    ) -> Result<(), Error> {
        let host = self.host;
        let before = match self.previews.get(base_path) {
            Some(document) => Some(document.clone()),
            None => self.stored_document(base_path)?.cloned(),
        };
        match whisp_api_spec::preview(apidoc, response, &host.namespace, host.client.first_host(), before) {
            Ok(after) => drop(self.previews.insert(base_path.to_owned(), after)),
            Err(cause) if host.has_whisp_gateway()? => {
                self.problems.push(entity.at.problem(format!("the gateway would refuse `{}`: {cause}", entity.name)));
            }
            // OpenWhisk's gateway has other rules, and judges for itself.
            Err(_) => {}
        }
        Ok(())
    }

    fn stored_document(&mut self, base_path: &str) -> Result<Option<&Value>, Error> {
        if self.apis.is_none() {
            self.apis = Some(self.host.apis()?);
        }
        Ok(self.apis.as_ref().and_then(|apis| apis.get(base_path)).map(|api| &api.document))
    }
}

/// Whether `stored` is `declared`, apart from added members and blanks that were filled in.
fn contains(stored: &Value, declared: &Value) -> bool {
    match declared {
        Value::Object(members) => members.iter().all(|(key, member)| contains(&stored[key], member)),
        Value::Null => true,
        _ => declared == "" || compare::is_same(declared, stored),
    }
}
