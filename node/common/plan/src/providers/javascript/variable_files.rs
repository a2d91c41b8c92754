//! Finds the files such as `.env` that an app's commands load, also through scripts and in other languages.

use super::{
    project::Project,
    scripts::{self, ProgramCall},
};
use crate::{BuildPlan, FileTree, paths::resolve, secret_files::has_variables};

const DEFAULT_FILE: &str = ".env";
const FRAMEWORK_FILES: [&str; 4] = [DEFAULT_FILE, ".env.local", ".env.production", ".env.production.local"];
/// The programs that load those files, and the beginning of the variables that they pass on.
const FRAMEWORKS: [(&str, &str); 3] = [("next", ""), ("react-scripts", "REACT_APP_"), ("vite", "VITE_")];

#[derive(Debug)]
pub struct LoadedVariables {
    /// It need not exist.
    pub file: String,
    pub program: String,
    /// Only the variables whose names begin with it have an effect.
    pub prefix: &'static str,
}

/// What the build command and the processes of `plan` load.
pub fn loaded_variables(tree: &FileTree, plan: &BuildPlan) -> Vec<LoadedVariables> {
    let Ok(project) = Project::read(tree) else { return Vec::new() };
    let commands = plan.commands().chain(plan.build_command.as_deref());
    let mut loaded = Vec::new();
    for call in commands.flat_map(|command| scripts::calls(&project, ".", command)) {
        let framework = FRAMEWORKS.iter().find(|(program, _)| *program == call.program);
        let (files, prefix) = match framework {
            Some((_, prefix)) => (FRAMEWORK_FILES.to_vec(), *prefix),
            None => (named_files(&call), ""),
        };
        let files = files.into_iter().filter_map(|file| resolve(&call.dir, file));
        loaded.extend(files.map(|file| LoadedVariables { file, program: call.program.clone(), prefix }));
    }
    loaded
}

fn named_files(call: &ProgramCall) -> Vec<&str> {
    let mut files = call.options(&["--env-file", "--env-file-if-exists"]);
    let has_default = match call.program.as_str() {
        "dotenv" | "dotenvx" | "env-cmd" | "." | "source" => {
            files.extend(call.arguments.iter().map(String::as_str).filter(|word| has_variables(word)));
            !matches!(call.program.as_str(), "." | "source")
        }
        "bun" => true,
        _ => call.options(&["-r", "--require", "--import"]).contains(&"dotenv/config"),
    };
    if has_default && files.is_empty() { vec![DEFAULT_FILE] } else { files }
}
