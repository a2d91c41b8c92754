//! Checks whether the node can build projects: its toolchains, the channel and a C compiler.

use std::{path::Path, process::Stdio};

use protocol::toolchain::Tool;
use whisp_admin_api::{ToolchainEntry, ToolchainOrigin, ToolchainReport};
use whisp_containers::backend::{
    Backend,
    toolchains::{has_system_program, installed_tools},
};
use whisp_public_api::languages::TOOLS;

use super::report::Report;
use crate::{config::NodeConfig, node::backends::toolchains_dir};

const CHECK: &str = "builds";

/// The tools without which a common kind of project cannot be deployed.
const ESSENTIAL: [Tool; 6] = [Tool::NodeJs, Tool::Python, Tool::Go, Tool::Java, Tool::Maven, Tool::Rust];

pub(super) async fn check(config: &NodeConfig, backend: &dyn Backend, report: &mut Report) {
    if let Err(reason) = backend.builder() {
        let problem = format!("this node cannot install dependencies or compile a project: {reason}");
        return report.warning(CHECK, problem, "upload projects with their dependencies, or deploy images");
    }
    let Some(toolchains) = backend.toolchains() else { return };
    let directory = toolchains_dir(config);
    let found = toolchains.report().await;
    let usable = usable_tools(&found, &directory).await;
    let names = |tools: Vec<Tool>| tools.into_iter().map(Tool::as_str).collect::<Vec<_>>().join(" ");
    let (present, absent) = TOOLS.iter().copied().partition::<Vec<_>, _>(|tool| usable.contains(tool));
    let missing = names(absent.into_iter().filter(|tool| ESSENTIAL.contains(tool)).collect());
    if !present.is_empty() {
        report.ok(CHECK, format!("these toolchains are installed: {}", names(present)));
    }
    let mut consequence = match missing.as_str() {
        "" => "only the installed versions are available".to_owned(),
        missing => format!("this node cannot build with: {missing}"),
    };
    for entry in &found.toolchains {
        if let ToolchainOrigin::Host { program, lacks: Some(lacks) } = &entry.origin {
            consequence = format!("{consequence}\n{program} has no `{lacks}`");
        }
    }
    match toolchains.check_channel().await {
        Some(Ok(())) => report.ok(CHECK, "the channel answers, so further toolchains are downloaded on demand"),
        Some(Err(reason)) => report.warning(
            CHECK,
            format!("{reason}\n{consequence}"),
            "set toolchains.channel to a mirror, set egress.proxy, or set toolchains.download = false",
        ),
        None if missing.is_empty() => report.ok(CHECK, format!("downloads are off, so {consequence}")),
        None => report.warning(
            CHECK,
            format!("downloads are off, so {consequence}"),
            "install those that your projects use, or set toolchains.download = true (docs/operate/toolchains.md)",
        ),
    }
    check_host(&directory, report);
}

async fn usable_tools(found: &ToolchainReport, directory: &Path) -> Vec<Tool> {
    let mut tools = installed_tools(directory);
    let has_uv = tools.contains(&Tool::Uv) || found.toolchains.iter().any(|entry| entry.tool == Tool::Uv);
    for ToolchainEntry { tool, origin, .. } in &found.toolchains {
        if let ToolchainOrigin::Host { program, lacks: None } = origin
            && !tools.contains(tool)
            && (*tool != Tool::Python || has_uv || has_pip(program).await)
        {
            tools.push(*tool);
        }
    }
    tools
}

/// Debian ships both modules apart from the interpreter.
async fn has_pip(python: &str) -> bool {
    let script = "import importlib.util as u, sys; sys.exit(not (u.find_spec('pip') or u.find_spec('ensurepip')))";
    let status = tokio::process::Command::new(python).args(["-I", "-c", script]).stderr(Stdio::null()).status().await;
    status.is_ok_and(|status| status.success())
}

fn check_host(directory: &Path, report: &mut Report) {
    let absent: Vec<_> = ["cc", "c++", "make", "git"].into_iter().filter(|name| !has_system_program(name)).collect();
    if !absent.is_empty() {
        report.warning(
            CHECK,
            format!("dependencies that are compiled or cloned may fail, because the host lacks: {}", absent.join(" ")),
            "install them (Debian: apt install g++ git make)",
        );
    }
    let disk = directory.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    if disk.is_some_and(|disk| disk.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC)) {
        let problem = format!("downloaded toolchains cannot run, because {} is mounted noexec", directory.display());
        report.warning(CHECK, problem, "mount the data directory without that option");
    }
}
