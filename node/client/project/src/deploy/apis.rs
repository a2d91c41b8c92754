//! Decides how routes and Swagger documents must be written, and whether the gateway would accept them.

use serde_json::{Value, json};
use whisp_api_spec::swagger::{CREDENTIALS, PROTECT_PARAMETERS};
use whisp_client::{
    Error,
    swagger::{OWN_URL, foreign_targets, path_parameters, restrict_document, restrict_operation},
};
use whisp_public_api::bodies::dependents::Dependent;

use super::{
    compare, dependents,
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    manifest::as_text,
    marker::{self, Marker, SWAGGER_MARKER},
    project::{Entity, Route, Spec},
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
        let mut step = self.step(entity, details, vec![Request::Post(create, json!({ "apidoc": apidoc }))]);
        if let Some(step) = &mut step {
            step.losses.extend(self.takeover(entity, &route.base_path)?);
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
        let stored = self.stored_document(&entity.name)?;
        let is_same_file = stored.is_some_and(|stored| Marker::read(stored.get(SWAGGER_MARKER)) == marker);
        let details = stored.map(|stored| {
            let has_same_operations = swagger::operations(stored).count() == swagger::operations(&document).count();
            // The host adds members to a document, and rewrites the ones that are not compared here.
            let is_same = has_same_operations
                && is_same_file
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
        let mut step = self.step(entity, details, vec![create]);
        if let Some(step) = &mut step {
            step.losses.extend(self.takeover(entity, &entity.name)?);
            if self.finds_manual_changes && is_same_file && !step.change.details.is_empty() {
                let text = "a change since its last deployment would be undone".to_owned();
                step.losses.push(dependents::manual_change(entity.kind(), &entity.name, text));
            }
            self.check_creation(entity, &entity.name, apidoc, None)?;
        }
        Ok(step)
    }

    /// The loss if `entity`, a route or an API, replaces something of another project. A stored route belongs to the project
    /// of its Swagger document or of its action.
    fn takeover(&mut self, entity: &Entity, base_path: &str) -> Result<Option<Dependent>, Error> {
        let (host, project) = (self.host, self.project);
        let loss = |owner: Option<&str>| {
            project.other_than_itself(owner).map(|owner| dependents::takeover(entity.kind(), &entity.name, owner))
        };
        let Some(document) = self.stored_document(base_path)? else { return Ok(None) };
        let is_api = matches!(entity.spec, Spec::Api(_));
        let replaced: Vec<_> = swagger::operations(document).filter(|it| is_api || it.name == entity.name).collect();
        if let Some(marker) = document.get(SWAGGER_MARKER).filter(|_| is_api || !replaced.is_empty()) {
            return Ok(loss(marker["name"].as_str()));
        }
        let actions: Vec<String> = replaced.iter().filter_map(|it| it.action_in(&host.namespace)).collect();
        for action in actions {
            let annotations = self.lookup("actions", &host.own(&action))?.found().unwrap_or_default().annotation_map();
            if let Some(loss) = loss(marker::owner(&annotations)) {
                return Ok(Some(loss));
            }
        }
        Ok(None)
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
