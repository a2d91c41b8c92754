//! Workspaces of each package manager, with packages from the public registries.

use std::process::Command;

use cluster_tests::apps::Visitor;

use super::*;

const WORKSPACE: &str = r#"pnpm-workspace.yaml: packages: ['packages/*', 'functions/*']
    packages/shared/src/index.ts: import ms from 'ms';\nexport const day = (): number => ms('1d');\nexport { version } from 'ms/package.json';
    functions/orders/index.ts: import { day, version } from '@shop/shared'; export const main = () => ({ day: day(), version });
    functions/orders/late.js: exports.main = async () => ({ day: (await import('@shop/shared')).day() });
    functions/site/index.ts: import { day } from '@shop/shared';\nexport default { fetch: () => Response.json(day()) };"#;

#[track_caller]
fn shell(user: &ClientCommand, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(user.home()).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

fn check_workspace(manager: Option<&str>, range: &str, install: &str) {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    write(&user, WORKSPACE);
    let mut top = json!({ "private": true, "workspaces": ["packages/*", "functions/*"] });
    manager.into_iter().for_each(|manager| top["packageManager"] = manager.into());
    user.write("package.json", top.to_string());
    if !install.contains("pnpm") {
        shell(&user, "rm pnpm-workspace.yaml");
    }
    let shared = json!({ "name": "@shop/shared", "version": "1.0.0", "private": true, "exports": "./src/index.ts",
        "dependencies": { "ms": "2.1.2" } });
    user.write("packages/shared/package.json", shared.to_string());
    for name in ["orders", "site"] {
        let manifest = json!({ "name": name, "version": "1.0.0", "dependencies": { "@shop/shared": range } });
        user.write(&format!("functions/{name}/package.json"), manifest.to_string());
    }
    shell(&user, install);

    deploy(&user, &["orders: functions/orders", "late: functions/orders/late.js"]);
    assert_eq!(result(&api, "orders"), json!({ "day": 86_400_000, "version": "2.1.2" }));
    assert_eq!(result(&api, "late"), json!({ "day": 86_400_000 }));
    user.ok(&["app", "deploy", "site", "functions/site"]);
    assert_eq!(Visitor::new(node.address(), "site").json("/"), 86_400_000);
}

#[test]
fn an_npm_workspace_shares_typescript() {
    check_workspace(None, "*", "npm install");
}

#[test]
fn a_pnpm_workspace_shares_typescript() {
    check_workspace(Some("pnpm@9.15.9"), "workspace:*", "npx --yes pnpm@9.15.9 install");
}

#[test]
fn a_yarn_1_workspace_shares_typescript() {
    check_workspace(None, "*", "npx --yes yarn@1.22.22 install --registry $(npm config get registry)");
}

#[test]
fn a_yarn_4_workspace_shares_typescript() {
    let install = "YARN_NPM_REGISTRY_SERVER=$(npm config get registry) YARN_ENABLE_IMMUTABLE_INSTALLS=false \
                   npx --yes @yarnpkg/cli-dist@4.9.2 install";
    check_workspace(Some("yarn@4.9.2"), "workspace:*", install);
}

/// PyPI has a package `six` too.
#[test]
fn a_uv_workspace_shares_source_with_and_without_a_lockfile() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    write(
        &user,
        r#"pyproject.toml: [tool.uv.workspace]\nmembers = ["packages/*", "functions/*"]\n[tool.uv.sources]\nsix = { workspace = true }
        packages/six/pyproject.toml: [project]\nname = "six"\nversion = "1"\nrequires-python = ">=3.9"\ndependencies = ["idna==3.6"]
        packages/six/src/six/__init__.py: from idna import __version__ as IDNA
        functions/orders/pyproject.toml: [project]\nname = "orders"\nversion = "1"\nrequires-python = ">=3.9"\ndependencies = ["six"]
        functions/orders/__main__.py: def main(args):\n    import six\n    return {'idna': six.IDNA}"#,
    );
    for setup in ["true", "python3 -m venv .venv && .venv/bin/pip install uv && .venv/bin/uv lock"] {
        shell(&user, setup);
        assert_eq!(deploy(&user, &["orders: functions/orders"]).0, ["orders"]);
        assert_eq!(result(&api, "orders"), json!({ "idna": "3.6" }));
    }
}

#[test]
fn an_import_that_cannot_be_resolved_is_named_with_its_line() {
    let node = TestNode::start(program(), Options::default());
    let user = ClientCommand::new(&node);
    write(
        &user,
        r"requirements.txt: PyYAML
        late.py: import yaml\ndef main(args):\n    import gone
        wrong.ts: import { a } from './lib/a.js';\nexport const main = () => a;
        lib/a.ts: export const b = 1;\nexport { a } from './gone.js';",
    );
    let (_, printed) = deploy(&user, &["late: late.py"]);
    assert!(printed.contains("late.py:3: the import `gone`") && !printed.contains("import `yaml`"), "{printed}");
    let failed = user.run(&["action", "create", "wrong", "wrong.ts"]);
    assert!(failed.code != 0 && failed.stderr.contains("lib/a.ts:2"), "{failed:#?}");
    assert!(!failed.stderr.contains("WHISP_LAUNCHERS"), "{failed:#?}");
}
