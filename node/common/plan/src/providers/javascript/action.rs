//! Node.js actions.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    COMPILED_EXTENSIONS, JavaScript, LANGUAGE,
    install::{self, Installation},
    manager::InstallScope,
    members, node_version,
    project::{Package, Project, pairs},
    scripts,
    steps::{self, TOOLS_DIR},
    typescript::CompiledEntry,
};
use crate::{
    BuildNeed, BuildPlan, BuildStep, FileTree, FunctionLayout, PlanRefusal, PlanSettings, model::DeclaredRuntime,
    paths::has_extension, provider::ActionProvider,
};

const TOP_FILES: [&str; 7] =
    ["package.json", "index.js", "index.mjs", "index.cjs", "index.ts", "index.mts", "index.cts"];

impl ActionProvider for JavaScript {
    fn family(&self) -> &'static str {
        LANGUAGE
    }

    fn source_file_name(&self) -> Option<&'static str> {
        Some("index.ts")
    }

    fn need(&self, tree: &FileTree, settings: &PlanSettings) -> BuildNeed {
        if settings.is_single_file {
            let is_typescript =
                tree.entries(".").iter().any(|file| has_extension(&file.to_lowercase(), COMPILED_EXTENSIONS));
            return if is_typescript { BuildNeed::Compilation } else { BuildNeed::Nothing };
        }
        let installs =
            FunctionLayout::read(tree).is_ok_and(|layout| layout.is_some_and(|it| it.installation.is_some()));
        let project = tree.subtree(&project_dir(tree));
        let manifest = Package::read(&project, ".").map(|package| package.manifest).unwrap_or_default();
        match compiled_entry(&project, &manifest, settings) {
            Some(_) => BuildNeed::Compilation,
            None if !installs && !lacks_packages(&project, &manifest) => BuildNeed::Nothing,
            // A node would not install it at the first start either, so the build's refusal must be final.
            None if fetches_member(&tree.subtree(&installation_dir(tree))) => BuildNeed::Compilation,
            None => BuildNeed::Dependencies,
        }
    }

    fn declared_runtime(&self, tree: &FileTree) -> Option<DeclaredRuntime> {
        node_version::declared(&Project::read(tree).ok()?)
    }

    fn plan(&self, tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
        let main = main(settings);
        if settings.is_single_file && !pattern!(r"^[\w$&&\D][\w$]*$").is_match(main) {
            refuse!("the main function of a single TypeScript file must be a plain name, not '{main}'");
        }
        let dir = project_dir(tree);
        let project = Project::read(&tree.subtree(&dir))?;
        let layout = FunctionLayout::read(tree)?.unwrap_or_default();
        let nested_dir = layout.installation.as_deref().filter(|dir| *dir != ".");
        let nested = nested_dir.map(|dir| Project::read(&tree.subtree(dir))).transpose()?;
        let installed = nested.as_ref().unwrap_or(&project);
        let mut plan = BuildPlan::action(LANGUAGE);
        node_version::add_node(installed, settings, &mut plan)?;
        let needs_all = settings.build.is_some() || !layout.development_packages.is_empty();
        let scope = if needs_all { InstallScope::All } else { InstallScope::Production };
        let mut installation = (!has_node_modules(&installed.tree)).then(|| Installation::new(installed, scope));
        let kept = BTreeSet::from_iter(layout.development_packages);
        if let Some(installation) = &installation {
            installation
                .add_to(&mut plan, &scripts::calls(installed, ".", settings.build.as_deref().unwrap_or_default()))?;
        }
        // The other steps run at the top.
        if let Some(nested_dir) = nested_dir {
            installation.take().inspect(|installation| installation.add_pruning(&kept, &mut plan));
            steps::move_into(nested_dir, &mut plan);
        }
        if let Some(command) = &settings.build {
            plan.path.push("node_modules/.bin".to_owned());
            plan.add_build_command(command, "a build command is given");
        }
        if let Some(entry) = compiled_entry(&project.tree, &project.root.manifest, settings) {
            entry.add_to(&project, &mut plan);
        }
        if let Some(installation) = &installation {
            installation.add_pruning(&kept, &mut plan);
        }
        if !plan.build.is_empty() || !plan.path.is_empty() {
            let unused = [install::caches(&project), vec![TOOLS_DIR.to_owned()]].concat();
            plan.build.push(steps::remove(unused, "only the build uses them"));
        }
        if !settings.is_single_file {
            let entry = main.split_once('.').map_or("index", |(module, _)| module);
            let command = steps::launcher("compile-cache.js", [entry]);
            plan.build.push(BuildStep::run(command, "the function starts sooner from a compile cache"));
        }
        steps::move_into(&dir, &mut plan);
        Ok(plan)
    }

    /// It installs as OpenWhisk's runtime does: with npm, which tolerates an outdated lockfile.
    fn missing_at_start(&self, tree: &FileTree, _settings: &PlanSettings) -> Option<BuildPlan> {
        let dir = installation_dir(tree);
        let tree = tree.subtree(&dir);
        let manifest = Package::read(&tree, ".").ok()?.manifest;
        if !lacks_packages(&tree, &manifest) || fetches_member(&tree) {
            return None;
        }
        // An invocation is waiting.
        let env = [("npm_config_loglevel", "error"), ("npm_config_fetch_timeout", "15000")];
        let mut plan = BuildPlan::action(LANGUAGE);
        plan.build.push(steps::run_with("npm install --omit=dev", &env, "package.json lists dependencies"));
        steps::move_into(&dir, &mut plan);
        Some(plan)
    }
}

