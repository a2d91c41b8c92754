use std::{fs, os::unix::fs::PermissionsExt};

use clap::{Args, Command, FromArgMatches};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::app::bundle;

type Files<'a> = &'a [(&'a str, &'a str)];

const ELF: &str = "\x7fELF";
const FLASK: &str = "from flask import Flask\napp = Flask(__name__)\n";
const GO_MAIN: &str = "package main\nfunc main() { http.ListenAndServe(\":\"+os.Getenv(\"PORT\"), nil) }";
const HONO: &str = "import { Hono } from 'hono'\nconst app = new Hono()\nexport default app\n";

pub(in crate::app) fn folder(files: Files<'_>) -> (TempDir, Folder) {
    let guard = tempfile::tempdir().unwrap();
    let folder = Folder(guard.path().to_owned());
    for (name, text) in files {
        fs::create_dir_all(folder.path(name).parent().unwrap()).unwrap();
        fs::write(folder.path(name), text).unwrap();
    }
    (guard, folder)
}

fn settings(flags: &[&str]) -> Settings {
    let command = Settings::augment_args(Command::new("deploy").no_binary_name(true));
    Settings::from_arg_matches(&command.try_get_matches_from(flags).unwrap()).unwrap()
}

/// The annotation, with the members `language` and, if there is one, `build`.
#[track_caller]
fn detected(files: Files<'_>, flags: &[&str]) -> Value {
    let choice = detect(&folder(files).1, &settings(flags)).unwrap();
    let mut summary = json!(choice.app);
    summary["language"] = choice.language.as_str().into();
    choice.build.into_iter().for_each(|command| summary["build"] = command.into());
    summary
}

