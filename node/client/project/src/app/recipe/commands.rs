//! Decides whether a command of the recipe matters, and whether the plan has its equivalent.

use serde_json::Value;
use whisp_plan::{
    BuildPlan, FileTree, StepOperation,
    paths::{file_name, join},
    recipe::{commands, invocation},
};

use super::{Comparison, is_among};

/// Programs that look after the image, its users and its tools, or only steer a script.
const HOUSEKEEPING: &str = "apt* apk dnf microdnf yum dpkg* update-* locale* ldconfig gpg *useradd adduser groupadd \
    addgroup usermod groupmod userdel deluser passwd chown chmod chgrp setcap umask ulimit rm rmdir find strip upx ls cd \
    pwd pushd popd export set unset shift exit return break continue local readonly declare read trap wait sleep kill true false \
    : . source id whoami getent which command type uname date stat grep awk tar unzip gzip dos2unix nc pg_isready wait-for* \
    pip pip3* pipx virtualenv corepack rustup xx-* pytest ruff flake8 eslint >* $*";
/// Programs that matter only if they write into the project.
const FILE_TOOLS: &str = "mkdir touch cp mv ln install sed echo printf cat";
/// Words before the name of what is really run.
const LAUNCHERS: &str =
    "npm npx yarn pnpm bun bunx node python python3* uv poetry pipenv pdm run run-script exec sh bash";
/// What the plan does in its own way, or a deployment does not need.
const ROUTINE_TASKS: &str = "install i ci clean-install add global sync lock export config set cache store prune fetch \
    rebuild update audit deploy focus workspaces requirements self env venv pip ensurepip compileall test test:* lint \
    lint:* typecheck";

/// The words of each command that the plan runs or warns of, and of the package scripts that those call.
pub(super) struct PlannedCommands {
    commands: Vec<Vec<String>>,
    scripts: Value,
}

impl PlannedCommands {
    pub fn of(tree: &FileTree, plan: &BuildPlan) -> Self {
        let steps = plan.install.steps.iter().chain(&plan.build).filter_map(|step| match &step.operation {
            StepOperation::Run { command, dir, .. } => Some(format!("{dir} {command}")),
            _ => None,
        });
        let prose = plan.reasons.iter().chain(&plan.warnings);
        let named = prose.flat_map(|text| text.split('`').skip(1).step_by(2));
        let mut texts: Vec<String> = steps.chain(plan.commands().chain(named).map(str::to_owned)).collect();
        let shell_scripts = texts.iter().flat_map(|text| text.split(' ')).filter(|word| word.ends_with(".sh"));
        let contents: Vec<String> = shell_scripts.filter_map(|file| tree.read(file)).collect();
        texts.extend(contents.iter().flat_map(|text| commands(text)));

        let package = tree.read("package.json").and_then(|text| serde_json::from_str::<Value>(&text).ok());
        let scripts = package.unwrap_or_default()["scripts"].clone();
        let mut commands: Vec<Vec<String>> = texts.iter().map(|text| words(text)).collect();
        let mut uncalled: Vec<(&String, &Value)> = scripts.as_object().into_iter().flatten().collect();
        while let Some(index) = uncalled.iter().position(|(name, _)| calls(&commands, name)) {
            commands.push(words(uncalled.swap_remove(index).1.as_str().unwrap_or_default()));
        }
        Self { commands, scripts }
    }

    /// Whether one command has all the words of `text`.
    pub fn mention(&self, text: &str) -> bool {
        let wanted = words(text);
        self.commands.iter().any(|command| wanted.iter().all(|word| command.contains(word)))
    }

    /// Whether the plan runs `command`, possibly through another launcher or with other options.
    pub fn include(&self, command: &str) -> bool {
        let has_task = |command: &str| self.mention(&task(command).join(" "));
        let script = task(command).first().and_then(|name| self.scripts[name].as_str());
        has_task(command) || script.is_some_and(|script| commands(script).iter().all(|it| has_task(it)))
    }
}

fn calls(commands: &[Vec<String>], script: &str) -> bool {
    let name = script.strip_prefix("pre").or(script.strip_prefix("post")).unwrap_or(script);
    script == "postinstall" || commands.iter().flatten().any(|word| word == name || word == script)
}

