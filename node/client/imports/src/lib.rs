//! Finds what a JavaScript, TypeScript or Python function imports from the project around it.
//!
//! A [`Resolver`] parses the function's entry, and follows its imports as the language would. If they lead beyond the
//! function's own file or folder, it describes a [`ProjectUpload`]. That has the imported files at their places in the
//! project, the files that declare the packages, and a small entry at the top which any runtime can load. A
//! [`FunctionLayout`](whisp_plan::FunctionLayout) tells the node's build what to install and compile.
//!
//! A module uses only those above it in this table, and a test checks that.
//!
//! | Module | Job |
//! | --- | --- |
//! | `paths` | Where a project ends |
//! | `syntax` | What the parsers share |
//! | `findings` | The files and problems that a search has found |
//! | `doubts` | Whether code looks as if it could not load |
//! | `javascript` | Parses and resolves JavaScript and TypeScript, and lays out the upload |
//! | `python` | The same for Python |
//!
//! It reads files, runs nothing and uses no network.

mod doubts;
mod findings;
mod javascript;
#[cfg(test)]
mod layering;
mod paths;
mod python;
mod syntax;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use self::findings::Findings;
pub use self::{
    doubts::{FunctionCode, looks_broken},
    paths::enclosing,
};

/// A function's file or folder.
#[derive(Debug, Clone, Copy)]
pub struct FunctionSource<'a> {
    pub path: &'a Path,
    /// Such as `nodejs:default`.
    pub kind: &'a str,
    pub main: Option<&'a str>,
    /// The file that the folder starts from, if it is an app's.
    pub entry: Option<&'a str>,
    /// The directory of the manifest or the command. Python finds modules there, and messages give paths from there.
    pub base: &'a Path,
}

#[derive(Debug, Default)]
pub struct Resolution {
    /// `None` if the function needs nothing from its project.
    pub upload: Option<ProjectUpload>,
    /// Each begins with the file and line of an import.
    pub warnings: Vec<String>,
    /// The files that were read or looked for.
    pub watched: BTreeSet<PathBuf>,
}

#[derive(Debug, Default)]
pub struct ProjectUpload {
    /// The name of the function's entry in the archive.
    pub entry: String,
    /// Where the function's folder is in the archive, if it has one.
    pub folder: Option<String>,
    /// Whether that folder's `node_modules` is left out, because the build installs the whole workspace.
    pub replaces_node_modules: bool,
    /// By name in the archive. They replace the folder's files of the same name.
    pub files: BTreeMap<String, UploadedFile>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum UploadedFile {
    /// `needed_at` is the file and line that needs it, unless only the installation does.
    Copy {
        path: PathBuf,
        needed_at: Option<String>,
    },
    Text(String),
    /// The target is a name in the archive.
    Link(String),
}

/// Caches what the functions of one project share, so use a new one after a file has changed.
#[derive(Default)]
pub struct Resolver {
    javascript: javascript::Packages,
    python: python::Projects,
}

impl Resolver {
    /// # Errors
    /// If a file that describes the project is invalid, or a limit is exceeded.
    pub fn resolve(&mut self, source: FunctionSource<'_>) -> Result<Resolution, String> {
        let (path, base) = (paths::absolute(source.path)?, paths::absolute(source.base)?);
        let source = FunctionSource { path: &path, base: &base, ..source };
        let mut findings = Findings::new(source);
        // An exported function has been resolved already.
        let is_resolved = path.join(whisp_plan::FunctionLayout::FILE).exists();
        let upload = match source.kind.split(':').next() {
            _ if is_resolved => None,
            Some("nodejs") => javascript::resolve(source, &mut self.javascript, &mut findings)?,
            Some("python") => python::resolve(source, &mut self.python, &mut findings)?,
            _ => None,
        };
        Ok(findings.finish(upload))
    }

    /// A dependency of `folder` that is a member of a workspace above it. An upload of the folder alone would get a
    /// package of that name from a registry.
    pub fn member_outside(&mut self, folder: &Path) -> Option<OutsideMember> {
        let folder = paths::absolute(folder).ok()?;
        self.javascript.member_outside(&folder).or_else(|| self.python.member_outside(&folder))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct OutsideMember {
    pub name: String,
    pub workspace: PathBuf,
    /// Whether a registry's package of that name is certainly someone else's.
    pub is_private: bool,
}
