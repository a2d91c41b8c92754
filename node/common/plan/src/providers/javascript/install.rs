//! Plans the installation of dependencies, and their removal after the build.
//!
//! The cached phase runs the package manager on manifests whose hooks are hidden. The build phase then runs those hooks
//! with the whole source. A project whose installation needs its source is installed in the build phase instead.

use std::collections::BTreeSet;

use protocol::toolchain::Tool;

use super::{
    lockfile::{LockState, Lockfile},
    manager::{InstallScope, ManagerKind, YARN_SETTINGS},
    members, node_version,
    project::{PNPM_WORKSPACE, Package, Project, npmrc_enables, pairs},
    scripts::{self, ProgramCall},
    steps::{self, RegistryTool, launcher, owned},
};
use crate::{
    BuildPlan, BuildStep, PlanRefusal,
    paths::resolve,
    shell::{self, quote_path},
};

/// The scripts that a manager runs for the project's own packages when it installs, in order.
const HOOKS: [&str; 6] = ["pnpm:devPreinstall", "preinstall", "install", "postinstall", "prepublish", "prepare"];
/// These hooks must run during the installation.
const EARLY_HOOKS: &[&str] = HOOKS.split_at(3).0;
pub(super) const SETTINGS: [&str; 8] = [
    ".npmrc",
    ".yarnrc",
    YARN_SETTINGS,
    ".yarn/releases",
    ".yarn/plugins",
    ".yarn/patches",
    PNPM_WORKSPACE,
    "bunfig.toml",
];
/// It is on the project's file system, so that a package takes its space only once. Tools that search the project for
/// sources skip a directory of this name.
const STORE: &str = "$WHISP_CACHE/node_modules";
/// Packages, and their caches.
const CACHES: [(&str, &str); 6] = [
    ("vite", "node_modules/.vite"),
    ("next", ".next/cache"),
    ("parcel", ".parcel-cache"),
    ("turbo", ".turbo"),
    ("nx", ".nx"),
    ("@angular/cli", ".angular"),
];
/// Packages, and a variable that keeps each from doing what a deployment has no use for.
const QUIET_PACKAGES: [(&str, &str, &str); 5] = [
    ("cypress", "CYPRESS_INSTALL_BINARY", "0"),
    ("husky", "HUSKY", "0"),
    ("next", "NEXT_TELEMETRY_DISABLED", "1"),
    ("nx", "NX_DAEMON", "false"),
    ("mongodb-memory-server", "MONGOMS_DISABLE_POSTINSTALL", "1"),
];

pub(super) struct Installation<'a> {
    project: &'a Project,
    /// The packages that run from the project's source: linked local dependencies, the members, and the top.
    own: Vec<Package>,
    /// The local files and directories that the manager copies into `node_modules`.
    copied: Vec<String>,
    pub scope: InstallScope,
    /// A command that precedes the installation.
    pub preparation: Option<BuildStep>,
    /// Whether the build fails with Prisma's generator. Otherwise the project may bring its generated client.
    pub requires_prisma: bool,
}

impl<'a> Installation<'a> {
    /// The scope is widened if the project's hooks may need development tools.
    pub fn new(project: &'a Project, scope: InstallScope) -> Self {
        let links_files = project.manager.kind == ManagerKind::Npm && !npmrc_enables(&project.tree, "install-links");
        let own = project.packages().cloned().collect();
        let mut installation =
            Self { project, own, copied: Vec::new(), scope, preparation: None, requires_prisma: false };
        let mut visited: BTreeSet<(String, bool)> =
            project.packages().map(|package| (package.dir.clone(), true)).collect();
        let mut waiting: Vec<_> = project.packages().flat_map(Package::local_dependencies).collect();
        while let Some(local) = waiting.pop() {
            let is_linked =
                links_files || local.specifier.starts_with("link:") || local.specifier.starts_with("portal:");
            let Some(path) = local.path.filter(|path| visited.insert((path.clone(), is_linked))) else { continue };
            let package = project.package_in(&path);
            waiting.extend(package.iter().flat_map(Package::local_dependencies));
            match package.filter(|_| is_linked) {
                Some(package) => installation.own.insert(0, package),
                None => installation.copied.push(path),
            }
        }
        let has_own_steps = !installation.hooks().is_empty() || installation.prisma_packages().next().is_some();
        if has_own_steps || project.manager.kind == ManagerKind::YarnBerry {
            installation.scope = InstallScope::All;
        }
        installation
    }

