//! The files and problems that a search from a function's entry has found.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use whisp_plan::FunctionLayout;

use crate::{FunctionSource, ProjectUpload, Resolution, UploadedFile, paths, syntax::Resource};

const MAX_FILES: usize = 10_000;
/// Further warnings of a function are only counted.
const MAX_WARNINGS: usize = 10;

pub(crate) struct Findings {
    /// The function's file or folder.
    source: PathBuf,
    base: PathBuf,
    /// Each with the file and line that needs it.
    files: BTreeMap<PathBuf, Option<String>>,
    warnings: Vec<String>,
    watched: BTreeSet<PathBuf>,
}

impl Findings {
    pub fn new(source: FunctionSource<'_>) -> Self {
        let (source, base) = (source.path.to_owned(), source.base.to_owned());
        Self { source, base, files: BTreeMap::new(), warnings: Vec::new(), watched: BTreeSet::new() }
    }

    /// Such as `actions/greet.ts:3`.
    pub fn position(&self, file: &Path, line: usize) -> String {
        format!("{}:{line}", self.shown(file))
    }

    pub fn shown(&self, path: &Path) -> String {
        paths::relative(&self.base, path)
    }

    /// Returns whether `file` is new.
    pub fn add(&mut self, file: &Path, needed_at: Option<&str>) -> Result<bool, String> {
        if self.files.contains_key(file) {
            return Ok(false);
        }
        if self.files.len() == MAX_FILES {
            return Err(format!(
                "the function needs more than {MAX_FILES} files of its project; deploy a folder that has them"
            ));
        }
        self.files.insert(file.to_owned(), needed_at.map(str::to_owned));
        self.watch(file);
        Ok(true)
    }

    /// Adds the file `path`, or all below that directory.
    pub fn add_all(&mut self, path: &Path, needed_at: Option<&str>) -> Result<(), String> {
        self.watch(path);
        paths::files_at(path, MAX_FILES + 1).iter().try_for_each(|file| self.add(file, needed_at).map(drop))
    }

    /// Adds the files that the module `file` names beside its own location. A directory must be below the module's.
    pub fn add_resources(&mut self, file: &Path, resources: &[Resource]) -> Result<(), String> {
        let directory = paths::parent(file);
        for Resource { segments, line } in resources {
            // The last literals may be other arguments, such as an encoding.
            let joined = (1..=segments.len())
                .rev()
                .map(|count| paths::join(directory, segments[..count].join("/").trim_start_matches('/')));
            let is_below =
                |path: &Path| path != directory && path.starts_with(directory) && !path.ends_with("node_modules");
            if let Some(path) = joined.into_iter().find(|path| path.is_file() || path.is_dir() && is_below(path)) {
                self.add_all(&path, Some(&self.position(file, *line)))?;
            }
        }
        Ok(())
    }

    pub fn warn(&mut self, position: &str, message: &str) {
        self.warnings.push(format!("{position}: {message}"));
    }

    pub fn watch(&mut self, path: &Path) {
        self.watched.insert(path.to_owned());
    }

    pub fn files(&self) -> impl Iterator<Item = &Path> {
        self.files.keys().map(PathBuf::as_path)
    }

    /// Whether the function's own file or folder has `path`.
    pub fn is_own(&self, path: &Path) -> bool {
        path.starts_with(&self.source)
    }

    pub fn leaves_source(&self) -> bool {
        self.files().any(|file| !self.is_own(file))
    }

    /// The top of the archive, which has the function, its files and the `directories`.
    pub fn top<'a>(&'a self, directories: impl IntoIterator<Item = &'a Path>) -> PathBuf {
        let own = if self.source.is_dir() { &self.source } else { paths::parent(&self.source) };
        paths::common_directory(own, self.files().map(paths::parent).chain(directories))
    }

    /// The upload of the files below `top`. The rules of a folder decide about its own.
    pub fn upload(&self, top: &Path, layout: &FunctionLayout) -> ProjectUpload {
        let is_in_folder = |path: &Path| self.source.is_dir() && self.is_own(path);
        let copies = self.files.iter().filter(|(path, _)| !is_in_folder(path)).map(|(path, needed_at)| {
            (paths::relative(top, path), UploadedFile::Copy { path: path.clone(), needed_at: needed_at.clone() })
        });
        let mut files: BTreeMap<String, UploadedFile> = copies.collect();
        files.insert(FunctionLayout::FILE.to_owned(), UploadedFile::Text(layout.to_json()));
        ProjectUpload {
            entry: layout.entry.clone(),
            folder: layout.folder.clone(),
            replaces_node_modules: false,
            files,
        }
    }

    pub fn finish(mut self, upload: Option<ProjectUpload>) -> Resolution {
        if self.warnings.len() > MAX_WARNINGS {
            let more = self.warnings.len() - MAX_WARNINGS;
            self.warnings.truncate(MAX_WARNINGS);
            self.warnings.push(format!("{}: {more} more imports cannot be resolved", self.shown(&self.source)));
        }
        Resolution { upload, warnings: self.warnings, watched: self.watched }
    }
}
