//! `whisp toolchain`.

use std::time::Duration;

use clap::Subcommand;
use whisp_admin_api::{
    ToolchainEntry, ToolchainId, ToolchainOrigin, ToolchainRemoval, ToolchainReport, WantedToolchain,
};
use whisp_public_api::languages::TOOLS;

use super::{CliError, Target, client, images::size, print, table};

/// The node ends each step of an installation at `toolchains.timeout`, which is at most an hour.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the host's toolchains and the downloaded ones
    List(Target),
    /// Download a toolchain to the node, and keep it until it is removed
    Install {
        /// nodejs, bun, python, uv, go, java, maven or rust, with an optional version, such as python:3.13
        #[arg(value_name = "TOOL[:VERSION]")]
        toolchain: String,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a downloaded toolchain from the node once nothing uses it
    Remove {
        /// Its ID, as `whisp toolchain list` shows it
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::List(target) => {
            // A node of the previous release lists system programs only on request.
            let report: ToolchainReport = client::get(&target, "/toolchains?programs=true")?;
            print(&target, &render(&report), &report)
        }
        Command::Install { toolchain, target } => {
            let wanted = parse(&toolchain)?;
            let entry: ToolchainEntry = client::post_within(&target, "/toolchains/install", &wanted, INSTALL_TIMEOUT)?;
            print(&target, &format!("{} {} is installed", entry.tool.as_str(), entry.version), &entry)
        }
        Command::Remove { id, target } => {
            let which = ToolchainId { id };
            let removal: ToolchainRemoval =
                client::post_within(&target, "/toolchains/remove", &which, INSTALL_TIMEOUT)?;
            let outcome = if removal.removed { "is removed" } else { "is in use, and will be removed afterwards" };
            print(&target, &format!("{} {outcome}", which.id), &removal)
        }
    }
}

fn parse(text: &str) -> Result<WantedToolchain, CliError> {
    let (name, version) = text.split_once([':', '@', '=']).map_or((text, None), |(name, rest)| (name, Some(rest)));
    match TOOLS.iter().copied().find(|tool| name.trim().eq_ignore_ascii_case(tool.as_str())) {
        Some(tool) => Ok(WantedToolchain { tool, version: version.map(str::to_owned) }),
        None => Err(CliError::Usage(format!(
            "`{name}` is not one of {}",
            TOOLS.iter().map(|tool| tool.as_str()).collect::<Vec<_>>().join(", ")
        ))),
    }
}

fn render(report: &ToolchainReport) -> String {
    let rows = report.toolchains.iter().map(|ToolchainEntry { tool, version, origin }| {
        let (state, bytes, place) = match origin {
            ToolchainOrigin::Host { program, lacks: None } => ("host".to_owned(), None, program),
            ToolchainOrigin::Host { program, lacks: Some(lacks) } => (format!("host, no {lacks}"), None, program),
            ToolchainOrigin::Downloaded { id, bytes, kept: true, .. } => ("kept".to_owned(), Some(*bytes), id),
            ToolchainOrigin::Downloaded { id, bytes, in_use: true, .. } => ("in use".to_owned(), Some(*bytes), id),
            ToolchainOrigin::Downloaded { id, bytes, .. } => ("unused".to_owned(), Some(*bytes), id),
        };
        [tool.as_str().to_owned(), version.clone(), state, bytes.map(size).unwrap_or_default(), place.clone()]
    });
    let header = ["TOOL", "VERSION", "STATE", "SIZE", "PROGRAM OR ID"].map(String::from);
    let table = table::render([header].into_iter().chain(rows), &[3]);
    let note = if report.download { "" } else { "; downloads are off" };
    format!("{table}\n{} of {} used{note}", size(report.used_bytes), size(report.capacity_bytes))
}
