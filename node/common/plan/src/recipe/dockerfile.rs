//! Evaluates a Dockerfile's stages, as far as that is possible without their base images.
//!
//! Source: moby/buildkit `frontend/dockerfile/docs/reference.md`.

use std::collections::{BTreeMap, BTreeSet};

use regex::{Captures, Regex};

use super::{
    CopiedPath, Location, Recipe, RunStep,
    instructions::{self, Instruction},
    script,
};
use crate::{FileTree, PlanRefusal, paths::resolve, shell};

const MAX_BYTES: usize = 64 << 10;
const MAX_STAGES: usize = 100;
/// A longer value is not substituted, so that variables cannot multiply each other's size.
const MAX_VALUE_BYTES: usize = 256;

type Variables = BTreeMap<String, String>;

/// What a stage passes on to those that are based on it.
#[derive(Clone, Default)]
struct Configuration {
    arguments: Variables,
    variables: Variables,
    workdir: String,
    entrypoint: String,
    /// Whether the entry point has the shell form, which takes no `CMD`.
    ignores_command: bool,
    command: String,
    exposes_port: bool,
    volumes: Vec<String>,
}

#[derive(Default)]
struct Stage {
    name: Option<String>,
    base: Option<usize>,
    /// The stages and images that it copies or mounts.
    inputs: Vec<String>,
    configuration: Configuration,
    has_own_command: bool,
    steps: Vec<Vec<String>>,
    copies: Vec<CopiedPath>,
}

