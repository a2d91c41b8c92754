//! Absolute paths without `.` and `..`, and where a project ends.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

/// Resolves the links above `path`, but keeps the name of a file.
pub(crate) fn absolute(path: &Path) -> Result<PathBuf, String> {
    let failed = |error| format!("cannot open {}: {error}", path.display());
    let full = std::path::absolute(Path::new(".").join(path)).map_err(failed)?;
    match full.parent().zip(full.file_name()).filter(|_| !full.is_dir()) {
        Some((parent, name)) => Ok(dunce::canonicalize(parent).map_err(failed)?.join(name)),
        None => dunce::canonicalize(&full).map_err(failed),
    }
}

pub(crate) fn join(directory: &Path, relative: &str) -> PathBuf {
    let mut joined = directory.to_owned();
    for component in Path::new(relative).components() {
        match component {
            Component::ParentDir => _ = joined.pop(),
            Component::CurDir => {}
            other => joined.push(other),
        }
    }
    joined
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

pub(crate) fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().and_then(|extension| extension.to_str()).is_some_and(|extension| extensions.contains(&extension))
}

/// `directory` and those above it that may belong to its project. They end at the top of the Git repository, and before
/// a directory such as `/tmp`, into which anyone can put files.
pub fn enclosing(directory: &Path) -> Vec<&Path> {
    let mut found = Vec::new();
    for ancestor in directory.ancestors().take_while(|it| *it == directory || !is_shared(it)) {
        found.push(ancestor);
        if ancestor.join(".git").exists() {
            break;
        }
    }
    found
}

#[cfg(unix)]
fn is_shared(directory: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    const STICKY_AND_WRITABLE: u32 = 0o1002;
    directory.metadata().is_ok_and(|metadata| metadata.mode() & STICKY_AND_WRITABLE == STICKY_AND_WRITABLE)
}

#[cfg(not(unix))]
fn is_shared(_: &Path) -> bool {
    false
}

/// The deepest directory that has `first` and all `others`.
pub(crate) fn common_directory<'a>(first: &Path, others: impl IntoIterator<Item = &'a Path>) -> PathBuf {
    let mut common = first.to_owned();
    for other in others {
        while !other.starts_with(&common) && common.pop() {}
    }
    common
}

/// The way from the directory `from` to `to`, with `/` between the segments. It is `.` if they are the same.
pub(crate) fn relative(from: &Path, to: &Path) -> String {
    let common = common_directory(from, [to]).components().count();
    let up = from.components().skip(common).map(|_| "..".into());
    let down = to.components().skip(common).map(|component| component.as_os_str().to_string_lossy());
    let segments: Vec<_> = up.chain(down).collect();
    if segments.is_empty() { ".".to_owned() } else { segments.join("/") }
}

/// The file `path`, or up to `limit` files below that directory. It leaves out dotfiles, links and installed packages.
pub(crate) fn files_at(path: &Path, limit: usize) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let (mut files, mut directories) = (Vec::new(), vec![path.to_owned()]);
    while let Some(directory) = directories.pop().filter(|_| files.len() < limit) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_installed =
                ["node_modules", "__pycache__"].contains(&&*name) || entry.path().join("pyvenv.cfg").exists();
            match entry.file_type().ok().filter(|_| !name.starts_with('.') && !is_installed) {
                Some(kind) if kind.is_dir() => directories.push(entry.path()),
                Some(kind) if kind.is_file() => files.push(entry.path()),
                _ => {}
            }
        }
    }
    files
}
