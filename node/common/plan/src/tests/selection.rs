use protocol::app::{App, Form};

use super::*;
use crate::{RefusalKind, plan_archive, plan_image};

const ELF: &str = "\x7fELF";
const FLASK: &str = "from flask import Flask\napp = Flask(__name__)\n";

#[test]
fn a_procfile_or_a_command_takes_its_language_from_the_folder() {
    let files =
        [("Procfile", "release: x\r\nweb : gunicorn -b :$PORT a:b\r\n"), ("package.json", "{}"), ("app.py", FLASK)];
    let expected = json!({ "form": "server", "language": "python", "command": "gunicorn -b :$PORT a:b" });
    assert_eq!(detected(&files, json!({})), expected);
    assert_eq!(detected(&files, json!({ "command": "sh run.sh" }))["language"], "nodejs");
    assert_eq!(detected(&files, json!({ "form": "wsgi" }))["entry"], "app:app");
    assert_eq!(detected(&[("a.sh", "")], json!({ "command": "A=1 sh a.sh" }))["language"], "native");
    let both = [("package.json", "{}"), ("requirements.txt", "")];
    assert_eq!(detected(&both, json!({ "command": "cd api && A='b c' python a.py" }))["language"], "python");
    refused(&both, json!({ "command": "sh a.sh" }), &["--kind nodejs or --kind python"]);
}

#[test]
fn sites_and_executables_need_no_build() {
    let site = |dir: &str| json!({ "form": "static", "language": "native", "static": { "dir": dir } });
    assert_eq!(detected(&[("index.html", ""), ("app.js", "fetch('/a'); export default 1")], json!({})), site("."));
    assert_eq!(detected(&[("public/index.html", ""), ("Staticfile", "# empty")], json!({})), site("public"));
    assert_eq!(detected(&[("www/a.txt", "")], json!({ "static": "./www/" })), site("www"));
    let beside = planned(&[("app.py", FLASK), ("www/200.html", "")], json!({ "static": "www", "spa": "200.html" }));
    assert!(beside.form() == Some(Form::Wsgi) && beside.needed.contains(&"www/200.html".to_owned()));

    let plan = planned(&[("my server", ELF), ("libx.so.1", ELF)], json!({}));
    assert_eq!((plan.command(), plan.needs_build()), (Some("'./my server'"), false));
    assert_eq!(plan.needed, ["my server"]);
}

#[test]
fn a_folder_with_signs_of_a_server_is_a_site_only_on_request() {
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
    ] {
        refused(&[site, sign], json!({}), &[sign.0, "sign of a server", "--static"]);
        for flags in [json!({ "form": "static" }), json!({ "static": "." })] {
            assert_eq!(detected(&[site, sign], flags)["form"], "static");
        }
    }
    let sites: [Files<'_>; 3] = [
        &[top, ("api/a.js", " * require('express')\nrouter.listen(show)"), ("downloads/plot.py", "import numpy")],
        &[("_site/index.html", ""), ("Gemfile", ""), ("_plugins/tags.rb", ""), ("make.py", "")],
        &[top, ("download.jar", "")],
    ];
    for files in sites {
        assert_eq!(detected(files, json!({}))["form"], "static");
    }
}

