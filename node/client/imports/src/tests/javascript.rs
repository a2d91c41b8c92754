use serde_json::json;

use super::*;

const WORKSPACE: &str = r#"package.json: {"workspaces": ["packages/*", "functions/*"], "scripts": {"prepare": "husky"}}
    package-lock.json: {}
    packages/shared/package.json: {"name": "shared", "private": true, "exports": {".": "./src/index.ts", "./*": "./src/*.ts"}}
    packages/shared/src/index.ts: export * from './money.js'
    packages/shared/src/money.ts: export const cents = 1
    packages/shared/src/checked.ts: export { z } from 'zod'
    packages/unused/package.json: {"name": "unused"}
    functions/orders/package.json: {"name": "orders", "dependencies": {"shared": "*"}}
    functions/orders/index.ts: export { cents as main } from 'shared'"#;

#[test]
fn files_are_found_as_node_and_typescript_find_them() {
    let project = Project::new(
        r##"package.json: {"imports": {"#db": "./lib/db.js"}}
        tsconfig.json: {"extends": "./base"} // a comment
        base.json: {"compilerOptions": {"paths": {"@/*": ["./lib/*"]}}}
        lib/db.js: require('./cycle')
        lib/cycle.js: require('./db')
        lib/util.ts: export default 1
        lib/dir/index.js:
        lib/data.json: {}
        lib/unused.js:
        f/mail/hello.html:"##,
    );
    for (source, expected) in [
        ("a.js: function main() { require('../lib/db') }", "f/a.js lib/cycle.js lib/db.js"),
        ("a.js: require('../lib/dir'); require('../lib/data')", "f/a.js lib/data.json lib/dir/index.js"),
        ("a.js: require('#db')", "f/a.js lib/cycle.js lib/db.js"),
        ("a.js: read(join(__dirname, 'mail', 'hello.html'), 'utf8')", "f/a.js f/mail/hello.html"),
        ("a.js: export { x } from '../lib/db.js'", "f/a.mjs lib/cycle.js lib/db.js"),
        ("a.ts: export * from '../lib/util.js'", "base.json f/a.ts lib/util.ts tsconfig.json"),
        ("a.ts: export * from '@/util'", "base.json f/a.ts lib/util.ts tsconfig.json"),
    ] {
        project.write(&format!("f/{source}"));
        assert_eq!(project.uploaded(&format!("f/{}", &source[..4])), expected, "{source}");
    }
}

#[test]
fn only_an_imported_package_brings_the_installation() {
    let project = Project::new(
        r#"package.json: {"dependencies": {"uuid": "8"}, "devDependencies": {"ms": "2"}, "scripts": {"prepare": "husky"}}
        package-lock.json: {}
        f/local.js: require('./near')
        f/near.js:
        f/stock.js: require('uuid')
        f/tool.js: require('ms/index.js')"#,
    );
    assert_eq!(project.layout("f/local.js"), json!({ "entry": "f/local.js" }));
    assert_eq!(project.json_in_upload("f/local.js", "package.json"), json!({ "main": "whisp-entry.cjs" }));
    assert_eq!(project.uploaded("f/stock.js"), "f/stock.js package-lock.json");
    assert_eq!(project.layout("f/stock.js"), json!({ "entry": "f/stock.js", "installation": "." }));
    assert_eq!(project.json_in_upload("f/stock.js", "package.json")["scripts"], Value::Null);
    assert_eq!(project.layout("f/tool.js")["developmentPackages"], json!(["ms"]));
}

#[test]
fn a_member_without_packages_is_linked_and_needs_no_registry() {
    let project = Project::new(WORKSPACE);
    let files = "packages/shared/package.json packages/shared/src/index.ts packages/shared/src/money.ts";
    assert_eq!(project.uploaded("functions/orders"), format!("node_modules/shared {files}"));
    let upload = project.resolve("functions/orders").upload.unwrap();
    assert_eq!(upload.files["node_modules/shared"], UploadedFile::Link("packages/shared".to_owned()));
    assert_eq!(project.layout("functions/orders")["installation"], Value::Null);
}

#[test]
fn a_members_package_is_installed_with_the_workspace() {
    let project = Project::new(WORKSPACE);
    project.write(
        r#"packages/shared/package.json: {"name": "shared", "exports": {"./*": "./src/*.ts"}, "dependencies": {"zod": "3"}}
        functions/orders/index.ts: export * from 'shared/checked'"#,
    );
    let expected = "package-lock.json packages/shared/package.json packages/shared/src/checked.ts";
    assert_eq!(project.uploaded("functions/orders"), expected);
    assert_eq!(project.layout("functions/orders")["installation"], ".");
}

#[test]
fn a_member_that_is_not_built_is_named() {
    let project = Project::new(WORKSPACE);
    project.write(r#"packages/shared/package.json: {"name": "shared", "main": "dist/index.js"}"#);
    let warnings = project.resolve("functions/orders").warnings;
    let start =
        "functions/orders/index.ts:1: the import `shared` leads to packages/shared/dist/index.js, which does not";
    assert!(warnings[0].starts_with(start), "{warnings:?}");
}

#[test]
fn a_folder_alone_would_lack_its_member() {
    let project = Project::new(WORKSPACE);
    let member = |folder: &str| Resolver::default().member_outside(&project.path(folder));
    let expected = OutsideMember { name: "shared".to_owned(), workspace: project.path(""), is_private: true };
    assert_eq!([member("functions/orders"), member("packages/shared"), member("")], [Some(expected), None, None]);
}

#[test]
fn an_invalid_manifest_is_an_error() {
    let project = Project::new("package.json: {\na.js: require('zod')");
    let error = project.try_resolve("a.js").unwrap_err();
    assert!(error.contains("package.json"), "{error}");
}
