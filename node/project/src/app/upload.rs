//! Decides which of a folder's files are uploaded. An app is public, so in doubt a file stays here.

use std::{collections::BTreeSet, path::Path};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use whisp_client::{
    Error,
    source::{Archive, IGNORE_FILE},
};

use super::folder::{Folder, file_name, is_installed};

/// The one dotfile that is uploaded.
const WELL_KNOWN: &str = ".well-known";
/// Dotfiles that an app or its build may miss: those that start with one of these, or end in `rc`.
const SETTINGS: [&str; 6] = [".env", ".dev.vars", ".htaccess", ".babelrc", ".postcssrc", ".yarnrc"];
/// They describe the deployment, often with its secrets.
const PROJECT_FILES: [&str; 4] = ["manifest.yaml", "manifest.yml", "deployment.yaml", "deployment.yml"];
/// A message names this many files, and counts the rest.
const MAX_NAMED: usize = 5;

pub(super) struct Upload {
    pub archive: Archive,
    /// The files in the archive, with their sizes.
    pub files: Vec<(String, u64)>,
    pub warnings: Vec<String>,
    /// What `.gitignore` leaves out.
    pub ignored: Vec<String>,
}

/// Selects the files of `folder`, or only those of its directory `only`. `.gitignore` does not apply to a `needed` path,
/// because it usually lists what was built here.
pub(super) fn select(folder: &Folder, needed: &[String], only: Option<&str>) -> Result<Upload, String> {
    let root = folder.0.canonicalize().map_err(|error| Error::unreadable(&folder.0, &error).to_string())?;
    let rules = git_rules(folder)?;
    let (mut files, mut settings, mut ignored) = (Vec::new(), Vec::new(), Vec::new());
    let (mut names, mut forced) = (BTreeSet::from([".".to_owned()]), Vec::<String>::new());
    let mut archive = Archive::default();
    let added = archive.add_selected(&root, "", &mut |name, path, listed| {
        let base = file_name(name);
        if only.is_some_and(|only| !is_within(name, only) && !is_within(only, name)) {
            return Ok(false);
        }
        if is_hidden(base) {
            let is_setting = SETTINGS.iter().any(|start| base.starts_with(start)) || base.ends_with("rc");
            settings.extend((is_setting && !base.ends_with(".example") && path.is_file()).then(|| name.to_owned()));
            return Ok(false);
        }
        if is_installed(path) || listed == Some(false) || listed.is_none() && PROJECT_FILES.contains(&name) {
            return Ok(false);
        }
        let is_forced = forced.iter().any(|directory| is_within(name, directory));
        if !is_forced && rules.matched(name, path.is_dir()).is_ignore() {
            if listed.is_none() && !needed.iter().any(|needed| is_within(needed, name)) {
                ignored.push(name.to_owned());
                return Ok(false);
            }
            forced.push(name.to_owned());
        }
        if path.is_symlink() && path.canonicalize().is_ok_and(|target| !target.starts_with(&root)) {
            let next_step = format!("copy its target into the folder, or list it in {IGNORE_FILE}");
            return Err(Error::Usage(format!("`{name}` is a link that leads out of the folder; {next_step}")));
        }
        files.extend(path.metadata().ok().filter(|it| it.is_file()).map(|it| (name.to_owned(), it.len())));
        names.insert(name.to_owned());
        Ok(true)
    });
    added.map_err(|error| error.to_string())?;

    let has_files = |name: &str| {
        folder.path(name).is_symlink() || files.iter().any(|(file, _)| name == "." || is_within(file, name))
    };
    let is_behind_link = |name: &str| Path::new(name).ancestors().skip(1).any(|it| root.join(it).is_symlink());
    let is_uploaded = |name: &str| is_behind_link(name) || names.contains(name) && has_files(name);
    if let Some(name) = needed.iter().find(|name| !is_uploaded(name)) {
        return Err(match folder.path(name).exists() {
            true if name.split('/').any(is_hidden) && name != "." => {
                format!("`{name}` is never uploaded, as a dotfile")
            }
            true => format!("the app needs `{name}`, which is empty or left out; check .gitignore and {IGNORE_FILE}"),
            false => {
                format!("the folder has no `{name}`; correct the path, or name the command that writes it with --build")
            }
        });
    }
    files.sort();
    let mut warnings = Vec::new();
    if !settings.is_empty() {
        let has_variables = settings.iter().any(|name| file_name(name).starts_with(".env"));
        let next_step = if has_variables { "; set variables with --env or --env-file" } else { "" };
        warnings.push(format!("dotfiles are never uploaded, so the app lacks {}{next_step}", some(settings)));
    }
    Ok(Upload { archive, files, warnings, ignored })
}