/// Paths are reduced to their last segment, because they differ in the image.
fn words(text: &str) -> Vec<String> {
    let words = text.split(|c: char| c.is_whitespace() || "'\";&|()=".contains(c));
    let names = words.map(|word| file_name(word.trim_end_matches('/')).trim_end_matches(".js"));
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The first words that say what `command` does, such as `manage.py compress`.
pub(super) fn task(command: &str) -> Vec<String> {
    let words = invocation(command).into_iter();
    let words = words.skip_while(|word| word.starts_with('-') || is_among(file_name(word), LAUNCHERS));
    let words = words.take_while(|word| !word.starts_with('-') && !word.contains(['>', '|']));
    words.take(3).collect()
}

/// Such as `.[postgres]`.
fn selects_extra(argument: &str) -> bool {
    let is_path_with_extra = argument.starts_with(['.', '/']) && argument.ends_with(']');
    is_path_with_extra || is_among(argument, "--extra --extra=* --extras* --all-extras")
}

impl Comparison<'_> {
    /// Whether the app may need `command`, and the plan lacks it.
    pub(super) fn lacks(&self, command: &str) -> bool {
        let words = invocation(command);
        let Some((path, arguments)) = words.split_first() else { return false };
        let has_argument = |list: &str| arguments.iter().any(|word| is_among(word, list));
        // A script that the project lacks installs a tool, or belongs to the base image.
        let script = task(command).into_iter().next().filter(|name| name.ends_with(".sh"));
        let is_foreign_script = script.is_some_and(|name| self.recipe.project_file(self.tree, &name).is_none());
        let matters = match file_name(path) {
            _ if is_foreign_script || has_argument("--version") => false,
            // The plan installs none of a Python project's optional dependencies.
            _ if has_argument("install sync") && arguments.iter().any(|word| selects_extra(word)) => {
                return !["pip install", "uv sync", "poetry install"].iter().any(|it| self.is_built_with(it));
            }
            program if is_among(program, HOUSEKEEPING) => false,
            program if is_among(program, FILE_TOOLS) => return self.lacks_file_change(program, arguments),
            "go" if has_argument("-tags* --tags*") && !has_argument("*netgo*") => {
                return !self.planned.mention("-tags");
            }
            "cargo" if has_argument("--features* --all-features") => return self.plan.build_command.is_none(),
            "go" => arguments.first().is_some_and(|task| is_among(task, "generate run tool")),
            "cargo" | "mvn" | "mvnw" => false,
            "curl" | "wget" => !has_argument("| *.sh *.deb *.gpg *.asc /usr/* *localhost*"),
            "git" => has_argument("clone submodule"),
            program if is_among(program, LAUNCHERS) => {
                let task = task(command);
                let is_routine = task.first().is_none_or(|name| is_among(name, ROUTINE_TASKS));
                !is_routine || has_argument("run") && has_argument("export deploy")
            }
            _ => true,
        };
        matters && !self.planned.include(command)
    }

    fn is_built_with(&self, text: &str) -> bool {
        self.plan.build_command.as_ref().is_some_and(|command| command.contains(text))
    }

    fn lacks_file_change(&self, program: &str, arguments: &[String]) -> bool {
        let operands = arguments.iter().filter(|word| !word.starts_with('-') && !word.contains('>'));
        let paths: Vec<&str> = operands.map(|word| self.recipe.relative(word)).collect();
        let is_inside =
            |path: &&str| !is_among(path, "/* ~* *$* .venv* .next* *node_modules* *cache* *.rs *.sh .npmrc");
        let exists = |path: &str| {
            let path = join(&self.recipe.location.context, path);
            path == "." || self.uploaded.iter().any(|file| std::path::Path::new(file).starts_with(&path))
        };
        let matters = match program {
            "mkdir" | "touch" => paths.iter().any(|path| is_inside(path) && !exists(path)),
            "cp" | "mv" | "ln" | "install" => {
                paths.last().is_some_and(is_inside)
                    && (exists(paths[0]) || self.recipe.project_file(self.tree, paths[0]).is_some())
            }
            "sed" => paths.last().is_some_and(|path| is_inside(path) && exists(path)),
            _ => arguments.iter().any(|word| is_among(word, "> >>")) && paths.last().is_some_and(is_inside),
        };
        matters && !self.planned.mention(&format!("{program} {}", paths.last().unwrap_or(&"")))
    }
}
