//! Rust: a node compiles one binary of a Cargo package or workspace.

use std::collections::BTreeMap;

use protocol::{
    app::{App, Form},
    toolchain::Tool,
};
use serde_json::Value;

use crate::{
    BuildPlan, BuildStep, DeclaredProcess, FileTree, IfUnmet, PlanRefusal, PlanSettings, StepOperation, ToolchainNeed,
    VersionRange,
    paths::{file_name, join, normalized, parent, resolve},
    provider::{Detection, Provider},
    shell,
    version::components,
    version_files::{self, DeclaredVersion},
};

const NAME: &str = "rust";
const MANIFEST: &str = "Cargo.toml";
const OUTPUT: &str = "target/release/";
const CACHED_TARGET: &str = "$WHISP_CACHE/cargo-target";
const PACKAGE_DEPTH: usize = 5;
/// The first release that supports each edition.
const EDITIONS: [(&str, &str); 2] = [("2021", "1.56"), ("2024", "1.85")];
/// Stands in for each of the project's crates while their dependencies compile.
const EMPTY_CRATE: &str = "//! Empty.\n#![allow(dead_code)]\nfn main() {}\n";

pub(crate) struct Rust;

struct Package {
    dir: String,
    manifest: Value,
    /// The source file of each binary, by name. Only the workspace's members have any.
    binaries: BTreeMap<String, String>,
}

impl Provider for Rust {
    fn name(&self) -> &'static str {
        NAME
    }

    fn project_files(&self) -> &'static [&'static str] {
        &[MANIFEST]
    }

    fn runs(&self, program: &str) -> bool {
        program == "cargo"
    }

    fn sought(&self) -> &'static [(Form, &'static str)] {
        &[(Form::Server, "a Cargo.toml with a binary")]
    }

    fn is_compiled(&self) -> bool {
        true
    }

    fn builds(&self, tree: &FileTree, command: &str) -> bool {
        tree.has(MANIFEST) && named_binaries(command).iter().any(|name| !tree.is_elf(&join(OUTPUT, name)))
    }

    fn is_fallback(&self, _: &FileTree) -> bool {
        true
    }

    fn find_entry(&self, tree: &FileTree, _: &PlanSettings, entry: &str) -> Detection {
        let is_binary = tree.has(MANIFEST) && pattern!(r"^[\w-]+$").is_match(entry);
        Ok(is_binary.then(|| BuildPlan::new(App::new(Form::Server), NAME, "a Rust binary is given")))
    }

    fn find(&self, tree: &FileTree, _: &PlanSettings) -> Detection {
        let has_binary = packages(tree)?.iter().any(|package| !package.binaries.is_empty());
        Ok(has_binary.then(|| BuildPlan::new(App::new(Form::Server), NAME, format!("{MANIFEST} has a binary"))))
    }

    fn complete(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        if settings.host_skips_build {
            refuse!("the host cannot build Rust; deploy an executable");
        }
        let packages = packages(tree)?;
        let binaries = if plan.form() == Some(Form::Server) { select(&packages, settings, plan)? } else { Vec::new() };
        let toolchain = toolchain(tree, settings, &packages, &mut plan.warnings)?;
        plan.toolchains.push(toolchain);
        plan.excluded.push("target".to_owned());
        let variables = [("CARGO_HOME", "$WHISP_CACHE/cargo"), ("CARGO_TARGET_DIR", CACHED_TARGET)];
        plan.build_env.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        match &settings.build {
            Some(command) => plan.add_build_command(command, "--build is given"),
            None => add_compilation(tree, &packages, &binaries, plan),
        }
        for name in binaries.iter().map(|(_, name)| shell::quote(name)) {
            let command = format!("install -D {CACHED_TARGET}/release/{name} {OUTPUT}{name}");
            plan.build.push(BuildStep::run(command, "the app needs nothing else of Cargo's output"));
        }
        Ok(())
    }

    fn sqlite_sign(&self, tree: &FileTree) -> Option<String> {
        let packages = packages(tree).ok()?;
        let mut dependencies = packages.iter().flat_map(Package::dependencies);
        let (name, _) = dependencies.find(|(name, it)| format!("{name}{}", it["features"]).contains("sqlite"))?;
        Some(format!("{MANIFEST} lists {name} for SQLite"))
    }
}

impl Package {
    fn name(&self) -> &str {
        self.manifest["package"]["name"].as_str().unwrap_or_default()
    }

    fn dependencies(&self) -> impl Iterator<Item = (&String, &Value)> {
        let tables = [&self.manifest["dependencies"], &self.manifest["workspace"]["dependencies"]];
        tables.into_iter().filter_map(Value::as_object).flatten()
    }

