//! `[runtimes]`: interpreters and stock libraries.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::Deserialize;
use whisp_containers::backend::runtimes::RuntimeOptions;

use super::{ConfigError, NodeConfig};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    dir: Option<PathBuf>,
    search_path: Vec<PathBuf>,
    interpreters: BTreeMap<String, PathBuf>,
}

impl Raw {
    /// Starts each mapped interpreter once, to verify it.
    pub fn checked(self, data_dir: &Path) -> Result<RuntimeOptions, ConfigError> {
        let mut options = RuntimeOptions::default();
        options.dir = Some(data_dir.join("runtimes"));
        if let Some(dir) = self.dir {
            if dir.as_os_str().is_empty() {
                return Err(ConfigError::invalid("runtimes.dir", "must not be empty"));
            }
            if resolved(data_dir).starts_with(resolved(&dir)) {
                let reason = "must not be or contain the data directory, because every action can read it";
                return Err(ConfigError::invalid("runtimes.dir", reason));
            }
            options.dir = Some(dir);
        }
        if let Some(relative) = self.search_path.iter().find(|directory| !directory.is_absolute()) {
            let reason = format!("{} is not an absolute path", relative.display());
            return Err(ConfigError::invalid("runtimes.search_path", reason));
        }
        options.search_path = self.search_path;
        for (kind, program) in &self.interpreters {
            let invalid = |reason| ConfigError::invalid("runtimes.interpreters", format!("\"{kind}\": {reason}"));
            options.map_kind(kind, program).map_err(invalid)?;
        }
        Ok(options)
    }
}

impl NodeConfig {
    /// Loads only what locates interpreters and libraries. The rest of the file may be incomplete without the flags and
    /// secrets that the node is started with.
    pub(crate) fn load_runtimes(path: Option<&Path>, data_dir: Option<PathBuf>) -> Result<Self, ConfigError> {
        let written = super::Raw::read(path)?;
        let (data_dir, runtimes) = (data_dir.or(written.data_dir), written.runtimes);
        let mut config = super::Raw { data_dir, runtimes, ..super::Raw::default() }.checked()?;
        config.containers.runtimes_manifest = written.containers.runtimes_manifest;
        Ok(config)
    }
}

/// The absolute form of `path`, with symlinks and `..` resolved as far as it exists.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |ancestor: &Path| Some(ancestor.canonicalize().ok()?.join(path.strip_prefix(ancestor).ok()?));
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<RuntimeOptions, String> {
        let raw: Raw = toml::from_str(text).map_err(|error| error.to_string())?;
        raw.checked(Path::new("/var/lib/whisp-test")).map_err(|error| error.to_string())
    }

    #[test]
    fn libraries_are_in_the_data_directory_unless_configured() {
        assert_eq!(parse("").unwrap().dir, Some("/var/lib/whisp-test/runtimes".into()));
        assert_eq!(parse("dir = '/opt/libraries'").unwrap().dir, Some("/opt/libraries".into()));
    }

    #[test]
    fn mistakes_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let shim = directory.path().join("python");
        std::fs::write(&shim, "#!/bin/sh\n").unwrap();
        let map = |kind: &str, program: &str| format!("[interpreters]\n'{kind}' = '{program}'");
        for (text, part) in [
            ("dir = ''".to_owned(), "runtimes.dir: must not be empty"),
            ("dir = '/var/lib/whisp-test'".to_owned(), "every action can read it"),
            ("dir = '/usr/../var'".to_owned(), "every action can read it"),
            ("search_path = ['~/.nvm']".to_owned(), "runtimes.search_path: ~/.nvm is not an absolute path"),
            (map("ruby:2.5", "/bin/true"), "\"ruby:2.5\": the key must be a versioned Node.js or Python kind"),
            (map("nodejs:default", "/bin/true"), "the key must be a versioned"),
            (map("nodejs", "/bin/true"), "the key must be a versioned"),
            (map("nodejs:20", "node"), "node is not an absolute path"),
            (map("nodejs:20", "/nonexistent/node"), "/nonexistent/node cannot be read: No such file"),
            (map("nodejs:20", "/usr"), "/usr is not a file"),
            (map("nodejs:20", "/bin/true"), "/bin/true is not a working Node.js"),
            (map("python:3.11", "/bin/true"), "/bin/true is not a working Python 3.8 or later"),
            (map("python:3.11", shim.to_str().unwrap()), "not a version manager's shim"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
