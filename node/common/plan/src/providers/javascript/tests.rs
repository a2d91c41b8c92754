//! Single decisions. Whole plans are in `snapshots/javascript.txt`.

use serde_json::{Value, json};

use crate::{
    BuildNeed::{Compilation, Dependencies, Nothing},
    BuildPlan, BuildStep, StepOperation, action_need, missing_at_start,
    tests::{Files, detected, planned, refused, settings, tree},
};

const HONO: &str = "import { Hono } from 'hono'\nconst app = new Hono()\nexport default app\n";
const EXPRESS: &str = "const app = require('express')();\napp.use(express.static('dist')).listen(process.env.PORT);";

#[track_caller]
fn plan(manifest: Value, files: Files<'_>) -> BuildPlan {
    planned(&[&[("package.json", manifest.to_string().as_str())], files].concat(), Value::Null)
}

#[track_caller]
fn server_plan(mut manifest: Value, files: Files<'_>) -> BuildPlan {
    manifest["scripts"]["start"] = "node a.js".into();
    plan(manifest, files)
}

fn commands(steps: &[BuildStep]) -> String {
    let commands = steps.iter().filter_map(|step| match &step.operation {
        StepOperation::Run { command, .. } => Some(command.as_str()),
        _ => None,
    });
    commands.collect::<Vec<_>>().join("\n")
}

#[test]
fn a_server_starts_without_npm_a_watcher_or_a_compiler() {
    for (scripts, command, build) in [
        (json!({ "start": "node ./bin/www" }), "node ./bin/www", None),
        (json!({ "prestart": "node migrate.js", "start": "node a.js" }), "npm start", None),
        (json!({ "start": "node a.js $npm_package_version" }), "npm start", None),
        (json!({ "start": "A=1 nodemon -r dotenv/config a.js" }), "A=1 node -r dotenv/config a.js", None),
        (json!({ "start": "nodemon --exec babel-node a.js" }), "nodemon --exec babel-node a.js", None),
        (json!({ "start": "pm2 start a.js --name a" }), "node a.js", None),
        (json!({ "start": "tsx watch a.ts" }), "tsx a.ts", None),
        (json!({ "start": "tsc && node dist/a.js" }), "node dist/a.js", Some("tsc")),
        (json!({ "prestart": "npm run build", "build": "tsc", "start": "node a" }), "node a", Some("npm run build")),
        (json!({ "start": "npm start" }), "npm start", None),
        (
            json!({ "start": "migrate && nest start", "start:prod": "node dist/main" }),
            "migrate && node dist/main",
            None,
        ),
        (json!({ "start": "concurrently \"node api.js\" \"vite\"" }), "node api.js", None),
        (json!({ "dev": "nodemon api.js" }), "node api.js", None),
    ] {
        let plan = plan(json!({ "scripts": scripts }), &[("api.js", EXPRESS)]);
        assert_eq!((plan.command(), plan.build_command.as_deref()), (Some(command), build), "{scripts}");
    }
}

#[test]
fn a_framework_runs_its_production_build() {
    let none = ("README", "");
    for (package, start, build, file, expected) in [
        ("next", "next dev", "next build", none, "next start"),
        ("next", "next start", "next build", ("next.config.ts", "a = { output: 'export' }"), "out"),
        ("next", "", "next build", ("next.config.ts", "/*\noutput: 'export' */"), "next start"),
        ("nuxt", "", "nuxt build", none, "node .output/server/index.mjs"),
        ("nuxt", "", "nuxt generate", none, ".output/public"),
        (
            "astro",
            "astro dev",
            "astro build",
            ("astro.config.mjs", "adapter: node({ mode: 'standalone' })"),
            "node dist/server/entry.mjs",
        ),
        ("@sveltejs/kit", "", "vite build", ("svelte.config.js", "import a from '@sveltejs/adapter-static'"), "build"),
        (
            "@react-router/dev",
            "react-router-serve a",
            "react-router build",
            ("react-router.config.ts", "ssr: false"),
            "build/client",
        ),
        ("@docusaurus/core", "docusaurus start", "docusaurus build", none, "build"),
        ("sass", "live-server", "sass a.scss public/a.css", ("public/index.html", "<link href='a.css'>"), "public"),
        (
            "vite",
            "",
            "vite build -c tools/a.js",
            ("tools/a.js", "root: 'src', outDir: join(__dirname, '../www')"),
            "www",
        ),
        ("gatsby", "gatsby develop -o", "gatsby build", none, "public"),
        ("ember-cli", "ember serve", "ember build", none, "dist"),
        (
            "react-scripts",
            "react-scripts --openssl-legacy-provider start",
            "BUILD_PATH=www react-scripts build",
            none,
            "www",
        ),
        ("@11ty/eleventy", "npx @11ty/eleventy --serve", "", (".eleventy.js", "dir: { output: 'www' }"), "www"),
        ("vitepress", "", "vitepress build docs", ("docs/.vitepress/config.js", ""), "docs/.vitepress/dist"),
        ("vite", "vite", "vite build", ("vite.config.js", "root: 'src', build: { outDir: '../www' }"), "www"),
        ("vite", "", "vite build", ("vite.config.js", "root: 'src', outDir: path.resolve(__dirname, 'a', 'b')"), "a/b"),
        ("react-scripts", "react-scripts start", "react-scripts build", ("server.js", EXPRESS), "node server.js"),
    ] {
        let plan =
            plan(json!({ "scripts": { "start": start, "build": build }, "dependencies": { package: "*" } }), &[file]);
        assert_eq!(plan.command().or(plan.static_files().map(|files| files.dir.as_str())), Some(expected), "{package}");
        assert!(plan.build_command.is_some() && plan.warnings.is_empty(), "{plan:?}");
    }
}

