//! Judges the entries of a folder, each after its directory.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    path::{Path, PathBuf},
};

use whisp_client::source::{IGNORE_FILE, filter::Verdict, private};
use whisp_plan::{
    FileTree,
    paths::{file_name, parent},
    secret_files,
};

use super::{
    UploadScope,
    git_rules::{self, GitRules},
    is_hidden, is_within,
};
use crate::text_file::{DEPLOYMENT_FILES, MANIFESTS};

pub(super) struct Walk<'a> {
    root: PathBuf,
    scope: &'a UploadScope<'a>,
    directories: HashMap<String, Directory>,
    tracked: OnceCell<BTreeSet<String>>,
    pub entries: BTreeSet<String>,
    pub files: BTreeMap<String, u64>,
    /// The entries that a `!` line includes by name.
    pub confirmed: BTreeSet<String>,
    pub secrets: Vec<String>,
    pub ignored: Vec<String>,
    pub untracked: Vec<String>,
    /// Dotfiles and ignored files that are special files, lead out of the folder or configure another web server.
    pub unusable: Vec<String>,
}

/// The rules for the entries of a directory.
struct Directory {
    rules: GitRules,
    /// With those that an ignored but needed directory is exempt from.
    all_rules: GitRules,
    /// Whether Git ignores it but tracks some of its files.
    is_only_tracked: bool,
}

enum Choice {
    Upload,
    Skip,
    Ignored,
    Secret,
    Untracked,
    Unusable,
}

impl<'a> Walk<'a> {
    pub fn new(root: &Path, scope: &'a UploadScope<'a>) -> Result<Self, String> {
        let rules = exempt_directory(GitRules::above(root)?, root)?.enter(root)?;
        let top = Directory { all_rules: rules.clone(), rules, is_only_tracked: false };
        Ok(Self {
            root: root.to_owned(),
            scope,
            directories: HashMap::from([(".".to_owned(), top)]),
            tracked: OnceCell::new(),
            entries: BTreeSet::from([".".to_owned()]),
            files: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            secrets: Vec::new(),
            ignored: Vec::new(),
            untracked: Vec::new(),
            unusable: Vec::new(),
        })
    }

    /// Whether the entry is wanted. The archive withholds a wanted secret, and names it.
    pub fn visit(&mut self, name: &str, path: &Path, verdict: Verdict) -> Result<bool, String> {
        let left_out = match self.judge(name, path, verdict) {
            Choice::Upload => return self.add(name, path, verdict).map(|()| true),
            Choice::Secret => {
                self.secrets.push(name.to_owned());
                return Ok(true);
            }
            Choice::Skip => return Ok(false),
            Choice::Ignored => &mut self.ignored,
            Choice::Untracked => &mut self.untracked,
            Choice::Unusable => &mut self.unusable,
        };
        left_out.push(name.to_owned());
        Ok(false)
    }

    fn judge(&self, name: &str, path: &Path, verdict: Verdict) -> Choice {
        let scope = self.scope;
        let leads_to_served = scope.served.is_some_and(|served| is_within(served, name));
        let is_irrelevant = scope.is_only_served && !scope.serves(name) && !leads_to_served;
        if is_irrelevant || verdict == Verdict::Excluded || private::is_never_uploaded(path) {
            return Choice::Skip;
        }
        if verdict == Verdict::IncludedByName {
            return Choice::Upload;
        }
        let (is_needed, is_dotfile) = (self.is_needed(name, verdict), is_hidden(file_name(name)));
        if is_dotfile && verdict == Verdict::Secret {
            return Choice::Secret;
        }
        if scope.is_only_served && is_dotfile && !leads_to_served {
            return if file_name(name) == ".htaccess" { Choice::Unusable } else { Choice::Skip };
        }
        let is_local = MANIFESTS.contains(&name)
            || DEPLOYMENT_FILES.contains(&name)
            || private::is_tool_state(name)
            || scope.excluded.iter().any(|excluded| excluded == name)
            || verdict == Verdict::Clutter;
        if is_local && !is_needed {
            return Choice::Skip;
        }
        if verdict == Verdict::Secret {
            return Choice::Secret;
        }
        let is_ignored = !is_needed && self.is_ignored(name, path);
        let is_committed_by_mistake =
            || self.is_at_risk(name) || path.is_file() && secret_files::is_named_like_secret(name);
        if is_ignored && (!self.tracked().contains(name) || is_committed_by_mistake()) {
            return Choice::Ignored;
        }
        if (is_hidden(name) || is_ignored) && (leads_out(path, &self.root) || !(path.is_file() || path.is_dir())) {
            return Choice::Unusable;
        }
        if is_dotfile && !is_needed && self.is_untracked(name) && !is_declaration(name) {
            return Choice::Untracked;
        }
        Choice::Upload
    }

