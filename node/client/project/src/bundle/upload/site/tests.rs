use super::*;
use crate::{
    bundle::{tests::folder, upload},
    manifest::MANIFEST_READER,
};

const DEPLOYMENT: &str = "packages:\n  shop:\n    inputs:\n      password: word\n";
const FUNCTION: (&str, &str) =
    ("manifest.yaml", "packages: {p: {actions: {a: {function: api, include: [[lib], [index.html]]}}}}");

fn select(folder: &Path, scope: &UploadScope<'_>) -> Result<Upload, String> {
    upload::select(folder, scope, MANIFEST_READER)
}

fn uploaded(files: &[(&str, &str)], scope: &UploadScope<'_>) -> String {
    let upload = select(folder(files).path(), scope).unwrap();
    upload.files.into_keys().collect::<Vec<_>>().join(" ")
}

fn published(files: &[(&str, &str)]) -> String {
    uploaded(files, &UploadScope { served: Some("."), is_only_served: true, ..UploadScope::default() })
}

#[test]
fn settings_and_keys_are_recognized_under_any_name() {
    let secret = "a1".repeat(32);
    let texts = [
        DEPLOYMENT,
        "\u{feff}project:\r\n  inputs: {password: word}\r\n",
        r#"{"project": {"apps": {"shop": {"env": {"A": "word"}}}}}"#,
        "packages: {p: {dependencies: {db: {inputs: {password: word}}}}}",
        "packages:\n  shop:\n    inputs:\n      password: 'unclosed\n",
        "# production\nAPIHOST=whisp.test\nAUTH=a:b\n",
        "export DATABASE_URL=postgres://shop:word@db.test/shop",
        &format!("23bc46b1-71f6-4ed5-8c54-816aa4f8c502:{secret}\n"),
        &format!("whisp-admin.ci.{secret}"),
        &format!("Bag Attributes\n-----BEGIN EC PRIVATE KEY-----\n{secret}\n"),
    ];
    for text in texts {
        let files = ["live", "stages/live.yaml", "live.yml.orig", "guide.html"].map(|name| (name, text));
        assert_eq!(published(&files), "guide.html", "{text}");
        assert_eq!(published(&[("live", text), (IGNORE_FILE, "!live")]), "live", "{text}");
        assert_eq!(published(&[("a/live", text), (IGNORE_FILE, "!a/*")]), "", "{text}");
    }
}

#[test]
fn data_that_resembles_them_is_published() {
    for text in [
        "packages:\n  - apps/*\n",
        r#"{"packages": {"": {"version": "1.0.0", "dependencies": {"ms": "2"}}}}"#,
        "project: {name: Portfolio, version: 2}",
        "apps: {chess: {title: Chess, source: 'https://git.test/chess'}, go: {image: go.png}}",
        "openapi: 3.0.0\npaths: {}",
        "VERSION=1.2\nAUTHOR=Ada\nKEYWORDS=a",
        "TOKEN=$1\ncurl example.test",
        "A key begins with -----BEGIN PRIVATE KEY----- and is secret.",
    ] {
        assert_eq!(published(&[("data/manifest.yaml", text)]), "data/manifest.yaml", "{text}");
    }
}

#[test]
fn a_functions_files_stay_unless_a_page_shares_them() {
    let mut files = vec![
        FUNCTION,
        ("index.html", "<script src='lib/cart.js'></script> api/index.js"),
        ("README.md", "lib/db.js"),
        ("api/index.js", "require('./db.js')"),
        ("api/mail.html", ""),
        ("lib/cart.js", "import './tax.js'"),
        ("lib/tax.js", ""),
        ("lib/db.js", ""),
    ];
    assert_eq!(published(&files), "README.md index.html lib/cart.js lib/tax.js");
    let built = UploadScope { served: Some("."), ..UploadScope::default() };
    assert_eq!(uploaded(&files, &built), "README.md index.html lib/cart.js lib/db.js lib/tax.js");
    assert!(uploaded(&files, &UploadScope::default()).contains("api/index.js"), "a server publishes nothing");
    files.push((IGNORE_FILE, "!api"));
    assert!(published(&files).contains("api/index.js api/mail.html"));
}

#[test]
fn a_function_may_have_the_same_folder_as_the_site() {
    let manifest = ("manifest.yaml", "packages: {p: {actions: {a: {function: .}}}}");
    let files = [manifest, ("index.html", "'page.js'"), ("page.js", ""), ("index.js", ""), ("public/a.js", "")];
    assert_eq!(published(&files), "index.html page.js");
    let below = UploadScope { served: Some("public"), is_only_served: true, ..UploadScope::default() };
    assert_eq!(uploaded(&files, &below), "public/a.js");
}

#[test]
fn any_manifest_in_the_site_names_functions_and_other_apps() {
    let manifest = "
        apps: {site: {source: ..}, api: {source: ../api}, wiki: {source: .., static: wiki, access: team}}
        packages: {p: {inputs: {file: job}, actions: {a: {function: '../${file}.py'}}}}";
    let mut files = ["index.html", "api/server.js", "wiki/index.html", "job.py"].map(|name| (name, "")).to_vec();
    files.push(("ops/all.yaml", manifest));
    assert_eq!(published(&files), "index.html");
}

