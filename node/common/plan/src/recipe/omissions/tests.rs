use serde_json::json;

use super::*;
use crate::tests::{Files, planned, settings, tree};

const FLASK: (&str, &str) = ("app.py", "from flask import Flask\napp = Flask(__name__)\nos.getenv('MODE', 'PORT')");
const WORKER: (&str, &str) = ("w.js", "export default { fetch: (_, env) => env.MODE + env.CACHE, scheduled() {} }");

fn found(files: Files<'_>, flags: Value, excluded: &str) -> Vec<Omission> {
    let (project, plan, settings) = (&tree(files), &planned(files, flags.clone()), &settings(flags));
    Declarations { project, plan, settings, is_excluded: &|file| file == excluded }.omissions()
}

fn variable(name: &str) -> Option<Cure> {
    Some(Cure::Variable(name.to_owned()))
}

#[track_caller]
fn assert_cure(others: Files<'_>, file: (&str, &str), expected: Option<Cure>) {
    let files = [others, &[file]].concat();
    let cures: Vec<Cure> = found(&files, json!({}), "").into_iter().map(|omission| omission.unless).collect();
    assert_eq!(cures, Vec::from_iter(expected), "{file:?}");
    assert!(found(&files, json!({}), file.0).is_empty(), "{file:?}");
}

#[test]
fn only_what_changes_the_app_is_an_omission() {
    for (file, text, expected) in [
        ("mise.toml", "[env]\nMODE = 'a'", variable("MODE")),
        ("mise.toml", "[env]\nEDITOR = 'vi'\nPORT = 1\n_.python.venv = '.venv'", None),
        ("app.json", r#"{"env": {"MODE": {"generator": "secret"}}}"#, variable("MODE")),
        ("app.json", r#"{"env": {"MODE": {"required": false}, "WEB_CONCURRENCY": "2"}}"#, None),
        ("app.json", r#"{"scripts": {"postdeploy": "seed"}}"#, Some(Cure::Existence)),
        ("app.json", r#"{"scripts": {"dokku": {"predeploy": "migrate"}}}"#, Some(Cure::Nothing)),
        ("app.json", r#"{"formation": {"mail": {"quantity": 1}}}"#, Some(Cure::Existence)),
        ("app.json", r#"{"formation": {"web": {"quantity": 1}, "mail": {"quantity": 0}}}"#, None),
        ("app.json", r#"{"cron": [{"command": "a"}]}"#, Some(Cure::Schedule)),
        ("app.json", r#"{"scripts": {"test": "a"}, "cron": [], "expo": {}}"#, None),
        ("gunicorn.conf.py", "raw_env = [\n  'A=1']", Some(Cure::Nothing)),
        ("gunicorn.conf.py", "wsgi_app = 'other:app'", Some(Cure::Nothing)),
        ("gunicorn.conf.py", "def post_fork(server, worker):\n    # Tracing\n\n    trace()\n", Some(Cure::Nothing)),
        ("gunicorn.conf.py", "def post_fork(server, worker):\n    server.log.info('a')\n\nworkers = 4", None),
        ("gunicorn.conf.py", "wsgi_app = 'app:app'\nraw_env = []\nbind = os.environ['BIND']", None),
    ] {
        assert_cure(&[FLASK, ("Procfile", "mail: python mail.py")], (file, text), expected);
    }
}

#[test]
fn a_worker_needs_its_variables_bindings_and_crons() {
    for (text, expected) in [
        ("vars.MODE = 'a'", variable("MODE")),
        ("kv_namespaces = [{ binding = 'CACHE' }, { binding = 'OTHER' }]", variable("CACHE")),
        ("triggers.crons = ['* * * * *']", Some(Cure::Schedule)),
        ("triggers.crons = []\nvars.OTHER = 'a'", None),
    ] {
        assert_cure(&[WORKER], ("wrangler.toml", &format!("main = 'w.js'\n{text}")), expected);
    }
}

#[test]
fn a_lost_web_or_release_line_is_an_omission_unless_a_flag_decides_it() {
    for (text, expected) in [
        ("Release: migrate", Some(Cure::Nothing)),
        ("release migrate", Some(Cure::Nothing)),
        ("release: a\nrelease: b", Some(Cure::Nothing)),
        ("release: a\nrelease: a\nmail.high: b", None),
    ] {
        assert_cure(&[FLASK], ("Procfile", text), expected);
        assert!(found(&[FLASK, ("Procfile", text)], json!({ "release": "a" }), "").is_empty(), "{text}");
    }
    let site = [("index.html", ""), ("Procfile", "release: a")];
    assert_eq!(found(&site, json!({ "form": "static" }), "").len(), 1);
    assert!(found(&site, json!({ "form": "static", "noRelease": true }), "").is_empty());
}

#[test]
fn a_pin_that_cannot_be_applied_is_an_omission_unless_a_kind_is_given() {
    let server = ("server.js", "app.listen(process.env.PORT)");
    for (files, kind) in
        [([FLASK, ("runtime.txt", "python-3.7.9")], "python:3.11"), ([server, (".nvmrc", "12")], "nodejs:20")]
    {
        assert!(found(&files, json!({}), "")[0].message.contains("--kind"), "{files:?}");
        assert!(found(&files, json!({ "kind": kind }), "").is_empty(), "{files:?}");
    }
}
