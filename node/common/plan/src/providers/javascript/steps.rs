//! The steps and commands that several parts of the provider write.

use crate::{
    BuildPlan, BuildStep, FileTree, StepOperation,
    paths::join,
    shell::{quote, quote_path},
};

/// Has a subdirectory for each [`RegistryTool`].
pub(super) const TOOLS_DIR: &str = ".whisp-tools";

/// A package that the plan needs and the project does not list.
#[derive(Clone)]
pub(super) struct RegistryTool {
    pub dir: String,
    package: &'static str,
    version: String,
}

impl RegistryTool {
    pub fn new(name: &str, package: &'static str, version: &str) -> Self {
        Self { dir: join(TOOLS_DIR, name), package, version: version.to_owned() }
    }

    pub fn package_dir(&self) -> String {
        format!("{}/node_modules/{}", self.dir, self.package)
    }

    pub fn programs_dir(&self) -> String {
        format!("{}/node_modules/.bin", self.dir)
    }

    pub fn install_command(&self, tree: &FileTree) -> String {
        let package = quote(&format!("{}@{}", self.package, self.version));
        // With `--prefix`, npm does not look for the project's settings.
        let settings = if tree.has(".npmrc") {
            r#" --userconfig .npmrc --globalconfig "$HOME/.npmrc" --include=optional"#
        } else {
            ""
        };
        // The user can do nothing about warnings that concern a package of Whisp's choice.
        format!("npm install {package} --prefix {} --no-save --legacy-peer-deps --loglevel=error{settings}", self.dir)
    }

    /// Installs the tool in the cached phase.
    pub fn add_to(&self, plan: &mut BuildPlan, tree: &FileTree, reason: &str) {
        if tree.has(".npmrc") && !plan.install.inputs.iter().any(|input| input == ".npmrc") {
            plan.install.inputs.push(".npmrc".to_owned());
        }
        plan.install.steps.push(BuildStep::run(self.install_command(tree), reason));
    }
}

/// The command that runs one of the launchers.
pub(super) fn launcher(script: &str, arguments: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let arguments: String = arguments.into_iter().map(|word| format!(" {}", quote(word.as_ref()))).collect();
    format!(r#"node "$WHISP_LAUNCHERS/{script}"{arguments}"#)
}

pub(super) fn in_directory(dir: &str, command: &str) -> String {
    if dir == "." { command.to_owned() } else { format!("cd {} && {command}", quote_path(dir)) }
}

pub(super) fn remove(paths: Vec<String>, reason: &str) -> BuildStep {
    BuildStep::new(StepOperation::Remove { paths }, reason)
}

pub(super) fn run_with(command: impl Into<String>, env: &[(&str, &str)], reason: &str) -> BuildStep {
    BuildStep::new(
        StepOperation::Run { command: command.into(), dir: ".".to_owned(), env: owned(env).collect() },
        reason,
    )
}

pub(super) fn owned<'a>(variables: &'a [(&str, &str)]) -> impl Iterator<Item = (String, String)> + 'a {
    variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
}

/// Turns the plan of the subtree `top` into one of the whole tree.
pub(super) fn move_into(top: &str, plan: &mut BuildPlan) {
    let mut moved: Vec<&mut String> = plan.install.inputs.iter_mut().chain(&mut plan.path).collect();
    for step in plan.install.steps.iter_mut().chain(&mut plan.build) {
        match &mut step.operation {
            StepOperation::Run { dir: path, .. }
            | StepOperation::Write { path, .. }
            | StepOperation::Expect { path, .. } => moved.push(path),
            StepOperation::Remove { paths } | StepOperation::KeepOnly { paths } => moved.extend(paths),
        }
    }
    for path in moved {
        *path = join(top, path);
    }
}