#[test]
fn a_refusal_keeps_its_kind_and_offers_the_dockerfile_once() {
    let cases: [(Files<'_>, RefusalKind); 5] = [
        (&[], RefusalKind::NoApp),
        (&[("api/Gemfile", "")], RefusalKind::NoApp),
        (&[("mix.exs", ""), ("api/Gemfile", "")], RefusalKind::NeedsDockerfile),
        (&[("Procfile", "web: heroku-php-nginx")], RefusalKind::NeedsDockerfile),
        (&[("hugo.toml", "")], RefusalKind::Other),
    ];
    for (files, kind) in cases {
        let files = [files, &[("Dockerfile", "FROM a")]].concat();
        let refusal = try_plan(&files, &PlanSettings::default()).unwrap_err();
        assert_eq!((refusal.kind, refusal.message.matches("--dockerfile").count()), (kind, 1), "{refusal}");
    }
}

#[test]
fn doubt_names_the_flag_that_settles_it() {
    let cases: [(Files<'_>, &[&str]); 12] = [
        (&[("notes.txt", "")], &["found no app", "Procfile", "go.mod", "index.html", "--command"]),
        (&[("Dockerfile", ""), ("index.html", "")], &["--image"]),
        (&[("requirements.txt", ""), ("odd.py", "SECRET = 1"), ("index.html", "")], &["found no app"]),
        (&[("app.py", FLASK), ("index.js", "app.listen(3000)")], &["--kind nodejs or --kind python"]),
        (&[("a", ELF), ("b", ELF)], &["--command"]),
        (&[("index.html", ""), ("dist/index.html", "")], &["--static"]),
        (&[("package.json", r#"{"scripts": {"build": "make"}}"#)], &["--static", "--command"]),
        (&[("Procfile", "worker: a"), ("index.html", "")], &["web: COMMAND"]),
        (&[("Staticfile", "root: ../www")], &["`root`", "--static"]),
        (&[("shop.csproj", "")], &[".NET", "--image"]),
        (&[("composer.json", ""), ("package.json", r#"{"scripts": {"build": "vite build"}}"#)], &["PHP", "--image"]),
        (&[("Procfile", "web: heroku-php-apache2 web/")], &["PHP", "--image"]),
    ];
    for (files, parts) in cases {
        refused(files, json!({}), parts);
    }
    refused(&[("app.py", FLASK)], json!({ "entry": "app.py" }), &["main:app"]);
    refused(&[("app.py", FLASK)], json!({ "kind": "ruby" }), &["kind `ruby`"]);
}

#[test]
fn a_flag_that_would_have_no_effect_is_refused() {
    let (flask, site) = (&[("app.py", FLASK)], &[("index.html", "")]);
    refused(flask, json!({ "port": 3000 }), &["takes no `port`"]);
    refused(flask, json!({ "form": "wsgi", "command": "x" }), &["takes no `command`"]);
    refused(flask, json!({ "command": "python app.py", "entry": "app:app" }), &["takes no `entry`"]);
    refused(flask, json!({ "spa": "index.html" }), &["--static"]);
    refused(flask, json!({ "static": "../x" }), &["inside the app's folder"]);
    refused(flask, json!({ "build": " " }), &["--no-build"]);
    refused(site, json!({ "sticky": true }), &["takes no `sticky`"]);
    refused(site, json!({ "command": "./a", "build": "make", "forOldNodes": true }), &["--kind nodejs"]);
    assert!(plan_image("a", &settings(json!({ "form": "static" }))).unwrap_err().message.contains("finished server"));
}

#[test]
fn a_zip_is_detected_only_where_the_flags_leave_it_open() {
    let tree = tree(&[("public/index.html", "")]);
    let dir = |flags| plan_archive(&tree, &settings(flags)).unwrap().static_files().unwrap().dir.clone();
    assert_eq!([dir(json!({})), dir(json!({ "form": "static" }))], ["public", "."]);
}

#[test]
fn a_node_builds_the_stored_app_whatever_it_detects() {
    let files = [("go.mod", "module shop"), ("main.go", "package main\nhttp.ListenAndServe(\":3000\", nil)")];
    let app = App { command: Some("bin/other".to_owned()), ..App::new(Form::Server) };
    for is_derived in [false, true] {
        let plan = planned(&files, json!({ "app": app, "storedFamily": "native", "isDerived": is_derived }));
        assert_eq!(plan.app.as_ref(), Some(&app));
        assert_eq!(json!(plan.local_build.unwrap().packages), json!({ "bin/other": "." }));
    }
}

#[test]
fn a_broken_declaration_that_was_once_unread_is_a_warning() {
    let go = [("go.mod", ""), ("main.go", "package main")];
    for file in [("mise.toml", "[tools"), ("mise.toml", "tools.go = 1.20"), (".go-version", "tip"), ("Staticfile", "[")]
    {
        let warnings = planned(&[go[0], go[1], file], json!({})).warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(file.0)), "{warnings:?}");
    }
}

#[test]
fn the_files_of_other_platforms_are_named() {
    for file in ["railpack.json", "Aptfile"] {
        let warnings = planned(&[("go.mod", ""), ("main.go", "package main"), (file, "")], json!({})).warnings;
        assert!(matches!(&warnings[..], [only] if only.starts_with(&format!("{file} is not read"))), "{warnings:?}");
    }
}

#[test]
fn an_app_with_local_sessions_is_sticky() {
    let express = ("server.js", "const session = require('express-session'); app.listen(process.env.PORT)");
    let flask = ("app.py", "from flask import Flask\napp = Flask(__name__)");
    for ((file, start), line, is_sticky) in [
        (express, "app.use(session({ secret }))", true),
        (express, "app.use(session({ secret, store: new RedisStore() }))", false),
        (express, "app.use(session({ secret, store: require('session-file-store')(session) }))", true),
        (express, "new WebSocketServer({ server })", true),
        (express, "new WebSocket(url)", false),
        (flask, "app.config['SESSION_TYPE'] = 'filesystem'", true),
        (flask, "app.secret_key = os.urandom(24)", true),
        (flask, "app.secret_key = os.environ['KEY']", false),
    ] {
        let text = format!("{start}\n{line}");
        let sticky = |settings| planned(&[(file, &text)], settings).app.unwrap().sticky;
        assert_eq!(sticky(json!({})), is_sticky, "{line}");
        assert!(!sticky(json!({ "noSticky": true })), "{line}");
    }
}

#[test]
fn a_volume_makes_an_app_sticky_and_a_flag_gives_its_port() {
    let main = "package main\nvar port = flag.String(\"port\", \"9123\", \"\")";
    let files = [("go.mod", ""), ("main.go", main), ("README.md", "docker run -v data:/data me/forum")];
    let app = planned(&files, json!({})).app.unwrap();
    assert_eq!((app.sticky, app.port), (true, Some(9123)));
    let app = planned(&files[..2], json!({ "command": "./whisp-app -port 8000" })).app.unwrap();
    assert_eq!((app.sticky, app.port), (false, None));
}
