//! Git's ignore rules for an app's folder. The `ignore` crate matches the patterns. Its walker is not used, because it
//! cannot exempt a directory from the rules above it.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    rc::Rc,
};

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};
use whisp_client::text;
use whisp_plan::paths::IGNORES_CASE;

const MAX_FILE_BYTES: u64 = 1 << 20;
/// A file name that only a pattern for everything matches.
const ANY_NAME: &str = "\u{1}";

/// The ignore files that apply to the entries of one directory. Later ones take precedence. All paths are absolute.
#[derive(Clone, Default)]
pub(super) struct GitRules(Vec<Rc<IgnoreFile>>);

struct IgnoreFile {
    /// What its patterns are relative to.
    directory: PathBuf,
    lines: Vec<String>,
    matcher: Gitignore,
    /// Only on a system that ignores case.
    any_case_matcher: Option<Gitignore>,
}

impl GitRules {
    /// The rules that `folder` inherits from its repository; none outside of one.
    pub fn above(folder: &Path) -> Result<Self, String> {
        let mut rules = Self::default();
        let Some(top) = folder.ancestors().find(|directory| directory.join(".git").exists()) else { return Ok(rules) };
        for file in gitconfig_excludes_path().into_iter().chain([git_directory(top).join("info/exclude")]) {
            rules.0.extend(IgnoreFile::read(&file, top)?);
        }
        let parents: Vec<&Path> = folder.ancestors().skip(1).take_while(|parent| parent.starts_with(top)).collect();
        parents.into_iter().rev().try_fold(rules, Self::enter)
    }

    /// Adds the `.gitignore` of `directory`.
    pub fn enter(mut self, directory: &Path) -> Result<Self, String> {
        self.0.extend(IgnoreFile::read(&directory.join(".gitignore"), directory)?);
        Ok(self)
    }

    /// Removes the patterns that ignore everything in `directory`, such as `dist/*`.
    pub fn without_catch_all(self, directory: &Path) -> Result<Self, String> {
        let any_file = directory.join(ANY_NAME);
        let narrow = |file: Rc<IgnoreFile>| {
            let is_specific = |line: &&String| {
                let alone = IgnoreFile::new(&file.directory, vec![(*line).clone()]);
                !alone.is_ok_and(|alone| alone.ignores(&any_file, false) == Some(true))
            };
            IgnoreFile::new(&file.directory, file.lines.iter().filter(is_specific).cloned().collect())
        };
        self.0.into_iter().map(narrow).collect::<Result<_, _>>().map(Self)
    }

    pub fn ignores(&self, path: &Path) -> bool {
        let is_dir = path.is_dir();
        self.0.iter().rev().find_map(|file| file.ignores(path, is_dir)).unwrap_or(false)
    }

    /// Whether Git ignores `path` with `core.ignoreCase`, which it sets on Windows and macOS. Elsewhere it is false.
    pub fn ignores_in_any_case(&self, path: &Path) -> bool {
        let verdict = |file: &Rc<IgnoreFile>| file.verdict(file.any_case_matcher.as_ref()?, path, path.is_dir());
        self.0.iter().rev().find_map(verdict).unwrap_or(false)
    }
}

impl IgnoreFile {
    fn read(path: &Path, directory: &Path) -> Result<Option<Rc<Self>>, String> {
        if !path.is_file() {
            return Ok(None);
        }
        let text = text::read_list(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
        let lines: Vec<String> =
            text.split(['\n', '\r']).filter(|line| !line.starts_with('#')).map(str::to_owned).collect();
        Self::new(directory, lines).map(Some)
    }

    fn new(directory: &Path, lines: Vec<String>) -> Result<Rc<Self>, String> {
        let build = |ignores_case: bool| {
            compile(&lines, ignores_case)
                .map_err(|error| format!("the ignore rules of `{}`: {error}", directory.display()))
        };
        let (matcher, any_case_matcher) = (build(false)?, IGNORES_CASE.then(|| build(true)).transpose()?);
        Ok(Rc::new(Self { directory: directory.to_owned(), lines, matcher, any_case_matcher }))
    }

    /// `None` if no pattern matches.
    fn ignores(&self, path: &Path, is_dir: bool) -> Option<bool> {
        self.verdict(&self.matcher, path, is_dir)
    }

    fn verdict(&self, matcher: &Gitignore, path: &Path, is_dir: bool) -> Option<bool> {
        let found = matcher.matched(path.strip_prefix(&self.directory).ok()?, is_dir);
        (!found.is_none()).then(|| found.is_ignore())
    }
}

fn compile(lines: &[String], ignores_case: bool) -> Result<Gitignore, ignore::Error> {
    let mut builder = GitignoreBuilder::new(".");
    builder.case_insensitive(ignores_case)?;
    for line in lines {
        // Git, too, matches nothing with a malformed pattern.
        let _ = builder.add_line(None, line);
    }
    builder.build()
}

/// In a submodule or a linked work tree, `.git` is a file that names the directory.
fn git_directory(top: &Path) -> PathBuf {
    let link = fs::read_to_string(top.join(".git")).unwrap_or_default();
    let own = top.join(link.strip_prefix("gitdir:").unwrap_or(".git").trim());
    own.join(fs::read_to_string(own.join("commondir")).unwrap_or_default().trim())
}

/// The files in Git's index below `folder`, with their directories and `.`. Empty outside a repository or without `git`.
pub(super) fn tracked(folder: &Path) -> BTreeSet<String> {
    // A repository's `core.fsmonitor` names a program that Git would run.
    let arguments = ["-c", "core.fsmonitor=", "ls-files", "-z", "--recurse-submodules"];
    let listed = Command::new("git").args(arguments).current_dir(folder).output();
    let listed = listed.ok().filter(|it| it.status.success()).map(|it| it.stdout).unwrap_or_default();
    let mut names = BTreeSet::new();
    for mut name in String::from_utf8_lossy(&listed).split_terminator('\0') {
        while names.insert(name.to_owned()) {
            name = whisp_plan::paths::parent(name);
        }
    }
    names
}
