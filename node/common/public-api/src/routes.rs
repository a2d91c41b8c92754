//! The routes of the public API. `table` declares them, and a test holds `node/openapi.json` to it.
//!
//! Each section of the table becomes an enum, which the node matches exhaustively. A new route therefore does not compile
//! until it has a role, an audit rule, a relay rule and a handler.

mod table;
#[cfg(test)]
mod tests;

pub use self::table::{ApiRoute, IngressRoute, NamespaceRoute, NodeRoute, SignInRoute, StateRoute};
use crate::Role;

/// In a path, `[{packageName}/]{actionName}`. It is always last.
const ACTION: &str = "{action}";
/// Ends a path that may have a trailing slash.
const OPTIONAL_SLASH: &str = "[/]";

/// The routes below one prefix.
pub trait RouteTable: Copy + 'static {
    const PREFIX: &'static str;
    /// Each path after the prefix, with its routes.
    const PATHS: &'static [(&'static str, &'static [Self])];

    fn spec(self) -> RouteSpec;

    /// The route of a request. `segments` are those after the prefix, and an empty last one is a trailing slash. The
    /// first path that matches decides, even if it lacks the method.
    fn find<'p>(method: &str, segments: &[&'p str]) -> Option<(Self, PathArguments<'p>)> {
        let (routes, arguments) =
            Self::PATHS.iter().find_map(|(path, routes)| Some((routes, bind(path, segments)?)))?;
        let route = routes.iter().find(|route| route.spec().methods.contains(&method))?;
        Some((*route, arguments))
    }

    fn all() -> impl Iterator<Item = Self> {
        Self::PATHS.iter().flat_map(|(_, routes)| routes.iter().copied())
    }
}

#[derive(Debug, Clone, Copy)]
pub struct RouteSpec {
    pub methods: &'static [&'static str],
    /// After the prefix. A segment in braces is a parameter.
    pub path: &'static str,
    /// The lowest role that may call it. `None` if it needs no key.
    pub role: Option<Role>,
    pub audit: Audit,
    pub relay: Relay,
}

/// Whether the changes that a request makes are entries of the audit trail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    Audited,
    /// It changes nothing, or only runs code.
    Unaudited,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relay {
    /// A node that cannot build or encrypt passes it to a peer.
    Relayed,
    Local,
}

/// The parameters of a path. A name is never empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathArguments<'p> {
    /// The package of an action.
    pub package: Option<&'p str>,
    /// The last parameter, or `""` if the path has none.
    pub name: &'p str,
}

impl RouteSpec {
    /// The segments of the path with these `arguments`.
    pub fn segments<'p>(&self, arguments: PathArguments<'p>) -> impl Iterator<Item = &'p str> + use<'p> {
        let declared = self.path.trim_end_matches(OPTIONAL_SLASH).split('/').skip(1);
        declared.flat_map(move |segment| {
            let package = arguments.package.filter(|_| segment == ACTION);
            package.into_iter().chain([if segment.starts_with('{') { arguments.name } else { segment }])
        })
    }

    /// The path as OpenAPI writes it. That of an action has two forms.
    pub fn documented_paths(&self) -> Vec<String> {
        let path = self.path.trim_end_matches(OPTIONAL_SLASH);
        let mut paths = ["{actionName}", "{packageName}/{actionName}"].map(|name| path.replace(ACTION, name)).to_vec();
        paths.dedup();
        paths
    }

    pub fn allows_trailing_slash(&self) -> bool {
        self.path.ends_with(OPTIONAL_SLASH)
    }
}

fn bind<'p>(path: &str, segments: &[&'p str]) -> Option<PathArguments<'p>> {
    let (path, mut rest) = match path.strip_suffix(OPTIONAL_SLASH) {
        Some(path) => (path, segments.strip_suffix(&[""]).unwrap_or(segments)),
        None => (path, segments),
    };
    let mut arguments = PathArguments::default();
    for declared in path.split('/').skip(1) {
        if let (ACTION, [package, name]) = (declared, rest)
            && !package.is_empty()
        {
            (arguments.package, rest) = (Some(*package), std::slice::from_ref(name));
        }
        let (segment, after) = rest.split_first()?;
        if declared.starts_with('{') && !segment.is_empty() {
            arguments.name = segment;
        } else if declared != *segment {
            return None;
        }
        rest = after;
    }
    rest.is_empty().then_some(arguments)
}
