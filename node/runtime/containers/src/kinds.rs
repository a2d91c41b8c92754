//! The kinds that can be used here: those of the runtimes manifest that the back end can run.

pub(crate) mod buildable;
pub mod labels;

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use protocol::entity::exec::{self, KindRules};
use serde::Serialize;
use whisp_images::Reference;

use crate::manifest::{Manifest, Runtime};

/// The kind of the actions that are compiled into the binary. Every node runs it, and no request can select it.
pub const BUILTIN: &str = "whisp:builtin";

/// A kind as `GET /` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Kind {
    pub kind: String,
    /// The image that upstream would run it in.
    pub image: String,
    pub deprecated: bool,
    pub default: bool,
    pub attached: bool,
    pub require_main: bool,
}

impl From<&Runtime> for Kind {
    fn from(runtime: &Runtime) -> Self {
        Self {
            kind: runtime.kind.clone(),
            image: runtime.image.pull_name(),
            deprecated: runtime.deprecated,
            default: runtime.default,
            attached: runtime.is_attached,
            require_main: runtime.require_main,
        }
    }
}

/// The kinds of this node, by family.
#[derive(Debug, Clone)]
pub struct Kinds {
    accepted: BTreeMap<String, Vec<Kind>>,
    /// Without the downloadable kinds that are older than the default. Deployment tools replace an unlisted old kind
    /// with the default, which works offline and has the stock libraries.
    listed: BTreeMap<String, Vec<Kind>>,
    /// Family and index of each kind and each `family:default` alias.
    positions: HashMap<String, (String, usize)>,
    any_deprecated: bool,
    /// Kinds whose containers run only executables.
    executables_only: Vec<String>,
    /// The node pulls images itself, so it checks references by the rules of its own client.
    pulls_images: bool,
    /// What these kinds were selected from.
    manifest: Arc<Manifest>,
    offered: Vec<String>,
    buildable: Vec<&'static str>,
    /// The usual result of [`Self::including`], if it differs from these kinds.
    without_peers: Option<Box<Self>>,
}

impl Kinds {
    /// Selects the manifest's kinds that are `offered` by the back end or deprecated. With the built-in manifest,
    /// unlisted offered kinds are added with their family's settings. A family's default is the manifest's if
    /// available, otherwise the newest usable version.
    pub fn new(manifest: &Manifest, offered: &[String]) -> Self {
        Self::select(Arc::new(manifest.clone()), offered.to_vec(), |_| None)
    }

