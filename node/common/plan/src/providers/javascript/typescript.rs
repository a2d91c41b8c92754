//! Plans the compilation of an entry in TypeScript or JSX with esbuild.

use super::{
    COMPILED_EXTENSIONS, PLAIN_EXTENSIONS,
    project::{Package, Project},
    source::{candidates, stem},
    steps::{RegistryTool, launcher},
};
use crate::{BuildPlan, BuildStep, FileTree, FunctionLayout, paths::has_extension, shell::quote_path};

const ESBUILD_VERSION: &str = "0.28.2";

/// The file that a launcher loads, if it must be compiled first.
pub(super) struct CompiledEntry {
    file: String,
    /// The export that is called.
    export: String,
    /// The JavaScript files that are loaded instead, if the project's own build writes one.
    preferred: Vec<String>,
    /// Further options of `build-typescript.js`.
    pub options: &'static [&'static str],
    /// The file's name in errors and stack traces, if it was uploaded without one.
    pub shown_name: Option<String>,
}

impl CompiledEntry {
    /// Looks at the first of the `modules` that exists.
    pub fn find(tree: &FileTree, modules: &[&str], export: &str) -> Option<Self> {
        let mut preferred: Vec<String> = modules.iter().flat_map(|module| candidates(module)).collect();
        preferred.truncate(preferred.iter().position(|file| tree.has(file))? + 1);
        let file = preferred.pop().filter(|file| has_extension(file, COMPILED_EXTENSIONS))?;
        preferred.retain(|file| has_extension(file, PLAIN_EXTENSIONS) && !file.contains("js/index."));
        Some(Self { file, export: export.to_owned(), preferred, options: &[], shown_name: None })
    }

    /// Appends the compilation, which follows the project's own steps.
    pub fn add_to(&self, project: &Project, plan: &mut BuildPlan) {
        let layout = FunctionLayout::read(&project.tree).ok().flatten();
        let file = layout.as_ref().map_or(&self.file, |layout| &layout.entry);
        let reason = format!("Node.js cannot load {file}");
        let esbuild = esbuild();
        let esbuild_dir = esbuild.package_dir();
        let install = esbuild.install_command(&project.tree);
        let is_module = layout.as_ref().map_or_else(|| is_module(&project.root, file), |layout| layout.is_module);
        let format = if is_module { "esm" } else { "cjs,esm" };
        let mut arguments =
            vec![file.as_str(), "--export", &self.export, "--formats", format, "--esbuild", &esbuild_dir];
        if let Some(layout) = &layout {
            arguments.extend(["--loader", stem(&self.file)]);
            match &layout.folder {
                Some(folder) => arguments.extend(["--directory", folder]),
                None if is_declarable(&self.export) => arguments.push("--unexported"),
                None => {}
            }
        }
        arguments.extend(self.options);
        arguments.extend(self.shown_name.iter().flat_map(|name| ["--shown-as", name.as_str()]));
        let may_be_built = !plan.build.is_empty() && !self.preferred.is_empty();
        if may_be_built {
            arguments.extend(self.preferred.iter().flat_map(|file| ["--unless", file]));
        }
        // An upload with a layout gets no `devDependencies` that it does not import.
        if may_be_built
            || layout.is_none() && project.root.uses("esbuild")
            || project.tree.is_dir("node_modules/esbuild")
        {
            arguments.extend(["--install", &install]);
        } else {
            esbuild.add_to(plan, &project.tree, &reason);
        }
        plan.build.push(BuildStep::run(launcher("build-typescript.js", arguments), reason));
    }
}

/// Whether a file can declare a function of this name without exporting it.
pub(super) fn is_declarable(name: &str) -> bool {
    pattern!(r"^[\w$&&\D][\w$]*$").is_match(name) && !matches!(name, "default" | "delete")
}

pub(super) fn esbuild() -> RegistryTool {
    RegistryTool::new("esbuild", "esbuild", ESBUILD_VERSION)
}

/// The file that [`server_command`] writes.
pub(super) fn server_output(package: &Package, file: &str) -> String {
    format!("{}.compiled.{}", stem(file), if is_module(package, file) { "mjs" } else { "cjs" })
}

/// The command that compiles a server. It needs no other step, so that a host without builds can run it too.
pub(super) fn server_command(package: &Package, file: &str) -> String {
    let program = if package.uses("esbuild") { "esbuild".to_owned() } else { format!("esbuild@{ESBUILD_VERSION}") };
    let format = if is_module(package, file) { "esm" } else { "cjs" };
    let options = format!("--bundle --platform=node --packages=external --sourcemap --format={format}");
    format!(
        "npx --yes {program} {} {options} --outfile={}",
        quote_path(file),
        quote_path(&server_output(package, file))
    )
}

fn is_module(package: &Package, file: &str) -> bool {
    file.ends_with(".mts") || package.manifest["type"] == "module" && !file.ends_with(".cts")
}
