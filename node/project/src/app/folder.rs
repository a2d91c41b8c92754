//! Bounded reads of an app's folder, for detection.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use whisp_client::text;

/// A search reads this many files, at most this deep, and skips larger ones.
const MAX_SOURCES: usize = 500;
const MAX_DEPTH: usize = 3;
const MAX_SOURCE_BYTES: u64 = 1 << 20;
/// Directories whose sources say nothing about how the app starts.
const NOT_SEARCHED: [&str; 9] = ["test", "tests", "examples", "docs", "dist", "build", "public", "static", "vendor"];

/// Names are relative to the folder, and the empty name is the folder itself.
pub(super) struct Folder(pub PathBuf);

impl Folder {
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn has(&self, name: &str) -> bool {
        self.path(name).is_file()
    }

    /// `None` unless it is a small text file.
    pub fn read(&self, name: &str) -> Option<String> {
        self.has(name).then(|| text::read(&self.path(name), MAX_SOURCE_BYTES).ok())?
    }

    /// The text of a file that decides how the app runs, which must therefore be readable if it exists.
    pub fn configuration(&self, name: &str) -> Result<Option<String>, String> {
        let read = || text::read(&self.path(name), MAX_SOURCE_BYTES).map_err(|error| error.to_string());
        self.has(name).then(read).transpose()
    }

    /// Whether it is a Linux executable or library.
    pub fn is_elf(&self, name: &str) -> bool {
        let mut magic = [0; 4];
        self.has(name)
            && File::open(self.path(name)).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
            && magic == *b"\x7fELF"
    }

    /// The names of what `directory` holds, sorted, without dotfiles and installed packages.
    pub fn children(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).into_iter().flatten().flatten();
        let names =
            entries.filter(|entry| !is_installed(&entry.path())).filter_map(|it| it.file_name().into_string().ok());
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let mut names: Vec<String> =
            names.filter(|name| !name.starts_with('.')).map(|name| prefix.clone() + &name).collect();
        names.sort();
        names
    }

    /// The names and texts of the files with one of the `extensions`, those nearest to the top first.
    pub fn sources(&self, extensions: &[&str]) -> Vec<(String, String)> {
        let (mut names, mut directories) = (Vec::new(), vec![String::new()]);
        for _ in 0..MAX_DEPTH {
            let children: Vec<String> = directories.iter().flat_map(|directory| self.children(directory)).collect();
            let is_searched = |name: &String| !NOT_SEARCHED.contains(&file_name(name)) && self.path(name).is_dir();
            directories = children.iter().filter(|name| is_searched(name)).take(MAX_SOURCES).cloned().collect();
            names.extend(children.into_iter().filter(|name| has_extension(name, extensions)));
        }
        names.into_iter().take(MAX_SOURCES).filter_map(|name| Some((name.clone(), self.read(&name)?))).collect()
    }
}

/// Whether `path` holds what the host installs or compiles for itself.
pub(super) fn is_installed(path: &Path) -> bool {
    path.ends_with("node_modules") || path.ends_with("__pycache__") || path.join("pyvenv.cfg").is_file()
}

pub(super) fn file_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

pub(super) fn has_extension(name: &str, extensions: &[&str]) -> bool {
    name.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension))
}

/// `./dist/` as `dist`, and the folder itself as `.`. An absolute path stays absolute, to be refused later.
pub(super) fn normalized(path: &str) -> String {
    let segments: Vec<&str> = path.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    match (path, segments.join("/")) {
        (path, _) if path.is_empty() || path.starts_with('/') => path.to_owned(),
        (_, joined) if joined.is_empty() => ".".to_owned(),
        (_, joined) => joined,
    }
}
