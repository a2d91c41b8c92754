//! The kinds that a node accepts because it builds, although no interpreter or image of the cluster runs them.

use protocol::toolchain::Tool;
use whisp_public_api::languages::{self, Preparation};

use super::{Kind, Kinds, version};
use crate::built::interpreter_of;

/// The kinds of the language of `tool`.
pub(crate) fn kinds_of(tool: Tool) -> &'static [&'static str] {
    languages::facts(tool).language.as_ref().map_or(&[], |language| language.kinds)
}

impl Kinds {
    pub(crate) fn with_buildable(mut self, can_download: impl Fn(Tool) -> bool) -> Self {
        let buildable = languages::all()
            .filter(|(tool, language)| language.preparation == Preparation::Compiled || can_download(*tool));
        self.buildable = buildable.flat_map(|(_, language)| language.kinds).copied().collect();
        self.without_peers = Some(Box::new(self.plus_buildable()));
        self
    }

    /// Whether source code of `kind` runs only after a build on this node.
    pub fn is_built(&self, kind: &str) -> bool {
        let has = |kinds: &[String]| kinds.iter().any(|other| other == kind);
        self.buildable.contains(&kind) && (!has(&self.offered) || has(&self.executables_only))
    }

    /// The default kind of each compiled language that only a build runs here.
    pub fn compiled_defaults(&self) -> Vec<String> {
        let kinds = self.plus_buildable();
        let compiled = languages::all().filter(|(_, language)| language.preparation == Preparation::Compiled);
        let defaults = compiled.filter_map(|(_, language)| kinds.resolve(language.default_kind));
        defaults.filter(|kind| self.buildable.contains(&kind.as_str()) && !self.offered.contains(kind)).collect()
    }

    /// Whether this node builds code, but runs no images.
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
