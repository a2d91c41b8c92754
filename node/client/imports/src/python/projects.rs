//! The directories that list a Python project's packages.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    rc::Rc,
};

use whisp_plan::{
    FileTree,
    python::{self, ListedPackages},
};

use crate::{OutsideMember, paths};

/// What one run of an installer reads: a workspace, or a project that is in none.
pub(super) struct Installation {
    pub dir: PathBuf,
    /// The paths in `listed` are relative to it.
    pub top: PathBuf,
    pub listed: ListedPackages,
}

/// Reads each project once.
#[derive(Default)]
pub(crate) struct Projects(HashMap<PathBuf, Option<Rc<Installation>>>);

impl Installation {
    /// The directories of the members of its workspace.
    pub fn members(&self) -> impl Iterator<Item = PathBuf> {
        self.listed.members.values().map(|dir| paths::join(&self.top, dir))
    }

    /// Whether this workspace installs for `inner`, which is below it. A list that is not a member's stands alone only if it
    /// names packages, and no member among them.
    fn includes(&self, inner: &Self) -> bool {
        let (names, members) = (&inner.listed.names, &self.listed.members);
        let is_inside_member = self.members().any(|member| inner.dir.starts_with(member));
        self.members().any(|member| member == inner.dir)
            || names.is_empty() && is_inside_member
            || names.iter().any(|name| members.contains_key(name) && inner.listed.members.is_empty())
    }
}

impl Projects {
    fn at(&mut self, dir: &Path) -> Result<Option<Rc<Installation>>, String> {
        if let Some(known) = self.0.get(dir) {
            return Ok(known.clone());
        }
        let top = paths::enclosing(dir).pop().unwrap_or(dir).to_owned();
        let listed = python::listed_packages(&FileTree::folder(&top), &paths::relative(&top, dir));
        let listed = listed.map_err(|refusal| format!("in {}, {refusal}", top.display()))?;
        let installation = listed.map(|listed| Rc::new(Installation { dir: dir.to_owned(), top, listed }));
        self.0.insert(dir.to_owned(), installation.clone());
        Ok(installation)
    }

    /// The nearest project of `dir`, or the workspace that includes it.
    pub(super) fn installation_of(&mut self, dir: &Path) -> Result<Option<Rc<Installation>>, String> {
        let mut nearest: Option<Rc<Installation>> = None;
        for above in paths::enclosing(dir) {
            let Some(inner) = &nearest else {
                nearest = self.at(above)?;
                continue;
            };
            // What is wrong with a project further up does not concern the function.
            let outer = above.join("pyproject.toml").exists().then(|| self.at(above).ok().flatten()).flatten();
            if let Some(workspace) = outer.filter(|outer| outer.includes(inner)) {
                return Ok(Some(workspace));
            }
        }
        Ok(nearest)
    }

    pub fn member_outside(&mut self, folder: &Path) -> Option<OutsideMember> {
        let own = self.at(folder).ok()??;
        let workspace = self.installation_of(folder).ok()?.filter(|workspace| workspace.dir != folder)?;
        let is_outside = |dir: &str| !paths::join(&workspace.top, dir).starts_with(folder);
        let (name, _) =
            workspace.listed.members.iter().find(|(name, dir)| own.listed.names.contains(*name) && is_outside(dir))?;
        Some(OutsideMember { name: name.clone(), workspace: workspace.dir.clone(), is_private: true })
    }
}
