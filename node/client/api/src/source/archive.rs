//! Deterministic zips: the same names, contents and executable bits give the same bytes on every system.

mod large;
mod screening;
#[cfg(test)]
mod tests;
mod zipped;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Cursor, Read, Seek, Write},
    path::{Path, PathBuf},
};

use whisp_plan::{paths, secret_files::IGNORE_FILE};
use whisp_public_api::languages;
use zip::{System, ZipWriter, write::SimpleFileOptions};

pub(crate) use self::large::read_chunks;
pub use self::screening::{LACKS_VARIABLE_FILES, Reason, Withheld, some};
use self::zipped::ZippedFile;
use super::{
    Code, MAX_ARCHIVE_BYTES,
    filter::{Filter, Verdict},
    git_index::{self, GitMode, GitModes},
    native, script,
};
use crate::{Error, platform, text};

const MAX_LINK_BYTES: u64 = 4096;
// These two are the limits of a node's unpacker.
const MAX_ENTRIES: usize = 100_000;
const MAX_DEPTH: usize = 100;
/// Of code that is sent in one request. Hosts without large files unpack no more.
const MAX_UNPACKED_BYTES: u64 = 1 << 30;

/// The files of a zip. Their contents are read by [`Self::finish`].
#[derive(Debug, Clone, Default)]
pub struct Archive {
    entries: BTreeMap<String, Entry>,
    /// By the name that each would have had.
    withheld: BTreeMap<String, Withheld>,
    outside: Vec<PathBuf>,
    restored_links: Vec<String>,
}

#[derive(Debug, Clone)]
enum Entry {
    File(SourceFile),
    Zipped(ZippedFile),
    Text(String),
    Directory,
    /// A symbolic link with a relative target.
    Link(String),
}

#[derive(Debug, Clone)]
struct SourceFile {
    path: PathBuf,
    is_executable_in_git: bool,
    /// Whether it keeps its bytes even if it is a script.
    is_verbatim: bool,
    /// Whether the ignore file sends it by name.
    is_confirmed: bool,
}

impl Entry {
    fn file(path: PathBuf, mode: Option<GitMode>, verdict: Verdict) -> Self {
        Self::File(SourceFile {
            path,
            is_executable_in_git: mode == Some(GitMode::Executable),
            is_verbatim: false,
            is_confirmed: verdict == Verdict::IncludedByName,
        })
    }

    fn size(&self) -> Result<u64, Error> {
        Ok(match self {
            Self::File(file) => file.path.metadata().map_err(|error| Error::unreadable(&file.path, &error))?.len(),
            Self::Zipped(file) => file.size,
            Self::Text(text) | Self::Link(text) => text.len() as u64,
            Self::Directory => 0,
        })
    }

    /// Both paths are relative to the top of the folder.
    fn link(name: &str, target: &str) -> Self {
        let up = "../".repeat(name.matches('/').count());
        Self::Link(format!("{up}{}", if target.is_empty() { "." } else { target }))
    }
}

/// Decides whether a folder's entry is wanted. It gets the entry's name below the folder and its path. A secret is
/// withheld even so.
type Selector<'a> = &'a mut dyn FnMut(&str, &Path, Verdict) -> Result<bool, Error>;

/// The state of adding one folder.
struct Walk<'a> {
    root: PathBuf,
    /// The folder's name in the archive, with a trailing slash unless it is empty.
    prefix: &'a str,
    filter: Filter,
    git_modes: GitModes,
    select: Selector<'a>,
    /// The real paths of the directories being read, for detecting cycles.
    ancestors: Vec<PathBuf>,
}

impl Archive {
    /// Adds the file or folder at `path` as `name`, replacing earlier entries of the same name. The contents of a folder
    /// go to the top if `name` is empty.
    ///
    /// A folder passes the filter. In it, links to its own files stay links, and links that lead out of it are replaced
    /// by their targets.
    ///
    /// # Errors
    /// If something is unreadable or a limit is exceeded.
    pub fn add(&mut self, path: &Path, name: &str) -> Result<(), Error> {
        self.add_without(path, name, None)
    }

    /// Like [`Self::add`], without the folder's entry `omitted`.
    pub(super) fn add_without(&mut self, path: &Path, name: &str, omitted: Option<&str>) -> Result<(), Error> {
        let is_swift_package = path.join("Package.swift").is_file() && !path.join("exec").exists();
        self.add_selected(path, name, &mut |name, _, verdict| {
            Ok(match verdict {
                _ if Some(name) == omitted => false,
                Verdict::Ordinary => !(is_swift_package && name == ".build"),
                Verdict::Clutter | Verdict::Excluded => false,
                Verdict::Secret | Verdict::IncludedWithAll | Verdict::IncludedByName => true,
            })
        })
    }

