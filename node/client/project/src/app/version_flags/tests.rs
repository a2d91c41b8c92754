use std::{collections::BTreeSet, path::Path};

use clap::{Args, Command, FromArgMatches};
use whisp_client::{Connection, build};

use super::*;
use crate::{app::deploy::Arguments, bundle::tests::folder, host::Stored};

/// Later deployments keep what these set. A forgotten --image-archive is refused.
const KEPT_BY_THE_APP: &str = "always-on no-always-on close-streams no-close-streams stop-grace task-timeout \
    task-memory worker-memory dockerfile no-dockerfile image-archive env env-file unset-env secret unset-secret \
    build-secret unset-build-secret host domain no-host access https-redirect no-https-redirect memory timeout \
    concurrency instances min-warm tag no-tags";
const FOR_ONE_COMMAND: &str = "canary commit dry-run force no-cache keep-flags drop-flags unset-flag";
const SERVER: &str = "require('http').createServer().listen(process.env.PORT)";

fn source(folder: &Path, flags: &str) -> AppSource {
    let words = ["deploy", "shop", folder.to_str().unwrap()].map(str::to_owned).into_iter().chain(shell::words(flags));
    let matches = Arguments::augment_args(Command::new("deploy")).try_get_matches_from(words).unwrap();
    Arguments::from_arg_matches(&matches).unwrap().source(Vec::new(), Vec::new(), None).unwrap()
}

fn typed(flags: &[VersionFlag]) -> String {
    flags.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_flag_of_app_deploy_is_classified() {
    let flags = |command: Command| -> BTreeSet<String> {
        command.get_arguments().filter_map(|flag| flag.get_long().map(str::to_owned)).collect()
    };
    let all = &flags(Arguments::augment_args(Command::new("a"))) - &flags(Connection::augment_args(Command::new("a")));
    let others = KEPT_BY_THE_APP.split(' ').chain(FOR_ONE_COMMAND.split(' '));
    let mut classified: Vec<&str> = TABLE.iter().map(|row| row.name).chain(others).collect();
    classified.sort_unstable();
    assert_eq!(Vec::from_iter(all), classified, "add a new flag to TABLE, or to one of this test's lists");
    for name in TABLE.iter().flat_map(|row| row.replaced_by) {
        assert!([OWN_IMAGE, NO_DOCKERFILE].contains(name) || TABLE.iter().any(|row| row.name == *name), "{name}");
    }
}

#[test]
fn every_flag_is_shown_and_kept_as_it_was_typed() {
    let folder = folder(&[("Dockerfile", "FROM a AS b")]);
    for Definition { name, .. } in &TABLE {
        let (others, value) = match *name {
            "target" => ("--dockerfile", " b"),
            "build-arg" => ("--dockerfile", " PATH"),
            "form" => ("", " asgi"),
            "port" => ("", " 81"),
            "spa" => ("", "=app.html"),
            "worker" => ("", " mail='a $B'"),
            "no-worker" => ("", " mail"),
            _ if ["sticky", "temporary-data"].contains(name) || name.starts_with("no-") => ("", ""),
            _ => ("", " 'a $B'"),
        };
        let flag = format!("--{name}{value}");
        let next = source(folder.path(), others);
        let omitted = next.omitted(source(folder.path(), &format!("{others} {flag}")).version_flags());
        assert_eq!(typed(&omitted), flag);
        let kept = next.with_flags(&omitted).map(|next| typed(&next.version_flags()));
        match *name {
            "build-arg" => assert!(kept.unwrap_err().ends_with("repeat --build-arg PATH=VALUE")),
            _ => assert_eq!(kept, Ok(flag)),
        }
    }
}

#[test]
fn a_replaced_flag_is_not_omitted() {
    let folder = folder(&[("Dockerfile", "FROM a AS b")]);
    for (previous, next, omitted) in [
        ("--static a --spa", "--static b", "--spa"),
        ("--spa --no-sticky", "--no-spa --sticky", ""),
        ("--worker a=1 --worker b=2 --worker c=3", "--worker a=4 --no-worker b", "--worker c=3"),
        ("--command a --probe /a --release b", "--no-web", "--release b"),
        ("--build a --release b", "--dockerfile", "--release b"),
        ("--dockerfile --target b --port 81", "--no-dockerfile", "--port 81"),
    ] {
        let flags = source(folder.path(), previous).version_flags();
        assert_eq!(typed(&source(folder.path(), next).omitted(flags)), omitted, "{previous}, then {next}");
    }
}

/// The flags that are found after an older client has deployed `before` with `flags`, and left an outdated record.
fn inferred(before: &Path, flags: &str, now: &Path) -> String {
    let bundle = source(before, flags).bundle().unwrap();
    let mut annotations = bundle.annotations();
    annotations.insert(ANNOTATION.to_owned(), record(&source(before, "--port 1").settings, &serde_json::Map::new()));
    let annotations: Value = annotations.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    let stored = json!({ "exec": bundle.exec(), "annotations": annotations }).to_string();
    let stored: Stored = serde_json::from_str(&stored).unwrap();
    typed(&recorded::read(&stored, &source(now, ""), || Ok(bundle.code.as_deref().and_then(build::zip_tree))).unwrap())
}

#[test]
fn the_flags_of_a_version_without_a_record_are_inferred() {
    let files = [("server.js", SERVER), ("b.js", SERVER), ("out/index.html", ""), ("Procfile", "release: a\nmail: b")];
    let server = folder(&files);
    for flags in [
        "",
        "--command 'node b.js' --port 8081 --probe /up --sticky",
        "--static out --spa",
        "--release c --worker clock=d",
        "--no-release --no-worker mail",
        "--build make",
        "--temporary-data",
        "--image a/b --port 8081",
    ] {
        assert_eq!(inferred(server.path(), flags, server.path()), flags);
    }
    let site = folder(&[("index.html", "")]);
    assert_eq!(inferred(site.path(), "--spa", site.path()), "--spa");
    assert_eq!(inferred(site.path(), "", folder(&[("server.js", SERVER)]).path()), "");
}

#[test]
fn a_changed_procfile_is_not_taken_for_omitted_flags() {
    let before = folder(&[("a.js", SERVER), ("Procfile", "web: node a.js\nrelease: a\nmail: b")]);
    let now = folder(&[("b.js", SERVER), ("Procfile", "web: node b.js\nrelease: c\nclock: d")]);
    assert_eq!(inferred(before.path(), "--probe /up", now.path()), "--probe /up");
}

#[test]
fn a_flag_that_only_ends_another_is_forgotten() {
    let folder = folder(&[("Procfile", "mail: true")]);
    let previous = source(folder.path(), "--worker mail=a --worker jobs=b --release c").version_flags();
    let mut next = source(folder.path(), "--no-worker mail --no-worker jobs --no-worker typo --no-release");
    next.forget_ended_processes(&previous);
    assert_eq!(typed(&next.version_flags()), "--no-worker mail --no-worker typo");
}