    /// Source: <https://doc.rust-lang.org/cargo/reference/cargo-targets.html#target-auto-discovery>.
    fn find_binaries(&mut self, tree: &FileTree) {
        let files = tree.subtree(&self.dir);
        self.binaries.insert(self.name().to_owned(), "src/main.rs".to_owned());
        for path in files.children("src/bin") {
            let file = if path.ends_with(".rs") { path.clone() } else { join(&path, "main.rs") };
            self.binaries.insert(file_name(&path).trim_end_matches(".rs").to_owned(), file);
        }
        for declared in self.manifest["bin"].as_array().into_iter().flatten() {
            if let Some((name, path)) = declared["name"].as_str().zip(declared["path"].as_str().map(normalized)) {
                self.binaries.retain(|_, file| *file != path);
                self.binaries.insert(name.to_owned(), path);
            }
        }
        self.binaries.retain(|name, file| !name.is_empty() && files.has(file));
    }

    /// The top files of its crates, without which Cargo rejects the manifest.
    fn crate_roots(&self, tree: &FileTree) -> Vec<String> {
        let library = self.manifest["lib"]["path"].as_str().unwrap_or("src/lib.rs");
        let script = self.manifest["package"]["build"].as_str().unwrap_or("build.rs");
        let mut roots = vec![library.to_owned(), script.to_owned()];
        roots.extend(self.binaries.values().cloned());
        for (section, dir) in [("bench", "benches"), ("test", "tests"), ("example", "examples")] {
            let names = self.manifest[section].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str());
            roots.extend(names.flat_map(|name| [format!("{dir}/{name}.rs"), format!("{dir}/{name}/main.rs")]));
        }
        roots.iter().filter_map(|root| resolve(&self.dir, root)).filter(|root| tree.has(root)).collect()
    }
}

/// The folder's manifests, with the top one first.
fn packages(tree: &FileTree) -> Result<Vec<Package>, PlanRefusal> {
    let Some(top) = tree.toml(MANIFEST)? else { return Ok(Vec::new()) };
    let is_listed = |key: &str, dir: &str| {
        let patterns = top["workspace"][key].as_array().into_iter().flatten().filter_map(Value::as_str);
        let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
        patterns.filter_map(|it| glob::Pattern::new(&normalized(it)).ok()).any(|it| it.matches_with(dir, options))
    };
    let mut packages = Vec::new();
    for file in tree.find(PACKAGE_DEPTH, &["target", "vendor"], |path| file_name(path) == MANIFEST) {
        let dir = parent(&file).to_owned();
        let is_member = dir == "." || is_listed("members", &dir) && !is_listed("exclude", &dir);
        let manifest = match tree.toml(&file) {
            Err(_) if !is_member => continue,
            manifest => manifest?.unwrap_or_default(),
        };
        let mut package = Package { dir, manifest, binaries: BTreeMap::new() };
        if is_member {
            package.find_binaries(tree);
        }
        packages.push(package);
    }
    Ok(packages)
}

fn named_binaries(command: &str) -> Vec<String> {
    pattern!(r"\btarget/release/([\w-]+)").captures_iter(command).map(|found| found[1].to_owned()).collect()
}

/// The binaries that the app runs, with their packages. It gives the app a command if it has none.
fn select<'a>(
    packages: &'a [Package],
    settings: &PlanSettings,
    plan: &mut BuildPlan,
) -> Result<Vec<(&'a Package, &'a str)>, PlanRefusal> {
    let command = plan.command().unwrap_or_default();
    if shell::programs(command).contains(&"cargo") {
        refuse!("containers have no `cargo`; start the app as {OUTPUT}NAME, or give no command");
    }
    let all = || packages.iter().flat_map(|package| package.binaries.keys().map(move |name| (package, name.as_str())));
    let names = all().map(|(_, name)| name).collect::<Vec<_>>().join(", ");
    if names.is_empty() {
        refuse!("the folder has no {MANIFEST} with a binary");
    }
    let mut selected = Vec::new();
    for wanted in settings.entry.iter().chain(&named_binaries(command)) {
        let found = all().find(|(_, name)| name == wanted);
        selected.push(found.ok_or_else(|| format!("the project has no binary `{wanted}`, only {names}"))?);
    }
    if selected.is_empty() {
        let rank = |(package, name): &(&Package, &str)| {
            let is_default = package.manifest["package"]["default-run"] == *name;
            (package.dir == ".", is_default, package.binaries[*name] == "src/main.rs")
        };
        let best = all().map(|binary| rank(&binary)).max();
        selected.extend(all().filter(|binary| Some(rank(binary)) == best));
        if selected.len() > 1 {
            refuse!("the project has the binaries {names}; choose one with --entry");
        }
    }
    let (package, name) = selected[0];
    let mut paths = package.dependencies().filter_map(|(_, dependency)| dependency["path"].as_str());
    if let Some(path) = paths.find(|path| resolve(&package.dir, path).is_none()) {
        refuse!("the dependency `{path}` is outside the folder; deploy the whole workspace with --entry {name}");
    }
    let port = if package.dependencies().any(|(name, _)| name == "rocket") { "ROCKET_PORT=$PORT " } else { "" };
    plan.app_mut().command.get_or_insert_with(|| format!("{port}{OUTPUT}{}", shell::quote(name)));
    for DeclaredProcess { name: process, command } in &plan.processes {
        for wanted in named_binaries(command) {
            match all().find(|(_, name)| *name == wanted) {
                Some(_) if selected.iter().any(|(_, name)| *name == wanted) => {}
                Some(binary) => selected.push(binary),
                None => plan
                    .warnings
                    .push(format!("the `{process}` process runs `{wanted}`, but the project has only {names}")),
            }
        }
    }
    Ok(selected)
}

