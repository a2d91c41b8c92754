//! `servers`, whose URLs give the base path.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::swagger::{list, paths, text};

const MAX_URL_BYTES: usize = 2048;

#[derive(Default)]
pub(super) struct Server {
    scheme: String,
    host: String,
    path: String,
}

impl Server {
    pub fn base_path(&self) -> String {
        paths::normalized(&self.path)
    }

    pub fn write(&self, swagger: &mut Value) {
        swagger["basePath"] = json!(self.base_path());
        if !self.host.is_empty() {
            swagger["host"] = json!(self.host);
        }
        if matches!(self.scheme.as_str(), "http" | "https") {
            swagger["schemes"] = json!([self.scheme]);
        }
    }
}

/// The first server of a list whose servers all have the same path.
pub(super) fn parse(servers: &Value) -> Result<Option<Server>, String> {
    let mut servers = list(servers, "servers")?.iter().map(server);
    let Some(first) = servers.next().transpose()? else { return Ok(None) };
    for other in servers {
        let (one, other) = (first.base_path(), other?.base_path());
        if one != other {
            return Err(format!(
                "The servers have the paths '{one}' and '{other}', but an API has one base path. Keep the servers with \
                 the path that it should have."
            ));
        }
    }
    Ok(Some(first))
}

/// Checks the `servers` of a path or an operation.
pub(super) fn check_same(servers: &Value, base_path: &str) -> Result<(), String> {
    match parse(servers)?.map(|server| server.base_path()) {
        Some(own) if own != base_path => Err(format!(
            "Its servers have the path '{own}', but the API's base path is '{base_path}'. Remove them, or move it to \
             a document of its own."
        )),
        _ => Ok(()),
    }
}

/// Whether `host`, `schemes` and `basePath` say all that the list does.
pub(super) fn is_one_plain_url(servers: &Value) -> bool {
    matches!(servers.as_array().map(Vec::as_slice), Some([Value::Object(only)]) if only.len() == 1)
}

/// A list that [`parse`] has accepted, without the user names and passwords in its URLs.
pub(super) fn without_credentials(servers: &Value) -> Value {
    let mut servers = servers.clone();
    for url in servers.as_array_mut().into_iter().flatten().filter_map(|server| server.get_mut("url")) {
        let Some((scheme, rest)) = url.as_str().and_then(|url| url.split_once("//")) else { continue };
        if let Some(at) = rest.split('/').next().and_then(|authority| authority.rfind('@')) {
            *url = json!(format!("{scheme}//{}", &rest[at + 1..]));
        }
    }
    servers
}

/// Errors do not quote the URL, which may hold credentials.
fn server(server: &Value) -> Result<Server, String> {
    let url = expand(text(&server["url"], "The url of a server")?, &server["variables"])?;
    if url.contains(['?', '#']) {
        return Err("The url of a server cannot have a query or a fragment.".to_owned());
    }
    let absolute = url.strip_prefix("//").map(|rest| ("", rest)).or_else(|| url.split_once("://"));
    let (scheme, (authority, path)) = match absolute {
        Some((scheme, rest)) => (scheme, rest.split_at(rest.find('/').unwrap_or(rest.len()))),
        None if url.is_empty() || url.starts_with('/') => ("", ("", url.as_str())),
        None => return Err("The url of a server must begin with a scheme or a slash, as in '/library'.".to_owned()),
    };
    Ok(Server {
        scheme: scheme.to_ascii_lowercase(),
        host: authority.rsplit_once('@').map_or(authority, |(_, host)| host).to_owned(),
        path: percent_decode_str(path).decode_utf8_lossy().into_owned(),
    })
}

/// Replaces each `{variable}` with its default.
fn expand(template: &str, variables: &Value) -> Result<String, String> {
    let mut parts = template.split('{');
    let mut url = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if url.len() > MAX_URL_BYTES {
            break;
        }
        let (name, rest) = part.split_once('}').ok_or("The url of a server has a '{' without a '}'.")?;
        match &variables[name]["default"] {
            Value::String(default) => url.push_str(default),
            Value::Number(default) => url.push_str(&default.to_string()),
            _ => return Err(format!("The server variable '{name}' needs a 'default' under 'variables'.")),
        }
        url.push_str(rest);
    }
    if url.len() > MAX_URL_BYTES {
        return Err(format!("The url of a server can have at most {MAX_URL_BYTES} bytes."));
    }
    Ok(url)
}
