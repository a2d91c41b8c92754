//! The one filter of every upload. It applies [`IGNORE_FILE`], and keeps keys and credentials on this machine.

use std::{
    cell::{LazyCell, RefCell},
    fs,
    io::Read,
    path::{Path, PathBuf},
};

use ignore::{
    Match,
    gitignore::{Gitignore, GitignoreBuilder},
};
use whisp_imports::enclosing;
use whisp_plan::{
    paths::{IGNORES_CASE, file_name},
    secret_files::{self, IGNORE_FILE, matches_any_name},
};

use super::packed;
use crate::{Error, platform, text};

/// Left out without a word, unless the ignore file takes them back with `!`.
const CLUTTER: [&str; 7] = [IGNORE_FILE, ".git", ".hg", ".svn", ".DS_Store", "Thumbs.db", "__pycache__"];
/// A buffer of this size takes most source files in one read.
const USUAL_FILE_BYTES: usize = 32 << 10;
const MAX_IGNORE_BYTES: u64 = 1 << 20;
/// Of the list of an installed Python package's files.
const MAX_RECORD_BYTES: u64 = 32 << 20;

/// What the filter says about a file or a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Ordinary,
    /// Such as `.git`.
    Clutter,
    /// The ignore file lists it.
    Excluded,
    /// It holds keys or credentials, and the ignore file does not send it by name.
    Secret,
    /// A line such as `!config/*` includes it along with everything beside it.
    IncludedWithAll,
    IncludedByName,
}

/// The filter of one folder. Names are relative to the folder.
pub struct Filter {
    root: PathBuf,
    lines: Gitignore,
    /// The lines that send files by name.
    confirmations: Vec<String>,
}

impl Filter {
    /// `root` is a real path.
    ///
    /// # Errors
    /// If its ignore file is unreadable or has an invalid line.
    pub fn of(root: &Path) -> Result<Self, Error> {
        let path = platform::simplified(root).join(IGNORE_FILE);
        let text = if path.exists() { text::read_list(&path, MAX_IGNORE_BYTES)? } else { String::new() };
        let own = text.lines().flat_map(|line| line.split('\r')).zip(1..);
        let mut builder = GitignoreBuilder::new(".");
        for (line, number) in CLUTTER.into_iter().map(|line| (line, 0)).chain(own) {
            if cfg!(windows) && has_backslash_separator(line) {
                return Err(Error::Usage(format!(
                    "{}:{number}: write `/` between folders, as in .gitignore",
                    path.display()
                )));
            }
            builder
                .case_insensitive(IGNORES_CASE && number == 0)
                .and_then(|builder| builder.add_line((number > 0).then(|| path.clone()), line))
                .map_err(|error| Error::Usage(format!("{}:{number}: {error}", path.display())))?;
        }
        let lines = builder.build().map_err(|error| Error::Usage(format!("{}: {error}", path.display())))?;
        let confirmations = secret_files::confirmations(&text).map(str::to_owned).collect();
        Ok(Self { root: root.to_owned(), lines, confirmations })
    }

    /// Judges the entry `name`, which is at `path`. Its directory has passed, and is given by its real path.
    pub fn judge(&self, name: &str, path: &Path) -> Verdict {
        let real = || if path.is_symlink() { real_path(path) } else { path.to_owned() };
        match self.listing(name, path.is_dir()) {
            listed @ (Verdict::Clutter | Verdict::Excluded | Verdict::IncludedByName) => listed,
            listed if !is_secret_at(&self.root, name, path, &real()) => listed,
            _ if self.confirms(name, path) => Verdict::IncludedByName,
            // `!.aws/config` sends that file, and nothing else of its directory.
            _ if self.confirms_below(name) => Verdict::IncludedWithAll,
            _ if is_installed(&self.root, path) => Verdict::Clutter,
            _ => Verdict::Secret,
        }
    }

