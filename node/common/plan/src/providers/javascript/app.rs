//! Adds the toolchains, steps and variables to an app.

use std::collections::BTreeSet;

use protocol::{app::Form, toolchain::Tool};

use super::{
    detect::{self, Candidate},
    framework,
    install::{self, Installation},
    manager::{InstallScope, ManagerKind},
    node_version, port,
    project::{Package, Project, jsonc},
    runtime_packages::{self, RuntimePackages},
    scripts::{self, ProgramCall},
    source::find_module,
    steps::{self, TOOLS_DIR, owned},
    typescript::{self, CompiledEntry},
};
use crate::{
    BuildPlan, BuildStep, FunctionLayout, PlanRefusal, PlanSettings, VersionRange,
    frameworks::javascript::NEST_SERVER,
    paths::{join, parent, resolve},
    shell::quote_path,
};

/// The build scripts of other platforms, which assume their layout.
const FOREIGN_SCRIPTS: [&str; 4] = ["vercel-build", "now-build", "gcp-build", "render-postbuild"];
const FOREIGN_SITE_FILES: [&str; 2] = ["Caddyfile", "nginx.conf"];
/// Packages, and their first major version without webpack 4, whose hash function OpenSSL 3 has disabled.
const WEBPACK_4_USERS: [(&str, u64); 7] = [
    ("webpack", 5),
    ("react-scripts", 5),
    ("@vue/cli-service", 5),
    ("@angular/cli", 13),
    ("next", 12),
    ("nuxt", 3),
    ("vuepress", 2),
];

pub(super) fn complete(project: &Project, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    let start = scripts::calls(project, ".", plan.command().unwrap_or_default());
    let candidate = detected(project, settings, plan).unwrap_or_else(|| {
        let dir = start.last().map_or(".", |call| &call.dir);
        Candidate::new(dir, BuildPlan::default())
    });
    let package = project.package_in(&candidate.dir).unwrap_or_else(|| project.root.clone());
    let runtime_calls = plan.commands().flat_map(|command| scripts::calls(project, ".", command)).collect();
    let planner = AppPlanner { project, settings, candidate, package, start, runtime_calls };
    node_version::add_node(project, settings, plan)?;
    planner.add_steps(plan)?;
    name_foreign_settings(project, settings, plan);
    if plan.form() == Some(Form::Server) {
        planner.refuse_development_server()?;
        planner.describe_server(plan);
    }
    if runs_commands(plan) {
        planner.add_run_environment(plan);
    }
    Ok(())
}

fn runs_commands(plan: &BuildPlan) -> bool {
    plan.commands().next().is_some()
}

fn name_foreign_settings(project: &Project, settings: &PlanSettings, plan: &mut BuildPlan) {
    for script in
        FOREIGN_SCRIPTS.into_iter().filter(|script| settings.build.is_none() && project.root.script(script).is_some())
    {
        plan.warnings
            .push(format!("the `{script}` script does not run; if the app needs it, give --build 'npm run {script}'"));
    }
    if plan.form() == Some(Form::Static) {
        for file in FOREIGN_SITE_FILES.into_iter().filter(|file| project.tree.has(file)) {
            plan.warnings.push(format!("{file} is not read, so the site lacks its routes and headers"));
        }
    }
}

/// What detection finds, if that is the plan's app.
fn detected(project: &Project, settings: &PlanSettings, plan: &BuildPlan) -> Option<Candidate> {
    if settings.is_derived || settings.decides_command() || settings.entry.is_some() {
        return None;
    }
    let found = detect::app(project, settings).ok()??;
    // Without a build on the host, the command starts with its variables.
    let has_command = plan.command().unwrap_or_default().ends_with(found.plan.command().unwrap_or_default());
    (found.plan.form() == plan.form() && has_command).then_some(found)
}

