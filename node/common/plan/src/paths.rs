//! Paths in a file tree, as text with `/` between the segments.

pub const INDEX: &str = "index.html";
/// Whether this system's usual file systems find a file under a name in another case. Those of nodes do not.
pub const IGNORES_CASE: bool = cfg!(any(windows, target_os = "macos"));

pub fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The directory that holds `path`, which is `.` at the top.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(parent, _)| parent)
}

pub fn has_extension(path: &str, extensions: &[&str]) -> bool {
    path.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension))
}

/// `./dist/` as `dist`, and the top as `.`. An absolute path stays absolute, to be refused later.
pub fn normalized(path: &str) -> String {
    let segments: Vec<&str> = path.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    match (path, segments.join("/")) {
        (path, _) if path.is_empty() || path.starts_with('/') => path.to_owned(),
        (_, joined) if joined.is_empty() => ".".to_owned(),
        (_, joined) => joined,
    }
}

/// The normalized path of `name` in `directory`.
pub fn join(directory: &str, name: &str) -> String {
    normalized(&format!("./{directory}/{name}"))
}

/// Like [`join`], but it resolves `..`. `None` if `name` is absolute or leads out of the tree.
pub fn resolve(directory: &str, name: &str) -> Option<String> {
    if name.starts_with('/') {
        return None;
    }
    let mut segments = Vec::new();
    for segment in directory.split('/').chain(name.split('/')) {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop()?,
            _ => segments.push(segment),
        }
    }
    Some(join(".", &segments.join("/")))
}