#[test]
fn flags_choose_between_a_development_server_and_its_site() {
    let files = [("package.json", r#"{"scripts": {"start": "ng serve", "build": "ng build"}}"#)];
    assert_eq!(detected(&files, json!({ "static": "www" }))["form"], "static");
    refused(&files, json!({ "port": 4200 }), &["development server of `ng`", "--command"]);
    refused(&[files[0], ("Procfile", "web: npm start")], Value::Null, &["development server of `ng`"]);
    assert_eq!(planned(&files, json!({ "command": "ng serve" })).command(), Some("ng serve"));
    let nest = [("package.json", r#"{"scripts": {"start": "nest start"}}"#), ("Procfile", "web: npm start")];
    assert!(planned(&nest, Value::Null).command().is_some());
}

#[test]
fn a_finished_page_without_a_build_script_is_served_as_it_is() {
    let manifest = json!({ "scripts": { "start": "vite" }, "devDependencies": { "vite": "7" } });
    assert!(!plan(manifest.clone(), &[("index.html", "<script src='a.js'>"), ("package-lock.json", "")]).needs_build());
    assert_eq!(plan(manifest, &[("index.html", "<script src='a.tsx'>")]).build_command.unwrap(), "vite build");
}

#[test]
fn a_fixed_port_and_socket_io_are_noticed() {
    let hono = [
        ("package.json", "\u{feff}{\"scripts\": {\"build\": \"tsc\", \"start\": \"node dist/index.js\"}}"),
        ("src/index.ts", "serve({\n  fetch: app.fetch,\n  port: 3000\n}, () => {})"),
        ("src/db.ts", "connect({ port: 5432 })"),
    ];
    assert_eq!(detected(&hono, Value::Null)["port"], 3000);
    assert_eq!(detected(&hono, json!({ "port": 4000 }))["port"], 4000);
    let chat = [("package.json", r#"{"dependencies": {"socket.io": "4"}}"#), ("index.js", "server.listen(3000)")];
    assert_eq!(detected(&chat, Value::Null)["sticky"], true);
    assert_eq!(detected(&chat, json!({ "noSticky": true }))["sticky"], Value::Null);
    for (text, port) in [
        ("const PORT = 4000; app.listen(PORT)", json!(4000)),
        ("const { PORT = 4000 } = process.env; app.listen(PORT)", Value::Null),
        ("app.listen(process.env['PORT'] ?? 4000)", Value::Null),
        ("a.listen(4000); b.listen(5000)", Value::Null),
    ] {
        assert_eq!(detected(&[("server.js", text)], Value::Null)["port"], port, "{text}");
    }
}

#[test]
fn handlers_are_found_by_their_exports() {
    for (file, text, form, entry) in [
        ("src/index.ts", HONO, "fetch", "src/index.ts"),
        ("worker.js", "export default {\n  async fetch(request) {} }", "fetch", "worker.js"),
        ("index.mjs", "export const handler = async () => {}", "lambda", "index.handler"),
        ("src/app.js", "exports.lambdaHandler = () => {}", "lambda", "src/app.lambdaHandler"),
        ("handler.js", "module.exports = { handler }", "lambda", "handler.handler"),
    ] {
        for flags in [Value::Null, json!({ "entry": entry })] {
            assert_eq!(detected(&[(file, text)], flags), json!({ "form": form, "language": "nodejs", "entry": entry }));
        }
    }
}

#[test]
fn a_declared_version_is_used_or_named() {
    for (engine, nvmrc, inside, outside, warning) in [
        ("22.x", "", "22.1.0", "20.1.0", None),
        (">=18", "# pinned\r\nv22.2.0\r\n", "22.2.0", "22.3.0", None),
        ("*", "lts/Iron", "20.1.0", "22.1.0", None),
        ("20", "24", "24.1.0", "20.1.0", Some("`engines.node` asks for 20, but")),
        ("20", "newest", "20.1.0", "22.1.0", Some("`newest` is not a version")),
        (">=4", "0.10", "20.1.0", "0.10.0", Some("oldest supported")),
    ] {
        let plan = server_plan(json!({ "engines": { "node": engine } }), &[(".nvmrc", nvmrc)]);
        let range = &plan.toolchains[0].range;
        assert!(range.matches(inside) && !range.matches(outside), "{plan:?}");
        assert!(warning.map_or(plan.warnings.is_empty(), |text| plan.warnings[0].contains(text)), "{plan:?}");
    }
}

#[test]
fn what_dependencies_need_of_node_reaches_the_plan() {
    for (engine, a, b, inside, outside) in [
        ("*", ">=20.9.0", ">= 0.10", "20.9.0", "18.20.4"),
        ("*", ">=18", "^20.19.0 || >=22.12.0", "20.19.2", "22.11.0"),
        ("*", "^18 || ^20 || >=22", ">=20.9", "20.9.0", "21.0.0"),
        ("22.x", ">=22.12", "*", "22.12.0", "22.11.0"),
        (">=18", "^18", ">=20", "24.0.0", "18.20.4"),
    ] {
        let locked = |range: &str| json!({ "version": "1.0.0", "engines": { "node": range } });
        let lockfile = json!({ "packages": { "node_modules/a": locked(a), "node_modules/b": locked(b) } }).to_string();
        let manifest = json!({ "engines": { "node": engine }, "dependencies": { "a": "1", "b": "1" } });
        let plan = server_plan(manifest, &[("package-lock.json", &lockfile)]);
        let range = &plan.toolchains[0].range;
        assert!(range.matches(inside) && !range.matches(outside) && plan.warnings.is_empty(), "{plan:?}");
    }
    for (version, runs_on_18) in [("^4", true), ("^5", false), ("latest", false)] {
        let plan = server_plan(json!({ "dependencies": { "fastify": version } }), &[]);
        assert_eq!(plan.toolchains[0].range.matches("18.20.4"), runs_on_18, "{version}");
    }
}

#[test]
fn npm_ci_runs_only_with_a_lockfile_that_it_accepts() {
    for (locked, command, is_named) in [
        (json!({ "version": "1.2.0" }), "npm ci", false),
        (json!({ "version": "0.9.0" }), "npm install --force", true),
        (json!({ "version": "1.2.0", "dependencies": { "b": "1" } }), "npm install --force", true),
        (json!({ "version": "1.2.0", "peerDependencies": { "b": "1" } }), "npm install --legacy-peer-deps", false),
    ] {
        let lockfile = json!({ "packages": { "node_modules/a": locked } }).to_string();
        let plan = server_plan(json!({ "dependencies": { "a": "^1" } }), &[("package-lock.json", &lockfile)]);
        assert_eq!(
            (commands(&plan.install.steps), !plan.warnings.is_empty()),
            (format!("{command} --omit=dev"), is_named)
        );
    }
}

#[test]
fn a_lockfile_selects_the_version_of_its_manager() {
    for (file, text, tool) in [
        ("pnpm-lock.yaml", "lockfileVersion: '6.0'", "pnpm@8 "),
        ("pnpm-lock.yaml", "lockfileVersion: '9.0'", "pnpm@10 "),
        ("yarn.lock", "# yarn lockfile v1", "yarn@1 "),
        ("yarn.lock", "__metadata:\r\n  version: 4", "cli-dist@2 "),
        ("yarn.lock", "__metadata:\n  version: 6", "cli-dist@3 "),
        ("yarn.lock", "__metadata:\n  version: 8", "cli-dist@4.12 "),
    ] {
        let plan = server_plan(json!({ "dependencies": { "a": "1" } }), &[(file, text)]);
        assert!(commands(&plan.install.steps).contains(tool), "{plan:?}");
    }
}

#[test]
fn an_installation_that_needs_the_source_is_not_cached() {
    for (script, is_cached) in [("node check.js", false), ("npx only-allow npm", true)] {
        let plan = server_plan(json!({ "scripts": { "preinstall": script }, "dependencies": { "a": "1" } }), &[]);
        assert_eq!(
            [&plan.install.steps, &plan.build].map(|steps| commands(steps).contains("npm install")),
            [is_cached, !is_cached]
        );
    }
}

#[test]
fn development_packages_stay_if_the_server_loads_them() {
    let files =
        [("a.js", "const b = require('./b');"), ("b.js", "require('dotenv').config();\nif (dev) require('jest');")];
    let build = |start: &str| {
        commands(
            &plan(json!({ "scripts": { "start": start }, "devDependencies": { "dotenv": "1", "jest": "1" } }), &files)
                .build,
        )
    };
    assert!(build("node a.js").ends_with("build-prune.js\" . --keep dotenv"));
    assert_eq!([build("prep && node a.js"), build("node -r dotenv/config a.js")], ["", ""]);
}

#[test]
fn a_broken_file_is_named() {
    for (file, text, cause) in [
        ("package.json", "[]", "must hold an object"),
        ("package-lock.json", "<<<<<<< HEAD", "not valid JSON"),
        ("pnpm-workspace.yaml", "packages: [", "not valid YAML"),
        ("wrangler.toml", "main = ", "not valid TOML"),
        ("wrangler.jsonc", "{", "not valid JSON"),
    ] {
        refused(
            &[("package.json", r#"{"scripts": {"start": "node a"}, "dependencies": {"a": "1"}}"#), (file, text)],
            Value::Null,
            &[file, cause],
        );
    }
}

#[test]
fn an_action_is_compiled_only_if_its_entry_is_typescript() {
    let package = |text| ("package.json", text);
    for (main, files, expected) in [
        (None, &[("index.ts", "")][..], Compilation),
        (None, &[("src/index.mts", "")], Compilation),
        (None, &[package(r#"{"main": "./lib/a.js"}"#), ("lib/a.ts", "")], Compilation),
        (Some("jobs.run"), &[("index.js", ""), ("jobs.ts", "")], Compilation),
        (None, &[("index.js", ""), ("index.ts", "")], Nothing),
        (None, &[package(r#"{"main": "dist/a.js"}"#), ("dist/a.js", ""), ("src/index.ts", "")], Nothing),
        (None, &[("shop/package.json", r#"{"dependencies": {"ms": "2"}}"#)], Dependencies),
    ] {
        assert_eq!(
            action_need(&tree(files), &settings(json!({ "kind": "nodejs:20", "main": main }))),
            expected,
            "{files:?}"
        );
    }
    let single = settings(json!({ "kind": "nodejs:20", "isSingleFile": true }));
    assert_eq!(["A.TS", "a.js"].map(|name| action_need(&tree(&[(name, "")]), &single)), [Compilation, Nothing]);
}

#[test]
fn listed_packages_are_installed_unless_the_action_brings_its_own() {
    let settings = settings(json!({ "kind": "nodejs:20" }));
    for (manifest, other, installs) in [
        (r#"{"dependencies": {"ms": "2"}}"#, "index.js", true),
        // Stock libraries, also at the stock version.
        (r#"{"dependencies": {"redis": "^4.7.0", "uuid": "*"}}"#, "index.js", true),
        (r#"{"dependencies": {"express": "4.20.0"}}"#, "index.js", true),
        (r#"{"optionalDependencies": {"uuid": "9"}}"#, "index.js", true),
        (r#"{"dependencies": {"ms": "2"}}"#, "node_modules/a.js", false),
        (r#"{"dependencies": {}, "devDependencies": {"ms": "2"}}"#, "index.js", false),
    ] {
        let tree = tree(&[("package.json", manifest), (other, "")]);
        let found = (action_need(&tree, &settings) == Dependencies, missing_at_start(&tree, &settings).is_some());
        assert_eq!(found, (installs, installs), "{manifest} {other}");
    }
}

#[test]
fn an_exported_factory_is_started_by_the_packages_program() {
    let tree = crate::FileTree::memory([
        ("package.json", r#"{"main": "lib/app.js", "bin": {"tool": "./bin/tool.js"}}"#),
        ("lib/app.js", "module.exports = function () { return express(); };"),
        ("bin/tool.js", "require('../lib/app')().listen(8081);"),
    ]);
    let plan = crate::plan_app(&tree, &crate::PlanSettings::default()).unwrap();
    assert_eq!(plan.command(), Some("node bin/tool.js"));
}
