//! The web action that an operation calls.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use protocol::{EntityName, EntityPath, FullyQualifiedName};

/// What precedes the action in a web action's URL, after the host.
pub(crate) const WEB_PREFIX: &str = "/api/v1/web/";
/// At the end of a target URL: the action gets the whole path of the request, from the base path on.
pub(crate) const REQUEST_PATH: &str = "$(request.path)";
const MAX_URL_BYTES: usize = 4096;

/// A web action, and how the gateway changes a request for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Backend {
    pub action: FullyQualifiedName,
    pub response_type: ResponseType,
    /// The start of `__ow_path`.
    pub path: Arc<str>,
    /// Whether the request's whole path follows `path`. Otherwise only the part after the operation's path does.
    pub appends_request_path: bool,
    /// Replaces the request's method.
    pub method: Option<&'static str>,
    /// Headers to set, by lower-case name. The values may be secrets.
    pub headers: Vec<(Arc<str>, Arc<str>)>,
}

/// The extension of a web action's URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseType {
    Http,
    Json,
    Html,
    Svg,
    Text,
}

impl ResponseType {
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Http, Self::Json, Self::Html, Self::Svg, Self::Text].into_iter().find(|known| known.as_str() == text)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Json => "json",
            Self::Html => "html",
            Self::Svg => "svg",
            Self::Text => "text",
        }
    }
}

impl Backend {
    /// Reads a web action's URL, in which `_` stands for `namespace`. The scheme and host are ignored: clients write
    /// whatever name they know the cluster by, and the gateway never opens a connection.
    pub(crate) fn parse(url: &str, namespace: &EntityName) -> Result<Self, String> {
        if url.len() > MAX_URL_BYTES {
            return Err(format!("A target URL can have at most {MAX_URL_BYTES} bytes."));
        }
        let (url, appends_request_path) = url.strip_suffix(REQUEST_PATH).map_or((url, false), |url| (url, true));
        // The error omits the host and the query, which may hold credentials.
        let Some((_, path)) = url.split_once(WEB_PREFIX) else {
            return Err(format!(
                "A target URL is not a web action. Its path must be {WEB_PREFIX}NAMESPACE/PACKAGE/ACTION.EXTENSION."
            ));
        };
        if url.contains(['?', '#']) || url.contains("$(") {
            return Err(format!(
                "A target URL cannot have a query, a fragment or a variable except a final {REQUEST_PATH}."
            ));
        }
        let (action, response_type, rest) = split(path)
            .ok_or_else(|| format!("The target '{WEB_PREFIX}{path}' does not name a namespace, package and action."))?;
        let (action, path) = (action.resolved_in(namespace), rest.into());
        Ok(Self { action, response_type, path, appends_request_path, method: None, headers: Vec::new() })
    }
}

fn split(path: &str) -> Option<(FullyQualifiedName, ResponseType, &str)> {
    let decoded = |text| percent_decode_str(text).decode_utf8().ok();
    let (namespace, path) = path.split_once('/')?;
    let (package, path) = path.split_once('/')?;
    let (action, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    let action = decoded(action)?;
    let typed = action.rsplit_once('.').and_then(|(name, extension)| Some((name, ResponseType::parse(extension)?)));
    let (name, response_type) = typed.unwrap_or((&action, ResponseType::Http));
    let package = match &*decoded(package)? {
        "default" => None,
        package => Some(EntityName::new(package).ok()?),
    };
    let path = EntityPath { namespace: EntityName::new(&decoded(namespace)?).ok()?, package };
    Some((FullyQualifiedName::new(path, EntityName::new(name).ok()?), response_type, rest))
}
