//! Decides which of a folder's files are uploaded: what Git would take, without secrets and caches.
//!
//! `walk` judges each entry with `git_rules` and `private`, and `tokens` edits the configuration of registries.
//! `site` then removes what visitors must not get, which `content` helps to recognize.

mod content;
mod git_rules;
mod site;
#[cfg(test)]
mod tests;
mod walk;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use whisp_client::{
    Error,
    source::{
        Archive, IGNORE_FILE,
        private::{self, is_hidden},
        tokens::{self, RegistryFile},
    },
    text,
};
use whisp_plan::{
    FileTree,
    paths::{file_name, has_extension, join},
};

pub(super) use self::site::archive_warning;
use self::{site::Site, walk::Walk};
use crate::manifest::FileUse;

/// Begins the warning that names files such as `.env`.
const LACKS_VARIABLE_FILES: &str = "files with variables stay on this machine, so the app lacks";
/// A message names this many files, and counts the rest.
const MAX_NAMED: usize = 5;
/// As many as an archive can have.
const MAX_LINKED_FILES: usize = 100_000;
/// Of a file that is searched for the names of keys.
const MAX_SOURCE_BYTES: u64 = 4 << 20;

/// What the plan says about the files.
#[derive(Default)]
pub(super) struct UploadScope<'a> {
    /// `.gitignore` does not apply to these paths, because it usually lists what was built here.
    pub needed: &'a [String],
    pub excluded: &'a [String],
    /// The directory whose files may become public.
    pub served: Option<&'a str>,
    /// Whether nothing runs or builds, so that only `served` matters.
    pub is_only_served: bool,
    /// Commands and variables, which may name a key file.
    pub values: &'a [String],
    /// What the same deployment reads for other purposes.
    pub used_files: &'a [(PathBuf, FileUse)],
}

#[derive(Default)]
pub(super) struct Upload {
    root: PathBuf,
    archive: Archive,
    /// The files, directories and links in the archive.
    entries: BTreeSet<String>,
    /// The files in the archive, with their sizes.
    pub files: BTreeMap<String, u64>,
    pub warnings: Vec<String>,
    /// What Git's ignore files leave out.
    pub ignored: Vec<String>,
}

pub(super) fn select(folder: &Path, scope: &UploadScope<'_>) -> Result<Upload, String> {
    let root = folder.canonicalize().map_err(|error| Error::unreadable(folder, &error).to_string())?;
    let (mut walk, mut archive) = (Walk::new(&root, scope)?, Archive::default());
    let added =
        archive.add_selected(&root, "", &mut |name, path, rule| walk.visit(name, path, rule).map_err(Error::Usage));
    added.map_err(|error| error.to_string())?;

    let Walk { entries, files, confirmed, ignored, mut secrets, untracked, unusable, .. } = walk;
    let mut upload = Upload { root, archive, entries, files, warnings: Vec::new(), ignored };
    let withheld = Site::new(&upload, scope, &confirmed).map(|site| site.withheld()).unwrap_or_default();
    upload.remove(|name| withheld.contains(name));
    let used = upload.take_used(&mut secrets, scope);
    for name in &used {
        upload.add_file(&upload.root.join(name), name)?;
    }
    // Visitors get a file as it is.
    upload.archive.keep_verbatim(|name| scope.is_only_for_visitors(name));
    upload.warn(
        upload.archive.restored_links().to_vec(),
        "Git checked out links as text, so the app gets them but its detection cannot follow",
        "if it must, clone with `git clone -c core.symlinks=true`",
    );
    let (variables, keys) = secrets.into_iter().partition(|name| private::has_variables(name));
    let include = format!("write `!NAME` in {IGNORE_FILE}");
    upload.warn(variables, LACKS_VARIABLE_FILES, "set variables with --env or --env-file");
    upload.warn(
        keys,
        "keys and credentials stay on this machine, so the app lacks",
        &format!("use a secret, or {include}"),
    );
    upload.warn(
        withheld.into_iter().collect(),
        "deployment settings, keys and the source of functions and other apps are not published, so the site lacks",
        &format!("list them in {IGNORE_FILE} to confirm it, or write `!NAME` there to upload one"),
    );
    upload.warn(
        used,
        "these files look private, but are uploaded because the app names them:",
        &format!("use a secret, or {include} to confirm it"),
    );
    upload.warn(
        untracked,
        "dotfiles that Git does not track stay on this machine, so the app lacks",
        &format!("run `git add`, or {include}"),
    );
    upload.warn(
        unusable,
        "the host cannot use, and does not get,",
        &format!("list them in {IGNORE_FILE} to confirm it"),
    );
    upload.remove_tokens()?;
    upload.check_needed(scope.needed)?;
    Ok(upload)
}

