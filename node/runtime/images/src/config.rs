//! The part of an image's configuration that says how to run it.
//!
//! Source: opencontainers/image-spec `config.md`, `conversion.md`.

use std::collections::BTreeMap;

use protocol::error_cause::signal_number;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{manifest::Platform, port::ExposedPort};

/// All settings travel to a sandbox in one message.
const MAX_SETTINGS_BYTES: usize = 64 << 10;

/// Docker's, for images that set none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The first process of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunConfig {
    /// `Entrypoint` followed by `Cmd`; never empty.
    pub argv: Vec<String>,
    env: Vec<(String, String)>,
    /// Absolute.
    pub work_dir: String,
    pub user: String,
    pub port: Option<ExposedPort>,
    /// Absolute. They are ordinary directories, which the node creates.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// The number of the signal that stops the process gracefully, if the image names one.
    #[serde(default)]
    pub stop_signal: Option<i32>,
}

#[derive(Deserialize)]
struct Document {
    #[serde(flatten)]
    platform: Platform,
    config: Option<Fields>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Fields {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    stop_signal: Option<String>,
}

impl RunConfig {
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let invalid = |error: serde_json::Error| format!("the image's configuration is invalid: {error}");
        let document: Document = serde_json::from_slice(bytes).map_err(invalid)?;
        document.platform.check()?;
        let Fields { entrypoint, cmd, env, working_dir, user, exposed_ports, volumes, stop_signal } =
            document.config.unwrap_or_default();
        let exposed: Vec<String> = exposed_ports.unwrap_or_default().into_keys().collect();
        let port = ExposedPort::only(&exposed, env.as_deref().unwrap_or_default());
        // `ENTRYPOINT [""]` clears the entry point of a base image.
        let entrypoint = entrypoint.filter(|words| words != &[""]);
        let env = env.iter().flatten().filter_map(|variable| variable.split_once('='));
        let absolute = |path: String| format!("/{}", path.trim_start_matches('/'));
        let number =
            |name: String| signal_number(&name).ok_or(format!("the image's STOPSIGNAL {name:.40} is no signal"));
        let config = Self {
            stop_signal: stop_signal.filter(|name| !name.is_empty()).map(number).transpose()?,
            argv: entrypoint.into_iter().chain(cmd).flatten().collect(),
            env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            work_dir: absolute(working_dir.unwrap_or_default()),
            user: user.unwrap_or_default(),
            port,
            volumes: volumes.unwrap_or_default().into_keys().map(absolute).collect(),
        };
        if config.argv.is_empty() {
            return Err("the image has neither an Entrypoint nor a Cmd".to_owned());
        }
        if serde_json::to_vec(&config).map_err(invalid)?.len() > MAX_SETTINGS_BYTES {
            return Err(format!("the image's command and environment exceed {MAX_SETTINGS_BYTES} bytes"));
        }
        let variables = config.env.iter().flat_map(|(name, value)| [name, value]);
        let paths = config.volumes.iter().chain([&config.work_dir]);
        if config.argv.iter().chain(variables).chain(paths).any(|text| text.contains('\0')) {
            return Err("the image's command or environment contains a NUL character".to_owned());
        }
        Ok(config)
    }

    /// The image's environment, in which `overrides` replace variables of the same name.
    pub fn environment(&self, overrides: &[(String, String)]) -> Vec<(String, String)> {
        let mut all = vec![("PATH".to_owned(), DEFAULT_PATH.to_owned())];
        for (name, value) in self.env.iter().chain(overrides) {
            all.retain(|(other, _)| other != name);
            all.push((name.clone(), value.clone()));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(config: Value) -> Result<RunConfig, String> {
        let architecture = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
        RunConfig::parse(json!({"os": "linux", "architecture": architecture, "config": config}).to_string().as_bytes())
    }

    #[test]
    fn the_command_is_the_entry_point_and_its_arguments() {
        let argv = |config| parse(config).unwrap().argv;
        assert_eq!(argv(json!({"Entrypoint": ["a", "b"], "Cmd": ["c"]})), ["a", "b", "c"]);
        assert_eq!(argv(json!({"Entrypoint": ["a"], "Cmd": null, "Env": null})), ["a"]);
        assert_eq!(argv(json!({"Entrypoint": [""], "Cmd": ["c"]})), ["c"]);
        assert_eq!(parse(json!({"Cmd": ["c"], "WorkingDir": ""})).unwrap().work_dir, "/");
    }

    #[test]
    fn the_port_is_read_and_older_cache_records_have_none() {
        let config = parse(json!({"Cmd": ["c"], "ExposedPorts": {"80/tcp": {}}})).unwrap();
        assert_eq!(config.port.unwrap().number, 80);
        let record = json!({"argv": ["c"], "env": [], "work_dir": "/", "user": ""});
        assert_eq!(serde_json::from_value::<RunConfig>(record).unwrap().port, None);
    }

    #[test]
    fn the_last_value_of_a_variable_wins() {
        let config =
            parse(json!({"Cmd": ["c"], "Env": ["A=1", "PATH=/x", "BARE", "B=1=2", "A=2", "C=image"]})).unwrap();
        let all = config.environment(&[("C".to_owned(), "node".to_owned())]);
        let all: Vec<_> = all.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(all, ["PATH=/x", "B=1=2", "A=2", "C=node"]);
    }

    #[test]
    fn unusable_configurations_are_refused_with_the_cause() {
        for (config, cause) in [
            (Value::Null, "neither an Entrypoint nor a Cmd"),
            (json!({"Cmd": "c"}), "is invalid"),
            (json!({"Cmd": ["c"], "Env": ["A=\0"]}), "NUL"),
            (json!({"Cmd": ["c".repeat(MAX_SETTINGS_BYTES)]}), "exceed"),
        ] {
            let error = parse(config).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        let error = RunConfig::parse(br#"{"os": "linux", "architecture": "s390x"}"#).unwrap_err();
        assert!(error.starts_with("the image is for linux/s390x"), "{error}");
    }
}