/// The command that runs the build scripts at the top.
pub(super) fn build_script(project: &Project, settings: &PlanSettings) -> Option<String> {
    let root = &project.root;
    let run = |name: &str| {
        // A host without builds has only npm for certain.
        root.script(name).map(|_| {
            if settings.host_skips_build { format!("npm run {name}") } else { project.manager.run(root, name) }
        })
    };
    let heroku = run("heroku-postbuild").filter(|_| !settings.is_derived);
    let builds = |call: &ProgramCall| call.is_compiler() || call.has("build");
    let is_replaced = heroku.is_some() && scripts::calls_of(project, root, "heroku-postbuild").iter().any(builds);
    chain([run("build").filter(|_| !is_replaced), heroku])
}

fn chain(commands: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    let commands = commands
        .into_iter()
        .flatten()
        .map(|command| if command.starts_with("cd ") { format!("({command})") } else { command });
    commands.reduce(|before, next| format!("{before} && {next}"))
}

struct AppPlanner<'a> {
    project: &'a Project,
    settings: &'a PlanSettings,
    candidate: Candidate,
    /// The package that holds the app.
    package: Package,
    /// What the server's command runs.
    start: Vec<ProgramCall>,
    /// What the server, the release command and the workers run.
    runtime_calls: Vec<ProgramCall>,
}