    pub fn has_dependencies(&self) -> bool {
        let root = &self.project.root;
        self.own.len() > 1 || root.dependencies().any(|(name, _)| self.scope == InstallScope::All || root.needs(name))
    }

    /// What the project's hooks run.
    pub fn hook_calls(&self) -> Vec<ProgramCall> {
        self.hooks().into_iter().flat_map(|(package, hook)| scripts::calls_of(self.project, package, hook)).collect()
    }

    /// Adds the managers, the installation and the hooks. `calls` are those of the build and of the server.
    pub fn add_to(&self, plan: &mut BuildPlan, calls: &[ProgramCall]) -> Result<(), PlanRefusal> {
        let Project { manager, tree, .. } = self.project;
        let calls = [calls, &self.hook_calls()].concat();
        // Yarn runs no script before it has installed.
        let installs = self.has_dependencies() || !self.hooks().is_empty() || manager.kind == ManagerKind::YarnBerry;
        let mut programs: BTreeSet<&str> = calls.iter().map(|call| call.program.as_str()).collect();
        programs.extend(installs.then(|| manager.program()));
        add_managers(self.project, &programs, plan)?;
        plan.warnings.extend(manager.warnings.iter().cloned());
        plan.build.extend(self.preparation.clone());
        if !installs {
            return Ok(());
        }
        plan.warnings.extend(members::check_links(self.project, plan.app.is_none())?);
        if let Some(Lockfile { file, state: LockState::Invalid(cause), .. }) = &manager.lockfile {
            refuse!("{file} is not valid JSON: {cause}; run `npm install` to repair it");
        }
        for local in self.own.iter().flat_map(Package::local_dependencies).filter(|local| local.path.is_none()) {
            plan.warnings.push(format!(
                "the dependency `{}` is outside the folder; deploy the folder that holds both",
                local.specifier
            ));
        }
        // The client adds the members that a fetch app imports, once this plan has shown it to be one.
        if self.project.members.is_empty()
            && plan.form() != Some(protocol::app::Form::Fetch)
            && let Some((name, _)) = self.project.root.dependencies().find(|(_, range)| range.starts_with("workspace:"))
            && manager.lockfile.is_none()
        {
            refuse!(
                "{name} belongs to a workspace above this folder; deploy the top of the workspace, and choose the app with --command or --static"
            );
        }
        for (_, name, value) in QUIET_PACKAGES.into_iter().filter(|(package, ..)| self.project.uses(package)) {
            plan.build_env.insert(name.to_owned(), value.to_owned());
        }
        plan.build_env.extend(manager.store_variable().map(|name| (name.to_owned(), STORE.to_owned())));
        let mut env = Vec::new();
        if manager.kind == ManagerKind::Npm {
            env.push(("npm_config_loglevel", "error"));
            // Some versions of npm 9 copy local packages by default.
            env.extend(
                (self.own.len() > 1 && !npmrc_enables(tree, "install-links"))
                    .then_some(("npm_config_install_links", "false")),
            );
        }
        let mut install = steps::run_with(manager.install_command(self.scope), &env, &manager.reason);
        if let Some(cause) = self.needs_source() {
            install.reason += &format!("; it is not cached, because {cause}");
            plan.build.push(install);
        } else {
            self.add_cached(install, plan)?;
        }
        self.add_prisma(&calls, plan);
        Ok(())
    }

