//! Bounded reads of a project's files, in a folder, a zip file or memory.

mod spelling;
mod storage;

use std::{path::PathBuf, sync::Arc};

use serde_json::Value;
use whisp_base::text;

use self::{
    spelling::Spellings,
    storage::{Content, EntryKind, Storage},
};
use crate::{
    PlanRefusal,
    paths::{file_name, has_extension, join, normalized, resolve},
};

/// Of a zip file, and of one directory.
const MAX_ENTRIES: usize = 500_000;
/// Of a source or configuration file.
const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_LOCKFILE_BYTES: u64 = 32 << 20;
/// A search visits this many directories on each level, and returns this many files.
const MAX_FOUND: usize = 500;
const SOURCE_DEPTH: usize = 3;
/// Directories whose sources say nothing about how the app starts.
const NOT_SEARCHED: [&str; 9] = ["test", "tests", "examples", "docs", "dist", "build", "public", "static", "vendor"];

/// Paths are relative to the top, which is `.` or the empty path. A path that leads out of the tree does not exist.
#[derive(Clone)]
pub struct FileTree {
    storage: Arc<Storage>,
    top: String,
}

impl FileTree {
    /// It follows symbolic links, so it is for the user's own machine and for sandboxes.
    pub fn folder(root: impl Into<PathBuf>) -> Self {
        Self::new(Storage::Folder { root: root.into(), follows_links: true, spellings: Spellings::default() })
    }

    /// A tenant's folder that is read outside a sandbox. Symbolic links are listed, but are neither files nor directories.
    pub fn folder_without_links(root: impl Into<PathBuf>) -> Self {
        Self::new(Storage::Folder { root: root.into(), follows_links: false, spellings: Spellings::default() })
    }

    /// # Errors
    /// If `bytes` are not a zip file, or it has too many entries.
    pub fn zip(bytes: impl Into<Arc<[u8]>>) -> Result<Self, PlanRefusal> {
        match Storage::zip(bytes.into()) {
            Ok(storage) => Ok(Self::new(storage)),
            Err(error) => refuse!("cannot read the zip file: {error}"),
        }
    }

    /// `files` are paths with their content.
    pub fn memory(files: impl IntoIterator<Item = (impl AsRef<str>, impl Into<Vec<u8>>)>) -> Self {
        let files = files.into_iter().map(|(path, bytes)| (normalized(path.as_ref()), Content::Bytes(bytes.into())));
        Self::new(Storage::Listed(files.collect()))
    }

    pub fn empty() -> Self {
        Self::new(Storage::Listed([].into()))
    }

    fn new(storage: Storage) -> Self {
        Self { storage: Arc::new(storage), top: ".".to_owned() }
    }

    /// The tree whose top is `directory`. It is empty if there is no such directory.
    #[must_use]
    pub fn subtree(&self, directory: &str) -> Self {
        match self.locate(directory, EntryKind::Directory) {
            Some(top) => Self { storage: Arc::clone(&self.storage), top },
            None => Self::empty(),
        }
    }

    /// The tree with only those of `paths` that are files.
    #[must_use]
    pub fn only_files(&self, paths: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let files = paths.into_iter().filter_map(|path| {
            let located = self.locate(path.as_ref(), EntryKind::File)?;
            Some((normalized(path.as_ref()), Content::Borrowed(Arc::clone(&self.storage), located)))
        });
        Self::new(Storage::Listed(files.collect()))
    }

    fn locate(&self, path: &str, kind: EntryKind) -> Option<String> {
        let path = join(&self.top, &resolve(".", path)?);
        (self.storage.kind(&path) == Some(kind)).then_some(path)
    }

    /// Whether `path` is a file.
    pub fn has(&self, path: &str) -> bool {
        self.locate(path, EntryKind::File).is_some()
    }

    pub fn has_any(&self, paths: &[&str]) -> bool {
        paths.iter().any(|path| self.has(path))
    }

    pub fn is_dir(&self, path: &str) -> bool {
        self.locate(path, EntryKind::Directory).is_some()
    }

    pub fn exists(&self, path: &str) -> bool {
        self.has(path) || self.is_dir(path)
    }

    /// Whether `path` is a Linux executable or library.
    pub fn is_elf(&self, path: &str) -> bool {
        self.head(path, 4).is_some_and(|magic| magic == b"\x7fELF")
    }

    /// The first `limit` bytes of a file.
    pub fn head(&self, path: &str, limit: u64) -> Option<Vec<u8>> {
        self.storage.read(&self.locate(path, EntryKind::File)?, limit).ok()
    }

    /// The text of a file that is only searched, in any encoding. `None` if it is binary or larger than 1 MB.
    pub fn read(&self, path: &str) -> Option<String> {
        let bytes = self.head(path, MAX_FILE_BYTES + 1).filter(|bytes| bytes.len() as u64 <= MAX_FILE_BYTES)?;
        Some(text::scan(&bytes)).filter(|text| !(text.contains('\0') && text.contains(char::REPLACEMENT_CHARACTER)))
    }

