//! The routes under a package's `apis`, and the Swagger and OpenAPI files in the project's `config`.

use std::path::Path;

use serde_json::Value;
use whisp_client::swagger::OWN_URL_VALUES;

use super::{Purpose, Reader, keys::ROUTE_KEYS};
use crate::{
    bundle::FileUse,
    problem::Location,
    project::{Entity, Route, Spec, route_name},
    swagger::METHODS,
    text_file::read_text,
    yaml::{Entry, Node},
};

pub(super) const RESPONSES: [&str; 5] = ["http", "json", "html", "svg", "text"];

impl Reader<'_> {
    /// An API is nested as name, base path, path, action.
    pub(super) fn api(&mut self, package: &str, api: &Entry) {
        let api_name = self.expanded(&api.key, &api.at).unwrap_or_default();
        for base in self.entries(Some(&api.value), "an API, whose keys are base paths,") {
            let base_path = self.path(base);
            let base_path = self.base_path(&base_path, &base.at);
            for relative in self.entries(Some(&base.value), "a base path, whose keys are paths,") {
                let path = self.path(relative);
                for operation in self.entries(Some(&relative.value), "a path, whose keys are actions,") {
                    self.route(package, operation, [&api_name, &base_path, &path]);
                }
            }
        }
    }

    fn route(&mut self, package: &str, entry: &Entry, [api_name, base_path, path]: [&str; 3]) {
        let fields = self.fields(Some(&entry.value), "a route", ROUTE_KEYS);
        let action = self.expanded(&entry.key, &entry.at).and_then(|name| self.reference_in(&name, package, &entry.at));
        let method = self.required(&fields, "method", entry);
        let (method, response) = (self.choice(method, &METHODS), self.choice(fields.get("response"), &RESPONSES));
        let own_url = self.choice(fields.get("own-url"), &OWN_URL_VALUES);
        let has_parameters = path.contains('{');
        if has_parameters && response.is_some_and(|response| response != "http") {
            self.warn(&entry.at, "a path with parameters needs `response: http`, which is used instead");
        }
        let (Some(action), Some(method)) = (action, method) else { return };
        let route = Route {
            api_name: api_name.to_owned(),
            base_path: base_path.to_owned(),
            path: path.to_owned(),
            method: method.to_owned(),
            action,
            // The default depends on the action, so linking fills it in.
            response: if has_parameters { "http" } else { response.unwrap_or_default() }.to_owned(),
            secret: Value::Null,
            own_url,
        };
        self.add(Entity::new(route_name(method, base_path, path), &entry.at, Spec::Route(route)));
    }

    fn choice(&mut self, node: Option<&Node>, choices: &[&'static str]) -> Option<&'static str> {
        let find = |text: &str| choices.iter().copied().find(|choice| choice.eq_ignore_ascii_case(text));
        self.parsed(node, &format!("one of: {}", choices.join(", ")), find)
    }

    /// The path in an entry's key, with a leading slash.
    fn path(&mut self, entry: &Entry) -> String {
        let text = self.expanded(&entry.key, &entry.at).unwrap_or_default();
        let path = text.strip_prefix('/').unwrap_or(&text);
        let is_valid = |segment: &str| {
            let name = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(segment);
            !matches!(name, "" | "." | "..") && !name.contains(['{', '}', '?', '#']) && !name.contains(char::is_control)
        };
        if !path.split_terminator('/').all(is_valid) {
            let rule = "each segment must be a name or a `{parameter}`, without `?` or `#`";
            self.error(&entry.at, format!("`{text}` is not a valid path; {rule}"));
        }
        format!("/{path}")
    }

    /// `path` as hosts store a base path.
    fn base_path(&mut self, path: &str, at: &Location) -> String {
        if path.contains(['{', '%']) {
            self.error(at, "a base path cannot have parameters or percent-encoding; move that part to the path");
        }
        format!("/{}", path.trim_matches('/'))
    }

    /// The document in a Swagger or OpenAPI file, as the gateway stores it.
    fn swagger(&self, path: &Path, file: &str) -> Result<Value, String> {
        let document = read_text(path, file).and_then(|text| whisp_client::swagger::parse(file, &text));
        let document = document.map_err(|problem| problem.to_string())?;
        if self.context.purpose == Purpose::Undeploy && document["openapi"].is_null() {
            return Ok(document);
        }
        whisp_api_spec::swagger::import::normalize(document).map_err(|cause| format!("{file}: {cause}"))
    }

    pub(super) fn swagger_files(&mut self, node: Option<&Node>) {
        for item in Self::items(node) {
            let Some(file) = self.string(Some(item)) else { continue };
            let path = self.context.root.join(&file);
            self.reading.paths.push(path.clone());
            self.record_use(&path, FileUse::Configuration);
            let document = match self.swagger(&path, &file) {
                Ok(document) => document,
                Err(cause) => {
                    self.error(&item.at, format!("cannot use the Swagger file: {cause}"));
                    continue;
                }
            };
            match document["basePath"].as_str() {
                Some(path)
                    if path.starts_with('/') && document["paths"].is_object() && document["info"].is_object() =>
                {
                    let base_path = self.base_path(path, &item.at);
                    self.add(Entity::new(base_path, &item.at, Spec::Api(document)));
                }
                _ => self.error(
                    &item.at,
                    format!("`{file}` must be OpenAPI 3, or Swagger 2.0 with `info`, `paths` and a `basePath` that starts with `/`"),
                ),
            }
        }
    }
}
