//! Packs a function together with what it imports from its project.

use std::path::Path;

use whisp_imports::{FunctionSource, OutsideMember, ProjectUpload, Resolution, Resolver, UploadedFile};

use super::{
    Archive, Code, IGNORE_FILE,
    filter::{self, Verdict},
    references,
};
use crate::{Error, platform};

/// Finds out what the function needs from its project. `wsk` and `wskdeploy` upload only what they are given.
///
/// # Errors
/// If a file that describes the project is invalid, or a registry would stand in for a member of its workspace.
pub fn resolve(
    resolver: &mut Resolver,
    source: FunctionSource<'_>,
    is_self_contained: bool,
) -> Result<Resolution, Error> {
    if platform::is_wsk() {
        return Ok(Resolution::default());
    }
    let resolution =
        if is_self_contained { Resolution::default() } else { resolver.resolve(source).map_err(Error::Usage)? };
    let packages = source.path.canonicalize().unwrap_or_default().join("node_modules");
    let brings_packages = packages.exists() && filter::judge_alone(source.path, &packages)? != Verdict::Excluded;
    let is_installed_alone = resolution.upload.is_none() && source.path.is_dir() && !brings_packages;
    match is_installed_alone.then(|| resolver.member_outside(source.path)).flatten() {
        Some(member) => Err(Error::Usage(format!("{}, and name the entry with `main`", lacks_member(&member)))),
        None => Ok(resolution),
    }
}

/// Says what is wrong with an upload of a member's folder alone, and begins the remedy.
pub fn lacks_member(OutsideMember { name, workspace, .. }: &OutsideMember) -> String {
    format!(
        "the dependency `{name}` is a member of the workspace in {}, so this folder alone would get a package of that name \
         from a registry; deploy the top of the workspace",
        workspace.display()
    )
}

/// The function's own files: none for a single file, which `upload` has.
///
/// # Errors
/// As [`Archive::add`].
pub fn own_files(path: &Path, upload: Option<&ProjectUpload>) -> Result<Archive, Error> {
    let mut archive = Archive::default();
    if path.is_dir() {
        archive.add_without(path, "", upload.filter(|it| it.replaces_node_modules).map(|_| "node_modules"))?;
    }
    Ok(archive)
}

/// Puts the `archive` of the function's folder at its place in `upload`, and adds the project's files.
///
/// # Errors
/// If a file is unreadable, a limit is exceeded, or the function needs a file that is withheld.
pub fn pack(mut archive: Archive, upload: ProjectUpload, warnings: &mut Vec<String>) -> Result<Code, Error> {
    archive.move_into(upload.folder.as_deref().unwrap_or("."));
    for (name, file) in upload.files {
        match file {
            UploadedFile::Text(text) => archive.add_text(&name, text)?,
            UploadedFile::Link(target) => archive.add_link(&name, &target)?,
            UploadedFile::Copy { path, .. } if name == upload.entry => archive.add(&path, &name)?,
            UploadedFile::Copy { path, needed_at } => {
                let top = path.ancestors().nth(name.split('/').count()).unwrap_or(&path);
                if filter::judge_alone(top, &path)? == Verdict::Excluded {
                    let warning =
                        |position| format!("{position}: `{name}` is not uploaded, because {IGNORE_FILE} lists it");
                    warnings.extend(needed_at.map(warning));
                } else {
                    let needed_by = needed_at.as_deref().filter(|_| !references::is_optional(&name));
                    archive.add_from_project(top, &path, &name, needed_by)?;
                }
            }
        }
    }
    archive.finish()
}
