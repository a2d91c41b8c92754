//! Lets the Dockerfile's command decide what detection would have to guess or ask.
//!
//! The command is written for the image's paths, so only the server's program and portable arguments are taken. Flags,
//! a Procfile and a `start` script come first.

use protocol::app::Form;

use super::{Recipe, script};
use crate::{
    BuildPlan, FileTree, PlanRefusal, PlanSettings, RefusalKind,
    paths::{file_name, normalized},
    procfile, providers, shell,
};

type Outcome = Result<BuildPlan, PlanRefusal>;
type Planner = fn(&FileTree, &PlanSettings) -> Outcome;

/// The last command that the image runs.
struct Server<'a> {
    tree: &'a FileTree,
    settings: &'a PlanSettings,
    planner: Planner,
    recipe: &'a Recipe,
    program: String,
    arguments: Vec<String>,
}

/// The outcome of `planner`, corrected by the project's Dockerfile.
pub(crate) fn settle(tree: &FileTree, settings: &PlanSettings, planner: Planner) -> Outcome {
    let detected = planner(tree, settings);
    let is_given = settings.implied_form().is_some() || settings.entry.is_some();
    let Some(recipe) = Recipe::of(tree).ok().flatten().filter(|_| !is_given) else { return detected };
    let server =
        Server::of(tree, settings, planner, &recipe).filter(|_| matches!(procfile::web_command(tree), Ok(None)));
    match detected {
        Ok(plan) => Ok(server.and_then(|server| server.correct(&plan)).unwrap_or(plan)),
        Err(refusal) => match server.and_then(|server| server.answer()) {
            Some(plan) => Ok(plan),
            None if offers_dockerfile(&refusal) || *settings != PlanSettings::default() => Err(refusal),
            None => refuse!("{refusal}. To build the project's {} instead, add --dockerfile", recipe.location.file),
        },
    }
}

/// Whether the `refusal` of a project with a Dockerfile already names `--dockerfile`.
fn offers_dockerfile(refusal: &PlanRefusal) -> bool {
    matches!(refusal.kind, RefusalKind::NoApp | RefusalKind::NeedsDockerfile)
}

impl<'a> Server<'a> {
    fn of(tree: &'a FileTree, settings: &'a PlanSettings, planner: Planner, recipe: &'a Recipe) -> Option<Self> {
        let words = script::invocation(&recipe.start(tree).pop()?.text);
        let (program, arguments) = words.split_first().filter(|_| recipe.location.context == ".")?;
        let arguments = arguments.iter().map(|word| recipe.relative(word).to_owned()).collect();
        Some(Self { tree, settings, planner, recipe, program: file_name(program).to_owned(), arguments })
    }

    /// The plan of a project that detection refuses.
    fn answer(&self) -> Option<BuildPlan> {
        self.compiled().map(|plan| self.with_subcommand(plan)).or_else(|| self.interpreted())
    }

    /// A better plan than the `detected` one.
    fn correct(&self, detected: &BuildPlan) -> Option<BuildPlan> {
        let corrected = match (detected.language.as_str(), detected.form()?) {
            _ if detected.is_without_web() => None,
            ("go" | "rust", Form::Server) => self.correct_program(detected),
            ("nodejs", Form::Server) => self.correct_file(detected),
            (_, Form::Asgi | Form::Wsgi) => self.correct_entry(detected),
            _ => None,
        };
        corrected.filter(|plan| plan.language == detected.language && plan.form() == detected.form())
    }

    fn correct_program(&self, detected: &BuildPlan) -> Option<BuildPlan> {
        let source = |plan: &BuildPlan| {
            let executable = normalized(shell::program(plan.command().unwrap_or_default()));
            plan.local_build.as_ref().and_then(|build| build.packages.get(&executable).cloned()).unwrap_or(executable)
        };
        let is_copied = |path: &String| file_name(path) == self.program;
        let is_own = self.build_step().is_some()
            || self.recipe.copies.iter().any(|copy| is_copied(&copy.source) || is_copied(&copy.destination));
        let plan = match self.compiled() {
            Some(named) if source(&named) == source(detected) => detected.clone(),
            // An image without a port may hold the project's command-line tool.
            Some(named) if self.recipe.exposes_port => named,
            None if is_own
                && self.recipe.project_file(self.tree, &self.program).is_none_or(|it| self.tree.is_elf(&it)) =>
            {
                detected.clone()
            }
            _ => return None,
        };
        Some(self.with_subcommand(plan))
    }