/// The top, or its only directory if the archive was made from a folder instead of the folder's files.
fn project_dir(tree: &FileTree) -> String {
    // `src/index.ts` is the entry of the directory above.
    let is_project = |dir: &String| tree.subtree(dir).has_any(if dir == "src" { &TOP_FILES[..2] } else { &TOP_FILES });
    tree.only_directory().filter(|dir| !tree.has_any(&TOP_FILES) && is_project(dir)).unwrap_or_else(|| ".".to_owned())
}

fn installation_dir(tree: &FileTree) -> String {
    FunctionLayout::installation_in(tree).unwrap_or_else(|| project_dir(tree))
}

/// Whether `tree` is a workspace whose installation would take one of its members from a registry.
fn fetches_member(tree: &FileTree) -> bool {
    Project::read(tree).is_ok_and(|project| members::check_links(&project, true).is_err())
}

fn main(settings: &PlanSettings) -> &str {
    settings.main.as_deref().filter(|main| !main.is_empty()).unwrap_or("main")
}

/// The modules in which a launcher looks for `main`, best first.
pub(super) fn entry_modules<'a>(manifest: &'a Value, main: &'a str) -> Vec<&'a str> {
    match main.split_once('.') {
        Some((module, _)) => vec![module],
        None => manifest["main"].as_str().into_iter().chain(["index", "src/index"]).collect(),
    }
}

fn compiled_entry(tree: &FileTree, manifest: &Value, settings: &PlanSettings) -> Option<CompiledEntry> {
    let modules = entry_modules(manifest, main(settings));
    let mut parts = main(settings).split('.');
    let first = parts.next()?;
    if let Some(export) = parts.next() {
        return CompiledEntry::find(tree, &modules, export);
    }
    let mut entry = CompiledEntry::find(tree, &modules, first)?;
    entry.options =
        if settings.is_single_file && first != "default" { &["--set-main", "--unexported"] } else { &["--set-main"] };
    entry.shown_name = settings.source_file.clone().filter(|_| settings.is_single_file);
    Some(entry)
}

/// A symbolic link counts too.
fn has_node_modules(tree: &FileTree) -> bool {
    tree.entries(".").iter().any(|name| name == "node_modules")
}

/// Whether the project lists packages, and brings none.
fn lacks_packages(tree: &FileTree, manifest: &Value) -> bool {
    let lists = |field: &str| pairs(&manifest[field]).next().is_some();
    (lists("dependencies") || lists("optionalDependencies")) && !has_node_modules(tree)
}