impl Upload {
    /// The folder as the node will see it.
    pub fn tree(&self) -> FileTree {
        let links = self.entries.iter().filter(|name| self.root.join(name).is_symlink());
        let linked = links.filter_map(|link| self.files_behind(link)).flatten().take(MAX_LINKED_FILES);
        let files = self.files.keys().filter(|name| !self.root.join(name).is_symlink()).cloned();
        FileTree::folder(&self.root).only_files(files.chain(linked))
    }

    /// The uploaded files that `link` leads to, by their paths through it.
    fn files_behind(&self, link: &str) -> Option<Vec<String>> {
        let target = self.root.join(link).canonicalize().ok()?;
        let target = target.strip_prefix(&self.root).ok()?;
        let below = self.files.keys().filter_map(|name| Path::new(name).strip_prefix(target).ok()?.to_str());
        Some(below.map(|rest| join(link, rest)).collect())
    }

    pub fn add_file(&mut self, path: &Path, name: &str) -> Result<(), String> {
        self.entries.insert(name.to_owned());
        self.files.insert(name.to_owned(), path.metadata().map_or(0, |metadata| metadata.len()));
        self.archive.add(path, name).map_err(|error| error.to_string())
    }

    pub fn add_text(&mut self, name: &str, text: String) -> Result<(), String> {
        self.files.insert(name.to_owned(), text.len() as u64);
        self.archive.add_text(name, text).map_err(|error| error.to_string())
    }

    /// The zip in base64. It lacks large dot directories, which few builds read, if only they exceed one request.
    pub fn zip(&mut self) -> Result<String, String> {
        for (hidden, size) in self.dispensable() {
            self.remove(|name| is_within(name, &hidden));
            self.warnings.push(format!(
                "the app lacks {hidden}, because its {} MB would make the upload exceed 36 MB; if the app needs it, give it \
                 a name without the dot",
                size >> 20
            ));
        }
        self.archive.clone().finish().map(|code| code.text).map_err(|error| error.to_string())
    }

    pub fn archive(&self) -> Archive {
        self.archive.clone()
    }

    /// The fewest large dot entries without which the zip fits into one request.
    fn dispensable(&self) -> Vec<(String, u64)> {
        let mut hidden = self.large_entries();
        hidden.retain(|(name, _)| is_hidden(name));
        let fits_without = |count: &usize| {
            let mut archive = self.archive.clone();
            archive.retain(|name, _| !hidden[..*count].iter().any(|(hidden, _)| is_within(name, hidden)));
            matches!(archive.undivided(), Ok(Some(_)))
        };
        if !hidden.is_empty() {
            let count = (0..=hidden.len()).find(fits_without);
            hidden.truncate(count.unwrap_or(0));
        }
        hidden
    }

    fn remove(&mut self, matches: impl Fn(&str) -> bool) {
        self.archive.retain(|name, _| !matches(name));
        self.files.retain(|name, _| !matches(name));
        self.entries.retain(|name| !matches(name));
    }

    /// What has a megabyte or more at the top of the folder, the largest first.
    fn large_entries(&self) -> Vec<(String, u64)> {
        let mut sizes = BTreeMap::<String, u64>::new();
        for (name, size) in &self.files {
            *sizes.entry(name.split('/').next().unwrap_or(name).to_owned()).or_default() += size;
        }
        let mut sizes: Vec<(String, u64)> = sizes.into_iter().filter(|(_, size)| *size >= 1 << 20).collect();
        sizes.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
        sizes
    }

