//! Decides which of a folder's files are uploaded. An app is public, so in doubt a file stays here.

use std::{
    collections::{BTreeSet, HashMap},
    path::Path,
};

use whisp_client::{
    Error,
    source::{Archive, IGNORE_FILE},
};

use super::{
    folder::{Folder, file_name, is_installed},
    git_rules::GitRules,
};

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
    /// What Git's ignore files leave out.
    pub ignored: Vec<String>,
}

/// Selects the files of `folder`, or only those of its directory `only`. `.gitignore` does not apply to a `needed` path,
/// because it usually lists what was built here.
pub(super) fn select(folder: &Folder, needed: &[String], only: Option<&str>) -> Result<Upload, String> {
    let root = folder.0.canonicalize().map_err(|error| Error::unreadable(&folder.0, &error).to_string())?;
    let top_rules = exempt_directory(GitRules::above(&root)?, &root)?.enter(&root)?;
    // By the name of the directory whose entries they apply to.
    let mut rules = HashMap::from([(String::new(), top_rules)]);
    let (mut files, mut settings, mut ignored) = (Vec::new(), Vec::new(), Vec::new());
    let mut names = BTreeSet::from([".".to_owned()]);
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
        let parent_rules = &rules[name.rsplit_once('/').map_or("", |(parent, _)| parent)];
        let is_ignored = parent_rules.ignores(path);
        let is_needed = listed == Some(true) || needed.iter().any(|needed| is_within(needed, name));
        if is_ignored && !is_needed {
            ignored.push(name.to_owned());
            return Ok(false);
        }
        if path.is_symlink() && path.canonicalize().is_ok_and(|target| !target.starts_with(&root)) {
            let next_step = format!("copy its target into the folder, or list it in {IGNORE_FILE}");
            return Err(Error::Usage(format!("`{name}` is a link that leads out of the folder; {next_step}")));
        }
        if path.is_dir() {
            // The rules that ignore a build's directory often ignore its kinds of files too.
            let inherited = if is_ignored { GitRules::default() } else { parent_rules.clone() };
            let own =
                inherited.enter(path).and_then(|own| if is_needed { exempt_directory(own, path) } else { Ok(own) });
            rules.insert(name.to_owned(), own.map_err(Error::Usage)?);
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

/// The rules inside a directory that the app needs. `dist/*` counts as `dist`, unless `!` lines select some of its files.
fn exempt_directory(rules: GitRules, directory: &Path) -> Result<GitRules, String> {
    let entries = Folder(directory.to_owned()).children("");
    let ignores_all = entries.iter().all(|name| rules.ignores(&directory.join(name)));
    if ignores_all { rules.without_catch_all(directory) } else { Ok(rules) }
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

    /// What is uploaded of the folder `app`, which has the empty `files`, among the `others`.
    fn uploaded(others: &[(&str, &str)], files: &[&str], needed: &[&str]) -> String {
        let paths: Vec<String> = files.iter().map(|name| format!("repo/app/{name}")).collect();
        let all: Vec<_> = paths.iter().map(|path| (path.as_str(), "")).chain(others.iter().copied()).collect();
        let (_guard, top) = folder(&all);
        let needed: Vec<String> = needed.iter().map(|name| (*name).to_owned()).collect();
        names(&select(&Folder(top.path("repo/app")), &needed, None).unwrap()).join(" ")
    }

    #[test]
    fn nested_and_parent_ignore_files_apply_within_the_repository() {
        let rules = [
            ("repo/.git/info/exclude", "mine"),
            (".gitignore", "*.html"),
            ("repo/.gitignore", "*.pem\n/app/draft\n/a.html"),
            ("repo/app/t/.gitignore", "\u{feff}/key\r\n!ca.pem"),
        ];
        let files = ["a.html", "a.pem", "draft/a", "key", "mine", "t/ca.pem", "t/key"];
        assert_eq!(uploaded(&rules, &files, &[]), "a.html key t/ca.pem");
        assert_eq!(uploaded(&rules[1..], &files, &[]), "a.html a.pem draft/a key mine t/ca.pem");
        let linked = [("repo/.git", "gitdir: ../g/w\n"), ("g/w/commondir", "..\n"), ("g/info/exclude", "mine")];
        assert_eq!(uploaded(&linked, &["a", "mine"], &[]), "a");
    }

    #[test]
    fn the_named_folder_and_what_the_app_needs_are_exempt() {
        let in_repository = |text| [("repo/.git/HEAD", ""), ("repo/.gitignore", text)];
        for text in ["*.pem\napp/", "*.pem\napp/*", "*.pem\napp/**", "*.pem\n*", "app/*\n!app/a\n!app/b"] {
            assert_eq!(uploaded(&in_repository(text), &["a", "b/c", "k.pem"], &["."]), "a b/c", "{text}");
        }
        for (outer, inner) in [("out\n*.js", "key"), ("**/out/*", "key"), ("", "key\n*")] {
            let rules = [&in_repository(outer)[..], &[("repo/app/out/.gitignore", inner)]].concat();
            let files = ["out/a.js", "out/b.js", "out/key"];
            for needed in ["out", "out/a.js"] {
                assert_eq!(uploaded(&rules, &files, &[needed]), "out/a.js out/b.js", "{outer} {needed}");
            }
        }
        let rules = [("repo/app/t/.gitignore", "*"), ("repo/app/.whispignore", "!t/a")];
        assert_eq!(uploaded(&rules, &["t/a", "t/b"], &[]), "t/a");
        let rules = [("repo/app/.gitignore", "*"), ("repo/app/.whispignore", "!a")];
        assert_eq!(uploaded(&rules, &["a", "b"], &["."]), "a");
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