    /// Whether `name` is a secret that must not leave this machine, whether or not the ignore file lists it.
    pub fn withholds(&self, name: &str, path: &Path) -> bool {
        is_secret(&self.root, name, path) && !self.confirms(name, path) && !is_installed(&self.root, path)
    }

    /// Whether a `!` line names the entry or its secret directory. So may a line above the folder, by a path.
    pub fn confirms(&self, name: &str, path: &Path) -> bool {
        let is_named = |name: &str, is_dir| self.listing(name, is_dir) == Verdict::IncludedByName;
        let confirms_above = |directory: &Path| {
            let full = format!("{}/{name}", beyond(directory, &self.root));
            Self::of(directory).is_ok_and(|above| match above.lines.matched(full, path.is_dir()) {
                Match::Whitelist(line) => line.original().contains('/') && !matches_any_name(line.original()),
                _ => false,
            })
        };
        is_named(name, path.is_dir())
            || directories(name).any(|directory| secret_files::has_secret_name(directory) && is_named(directory, true))
            || enclosing(&self.root).into_iter().skip(1).filter(|it| it.join(IGNORE_FILE).exists()).any(confirms_above)
    }

    /// Whether a line without wildcards leaves out the file `name`, so that the user knows of it.
    pub fn excludes_by_name(&self, name: &str) -> bool {
        matches!(self.lines.matched(name, false), Match::Ignore(line) if !line.original().contains(['*', '?', '[']))
    }

    /// The lines of the ignore file that send files by name.
    pub fn confirmations(&self) -> &[String] {
        &self.confirmations
    }

    fn confirms_below(&self, directory: &str) -> bool {
        let is_below = |line: &String| line.trim_start_matches(['!', '/']).starts_with(&format!("{directory}/"));
        self.confirmations.iter().any(is_below)
    }

    fn listing(&self, name: &str, is_dir: bool) -> Verdict {
        match self.lines.matched(name, is_dir) {
            Match::None => Verdict::Ordinary,
            Match::Ignore(line) if line.from().is_none() => Verdict::Clutter,
            Match::Ignore(_) => Verdict::Excluded,
            Match::Whitelist(line) if matches_any_name(line.original()) => Verdict::IncludedWithAll,
            Match::Whitelist(_) => Verdict::IncludedByName,
        }
    }
}

/// Judges a file or directory that is added by itself, from the project at `top`. The nearest ignore file that has a
/// line for it decides.
pub(super) fn judge_alone(top: &Path, path: &Path) -> Result<Verdict, Error> {
    let above = path.parent().map(enclosing).unwrap_or_default();
    for directory in above.into_iter().filter(|it| it.join(IGNORE_FILE).is_file()) {
        let (filter, name) = (Filter::of(directory)?, beyond(directory, path));
        if filter.confirms(&name, path) {
            return Ok(Verdict::IncludedByName);
        }
        let is_listed = |name: &str, is_dir| filter.listing(name, is_dir) == Verdict::Excluded;
        if is_listed(&name, path.is_dir()) || directories(&name).any(|directory| is_listed(directory, true)) {
            return Ok(Verdict::Excluded);
        }
    }
    Ok(if is_secret_alone(top, path) { Verdict::Secret } else { Verdict::Ordinary })
}

pub(super) fn is_secret_alone(top: &Path, path: &Path) -> bool {
    let name = beyond(top, path);
    let is_in_ignored_directory = || path.ancestors().skip(1).take_while(|it| *it != top).any(is_ignored_by_git);
    is_secret(top, &name, path) || secret_files::is_named_like_secret(&name) && is_in_ignored_directory()
}

/// Gives the first bytes of a regular file to the tests of [`secret_files`]. It reads each of them once.
pub fn head(path: &Path) -> impl Fn(u64) -> Option<Vec<u8>> {
    let (file, bytes) = (LazyCell::new(move || open(path)), RefCell::new(Vec::with_capacity(USUAL_FILE_BYTES)));
    move |limit| {
        let mut bytes = bytes.borrow_mut();
        file.as_ref()?.take(limit.saturating_sub(bytes.len() as u64)).read_to_end(&mut bytes).ok()?;
        Some(bytes[..bytes.len().min(usize::try_from(limit).ok()?)].to_vec())
    }
}

