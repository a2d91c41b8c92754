//! The kinds that a node accepts because it builds, although no interpreter or image of the cluster runs them.

use protocol::toolchain::Tool;

use super::{Kind, Kinds, version};
use crate::built::interpreter_of;

/// They are accepted even without their toolchain, so that the build can say what to install.
const COMPILED: [&[&str]; 5] = [
    &GO_KINDS,
    &["java:8", "java:11", "java:17", "java:21", "java:25"],
    &PHP_KINDS,
    &RUBY_KINDS,
    &["swift:5.3", "swift:5.7"],
];
pub(crate) const GO_KINDS: [&str; 7] = ["go:1.20", "go:1.21", "go:1.22", "go:1.23", "go:1.24", "go:1.25", "go:1.26"];
const PHP_KINDS: [&str; 4] = ["php:8.1", "php:8.2", "php:8.3", "php:8.4"];
const RUBY_KINDS: [&str; 8] =
    ["ruby:2.5", "ruby:2.6", "ruby:2.7", "ruby:3.0", "ruby:3.1", "ruby:3.2", "ruby:3.3", "ruby:3.4"];
/// The first of a family is its default in a cluster without any interpreter for it.
const DOWNLOADED: [(Tool, &[&str]); 2] = [
    (Tool::NodeJs, &["nodejs:24", "nodejs:18", "nodejs:20", "nodejs:22", "nodejs:26"]),
    (Tool::Python, &["python:3.13", "python:3.9", "python:3.10", "python:3.11", "python:3.12", "python:3.14"]),
];

impl Kinds {
    pub(crate) fn with_buildable(mut self, can_download: impl Fn(Tool) -> bool) -> Self {
        let downloaded = DOWNLOADED.into_iter().filter(|(tool, _)| can_download(*tool)).flat_map(|(_, kinds)| kinds);
        self.buildable = COMPILED.into_iter().flatten().chain(downloaded).copied().collect();
        self.without_peers = Some(Box::new(self.plus_buildable()));
        self
    }

    /// Whether source code of `kind` runs only after a build on this node.
    #[doc(hidden)]
    pub fn is_built(&self, kind: &str) -> bool {
        let has = |kinds: &[String]| kinds.iter().any(|other| other == kind);
        self.buildable.contains(&kind) && (!has(&self.offered) || has(&self.executables_only))
    }

    /// Whether nodes below feature level 5 do not know that `kind` is built. They take a peer's offer of it for an image.
    #[doc(hidden)]
    pub fn is_built_since_level_5(kind: &str) -> bool {
        [&GO_KINDS[1..], &PHP_KINDS[1..], &RUBY_KINDS[1..]].iter().any(|kinds| kinds.contains(&kind))
    }

    /// Whether this node builds code, but runs no images.
    #[doc(hidden)]
    pub fn builds_without_images(&self) -> bool {
        !self.buildable.is_empty() && !self.pulls_images
    }

    /// These kinds and the buildable ones. A family keeps its default.
    pub(super) fn plus_buildable(&self) -> Self {
        let added = self.buildable.iter().filter(|kind| self.is_built(kind));
        let all = self.offered.iter().cloned().chain(added.map(|kind| (*kind).to_owned())).collect();
        let default = |family: &str| {
            let first = self.buildable.iter().find(|kind| kind.split(':').next() == Some(family));
            let first = first.filter(|_| !self.manifest.is_own).map(|kind| (*kind).to_owned());
            self.resolve(&format!("{family}:default")).or(first)
        };
        let mut kinds = Self { offered: self.offered.clone(), ..self.reselect(all, default) };
        for kind in kinds.accepted.values_mut().flatten().filter(|kind| self.is_built(&kind.kind)) {
            // The build finds the class of a Java source file.
            kind.require_main &= self.manifest.is_own;
        }
        kinds.listed = kinds.accepted.clone();
        for family in kinds.listed.values_mut() {
            let default = family.iter().find(|kind| kind.default).map(|kind| version(&kind.kind));
            family.retain(|kind| !self.is_download(kind) || Some(version(&kind.kind)) >= default);
        }
        kinds
    }

    fn is_download(&self, kind: &Kind) -> bool {
        !kind.deprecated && interpreter_of(&kind.kind).is_some() && self.is_built(&kind.kind)
    }
}

#[cfg(test)]
mod tests {
    use protocol::entity::exec::Kinds as _;

    use super::*;
    use crate::manifest::Manifest;

    fn node(downloads: bool) -> Kinds {
        let offered = ["nodejs:22", "go:1.20", "rust:1.34"].map(str::to_owned);
        let kinds = Kinds::new(&Manifest::upstream(), &offered).with_executables_only(offered[1..].to_vec());
        kinds.with_buildable(|_| downloads)
    }

    #[test]
    fn downloads_add_kinds_but_never_replace_a_default() {
        let own = node(true);
        let all = own.including(["built", "built/php"]);
        assert_eq!(all.resolve("nodejs:default").as_deref(), Some("nodejs:22"));
        assert_eq!(all.resolve("python:default").as_deref(), Some("python:3.13"));
        assert_eq!(own.including(["python:3.9"]).resolve("python:default").as_deref(), Some("python:3.9"));
        assert!(all.is_built("nodejs:24") && !all.is_built("nodejs:22"));
        let listed: Vec<&str> = all.families()["nodejs"].iter().map(|kind| kind.kind.as_str()).collect();
        assert_eq!(listed, ["nodejs:22", "nodejs:24", "nodejs:26"]);
        assert!(all.resolve("nodejs:18").is_some() && own.resolve("nodejs:24").is_none());
        assert_eq!(node(false).including([]).resolve("nodejs:24"), None);
    }

    #[test]
    fn source_is_compiled_unless_a_peer_has_the_image() {
        let own = node(false);
        let (alone, with_docker) = (own.including([]), own.including(["java:8", "go:1.20"]));
        assert!(alone.is_built("java:8") && !alone.rules("java:default").unwrap().require_main);
        assert!(!with_docker.is_built("java:8") && with_docker.rules("java:default").unwrap().require_main);
        assert!(with_docker.is_built("go:1.20"), "this node would receive calls for source that it cannot run");
        assert!(alone.needs_executable("rust:1.34") && !alone.needs_executable("go:1.20"));
    }
}
