//! Runs the script of `npm start` or `npm run NAME` without npm, which takes longer to start than a small server and
//! stays in memory beside it. In doubt, npm runs.

use std::path::PathBuf;

use serde_json::Value;
use whisp_plan::FileTree;
use whisp_sandbox::{CODE_DIR, DirectCommand};

use super::simple_command::{self, value_of};

const MANIFEST: &str = "package.json";
/// Settings of npm that do not affect how it runs a script.
const HARMLESS_SETTINGS: [&str; 8] =
    ["audit", "cache", "fund", "loglevel", "nodedir", "production", "registry", "update_notifier"];
/// Of a package's name or version.
const MAX_FIELD_BYTES: usize = 256;

/// The script that `command` asks npm to run.
pub(super) fn name(command: &DirectCommand) -> Option<&str> {
    let words: Vec<&str> = command.argv.iter().map(String::as_str).collect();
    match words[..] {
        ["npm", name @ "start"] | ["npm", "run", name] => Some(name),
        _ => None,
    }
}

/// The manifest in `layers`, topmost first, unless the project configures npm. Blocks.
pub(super) fn read_manifest(layers: &[PathBuf]) -> Option<Value> {
    let layer_with = |file: &str| layers.iter().find(|layer| layer.join(file).symlink_metadata().is_ok());
    if layer_with(".npmrc").is_some() {
        return None;
    }
    let text = FileTree::folder_without_links(layer_with(MANIFEST)?).read(MANIFEST)?;
    serde_json::from_str(&text).ok()
}

/// What the command `npm` would execute, with the variables that describe the package and the script.
pub(super) fn resolve(npm: &DirectCommand, manifest: &Value, env: &[(String, String)]) -> Option<DirectCommand> {
    let (name, scripts) = (name(npm)?, &manifest["scripts"]);
    let has_hooks = ["pre", "post"].iter().any(|prefix| !scripts[format!("{prefix}{name}")].is_null());
    let is_configured = env.iter().chain(&npm.env).any(|(variable, _)| configures_npm(variable));
    if has_hooks || is_configured || !manifest["config"].is_null() {
        return None;
    }
    let script = scripts[name].as_str()?;
    let direct = simple_command::parse(script, env)?;
    let mut added = npm.env.clone();
    let mut set = |name: &str, value: &str| added.push((name.to_owned(), value.to_owned()));
    set("PATH", &format!("{CODE_DIR}/node_modules/.bin:{}", value_of("PATH", env)?));
    set("INIT_CWD", CODE_DIR);
    set("npm_lifecycle_event", name);
    set("npm_lifecycle_script", script);
    set("npm_package_json", &format!("{CODE_DIR}/{MANIFEST}"));
    for field in ["name", "version"] {
        if let Some(value) = manifest.get(field) {
            let text = value.as_str().filter(|text| text.len() <= MAX_FIELD_BYTES && !text.contains('\0'))?;
            set(&format!("npm_package_{field}"), text);
        }
    }
    Some(DirectCommand { argv: direct.argv, env: [added, direct.env].concat() })
}

fn configures_npm(variable: &str) -> bool {
    variable.to_ascii_lowercase().strip_prefix("npm_config_").is_some_and(|name| !HARMLESS_SETTINGS.contains(&name))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use serde_json::json;

    use super::*;

    #[test]
    fn npm_is_skipped_only_if_it_would_just_start_a_program() {
        let env = simple_command::tests::environment("/bin");
        let simple = json!({ "scripts": { "start": "next start -p $PORT", "web": "node a.js" } });
        for (command, manifest, expected) in [
            ("npm start", &simple, Some("next start -p 8080")),
            ("A=1 npm run web", &simple, Some("node a.js")),
            ("npm run other", &simple, None),
            ("npm start -- --a", &simple, None),
            ("NPM_CONFIG_WORKSPACE=a npm start", &simple, None),
            ("npm start", &json!({ "scripts": { "start": "a", "prestart": "b" } }), None),
            ("npm start", &json!({ "scripts": { "start": "a", "poststart": "b" } }), None),
            ("npm start", &json!({ "scripts": { "start": "a" }, "config": {} }), None),
            ("npm start", &json!({ "scripts": { "start": "a $npm_execpath" } }), None),
            ("npm start", &json!([]), None),
        ] {
            let direct = resolve(&simple_command::parse(command, &env).unwrap(), manifest, &env);
            assert_eq!(direct.map(|direct| direct.argv.join(" ")).as_deref(), expected, "{command} {manifest}");
        }
    }

    #[test]
    fn a_manifest_behind_a_link_or_beside_settings_is_left_to_npm() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let layers = folders.each_ref().map(|folder| folder.path().to_owned());
        fs::write(layers[1].join(MANIFEST), "{}").unwrap();
        assert_eq!(read_manifest(&layers), Some(json!({})));
        symlink(layers[1].join(MANIFEST), layers[0].join(MANIFEST)).unwrap();
        assert_eq!(read_manifest(&layers), None);
        fs::write(layers[1].join(".npmrc"), "").unwrap();
        assert_eq!(read_manifest(&layers[1..]), None);
    }
}