    fn add(&mut self, name: &str, path: &Path, verdict: Verdict) -> Result<(), String> {
        if leads_out(path, &self.root) {
            let next_step = format!("copy its target into the folder, or list it in {IGNORE_FILE}");
            return Err(format!("`{name}` is a link that leads out of the folder; {next_step}"));
        }
        if path.is_dir() {
            let directory = self.enter(name, path, verdict)?;
            self.directories.insert(name.to_owned(), directory);
        }
        self.files.extend(path.metadata().ok().filter(|it| it.is_file()).map(|it| (name.to_owned(), it.len())));
        self.entries.insert(name.to_owned());
        self.confirmed.extend((verdict == Verdict::IncludedByName).then(|| name.to_owned()));
        Ok(())
    }

    fn enter(&self, name: &str, path: &Path, verdict: Verdict) -> Result<Directory, String> {
        let outer = &self.directories[parent(name)];
        let (is_ignored, is_needed) = (self.is_ignored(name, path), self.is_needed(name, verdict));
        // The rules that ignore a build's directory often ignore its kinds of files too.
        let inherited = if is_ignored { GitRules::default() } else { outer.rules.clone() };
        let (mut rules, mut all_rules) = (inherited.enter(path)?, outer.all_rules.clone().enter(path)?);
        if is_needed {
            (rules, all_rules) = (exempt_directory(rules, path)?, exempt_directory(all_rules, path)?);
        }
        Ok(Directory { rules, all_rules, is_only_tracked: is_ignored && !is_needed })
    }

    fn is_needed(&self, name: &str, verdict: Verdict) -> bool {
        matches!(verdict, Verdict::IncludedByName | Verdict::IncludedWithAll)
            || self.scope.needed.iter().any(|needed| is_within(needed, name))
    }

    fn is_ignored(&self, name: &str, path: &Path) -> bool {
        let directory = &self.directories[parent(name)];
        let is_at_risk = self.is_at_risk(name);
        // A tracked file is uploaded as it would be from Linux, where a pattern in another case does not match it.
        let ignores =
            |rules: &GitRules| rules.ignores(path) || rules.ignores_in_any_case(path) && !self.tracked().contains(name);
        directory.is_only_tracked || ignores(&directory.rules) || is_at_risk && ignores(&directory.all_rules)
    }

    /// Whether visitors would get a file that looks private.
    fn is_at_risk(&self, name: &str) -> bool {
        self.scope.serves(name) && secret_files::is_sensitive(name)
    }

    /// Whether Git tracks other files of the entry's directory, but not the entry.
    fn is_untracked(&self, name: &str) -> bool {
        self.tracked().contains(parent(name)) && !self.tracked().contains(name)
    }

    fn tracked(&self) -> &BTreeSet<String> {
        self.tracked.get_or_init(|| git_rules::tracked(&self.root))
    }
}

/// Whether the dotfile selects a version or configures the installation. It counts before its first commit.
fn is_declaration(name: &str) -> bool {
    let names = [".nvmrc", ".tool-versions", ".mise.toml", ".npmrc", ".yarnrc", ".yarnrc.yml", ".gitignore"];
    name.ends_with("-version") || names.contains(&file_name(name))
}

pub(super) fn leads_out(path: &Path, root: &Path) -> bool {
    path.is_symlink() && path.canonicalize().is_ok_and(|target| !target.starts_with(root))
}

/// The rules inside a directory that the app needs. `dist/*` counts as `dist`, unless `!` lines select some of its files.
fn exempt_directory(rules: GitRules, directory: &Path) -> Result<GitRules, String> {
    let entries = FileTree::folder(directory).children(".");
    let ignores_all = entries.iter().all(|name| rules.ignores(&directory.join(name)));
    if ignores_all { rules.without_catch_all(directory) } else { Ok(rules) }
}
