//! From a folder to a bundle. `whisp-plan` tests the plans themselves.

use std::{fs, os::unix::fs::symlink, path::Path, sync::Arc};

use clap::{Args, Command, FromArgMatches};
use protocol::app::Form;
use tempfile::TempDir;
use whisp_client::build::{self, BUILD_ANNOTATION, BuildSupport, PLAN_ANNOTATION};

use super::{AppSource, Bundle, settings::Settings};
use crate::manifest::MANIFEST_READER;

type Files<'a> = &'a [(&'a str, &'a str)];

const ELF: &str = "\x7fELF";
const PACKAGE: (&str, &str) = ("package.json", r#"{"scripts": {"start": "node a.js"}, "dependencies": {"ms": "2"}}"#);

pub(crate) fn folder(files: Files<'_>) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    folder
}

fn bundle_at(path: &Path, flags: &[&str]) -> Result<Bundle, String> {
    let command = Settings::augment_args(Command::new("deploy").no_binary_name(true));
    let settings = Settings::from_arg_matches(&command.try_get_matches_from(flags).unwrap()).unwrap();
    AppSource::new(path, &settings, Vec::new(), Vec::new(), MANIFEST_READER).bundle()
}

fn bundled(files: Files<'_>, flags: &[&str]) -> Result<Bundle, String> {
    bundle_at(folder(files).path(), flags)
}

#[track_caller]
fn refused(files: Files<'_>, flags: &[&str], parts: &[&str]) {
    let error = bundled(files, flags).err().expect("it is refused");
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

#[test]
fn the_plan_is_that_of_the_uploaded_files() {
    let files = [
        PACKAGE,
        ("a.js", ""),
        (".nvmrc", "98"),
        ("yarn.lock", "# yarn lockfile v1"),
        (".gitignore", ".nvmrc\nyarn.lock"),
    ];
    let plan = |files: Files<'_>| bundled(files, &[]).unwrap().plan;
    assert_eq!(plan(&files), plan(&files[..2]));
    assert_ne!(plan(&files), plan(&files[..4]));

    let linked = folder(&[("real.json", PACKAGE.1), ("a.js", "")]);
    symlink("real.json", linked.path().join("package.json")).unwrap();
    assert_eq!(bundle_at(linked.path(), &[]).unwrap().plan.command(), Some("node a.js"));
}

#[test]
fn an_ignored_file_may_say_how_the_app_starts_but_causes_no_refusal() {
    let worker = [("wrangler.toml", "main = 'lib/w.ts'"), ("lib/w.ts", ""), (".gitignore", "wrangler.toml")];
    let bundle = bundled(&worker, &[]).unwrap();
    assert_eq!((bundle.app.entry.as_deref(), bundle.needs_build), (Some("lib/w.ts"), true));

    let two_apps = [PACKAGE, ("a.js", ""), ("app.py", "app = Flask(__name__)"), (".whispignore", "*.py")];
    assert_eq!(bundled(&two_apps, &[]).unwrap().kind, "nodejs:default");
    refused(&[("index.html", ""), ("dist/index.html", ""), (".gitignore", "dist")], &[], &["--static"]);
}

#[test]
fn an_ignored_site_is_published_without_its_private_files() {
    let names = ["dist/index.html", "dist/a.js", "dist/key.pem", "dist/secrets.json", "dist/id_rsa", "dist/.a", "b"];
    let mut files = names.map(|name| (name, "")).to_vec();
    files.push((".gitignore", "dist\n*.js\n*.pem\nsecrets.json"));
    assert_eq!(bundled(&files, &["--static", "dist"]).unwrap().files, ["dist/a.js", "dist/index.html"]);
    refused(&files, &["--static", "missing"], &["has no `missing`"]);
    refused(&files, &["--static", "dist", "--spa=app.html"], &["has no `dist/app.html`"]);
}

#[test]
fn a_program_that_the_node_cannot_run_is_named() {
    refused(&[("run", "serve")], &["--command", "./run"], &["`run` is not executable"]);
    refused(&[("a.exe", "MZx\0")], &["--command", "./a.exe"], &["`a.exe` was built for Windows"]);
    let bundle = Arc::new(bundled(&[("server", format!("{ELF:18}\x3e\0").as_str())], &[]).unwrap());
    for (architecture, is_named) in [("x86_64", false), ("aarch64", true)] {
        let support = BuildSupport { architecture: Some(architecture.to_owned()), ..BuildSupport::default() };
        let warnings = Arc::clone(&bundle).fit(&support).unwrap().warnings.concat();
        assert_eq!(warnings.contains("`server` was built for x86_64"), is_named, "{warnings}");
    }
}

#[test]
fn a_served_script_keeps_its_line_endings() {
    let files = ["start.sh", "public/install.sh", ".ENV", ".NetRC"].map(|name| (name, "a\r\n"));
    let bundle = bundled(&files, &["--command", "./start.sh", "--static", "public"]).unwrap();
    assert_eq!(bundle.files, ["public/install.sh", "start.sh"]);
    let tree = build::zip_tree(&bundle.code.unwrap()).unwrap();
    assert_eq!(["start.sh", "public/install.sh"].map(|name| tree.read(name).unwrap()), ["a\n", "a\r\n"]);
}

#[test]
fn an_executable_is_uploaded_with_its_folder_or_alone() {
    let folder = folder(&[("my server", ELF), ("libx.so.1", ELF), (".gitignore", "my*")]);
    let uploaded = |path: &str| bundle_at(&folder.path().join(path), &[]).unwrap().files;
    assert_eq!(uploaded(""), [".gitignore", "libx.so.1", "my server"]);
    assert_eq!(uploaded("my server"), ["my server"]);
}

#[test]
fn a_host_without_builds_gets_what_a_first_start_can_install() {
    let fitted = |files: Files<'_>| {
        let folder = folder(files);
        let support = BuildSupport { obstacle: Some("No.".to_owned()), ..BuildSupport::default() };
        Arc::new(bundle_at(folder.path(), &[]).unwrap()).fit(&support).unwrap()
    };
    let flask = fitted(&[("app.py", "app = Flask(__name__)")]);
    let archive = build::zip_tree(flask.code.as_ref().unwrap()).unwrap();
    assert_eq!(archive.read("requirements.txt").as_deref(), Some("flask\n"));
    assert_eq!(
        (flask.needs_build, flask.absent_annotations()),
        (
            true,
            vec![
                BUILD_ANNOTATION,
                PLAN_ANNOTATION,
                protocol::app::processes::ANNOTATION,
                "whisp-dockerfile",
                "whisp-temporary-data"
            ]
        )
    );

    let package = ("package.json", r#"{"scripts": {"build": "wrangler deploy --dry-run"}}"#);
    let worker = fitted(&[package, ("index.ts", "export default { fetch() {} }")]);
    assert_eq!(worker.annotations()[BUILD_ANNOTATION]["command"], ":");

    let pinned = fitted(&[("server.js", "app.listen(process.env.PORT)"), (".nvmrc", "98")]);
    assert!(!pinned.needs_build && pinned.warnings.concat().contains("98"), "{:?}", pinned.warnings);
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
    ] {
        refused(&[site, sign], &[], &[sign.0, "--static"]);
        for flags in [["--form", "static"], ["--static", "."]] {
            let bundle = bundled(&[site, sign], &flags).unwrap();
            assert_eq!((bundle.app.form, bundle.is_detected_site()), (Form::Static, false));
        }
    }
    let sites: [Files<'_>; 4] = [
        &[top, ("api/a.js", " * require('express')\nrouter.listen(show)"), ("downloads/plot.py", "import numpy")],
        &[top, ("send.php", ""), (".whispignore", "*.php")],
        &[("_site/index.html", ""), ("Gemfile", ""), ("_plugins/tags.rb", ""), ("make.py", "")],
        &[("package.json", astro), ("astro.config.mjs", "// adapter: node()\noutput: 'static'")],
    ];
    for files in sites {
        assert!(bundled(files, &[]).unwrap().is_detected_site());
    }
}

#[test]
fn the_same_files_give_the_same_archive() {
    let files = [PACKAGE, ("a.js", ""), (".npmrc", "_auth=a\nb=1\n")];
    let reversed: Vec<_> = files.into_iter().rev().collect();
    assert_eq!(bundled(&files, &[]).unwrap().code, bundled(&reversed, &[]).unwrap().code);
}

#[test]
fn an_app_that_uses_postgresql_neither_loses_data_nor_is_sticky() {
    let plain = "require('http').createServer().listen(process.env.PORT); process.env.DATABASE_URL;";
    let either = format!("{plain} require('node:sqlite'); open('data/shop.db');");
    let uploading = format!("{either} diskStorage();");
    let (volume, server) = ("FROM node\nVOLUME /app/data", "postgres://db/shop");
    for (code, file, text, url, loses_data) in [
        (plain, "README.md", "docker run -d --name a -v pg:/pg postgres:16 -c fsync=off", "", false),
        (plain, "README.md", "docker run -v pg:/var/lib/postgresql/data $IMAGE", "", false),
        (plain, "README.md", "docker run --link postgres -v a:/saved me/shop", "", true),
        (plain, "compose.yml", "services: {pg: {image: me/pg, volumes: ['a:/var/lib/postgresql']}}", "", false),
        (plain, "Dockerfile", volume, server, true),
        (&either, "Dockerfile", volume, server, false),
        (&either, "Dockerfile", volume, "", true),
        (&either, "Dockerfile", "FROM node\nVOLUME /app/data /app/photos", server, true),
        (&uploading, "Dockerfile", volume, server, true),
    ] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("server.js"), code).unwrap();
        std::fs::write(folder.path().join(file), text).unwrap();
        let bundle = AppSource::new(folder.path(), &Settings::default(), Vec::new(), Vec::new(), MANIFEST_READER)
            .bundle()
            .unwrap();
        let bundle = bundle.with_variables(&[("DATABASE_URL".to_owned(), Some(url.to_owned()))].into());
        let warns = bundle.warnings.concat().contains("DATA WILL BE LOST");
        assert_eq!((warns, bundle.app.sticky), (loses_data, loses_data), "{code} {text} {url}");
    }
}

