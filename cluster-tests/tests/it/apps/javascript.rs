//! JavaScript apps with real package managers. Their plans have tests in `whisp-plan`.

use cluster_tests::{
    apps::Visitor,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

const DEPLOY: [&str; 4] = ["app", "deploy", "shop", "shop"];

fn start(config: &str) -> (TestNode, ClientCommand, Visitor) {
    let config = config.to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let user = ClientCommand::new(&node);
    let visitor = Visitor::new(node.address(), "shop");
    (node, user, visitor)
}

/// A server that answers with the value of `expression`.
fn server(expression: &str) -> String {
    format!(
        "const fs = require('fs'), load = (name) => {{ try {{ return require(name) }} catch {{ return null }} }};
         require('http').createServer((_, response) => response.end(JSON.stringify({expression}))).listen(process.env.PORT);"
    )
}

#[test]
fn hooks_and_local_packages_are_never_stale() {
    let (_node, user, visitor) = start("");
    let scripts =
        json!({ "postinstall": "say >> log", "heroku-postbuild": "echo built >> log", "start": "nodemon web.js" });
    user.write(
        "shop/package.json",
        json!({ "scripts": scripts, "dependencies": { "words": "file:words" } }).to_string(),
    );
    user.write("shop/words/package.json", r#"{"name": "words", "version": "1.0.0", "bin": {"say": "say.js"}}"#);
    user.write("shop/words/say.js", "#!/usr/bin/env node\nconsole.log(require('.'));");
    user.write("shop/web.js", server("[load('words'), fs.readFileSync('log', 'utf8')]"));
    for word in ["one", "two"] {
        user.write("shop/words/index.js", format!("module.exports = '{word}';"));
        user.json(&DEPLOY);
        assert_eq!(visitor.json("/"), json!([word, format!("{word}\nbuilt\n")]));
    }
}

mod slow {
    use std::fs;

    use cluster_tests::packages;

    use super::*;

    #[test]
    fn next_js_starts_from_the_compile_cache_of_its_build() {
        let (node, user, visitor) = start("[toolchains]\ndownload = true\n");
        let dependencies = json!({ "next": "16.4.3", "react": "19", "react-dom": "19" });
        let manifest =
            json!({ "engines": { "node": "22" }, "scripts": { "build": "next build" }, "dependencies": dependencies });
        user.write("shop/package.json", manifest.to_string());
        user.write("shop/pages/api/hello.js", "export default (_, response) => response.json('hello');");
        let command = "NODE_DEBUG_NATIVE=COMPILE_CACHE next start 2>&1 | grep --line-buffered 'was accepted'";
        user.ok(&[&DEPLOY[..], &["--command", command]].concat());
        assert_eq!(visitor.json("/api/hello"), "hello");
        crate::apps::stopping::wait_for_log(&node.api(), "next-server.js was accepted");
    }

    /// Deploys a workspace twice. `manager`, from the registry's `package`, has written its `lockfile`.
    fn deploy_workspace(manager: &str, package: &str, lockfile: &str) {
        let link = if manager == "npm" || package.starts_with("yarn@") { "1.0.0" } else { "workspace:*" };
        let scripts = json!({ "postinstall": "node parts/api/patch.js", "build": "semver 1.2.3 > built", "start": "node parts/api/web.js" });
        let manifests = [
            (
                "package.json",
                json!({ "name": "shop", "private": true, "workspaces": ["parts/*"], "scripts": scripts, "devDependencies": { "semver": "7.6.3" } }),
            ),
            ("pnpm-workspace.yaml", json!({ "packages": ["parts/*"] })),
            (
                "parts/api/package.json",
                json!({ "name": "api", "version": "1.0.0", "dependencies": { "debug": "4.3.7", "words": link } }),
            ),
            ("parts/words/package.json", json!({ "name": "words", "version": "1.0.0" })),
        ];
        let (_node, user, visitor) = start("[toolchains]\ndownload = true\n");
        let mut script = "mkdir -p parts/api parts/words && touch parts/api/patch.js".to_owned();
        for (file, content) in manifests {
            user.write(&format!("shop/{file}"), format!("{content:#}\n"));
            script += &format!(" && echo '{content}' > {file}");
        }
        script += &format!(" && env -u CI npx --yes --package {package} {manager} install");
        let generated = packages::generated(&package.replace('/', "-"), &script).unwrap();
        user.write(&format!("shop/{lockfile}"), fs::read(generated.join(lockfile)).unwrap());
        user.write("shop/Procfile", format!("web: {manager} run start"));
        user.write("shop/parts/api/web.js", server("[load('words'), load('debug').patches, load('../../node_modules/semver'), fs.readFileSync('built', 'utf8')]"));
        for word in ["one", "two"] {
            let patch = format!(";(module.exports.patches ??= []).push('{word}');");
            user.write(
                "shop/parts/api/patch.js",
                format!("require('fs').appendFileSync(require.resolve('debug'), {patch:?});"),
            );
            user.write("shop/parts/words/index.js", format!("module.exports = '{word}';"));
            user.json(&DEPLOY);
            assert_eq!(visitor.json("/"), json!([word, [word], Value::Null, "1.2.3\n"]));
        }
    }

    #[test]
    fn npm() {
        deploy_workspace("npm", "npm@10.9.2", "package-lock.json");
    }

    #[test]
    fn pnpm() {
        deploy_workspace("pnpm", "pnpm@9.15.9", "pnpm-lock.yaml");
    }

    #[test]
    fn yarn_1() {
        deploy_workspace("yarn", "yarn@1.22.22", "yarn.lock");
    }

    #[test]
    fn yarn_2() {
        deploy_workspace("yarn", "@yarnpkg/cli-dist@2.4.2", "yarn.lock");
    }

    #[test]
    fn yarn_3() {
        deploy_workspace("yarn", "@yarnpkg/cli-dist@3.8.7", "yarn.lock");
    }

    #[test]
    fn yarn_4() {
        deploy_workspace("yarn", "@yarnpkg/cli-dist@4.9.2", "yarn.lock");
    }

    #[test]
    fn bun() {
        deploy_workspace("bun", "bun@1.3.11", "bun.lock");
    }

    #[test]
    fn an_exported_express_app_and_a_handler_in_jsx() {
        let (_node, user, visitor) = start("");
        user.write("shop/package.json", r#"{"dependencies": {"express": "4.21.2"}}"#);
        user.write(
            "shop/api/index.ts",
            "import express from 'express';\nexport default express().get('/', (_, out: any) => out.json(1));",
        );
        user.json(&DEPLOY);
        assert_eq!(visitor.json("/"), 1);
        user.write(
            "shop/index.jsx",
            "const React = { createElement: (tag) => tag };\nexport default { fetch: () => Response.json(<p />) };",
        );
        user.json(&DEPLOY);
        assert_eq!(visitor.json("/"), "p");
    }

    #[test]
    fn sveltekit_with_the_automatic_adapter_accepts_forms() {
        let (_node, user, visitor) = start("");
        let tools = json!({ "@sveltejs/kit": "2.20.8", "@sveltejs/adapter-auto": "4", "@sveltejs/vite-plugin-svelte": "5", "svelte": "5", "vite": "6" });
        user.write("shop/package.json", json!({ "type": "module", "devDependencies": tools }).to_string());
        user.write(
            "shop/svelte.config.js",
            "import auto from '@sveltejs/adapter-auto';\nexport default { kit: { adapter: auto() } };",
        );
        user.write(
            "shop/vite.config.js",
            "import { sveltekit } from '@sveltejs/kit/vite';\nexport default { plugins: [sveltekit()] };",
        );
        user.write("shop/src/app.html", "%sveltekit.head%<div>%sveltekit.body%</div>");
        user.write(
            "shop/src/routes/+server.js",
            "export const POST = async ({ request }) => new Response(await request.text());",
        );
        user.json(&DEPLOY);
        let form =
            visitor.request(reqwest::Method::POST, "/").header("content-type", "application/x-www-form-urlencoded");
        assert_eq!(form.header("origin", visitor.url("")).body("a=1").send().unwrap().text().unwrap(), "a=1");
    }
}
