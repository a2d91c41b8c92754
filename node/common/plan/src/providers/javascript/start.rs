//! Turns a package's script into the command of a server, which neither compiles nor watches files.

use super::{
    COMPILED_EXTENSIONS,
    detect::Candidate,
    entry,
    project::{Package, Project},
    scripts::{self, INTERPRETERS, ProgramCall},
    source::find_module,
    steps::in_directory,
};
use crate::{
    PlanSettings,
    paths::{has_extension, resolve},
    shell::{self, quote},
};

const PRODUCTION_SCRIPTS: [&str; 5] = ["start:prod", "start:production", "start-prod", "prod", "production"];
/// Programs that build scripts run around a compiler.
const BUILD_HELPERS: [&str; 12] =
    ["npx", "cross-env", "rimraf", "rm", "cp", "mkdir", "copyfiles", "tsc-alias", "eslint", "tslint", "run-s", "echo"];

pub(super) fn from_script(project: &Project, package: &Package, settings: &PlanSettings, name: &str) -> Candidate {
    let script = package.script(name).unwrap_or_default();
    let before = package.script(&format!("pre{name}"));
    let reason = format!("{} has a `{name}` script", package.file);
    let mut parts: Vec<&str> = before.into_iter().chain([script]).flat_map(|text| text.split(" && ")).collect();

    // A container has neither the time nor the memory to compile.
    let may_move = settings.build.is_none() && !settings.no_build;
    let leading =
        parts[..parts.len() - 1].iter().take_while(|part| may_move && is_build(project, package, part)).count();
    let mut moved: Vec<&str> = parts.drain(..leading).collect();

    // Without npm the server starts sooner, and gets signals itself.
    let rest = parts.join(" && ");
    if !script.ends_with(&rest) || rest.contains("npm_") || rest.contains('$') {
        let command = if name == "start" { "npm start".to_owned() } else { format!("npm run {name}") };
        return Candidate::server(&package.dir, &command, reason);
    }
    let parts: Vec<String> = parts.iter().map(|part| without_watcher(project, package, part)).collect();
    let mut found = Candidate::server(&package.dir, &parts.join(" && "), reason);
    if parts.join(" && ") != rest {
        found.plan.reasons.push("the node restarts the server itself".to_owned());
    }
    if !moved.is_empty() {
        found.plan.reasons.push(format!("`{}` belongs in the build", moved.join(" && ")));
    }
    let is_repeated = |part: &str| {
        package.script("build") == Some(part)
            || pattern!(r"^(?:npm|pnpm|yarn|bun) (?:run )?(?:build|install|ci|i)$").is_match(part)
    };
    moved.retain(|part| !is_repeated(part));
    found.further_build = (!moved.is_empty()).then(|| in_directory(&package.dir, &moved.join(" && ")));
    found
}

fn is_build(project: &Project, package: &Package, command: &str) -> bool {
    let calls = scripts::calls(project, &package.dir, command);
    let builds = |call: &ProgramCall| call.is_compiler() || call.is_installation();
    let helps = |call: &ProgramCall| call.is_manager() || BUILD_HELPERS.contains(&call.program.as_str());
    let is_whole = shlex::split(command).is_some() && !command.contains(['(', '$', ';']);
    is_whole && calls.iter().any(builds) && calls.iter().all(|call| builds(call) || helps(call))
}

/// `command` without the program that restarts the server or puts it in the background, if it is simple enough to be sure.
fn without_watcher(project: &Project, package: &Package, command: &str) -> String {
    let watcher = pattern!(
        r"(?x)^((?:cross-env\s+)?(?:\w+=\S*\s+)*)(?:npx\s+)?
        (nodemon|node-dev|supervisor|pm2\ start|forever\ start|node\ --watch|tsx\ watch|bun\ (?:run\ )?--(?:hot|watch))
        (?:\s+-L|\s+--inspect\S*)*((?:\s+-r\s+\S+|\s+--env-file=\S+)*)(?:\s+([\w.][\w./-]*))?
        (?:\s+--(?:name|ignore|ext)\s+\S+|\s+-e\s+\S+|\s+--watch)*$"
    );
    let Some(found) = watcher.captures(command) else { return command.to_owned() };
    let file = found.get(4).map(|file| file.as_str()).or(package.manifest["main"].as_str()).unwrap_or("index.js");
    let has_settings = project.tree.has(&package.path("nodemon.json")) || !package.manifest["nodemonConfig"].is_null();
    let is_process_list = file.contains(".config.") || has_extension(file, &["json", "yml", "yaml"]);
    let program = match shell::program(&found[2]) {
        "nodemon" if has_settings && project.uses("nodemon") => return command.to_owned(),
        "pm2" if is_process_list => "pm2-runtime",
        program @ ("tsx" | "bun" | "node") => program,
        _ if has_extension(file, COMPILED_EXTENSIONS) => "ts-node",
        _ => "node",
    };
    format!("{}{program}{} {}", &found[1], &found[3], quote(file))
}

/// A script such as `start:prod` that runs a file.
pub(super) fn production_script(project: &Project, package: &Package, settings: &PlanSettings) -> Option<Candidate> {
    let name = PRODUCTION_SCRIPTS.into_iter().find(|name| {
        let calls = scripts::calls_of(project, package, name);
        calls.last().is_some_and(|call| INTERPRETERS.contains(&call.program.as_str()))
            && !calls.iter().any(ProgramCall::is_development_server)
    })?;
    Some(from_script(project, package, settings, name))
}

/// The server in the file that `call` runs.
pub(super) fn from_call(project: &Project, call: &ProgramCall) -> Option<Candidate> {
    let package = project.package_in(&call.dir).filter(|_| INTERPRETERS.contains(&call.program.as_str()))?;
    let mut files = call.arguments.iter().filter_map(|word| find_module(&project.tree, &resolve(&call.dir, word)?));
    let file = files.rfind(|file| project.tree.read(file).is_some_and(|text| entry::listens(&text)))?;
    Some(entry::server(project, &package, &file))
}

/// Keeps what the `start` script does before its `development` server, such as a migration or an assignment.
pub(super) fn keep_preparation(package: &Package, development: &ProgramCall, found: &mut Candidate) {
    let script = package.script("start").unwrap_or_default();
    let before =
        script.rfind(&format!("{} {}", development.program, development.subcommand())).map_or("", |end| &script[..end]);
    let before = before.trim_end_matches("npx ").replace("NODE_ENV=development ", "");
    let is_simple = found.dir == "." && (before.is_empty() || pattern!(r#"^[^"']*(?:&&|=\S*) $"#).is_match(&before));
    if let Some(command) = found.plan.app_mut().command.as_mut().filter(|command| is_simple && !command.contains("&&"))
    {
        let prestart = if package.script("prestart").is_some() { "npm run prestart && " } else { "" };
        *command = format!("{prestart}{before}{command}");
    }
}