#[test]
fn an_app_with_a_scheduler_stays_on_until_its_owner_declines() {
    let folder = folder(&[PACKAGE, ("a.js", "require('node-cron')")]);
    let mut previous = super::processes::of(&serde_json::Map::new());
    // Each deployment replaces the one before.
    for (on, off, is_on) in
        [(false, false, true), (false, true, false), (false, false, false), (true, false, true), (false, false, true)]
    {
        let mut source = AppSource::new(folder.path(), &Settings::default(), Vec::new(), Vec::new(), MANIFEST_READER);
        (source.process_flags.always_on, source.process_flags.no_always_on) = (on, off);
        source.previous_processes = previous;
        let bundle = source.bundle().unwrap();
        previous = super::processes::of(&bundle.annotations());
        assert_eq!((previous.always_on, bundle.reason().contains("a.js has a scheduler")), (is_on, is_on));
    }
}

mod variable_files {
    use super::bundled;

    const SERVER: &str = "require('http').createServer().listen(process.env.PORT)";
    const VARIABLES: &str = "PORT=1\nSET=1\nexport A=${SET}\n# B=1\nEMPTY=\nVITE_C=\"hush\nhush=hush\"\nhush==\n";
    const ALL: &str = "A, VITE_C";

    /// The names that a deployment with the variable `SET` misses.
    #[track_caller]
    fn missing(files: &[(&str, &str)]) -> String {
        let bundle = bundled(&[&[("server.js", SERVER), (".env", VARIABLES)], files].concat(), &[]).unwrap();
        let Err(refusal) = bundle.variable_files.check(&|name| name == "SET") else { return String::new() };
        assert!(!refusal.contains("hush"), "{refusal}");
        refusal.split_once("would lack ").unwrap().1.split_once(';').unwrap().0.to_owned()
    }