    /// These kinds, those of `others` and those that this node builds, as far as the manifest allows them. A family
    /// keeps its default, if it has one.
    pub fn including<'a>(&self, others: impl IntoIterator<Item = &'a str>) -> Cow<'_, Self> {
        let is_new =
            |kind: &&str| self.offered.iter().all(|offered| offered != kind) && labels::requirement(kind).is_none();
        let mut offered: Vec<String> = others.into_iter().filter(is_new).map(str::to_owned).collect();
        if offered.is_empty() {
            return Cow::Borrowed(self.without_peers.as_deref().unwrap_or(self));
        }
        offered.extend(self.offered.iter().cloned());
        let default = |family: &str| self.resolve(&format!("{family}:default"));
        Cow::Owned(self.reselect(offered, default).plus_buildable())
    }

    /// As [`Self::select`], with the settings of these kinds.
    fn reselect(&self, offered: Vec<String>, default: impl Fn(&str) -> Option<String>) -> Self {
        Self {
            executables_only: self.executables_only.clone(),
            pulls_images: self.pulls_images,
            buildable: self.buildable.clone(),
            ..Self::select(Arc::clone(&self.manifest), offered, default)
        }
    }

    /// As [`Kinds::new`]. `default` overrides the default kind of a family.
    fn select(manifest: Arc<Manifest>, offered: Vec<String>, default: impl Fn(&str) -> Option<String>) -> Self {
        let mut families: BTreeMap<String, Vec<Kind>> = BTreeMap::new();
        for (family, runtimes) in &manifest.runtimes {
            let usable = |runtime: &&Runtime| runtime.deprecated || offered.contains(&runtime.kind);
            let kinds: Vec<Kind> = runtimes.iter().filter(usable).map(Kind::from).collect();
            if !kinds.is_empty() {
                families.insert(family.clone(), kinds);
            }
        }
        let is_known = |kind: &String| manifest.runtimes.values().flatten().any(|runtime| runtime.kind == *kind);
        for kind in offered.iter().filter(|kind| !manifest.is_own && !is_known(kind)) {
            let Some((family, version)) = kind.split_once(':') else { continue };
            let relatives = manifest.runtimes.get(family).map_or(&[][..], Vec::as_slice);
            let kinds = families.entry(family.to_owned()).or_default();
            if kinds.iter().all(|known| known.kind != *kind) {
                kinds.push(Kind {
                    kind: kind.clone(),
                    image: format!("openwhisk/action-{family}-v{version}:nightly"),
                    deprecated: false,
                    default: false,
                    attached: true,
                    require_main: relatives.iter().any(|runtime| runtime.require_main),
                });
            }
        }
        let mut positions = HashMap::new();
        for (family, kinds) in &mut families {
            kinds.sort_by_key(|kind| version(&kind.kind));
            if let Some(default) = default(family) {
                kinds.iter_mut().for_each(|kind| kind.default = kind.kind == default);
            }
            if !kinds.iter().any(|kind| kind.default) {
                let usable = kinds.iter_mut().filter(|kind| !kind.deprecated);
                let newest = usable.min_by_key(|kind| Reverse(version(&kind.kind)));
                newest.into_iter().for_each(|kind| kind.default = true);
            }
            for (index, kind) in kinds.iter().enumerate() {
                positions.insert(kind.kind.clone(), (family.clone(), index));
                if kind.default {
                    positions.insert(format!("{family}:default"), (family.clone(), index));
                }
            }
        }
        let any_deprecated = families.values().flatten().any(|kind| kind.deprecated);
        Self {
            any_deprecated,
            listed: families.clone(),
            accepted: families,
            positions,
            executables_only: Vec::new(),
            pulls_images: false,
            manifest,
            offered,
            buildable: Vec::new(),
            without_peers: None,
        }
    }

    /// Marks `kinds` as accepting only executables, because the back end has no compiler for them.
    pub fn with_executables_only(self, kinds: Vec<String>) -> Self {
        Self { executables_only: kinds, ..self }
    }

    /// Says whether the node pulls images itself. An invalid reference is then refused with its cause.
    pub fn with_image_pulls(self, pulls_images: bool) -> Self {
        Self { pulls_images, ..self }
    }

    /// Whether actions of `kind` must come as executables.
    pub fn needs_executable(&self, kind: &str) -> bool {
        self.executables_only.iter().any(|other| other == kind) && !self.buildable.contains(&kind)
    }

    /// By family, for `GET /`.
    pub fn families(&self) -> &BTreeMap<String, Vec<Kind>> {
        &self.listed
    }

    /// Filters `offered` to the kinds that actions may use. `blackbox` needs no manifest entry.
    pub fn usable(&self, offered: Vec<String>) -> Vec<String> {
        let is_usable = |kind: &String| kind == "blackbox" || self.find(kind).is_some_and(|kind| !kind.deprecated);
        offered.into_iter().filter(is_usable).collect()
    }

    /// Whether actions of `kind` may only be read and deleted. False for unknown kinds.
    pub fn is_deprecated(&self, kind: &str) -> bool {
        self.any_deprecated && self.find(kind).is_some_and(|kind| kind.deprecated)
    }

    /// The kind that `kind` stands for here, such as `nodejs:20` for `nodejs:default`; `None` if it cannot be used.
    pub fn resolve(&self, kind: &str) -> Option<String> {
        self.find(kind).map(|entry| entry.kind.clone())
    }

    fn find(&self, kind: &str) -> Option<&Kind> {
        let (family, index) = self.positions.get(kind)?;
        self.accepted.get(family)?.get(*index)
    }
}

/// `python:3.11` is newer than `python:3.9`.
fn version(kind: &str) -> Vec<u32> {
    let version = kind.split_once(':').map_or("", |(_, version)| version);
    version.split('.').map(|part| part.parse().unwrap_or(0)).collect()
}

impl exec::Kinds for Kinds {
    fn rules(&self, kind: &str) -> Option<KindRules> {
        let entry = self.find(kind)?;
        Some(KindRules { kind: entry.kind.clone(), attached: entry.attached, require_main: entry.require_main })
    }

    fn names(&self) -> Vec<&str> {
        self.accepted.values().flatten().map(|kind| kind.kind.as_str()).collect()
    }

    fn image(&self, text: &str) -> Option<Result<String, String>> {
        let check = || text.parse::<Reference>().map(|_| text.to_owned()).map_err(|cause| cause.to_string());
        // OpenWhisk's rules drop a digest, and the action would run whichever image has the tag.
        (self.pulls_images || text.contains('@')).then(check)
    }
}

#[cfg(test)]
mod tests {
    use exec::Kinds as _;

    use super::*;

    fn kinds(offered: &[&str]) -> Kinds {
        let offered: Vec<String> = offered.iter().map(|kind| (*kind).to_owned()).collect();
        Kinds::new(&Manifest::upstream(), &offered)
    }