/// The first of `names` in order, for a message.
pub(super) fn some(mut names: Vec<String>) -> String {
    names.sort();
    let more = names.len().saturating_sub(MAX_NAMED);
    names.truncate(MAX_NAMED);
    names.join(", ") + &if more == 0 { String::new() } else { format!(" and {more} more") }
}

fn is_hidden(file_name: &str) -> bool {
    file_name.starts_with('.') && file_name != WELL_KNOWN
}

fn is_within(name: &str, directory: &str) -> bool {
    Path::new(name).starts_with(directory)
}

/// The `.gitignore` at the top of the folder.
fn git_rules(folder: &Folder) -> Result<Gitignore, String> {
    let mut builder = GitignoreBuilder::new(".");
    for line in folder.configuration(".gitignore")?.unwrap_or_default().split(['\n', '\r']) {
        // Git, too, matches nothing with a malformed pattern.
        let _ = builder.add_line(None, line);
    }
    builder.build().map_err(|error| format!(".gitignore: {error}"))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;
    use crate::app::detect::tests::folder;

    fn names(upload: &Upload) -> Vec<&str> {
        upload.files.iter().map(|(name, _)| name.as_str()).collect()
    }

    #[test]
    fn secrets_and_installed_packages_stay_here() {
        let left_out = [
            ".env",
            ".npmrc",
            ".git/config",
            "a/.env.local",
            "a/.well-known/.x",
            "node_modules/a.js",
            "a/__pycache__/a.pyc",
            "env/pyvenv.cfg",
            "key.pem",
            "dist/a.js",
            "notes.md",
            "deployment.yaml",
        ];
        let mut files: Vec<_> =
            left_out.into_iter().chain([".well-known/a", "a/b.js", "cert.pem"]).map(|it| (it, "")).collect();
        files.extend([
            (".gitignore", "*.pem\r\n/dist\r\n[\r\n"),
            (IGNORE_FILE, "*.md\n!.env\n!cert.pem\n!node_modules"),
        ]);
        let (_guard, folder) = folder(&files);
        let upload = select(&folder, &[], None).unwrap();
        assert_eq!(names(&upload), [".well-known/a", "a/b.js", "cert.pem"]);
        assert_eq!(some(upload.ignored), "dist, key.pem");
        assert!(upload.warnings[0].contains("lacks .env, .npmrc, a/.env.local; set"), "{:?}", upload.warnings);

        let upload = select(&folder, &["dist".to_owned()], Some("dist")).unwrap();
        assert_eq!((names(&upload), upload.warnings.len()), (vec!["dist/a.js"], 0));
        for (needed, cause) in [("notes.md", "left out"), (".git", "dotfile"), ("out", "has no `out`")] {
            assert!(select(&folder, &[needed.to_owned()], None).err().unwrap().contains(cause), "{needed}");
        }
    }

    #[test]
    fn a_link_out_of_the_folder_is_refused() {
        let (_guard, parent) = folder(&[("secret", ""), ("site/index.html", "")]);
        let site = Folder(parent.path("site"));
        symlink("index.html", site.path("home.html")).unwrap();
        symlink("../secret", site.path("key")).unwrap();
        assert!(select(&site, &[], None).err().unwrap().contains("`key` is a link that leads out"));
        fs::write(site.path(IGNORE_FILE), "key").unwrap();
        assert_eq!(names(&select(&site, &[], None).unwrap()), ["home.html", "index.html"]);
    }
}
