//! Gets the toolchains, the large files and the dependency layer of a version for one container.

use std::{path::Path, sync::Arc};

use protocol::{built::BuildRecord, toolchain::Tool};
use whisp_sandbox::CODE_DIR;

use super::{
    cache::Layer,
    code::CodeCache,
    host_folders::HostFolders,
    large_files::{LargeFiles, LinkDirectory},
    platform,
};
use crate::{
    backend::{
        CreateError,
        interpreters::Interpreter,
        toolchains::{ToolchainError, ToolchainSet, Toolchains},
    },
    built::{BuildOffer, interpreter_of},
};

pub(super) const VIRTUAL_ENV: &str = "VIRTUAL_ENV";

/// Where containers get their code and toolchains.
#[derive(Clone)]
pub(super) struct Stores {
    pub toolchains: Arc<Toolchains>,
    pub host_folders: Arc<HostFolders>,
    /// `None` without a sandbox.
    pub code: Option<Arc<CodeCache>>,
    pub large_files: LargeFiles,
}

/// A container holds this while it lives, which protects the toolchains and the layer from eviction.
#[derive(Default)]
pub(super) struct LoadedBuild {
    record: Arc<BuildRecord>,
    toolchains: ToolchainSet,
    /// Replaces the kind's.
    pub interpreter: Option<Interpreter>,
    /// Those below the code. `None` if the cache cannot provide them.
    pub layers: Option<Vec<Arc<Layer>>>,
    /// The large files of a function without a sandbox.
    pub links: Option<LinkDirectory>,
}

impl Stores {
    /// Installs and unpacks what this node lacks.
    pub async fn load(&self, offer: BuildOffer) -> Result<LoadedBuild, CreateError> {
        let BuildOffer { record, kind, files, read_layer } = offer;
        let load_toolchains = self.load_toolchains(Arc::clone(&record), &kind);
        let Some(cache) = &self.code else {
            let mut links = self.large_files.new_directory().map_err(platform)?;
            let (build, has_room) = tokio::try_join!(load_toolchains, links.fill(&files, &kind))?;
            return Ok(LoadedBuild { links: has_room.then_some(links), ..build });
        };
        let unpack = cache.lower_layers(&files, record.layer.as_ref(), read_layer);
        let (build, layers) = tokio::try_join!(load_toolchains, unpack)?;
        Ok(LoadedBuild { layers, ..build })
    }

    /// Like [`Self::load`], without the layers.
    pub async fn load_toolchains(&self, record: Arc<BuildRecord>, kind: &str) -> Result<LoadedBuild, CreateError> {
        let pins: Vec<_> = record.toolchains.iter().filter(|pin| pin.at_runtime).cloned().collect();
        let toolchains = self.toolchains.hold(&pins, kind).await.map_err(|error| match error {
            ToolchainError::Unmet(cause) => CreateError::Developer(cause),
            ToolchainError::Unavailable(cause) => CreateError::Platform(cause),
        })?;
        let interpreter = interpreter_of(kind).and_then(|tool| toolchains.get(tool)?.interpreter());
        Ok(LoadedBuild { record, toolchains, interpreter, layers: None, links: None })
    }
}

impl LoadedBuild {
    pub fn has_tool(&self, tool: Tool) -> bool {
        self.toolchains.get(tool).is_some()
    }

    /// The directory of Python's virtual environment.
    pub fn virtual_env(&self) -> Option<&str> {
        self.record.env.get(VIRTUAL_ENV).map(String::as_str)
    }

    /// The variables that replace or extend the `defaults` of a container whose code is in the directory `code`.
    pub fn environment(&self, code: &str, defaults: &[(String, String)]) -> Vec<(String, String)> {
        let default = |name: &str| defaults.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.clone());
        let mut env = self.toolchains.env();
        for (name, value) in &self.record.env {
            let value = value.replace(CODE_DIR, code);
            let value = match (name.as_str(), default(name)) {
                ("PYTHONPATH" | "NODE_PATH", Some(default)) => format!("{value}:{default}"),
                ("NODE_OPTIONS" | "JAVA_TOOL_OPTIONS", Some(default)) => format!("{default} {value}"),
                _ => value,
            };
            env.push((name.clone(), value));
        }
        let own = self.record.path.iter().map(|directory| Path::new(code).join(directory).display().to_string());
        let mut path: Vec<String> = own.chain(self.toolchains.path()).collect();
        if !path.is_empty() {
            path.extend(default("PATH"));
            env.push(("PATH".to_owned(), path.join(":")));
        }
        env
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_extends_search_paths_and_options_and_replaces_other_defaults() {
        let pairs = |pairs: [(&str, &str); 3]| pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let env = pairs([("HOST", "::"), ("NODE_OPTIONS", "--b"), ("PYTHONPATH", &format!("{CODE_DIR}/src"))]);
        let record = BuildRecord { env: env.into(), path: vec!["bin".to_owned()], ..BuildRecord::default() };
        let build = LoadedBuild { record: Arc::new(record), ..LoadedBuild::default() };
        let defaults = [
            pairs([("PATH", "/old"), ("HOST", "x"), ("LANG", "C")]),
            pairs([("PATH", "/bin"), ("NODE_OPTIONS", "--a"), ("PYTHONPATH", "/lib")]),
        ];
        let env = build.environment("/app", &defaults.concat());
        let lines: Vec<_> = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(lines, ["HOST=::", "NODE_OPTIONS=--a --b", "PYTHONPATH=/app/src:/lib", "PATH=/app/bin:/bin"]);
        assert!(
            LoadedBuild::default().environment("/app", &defaults.concat()).is_empty(),
            "an earlier build adds none"
        );
    }
}
