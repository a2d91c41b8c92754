//! Describes a bundle's plan to the user.

use protocol::app::Form;
use whisp_plan::{BuildStep, LocalBuild, StepOperation, ToolchainNeed, VersionRange};

use super::{Bundle, processes::duration, upload};

/// Such as "a server (`node app.js`, sticky)".
pub(crate) fn app(bundle: &Bundle) -> String {
    let app = &bundle.app;
    if !bundle.has_web() {
        return "an app without a server".to_owned();
    }
    let noun = match app.form {
        Form::Server => "a server",
        Form::Fetch => "a fetch handler",
        Form::Asgi => "an ASGI app",
        Form::Wsgi => "a WSGI app",
        Form::Lambda => "a Lambda handler",
        Form::Static => "a static site",
    };
    let details = [
        bundle.source.own_image.as_ref().map(ToString::to_string).or_else(|| bundle.source.image.clone()),
        app.command.as_ref().or(app.entry.as_ref()).map(|text| format!("`{text}`")),
        app.files.as_ref().map(|files| format!("files in `{}`", files.dir)),
        app.files.as_ref().and_then(|files| files.fallback.as_ref()).map(|_| "single-page".to_owned()),
        app.port.map(|port| format!("port {port}")),
        app.sticky.then(|| "sticky".to_owned()),
        bundle.processes.always_on.then(|| "always on".to_owned()),
        bundle.plan.build_command.as_ref().map(|command| format!("built by `{command}`")),
    ];
    format!("{noun} ({})", details.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

/// The lines of a dry run before its files.
pub(crate) fn plan(bundle: &Bundle) -> Vec<String> {
    let plan = &bundle.plan;
    let install = match plan.install.inputs.as_slice() {
        [] => "Install".to_owned(),
        inputs => format!("Install, from {}", upload::some(inputs.to_vec())),
    };
    let mut here = Vec::new();
    if let Some(LocalBuild { packages, required_because: Some(reason), .. }) = &plan.local_build {
        here.extend(packages.values().flat_map(|package| with_reason(&format!("$ go build {package}"), reason)));
    }
    here.extend(bundle.source.own_image.iter().filter_map(|image| Some(format!("build {}", image.build()?))));
    let mut processes = with_reason(&format!("web: {}", app(bundle)), &bundle.reason());
    processes.extend(plan.processes.iter().map(|process| format!("{}: {}", process.name, process.command)));
    let lifecycle = [
        bundle.processes.close_streams.then(|| "a replaced version's streams are closed".to_owned()),
        bundle.processes.stop_grace_ms.map(|ms| format!("containers get {} to stop", duration(ms))),
        bundle.processes.task_timeout_ms.map(|ms| format!("tasks may take {}", duration(ms))),
        bundle.processes.task_memory_mb.map(|memory_mb| format!("each task gets {memory_mb} MB")),
        bundle.processes.worker_memory_mb.map(|memory_mb| format!("each worker gets {memory_mb} MB")),
    ];
    let sections: [(&str, Vec<String>); 9] = [
        ("Toolchains", plan.toolchains.iter().flat_map(toolchain).collect()),
        ("Programs", [&plan.programs.required[..], &plan.programs.optional].concat()),
        ("On this machine", here),
        (&install, plan.install.steps.iter().flat_map(step).collect()),
        ("Build", plan.build.iter().flat_map(step).collect()),
        ("Build secrets", bundle.source.settings.build_secrets.clone()),
        ("Variables", plan.run_env.iter().map(|(name, value)| format!("{name}={value}")).collect()),
        ("Processes", processes),
        ("Lifecycle", lifecycle.into_iter().flatten().collect()),
    ];
    let mut lines = Vec::new();
    for (title, entries) in sections.into_iter().filter(|(_, entries)| !entries.is_empty()) {
        lines.push(format!("{title}:"));
        lines.extend(entries.iter().map(|entry| format!("  {entry}")));
    }
    lines
}

fn toolchain(need: &ToolchainNeed) -> Vec<String> {
    let version = if need.range == VersionRange::Any { String::new() } else { format!(" {}", need.range) };
    let usage = if need.at_runtime { "" } else { " (for the build)" };
    with_reason(&format!("{}{version}{usage}", need.tool.as_str()), &need.reason)
}

fn step(step: &BuildStep) -> Vec<String> {
    let text = match &step.operation {
        StepOperation::Run { command, dir, .. } if dir == "." => format!("$ {command}"),
        StepOperation::Run { command, dir, .. } => format!("{dir}$ {command}"),
        StepOperation::Write { path, .. } => format!("write {path}"),
        StepOperation::Remove { paths } => format!("remove {}", upload::some(paths.clone())),
        StepOperation::KeepOnly { paths } => format!("keep only {}", upload::some(paths.clone())),
        StepOperation::Expect { path, .. } => format!("check that {path} exists"),
    };
    with_reason(&text, &step.reason)
}

fn with_reason(text: &str, reason: &str) -> Vec<String> {
    text.lines().map(str::to_owned).chain([format!("    because {reason}")]).collect()
}
