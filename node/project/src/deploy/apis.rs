//! Decides how routes and Swagger documents must be written.

use serde_json::{Value, json};
use whisp_client::Error;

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
        if route.path.contains('{') {
            let names = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
            apidoc["pathParameters"] =
                names.map(|name| json!({ "name": name, "in": "path", "required": true, "type": "string" })).collect();
        }
        let create = host.gateway("createApi.http").query("responsetype", &route.response);
        Ok(self.step(entity, details, vec![Request::Post(create, json!({ "apidoc": apidoc }))]))
    }

    pub(super) fn api(&mut self, entity: &Entity, document: &Value) -> Result<Option<Step>, Error> {
        let host = self.host;
        let digest = Some(marker::digest("", document));
        let marker = Marker { name: self.project.declared_name.clone(), digest, ..Marker::default() };
        let mut document = document.clone();
        swagger::retarget(&mut document, "_", &host.namespace, host.client.host());
        document[SWAGGER_MARKER] = json!(marker);
        let details = self.stored_document(&entity.name)?.map(|stored| {
            let has_same_operations = swagger::operations(stored).count() == swagger::operations(&document).count();
            // The host adds members to a document, and rewrites the ones that are not compared here.
            let is_same = has_same_operations
                && Marker::read(stored.get(SWAGGER_MARKER)) == marker
                && ["paths", "security", "x-ibm-configuration", "x-gateway-configuration"]
                    .into_iter()
                    .all(|member| contains(&stored[member], &document[member]));
            Vec::from_iter((!is_same).then(|| "document".to_owned()))
        });
        let body = json!({ "apidoc": { "namespace": host.namespace, "swagger": document.to_string() } });
        Ok(self.step(entity, details, vec![Request::Post(host.gateway("createApi.http"), body)]))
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
