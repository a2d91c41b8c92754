//! The packages and workspaces of a JavaScript project.

use std::{
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
    rc::Rc,
};

use serde_json::Value;
use whisp_plan::{FileTree, javascript};

use crate::{OutsideMember, paths};

pub(super) const MANIFEST: &str = "package.json";
pub(super) const PRODUCTION: [&str; 3] = ["dependencies", "optionalDependencies", "peerDependencies"];
pub(super) const DEVELOPMENT: &str = "devDependencies";

pub(super) struct Package {
    pub dir: PathBuf,
    pub manifest: Value,
}

/// What one run of a package manager installs: a workspace, or a package that is in none.
pub(super) struct Installation {
    pub top: Rc<Package>,
    /// By name.
    pub members: BTreeMap<String, Rc<Package>>,
}

/// Reads each package and workspace once.
#[derive(Default)]
pub(crate) struct Packages {
    by_directory: HashMap<PathBuf, Option<Rc<Package>>>,
    installations: HashMap<PathBuf, Rc<Installation>>,
}

impl Package {
    pub fn is_module(&self) -> bool {
        self.manifest["type"] == "module"
    }

    /// The names and ranges in `sections`.
    pub fn dependencies<'a>(&'a self, sections: &'a [&str]) -> impl Iterator<Item = (&'a str, &'a str)> {
        let listed = sections.iter().flat_map(|section| self.manifest[section].as_object()).flatten();
        listed.filter_map(|(name, range)| Some((name.as_str(), range.as_str()?)))
    }

    pub fn all_dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        self.dependencies(&PRODUCTION).chain(self.dependencies(&[DEVELOPMENT]))
    }

    /// The file or directory that a range such as `file:../shared` names.
    pub fn local_path(&self, range: &str) -> Option<PathBuf> {
        let prefixed = ["file:", "link:", "portal:"].iter().find_map(|prefix| range.strip_prefix(prefix));
        let path = prefixed.or(Some(range).filter(|range| range.starts_with("./") || range.starts_with("../")))?;
        Some(paths::join(&self.dir, path))
    }
}

impl Installation {
    /// The member that a dependency names. An alias such as `npm:other@1` names none.
    pub fn member(&self, name: &str, range: &str) -> Option<&Rc<Package>> {
        self.members.get(name).filter(|_| !range.starts_with("npm:"))
    }
}

impl Packages {
    pub(super) fn at(&mut self, dir: &Path) -> Result<Option<Rc<Package>>, String> {
        if let Some(known) = self.by_directory.get(dir) {
            return Ok(known.clone());
        }
        let manifest = javascript::manifest(&FileTree::folder(dir)).map_err(|refusal| in_directory(dir, &refusal))?;
        let package = manifest.map(|manifest| Rc::new(Package { dir: dir.to_owned(), manifest }));
        self.by_directory.insert(dir.to_owned(), package.clone());
        Ok(package)
    }

    /// The packages that enclose `dir`, the nearest first.
    pub(super) fn above(&mut self, dir: &Path) -> Result<Vec<Rc<Package>>, String> {
        paths::enclosing(dir).into_iter().filter_map(|dir| self.at(dir).transpose()).collect()
    }

    /// The workspace that `package` is a member of, or else its own installation.
    pub(super) fn installation_of(&mut self, package: &Package) -> Result<Rc<Installation>, String> {
        for dir in paths::enclosing(&package.dir).into_iter().skip(1) {
            let workspace = self.installation_at(dir)?;
            if workspace.members.values().any(|member| member.dir == package.dir) {
                return Ok(workspace);
            }
        }
        self.installation_at(&package.dir)
    }

    fn installation_at(&mut self, dir: &Path) -> Result<Rc<Installation>, String> {
        if let Some(known) = self.installations.get(dir) {
            return Ok(Rc::clone(known));
        }
        let listed =
            javascript::workspace_members(&FileTree::folder(dir)).map_err(|refusal| in_directory(dir, &refusal))?;
        let mut members = BTreeMap::new();
        for (name, member) in listed {
            members.extend(self.at(&paths::join(dir, &member))?.map(|package| (name, package)));
        }
        // pnpm's workspace needs no package at its top.
        let top = self.at(dir)?.unwrap_or_else(|| Rc::new(Package { dir: dir.to_owned(), manifest: Value::Null }));
        let installation = Rc::new(Installation { top, members });
        self.installations.insert(dir.to_owned(), Rc::clone(&installation));
        Ok(installation)
    }

    pub fn member_outside(&mut self, folder: &Path) -> Option<OutsideMember> {
        let package = self.at(folder).ok()??;
        let workspace = self.installation_of(&package).ok().filter(|it| it.top.dir != folder)?;
        let members =
            package.all_dependencies().filter_map(|(name, range)| Some((name, workspace.member(name, range)?)));
        let outside =
            members.filter(|(_, member)| !member.dir.starts_with(folder)).map(|(name, member)| OutsideMember {
                name: name.to_owned(),
                workspace: workspace.top.dir.clone(),
                is_private: member.manifest["private"] == true,
            });
        outside.max_by_key(|member| member.is_private)
    }
}

pub(super) fn in_directory(dir: &Path, refusal: &whisp_plan::PlanRefusal) -> String {
    format!("in {}, {refusal}", dir.display())
}

/// `@scope/name/file` as `@scope/name` and `./file`. The subpath of the package itself is `.`.
pub(super) fn split_specifier(specifier: &str) -> (&str, String) {
    let slash = specifier.match_indices('/').nth(usize::from(specifier.starts_with('@')));
    let (name, rest) = specifier.split_at(slash.map_or(specifier.len(), |(end, _)| end));
    (name, format!(".{rest}"))
}