    fn correct_file(&self, detected: &BuildPlan) -> Option<BuildPlan> {
        let guessed = detected.command()?.strip_prefix("node ").filter(|file| self.tree.has(file))?;
        let named = self.arguments.first().filter(|file| self.program == "node" && self.tree.has(file))?;
        let has_script = self.tree.read("package.json").is_some_and(|text| text.contains(r#""start"#));
        if has_script || normalized(named) == normalized(guessed) {
            return None;
        }
        self.interpreted()
    }

    fn correct_entry(&self, detected: &BuildPlan) -> Option<BuildPlan> {
        let entry = self.arguments.iter().find(|word| pattern!(r"^[A-Za-z_][\w.]*:[A-Za-z_]\w*$").is_match(word))?;
        if detected.app.as_ref()?.entry.as_ref() == Some(entry)
            || self.has_argument(&["--reload", "--factory", "--chdir", "--app-dir"])
        {
            return None;
        }
        self.plan(&PlanSettings { entry: Some(entry.clone()), ..self.settings.clone() })
    }

    /// The plan of the project's program that the image starts.
    fn compiled(&self) -> Option<BuildPlan> {
        let package = self.build_step().and_then(|mut words| words.pop()).unwrap_or_default();
        let package = normalized(package.trim_end_matches("main.go"));
        let names = [file_name(&package), self.program.as_str()];
        let command = [("go", "bin"), ("rust", "target/release")].into_iter().find_map(|(language, directory)| {
            let provider = providers::named(language).filter(|it| self.tree.has_any(it.project_files()))?;
            let commands = names.iter().filter(|it| !it.is_empty()).map(|name| format!("{directory}/{name}"));
            commands.map(|command| shell::quote(&command)).find(|command| provider.builds(self.tree, command))
        });
        // `--build` decides itself where the program is.
        self.plan_command(command.filter(|_| self.settings.build.is_none())?)
    }

    /// The words of the `go build` that writes the program.
    fn build_step(&self) -> Option<Vec<String>> {
        let mut steps = self.recipe.steps.iter().flat_map(|step| &step.commands).map(|it| script::invocation(it));
        steps.find(|words| {
            words.windows(2).any(|pair| pair[0] == "-o" && file_name(&pair[1]) == self.program) && words[0] == "go"
        })
    }

    /// Options are left out, because they name the image's paths and ports.
    fn with_subcommand(&self, mut plan: BuildPlan) -> BuildPlan {
        let is_subcommand = |word: &&str| pattern!(r"^[a-z][a-z_-]*$").is_match(word);
        let words: Vec<&str> = self.arguments.iter().map(String::as_str).take_while(is_subcommand).collect();
        if !words.is_empty() && !self.has_argument(&["help", "version", "migrate", "worker"]) {
            let subcommand = words.join(" ");
            plan.app_mut().command = plan.command().map(|command| format!("{command} {subcommand}"));
            plan.reasons.push(format!("{} starts it with `{subcommand}`", self.recipe.location.file));
        }
        plan
    }

    /// The plan of a Node.js or Python command that runs one of the project's files or scripts.
    fn interpreted(&self) -> Option<BuildPlan> {
        let provider = providers::APPS.iter().find(|it| !it.is_compiled() && it.runs(&self.program))?;
        let needs_image =
            |word: &String| word.starts_with('/') || word.contains("=/") || word.contains(['$', '|', '>']);
        let port = pattern!(r"^((?:--\w+=)?(?:[0-9.]*|\[::\]):|--(?:server\.)?port=|)(?:[0-9]+|\$\{?PORT\b.*)$");
        let mut words = vec![shell::quote(&self.program)];
        for argument in &self.arguments {
            let follows_flag = words.last().is_some_and(|flag| flag.ends_with("port"));
            match port.captures(argument).filter(|found| follows_flag || !found[1].is_empty()) {
                Some(found) => words.push(format!("{}$PORT", &found[1])),
                None if needs_image(argument) => return None,
                None => words.push(shell::quote(argument)),
            }
        }
        let is_development = self.has_argument(&["dev", "test", "runserver", "--reload", "--debug", "http.server"]);
        if is_development || !self.arguments.iter().any(|word| self.is_in_project(word)) {
            return None;
        }
        self.plan_command(words.join(" ")).filter(|plan| plan.language == provider.name())
    }

    /// Whether `word` names a file, a Python module or a package's script.
    fn is_in_project(&self, word: &str) -> bool {
        let module = word.split(':').next().unwrap_or(word).replace('.', "/");
        let package = self.tree.read("package.json").and_then(|it| serde_json::from_str::<serde_json::Value>(&it).ok());
        self.tree.has(word)
            || [".py", "/__init__.py", "/__main__.py"].iter().any(|end| self.tree.has(&format!("{module}{end}")))
            || package.is_some_and(|package| package["scripts"][word].is_string())
    }

    fn has_argument(&self, words: &[&str]) -> bool {
        self.arguments.iter().any(|argument| words.contains(&argument.as_str()))
    }

    fn plan_command(&self, command: String) -> Option<BuildPlan> {
        self.plan(&PlanSettings { command: Some(command), ..self.settings.clone() })
    }

    fn plan(&self, settings: &PlanSettings) -> Option<BuildPlan> {
        let mut plan = (self.planner)(self.tree, settings).ok()?;
        *plan.reasons.first_mut()? = format!("{} starts it", self.recipe.location.file);
        Some(plan)
    }
}
