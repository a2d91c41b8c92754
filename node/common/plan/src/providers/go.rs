//! Go: a node compiles the main package for its own processor.

pub(super) mod cgo;
mod listeners;
pub(super) mod modules;
pub(super) mod programs;

use std::{collections::BTreeSet, path::Path};

use protocol::{
    app::{App, Form},
    toolchain::Tool,
};

use self::{
    modules::{MODULE, Modules, WORKSPACE},
    programs::{EXECUTABLE, Programs, Target},
};
use crate::{
    BuildPlan, BuildStep, FileTree, IfUnmet, LocalBuild, PlanRefusal, PlanSettings, StepOperation, ToolchainNeed,
    VersionRange,
    paths::{parent, resolve},
    provider::{Detection, Provider},
    shell,
    version::components,
    version_files,
};

const NAME: &str = "go";
const SOURCE_DEPTH: usize = 8;

pub(crate) struct Go;

impl Provider for Go {
    fn name(&self) -> &'static str {
        NAME
    }

    fn project_files(&self) -> &'static [&'static str] {
        &[MODULE, WORKSPACE]
    }

    fn runs(&self, program: &str) -> bool {
        program == "go"
    }

    fn sought(&self) -> &'static [(Form, &'static str)] {
        &[(Form::Server, "a go.mod with a main package")]
    }

    fn is_compiled(&self) -> bool {
        true
    }

    fn builds(&self, tree: &FileTree, command: &str) -> bool {
        let Some(modules) = Modules::read(tree).ok().filter(|modules| !modules.files.is_empty()) else { return false };
        let programs = Programs::find(tree, &modules);
        command.contains(EXECUTABLE) || shell::programs(command).iter().any(|it| programs.named(tree, it).is_some())
    }

    fn is_fallback(&self, tree: &FileTree) -> bool {
        !tree.has(MODULE) || programs::conventional(tree, ".").is_empty()
    }

    fn find_entry(&self, tree: &FileTree, _: &PlanSettings, entry: &str) -> Detection {
        let is_package = tree.has_any(self.project_files()) && tree.is_dir(entry);
        Ok(is_package.then(|| BuildPlan::new(App::new(Form::Server), NAME, "a Go package is given")))
    }

    fn find(&self, tree: &FileTree, _: &PlanSettings) -> Detection {
        if Programs::find(tree, &Modules::read(tree)?).is_empty() {
            return Ok(None);
        }
        let Some(file) = self.project_files().iter().find(|file| tree.has(file)) else {
            refuse!(
                "the folder has a Go program but no {MODULE}; run `go mod init NAME`, or deploy its module with --entry"
            )
        };
        Ok(Some(BuildPlan::new(App::new(Form::Server), NAME, format!("the folder has a {file} and a main package"))))
    }

    fn complete(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        let modules = Modules::read(tree)?;
        let sources = sources(tree);
        let imports = imports(&sources);
        if plan.form() == Some(Form::Server) {
            plan.app_mut().command.get_or_insert_with(|| shell::run_file(EXECUTABLE));
            let has_flags = plan.command().is_some_and(|command| command.contains(' '));
            let default_port = || listeners::flag_port(tree).filter(|_| !has_flags);
            if let Some(port) = listeners::fixed_port(tree).or_else(default_port) {
                plan.listen_on(port);
            }
        }
        let obstacle = match &modules.outside {
            _ if settings.host_skips_build => Some("the host does not build it".to_owned()),
            _ if modules.files.is_empty() => Some(format!("the folder has no {MODULE}")),
            outside => outside.clone().filter(|_| !is_vendored(tree)),
        };
        let targets = select_targets(tree, settings, &modules, plan)?;
        if !targets.is_empty() {
            let packages = targets.iter().map(|target| (target.executable.clone(), target.package.clone())).collect();
            let (modules, required_because) = (modules.required.clone(), obstacle.clone());
            plan.local_build = Some(LocalBuild { packages, modules, required_because });
        }
        if let Some(obstacle) = obstacle {
            // Only a node has a stored app, and only the client can compile such a program.
            if plan.local_build.is_none() || settings.app.is_some() {
                refuse!(
                    "a node cannot compile this Go project, because {obstacle}; compile it, and deploy the executable"
                );
            }
            return Ok(());
        }

        let toolchain = toolchain(tree, settings, &modules, &mut plan.warnings)?;
        plan.toolchains.push(toolchain);
        plan.needed.extend(embedded(tree, &sources));
        cgo::configure(tree, &modules, &sources, plan);
        let variables = [
            ("GOCACHE", "$WHISP_CACHE/go-build"),
            ("GOFLAGS", "-trimpath -modcacherw"),
            ("GOMODCACHE", "$WHISP_CACHE/go-mod"),
            ("GOTOOLCHAIN", "local"),
        ];
        plan.build_env.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        add_installation(tree, &modules, &imports, plan);
        add_compilation(settings, &targets, plan);
        Ok(())
    }

    fn sqlite_sign(&self, tree: &FileTree) -> Option<String> {
        let required = Modules::read(tree).ok()?.required;
        let is_driver = |import: &String| import.contains("sqlite") && required.iter().any(|it| is_within(import, it));
        imports(&sources(tree)).into_iter().find(is_driver).map(|package| format!("the program imports {package}"))
    }
}