impl AppPlanner<'_> {
    fn add_steps(&self, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        let Self { project, settings, candidate, .. } = self;
        let build = settings.build_or(self.own_build(plan));
        let build_calls = scripts::calls(project, ".", build.as_deref().unwrap_or_default());
        let mut runtime = runtime_packages::find(project, &self.runtime_calls, candidate.compiled_server.as_slice());
        if let (RuntimePackages::Imported(names), Some(layout)) = (&mut runtime, FunctionLayout::read(&project.tree)?) {
            names.extend(layout.development_packages);
        }
        let needs_all = build.is_some() || !matches!(&runtime, RuntimePackages::Imported(names) if names.is_empty());
        let mut installation =
            Installation::new(project, if needs_all { InstallScope::All } else { InstallScope::Production });
        installation.preparation = self.heroku_hook("heroku-prebuild");
        installation.requires_prisma = !settings.no_build;

        // Only a zip file brings its packages to the node. Those in a user's folder are not uploaded.
        let has_packages = settings.app.is_some() && project.tree.is_dir("node_modules");
        let calls = [&build_calls[..], &self.runtime_calls].concat();
        let mut unused = install::caches(project);
        if has_packages {
            install::add_managers(project, &calls.iter().map(|call| call.program.as_str()).collect(), plan)?;
        } else {
            installation.add_to(plan, &calls)?;
            unused.extend(self.add_nested_packages(&[installation.hook_calls(), calls].concat(), plan)?);
        }
        if self.package.dir != "." {
            plan.path.push(self.package.path("node_modules/.bin"));
        }
        if let Some(command) = &build {
            self.add_build(command, &build_calls, plan);
        }

        if let Some(entry) =
            handler_module(plan).and_then(|(module, export)| CompiledEntry::find(&project.tree, &[&module], &export))
        {
            entry.add_to(project, plan);
        }
        self.add_expected_files(plan);

        if plan.form() == Some(Form::Static) || candidate.is_self_contained && plan.processes.is_empty() {
            unused.extend(project.packages().map(|package| package.path("node_modules")));
        } else if let RuntimePackages::Imported(kept) = &runtime
            && !has_packages
        {
            installation.add_pruning(kept, plan);
        }
        plan.build.extend(self.heroku_hook("heroku-cleanup"));
        if build.is_some() && !settings.host_skips_build && !settings.is_derived {
            self.add_compile_cache(plan);
        }
        // A command may run the package manager.
        unused.extend(if runs_commands(plan) {
            candidate.tool.as_ref().map(|tool| tool.dir.clone())
        } else {
            Some(TOOLS_DIR.to_owned())
        });
        let keeps_only_site =
            plan.form() == Some(Form::Static) && plan.static_files().is_some_and(|files| files.dir != ".");
        if !keeps_only_site && (!plan.build.is_empty() || !plan.path.is_empty()) {
            plan.build.push(steps::remove(unused, "only the build uses them"));
        }
        Ok(())
    }

    /// Only for Next.js, whose server can be loaded without running the app.
    fn add_compile_cache(&self, plan: &mut BuildPlan) {
        let is_next = |call: &&ProgramCall| call.program == "next" && call.subcommand() == "start";
        let has_package = |call: &&ProgramCall| self.project.tree.has(&join(&call.dir, "package.json"));
        let Some(call) = self.start.iter().find(is_next).filter(has_package) else { return };
        let command = steps::in_directory(&call.dir, &steps::launcher("compile-cache.js", [""; 0]));
        plan.build.push(BuildStep::run(command, "Next.js starts sooner from a compile cache"));
        plan.run_env.insert("WHISP_COMPILE_CACHE".to_owned(), "1".to_owned());
    }

    /// The build command if the user gives none.
    fn own_build(&self, plan: &BuildPlan) -> Option<String> {
        let Self { project, settings, candidate, package, .. } = self;
        let script = build_script(project, settings);
        if settings.is_derived {
            return script;
        }
        // A handler runs from its source, and its `build` script packages it for another platform.
        let has_source = handler_module(plan).is_some_and(|(module, _)| find_module(&project.tree, &module).is_some());
        let lacks_files =
            plan.static_files().is_some_and(|files| !project.tree.is_dir(&files.dir) || project.uses("vite"));
        if has_source && !lacks_files {
            return None;
        }
        if let Some(file) = &candidate.compiled_server {
            let builds_pages = framework::recognize(project, package).is_some_and(|found| found.is_site());
            return chain([script.filter(|_| builds_pages), Some(typescript::server_command(package, file))]);
        }
        let main = script.or_else(|| candidate.default_build.clone()).or_else(|| self.build_of_members());
        chain([main, candidate.further_build.clone()])
    }

    /// The command that builds the app's package, after the other members of the workspace that the server starts.
    fn build_of_members(&self) -> Option<String> {
        let Self { project, package, start, .. } = self;
        let is_started = |member: &&Package| start.iter().any(|call| call.dir == member.dir);
        let others = project.members.iter().filter(is_started).filter(|member| member.dir != package.dir);
        let commands: Vec<String> = others
            .chain((package.dir != ".").then_some(package))
            .filter_map(|member| detect::member_build(project, member))
            .collect();
        (!commands.is_empty()).then(|| commands.join(" && "))
    }

    fn heroku_hook(&self, name: &str) -> Option<BuildStep> {
        self.project.root.script(name).filter(|_| !self.settings.is_derived && !self.settings.no_build)?;
        Some(BuildStep::run(format!("npm run {name}"), "package.json has this hook"))
    }

    fn add_build(&self, command: &str, calls: &[ProgramCall], plan: &mut BuildPlan) {
        let Self { project, settings, candidate, package, .. } = self;
        plan.path.push("node_modules/.bin".to_owned());
        if let Some(found) = framework::recognize(project, package).filter(|_| plan.form() == Some(Form::Server)) {
            plan.build_env.extend(owned(found.build.build_env));
        }
        let is_old = |package: Package| {
            WEBPACK_4_USERS.iter().any(|(name, fixed)| package.major_of(name).is_some_and(|major| major < *fixed))
        };
        let with_openssl_3 = VersionRange::Npm(">=17".to_owned());
        let has_openssl_3 = plan.toolchains.iter().any(|need| {
            need.tool == Tool::NodeJs && node_version::intersection(&need.range, &with_openssl_3).is_some()
        });
        if has_openssl_3 && calls.iter().filter_map(|call| project.package_in(&call.dir)).any(is_old) {
            plan.build_env.insert("NODE_OPTIONS".to_owned(), "--openssl-legacy-provider".to_owned());
        }
        if let Some(tool) = &candidate.tool {
            tool.add_to(plan, &project.tree, "the build needs it");
        }
        plan.build.extend(candidate.before_build.iter().cloned());
        plan.add_build_command(
            command,
            if settings.build.is_some() { "a build command is given" } else { "it is the project's build" },
        );
        plan.build.extend(candidate.after_build.iter().cloned());
    }

    /// Installs the packages outside the workspace that the `calls` enter without installing them, such as `client`.
    /// Returns the `node_modules` of those that only build a site.
    fn add_nested_packages(&self, calls: &[ProgramCall], plan: &mut BuildPlan) -> Result<Vec<String>, PlanRefusal> {
        let project = self.project;
        let files = self.runtime_calls.iter().flat_map(|call| {
            call.arguments.iter().filter_map(|word| find_module(&project.tree, &resolve(&call.dir, word)?))
        });
        let mut running: BTreeSet<String> =
            files.filter_map(|file| Some(parent(&file).split('/').next()?.to_owned())).collect();
        running.extend(self.runtime_calls.iter().map(|call| call.dir.clone()));
        let entered: BTreeSet<&String> = calls.iter().map(|call| &call.dir).chain(&running).collect();
        let mut unused = Vec::new();
        for package in entered
            .into_iter()
            .filter(|dir| project.packages().all(|own| own.dir != **dir))
            .filter_map(|dir| project.package_in(dir))
        {
            let is_installed = calls.iter().any(|call| call.dir == package.dir && call.is_installation());
            let runs_scripts = calls.iter().any(|call| call.dir == package.dir);
            let is_missing = |name: &str| !project.root.uses(name) && (runs_scripts || package.needs(name));
            if !is_installed && package.dependencies().any(|(name, _)| is_missing(name)) {
                let manager = Project::read(&project.tree.subtree(&package.dir))?.manager;
                let is_available =
                    manager.kind == ManagerKind::Npm || calls.iter().any(|call| call.program == manager.program());
                let command = if is_available {
                    manager.install_command(InstallScope::All)
                } else {
                    "npm install --include=dev --force".to_owned()
                };
                plan.build.push(BuildStep::run_in(
                    &package.dir,
                    command,
                    format!("{} lists dependencies", package.file),
                ));
            }
            let is_site = package.uses("@angular/cli")
                || framework::recognize(project, &package).is_some_and(|found| found.is_site());
            if is_site && !running.contains(&package.dir) {
                unused.push(package.path("node_modules"));
            }
        }
        Ok(unused)
    }

    /// Creates files that a command names and that may be absent.
    fn add_expected_files(&self, plan: &mut BuildPlan) {
        for call in &self.runtime_calls {
            for file in call.options(&["--env-file"]).into_iter().filter_map(|file| resolve(&call.dir, file)) {
                plan.build.push(BuildStep::run(
                    format!("touch {}", quote_path(&file)),
                    "the server does not start without this file",
                ));
            }
        }
        let runs_nest = plan.command().is_some_and(|command| command.trim_end_matches(".js").ends_with(NEST_SERVER));
        if runs_nest && self.package.uses("@nestjs/cli") {
            let reason = "NestJS writes dist/src if there is TypeScript outside src";
            plan.build.push(BuildStep::run_in(
                &self.package.dir,
                "test -e dist/main.js || ln -s src/main.js dist/main.js",
                reason,
            ));
        }
    }

    /// Such a server gives visitors the source, and often other files of the project. It runs only if the user names the
    /// command. A node builds the app that the client has chosen, which may be one from an earlier release.
    fn refuse_development_server(&self) -> Result<(), PlanRefusal> {
        let serves_build = |call: &ProgramCall| {
            matches!(
                (call.program.as_str(), call.subcommand()),
                ("nest", _) | (_, "preview") | ("docusaurus" | "vitepress", "serve")
            )
        };
        let is_chosen = self.settings.command.is_some() || self.settings.app.is_some();
        if let Some(call) =
            self.start.iter().find(|call| !is_chosen && call.is_development_server() && !serves_build(call))
        {
            refuse!(
                "the app would run the development server of `{}`, which publishes the source; name the built site with \
                 --form static --static DIR, or the server that you want with --command",
                call.program
            );
        }
        Ok(())
    }

    /// Adds stickiness and a fixed port.
    fn describe_server(&self, plan: &mut BuildPlan) {
        if (self.package.uses("socket.io") || self.project.root.uses("socket.io")) && !self.settings.no_sticky {
            plan.app_mut().sticky = true;
            plan.reasons.push("Socket.IO keeps sessions in memory".to_owned());
        }
        let command = plan.command().unwrap_or_default();
        let reads_port = ["$PORT", "${PORT", "env.PORT"].iter().any(|variable| command.contains(variable));
        if !reads_port && let Some(port) = port::in_command(command).or_else(|| port::in_sources(self.project, command))
        {
            plan.listen_on(port);
        }
    }

    fn add_run_environment(&self, plan: &mut BuildPlan) {
        let Self { project, settings, package, runtime_calls, .. } = self;
        let runs = |program: &str| runtime_calls.iter().any(|call| call.program == program);
        if let Some(found) = framework::recognize(project, package) {
            plan.run_env.extend(owned(found.build.run_env));
        }
        if runs(project.manager.program()) {
            let credentials = install::credential_variables(project);
            let of_manager = plan.build_env.iter().filter(|(name, _)| {
                name.starts_with("YARN_") || name.starts_with("pnpm_config_verify") || credentials.contains(name)
            });
            plan.run_env.extend(of_manager.map(|(name, value)| (name.clone(), value.clone())));
        }
        for need in plan.toolchains.iter_mut().filter(|need| need.tool == Tool::Bun) {
            need.at_runtime = runs("bun") || runs("bunx");
        }
        // Checking types takes more memory than a container has. Only the metadata of decorators depends on it.
        let emits_types = jsonc(&project.tree, &join(&package.dir, "tsconfig.json"))
            .is_ok_and(|found| found["compilerOptions"]["emitDecoratorMetadata"] == true);
        if (runs("ts-node") || runs("ts-node-dev") || runs("nodemon") && package.uses("ts-node")) && !emits_types {
            plan.run_env.insert("TS_NODE_TRANSPILE_ONLY".to_owned(), "true".to_owned());
        }
        if settings.host_skips_build {
            let needs_path = package.dir != "." || runs("pnpm") || runs("yarn");
            let dirs: String = plan.path.iter().map(|dir| format!(r#""$PWD"/{}:"#, quote_path(dir))).collect();
            let variables = std::mem::take(&mut plan.run_env)
                .into_iter()
                .map(|(name, value)| format!(r#"{name}="${{{name}-{value}}}""#));
            let exports: Vec<String> = variables.chain(needs_path.then(|| format!(r#"PATH={dirs}"$PATH""#))).collect();
            if let Some(command) = plan.app_mut().command.as_mut().filter(|_| !exports.is_empty()) {
                *command = format!("export {}; {command}", exports.join(" "));
            }
        }
    }
}

/// The module that a fetch or Lambda app loads, and the export that it calls.
fn handler_module(plan: &BuildPlan) -> Option<(String, String)> {
    let entry = plan.app.as_ref()?.entry.as_deref()?;
    if plan.form() == Some(Form::Fetch) {
        return Some((entry.to_owned(), "default".to_owned()));
    }
    let found = pattern!(r"^((?:.*/)?[^.]+(?:\.[cm]?[jt]s)?)\.([^.]+)").captures(entry)?;
    Some((found[1].to_owned(), found[2].to_owned()))
}