#[test]
fn a_manifest_with_a_key_still_names_its_functions() {
    let manifest = format!("# whisp-admin.ci.{}\n{}", "a1".repeat(32), FUNCTION.1);
    assert_eq!(published(&[("live.yaml", &manifest), ("api/index.js", ""), ("index.html", "")]), "index.html");
}

#[test]
fn a_server_gets_its_settings_but_no_file_of_credentials() {
    let files = [("config/database.yml", "password: word"), ("env.txt", "DB_PASSWORD=word"), ("index.html", "")];
    assert_eq!(uploaded(&files, &UploadScope::default()), "config/database.yml index.html");
    assert_eq!(published(&files), "index.html");
}

#[test]
fn data_with_a_credential_is_published_only_by_its_name() {
    let mut files = vec![
        ("index.html", ""),
        ("params.json", r#"{"password": "word"}"#),
        ("en.json", r#"{"password": "Password"}"#),
    ];
    assert_eq!(published(&files), "en.json index.html");
    assert!(uploaded(&files, &UploadScope::default()).contains("params.json"), "a server publishes nothing");
    files.push((IGNORE_FILE, "!params.json"));
    assert_eq!(published(&files), "en.json index.html params.json");
}

#[test]
fn a_servers_source_stays_with_what_it_imports() {
    let site = UploadScope { served: Some("."), is_only_served: true, ..UploadScope::default() };
    let mut files = vec![
        ("index.html", "<script src='lib/tax.js'></script>"),
        ("server.js", "require('./lib/orders'); require('./lib/tax.js')"),
        ("lib/orders.js", "import prices from '../prices.json'"),
        ("lib/tax.js", ""),
        ("prices.json", "{}"),
        ("jobs/mail.py", "send()"),
        ("downloads/plot.py", "plot()"),
    ];
    let upload = select(folder(&files).path(), &site).unwrap();
    assert_eq!(upload.files.keys().collect::<Vec<_>>(), ["downloads/plot.py", "index.html", "lib/tax.js"]);
    let named = "a server's source is neither run nor published, so the site lacks jobs/mail.py, lib/orders.js, \
                 prices.json, server.js;";
    assert!(upload.warnings.len() == 1 && upload.warnings[0].starts_with(named), "{:?}", upload.warnings);
    files.push((IGNORE_FILE, "!server.js"));
    assert!(published(&files).contains("server.js"));

    let form = [("www/index.html", "<form action='send.php'>"), ("www/send.php", "<?php")];
    let error = select(folder(&form).path(), &UploadScope { served: Some("www"), ..site }).err().unwrap();
    assert!(error.starts_with("www/index.html:1 names `www/send.php`, which looks like a server's source"), "{error}");
}

#[test]
fn an_app_does_not_serve_the_code_that_it_runs() {
    let (files, needed) = ([("main.js", "start()"), ("public/app.js", "show()")], ["main.js".to_owned()]);
    let scope = |served| UploadScope { served: Some(served), needed: &needed, ..UploadScope::default() };
    let error = select(folder(&files).path(), &scope(".")).err().unwrap();
    assert!(error.starts_with("visitors could download the server's source in main.js;"), "{error}");
    assert_eq!(uploaded(&files, &scope("public")), "main.js public/app.js");
}

#[test]
fn dumps_are_not_published_but_a_server_or_a_build_gets_them() {
    let files = [("index.html", ""), ("db/shop.sql", ""), ("public/a.sqlite", ""), ("secrets.json", "{}")];
    assert_eq!(published(&files), "index.html");
    let server = UploadScope { served: Some("public"), ..UploadScope::default() };
    assert_eq!(uploaded(&files, &server), "db/shop.sql index.html");
    let built = UploadScope { served: Some("."), is_built: true, ..UploadScope::default() };
    assert_eq!(uploaded(&files, &built), "db/shop.sql index.html public/a.sqlite");

    let linked = [("index.html", "<a href='a.sql'>"), ("a.sql", "")];
    let error = select(folder(&linked).path(), &UploadScope { is_built: false, ..built }).err().unwrap();
    assert!(error.starts_with("index.html:1 names `a.sql`") && error.contains("`!a.sql`"), "{error}");
    assert_eq!(published(&[linked[0], linked[1], (IGNORE_FILE, "!a.sql")]), "a.sql index.html");
}

#[test]
fn a_zip_file_with_such_files_is_refused() {
    let files = [("a/live.yaml", DEPLOYMENT), ("a/b.sql", ""), ("a/c.sql", ""), (IGNORE_FILE, "!c.sql"), ("b/a", "")];
    let archive = FileTree::memory(files);
    assert!(check_archive(&archive, "a", MANIFEST_READER).unwrap_err().contains("in a/b.sql, a/live.yaml;"));
    assert_eq!(check_archive(&archive, "b", MANIFEST_READER), Ok(()));
    let server = FileTree::memory([("www/app.py", "serve()")]);
    assert!(check_archive(&server, "www", MANIFEST_READER).unwrap_err().contains("in www/app.py;"));
}
