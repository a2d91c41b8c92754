//! The parts of a web action's URL.

use protocol::{EntityName, EntityPath, FullyQualifiedName};
use whisp_invoke::responder::Extension;

use crate::api::request::extract::percent_decoded;

/// The package segment of an action that is in no package.
const NO_PACKAGE: &str = "default";

#[derive(Debug, PartialEq, Eq)]
pub struct WebUrl<'a> {
    pub action: FullyQualifiedName,
    pub extension: Extension,
    /// The path after the action, undecoded: empty, or beginning with a slash.
    pub rest: &'a str,
}

impl<'a> WebUrl<'a> {
    /// Parses the undecoded path after `/api/v1/web/`. `None` unless it begins with three valid names.
    pub fn parse(path: &'a str) -> Option<Self> {
        let (namespace, path) = path.split_once('/')?;
        let (package, path) = path.split_once('/')?;
        let (action, rest) = path.split_at(path.find('/').unwrap_or(path.len()));

        let namespace = EntityName::new(&percent_decoded(namespace, false)?).ok()?;
        let package = match &*percent_decoded(package, false)? {
            NO_PACKAGE => None,
            package => Some(EntityName::new(package).ok()?),
        };
        let action = percent_decoded(action, false)?;
        let (name, extension) = split_extension(&action);
        let action = FullyQualifiedName::new(EntityPath { namespace, package }, EntityName::new(name).ok()?);
        Some(Self { action, extension, rest })
    }
}

/// An unknown suffix is part of the name.
fn split_extension(segment: &str) -> (&str, Extension) {
    match segment.rsplit_once('.') {
        Some((name, "http")) => (name, Extension::Http),
        Some((name, "json")) => (name, Extension::Json),
        Some((name, "html")) => (name, Extension::Html),
        Some((name, "svg")) => (name, Extension::Svg),
        Some((name, "text")) => (name, Extension::Text),
        _ => (segment, Extension::Http),
    }
}

#[cfg(test)]
mod tests {
    use super::{Extension::*, *};

    #[test]
    fn a_path_has_a_name_an_extension_and_a_rest() {
        for (path, name, extension, rest) in [
            ("n/default/a", "n/a", Http, ""),
            ("n/defaults/a.svg/", "n/defaults/a", Svg, "/"),
            ("n/p/t.wxyz.json", "n/p/t.wxyz", Json, ""),
            ("n/p/t.xyz", "n/p/t.xyz", Http, ""),
            ("n/p/a.json.http", "n/p/a.json", Http, ""),
            ("n/p/a.JSON", "n/p/a.JSON", Http, ""),
            ("me%40x/my%20p/a%2Etext/b%2Fc//%zz.html", "me@x/my p/a", Text, "/b%2Fc//%zz.html"),
        ] {
            let url = WebUrl::parse(path).unwrap();
            assert_eq!((url.action.to_string().as_str(), url.extension, url.rest), (name, extension, rest), "{path}");
        }
    }

    #[test]
    fn other_paths_are_no_web_urls() {
        for path in ["", "n", "n/p", "n/p/", "n//a", "/p/a", "n/p/.json", "n/p/a%2Fb", "n/%zz/a", "$/p/a", "n/p/a%20"] {
            assert_eq!(WebUrl::parse(path), None, "{path}");
        }
    }
}