fn toolchain(
    tree: &FileTree,
    settings: &PlanSettings,
    packages: &[Package],
    warnings: &mut Vec<String>,
) -> Result<ToolchainNeed, PlanRefusal> {
    let mut declared = version_files::single(tree, "rust-toolchain").filter(|line| !line.text.starts_with('['));
    for file in ["rust-toolchain", "rust-toolchain.toml"] {
        if declared.is_none() {
            let document = tree.toml(file)?.unwrap_or_default();
            declared =
                document["toolchain"]["channel"].as_str().map(|it| DeclaredVersion { text: it.to_owned(), file });
        }
    }
    let declared = declared.or_else(|| version_files::declared(tree, Tool::Rust));
    let pinned = version_files::pinned(settings, declared, VersionRange::prefix, warnings)?;
    let if_unmet = IfUnmet::of_compiler(pinned.as_ref());
    let tables = packages.iter().flat_map(|it| [&it.manifest["package"], &it.manifest["workspace"]["package"]]);
    let minimums = tables.filter_map(|table| {
        let edition = EDITIONS.into_iter().find(|(edition, _)| table["edition"] == *edition);
        table["rust-version"].as_str().or(edition.map(|(_, release)| release))
    });
    let least = minimums.max_by_key(|version| components(version));
    let least = least.and_then(|least| Some((VersionRange::at_least(least)?, format!("{MANIFEST} needs {least}"))));
    let (range, reason) = pinned.or(least).unwrap_or((VersionRange::Any, "it compiles the program".to_owned()));
    Ok(ToolchainNeed { tool: Tool::Rust, range, at_runtime: false, if_unmet, reason })
}

/// Cargo cannot build only the dependencies, so the installation builds the project with empty crates.
fn add_compilation(tree: &FileTree, packages: &[Package], binaries: &[(&Package, &str)], plan: &mut BuildPlan) {
    let mut command = "cargo build --release".to_owned();
    for (package, name) in binaries {
        if packages.len() > 1 {
            command += &format!(" -p {}", shell::quote(package.name()));
        }
        command += &format!(" --bin {}", shell::quote(name));
    }
    // Patched and vendored dependencies need the project's own files.
    if !tree.is_dir("vendor") && packages.iter().all(|package| package.manifest["patch"].is_null()) {
        let roots: Vec<String> = packages.iter().flat_map(|package| package.crate_roots(tree)).collect();
        let words: Vec<String> = roots.iter().map(|root| shell::quote_path(root)).collect();
        let install = &mut plan.install;
        install.inputs.extend(packages.iter().map(|package| join(&package.dir, MANIFEST)));
        install.inputs.extend(["Cargo.lock", ".cargo"].into_iter().filter(|it| tree.exists(it)).map(str::to_owned));
        for path in roots.iter().cloned() {
            let write = StepOperation::Write { path, text: EMPTY_CRATE.to_owned(), executable: false };
            install.steps.push(BuildStep::new(write, "Cargo needs the file"));
        }
        install.steps.push(BuildStep::run(&command, "it compiles the dependencies"));
        install.steps.push(BuildStep::new(StepOperation::Remove { paths: roots }, "the source replaces them"));
        plan.build.push(BuildStep::run(format!("touch {}", words.join(" ")), "Cargo compiles only newer files again"));
    }
    plan.build.push(BuildStep::run(command, "the app runs that binary"));
}
