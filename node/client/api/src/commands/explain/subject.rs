//! The thing that a request is about.

use percent_encoding::percent_decode_str;

use crate::{DEFAULT_NAMESPACE, Name};

pub struct Subject {
    pub noun: &'static str,
    pub name: Name,
    /// The command that lists such things, if a 404 can only mean that this one is missing.
    pub listing: Option<&'static str>,
}

impl Subject {
    pub fn of(url: &str) -> Option<Self> {
        let segments = url.split_once("/namespaces/")?.1.split('/');
        let segments: Vec<_> = segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
        let segments: Vec<&str> = segments.iter().map(|segment| &**segment).collect();
        let [namespace, route, path @ ..] = segments.as_slice() else { return None };
        let (noun, listing, path) = match (*route, path) {
            ("actions", [_, ""]) => ("package", Some("package"), &path[..1]),
            ("actions" | "versions" | "canaries" | "restarts", _) => ("action", Some("action"), path),
            ("packages", _) => ("package", Some("package"), path),
            ("triggers", _) => ("trigger", Some("trigger"), path),
            ("rules", _) => ("rule", Some("rule"), path),
            ("apps", _) => ("app", Some("app"), path),
            ("rollouts", _) => ("app", None, path),
            ("secrets", _) => ("secret", Some("secret"), path),
            ("state", _) => ("key", Some("state"), path),
            ("activations" | "active-activations", [_, ..]) => ("activation", Some("activation"), &path[..1]),
            ("dead-letters", [_]) => ("dead letter", Some("dlq"), path),
            _ => return None,
        };
        let (package, entity) = match *path {
            [entity] => (None, entity),
            [package, entity] => (Some(package.to_owned()), entity),
            _ => return None,
        };
        // The commands for apps spell out the key's namespace, which their user has not typed.
        let namespace = if noun == "app" { DEFAULT_NAMESPACE } else { namespace };
        let name = Name { namespace: namespace.to_owned(), package, entity: entity.to_owned() };
        Some(Self { noun, name, listing })
    }
}
