//! What the API gateway changes in a request before a web action gets it.

use protocol::EntityName;
use whisp_gateway::{Backend, ResponseType};
use whisp_invoke::responder::Extension;

use super::{target::SECRET_HEADER, url::WebUrl};
use crate::api::transport::headers::has_name;

pub struct Forwarded<'a> {
    pub backend: &'a Backend,
    /// That of the API, whose cookies the action gets.
    pub namespace: &'a EntityName,
    /// Whether the API belongs to another namespace than the action's name. It is then a visitor like any other.
    pub is_foreign: bool,
    /// Whether the operation protects the parameters of an action that has not decided that itself.
    pub protects_parameters: bool,
    /// The value of `__ow_path`.
    pub path: &'a str,
    pub query: &'a str,
    /// Headers that replace the caller's, by lower-case name. The first of a name counts.
    pub headers: &'a [(&'a str, &'a str)],
    /// The caller's headers that were meant for the gateway, by lower-case name.
    pub withheld: &'a [&'a str],
}

impl<'a> Forwarded<'a> {
    pub(super) fn url(&self) -> WebUrl<'a> {
        let extension = match self.backend.response_type {
            ResponseType::Http => Extension::Http,
            ResponseType::Json => Extension::Json,
            ResponseType::Html => Extension::Html,
            ResponseType::Svg => Extension::Svg,
            ResponseType::Text => Extension::Text,
        };
        WebUrl { action: self.backend.action.clone(), extension, rest: self.path }
    }

    pub(super) fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.iter().find(|(other, _)| *other == name).map(|(_, value)| *value)
    }

    /// Whether the caller's header `name` is withheld from the action.
    pub(super) fn withholds(&self, name: &str) -> bool {
        has_name(self.headers, name) || self.withheld.contains(&name)
    }

    /// The headers for `__ow_headers`. The secret is left out: an action that echoes its input would publish it.
    pub(super) fn visible_headers(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let headers = self.headers;
        let is_first = move |index: usize, name: &str| headers[..index].iter().all(|(earlier, _)| *earlier != name);
        let visible = headers
            .iter()
            .enumerate()
            .filter(move |(index, (name, _))| *name != SECRET_HEADER && is_first(*index, name));
        visible.map(|(_, header)| *header)
    }
}
