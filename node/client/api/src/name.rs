//! Entity names as users type them.

use std::fmt;

use crate::{Collection, Error, Route};

/// Stands for the namespace of the caller's key.
pub const DEFAULT_NAMESPACE: &str = "_";

/// The name of an entity. It is displayed in full, as `/namespace/[package/]entity`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    pub namespace: String,
    pub package: Option<String>,
    pub entity: String,
}

impl Name {
    /// Parses `[package/]entity`, `/namespace/[package/]entity` or `namespace/package/entity`. The host decides
    /// which characters are legal.
    ///
    /// # Errors
    /// If `text` has none of these forms.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let (namespace, package, entity) = match segments(text).as_deref() {
            Some(&[namespace, entity]) => (namespace, None, entity),
            Some(&[namespace, package, entity]) => (namespace, Some(package.to_owned()), entity),
            _ => return Err(invalid(text, "[/NAMESPACE/][PACKAGE/]NAME")),
        };
        Ok(Self { namespace: namespace.to_owned(), package, entity: entity.to_owned() })
    }

    /// `[package/]entity`.
    pub fn relative(&self) -> String {
        self.package.as_ref().map_or_else(|| self.entity.clone(), |package| format!("{package}/{}", self.entity))
    }

    /// The entity's route in `collection`.
    pub fn route(&self, collection: Collection) -> Route {
        self.package.iter().chain([&self.entity]).fold(collection.route(&self.namespace), |route, it| route.join(it))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "/{}/{}", self.namespace, self.relative())
    }
}

/// What a listing covers: a namespace, or one of its packages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    pub namespace: String,
    pub package: Option<String>,
}

impl Scope {
    /// Parses `/namespace`, `package` or `/namespace/package`. `None` is the default namespace.
    ///
    /// # Errors
    /// If `text` has none of these forms.
    pub fn parse(text: Option<&str>) -> Result<Self, Error> {
        let text = text.unwrap_or("/_");
        let (namespace, package) = match segments(text).as_deref() {
            Some(&[namespace]) => (namespace, None),
            Some(&[namespace, package]) => (namespace, Some(package.to_owned())),
            _ => return Err(invalid(text, "/NAMESPACE or [/NAMESPACE/]PACKAGE")),
        };
        Ok(Self { namespace: namespace.to_owned(), package })
    }

    /// Parses `/namespace` alone.
    ///
    /// # Errors
    /// If `text` is anything else.
    pub fn parse_namespace(text: Option<&str>) -> Result<Self, Error> {
        let scope = Self::parse(text).ok().filter(|scope| scope.package.is_none());
        scope.ok_or_else(|| invalid(text.unwrap_or_default(), "/NAMESPACE"))
    }

    /// The route that lists `collection` in this scope.
    pub fn route(&self, collection: Collection) -> Route {
        let route = collection.route(&self.namespace);
        match &self.package {
            // The trailing slash tells a package from an action of the same name.
            Some(package) => route.join(package).join(""),
            None => route,
        }
    }
}

/// The segments of `text`, beginning with the namespace.
fn segments(text: &str) -> Option<Vec<&str>> {
    let mut segments: Vec<&str> = text.strip_prefix('/').unwrap_or(text).split('/').collect();
    if !text.starts_with('/') && segments.len() < 3 {
        segments.insert(0, DEFAULT_NAMESPACE);
    }
    // URLs collapse dot segments, so the request would go to another resource.
    segments.iter().all(|segment| !matches!(*segment, "" | "." | "..")).then_some(segments)
}

fn invalid(text: &str, form: &str) -> Error {
    Error::Failed(format!("'{text}' is not a valid qualified name; write {form}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_qualified() {
        for (text, full) in
            [("a", "/_/a"), ("p/a", "/_/p/a"), ("/n/a", "/n/a"), ("/n/p/a", "/n/p/a"), ("n/p/a", "/n/p/a")]
        {
            assert_eq!(Name::parse(text).unwrap().to_string(), full);
        }
        for text in ["", "/", "/n", "a/", "//a", "p/..", ".", "/n/p/a/b", "n/p/a/b"] {
            assert!(Name::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_stay_text_in_routes() {
        let route = Name::parse("my p/a?b#%2e").unwrap().route(Collection::Actions).query("q", "x&y");
        assert_eq!(route.to_string(), "/namespaces/_/actions/my%20p/a%3Fb%23%252e?q=x%26y");
    }

    #[test]
    fn scopes_are_namespaces_or_packages() {
        let route = |text| Scope::parse(text).unwrap().route(Collection::Actions).to_string();
        assert_eq!(route(None), "/namespaces/_/actions");
        assert_eq!(route(Some("/n")), "/namespaces/n/actions");
        assert_eq!(route(Some("p")), "/namespaces/_/actions/p/");
        assert!(Scope::parse_namespace(Some("p")).is_err());
    }
}