    #[test]
    fn the_default_is_upstreams_if_it_is_offered() {
        let kinds = kinds(&["nodejs:18", "nodejs:20", "nodejs:22", "python:3.10", "python:3.11", "blackbox"]);
        assert_eq!(kinds.rules("nodejs:default").unwrap().kind, "nodejs:20");
        assert_eq!(kinds.rules("python:default").unwrap().kind, "python:3.10");
        assert_eq!(kinds.names(), ["nodejs:18", "nodejs:20", "nodejs:22", "python:3.10", "python:3.11"]);
        assert_eq!(kinds.rules("go:default"), None);
        assert_eq!(kinds.rules("nodejs"), None);
    }

    #[test]
    fn else_it_is_the_newest_that_is_there() {
        let kinds = kinds(&["python:3.9", "python:3.13", "python:3.12"]);
        assert_eq!(kinds.rules("python:default").unwrap().kind, "python:3.13");
        assert_eq!(kinds.families()["python"].iter().filter(|kind| kind.default).count(), 1);
    }

    #[test]
    fn the_kinds_of_peers_are_added_without_changing_a_default() {
        let own = kinds(&["nodejs:22", "go:1.20"]).with_executables_only(vec!["go:1.20".to_owned()]);
        assert!(matches!(own.including(["nodejs:22"]), Cow::Borrowed(_)));
        let all = own.including(["nodejs:20", "nodejs:24", "python:3.12", "blackbox"]);
        assert_eq!(all.names(), ["go:1.20", "nodejs:20", "nodejs:22", "nodejs:24", "python:3.12"]);
        assert_eq!(all.resolve("nodejs:default").as_deref(), Some("nodejs:22"));
        assert_eq!(all.families()["nodejs"].iter().filter(|kind| kind.default).count(), 1);
        assert_eq!(all.resolve("python:default").as_deref(), Some("python:3.12"));
        assert!(all.needs_executable("go:1.20"));
    }

    #[test]
    fn a_kind_as_shown() {
        let kinds = kinds(&["nodejs:20", "java:8", "java:17"]);
        assert_eq!(
            serde_json::to_string(&kinds.families()["nodejs"]).unwrap(),
            r#"[{"kind":"nodejs:20","image":"openwhisk/action-nodejs-v20:nightly","deprecated":false,"default":true,"attached":true,"requireMain":false}]"#
        );
        assert!(kinds.rules("java:17").unwrap().require_main, "as others of its family");
    }

    #[test]
    fn deprecated_kinds_are_known_wherever_they_would_run_and_never_the_default_by_age() {
        let manifest = Manifest::parse(
            r#"{"runtimes":{"a":[{"kind":"a:1","default":true,"image":{"name":"i"}},
                {"kind":"a:3","deprecated":true,"image":{"name":"i"}},{"kind":"a:2","image":{"name":"i"}}]}}"#,
        )
        .unwrap();
        let kinds = Kinds::new(&manifest, &["a:2".to_owned()]);
        assert_eq!(kinds.rules("a:default").unwrap().kind, "a:2");
        assert!(kinds.is_deprecated("a:3") && !kinds.is_deprecated("a:2") && !kinds.is_deprecated("gone:1"));
        assert_eq!(kinds.names(), ["a:2", "a:3"]);
        let offered = ["a:2", "a:3", "b:1", "blackbox"].map(str::to_owned);
        assert_eq!(kinds.usable(offered.to_vec()), ["a:2", "blackbox"]);
        let none = Kinds::new(&manifest, &[]);
        assert_eq!((none.names(), none.resolve("a:default")), (vec!["a:3"], None), "what is deprecated is no default");
    }

    #[test]
    fn an_own_manifest_has_the_only_kinds() {
        let json = r#"{"runtimes":{"js":[{"kind":"nodejs:18","image":{"name":"i"}},
            {"kind":"nodejs:22","default":true,"image":{"name":"i"}},{"kind":"plain","image":{"name":"i"}}]}}"#;
        let offered = ["nodejs:18", "nodejs:20", "plain", "python:3.11"].map(str::to_owned);
        let own = Manifest { is_own: true, ..Manifest::parse(json).unwrap() };
        let kinds = Kinds::new(&own, &offered);
        assert_eq!(kinds.names(), ["plain", "nodejs:18"]);
        assert_eq!(kinds.resolve("js:default").as_deref(), Some("nodejs:18"), "a family may have any name");
        assert_eq!((kinds.resolve("nodejs:default"), kinds.resolve("python:3.11")), (None, None));
        let others = Kinds::new(&Manifest::parse(json).unwrap(), &offered);
        assert_eq!(others.resolve("python:default").as_deref(), Some("python:3.11"));
    }
}