    /// Adds or replaces the file `name`.
    pub fn add_text(&mut self, name: &str, text: String) -> Result<(), Error> {
        self.insert(name.to_owned(), Entry::Text(text))
    }

    /// Adds or replaces the link `name`. Its `target` is a name in the archive too.
    pub(super) fn add_link(&mut self, name: &str, target: &str) -> Result<(), Error> {
        self.insert(name.to_owned(), Entry::link(name, target))
    }

    pub(super) fn move_into(&mut self, directory: &str) {
        let entries = std::mem::take(&mut self.entries).into_iter();
        self.entries = entries.map(|(name, entry)| (paths::join(directory, &name), entry)).collect();
        let withheld = std::mem::take(&mut self.withheld).into_iter();
        self.withheld = withheld.map(|(name, file)| (paths::join(directory, &name), file)).collect();
    }

    /// Like [`Self::add`], but `select` chooses the entries of a folder.
    pub fn add_selected(&mut self, path: &Path, name: &str, select: Selector<'_>) -> Result<(), Error> {
        let root = fs::canonicalize(path).map_err(|error| Error::unreadable(path, &error))?;
        let segments: Vec<&str> = name.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
        if segments.contains(&"..") || segments.is_empty() && !root.is_dir() {
            return Err(Error::Usage(format!("'{name}' is not a valid path inside an archive")));
        }
        if !root.is_dir() {
            return self.insert(segments.join("/"), Entry::file(root, None, Verdict::Ordinary));
        }
        let prefix: String = segments.iter().flat_map(|segment| [*segment, "/"]).collect();
        let (filter, ancestors) = (Filter::of(&root)?, Vec::new());
        let git_modes = git_index::missing_modes(&root);
        let mut walk = Walk { filter, git_modes, select, root: root.clone(), prefix: &prefix, ancestors };
        self.add_directory(&mut walk, &root, "")
    }

