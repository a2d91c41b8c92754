//! Decides which of a folder's files are uploaded: what Git would take, without secrets and caches.
//!
//! `walk` adds `git_rules` to the filter of all uploads. `site` then removes what visitors must not get, which `content`
//! helps to recognize.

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

pub(crate) use whisp_client::source::some;
use whisp_client::{
    Error,
    source::{Archive, IGNORE_FILE, Reason, Withheld, filter::Filter},
};
use whisp_plan::{FileTree, paths::join, secret_files::is_hidden};

pub(super) use self::site::check_archive;
use self::{
    site::{Site, Unpublished},
    walk::Walk,
};
use super::{FileUse, ManifestReader};

/// As many as an archive can have.
const MAX_LINKED_FILES: usize = 100_000;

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
    /// Whether a build writes the site. It may copy any file of `served`, and a node checks what it has written.
    pub is_built: bool,
    /// Commands and variables, which may name a key file.
    pub values: &'a [String],
    /// What the same deployment reads for other purposes.
    pub used_files: &'a [(PathBuf, FileUse)],
}

#[derive(Default)]
pub(crate) struct Upload {
    root: PathBuf,
    archive: Archive,
    /// The files, directories and links in the archive.
    entries: BTreeSet<String>,
    /// The files in the archive, with their sizes.
    pub files: BTreeMap<String, u64>,
    pub warnings: Vec<String>,
    /// What Git's ignore files leave out.
    pub ignored: Vec<String>,
    /// What a site leaves out because a server runs it.
    pub server_source: Vec<String>,
}

pub(super) fn select(folder: &Path, scope: &UploadScope<'_>, manifests: ManifestReader) -> Result<Upload, String> {
    let root = folder.canonicalize().map_err(|error| Error::unreadable(folder, &error).to_string())?;
    let (mut walk, mut archive) = (Walk::new(&root, scope)?, Archive::default());
    let added = archive
        .add_selected(&root, "", &mut |name, path, verdict| walk.visit(name, path, verdict).map_err(Error::Usage));
    added.map_err(|error| error.to_string())?;

    let Walk { entries, files, confirmed, secrets, ignored, untracked, unusable, .. } = walk;
    let mut upload = Upload { root, archive, entries, files, ignored, ..Upload::default() };
    let site = Site::new(&upload, scope, &confirmed, manifests);
    let Unpublished { sensitive, server, deployment } =
        site.map(|site| site.unpublished(&secrets)).transpose()?.unwrap_or_default();
    upload.remove(|name| sensitive.contains(name) || server.contains(name) || deployment.contains(name));
    for (names, reason) in [(&sensitive, Reason::NotForVisitors), (&server, Reason::ServerSource)] {
        for name in names {
            upload.archive.withhold(name, Withheld { folder: upload.root.clone(), name: name.clone(), reason });
        }
    }
    upload.server_source = server.into_iter().collect();
    upload.warnings = upload.archive.screen(scope.values).map_err(|error| error.to_string())?;
    if scope.served.is_some() {
        upload.add_confirmations()?;
    }
    // Visitors get a file as it is.
    upload.archive.keep_verbatim(|name| scope.is_only_for_visitors(name));
    upload.warn(
        upload.archive.restored_links().to_vec(),
        "Git checked out links as text, so the app gets them but its detection cannot follow",
        "if it must, clone with `git clone -c core.symlinks=true`",
    );
    let include = format!("write `!NAME` in {IGNORE_FILE}");
    upload.warn(
        deployment.into_iter().collect(),
        "deployment settings and the source of functions and other apps are not published, so the site lacks",
        &format!("list them in {IGNORE_FILE} to confirm it, or write `!NAME` there to upload one"),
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

    /// Tells the node, which checks a site again, which files the user publishes on purpose.
    fn add_confirmations(&mut self) -> Result<(), String> {
        let lines = Filter::of(&self.root).map_err(|error| error.to_string())?.confirmations().join("\n");
        if lines.is_empty() {
            return Ok(());
        }
        self.archive.add_text(IGNORE_FILE, lines).map_err(|error| error.to_string())
    }

    /// The directories in the archive, with `.` for its top.
    pub fn directories(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter(|name| !self.files.contains_key(*name)).map(String::as_str)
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
    warning.contains(&format!("{} {file};", whisp_client::source::LACKS_VARIABLE_FILES))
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

fn is_within(name: &str, directory: &str) -> bool {
    directory == "." || Path::new(name).starts_with(directory)
}