    #[test]
    fn a_command_needs_the_variables_of_the_file_that_it_loads() {
        for (start, expected) in [
            ("node server.js", ""),
            ("node --env-file=.env server.js", ALL),
            ("node --env-file-if-exists=.env server.js", ALL),
            ("node --env-file=.env.absent --env-file=.env server.js", ALL),
            ("node --env-file=.env.absent server.js", ""),
            ("A=1 node -r dotenv/config server.js", "VITE_C"),
            ("dotenv -- node server.js", ALL),
            ("dotenv -e .env.absent -- node server.js", ""),
        ] {
            let package = format!(r#"{{"scripts": {{"start": "{start}"}}}}"#);
            assert_eq!(missing(&[("package.json", &package)]), expected, "{start}");
        }
        assert_eq!(missing(&[("Procfile", "web: sh run.sh"), ("run.sh", "set -a; . ./.env; node server.js")]), ALL);
        let site = r#"{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "6"}}"#;
        let site = [("package.json", site), ("index.html", ""), ("server.js", "")];
        assert_eq!(missing(&site), "VITE_C");
        assert_eq!(
            missing(&[&site[..], &[(".env.production", "VITE_C=1"), (".whispignore", "!.env.production")]].concat()),
            ""
        );
    }

    #[test]
    fn code_needs_the_variables_of_the_file_that_it_loads() {
        for (file, code, expected) in [
            ("lib/a.js", "require('dotenv').config()", ALL),
            ("lib/a.mjs", "import 'dotenv/config'", ALL),
            ("lib/a.js", "dotenv.config({ path: path.join(__dirname, '../.env') })", ALL),
            ("lib/a.js", "dotenv.config({ path: `${__dirname}/../.env` })", ALL),
            ("lib/a.js", "dotenv.config({ path: '.env.test' })", ""),
            ("lib/a.ts", "ConfigModule.forRoot({ isGlobal: true })", ALL),
            ("lib/a.ts", "ConfigModule.forRoot({ ignoreEnvFile: true })", ""),
            ("lib/a.js", "// require('dotenv').config()", ""),
            ("a.test.js", "require('dotenv').config()", ""),
            ("playwright.config.js", "require('dotenv').config()", ""),
            ("lib/a.py", "load_dotenv(find_dotenv())", ALL),
            ("lib/a.py", "model_config = SettingsConfigDict(env_file='.env')", ALL),
            ("lib/a.py", "env_file = None", ""),
        ] {
            assert_eq!(missing(&[(file, code)]), expected, "{file}: {code}");
        }
    }

    #[test]
    fn only_the_files_own_line_in_the_ignore_file_decides() {
        let code = ("lib/a.js", "process.loadEnvFile()");
        for (list, line, expected) in [
            (".whispignore", ".env", ""),
            (".whispignore", "!.env", ""),
            (".whispignore", ".*", ALL),
            (".gitignore", ".env", ALL),
        ] {
            assert_eq!(missing(&[code, (list, line)]), expected, "{list}: {line}");
        }
    }
}
