//! The copies of `package.json` in an upload.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};

use serde_json::value::{RawValue, to_raw_value};
use whisp_plan::{FileTree, javascript};

use super::packages::{Installation, MANIFEST, Package, Packages};
use crate::findings::Findings;

/// What Node.js and esbuild read.
const RESOLUTION_KEYS: [&str; 6] = ["name", "type", "main", "exports", "imports", "sideEffects"];
/// The hook that changes installed packages. It needs only the directory `patches`.
const PATCHING: &str = "patch-package";

/// The members of a manifest as they are written, because the order of conditions matters.
#[derive(Default)]
pub(super) struct ManifestText(BTreeMap<String, Box<RawValue>>);

impl ManifestText {
    fn read(package: &Package) -> Self {
        let text = FileTree::folder(&package.dir).read(MANIFEST).unwrap_or_else(|| package.manifest.to_string());
        Self(serde_json::from_str(&text).unwrap_or_default())
    }

    /// Without the dependencies, so that nothing is installed, and their changes redeploy nothing.
    pub fn for_resolution(package: &Package) -> Self {
        let mut manifest = Self::read(package);
        manifest.0.retain(|key, _| RESOLUTION_KEYS.contains(&key.as_str()));
        manifest
    }

    /// Without the scripts, because the upload lacks the files that they need.
    pub fn for_installation(package: &Package) -> Self {
        let mut manifest = Self::read(package);
        manifest.0.remove("scripts");
        if patches(package) {
            manifest.set("scripts", &serde_json::json!({ "postinstall": PATCHING }));
        }
        manifest
    }

    pub fn set(&mut self, key: &str, value: &serde_json::Value) {
        self.0.extend(to_raw_value(value).ok().map(|value| (key.to_owned(), value)));
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(&self.0).unwrap_or_default() + "\n"
    }
}

fn patches(package: &Package) -> bool {
    package.manifest["scripts"]["postinstall"].as_str().is_some_and(|script| script.contains(PATCHING))
}

/// The packages whose manifests `installation` needs, by directory: its top, the `used` ones, and all the project's
/// packages that those depend on. Adds the other files that it reads to `findings`.
pub(super) fn installed_packages(
    installation: &Installation,
    used: impl Iterator<Item = Rc<Package>>,
    packages: &mut Packages,
    findings: &mut Findings,
) -> Result<BTreeMap<PathBuf, Rc<Package>>, String> {
    let top = &installation.top;
    let tree = FileTree::folder(&top.dir);
    for name in javascript::installation_files(&tree) {
        findings.add_all(&top.dir.join(name), None)?;
    }
    let needs_all = javascript::needs_all_members(&tree);
    let is_member = |package: &Rc<Package>| installation.members.values().any(|member| member.dir == package.dir);
    let mut waiting: Vec<Rc<Package>> = used.filter(is_member).chain([Rc::clone(top)]).collect();
    waiting.extend(installation.members.values().filter(|_| needs_all).cloned());
    let mut found = BTreeMap::new();
    while let Some(package) = waiting.pop() {
        if found.insert(package.dir.clone(), Rc::clone(&package)).is_some() {
            continue;
        }
        add_settings(&package, findings)?;
        for (name, range) in package.all_dependencies() {
            match package.local_path(range) {
                Some(archive) if archive.is_file() => _ = findings.add(&archive, None)?,
                Some(directory) => waiting.extend(packages.at(&directory)?),
                None => waiting.extend(installation.member(name, range).cloned()),
            }
        }
    }
    Ok(found)
}

fn add_settings(package: &Package, findings: &mut Findings) -> Result<(), String> {
    let has_prisma = package.all_dependencies().any(|(name, _)| name == "prisma");
    let schemas = ["prisma/schema.prisma", "prisma/schema", "prisma.config.ts"].into_iter().filter(|_| has_prisma);
    let paths = schemas.chain([".npmrc"]).map(|name| package.dir.join(name));
    paths.filter(|path| Path::exists(path)).try_for_each(|path| findings.add_all(&path, None))
}