#[track_caller]
fn refused(files: Files<'_>, flags: &[&str], parts: &[&str]) {
    let error = bundle::prepare(&folder(files).1.0, &settings(flags)).err().expect("it is refused");
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

fn server(language: &str, command: &str, more: Value) -> Value {
    let mut summary = json!({ "form": "server", "language": language, "command": command });
    summary.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    summary
}

fn loading(form: &str, language: &str, entry: &str) -> Value {
    json!({ "form": form, "language": language, "entry": entry })
}

#[test]
fn node_servers_start_without_npm_where_they_can() {
    let express = [
        ("package.json", "\u{feff}{\"scripts\": {\"start\": \"node ./bin/www\"}}"),
        ("bin/www", "var port = process.env.PORT || '3000'"),
        ("other.js", "admin.listen(9000)"),
        ("public/index.html", ""),
    ];
    assert_eq!(detected(&express, &[]), server("nodejs", "node ./bin/www", Value::Null));
    let next = r#"{"scripts": {"build": "next build", "start": "next start"}, "dependencies": {"next": "16"}}"#;
    let built = json!({ "build": "npm run build" });
    assert_eq!(detected(&[("package.json", next)], &[]), server("nodejs", "next start", built));
    let hooked = r#"{"scripts": {"prestart": "node migrate.js", "start": "node a.js"}}"#;
    assert_eq!(detected(&[("package.json", hooked)], &[]), server("nodejs", "npm start", Value::Null));
    let typescript = detected(&[("src/server.ts", "app.listen(process.env.PORT)")], &[]);
    assert_eq!(typescript["command"], "node --enable-source-maps src/server.compiled.cjs");
    assert!(typescript["build"].as_str().unwrap().starts_with("npx --yes esbuild src/server.ts "));
}

#[test]
fn a_fixed_port_and_socket_io_are_noticed() {
    let hono = [
        ("package.json", r#"{"scripts": {"build": "tsc", "start": "node dist/index.js"}}"#),
        ("src/index.ts", "serve({\n  fetch: app.fetch,\n  port: 3000\n}, () => {})"),
        ("src/db.ts", "connect({ port: 5432 })"),
    ];
    let expected = json!({ "port": 3000, "build": "npm run build" });
    assert_eq!(detected(&hono, &[]), server("nodejs", "node dist/index.js", expected));
    assert_eq!(detected(&hono, &["--port", "4000"])["port"], 4000);

    let chat = [("package.json", r#"{"dependencies": {"socket.io": "4"}}"#), ("index.js", "server.listen(3000)")];
    assert_eq!(detected(&chat, &[]), server("nodejs", "node index.js", json!({ "port": 3000, "sticky": true })));
    assert_eq!(detected(&chat, &["--no-sticky"])["sticky"], Value::Null);
    for (text, port) in [
        ("const PORT = 4000; app.listen(PORT)", json!(4000)),
        ("const { PORT = 4000 } = process.env; app.listen(PORT)", Value::Null),
        ("app.listen(process.env['PORT'] ?? 4000)", Value::Null),
        ("a.listen(4000); b.listen(5000)", Value::Null),
    ] {
        assert_eq!(detected(&[("server.js", text)], &[])["port"], port, "{text}");
    }
}

#[test]
fn handlers_are_found_by_their_exports() {
    for (file, text, form, language, entry) in [
        ("src/index.ts", HONO, "fetch", "nodejs", "src/index.ts"),
        ("worker.js", "export default {\n  async fetch(request) {} }", "fetch", "nodejs", "worker.js"),
        ("index.mjs", "export const handler = async () => {}", "lambda", "nodejs", "index.handler"),
        ("src/app.js", "exports.lambdaHandler = () => {}", "lambda", "nodejs", "src/app.lambdaHandler"),
        ("handler.js", "module.exports = { handler }", "lambda", "nodejs", "handler.handler"),
        (
            "lambda_function.py",
            "def lambda_handler(event, context): ...",
            "lambda",
            "python",
            "lambda_function.lambda_handler",
        ),
    ] {
        assert_eq!(detected(&[(file, text)], &[]), loading(form, language, entry));
        assert_eq!(detected(&[(file, text)], &["--entry", entry]), loading(form, language, entry));
    }
    let wrangler = "{\n// \"main\": \"old.ts\",\n\"main\": \"./lib/w.ts\", \"assets\": {\"directory\": \"./public/\"}}";
    let package = r#"{"scripts": {"start": "wrangler dev", "build": "wrangler deploy --dry-run"}}"#;
    let worker = [("wrangler.jsonc", wrangler), ("package.json", package), ("lib/w.ts", ""), ("public/a.css", "")];
    let expected = json!({ "form": "fetch", "language": "nodejs", "entry": "lib/w.ts", "static": { "dir": "public" } });
    assert_eq!(detected(&worker, &[]), expected);
    let bundle = bundle::prepare(&folder(&worker).1.0, &Settings::default()).unwrap();
    assert_eq!((bundle.needs_build, bundle.build.as_deref()), (true, Some(bundle::NO_BUILD)));
}

#[test]
fn python_apps_are_found_by_their_framework() {
    let factory = "def create_app(config=None):\n    app = Flask(__name__)\n    return app\n";
    let made = format!("{factory}api = create_app()\n");
    for (file, text, form, entry) in [
        ("main.py", "api: FastAPI = fastapi.FastAPI(title='a')\r\n", "asgi", "main:api"),
        ("app/main.py", "app = FastAPI()\nhandler = Mangum(app)", "asgi", "app.main:app"),
        ("hello.py", FLASK, "wsgi", "hello:app"),
        ("flaskr/__init__.py", factory, "wsgi", "flaskr:create_app()"),
        ("app.py", &made, "wsgi", "app:api"),
    ] {
        let files = [(file, text), ("requirements.txt", ""), ("tests/app.py", FLASK)];
        assert_eq!(detected(&files, &[]), loading(form, "python", entry));
        assert_eq!(detected(&files, &["--entry", entry]), loading(form, "python", entry));
    }
    let django = [
        ("manage.py", ""),
        ("site/asgi.py", "application = get_asgi_application()"),
        ("site/wsgi.py", "application = get_wsgi_application()"),
        ("site/settings.py", "Generated by 'django-admin startproject' using Django 5.2.3."),
    ];
    assert_eq!(detected(&django, &[]), loading("wsgi", "python", "site.wsgi:application"));
    assert_eq!(detected(&django, &["--form", "asgi"]), loading("asgi", "python", "site.asgi:application"));
    let choice = detect(&folder(&django).1, &Settings::default()).unwrap();
    assert_eq!((choice.requirements.as_deref(), choice.warnings.len()), (Some("django~=5.2.0\n"), 1));
}

#[test]
fn a_procfile_or_a_command_takes_its_language_from_the_folder() {
    let files =
        [("Procfile", "release: x\r\nweb : gunicorn -b :$PORT a:b\r\n"), ("package.json", "{}"), ("app.py", FLASK)];
    assert_eq!(detected(&files, &[]), server("python", "gunicorn -b :$PORT a:b", Value::Null));
    assert_eq!(detected(&files, &["--command", "sh run.sh"])["language"], "nodejs");
    assert_eq!(detected(&files, &["--form", "wsgi"]), loading("wsgi", "python", "app:app"));
    assert_eq!(detected(&[("a.sh", "")], &["--command", "A=1 sh a.sh"])["language"], "native");
}

#[test]
fn go_is_compiled_and_an_executable_is_not() {
    let target = |files: Files<'_>, flags| {
        let GoTarget { package, executable } = detect(&folder(files).1, &settings(flags)).unwrap().go.unwrap();
        [package, executable]
    };
    let module = [("go.mod", ""), ("main.go", "package main\nhttp.ListenAndServe(\":3000\", nil)")];
    assert_eq!(detected(&module, &[]), server("go", "./whisp-app", json!({ "port": 3000 })));
    assert_eq!(target(&module, &["--command", "bin/shop -v"]), [".", "bin/shop"]);
    let several = [("go.mod", ""), ("cmd/api/main.go", GO_MAIN), ("cmd/job/main.go", GO_MAIN)];
    assert_eq!(target(&several[..2], &[]), ["./cmd/api", "whisp-app"]);
    assert_eq!(target(&several, &["--entry", "cmd/job/"]), ["./cmd/job", "whisp-app"]);
    refused(&several, &[], &["./cmd/api, ./cmd/job", "--entry"]);
    refused(&module, &["--command", "go run ."], &["no `go`", "./whisp-app"]);

    let files = [("my server", ELF), ("libx.so.1", ELF), (".gitignore", "my*")];
    assert_eq!(detected(&files, &[]), server("native", "'./my server'", Value::Null));
    refused(&[("server", ELF)], &[], &["chmod +x"]);
    let (_guard, folder) = folder(&files);
    fs::set_permissions(folder.path("my server"), fs::Permissions::from_mode(0o700)).unwrap();
    let uploaded = |path: &str| bundle::prepare(&folder.path(path), &Settings::default()).unwrap().files;
    assert_eq!(uploaded(""), ["libx.so.1", "my server"]);
    assert_eq!(uploaded("my server"), ["my server"]);
}

#[test]
fn sites_are_served_as_they_are_or_built() {
    let site = |dir: &str| json!({ "form": "static", "language": "native", "static": { "dir": dir } });
    assert_eq!(detected(&[("index.html", ""), ("app.js", "fetch('/a'); export default 1")], &[]), site("."));
    assert_eq!(detected(&[("public/index.html", "")], &[]), site("public"));
    assert_eq!(detected(&[("www/a.txt", "")], &["--static", "./www/"]), site("www"));

    let package = r#"{"scripts": {"start": "vite", "build": "tsc && vite build"}, "devDependencies": {"vite": "8"}}"#;
    let vite =
        [("package.json", package), ("index.html", ""), ("src/main.ts", HONO), ("vite.config.ts", "outDir: 'www'")];
    let files = json!({ "dir": "dist", "fallback": "index.html" });
    let expected = json!({ "form": "static", "language": "nodejs", "static": files, "build": "npm run build" });
    assert_eq!(detected(&vite[..3], &[]), expected);
    assert_eq!(detected(&vite, &["--no-spa"])["static"], json!({ "dir": "www" }));
    let beside = detected(&[("app.py", FLASK), ("www/200.html", "")], &["--static", "www", "--spa=200.html"]);
    assert_eq!((&beside["form"], &beside["static"]["fallback"]), (&json!("wsgi"), &json!("200.html")));
}

#[test]
fn a_folder_with_signs_of_a_server_is_a_site_only_on_request() {
    let astro = r#"{"scripts": {"build": "astro build"}, "dependencies": {"astro": "5"}}"#;
    let (top, public) = (("index.html", ""), ("public/index.html", ""));
    for (site, sign) in [
        (top, ("forms/send.php", "")),
        (top, ("backend/api.js", "")),
        (top, ("lib/web.js", "const app = require('express')()")),
        (top, ("lib/web.ts", "import { createServer } from 'node:http'")),
        (top, ("api/pay.js", "export default async function handler(req, res) {")),
        (top, ("shop", ELF)),
        (public, ("config.ru", "")),
        (public, ("web.rb", "require 'sinatra'")),
        (public, ("backend/api.js", "import Fastify from 'fastify'")),
        (("dist/index.html", ""), ("dist/server/entry.mjs", "")),
        (("package.json", astro), ("astro.config.mjs", "export default { adapter: node() }")),
    ] {
        refused(&[site, sign], &[], &[sign.0, "sign of a server", "--static"]);
        for flags in [["--form", "static"], ["--static", "."]] {
            let bundle = bundle::prepare(&folder(&[site, sign]).1.0, &settings(&flags)).unwrap();
            assert_eq!((bundle.app.form, bundle.is_detected_site), (Form::Static, false));
        }
    }
    let sites: [Files<'_>; 4] = [
        &[top, ("api/a.js", " * require('express')\nrouter.listen(show)"), ("downloads/plot.py", "import numpy")],
        &[top, ("send.php", ""), (".whispignore", "*.php")],
        &[("_site/index.html", ""), ("Gemfile", ""), ("_plugins/tags.rb", ""), ("make.py", "")],
        &[("package.json", astro), ("astro.config.mjs", "// adapter: node()\noutput: 'static'")],
    ];
    for files in sites {
        assert!(bundle::prepare(&folder(files).1.0, &Settings::default()).unwrap().is_detected_site);
    }
}

#[test]
fn doubt_names_the_flag_that_settles_it() {
    refused(&[("notes.txt", "")], &[], &["Procfile", "go.mod", "index.html", "--command"]);
    refused(&[("Dockerfile", ""), ("index.html", "")], &[], &["--image"]);
    refused(&[("requirements.txt", ""), ("odd.py", "SECRET = 1"), ("index.html", "")], &[], &["found no app"]);
    refused(&[("app.py", FLASK), ("index.js", "app.listen(3000)")], &[], &["--kind nodejs or --kind python"]);
    refused(&[("a.py", FLASK), ("b.py", FLASK)], &[], &["`a:app` and `b:app`", "--entry"]);
    refused(&[("a", ELF), ("b", ELF)], &[], &["--command"]);
    refused(&[("index.html", ""), ("dist/index.html", "")], &[], &["--static"]);
    refused(&[("package.json", r#"{"scripts": {"build": "make"}}"#)], &[], &["--static", "--command"]);
    refused(&[("package.json", "{\n\"a\": 1,\n}")], &[], &["package.json is not valid JSON", "line 3"]);
    refused(&[("Procfile", "worker: a")], &[], &["web: COMMAND"]);
    refused(&[("a.py", "app = Other()")], &["--entry", "a:app"], &["--form asgi or --form wsgi"]);
    refused(&[("app.py", FLASK)], &["--entry", "app.py"], &["main:app"]);
    refused(&[("app.py", FLASK)], &["--kind", "ruby"], &["kind `ruby`"]);
}

#[test]
fn a_flag_that_would_have_no_effect_is_refused() {
    let (flask, site) = (&[("app.py", FLASK)], &[("index.html", "")]);
    refused(flask, &["--port", "3000"], &["takes no `port`"]);
    refused(flask, &["--form", "wsgi", "--command", "x"], &["takes no `command`"]);
    refused(flask, &["--command", "python app.py", "--entry", "app:app"], &["takes no `entry`"]);
    refused(flask, &["--spa"], &["--static"]);
    refused(flask, &["--static", "../x"], &["inside the app's folder"]);
    refused(site, &["--sticky"], &["takes no `sticky`"]);
    refused(site, &["--static", "missing"], &["has no `missing`"]);
    refused(site, &["--spa=app.html"], &["has no `app.html`"]);
    refused(site, &["--command", "./a", "--build", "make"], &["--kind nodejs"]);
    refused(site, &["--image", "a", "--form", "static"], &["finished server"]);
}

#[test]
fn the_same_files_give_the_same_archive() {
    let files = [("manage.py", ""), ("a/wsgi.py", "application = get_wsgi_application()"), ("b.txt", "b")];
    let reversed: Vec<_> = files.into_iter().rev().collect();
    let [first, second] =
        [&files[..], &reversed].map(|it| bundle::prepare(&folder(it).1.0, &Settings::default()).unwrap());
    assert_eq!(first.code, second.code);
    assert_eq!(first.files, ["a/wsgi.py", "b.txt", "manage.py", "requirements.txt"]);
}