    fn add_cached(&self, install: BuildStep, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        let Project { manager, tree, .. } = self.project;
        plan.install.inputs = self.inputs()?;
        let hooked = self.own.iter().filter(|package| HOOKS.iter().any(|hook| package.script(hook).is_some()));
        let hooked: Vec<&String> = hooked.map(|package| &package.file).collect();
        if !hooked.is_empty() {
            plan.install.steps.push(BuildStep::run(
                launcher("build-hide-hooks.js", hooked),
                "the project's hooks run later, with its source",
            ));
        }
        plan.install.steps.push(install);
        if manager.store_variable().is_some() {
            plan.install.steps.push(BuildStep::run(format!(r#"rm -rf "{STORE}""#), "the downloads are installed"));
        }
        let programs: Vec<String> =
            self.linked_programs().filter(|file| tree.has(file)).map(|file| quote_path(&file)).collect();
        if !programs.is_empty() {
            plan.build.push(BuildStep::run(format!("chmod +x {}", programs.join(" ")), "local packages have programs"));
        }
        for (package, hook) in self.hooks() {
            let command = format!("{} run {hook}", manager.program());
            plan.build.push(BuildStep::run_in(&package.dir, command, format!("{} has this hook", package.file)));
        }
        Ok(())
    }

    /// The hooks that the manager would run, without those that only concern a developer's machine.
    fn hooks(&self) -> Vec<(&Package, &'static str)> {
        use ManagerKind::{Npm, Pnpm, YarnBerry, YarnClassic};

        let kind = self.project.manager.kind;
        if matches!(kind, Npm | Pnpm) && npmrc_enables(&self.project.tree, "ignore-scripts") {
            return Vec::new();
        }
        let local_only =
            pattern!(r"^(?:npx (?:-y )?)?(?:husky|lefthook|simple-git-hooks|only-allow|git config)\b[^&;|]*$");
        let runs = |(package, hook): &(&Package, &str)| match *hook {
            _ if package.script(hook).is_none_or(|script| local_only.is_match(script)) => false,
            "pnpm:devPreinstall" => kind == Pnpm,
            "prepublish" => package.dir == "." && matches!(kind, Npm | YarnClassic),
            "prepare" => kind != YarnBerry && (package.dir == "." || kind != YarnClassic),
            _ => true,
        };
        self.own.iter().flat_map(|package| HOOKS.map(|hook| (package, hook))).filter(runs).collect()
    }

    /// Why the manifests and settings are not enough to install.
    fn needs_source(&self) -> Option<String> {
        let Project { manager, tree, root, pnpm_workspace, .. } = self.project;
        let hooks = self.hooks();
        if let Some((package, hook)) = hooks.iter().find(|(_, hook)| EARLY_HOOKS.contains(hook)) {
            return Some(format!("{} has a `{hook}` script", package.file));
        }
        let code = self.own.iter().flat_map(|package| {
            ["binding.gyp", ".pnpmfile.cjs", ".pnpmfile.mjs", "package.json5"].map(|name| package.path(name))
        });
        if let Some(file) = code.into_iter().find(|file| tree.has(file)) {
            return Some(format!("the project has {file}"));
        }
        let has_hook = |package: Package| HOOKS.iter().any(|hook| package.script(hook).is_some());
        let is_injected = pnpm_workspace["injectWorkspacePackages"] == true
            || npmrc_enables(tree, "inject-workspace-packages")
            || self.own.iter().any(|package| package.manifest["dependenciesMeta"].to_string().contains("injected"));
        let overrides =
            [&root.manifest["overrides"], &root.manifest["resolutions"], &root.manifest["pnpm"], pnpm_workspace];
        let settings: String =
            [".npmrc", ".yarnrc", YARN_SETTINGS, "bunfig.toml"].iter().filter_map(|file| tree.read(file)).collect();
        let rewrites_lockfile = manager.lockfile.as_ref().is_some_and(|lockfile| lockfile.state != LockState::Current);
        let causes = [
            (self.preparation.is_some(), "a script precedes it"),
            (tree.is_dir(".yarn/cache"), "the project brings Yarn's cache"),
            (is_injected, "pnpm copies the workspace's packages"),
            (
                self.copied.iter().any(|path| path == "." || self.project.package_in(path).is_some_and(has_hook)),
                "a local package has hooks",
            ),
            (
                self.project.members.iter().any(|member| !member.manifest["workspaces"].is_null()),
                "workspaces are nested",
            ),
            (
                hooks.iter().any(|(package, _)| package.dir != ".")
                    && self.linked_programs().any(|file| !tree.has(&file)),
                "a hook may write a program",
            ),
            (
                overrides
                    .iter()
                    .any(|value| pattern!(r#""(?:file:|link:|portal:|\./[^"]*gz")"#).is_match(&value.to_string())),
                "an override is a local package",
            ),
            (
                pattern!(r"(?i)offline-mirror|cafile|yarn-path|cacheFolder|pnpmfile|script-shell|node-options")
                    .is_match(&settings),
                "its settings name files",
            ),
            (manager.kind == ManagerKind::YarnBerry && rewrites_lockfile, "Yarn updates the lockfile"),
        ];
        causes.into_iter().find(|(applies, _)| *applies).map(|(_, cause)| cause.to_owned())
    }

    /// A manager links only the programs that exist.
    fn linked_programs(&self) -> impl Iterator<Item = String> {
        self.own.iter().filter(|package| package.dir != ".").flat_map(Package::programs)
    }

    fn inputs(&self) -> Result<Vec<String>, PlanRefusal> {
        let Project { manager, tree, root, pnpm_workspace, .. } = self.project;
        let yarn = tree.yaml(YARN_SETTINGS)?;
        let mut named = Vec::from(SETTINGS);
        named.extend(manager.lockfile.as_ref().map(|lockfile| lockfile.file));
        named.extend(yarn["yarnPath"].as_str());
        named.extend(
            yarn["plugins"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|plugin| plugin["path"].as_str().or(plugin.as_str())),
        );
        for settings in [&root.manifest, &root.manifest["pnpm"], pnpm_workspace] {
            named.extend(pairs(&settings["patchedDependencies"]).map(|(_, file)| file));
        }
        let mut inputs: BTreeSet<String> = named.into_iter().filter_map(|path| resolve(".", path)).collect();
        for package in &self.own {
            inputs.extend([package.file.clone(), package.path(".npmrc")]);
            let ranges = package.dependencies().chain(pairs(&package.manifest["resolutions"]));
            for patch in ranges.filter_map(|(_, range)| pattern!(r"^patch:.*#(~/)?([^:]+)").captures(range)) {
                inputs.extend(resolve(if patch.get(1).is_some() { "." } else { &package.dir }, &patch[2]));
            }
        }
        inputs.extend(self.linked_programs().chain(self.copied.iter().cloned()));
        Ok(inputs.into_iter().filter(|path| tree.exists(path)).collect())
    }

    fn prisma_packages(&self) -> impl Iterator<Item = &Package> {
        let schemas = ["prisma/schema.prisma", "prisma/schema", "schema.prisma", "prisma.config.ts"];
        self.own.iter().filter(move |package| {
            let has_schema = package.manifest["prisma"]["schema"].is_string()
                || schemas.iter().any(|name| self.project.tree.exists(&package.path(name)));
            has_schema && self.project.uses("prisma")
        })
    }

    /// Prisma's own installation script generates the client, but the cached phase has no schema.
    fn add_prisma(&self, calls: &[ProgramCall], plan: &mut BuildPlan) {
        let at_runtime: Vec<_> =
            plan.commands().flat_map(|command| scripts::calls(self.project, ".", command)).collect();
        let count = |calls: &[ProgramCall]| {
            calls.iter().filter(|call| call.program == "prisma" && call.has("generate")).count()
        };
        for package in self.prisma_packages().filter(|_| count(calls) <= count(&at_runtime)) {
            let (generate, failure) = ("npx --no-install prisma generate", "the Prisma client was not generated");
            let command = match self.requires_prisma {
                true => shell::or_fail(generate, &format!("{failure}; --no-build deploys a committed one")),
                false => format!("{generate} || {}", shell::warn(failure)),
            };
            plan.build.push(BuildStep::run_in(&package.dir, command, "the project has a Prisma schema"));
        }
    }

    /// Removes the development dependencies other than those `kept`.
    pub fn add_pruning(&self, kept: &BTreeSet<String>, plan: &mut BuildPlan) {
        let has_others = self
            .own
            .iter()
            .any(|package| package.dependencies().any(|(name, _)| !package.needs(name) && !kept.contains(name)));
        // Such dependencies are in no manifest.
        let has_extensions =
            self.project.tree.read(YARN_SETTINGS).is_some_and(|text| text.contains("packageExtensions"));
        if self.scope == InstallScope::All && has_others && !has_extensions {
            let dirs = self.own.iter().map(|package| package.dir.as_str());
            let kept = kept.iter().flat_map(|name| ["--keep", name]);
            plan.build.push(BuildStep::run(
                launcher("build-prune.js", dirs.chain(kept)),
                "containers need no devDependencies",
            ));
        }
    }
}

/// Provides those of the `programs` that are package managers.
pub(super) fn add_managers(
    project: &Project,
    programs: &BTreeSet<&str>,
    plan: &mut BuildPlan,
) -> Result<(), PlanRefusal> {
    let Project { manager, tree, .. } = project;
    for (program, version) in [("npm", None), ("pnpm", Some("10")), ("yarn", Some("1"))]
        .into_iter()
        .filter(|(program, _)| programs.contains(program))
    {
        let (tool, reason) = match program == manager.program() {
            true => (manager.tool(), "it is the project's package manager"),
            false => (version.map(|version| RegistryTool::new(program, program, version)), "a script runs it"),
        };
        if let Some(tool) = tool {
            tool.add_to(plan, tree, reason);
            plan.path.push(tool.programs_dir());
        }
    }
    if programs.contains(manager.program()) {
        plan.build_env.extend(owned(manager.environment()));
        plan.build_env.extend(credential_variables(project).into_iter().map(|name| (name, String::new())));
        if npmrc_enables(tree, "engine-strict") {
            // An unmet version is a warning of the plan.
            plan.build_env.insert("npm_config_engine_strict".to_owned(), "false".to_owned());
        }
        if manager.kind == ManagerKind::YarnBerry
            && tree.yaml(YARN_SETTINGS)?["yarnPath"].as_str().is_some_and(|file| !tree.has(file))
        {
            plan.build_env.insert("YARN_IGNORE_PATH".to_owned(), "1".to_owned());
        }
    }
    let brings_bun = project.uses("bun") && manager.kind != ManagerKind::Bun;
    if (programs.contains("bun") || programs.contains("bunx"))
        && !brings_bun
        && plan.toolchains.iter().all(|need| need.tool != Tool::Bun)
    {
        let bun = node_version::bun(project, &mut plan.warnings)?;
        plan.toolchains.push(bun);
    }
    Ok(())
}

/// The variables that hold registry credentials. Yarn and pnpm reject their settings if one is unset, even if the project
/// uses it only to publish.
pub(super) fn credential_variables(project: &Project) -> Vec<String> {
    let settings = [".npmrc", YARN_SETTINGS].map(|file| project.tree.read(file).unwrap_or_default()).join("\n");
    let references = pattern!(r"(?i)(?:auth|password|username).*\$\{([a-z_][a-z0-9_]*)\}").captures_iter(&settings);
    references.map(|found| found[1].to_owned()).collect()
}

/// What tools keep in order to build faster next time.
pub(super) fn caches(project: &Project) -> Vec<String> {
    let mut caches = vec!["node_modules/.cache".to_owned()];
    caches.extend((project.manager.kind == ManagerKind::YarnBerry).then(|| ".yarn/cache".to_owned()));
    for package in project.packages() {
        caches.extend(CACHES.iter().filter(|(tool, _)| package.uses(tool)).map(|(_, cache)| package.path(cache)));
    }
    caches
}
