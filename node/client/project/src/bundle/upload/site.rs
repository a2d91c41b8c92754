//! Finds the files that a site must not publish: deployment settings, keys, dumps, and the source of servers, functions and
//! other apps.

mod server;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeSet, HashMap},
    io::Cursor,
    path::{Path, PathBuf},
};

use whisp_client::{
    contexts,
    source::{IGNORE_FILE, filter, packed},
    text,
};
use whisp_plan::{
    FileTree,
    paths::{file_name, has_extension},
    secret_files::{self, PublishedNames},
};

use super::{
    Upload, UploadScope,
    content::{self, PrivateContent},
    is_within, some,
};
use crate::{
    bundle::{FileUse, ManifestReader, UsedFiles},
    text_file::{MANIFESTS, read_yaml},
    yaml::Node,
};

/// Of the files that a function shares with a site, these may be the function's alone.
const CODE_EXTENSIONS: &[&str] = &[
    "js", "mjs", "cjs", "ts", "mts", "py", "rb", "php", "go", "java", "swift", "rs", "sh", "sql", "json", "yaml",
    "yml", "toml", "ini",
];
/// Of a page that is searched for the names of shared files.
const MAX_SOURCE_BYTES: u64 = 4 << 20;
/// Of an archive inside the user's zip file.
const MAX_PACKED_BYTES: u64 = 64 << 20;
const MAX_ARCHIVE_DEPTH: usize = 100;

pub(super) struct Site<'a> {
    upload: &'a Upload,
    scope: &'a UploadScope<'a>,
    /// The entries that the user has included by name.
    confirmed: &'a BTreeSet<String>,
    /// The real path of the served directory.
    directory: PathBuf,
    manifests: ManifestReader,
}

/// The names of the files that a site leaves out.
#[derive(Default)]
pub(super) struct Unpublished {
    /// They hold credentials or data.
    pub sensitive: BTreeSet<String>,
    /// The source of a server.
    pub server: BTreeSet<String>,
    /// Its settings, functions and other apps.
    pub deployment: BTreeSet<String>,
}

/// Whom a file belongs to. Of several claims, the last variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Site,
    /// It is published only if a page refers to it.
    Shared,
    Other,
}

impl<'a> Site<'a> {
    /// `None` if nothing is served.
    pub fn new(
        upload: &'a Upload,
        scope: &'a UploadScope<'a>,
        confirmed: &'a BTreeSet<String>,
        manifests: ManifestReader,
    ) -> Option<Self> {
        let directory = upload.root.join(scope.served?).canonicalize().ok()?;
        Some(Self { upload, scope, confirmed, directory, manifests })
    }

    /// The filter has already withheld the `secrets`.
    ///
    /// # Errors
    /// If the app's own server is among the files that visitors would get.
    pub fn unpublished(&self, secrets: &[String]) -> Result<Unpublished, String> {
        let (mut sensitive, mut server, mut withheld) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut used = self.used_from_outside();
        // A manifest with a key in it still says which files are functions.
        for path in secrets.iter().map(|name| self.upload.root.join(name)).filter(|path| path.is_file()) {
            let read = || text::read_to_search(&path, content::MAX_BYTES).ok();
            if let Some(PrivateContent::Project(manifest)) =
                content::examine(&path.to_string_lossy(), read, self.manifests)
            {
                used.extend(self.used_by(&manifest, &path));
            }
        }
        for name in self.candidates() {
            let path = self.upload.root.join(name);
            let is_small = self.upload.files[name] <= content::MAX_BYTES;
            let read = || is_small.then(|| text::read_to_search(&path, content::MAX_BYTES).ok()).flatten();
            let (head, served_name) = (filter::head(&path), below(self.served(), name));
            // The filter lets the keys of installed packages pass, but visitors get none.
            let is_private = || {
                !self.scope.is_built
                    && (secret_files::is_private(served_name, &head)
                        || packed::holds_private(name, || filter::open(&path)))
            };
            match content::examine(name, read, self.manifests) {
                Some(PrivateContent::Project(manifest)) => {
                    used.extend(self.used_by(&manifest, &path));
                    withheld.insert(name.clone());
                }
                None if !is_private() => {}
                None if secret_files::is_server_source(served_name, &head) => _ = server.insert(name.clone()),
                Some(PrivateContent::Credentials) | None => _ = sensitive.insert(name.clone()),
            }
        }
        let uses = self.by_real_path(used);
        let mut shared = Vec::new();
        for name in self.candidates().filter(|name| !sensitive.contains(*name)) {
            match self.owner(name, &uses) {
                Owner::Shared if !withheld.contains(name) && !server.contains(name) => shared.push(name),
                Owner::Other => _ = server.remove(name),
                Owner::Site | Owner::Shared => continue,
            }
            withheld.insert(name.clone());
        }
        server::check_own(self, &server, &withheld)?;
        let mut modules = server::modules(self, &server);
        modules.retain(|name| !sensitive.contains(*name) && !withheld.contains(*name));
        withheld.extend(server.iter().chain(modules.iter().copied()).cloned());
        shared.extend(&modules);
        self.release_referenced(shared, &mut withheld);
        server.extend(modules.into_iter().filter(|name| withheld.contains(*name)).cloned());
        withheld.retain(|name| !server.contains(name));
        Ok(Unpublished { sensitive, server, deployment: withheld })
    }