    /// Keeps the entries for which `keep` is true. It gets the name in the archive and, for a file, its real path.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, Option<&Path>) -> bool) {
        self.withheld.retain(|name, _| keep(name, None));
        self.entries.retain(|name, entry| match entry {
            Entry::File(file) => keep(name, Some(&file.path)),
            Entry::Directory | Entry::Link(_) | Entry::Text(_) | Entry::Zipped(_) => keep(name, None),
        });
    }

    /// Exempts the files whose names match from the conversion of scripts.
    pub fn keep_verbatim(&mut self, matches: impl Fn(&str) -> bool) {
        for (name, entry) in &mut self.entries {
            if let Entry::File(file) = entry {
                file.is_verbatim = matches(name);
            }
        }
    }

    /// The links that Git had checked out as text files.
    pub fn restored_links(&self) -> &[String] {
        &self.restored_links
    }

    /// Reads and compresses the files. Scripts become executable, and get LF line endings if they were saved on Windows.
    ///
    /// If the zip would exceed 36 MB, it only lists the large files, which [`crate::Client::put`] then uploads.
    ///
    /// # Errors
    /// If there is no file, one is unreadable, or the archive is too large for an action, and as [`Self::screen`].
    pub fn finish(mut self) -> Result<Code, Error> {
        let warnings = self.screen(&[])?;
        if !self.entries.values().any(|entry| matches!(entry, Entry::File(_) | Entry::Text(_))) {
            return Err(Error::Usage(format!("The folder has no files; check the path and its {IGNORE_FILE}")));
        }
        let zip = self.undivided()?.map_or_else(|| self.divided(), Ok)?;
        let kind = languages::entry_points().find(|(file, _)| self.entries.contains_key(*file)).map(|(_, kind)| kind);
        let outside = self.outside.iter().map(|path| platform::simplified(path).to_owned()).collect();
        Ok(Code { outside, warnings, ..Code::archive(&zip, kind) })
    }

    /// The zip of all files, if it fits into one request.
    pub fn undivided(&self) -> Result<Option<Vec<u8>>, Error> {
        let size = self.entries.values().try_fold(0, |sum, entry| entry.size().map(|size| size.saturating_add(sum)))?;
        if size > MAX_UNPACKED_BYTES {
            Ok(None)
        } else if size > MAX_ARCHIVE_BYTES {
            // It probably does not fit, and finding that out must not fill the memory.
            self.zip_in(temporary_file()?, |file| file.metadata().map_or(0, |metadata| metadata.len()))
        } else {
            self.zip_in(Cursor::new(Vec::new()), |cursor| cursor.get_ref().len() as u64)
        }
    }

    pub(super) fn divided(&self) -> Result<Vec<u8>, Error> {
        large::divided(&self.entries)
    }

    fn zip_in<W: Read + Write + Seek>(&self, buffer: W, size: fn(&W) -> u64) -> Result<Option<Vec<u8>>, Error> {
        let fits = |buffer: &W| size(buffer) <= MAX_ARCHIVE_BYTES;
        let mut zip = ZipWriter::new(buffer);
        write_entries(&mut zip, &self.entries, &fits)?;
        let mut buffer = zip.finish().map_err(zip_failed)?;
        if !fits(&buffer) {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        buffer.rewind().and_then(|()| buffer.read_to_end(&mut bytes)).map_err(zip_failed)?;
        Ok(Some(bytes))
    }

    /// `relative` is the directory's path below the folder, with a trailing slash unless it is empty.
    fn add_directory(&mut self, walk: &mut Walk<'_>, directory: &Path, relative: &str) -> Result<(), Error> {
        if walk.ancestors.iter().any(|ancestor| ancestor == directory) || walk.ancestors.len() >= MAX_DEPTH {
            return Err(excluding(relative, &format!("is a cycle of links or deeper than {MAX_DEPTH} levels")));
        }
        walk.ancestors.push(directory.to_owned());
        let unreadable = |error: io::Error| Error::unreadable(directory, &error);
        for child in fs::read_dir(directory).map_err(unreadable)? {
            let child = child.map_err(unreadable)?;
            let name = format!("{relative}{}", platform::slashed(Path::new(&child.file_name())));
            let verdict = walk.filter.judge(&name, &child.path());
            if !(walk.select)(&name, &child.path(), verdict)? {
                continue;
            }
            if verdict == Verdict::Secret {
                let withheld = Withheld { folder: walk.root.clone(), name: name.clone(), reason: Reason::Secret };
                self.withheld.insert(format!("{}{name}", walk.prefix), withheld);
                continue;
            }
            // Unpackers read a backslash as a separator.
            if child.file_name().to_str().is_none_or(|name| name.contains('\\')) {
                return Err(excluding(&name, "has a backslash or invalid UTF-8 in its name"));
            }
            self.add_child(walk, child.path(), &name, verdict)?;
        }
        walk.ancestors.pop();
        Ok(())
    }

    fn add_child(
        &mut self,
        walk: &mut Walk<'_>,
        mut path: PathBuf,
        relative: &str,
        verdict: Verdict,
    ) -> Result<(), Error> {
        let name = format!("{}{relative}", walk.prefix);
        let git_mode = walk.git_modes.get(relative).copied();
        if git_mode == Some(GitMode::Link)
            && let Some(target) = link_text(&path)
        {
            let target = paths::resolve(paths::parent(relative), &target);
            let Some(target) = target.filter(|it| !it.contains([':', '\\']) && walk.root.join(it).exists()) else {
                let problem = "is a link that Git checked out as text, and its target is not in the folder";
                return Err(excluding(relative, problem));
            };
            self.restored_links.push(name.clone());
            return self.insert(name, Entry::link(relative, &target));
        }
        if path.is_symlink() {
            path = fs::canonicalize(&path).map_err(|_| excluding(relative, "is a broken link"))?;
            if let Ok(inside) = path.strip_prefix(&walk.root) {
                return self.insert(name, Entry::link(relative, &platform::slashed(inside)));
            }
            if !self.outside.iter().any(|known| path.starts_with(known)) {
                self.outside.push(path.clone());
            }
        }
        if path.is_dir() {
            self.insert(name, Entry::Directory)?;
            self.add_directory(walk, &path, &format!("{relative}/"))
        } else if path.is_file() {
            self.insert(name, Entry::file(path, git_mode, verdict))
        } else {
            Err(excluding(relative, "is not a readable file or directory"))
        }
    }

    fn insert(&mut self, name: String, entry: Entry) -> Result<(), Error> {
        self.withheld.remove(&name);
        self.entries.insert(name, entry);
        if self.entries.len() > MAX_ENTRIES {
            return Err(too_large(&format!("{MAX_ENTRIES} files")));
        }
        Ok(())
    }
}

/// The target in a file that stands for a link. `None` for a real link, or if the user has put other content there.
fn link_text(path: &Path) -> Option<String> {
    text::read(path, MAX_LINK_BYTES).ok().filter(|text| !path.is_symlink() && !text.is_empty() && !text.contains('\n'))
}