    /// The text of a file that decides how the project runs, without a byte order mark.
    ///
    /// # Errors
    /// If it exists, but is unreadable, not text, or larger than 1 MB.
    pub fn configuration(&self, path: &str) -> Result<Option<String>, PlanRefusal> {
        self.text(path, MAX_FILE_BYTES)
    }

    /// Like [`Self::configuration`], with a limit of 32 MB.
    pub fn lockfile(&self, path: &str) -> Result<Option<String>, PlanRefusal> {
        self.text(path, MAX_LOCKFILE_BYTES)
    }

    /// A [`Self::configuration`] in TOML, as a JSON value, which can be indexed with keys that it lacks.
    pub fn toml(&self, path: &str) -> Result<Option<Value>, PlanRefusal> {
        let Some(text) = self.configuration(path)? else { return Ok(None) };
        toml::from_str(&text).map(Some).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
            PlanRefusal::from(format!("{path} is not valid TOML: {} at line {line}", error.message()))
        })
    }

    /// A [`Self::configuration`] in YAML, or null if there is none.
    pub(crate) fn yaml(&self, path: &str) -> Result<Value, PlanRefusal> {
        let Some(text) = self.configuration(path)? else { return Ok(Value::Null) };
        serde_saphyr::from_str(&text).map_err(|error| {
            // The other lines quote the file, which may hold a token.
            let cause = error.to_string();
            let cause = cause.lines().next().unwrap_or_default().trim_start_matches("error: ");
            PlanRefusal::from(format!("{path} is not valid YAML: {cause}"))
        })
    }

    fn text(&self, path: &str, limit: u64) -> Result<Option<String>, PlanRefusal> {
        let Some(located) = self.locate(path, EntryKind::File) else { return Ok(None) };
        let bytes = self.storage.read(&located, limit + 1).map_err(|error| format!("cannot read {path}: {error}"))?;
        if bytes.len() as u64 > limit {
            refuse!("{path} exceeds the limit of {} MB", limit >> 20);
        }
        Ok(Some(text::decode(&bytes).map_err(|error| format!("{path}: {error}"))?))
    }

    /// The paths of everything in `directory`, sorted.
    pub fn entries(&self, directory: &str) -> Vec<String> {
        let names = self.locate(directory, EntryKind::Directory).map(|path| self.storage.list(&path));
        names.into_iter().flatten().map(|name| join(directory, &name)).collect()
    }

    /// The [`Self::entries`] without dotfiles and installed packages.
    pub fn children(&self, directory: &str) -> Vec<String> {
        let mut paths = self.entries(directory);
        paths.retain(|path| !file_name(path).starts_with('.') && !self.is_installed(path));
        paths
    }

    /// Whether `path` holds what a node installs or compiles for itself.
    pub fn is_installed(&self, path: &str) -> bool {
        matches!(file_name(path), "node_modules" | "__pycache__") || self.has(&join(path, "pyvenv.cfg"))
    }

    /// The only directory at the top, as in an archive that was made from a folder instead of the folder's files.
    pub fn only_directory(&self) -> Option<String> {
        let mut directories = self.entries(".");
        directories.retain(|name| !name.starts_with('.') && name != "__MACOSX" && self.is_dir(name));
        directories.pop().filter(|_| directories.is_empty())
    }

    /// Up to 500 files that are `wanted`, from `depth` levels of [`Self::children`], those nearest to the top first. The
    /// search does not enter directories with a name in `skipped`.
    pub fn find(&self, depth: usize, skipped: &[&str], wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let (mut found, mut directories) = (Vec::new(), vec![String::new()]);
        for _ in 0..depth {
            let children: Vec<String> = directories.iter().flat_map(|directory| self.children(directory)).collect();
            let is_searched = |path: &&String| !skipped.contains(&file_name(path)) && self.is_dir(path);
            directories = children.iter().filter(is_searched).take(MAX_FOUND).cloned().collect();
            found.extend(children.into_iter().filter(|path| wanted(path) && self.has(path)));
        }
        found.truncate(MAX_FOUND);
        found
    }

    /// The paths and texts of the app's own files with one of the `extensions`, from the top three levels.
    pub fn sources(&self, extensions: &[&str]) -> Vec<(String, String)> {
        let is_test = |path: &str| pattern!(r"_test\.go$|\.(?:test|spec)\.\w+$").is_match(path);
        let paths = self.find(SOURCE_DEPTH, &NOT_SEARCHED, |path| has_extension(path, extensions) && !is_test(path));
        paths.into_iter().filter_map(|path| Some((path.clone(), self.read(&path)?))).collect()
    }
}