    fn served(&self) -> &str {
        self.scope.served.unwrap_or(".")
    }

    fn candidates(&self) -> impl Iterator<Item = &String> {
        self.upload.files.keys().filter(|name| self.scope.serves(name) && !self.confirmed.contains(*name))
    }

    /// What the `manifest` at `path` names.
    fn used_by(&self, manifest: &Node, path: &Path) -> UsedFiles {
        path.parent().map(|directory| (self.manifests.files_used_by)(manifest, directory)).unwrap_or_default()
    }

    /// What this command reads, and what `whisp deploy` would read in the site's directory or above it.
    fn used_from_outside(&self) -> UsedFiles {
        let mut used = self.scope.used_files.to_vec();
        used.extend(contexts::all_paths().into_iter().map(|path| (path, FileUse::Configuration)));
        for directory in self.directory.ancestors() {
            let paths = MANIFESTS.iter().map(|name| directory.join(name)).filter(|path| path.is_file());
            let manifests = paths.filter_map(|path| read_yaml(&path).ok());
            used.extend(manifests.flat_map(|manifest| (self.manifests.files_used_by)(&manifest, directory)));
        }
        used
    }

    /// Without the folders that hold the whole site, and those that the user has included by name.
    fn by_real_path(&self, used: UsedFiles) -> HashMap<PathBuf, Vec<FileUse>> {
        let confirmed: BTreeSet<PathBuf> = self.confirmed.iter().map(|name| self.upload.root.join(name)).collect();
        let mut uses = HashMap::<PathBuf, Vec<FileUse>>::new();
        for (path, usage) in used {
            let Ok(path) = path.canonicalize() else { continue };
            if path == self.directory && usage == FileUse::Function {
                uses.entry(path).or_default().push(FileUse::Included);
            } else if !self.directory.starts_with(&path) && !confirmed.contains(&path) {
                uses.entry(path).or_default().push(usage);
            }
        }
        uses
    }

    fn owner(&self, name: &str, uses: &HashMap<PathBuf, Vec<FileUse>>) -> Owner {
        let path = self.upload.root.join(name);
        let claims = path.ancestors().filter_map(|ancestor| uses.get(ancestor)).flatten();
        let owners = claims.map(|usage| match usage {
            FileUse::Configuration | FileUse::Function => Owner::Other,
            // The site's build may need a shared library, or the other members of its workspace.
            _ if !self.scope.is_only_for_visitors(name) => Owner::Site,
            FileUse::App => Owner::Other,
            FileUse::Included if has_extension(name, CODE_EXTENSIONS) => Owner::Shared,
            FileUse::Included => Owner::Site,
        });
        owners.max().unwrap_or(Owner::Site)
    }

    /// Publishes the `shared` files that a published page names, directly or through other such files.
    fn release_referenced<'s>(&'s self, mut shared: Vec<&'s String>, withheld: &mut BTreeSet<String>) {
        let is_published = |name: &&String| self.scope.serves(name) && !withheld.contains(*name);
        let mut unread: Vec<&String> = self.upload.files.keys().filter(is_published).collect();
        while !shared.is_empty()
            && let Some(name) = unread.pop()
        {
            // A README names files that no browser loads.
            if !has_extension(name, &["html", "htm", "js", "mjs"]) {
                continue;
            }
            let text = text::read_to_search(&self.upload.root.join(name), MAX_SOURCE_BYTES).unwrap_or_default();
            for referenced in shared.extract_if(.., |name| mentions(&text, file_name(name))) {
                withheld.remove(referenced);
                unread.push(referenced);
            }
        }
    }
}

/// Refuses a zip file that the user has made, if its `served` directory has what a folder would not publish.
pub(in crate::bundle) fn check_archive(
    archive: &FileTree,
    served: &str,
    manifests: ManifestReader,
) -> Result<(), String> {
    let published = PublishedNames::of(&archive.read(IGNORE_FILE).unwrap_or_default());
    let is_withheld = |name: &str| {
        secret_files::is_private(below(served, name), &|limit| archive.head(name, limit))
            || packed::holds_private(name, || archive.head(name, MAX_PACKED_BYTES).map(Cursor::new))
            || content::examine(name, || archive.read(name), manifests).is_some()
    };
    let is_exposed = |name: &str| is_within(name, served) && !published.contains(name) && is_withheld(name);
    let names = archive.find(MAX_ARCHIVE_DEPTH, &[], is_exposed);
    if names.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the zip file would publish the keys, dumps, server source or deployment settings in {}; remove them, deploy the folder, or \
         write `!NAME` in a {IGNORE_FILE} at the top of the zip",
        some(names)
    ))
}

/// The path of `name` from the `served` directory, which holds it.
fn below<'a>(served: &str, name: &'a str) -> &'a str {
    name.strip_prefix(served).and_then(|rest| rest.strip_prefix('/')).unwrap_or(name)
}

/// Whether `text` has `file` as the end of a path or as a whole word.
fn mentions(text: &str, file: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "._-(".contains(c);
    text.match_indices(file)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + file.len()..].starts_with(is_part))
}