/// Whether a node may execute the file `name` of `folder`, which starts with `head`, once it is uploaded.
pub fn is_executable(folder: &Path, name: &str, head: &[u8]) -> bool {
    is_program(name, head)
        || folder.join(name).metadata().is_ok_and(|metadata| platform::has_executable_bit(&metadata))
        || git_index::missing_modes(folder).contains_key(name)
}

/// Windows has no executable bits, so these files get one on every system. `exec` is a native action's entry point.
fn is_program(name: &str, head: &[u8]) -> bool {
    name == "exec" || head.starts_with(native::ELF) || script::is_script(name, head)
}

/// A zip with `program` as its `exec`.
pub(super) fn executable(program: &[u8]) -> Result<Code, Error> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    zip.start_file("exec", options(0o755)).map_err(zip_failed)?;
    zip.write_all(program).map_err(zip_failed)?;
    Ok(Code::archive(zip.finish().map_err(zip_failed)?.get_ref(), None))
}

/// Stops once the output no longer `fits`.
fn write_entries<'a, W: Write + Seek>(
    zip: &mut ZipWriter<W>,
    entries: impl IntoIterator<Item = (&'a String, &'a Entry)>,
    fits: &dyn Fn(&W) -> bool,
) -> Result<(), Error> {
    for (name, entry) in entries {
        match entry {
            _ if !zip.get_ref().is_none_or(fits) => break,
            Entry::Directory => zip.add_directory(name.as_str(), options(0o755)).map_err(zip_failed)?,
            Entry::Link(target) => zip.add_symlink(name, target, options(0o777)).map_err(zip_failed)?,
            Entry::File(file) => add_file(zip, name, file, fits)?,
            Entry::Zipped(file) => file.copy_to(zip, name)?,
            Entry::Text(text) => {
                zip.start_file(name, options(0o644)).map_err(zip_failed)?;
                zip.write_all(text.as_bytes()).map_err(zip_failed)?;
            }
        }
    }
    Ok(())
}

fn add_file<W: Write + Seek>(
    zip: &mut ZipWriter<W>,
    name: &str,
    source: &SourceFile,
    fits: &dyn Fn(&W) -> bool,
) -> Result<(), Error> {
    let unreadable = |error: io::Error| Error::unreadable(&source.path, &error);
    let mut file = File::open(&source.path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    let head = native::head(&mut file).map_err(unreadable)?;

    let is_executable =
        source.is_executable_in_git || platform::has_executable_bit(&metadata) || is_program(name, &head);
    zip.start_file(name, options(if is_executable { 0o755 } else { 0o644 })).map_err(zip_failed)?;
    if script::is_script(name, &head) && !source.is_verbatim && metadata.len() <= script::MAX_BYTES {
        let saved = text::read_bytes(&source.path, script::MAX_BYTES)?;
        let converted = script::for_linux(&saved).unwrap_or(saved);
        return copy(zip, &mut converted.as_slice(), &source.path, fits);
    }
    file.rewind().map_err(unreadable)?;
    copy(zip, &mut file, &source.path, fits)
}

fn copy<W: Write + Seek>(
    zip: &mut ZipWriter<W>,
    contents: &mut dyn Read,
    path: &Path,
    fits: &dyn Fn(&W) -> bool,
) -> Result<(), Error> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::StorageFull => zip_failed(format!("{} is full", std::env::temp_dir().display())),
        _ => Error::unreadable(path, &error),
    };
    while zip.get_ref().is_none_or(fits) {
        if io::copy(&mut Read::take(&mut *contents, 1 << 20), zip).map_err(failed)? == 0 {
            break;
        }
    }
    Ok(())
}

pub(crate) fn temporary_file() -> Result<File, Error> {
    tempfile::tempfile().map_err(|error| {
        Error::Failed(format!("Unable to create a temporary file in {}: {error}", std::env::temp_dir().display()))
    })
}

/// `DEFAULT` compresses with Deflate and dates every entry 1980-01-01. Unpackers ignore the mode of an entry from Windows.
fn options(mode: u32) -> SimpleFileOptions {
    SimpleFileOptions::DEFAULT.system(System::Unix).unix_permissions(mode)
}

fn excluding(relative: &str, problem: &str) -> Error {
    Error::Usage(format!("'{}' {problem}; remove it or list it in {IGNORE_FILE}", relative.trim_end_matches('/')))
}

fn too_large(limit: &str) -> Error {
    Error::Usage(format!("The code exceeds the limit of {limit}; list what the action does not need in {IGNORE_FILE}"))
}

fn zip_failed(error: impl std::fmt::Display) -> Error {
    Error::Failed(format!("Unable to build the archive: {error}"))
}
