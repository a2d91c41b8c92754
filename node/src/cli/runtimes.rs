//! `whisp runtimes`: works on the host's files, with or without a running node.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::anyhow;
use serde::Serialize;
use whisp_cli::{
    CliError, Target, print,
    server::runtimes::{Command, Options},
    table,
};
use whisp_containers::{
    backend::runtimes::{self, Installed, LibraryState, Reinstall, RuntimeInfo},
    manifest::Manifest,
};

use super::service;
use crate::config::NodeConfig;

/// The outcome of `install` for one kind.
#[derive(Debug, Serialize)]
struct Report {
    kind: String,
    /// `installed`, `unchanged` or `failed`.
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

const NO_INTERPRETERS: &str =
    "no Node.js or Python interpreter was found; install one, or set runtimes.search_path or [runtimes.interpreters]";

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::List(options) => {
            let (config, target) = load(options)?;
            let all = list(&config)?;
            print(&target, &render(&all), &all)
        }
        Command::Install { kinds, force, options } => {
            let (config, target) = load(options)?;
            install(&config, &target, &kinds, if force { Reinstall::Always } else { Reinstall::IfOutdated })
        }
    }
}

/// The interpreted kinds of a node with `config`.
pub(super) fn list(config: &NodeConfig) -> Result<Vec<RuntimeInfo>, CliError> {
    let manifest = match &config.containers.runtimes_manifest {
        None => Manifest::upstream(),
        Some(path) => Manifest::read(path).map_err(|error| CliError::Usage(error.to_string()))?,
    };
    Ok(runtimes::list(&config.process.runtimes, &manifest))
}

fn load(options: Options) -> Result<(NodeConfig, Target), CliError> {
    // A user who cannot read the service's file gets the defaults.
    let is_service = service::is_selected(options.config.as_deref(), options.data_dir.as_deref()).unwrap_or(false);
    let config = if is_service {
        NodeConfig::load_runtimes(Some(Path::new(service::CONFIG_FILE)), service_data_dir()?)
    } else {
        NodeConfig::load_runtimes(options.config.as_deref(), options.data_dir)
    };
    let config = config.map_err(|error| CliError::Usage(error.to_string()))?;
    let target = Target::local(config.data_dir.clone(), options.json);
    Ok((config, target))
}

fn service_data_dir() -> Result<Option<PathBuf>, CliError> {
    match service::variables() {
        Ok(variables) => match variables.get("WHISP_DATA_DIR") {
            Some(path) if path.is_empty() => {
                Err(CliError::Usage(format!("WHISP_DATA_DIR in {} is empty", service::VARIABLES_FILE)))
            }
            path => Ok(path.map(PathBuf::from)),
        },
        Err(error) => {
            eprintln!("warning: the service's variables are ignored: {error}");
            Ok(None)
        }
    }
}

fn install(config: &NodeConfig, target: &Target, wanted: &[String], reinstall: Reinstall) -> Result<(), CliError> {
    let root = config.process.runtimes.dir.as_deref().ok_or_else(|| anyhow!("runtimes.dir is not set"))?;
    let all = list(config)?;
    // Kinds that share a set share its outcome.
    let mut outcomes = BTreeMap::new();
    let mut reports = Vec::new();
    for runtime in select(&all, wanted)? {
        let mut progress = |message: &str| eprintln!("{}: {message}", runtime.kind);
        let outcome = outcomes.entry(&runtime.libraries.directory).or_insert_with(|| {
            let outcome = runtimes::install(root, runtime, reinstall, &mut progress);
            outcome.map_err(|error| error.to_string()).inspect_err(|error| progress(error))
        });
        let result = match outcome {
            Ok(Installed::Unchanged) => "unchanged",
            Ok(_) => "installed",
            Err(_) => "failed",
        };
        reports.push(Report { kind: runtime.kind.clone(), result, error: outcome.clone().err() });
    }
    let rows = reports.iter().map(|report| [report.kind.clone(), report.result.to_owned()]);
    print(target, &table::render(rows, &[]), &reports)?;
    let failed: Vec<_> = reports.iter().filter(|report| report.error.is_some()).map(|report| &*report.kind).collect();
    if failed.is_empty() {
        return Ok(());
    }
    Err(anyhow!("the libraries of {} were not installed", failed.join(", ")).into())
}

/// The runtimes that `wanted` names, or all if it is empty. Default kinds come first.
fn select<'a>(all: &'a [RuntimeInfo], wanted: &[String]) -> Result<Vec<&'a RuntimeInfo>, CliError> {
    if all.is_empty() {
        return Err(anyhow!(NO_INTERPRETERS).into());
    }
    let matches = |runtime: &RuntimeInfo, name: &str| {
        let name = name.to_ascii_lowercase();
        let family = runtime.kind.split(':').next().unwrap_or_default();
        name == runtime.kind || name == family || runtime.default && name.strip_suffix(":default") == Some(family)
    };
    if let Some(unknown) = wanted.iter().find(|name| !all.iter().any(|runtime| matches(runtime, name))) {
        let kinds: Vec<_> = all.iter().map(|runtime| runtime.kind.as_str()).collect();
        return Err(CliError::Usage(format!(
            "`{unknown}` is not a Node.js or Python kind on this machine, which has {}",
            kinds.join(", ")
        )));
    }
    let is_wanted = |runtime: &&RuntimeInfo| wanted.is_empty() || wanted.iter().any(|name| matches(runtime, name));
    let mut selected: Vec<_> = all.iter().filter(is_wanted).collect();
    selected.sort_by_key(|runtime| !runtime.default);
    Ok(selected)
}

fn render(all: &[RuntimeInfo]) -> String {
    if all.is_empty() {
        return NO_INTERPRETERS.to_owned();
    }
    let rows = all.iter().map(|runtime| {
        let libraries = match runtime.libraries.state {
            LibraryState::Installed => "installed",
            LibraryState::Outdated => "outdated",
            _ => "missing",
        };
        [
            format!("{}{}", runtime.kind, if runtime.default { " (default)" } else { "" }),
            runtime.version.clone(),
            runtime.program.display().to_string(),
            libraries.to_owned(),
        ]
    });
    let header = ["KIND", "VERSION", "INTERPRETER", "LIBRARIES"].map(String::from);
    let mut text = table::render([header].into_iter().chain(rows), &[]);
    for RuntimeInfo { kind, libraries, .. } in all.iter().filter(|runtime| !runtime.libraries.packages.is_empty()) {
        let installed = libraries.packages.iter().map(|(name, version)| format!("{name} {version}"));
        let omitted = libraries.omitted.iter().map(|name| format!("without {name}"));
        text += &format!("\n{kind}: {}\n", installed.chain(omitted).collect::<Vec<_>>().join(", "));
    }
    if all.iter().any(|runtime| runtime.libraries.state != LibraryState::Installed) {
        text += "\nRun `whisp runtimes install` to install missing or outdated libraries.\n";
    }
    text
}