pub(super) fn read(tree: &FileTree, location: Location) -> Result<Recipe, PlanRefusal> {
    let file = &location.file;
    // A comment in a legacy encoding does not disturb Docker.
    let Some(text) = tree.read(file) else {
        refuse!("{file} is not text, or exceeds the limit of {} KB", MAX_BYTES >> 10)
    };
    if text.len() > MAX_BYTES {
        refuse!("{file} exceeds the limit of {} KB", MAX_BYTES >> 10);
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let stages = evaluate(&text).map_err(|cause| format!("{file} is not valid: {cause}"))?;
    let target = location.target.as_deref().and_then(|name| find(&stages, name)).unwrap_or(stages.len() - 1);
    let lineage: BTreeSet<usize> = std::iter::successors(Some(target), |index| stages[*index].base).collect();

    let Configuration { variables, workdir, entrypoint, ignores_command, command, exposes_port, volumes, .. } =
        stages[target].configuration.clone();
    let command = if ignores_command { entrypoint } else { format!("{entrypoint} {command}") };
    let expanded = reference().captures_iter(&text).map(|found| name_of(&found).to_owned()).collect();
    let mut recipe =
        Recipe { location, variables, expanded, workdir, command, exposes_port, volumes, ..Recipe::default() };
    for index in needed(&stages, target) {
        let (stage, is_in_image) = (&stages[index], lineage.contains(&index));
        recipe.steps.extend(stage.steps.iter().map(|commands| RunStep { commands: commands.clone(), is_in_image }));
        recipe.copies.extend(stage.copies.clone());
        recipe.build_variables.extend(stage.configuration.arguments.clone());
        recipe.build_variables.extend(stage.configuration.variables.clone());
    }
    recipe.build_variables.retain(|name, _| !recipe.variables.contains_key(name));
    Ok(recipe)
}

/// At least one stage.
fn evaluate(text: &str) -> Result<Vec<Stage>, String> {
    let (mut global, mut stages) = (Configuration::default(), Vec::<Stage>::new());
    for instruction in instructions::split(text)? {
        match (instruction.keyword.as_str(), stages.last_mut()) {
            ("FROM", _) => stages.push(Stage::begin(&instruction, &stages, &global)),
            (_, Some(stage)) => stage.apply(&instruction, &global.arguments),
            ("ARG", None) => global.declare(&instruction.arguments, &Variables::new()),
            (_, None) => {}
        }
        if stages.len() > MAX_STAGES {
            return Err(format!("it has more than {MAX_STAGES} stages"));
        }
    }
    if stages.is_empty() { Err("it has no FROM instruction".to_owned()) } else { Ok(stages) }
}

/// A stage by its name or number. A repeated name stands for the latest stage.
fn find(stages: &[Stage], name: &str) -> Option<usize> {
    let by_name = stages.iter().rposition(|stage| stage.name == Some(name.to_lowercase()));
    by_name.or_else(|| name.parse().ok().filter(|index| *index < stages.len()))
}

/// The stages that a build of `target` runs.
fn needed(stages: &[Stage], target: usize) -> BTreeSet<usize> {
    let (mut needed, mut pending) = (BTreeSet::new(), vec![target]);
    while let Some(index) = pending.pop() {
        if needed.insert(index) {
            pending.extend(stages[index].base);
            pending.extend(stages[index].inputs.iter().filter_map(|name| find(stages, name)));
        }
    }
    needed
}

impl Stage {
    /// Applies `FROM IMAGE [AS NAME]`.
    fn begin(from: &Instruction, earlier: &[Stage], global: &Configuration) -> Self {
        let words = from.words();
        let base = words.first().and_then(|image| find(earlier, &global.expand(image)));
        let configuration = base.map(|index| earlier[index].configuration.clone()).unwrap_or_default();
        Self { name: words.get(2).map(|name| name.to_lowercase()), base, configuration, ..Self::default() }
    }

    /// Skips the instructions that say nothing about running the app, and those that it does not know.
    fn apply(&mut self, instruction: &Instruction, global: &Variables) {
        let (image, arguments) = (&mut self.configuration, &instruction.arguments);
        match instruction.keyword.as_str() {
            "ARG" => image.declare(arguments, global),
            "ENV" => image.set(arguments),
            "WORKDIR" => image.workdir = image.path(arguments),
            "EXPOSE" => image.exposes_port = true,
            "VOLUME" => {
                let paths: Vec<String> = instruction.words().iter().map(|path| image.path(path)).collect();
                image.volumes.extend(paths);
            }
            "CMD" => {
                image.command = command_text(instruction);
                self.has_own_command = true;
            }
            "ENTRYPOINT" => {
                // `[""]` clears the entry point, like `[]`.
                let is_cleared = instruction.array().is_some_and(|words| words == [""]);
                image.entrypoint = if is_cleared { String::new() } else { command_text(instruction) };
                image.ignores_command = instruction.array().is_none() && !arguments.is_empty();
                if !self.has_own_command {
                    image.command.clear();
                }
            }
            "RUN" => self.run(instruction),
            "COPY" | "ADD" => self.copy(instruction),
            _ => {}
        }
    }

    fn run(&mut self, run: &Instruction) {
        let options = run.flags.iter().filter_map(|flag| flag.strip_prefix("mount=")).flat_map(|it| it.split(','));
        self.inputs.extend(options.filter_map(|option| option.strip_prefix("from=")).map(str::to_owned));
        let line = command_text(run);
        let is_script = line.split_whitespace().all(|it| it.starts_with(['<', '-']) || script::is_shell(it));
        let text = run.here_documents.first().filter(|_| is_script).unwrap_or(&line);
        self.steps.push(script::commands(&self.configuration.expand(text)));
    }

    fn copy(&mut self, copy: &Instruction) {
        let image = &self.configuration;
        let inputs = copy.flags.iter().filter_map(|flag| flag.strip_prefix("from="));
        self.inputs.extend(inputs.map(|name| image.expand(name)));
        let words = copy.words();
        let Some((destination, sources)) = words.split_last() else { return };
        let destination = image.path(destination);
        for source in sources.iter().filter(|source| !source.starts_with("<<")) {
            self.copies.push(CopiedPath { source: image.expand(source), destination: destination.clone() });
        }
    }
}

impl Configuration {
    /// Applies `ARG`.
    fn declare(&mut self, text: &str, global: &Variables) {
        for word in shell::words(text) {
            let (name, value) = match word.split_once('=') {
                Some((name, value)) => (name, self.expand(value)),
                None => (word.as_str(), global.get(&word).cloned().unwrap_or_default()),
            };
            self.arguments.insert(name.to_owned(), value);
        }
    }

    /// Applies `ENV NAME=VALUE...` or `ENV NAME VALUE`.
    fn set(&mut self, text: &str) {
        let assignments = match shell::words(text).as_slice() {
            [name, value @ ..] if !name.contains('=') => vec![format!("{name}={}", value.join(" "))],
            assignments => assignments.to_vec(),
        };
        let pairs = assignments.iter().filter_map(|assignment| assignment.split_once('='));
        let variables: Variables = pairs.map(|(name, value)| (name.to_owned(), self.expand(value))).collect();
        self.variables.extend(variables);
    }

    /// A variable that the Dockerfile does not declare stays as it is written. So does a secret, since notes quote steps.
    fn expand(&self, text: &str) -> String {
        let substitute = |found: &Captures<'_>| {
            if pattern!("SECRET|PASSWORD|TOKEN|KEY").is_match(name_of(found)) {
                return found[0].to_owned();
            }
            let value = self.variables.get(name_of(found)).or_else(|| self.arguments.get(name_of(found)));
            let value = value.map(String::as_str).filter(|value| value.len() <= MAX_VALUE_BYTES);
            let default = found.get(3).map(|default| default.as_str());
            value.filter(|value| !value.is_empty()).or(default).or(value).unwrap_or(&found[0]).to_owned()
        };
        shortened(&reference().replace_all(text, substitute), text.len() + MAX_VALUE_BYTES * 4)
    }

    fn path(&self, text: &str) -> String {
        let path = self.expand(text.trim_matches(['"', '\'', '[', ']', ',']));
        shortened(&absolute(&self.workdir, &path), MAX_VALUE_BYTES)
    }
}

fn shortened(text: &str, limit: usize) -> String {
    text.chars().take(limit).collect()
}

/// Matches `$NAME`, `${NAME}` and `${NAME:-DEFAULT}`.
fn reference() -> &'static Regex {
    pattern!(r"\$(?:(\w+)|\{(\w+)(?::?-([^}]*))?\})")
}

fn name_of<'a>(reference: &Captures<'a>) -> &'a str {
    reference.get(1).or(reference.get(2)).map_or("", |name| name.as_str())
}

pub(super) fn absolute(workdir: &str, path: &str) -> String {
    let resolved = resolve(if path.starts_with('/') { "." } else { workdir }, path.trim_start_matches('/'));
    format!("/{}", resolved.filter(|path| path != ".").unwrap_or_default())
}

fn command_text(instruction: &Instruction) -> String {
    let quoted = |words: Vec<String>| words.iter().map(|word| shell::quote(word)).collect::<Vec<_>>().join(" ");
    instruction.array().map_or_else(|| instruction.arguments.clone(), quoted)
}
