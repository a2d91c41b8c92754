//! The stock library sets: their pinned contents, their place in the runtimes directory, and their state.
//!
//! Source of the package selection: apache/openwhisk-runtime-nodejs `core/nodejsActionBase/package.json` and
//! apache/openwhisk-runtime-python `core/python312Action/requirements.txt`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use whisp_plan::stock::{NODE_PACKAGES, PYTHON_IMPORTS};

use crate::backend::interpreters::{Found, Language};

/// The manifest of an installed set. It is written before the set is moved into place.
pub(super) const RECEIPT: &str = "installed.json";

const NODE_PINS: [(&str, &str); 2] = [
    ("package.json", include_str!("../../../../libraries/nodejs/package.json")),
    ("package-lock.json", include_str!("../../../../libraries/nodejs/package-lock.json")),
];
const PYTHON_PINS: [(&str, &str); 2] = [
    ("requirements.txt", include_str!("../../../../libraries/python/requirements.txt")),
    ("optional.txt", include_str!("../../../../libraries/python/optional.txt")),
];

/// The packages that OpenWhisk's image installs by name. Their dependencies are installed too.
const PYTHON_PACKAGES: [&str; 13] = [
    "beautifulsoup4",
    "httplib2",
    "kafka-python",
    "lxml",
    "netifaces",
    "python-dateutil",
    "requests",
    "scrapy",
    "setuptools",
    "simplejson",
    "six",
    "twisted",
    "virtualenv",
];

/// The stock libraries of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Libraries {
    /// The directory on the host that holds the packages, or would.
    pub directory: Option<PathBuf>,
    pub state: LibraryState,
    /// Installed versions by package name, without dependencies.
    pub packages: BTreeMap<String, String>,
    /// Optional packages that could not be built on this machine.
    pub omitted: Vec<String>,
}

/// Whether a set needs `whisp runtimes install`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LibraryState {
    Missing,
    /// Installed from the pins of another Whisp release. Actions still use it.
    Outdated,
    Installed,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    fingerprint: String,
    packages: BTreeMap<String, String>,
}

/// One set. All Node.js versions share one, because it has no native code; each Python ABI has its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Set {
    pub language: Language,
    /// Its directory in the runtimes directory.
    pub name: String,
}

impl Set {
    pub fn of(found: &Found) -> Self {
        let language = found.interpreter.language;
        let name = match language {
            Language::Node => "nodejs".to_owned(),
            Language::Python => format!("python{}", found.version),
        };
        Self { language, name }
    }

    /// File names and contents for the package manager.
    pub fn pins(&self) -> [(&'static str, &'static str); 2] {
        match self.language {
            Language::Node => NODE_PINS,
            Language::Python => PYTHON_PINS,
        }
    }

    /// The subdirectory of a set that holds its packages.
    pub fn packages_dir(&self) -> &'static str {
        match self.language {
            Language::Node => "node_modules",
            Language::Python => "site-packages",
        }
    }

    /// The directory that interpreters search, given the runtimes directory `root`.
    pub fn import_path(&self, root: &Path) -> PathBuf {
        root.join(&self.name).join(self.packages_dir())
    }

    /// Comma-separated names whose failed import suggests installing the set.
    pub fn import_names(&self) -> String {
        match self.language {
            Language::Node => NODE_PACKAGES.join(","),
            Language::Python => PYTHON_IMPORTS.to_owned(),
        }
    }

    /// What is installed in the runtimes directory `root`.
    pub fn state(&self, root: Option<&Path>) -> Libraries {
        let directory = root.map(|root| self.import_path(root));
        let read = |root: &Path| serde_json::from_slice(&fs::read(root.join(&self.name).join(RECEIPT)).ok()?).ok();
        let receipt = root.filter(|root| self.import_path(root).is_dir()).and_then(read);
        let Some(Receipt { fingerprint, packages }) = receipt else {
            return Libraries {
                directory,
                state: LibraryState::Missing,
                packages: BTreeMap::new(),
                omitted: Vec::new(),
            };
        };
        let state = if fingerprint == self.fingerprint() { LibraryState::Installed } else { LibraryState::Outdated };
        let omitted = self.packages().iter().filter(|name| !packages.contains_key(**name));
        Libraries { directory, state, omitted: omitted.map(|name| (*name).to_owned()).collect(), packages }
    }

    /// Describes the packages that were just installed in the set directory `staged`.
    pub fn receipt(&self, staged: &Path) -> Receipt {
        let directory = staged.join(self.packages_dir());
        let version = |name: &str| match self.language {
            Language::Node => npm_version(&directory, name),
            Language::Python => wheel_version(&directory, name),
        };
        let packages = self.packages().iter().filter_map(|name| Some(((*name).to_owned(), version(name)?)));
        Receipt { fingerprint: self.fingerprint(), packages: packages.collect() }
    }

    fn packages(&self) -> &'static [&'static str] {
        match self.language {
            Language::Node => &NODE_PACKAGES,
            Language::Python => &PYTHON_PACKAGES,
        }
    }

    fn fingerprint(&self) -> String {
        let mut hash = Sha256::new_with_prefix(std::env::consts::ARCH);
        self.pins().iter().for_each(|(_, content)| hash.update(content));
        hex::encode(hash.finalize())
    }
}