/// Opens a regular file, for the tests of [`packed`].
pub fn open(path: &Path) -> Option<fs::File> {
    path.is_file().then(|| fs::File::open(path).ok())?
}

fn is_secret(root: &Path, name: &str, path: &Path) -> bool {
    is_secret_at(root, name, path, &real_path(path))
}

fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// A link may have a harmless name, so the entry is also judged by its real path. An installed package is public, and
/// may need its own keys, but a local `.env` can lie anywhere.
fn is_secret_at(root: &Path, name: &str, path: &Path, real: &Path) -> bool {
    let real_name = beyond(root, real);
    let head = head(path);
    let looks_secret = |name: &str| {
        secret_files::is_secret(name, &head)
            || directories(name).any(secret_files::has_secret_name)
            || packed::holds_secret(name, || open(path))
            || secret_files::is_named_like_secret(name) && path.is_file() && is_ignored_by_git(path)
    };
    if file_name(name).starts_with('.') && secret_files::has_variables(name) {
        return true;
    }
    !is_in_node_modules(&real_name)
        && (looks_secret(name) || real_name != name && looks_secret(&real_name))
        && !is_installed(root, path)
}

pub(super) fn is_in_node_modules(name: &str) -> bool {
    directories(name).any(|directory| file_name(directory) == "node_modules")
}

/// Whether a package manager has put the file there.
fn is_installed(root: &Path, path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else { return false };
    let name = beyond(root, &real);
    let has_installed = |directory: &Path| {
        let is_vendor = directory.ends_with("vendor")
            && ["autoload.php", "modules.txt", "bundle"].iter().any(|mark| directory.join(mark).exists());
        is_vendor || directory.join("pyvenv.cfg").is_file() || is_recorded(directory, &real)
    };
    is_in_node_modules(&name) || real.ancestors().skip(1).take(name.split('/').count()).any(has_installed)
}

/// Whether pip has installed `path` into `directory`.
fn is_recorded(directory: &Path, path: &Path) -> bool {
    let name = beyond(directory, path);
    let is_listed = |line: &str| line.strip_prefix(&name).is_some_and(|rest| rest.starts_with([',', '/']));
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let packages = entries.filter(|path| path.extension().is_some_and(|it| it == "dist-info"));
    let mut records = packages.filter_map(|package| text::read(&package.join("RECORD"), MAX_RECORD_BYTES).ok());
    records.any(|record| record.lines().any(is_listed))
}

/// Whether the nearest `.gitignore` that has a line for `path` singles it out.
fn is_ignored_by_git(path: &Path) -> bool {
    let directories = path.parent().map(enclosing).unwrap_or_default();
    let mut files = directories.into_iter().map(|it| it.join(".gitignore")).filter(|file| file.is_file());
    let verdict = files.find_map(|file| match Gitignore::new(file).0.matched(path, path.is_dir()) {
        Match::None => None,
        Match::Ignore(line) => Some(!matches_any_name(line.original())),
        Match::Whitelist(_) => Some(false),
    });
    verdict == Some(true)
}

/// The part of `path` after what it has in common with `directory`.
pub(super) fn beyond(directory: &Path, path: &Path) -> String {
    let shared = path.components().zip(directory.components()).take_while(|(one, other)| one == other).count();
    platform::slashed(&path.components().skip(shared).collect::<PathBuf>())
}

/// The directories that lead to `name`.
pub(super) fn directories(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(end, _)| &name[..end])
}

/// A backslash escapes the next character, so `config\keys` would leave out nothing.
fn has_backslash_separator(line: &str) -> bool {
    !line.starts_with('#')
        && line.split('\\').skip(1).any(|rest| !rest.starts_with(['#', '!', ' ', '[', ']', '{', '}']))
}