/// The programs to compile. `--build` compiles its own.
fn select_targets(
    tree: &FileTree,
    settings: &PlanSettings,
    modules: &Modules,
    plan: &mut BuildPlan,
) -> Result<Vec<Target>, PlanRefusal> {
    if settings.build.is_some() && settings.entry.is_some() {
        refuse!("--build replaces `go build`, so name the package there instead of in --entry");
    }
    let Some(command) = plan.command().filter(|_| settings.build.is_none()) else { return Ok(Vec::new()) };
    let programs = Programs::find(tree, modules);
    let (mut targets, command) = programs.targets(tree, command, settings.entry.as_deref())?;
    plan.app_mut().command = Some(command);
    if let Some(server) = targets.first().filter(|server| server.package != "." && settings.entry.is_none()) {
        plan.reasons.push(format!("its program is {}", server.package));
    }
    for process in &mut plan.processes {
        process.command = programs.add_process(tree, &process.command, &mut targets);
    }
    Ok(targets)
}

fn toolchain(
    tree: &FileTree,
    settings: &PlanSettings,
    modules: &Modules,
    warnings: &mut Vec<String>,
) -> Result<ToolchainNeed, PlanRefusal> {
    let declared = version_files::declared(tree, Tool::Go).or_else(|| version_files::single(tree, ".go-version"));
    let mut chosen = version_files::pinned(settings, declared, VersionRange::prefix, warnings)?;
    let if_unmet = IfUnmet::of_compiler(chosen.as_ref());
    if let Some((least, file)) = &modules.version {
        let minimum = VersionRange::at_least(least).unwrap_or_default();
        chosen = Some(match chosen {
            Some((pin, reason)) if minimum.matches(&pin.to_string()) => (pin, reason),
            Some((pin, reason)) if components(least).starts_with(&components(&pin.to_string())) => {
                (VersionRange::Npm(format!("{pin}.x {minimum}")), reason)
            }
            older => {
                warnings.extend(older.map(|(pin, _)| format!("Go {pin} is not used, because {file} needs {least}")));
                (minimum, format!("{file} names {least}"))
            }
        });
    }
    let (range, reason) = chosen.unwrap_or((VersionRange::Any, "it compiles the program".to_owned()));
    Ok(ToolchainNeed { tool: Tool::Go, range, at_runtime: false, if_unmet, reason })
}

/// Fills Go's caches, so that a later build compiles only the project's own packages.
fn add_installation(tree: &FileTree, modules: &Modules, imports: &BTreeSet<String>, plan: &mut BuildPlan) {
    let mut packages = vec!["net/http".to_owned()];
    if !is_vendored(tree) {
        let is_downloaded = |import: &&String| {
            modules.required.iter().any(|module| is_within(import, module))
                && !modules.local.iter().any(|(_, module)| is_within(import, module))
        };
        packages.extend(imports.iter().filter(is_downloaded).map(|import| shell::quote_path(import)));
        plan.install.inputs.extend(modules.files.iter().cloned());
    }
    // With `-e`, a package that the program does not need cannot fail the build. `go build` reports the others.
    let command = format!("go list -e -export {} >/dev/null", packages.join(" "));
    plan.install.steps.push(BuildStep::run(command, "it downloads and compiles the dependencies"));
}

fn add_compilation(settings: &PlanSettings, targets: &[Target], plan: &mut BuildPlan) {
    for Target { package, executable } in targets {
        let command =
            format!("go build -ldflags='-s -w' -o {} {}", shell::quote_path(executable), shell::quote(package));
        plan.build.push(BuildStep::run(command, "the app runs that program"));
    }
    let Some(command) = &settings.build else { return };
    plan.add_build_command(command, "--build is given");
    if plan.command().is_some_and(|command| command.contains(EXECUTABLE)) {
        let message =
            format!("--build did not write ./{EXECUTABLE}; end it with `go build -o {EXECUTABLE}`, or give --command");
        plan.build
            .push(BuildStep::new(StepOperation::Expect { path: EXECUTABLE.to_owned(), message }, "the app runs it"));
    }
}

fn is_vendored(tree: &FileTree) -> bool {
    tree.has("vendor/modules.txt")
}

fn is_within(package: &str, module: &str) -> bool {
    Path::new(package).starts_with(module)
}

pub(super) fn sources(tree: &FileTree) -> Vec<(String, String)> {
    let files = tree.find(SOURCE_DEPTH, &["vendor", "testdata", "examples"], programs::is_source);
    let sources = files.into_iter().filter_map(|file| Some((file.clone(), tree.read(&file)?)));
    sources.filter(|(_, text)| !programs::is_excluded(text)).collect()
}

fn imports(sources: &[(String, String)]) -> BTreeSet<String> {
    let declaration = pattern!(r"(?m)^import\b\s*(?:\((?://.*|[^)])*\)|.*)");
    let declarations = sources.iter().flat_map(|(_, text)| declaration.find_iter(text));
    let paths = declarations.flat_map(|found| pattern!(r#"//.*|"([^"\s]+)""#).captures_iter(found.as_str()));
    paths.filter_map(|found| Some(found.get(1)?.as_str().to_owned())).collect()
}

/// The files that `//go:embed` names. Git often ignores them, as the output of another tool.
fn embedded(tree: &FileTree, sources: &[(String, String)]) -> Vec<String> {
    let mut paths = Vec::new();
    for (file, text) in sources {
        let words =
            pattern!(r"(?m)^\s*//go:embed (.*)").captures_iter(text).flat_map(|found| shell::words(found[1].trim()));
        paths.extend(
            words.filter_map(|word| resolve(parent(file), word.trim_start_matches("all:").split("/*").next()?)),
        );
    }
    let is_visible = |path: &str| !path.split('/').any(|segment| segment.starts_with('.'));
    paths.retain(|path| is_visible(path) && (tree.has(path) || !tree.children(path).is_empty()));
    paths
}
