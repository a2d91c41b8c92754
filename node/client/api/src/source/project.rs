//! Packs a function together with what it imports from its project. The rules for secrets are those of an app's upload.

use std::path::Path;

use ignore::{Match, gitignore::Gitignore};
use whisp_imports::{FunctionSource, OutsideMember, ProjectUpload, Resolution, Resolver, UploadedFile, enclosing};

use super::{
    Archive, Code, IGNORE_FILE, private,
    tokens::{self, RegistryFile},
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
    let brings_packages = packages.exists() && listing(&packages, IGNORE_FILE) != Some(true);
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
/// If a file is unreadable or a limit is exceeded.
pub fn pack(mut archive: Archive, upload: ProjectUpload, warnings: &mut Vec<String>) -> Result<Code, Error> {
    archive.move_into(upload.folder.as_deref().unwrap_or("."));
    for (name, file) in upload.files {
        match file {
            UploadedFile::Text(text) => archive.add_text(&name, text)?,
            UploadedFile::Link(target) => archive.add_link(&name, &target)?,
            UploadedFile::Copy { path, needed_at } => match (reason_to_withhold(&name, &path), needed_at) {
                _ if name == upload.entry => archive.add(&path, &name)?,
                (None, _) => add_without_tokens(&mut archive, &path, &name, warnings)?,
                (Some(reason), Some(position)) => {
                    warnings.push(format!("{position}: `{name}` is not uploaded, because {reason}"))
                }
                (Some(_), None) => {}
            },
        }
    }
    archive.finish()
}

fn add_without_tokens(archive: &mut Archive, path: &Path, name: &str, warnings: &mut Vec<String>) -> Result<(), Error> {
    match RegistryFile::of(name).map(|format| format.read_cleaned(path)).transpose()? {
        Some((cleaned, true)) => {
            warnings.push(format!("{} {name}; {}", tokens::LEFT_OUT, tokens::NEXT_STEP));
            archive.add_text(name, cleaned)
        }
        _ => archive.add(path, name),
    }
}

fn reason_to_withhold(name: &str, path: &Path) -> Option<String> {
    match listing(path, IGNORE_FILE) {
        Some(true) => return Some(format!("{IGNORE_FILE} lists it")),
        Some(false) => return None,
        None => {}
    }
    // A link may have a harmless name.
    let target = path.canonicalize().unwrap_or_default();
    let target_name = platform::slashed(Path::new(target.file_name().unwrap_or_default()));
    let has_private_part =
        name.match_indices('/').map(|(end, _)| &name[..end]).any(|dir| private::is_secret(dir, Path::new("")));
    let is_secret = private::is_secret(name, path)
        || private::is_secret(&target_name, &target)
        || has_private_part
        || private::is_named_like_secret(name) && listing(path, ".gitignore") == Some(true);
    is_secret.then(|| format!("it looks like a secret; use a secret, or write `!NAME` in {IGNORE_FILE}"))
}

/// Whether the nearest ignore file named `file` that has a line for `path` excludes it.
fn listing(path: &Path, file: &str) -> Option<bool> {
    let mut files = enclosing(path.parent()?).into_iter().map(|dir| dir.join(file)).filter(|file| file.is_file());
    files.find_map(|file| match Gitignore::new(file).0.matched_path_or_any_parents(path, path.is_dir()) {
        Match::None => None,
        matched => Some(matched.is_ignore()),
    })
}
