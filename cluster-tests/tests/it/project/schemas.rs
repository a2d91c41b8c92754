//! Validates the repository's manifests and configurations with Ajv, against the output of `whisp schema`.

use std::{fs, path::Path, process::Command};

use cluster_tests::{client_command::ClientCommand, node::program, packages, proc};
use serde_json::json;

/// Its argument is a file with a schema, and the YAML or JSON texts that it must accept and refuse.
const VALIDATOR: &str = r"
const assert = require('assert'), Ajv = require('ajv'), yaml = require('js-yaml');
const { schema, valid, invalid } = require(process.argv[1]);
const validate = new Ajv({ allowUnionTypes: true }).compile(JSON.parse(schema));
for (const text of valid) assert(validate(yaml.load(text)), `${JSON.stringify(validate.errors)} in ${text}`);
for (const text of invalid) assert(!validate(yaml.load(text)), `accepted ${text}`);
";

fn validate(kind: &str, valid: &[String], invalid: &[String]) {
    // Adobe's client depends on Ajv and js-yaml.
    let folder = match packages::adobe_state() {
        Ok(folder) => folder,
        Err(reason) => {
            whisp_testkit::skip(reason);
            return;
        }
    };
    let user = ClientCommand::unconfigured(program());
    let cases = json!({ "schema": user.ok(&["schema", kind]), "valid": valid, "invalid": invalid });
    let file = user.home().join("cases.json");
    fs::write(&file, cases.to_string()).unwrap();
    let output = Command::new("node").args(["-e", VALIDATOR]).arg(file).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// The contents of the files called `name` below a directory of the repository.
fn read_all(directory: &str, name: &str) -> Vec<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(directory);
    let files = proc::files(&directory).0.into_iter().filter(|file| file.ends_with(name));
    let texts: Vec<String> = files.map(|file| fs::read_to_string(file).unwrap()).collect();
    assert!(!texts.is_empty(), "{} has no {name}", directory.display());
    texts
}

#[test]
fn the_manifest_schema_accepts_the_examples_and_refuses_mistakes() {
    let mut valid = read_all("examples", "manifest.yaml");
    valid.extend(read_all("node/client/project/templates", "manifest.yaml"));
    valid.push("apps: {bare: null, shop: {port: $PORT, sticky: yes, access: $ACCESS, hosts: shop}}".to_owned());
    valid.push("stages: {test: {packages: {p: {actions: {a: {schedule: false, inputs: {x: {y: 1}}}}}}}}".to_owned());
    let invalid = [
        "pakages: {}",
        "packages: [p]",
        "project: {packages: {p: {actions: {a: {funtcion: a.js}}}}}",
        "packages: {p: {actions: {a: {web: maybe}}}}",
        "packages: {p: {rules: {r: {trigger: t}}}}",
        "packages: {p: {apis: {api: {base: {path: {a: {method: fetch}}}}}}}",
        "apps: {shop: {port: http}}",
        "apps: {shop: {limits: {memory: 512}}}",
        "stages: {test: {apps: {shop: {command: serve}}}}",
    ];
    validate("manifest", &valid, &invalid.map(str::to_owned));
}

#[test]
fn the_configuration_schema_accepts_the_examples_and_refuses_mistakes() {
    let to_json = |text: &str| json!(toml::from_str::<toml::Table>(text).unwrap()).to_string();
    let mut valid = read_all("node", "whisp.example.toml");
    valid.extend(read_all("deploy", "whisp.toml"));
    valid.extend(read_all("examples", "whisp.toml"));
    let valid: Vec<String> = valid.iter().map(|text| to_json(text)).collect();
    let invalid = [
        "datadir = 'data'",
        "http.workers = 'two'",
        "containers.memory = 512",
        "containers.backend = 'podman'",
        "limits.memory.maximum = '1GB'",
        "host_folders.models.namespaces = 'alice'",
        "sso.providers = [{ rules = [{ role = 'admin' }] }]",
    ];
    validate("configuration", &valid, &invalid.map(to_json));
}

#[test]
fn every_template_names_its_schema_and_no_app_uploads_it() {
    const SCHEMA: &str = ".manifest.schema.json";
    let user = ClientCommand::unconfigured(program());
    let schema = user.ok(&["schema", "manifest"]);
    for template in ["nodejs", "typescript", "python", "hono", "fastapi", "go", "static"] {
        user.ok(&["init", template, "--template", template]);
        let read = |file: &str| fs::read_to_string(user.home().join(template).join(file)).unwrap();
        assert!(read("manifest.yaml").starts_with(&format!("# yaml-language-server: $schema=./{SCHEMA}\n")));
        assert_eq!(read(SCHEMA), schema);
    }
    let plan = user.json(&["app", "deploy", "shop", "hono", "--dry-run"]).to_string();
    assert!(plan.contains("tsconfig.json") && !plan.contains(SCHEMA), "{plan}");
}
