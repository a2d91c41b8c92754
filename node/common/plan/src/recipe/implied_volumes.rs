//! Finds the files that a project means to keep, although no recipe declares a volume.

use super::compose::{self, Mount};
use crate::FileTree;

const EXTENSIONS: [&str; 7] = ["py", "js", "mjs", "cjs", "ts", "go", "php"];

/// The mounts of the README's `docker run` commands.
pub(super) fn readme_mounts(tree: &FileTree) -> Vec<Mount> {
    let readme = ["README.md", "readme.md", "README.rst"].into_iter().find_map(|file| tree.read(file));
    let readme = readme.unwrap_or_default().replace(['"', '\'', '\r'], "").replace("\\\n", " ");
    let readme = pattern!(r"\$\(pwd\)|`pwd`").replace_all(&readme, ".");
    let commands = pattern!(r"(?:docker|podman) run [^`\n]*").find_iter(&readme).map(|command| command.as_str());
    // The last word covers options that `image` misreads.
    let starts_other_server = |command: &str| {
        image(command).into_iter().chain(command.split_whitespace().last()).any(compose::is_backing_service)
    };
    commands
        .filter(|command| !starts_other_server(command))
        .flat_map(|command| pattern!(r"\s(?:-v|--volume)[ =]+(\S+)").captures_iter(command))
        .filter_map(|option| compose::mount(".", &option[1].into()))
        .collect()
}

/// The image of a `docker run` command, without its tag.
fn image(command: &str) -> Option<&str> {
    let is_complete =
        pattern!(r"^(?:-[ditP]+|--(?:rm|detach|init|interactive|tty|privileged|read-only)|-\w[\d./].*|.*=.*)$");
    // Quoted values have lost their quotes, so a word is taken only if it looks like an image.
    let name = pattern!(r"^((?:[\w.:-]+/)*[a-z][\w.-]*)(?:[:@].*)?$");
    let mut words = command.split_whitespace().skip(2);
    while let Some(word) = words.next() {
        if let Some(found) = name.captures(word) {
            return Some(found.get(1)?.as_str());
        }
        if word.starts_with('-') && !is_complete.is_match(word) {
            words.next();
        }
    }
    None
}

/// The clause that names a source file which certainly keeps data on the disk: in a database other than SQLite, or in
/// a Django model's files.
pub(super) fn kept_files(tree: &FileTree) -> Option<String> {
    let database = pattern!(
        r#"(?:require\(|from )["'](?:nedb|lowdb|level|lokijs)["'/]|\bTinyDB\(|\b(?:b?bolt|badger|leveldb)\.Open"#
    );
    let in_memory = pattern!(r"MemoryStorage|\bMemory(?:Sync)?\b|[iI]nMemory");
    let remote_storage = pattern!(r"storages\.backends|cloudinary|minio_storage|django_s3");
    let sources = tree.sources(&EXTENSIONS);
    let has_remote_storage = sources.iter().any(|(_, text)| remote_storage.is_match(text));
    sources.iter().find_map(|(path, text)| {
        if database.is_match(text) && !in_memory.is_match(text) {
            return Some(format!("{path} opens a database in files"));
        }
        let has_field = pattern!(r"(?m)^[^#\n]*\bmodels\.(?:File|Image)Field\(").is_match(text);
        (has_field && !has_remote_storage).then(|| format!("{path} stores uploads in files"))
    })
}

/// The warning of [`kept_files`], or of a source file that writes uploads to the disk, perhaps only to process them.
pub(super) fn source_warning(tree: &FileTree) -> Option<String> {
    let writes_uploads = pattern!(
        r"\bUPLOAD_FOLDER\b|\bdiskStorage\(|\bmulter\(\{\s*dest\b|\bSaveUploadedFile\(|\bmove_uploaded_file\("
    );
    let sign = kept_files(tree).or_else(|| {
        let (path, _) = tree.sources(&EXTENSIONS).into_iter().find(|(_, text)| writes_uploads.is_match(text))?;
        Some(format!("{path} stores uploads in files"))
    })?;
    Some(format!(
        "{sign}. Unless the app is configured for an object store or a database \
         server, they will be lost: each container has its own files, and loses them when it stops"
    ))
}