/// The top-level names of the pinned Node.js set, and of the one in the runtimes directory `root`, which may be outdated.
pub(super) fn node_packages(root: &Path) -> BTreeSet<OsString> {
    let lock: serde_json::Value = serde_json::from_str(NODE_PINS[1].1).unwrap_or_default();
    let paths = lock["packages"].as_object().into_iter().flat_map(|packages| packages.keys());
    let pinned = paths.filter_map(|path| path.split('/').nth(1)).chain([".bin"]).map(OsString::from);
    let installed = root.join("nodejs/node_modules").read_dir().into_iter().flatten().flatten();
    pinned.chain(installed.map(|entry| entry.file_name())).collect()
}

fn npm_version(node_modules: &Path, name: &str) -> Option<String> {
    let manifest = fs::read(node_modules.join(name).join("package.json")).ok()?;
    Some(serde_json::from_slice::<serde_json::Value>(&manifest).ok()?["version"].as_str()?.to_owned())
}

/// Reads the version from the name of the directory `NAME-VERSION.dist-info`.
fn wheel_version(site_packages: &Path, name: &str) -> Option<String> {
    let prefix = format!("{}-", name.replace('-', "_"));
    site_packages.read_dir().ok()?.flatten().find_map(|entry| {
        let entry = entry.file_name().to_str()?.to_ascii_lowercase();
        Some(entry.strip_prefix(&prefix)?.strip_suffix(".dist-info")?.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_package_is_pinned_and_no_registry_is_named() {
        let lock: serde_json::Value = serde_json::from_str(NODE_PINS[1].1).unwrap();
        let manifest: serde_json::Value = serde_json::from_str(NODE_PINS[0].1).unwrap();
        assert_eq!(manifest["dependencies"].as_object().unwrap().keys().collect::<Vec<_>>(), NODE_PACKAGES);
        assert_eq!(lock["packages"][""]["dependencies"], manifest["dependencies"]);
        for (path, package) in lock["packages"].as_object().unwrap().iter().filter(|(path, _)| !path.is_empty()) {
            assert!(package["integrity"].is_string() && package["resolved"].is_null(), "{path}");
            assert!(package["hasInstallScript"].is_null(), "{path} needs a script, and scripts are disabled");
        }

        let lines = PYTHON_PINS.iter().flat_map(|(_, content)| content.lines());
        let pins = lines.filter(|line| !line.is_empty() && !line.starts_with(['#', ' ']));
        let names: Vec<_> = pins.map(|line| line.split_once("==").unwrap_or_else(|| panic!("{line}")).0).collect();
        assert!(PYTHON_PACKAGES.iter().all(|name| names.contains(name)), "{names:?}");
    }

    #[test]
    fn node_packages_are_the_pinned_ones_and_those_of_an_outdated_set() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("nodejs/node_modules/dropped")).unwrap();
        let names = node_packages(root.path());
        for name in ["openwhisk", "needle", "@node-redis", "dropped"] {
            assert!(names.contains(&OsString::from(name)), "{name}: {names:?}");
        }
    }

    #[test]
    fn a_set_from_other_pins_is_outdated() {
        let root = tempfile::tempdir().unwrap();
        let set = Set { language: Language::Python, name: "python3.11".to_owned() };
        let (directory, state) = (root.path().join("python3.11"), || set.state(Some(root.path())));
        fs::create_dir_all(directory.join("site-packages/Kafka_Python-2.0.2.dist-info")).unwrap();
        assert_eq!(state().state, LibraryState::Missing);

        let mut receipt = set.receipt(&directory);
        fs::write(directory.join(RECEIPT), serde_json::to_vec(&receipt).unwrap()).unwrap();
        assert_eq!(state().state, LibraryState::Installed);
        assert_eq!(state().packages, BTreeMap::from([("kafka-python".to_owned(), "2.0.2".to_owned())]));
        assert_eq!(state().omitted.len(), PYTHON_PACKAGES.len() - 1);

        receipt.fingerprint = "other".to_owned();
        fs::write(directory.join(RECEIPT), serde_json::to_vec(&receipt).unwrap()).unwrap();
        assert_eq!(state().state, LibraryState::Outdated);
    }
}
