//! Evaluates a Dockerfile's stages, as far as that is possible without their base images.
//!
//! Source: moby/buildkit `frontend/dockerfile/docs/reference.md`.

use std::collections::{BTreeMap, BTreeSet};

use parse_dockerfile::{Command, Flag, Instruction, JsonOrStringArray, RunInstruction, Source, UnescapedString};
use regex::{Captures, Regex};

use super::{CopiedPath, Location, Recipe, RunStep, script};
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
    let lossy = || Some(String::from_utf8_lossy(&tree.head(file, MAX_BYTES as u64 + 1)?).into_owned());
    let Some(text) = tree.read(file).or_else(lossy) else { refuse!("{file} is not readable") };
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
    let parsed = parse_dockerfile::parse(text).map_err(|error| error.to_string())?;
    if parsed.stages().len() > MAX_STAGES {
        return Err(format!("it has more than {MAX_STAGES} stages"));
    }
    let mut global = Configuration::default();
    for argument in parsed.global_args() {
        global.declare(&argument.arguments.value, &Variables::new());
    }
    let mut stages: Vec<Stage> = Vec::new();
    for source in parsed.stages() {
        let base = find(&stages, &global.expand(&source.from.image.value));
        let mut stage = Stage {
            name: source.from.as_.as_ref().map(|(_, name)| name.value.to_lowercase()),
            base,
            configuration: base.map(|index| stages[index].configuration.clone()).unwrap_or_default(),
            ..Stage::default()
        };
        source.instructions.iter().for_each(|instruction| stage.apply(instruction, &global.arguments));
        stages.push(stage);
    }
    Ok(stages)
}

/// A stage by its name or number.
fn find(stages: &[Stage], name: &str) -> Option<usize> {
    let by_name = stages.iter().position(|stage| stage.name == Some(name.to_lowercase()));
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
    fn apply(&mut self, instruction: &Instruction<'_>, global: &Variables) {
        let image = &mut self.configuration;
        match instruction {
            Instruction::Arg(it) => image.declare(&it.arguments.value, global),
            Instruction::Env(it) => image.set(&it.arguments.value),
            Instruction::Workdir(it) => image.workdir = image.path(&it.arguments.value),
            Instruction::Expose(_) => image.exposes_port = true,
            Instruction::Volume(it) => {
                let paths = match &it.arguments {
                    JsonOrStringArray::Json(paths) => &paths.value,
                    JsonOrStringArray::String(paths) => paths,
                };
                let paths: Vec<String> = paths.iter().map(|path| image.path(&path.value)).collect();
                image.volumes.extend(paths);
            }
            Instruction::Cmd(it) => {
                image.command = command_text(&it.arguments);
                self.has_own_command = true;
            }
            Instruction::Entrypoint(it) => {
                image.entrypoint = command_text(&it.arguments);
                image.ignores_command = matches!(it.arguments, Command::Shell(_));
                if !self.has_own_command {
                    image.command.clear();
                }
            }
            Instruction::Run(it) => self.run(it),
            Instruction::Copy(it) => self.copy(&it.options, &it.src, &it.dest),
            Instruction::Add(it) => self.copy(&it.options, &it.src, &it.dest),
            _ => {}
        }
    }

    fn run(&mut self, run: &RunInstruction<'_>) {
        let mounts = run.options.iter().filter_map(|flag| flag.value.as_ref()).flat_map(|it| it.value.split(','));
        self.inputs.extend(mounts.filter_map(|option| option.strip_prefix("from=")).map(str::to_owned));
        let line = command_text(&run.arguments);
        let is_script = line.split_whitespace().all(|it| it.starts_with(['<', '-']) || script::is_shell(it));
        let text = run.here_docs.first().filter(|_| is_script).map_or(line, |document| document.value.to_string());
        self.steps.push(script::commands(&self.configuration.expand(&text)));
    }

    fn copy(&mut self, options: &[Flag<'_>], sources: &[Source<'_>], destination: &UnescapedString<'_>) {
        let image = &self.configuration;
        let inputs = options.iter().filter(|flag| flag.name.value == "from").filter_map(|flag| flag.value.as_ref());
        self.inputs.extend(inputs.map(|name| image.expand(&name.value)));
        let destination = image.path(&destination.value);
        for source in sources {
            if let Source::Path(path) = source {
                self.copies.push(CopiedPath { source: image.expand(&path.value), destination: destination.clone() });
            }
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

fn command_text(command: &Command<'_>) -> String {
    match command {
        Command::Exec(words) => words.value.iter().map(|word| shell::quote(&word.value)).collect::<Vec<_>>().join(" "),
        // The parser leaves the line continuations, and the comments between them.
        Command::Shell(text) => {
            pattern!(r"[\\`][ \t]*\n(?:[ \t]*(?:#.*)?\n)*").replace_all(text.value, "").into_owned()
        }
        _ => String::new(),
    }
}
