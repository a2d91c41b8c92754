use std::{fs, os::unix::fs::symlink, process::Command};

use whisp_plan::paths::file_name;

use super::*;
use crate::{bundle::tests::folder, manifest::MANIFEST_READER};

fn select(folder: &Path, scope: &UploadScope<'_>) -> Result<Upload, String> {
    super::select(folder, scope, MANIFEST_READER)
}

const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";

fn selected(folder: &Path, needed: &[&str]) -> Result<Upload, String> {
    let needed: Vec<String> = needed.iter().map(|name| (*name).to_owned()).collect();
    select(folder, &UploadScope { needed: &needed, ..UploadScope::default() })
}

/// Without the ignore files.
fn names(upload: &Upload) -> Vec<&str> {
    upload.files.keys().map(String::as_str).filter(|name| file_name(name) != ".gitignore").collect()
}

#[test]
fn secrets_caches_and_installed_packages_stay_here() {
    let left_out = [
        ".env",
        ".netrc",
        ".git/config",
        ".ssh/config",
        ".streamlit/secrets.toml",
        "a/.env.local",
        ".next/a.js",
        ".yarn/cache/a.zip",
        "node_modules/a.js",
        "a/__pycache__/a.pyc",
        "env/pyvenv.cfg",
        "key.pem",
        "dist/a.js",
        "notes.md",
        "deployment.yaml",
    ];
    let kept = [
        ".eleventy.js",
        ".env.example",
        ".env.production",
        ".streamlit/config.toml",
        ".well-known/a",
        "a/b.js",
        "cert.pem",
    ];
    let mut files: Vec<_> = left_out.into_iter().chain(kept).map(|it| (it, "")).collect();
    files.extend([
        (".gitignore", "*.pem\r\n/dist\r\n[\r\n"),
        (IGNORE_FILE, "*.md\n!.env.production\n!cert.pem\n!node_modules\n!a/*"),
    ]);
    let folder = folder(&files);
    let upload = selected(folder.path(), &[]).unwrap();
    assert_eq!(names(&upload), kept);
    assert_eq!(some(upload.ignored), "dist");
    assert!(upload.warnings[0].contains("lacks .env, a/.env.local; set"), "{:?}", upload.warnings);
    assert!(
        upload.warnings[1].contains("lacks .netrc, .ssh, .streamlit/secrets.toml, key.pem;"),
        "{:?}",
        upload.warnings
    );

    assert!(names(&selected(folder.path(), &[".next/a.js"]).unwrap()).contains(&".next/a.js"));
    for (needed, cause) in
        [("notes.md", "left out"), (".git", "left out"), (".env", "left out"), ("out", "has no `out`")]
    {
        assert!(selected(folder.path(), &[needed]).err().unwrap().contains(cause), "{needed}");
    }
}

#[test]
fn in_a_repository_the_index_decides_about_dotfiles() {
    let folder = folder(&[
        (".gitignore", ".b\n.c"),
        (".a/x", ""),
        (".b", ""),
        (".c", ""),
        (".d", ""),
        (".env", ""),
        (".nvmrc", ""),
    ]);
    for arguments in [&["init", "-q"][..], &["add", "-f", ".gitignore", ".a", ".b", ".env"]] {
        assert!(Command::new("git").current_dir(folder.path()).args(arguments).status().unwrap().success());
    }
    let upload = selected(folder.path(), &[]).unwrap();
    assert_eq!(names(&upload), [".a/x", ".b", ".nvmrc"]);
    assert!(upload.warnings[1].contains("lacks .d;"), "{:?}", upload.warnings);
}

#[test]
fn tracked_files_are_uploaded_despite_ignore_rules_unless_they_are_secret() {
    let kept = ["lib/deep/token.go", "schema.sql", "version.py"];
    let private = ["lib/prod.env", "lib/id_rsa", "lib/secrets.json", "lib/draft", "public/dump.sql"];
    let mut files: Vec<_> = kept.into_iter().chain(private).map(|name| (name, "")).collect();
    files.extend([(".gitignore", "lib\n*.sql\nversion.py"), (IGNORE_FILE, "draft")]);
    let folder = folder(&files);
    symlink("../..", folder.path().join("lib/outside")).unwrap();
    for arguments in [&["init", "-q"][..], &["add", "-f", "."]] {
        assert!(Command::new("git").current_dir(folder.path()).args(arguments).status().unwrap().success());
    }
    fs::write(folder.path().join("lib/deep/local.go"), "").unwrap();
    let upload = select(folder.path(), &UploadScope { served: Some("public"), ..UploadScope::default() }).unwrap();
    assert_eq!(names(&upload), kept);
    assert_eq!(some(upload.ignored), "lib/deep/local.go, public/dump.sql");
    assert!(upload.warnings[1].contains("lacks lib/id_rsa, lib/secrets.json;"), "{:?}", upload.warnings);
}

#[test]
fn a_key_that_the_app_names_stops_the_upload_until_the_ignore_file_decides() {
    let select_with = |lines: &str| {
        let mut files = ["jwt.pem", "deploy", "by-variable.key"].map(|name| (name, KEY)).to_vec();
        files.extend([("a.js", "read('jwt.pem'); deploy()"), (".gitignore", "*.pem"), (IGNORE_FILE, lines)]);
        select(
            folder(&files).path(),
            &UploadScope { values: &["by-variable.key".to_owned()], ..UploadScope::default() },
        )
    };
    assert!(select_with("").err().unwrap().starts_with("a command or variable names `by-variable.key`"));
    assert!(select_with("by-variable.key").err().unwrap().starts_with("a.js:1 names `jwt.pem`"));
    let upload = select_with("by-variable.key\n!jwt.pem").unwrap();
    assert_eq!(names(&upload), ["a.js", "jwt.pem"]);
    assert!(upload.warnings[0].contains("lacks deploy;"), "{:?}", upload.warnings);
}

/// What is uploaded of the folder `app`, which has the empty `files`, among the `others`.
fn uploaded(others: &[(&str, &str)], files: &[&str], needed: &[&str]) -> String {
    let paths: Vec<String> = files.iter().map(|name| format!("repo/app/{name}")).collect();
    let all: Vec<_> = paths.iter().map(|path| (path.as_str(), "")).chain(others.iter().copied()).collect();
    let top = folder(&all);
    names(&selected(&top.path().join("repo/app"), needed).unwrap()).join(" ")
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
    let parent = folder(&[("secret", ""), ("site/index.html", "")]);
    let site = parent.path().join("site");
    symlink("index.html", site.join("home.html")).unwrap();
    symlink("../secret", site.join(".editorconfig")).unwrap();
    symlink("../secret", site.join("key")).unwrap();
    assert!(selected(&site, &[]).err().unwrap().contains("`key` is a link that leads out"));
    fs::write(site.join(IGNORE_FILE), "key").unwrap();
    assert_eq!(names(&selected(&site, &[]).unwrap()), ["home.html", "index.html"]);
}