    /// Removes those of the `secrets` that the app evidently reads, such as its signing key, and returns them.
    fn take_used(&self, secrets: &mut Vec<String>, scope: &UploadScope<'_>) -> Vec<String> {
        let may_be_used = |name: &str| {
            let path = self.root.join(name);
            !is_hidden(name) && !scope.serves(name) && path.is_file() && !walk::leads_out(&path, &self.root)
        };
        let mut used = Vec::new();
        if !secrets.iter().any(|name| may_be_used(name)) {
            return used;
        }
        let is_source = |name: &&String| !is_hidden(name) && !has_extension(name, &["md", "rst", "txt", "html"]);
        let read = |name: &String| text::read(&self.root.join(name), MAX_SOURCE_BYTES).ok();
        for text in scope.values.iter().cloned().chain(self.files.keys().filter(is_source).filter_map(read)) {
            used.extend(secrets.extract_if(.., |name| mentions(&text, file_name(name)) && may_be_used(name)));
        }
        used
    }

    fn remove_tokens(&mut self) -> Result<(), String> {
        let files: Vec<_> =
            self.files.keys().filter_map(|name| Some((name.clone(), RegistryFile::of(name)?))).collect();
        let (mut edited, mut with_passwords) = (Vec::new(), Vec::new());
        for (name, format) in files {
            let (cleaned, had_tokens) =
                format.read_cleaned(&self.root.join(&name)).map_err(|error| error.to_string())?;
            with_passwords.extend(tokens::has_url_password(&cleaned).then(|| name.clone()));
            if had_tokens {
                self.add_text(&name, cleaned)?;
                edited.push(name);
            }
        }
        self.warn(edited, tokens::LEFT_OUT, tokens::NEXT_STEP);
        self.warn(with_passwords, "a URL with a password is uploaded in", tokens::NEXT_STEP);
        Ok(())
    }

    pub fn check_needed(&self, needed: &[String]) -> Result<(), String> {
        let is_link = |name: &Path| self.root.join(name).is_symlink();
        let has_files = |name: &str| is_link(name.as_ref()) || self.files.keys().any(|file| is_within(file, name));
        let is_behind_link = |name: &str| Path::new(name).ancestors().skip(1).any(is_link);
        let is_uploaded = |name: &str| is_behind_link(name) || self.entries.contains(name) && has_files(name);
        let Some(name) = needed.iter().find(|name| !is_uploaded(name)) else { return Ok(()) };
        Err(match self.root.join(name).exists() {
            true => {
                format!("the app needs `{name}`, which is empty or left out; `!{name}` in {IGNORE_FILE} includes it")
            }
            false => {
                format!("the folder has no `{name}`; correct the path, or name the command that writes it with --build")
            }
        })
    }

    fn warn(&mut self, names: Vec<String>, cause: &str, next_step: &str) {
        if !names.is_empty() {
            self.warnings.push(format!("{cause} {}; {next_step}", some(names)));
        }
    }
}

/// Whether `warning` says that `file` is the only file with variables that an upload leaves out.
#[cfg(target_os = "linux")]
pub(crate) fn lacks_only_variable_file(warning: &str, file: &str) -> bool {
    warning.contains(&format!("{LACKS_VARIABLE_FILES} {file};"))
}

impl UploadScope<'_> {
    fn serves(&self, name: &str) -> bool {
        self.served.is_some_and(|directory| is_within(name, directory))
    }

    /// If everything may be served, the folder also has the files that build or start the app.
    fn is_only_for_visitors(&self, name: &str) -> bool {
        self.is_only_served || self.served != Some(".") && self.serves(name)
    }
}

/// Whether `text` has `file` as the end of a path or as a whole word.
fn mentions(text: &str, file: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "._-(".contains(c);
    text.match_indices(file)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + file.len()..].starts_with(is_part))
}

/// The first of `names` in order, for a message.
pub(crate) fn some(mut names: Vec<String>) -> String {
    names.sort();
    let more = names.len().saturating_sub(MAX_NAMED);
    names.truncate(MAX_NAMED);
    names.join(", ") + &if more == 0 { String::new() } else { format!(" and {more} more") }
}

fn is_within(name: &str, directory: &str) -> bool {
    directory == "." || Path::new(name).starts_with(directory)
}
