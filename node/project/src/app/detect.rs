//! Chooses an app's form from its files. It reads them as text, and runs nothing.
//!
//! Settings come first, then a Procfile, then the languages (`node`, `python`, `go`), then a static site, and last an
//! executable.

mod go;
mod node;
mod python;
pub(super) mod server_signs;
#[cfg(test)]
pub(super) mod tests;

use std::path::Path;

use protocol::app::{App, Form, StaticFiles};

pub(super) use self::{go::Target as GoTarget, python::MARKERS as PYTHON_FILES};
use super::{
    folder::{Folder, file_name, has_extension, normalized},
    settings::{INDEX, Language, Settings},
};
use crate::init::shell_word;

/// Where a site's finished files usually are. A generator's input may have an index too, so the top comes last.
const SITE_DIRECTORIES: [&str; 6] = ["dist", "build", "out", "_site", "public", "."];

/// A regular expression that is compiled once.
macro_rules! pattern {
    ($text:expr) => {{
        static PATTERN: std::sync::LazyLock<regex::Regex> =
            std::sync::LazyLock::new(|| regex::Regex::new($text).expect("the pattern is valid"));
        &*PATTERN
    }};
}
use pattern;

#[derive(Debug)]
pub(super) struct Choice {
    pub app: App,
    pub language: Language,
    /// Each continues "because ...".
    pub reasons: Vec<String>,
    /// The command that builds the app on the host.
    pub build: Option<String>,
    /// Whether `package.json` has a `build` script that must not run unless `build` names it.
    pub skips_script: bool,
    /// What to compile here.
    pub go: Option<GoTarget>,
    /// The text of a `requirements.txt` that the folder lacks.
    pub requirements: Option<String>,
    /// The files and directories without which the app cannot run.
    pub needed: Vec<String>,
    pub warnings: Vec<String>,
}

impl Choice {
    fn new(form: Form, language: Language, reason: impl Into<String>) -> Self {
        let (app, reasons) = (App::new(form), vec![reason.into()]);
        let (needed, warnings) = (Vec::new(), Vec::new());
        Self {
            app,
            language,
            reasons,
            build: None,
            skips_script: false,
            go: None,
            requirements: None,
            needed,
            warnings,
        }
    }

    fn server(language: Language, command: &str, reason: impl Into<String>) -> Self {
        let mut choice = Self::new(Form::Server, language, reason);
        choice.app.command = Some(command.to_owned());
        choice
    }

    fn loading(form: Form, language: Language, entry: &str, reason: impl Into<String>) -> Self {
        let mut choice = Self::new(form, language, reason);
        choice.app.entry = Some(entry.to_owned());
        choice
    }

    fn site(language: Language, dir: &str, reason: impl Into<String>) -> Self {
        let mut choice = Self::new(Form::Static, language, reason);
        choice.app.files = Some(StaticFiles { dir: normalized(dir), fallback: None });
        choice
    }

    /// Takes the port that the server's code has as a constant.
    fn listen_on(&mut self, (port, file): (u16, String)) {
        self.app.port = Some(port);
        self.reasons.push(format!("{file} listens on port {port} instead of $PORT"));
    }

    /// Overrides what was detected with `settings`, and validates the outcome.
    fn settle(mut self, settings: &Settings) -> Result<Self, String> {
        let app = &mut self.app;
        app.command = app.command.take().or(settings.command.clone());
        if self.go.is_none() {
            app.entry = app.entry.take().or(settings.entry.clone());
        }
        app.port = settings.port.or(app.port);
        app.probe = settings.probe.clone();
        app.sticky |= settings.sticky;
        if let Some(dir) = &settings.files {
            let fallback = app.files.take().and_then(|files| files.fallback);
            app.files = Some(StaticFiles { dir: normalized(dir), fallback });
        }
        match (&mut app.files, &settings.spa) {
            (Some(files), spa) if spa.is_some() || settings.no_spa => files.fallback = spa.as_deref().map(normalized),
            (None, Some(_)) => return Err("--spa needs static files; name their directory with --static".to_owned()),
            _ => {}
        }
        if settings.build.as_ref().is_some_and(|command| command.trim().is_empty()) {
            return Err("--build is empty; to build nothing, use --no-build".to_owned());
        }
        self.build = settings.build.clone().or(self.build.filter(|_| !settings.no_build));
        app.check()?;
        Ok(self)
    }
}

/// How the app in `folder` runs.
///
/// # Errors
/// What was looked for or is ambiguous, and the flag that settles it.
pub(super) fn detect(folder: &Folder, settings: &Settings) -> Result<Choice, String> {
    let package = node::Package::read(folder)?;
    let mut choice = choose(folder, settings, package.as_ref())?;
    match choice.language {
        Language::NodeJs => node::complete(folder, settings, package.as_ref(), &mut choice),
        Language::Python => python::complete(folder, settings, &mut choice),
        Language::Go => go::complete(folder, settings, &mut choice)?,
        Language::Native => {}
    }
    let mut choice = choice.settle(settings)?;
    if choice.build.is_none() {
        let words = choice.app.command.iter().flat_map(|command| command.split_whitespace()).map(normalized);
        let is_inside = |word: &String| !word.starts_with('/') && !word.contains("..") && folder.has(word);
        choice.needed.extend(words.filter(is_inside));
        if let Some(StaticFiles { dir, fallback }) = &choice.app.files {
            choice.needed.push(dir.clone());
            choice.needed.extend(fallback.iter().map(|file| normalized(&format!("{dir}/{file}"))));
        }
    }
    Ok(choice)
}

/// A server in an image.
pub(super) fn image(image: &str, settings: &Settings) -> Result<Choice, String> {
    if image.is_empty() || image.contains(char::is_whitespace) || image.contains("://") {
        return Err("--image must have the form [REGISTRY/]NAME[:TAG]".to_owned());
    }
    let has_other_form = settings.form.is_some_and(|form| form != Form::Server);
    if has_other_form || settings.kind.is_some() || settings.build.is_some() {
        return Err("an image is a finished server, so it takes no --kind, --build or other --form".to_owned());
    }
    let mut choice = Choice::new(Form::Server, Language::Native, "an image is given").settle(settings)?;
    choice.needed.extend(choice.app.files.iter().map(|files| files.dir.clone()));
    Ok(choice)
}

/// An app in a zip file, which is not opened.
pub(super) fn archive(settings: &Settings) -> Result<Choice, String> {
    let form = settings.form.or(settings.command.as_ref().map(|_| Form::Server));
    let implied = form.and_then(|form| match form {
        Form::Fetch => Some(Language::NodeJs),
        Form::Asgi | Form::Wsgi => Some(Language::Python),
        Form::Static => Some(Language::Native),
        Form::Server | Form::Lambda => None,
    });
    match (form, settings.language()?.or(implied)) {
        (_, Some(Language::Go)) => {
            Err("Go is compiled from a folder; for a built archive, use --kind native".to_owned())
        }
        (Some(Form::Server), Some(_)) if settings.command.is_none() => {
            Err("the form server needs --command".to_owned())
        }
        (Some(Form::Static), Some(language)) => Choice::site(language, ".", "that form is given").settle(settings),
        (Some(form), Some(language)) => Choice::new(form, language, "that form is given").settle(settings),
        _ => Err("nothing is detected in a zip file; give --kind, and --command or --form".to_owned()),
    }
}

/// An executable that is uploaded alone, as `name`.
pub(super) fn executable(name: &str, settings: &Settings) -> Result<Choice, String> {
    let has_other_form = settings.form.is_some_and(|form| form != Form::Server);
    if has_other_form || settings.files.is_some() || settings.language()?.is_some_and(|it| it != Language::Native) {
        return Err(format!("`{name}` is an executable; for --static, --kind or another --form, deploy a folder"));
    }
    let command = settings.command.clone().unwrap_or_else(|| run(name));
    Choice::server(Language::Native, &command, format!("{name} is an executable")).settle(settings)
}

fn choose(folder: &Folder, settings: &Settings, package: Option<&node::Package>) -> Result<Choice, String> {
    let language = settings.language()?;
    let form = settings.form.or(settings.command.as_ref().map(|_| Form::Server));
    let allows = |other: Form| form.is_none_or(|form| form == other);
    let speaks = |other: Language| language.is_none_or(|language| language == other);

    if let Some(entry) = settings.entry.as_deref().filter(|_| form != Some(Form::Static)) {
        if allows(Form::Server) && speaks(Language::Go) && folder.has(go::MODULE) && folder.path(entry).is_dir() {
            return Ok(Choice::new(Form::Server, Language::Go, "a Go package is given"));
        }
        if form != Some(Form::Server) {
            let choice = from_entry(folder, entry, form)?;
            return match speaks(choice.language) {
                true => Ok(choice),
                false => Err(format!("the entry `{entry}` needs --kind {}", choice.language.as_str())),
            };
        }
    }
    let given = settings.command.clone().map(|command| (command, "a command is given"));
    let command = match given {
        None if allows(Form::Server) => procfile(folder)?.map(|command| (command, "the Procfile has a `web` process")),
        given => given,
    };
    if let Some((command, reason)) = command.filter(|_| allows(Form::Server)) {
        let language = language.map_or_else(|| language_of(folder, &command), Ok)?;
        return Ok(Choice::server(language, &command, reason));
    }

    let mut found = Vec::new();
    if speaks(Language::NodeJs) {
        found.extend(node::find(folder, package, &allows));
    }
    if speaks(Language::Python) {
        found.extend(python::find(folder, &allows)?);
    }
    if speaks(Language::Go) && allows(Form::Server) {
        found.extend(go::find(folder));
    }
    if let [first, second, ..] = found.as_slice() {
        let (one, other) = (first.language.as_str(), second.language.as_str());
        let evidence = format!("{}, and {}", first.reasons[0], second.reasons[0]);
        return Err(format!("the folder holds two apps: {evidence}; choose with --kind {one} or --kind {other}"));
    }
    if found.is_empty() && allows(Form::Static) {
        found.extend(site(folder, settings, package.filter(|_| speaks(Language::NodeJs)), language)?);
    }
    if found.is_empty() && allows(Form::Server) && speaks(Language::Native) {
        found.extend(only_executable(folder)?);
    }
    found.pop().ok_or_else(|| not_found(folder, form, language))
}

fn from_entry(folder: &Folder, entry: &str, form: Option<Form>) -> Result<Choice, String> {
    let entry = &normalized(entry);
    let is_script = has_extension(entry, node::EXTENSIONS);
    let form = match form {
        Some(form) => form,
        None if entry.contains(':') => python::form_of(folder, entry)?,
        None if is_script => Form::Fetch,
        None => Form::Lambda,
    };
    let module = match form {
        Form::Fetch => entry.as_str(),
        Form::Lambda => entry.rsplit_once('.').map_or("", |(module, _)| module),
        _ => entry.split_once(':').map_or("", |(module, _)| module),
    };
    let script = || node::EXTENSIONS.iter().map(|extension| format!("{module}.{extension}")).find(|it| folder.has(it));
    let (language, file) = match (form, python::file_of(folder, module)) {
        (Form::Fetch, _) => (Language::NodeJs, Some(entry.clone()).filter(|file| folder.has(file))),
        (Form::Lambda, None) => (Language::NodeJs, script()),
        (_, file) => (Language::Python, file),
    };
    // A build may write a script.
    let may_be_built = language == Language::NodeJs && folder.has(node::PACKAGE);
    if file.is_none() && !may_be_built || module.is_empty() || entry.ends_with(".py") {
        let examples = "src/index.ts (fetch), main:app (ASGI, WSGI) or index.handler (Lambda)";
        return Err(format!("the entry `{entry}` is not in the folder; write --entry like {examples}"));
    }
    Ok(Choice { needed: Vec::from_iter(file), ..Choice::loading(form, language, entry, "an entry is given") })
}

/// The command of the Procfile's `web` process.
fn procfile(folder: &Folder) -> Result<Option<String>, String> {
    let Some(text) = folder.configuration("Procfile")? else { return Ok(None) };
    let mut processes = text.split(['\n', '\r']).filter_map(|line| line.split_once(':'));
    match processes.find(|(name, command)| name.trim() == "web" && !command.trim().is_empty()) {
        Some((_, command)) => Ok(Some(command.trim().to_owned())),
        None => Err("the Procfile has no line `web: COMMAND`; add one, or give --command or --form".to_owned()),
    }
}

/// The first word of a shell command after its assignments.
pub(super) fn program(command: &str) -> &str {
    command.split_whitespace().find(|word| !word.contains('=') && !["exec", "env"].contains(word)).unwrap_or_default()
}

/// The language whose container can run `command`.
fn language_of(folder: &Folder, command: &str) -> Result<Language, String> {
    let program = program(command);
    match file_name(program) {
        _ if folder.is_elf(program) && !program.starts_with('/') => return Ok(Language::Native),
        "node" | "npm" | "npx" | "next" | "tsx" => return Ok(Language::NodeJs),
        "gunicorn" | "uvicorn" | "hypercorn" | "daphne" | "flask" | "fastapi" => return Ok(Language::Python),
        name if name.starts_with("python") || has_extension(name, &["py"]) => return Ok(Language::Python),
        name if has_extension(name, node::EXTENSIONS) => return Ok(Language::NodeJs),
        _ => {}
    }
    let markers =
        [(Language::NodeJs, &[node::PACKAGE][..]), (Language::Python, &python::MARKERS), (Language::Go, &[go::MODULE])];
    let mut present = markers.into_iter().filter(|(_, files)| files.iter().any(|file| folder.has(file)));
    match (present.next(), present.next()) {
        (None, _) => Ok(Language::Native),
        (Some((language, _)), None) => Ok(language),
        (Some((one, _)), Some((other, _))) => {
            let (one, other) = (one.as_str(), other.as_str());
            Err(format!("the language of `{program}` is unclear; choose with --kind {one} or --kind {other}"))
        }
    }
}

fn site(
    folder: &Folder,
    settings: &Settings,
    package: Option<&node::Package>,
    language: Option<Language>,
) -> Result<Option<Choice>, String> {
    if let Some(generated) = package.filter(|_| !settings.no_build).and_then(|package| node::site(folder, package)) {
        return Ok(Some(generated));
    }
    let has_script = package.is_some_and(node::Package::has_build) && !settings.no_build;
    if has_script || settings.build.is_some() {
        let has_python = python::MARKERS.iter().any(|file| folder.has(file)) && package.is_none();
        let language = language.unwrap_or(if has_python { Language::Python } else { Language::NodeJs });
        return match &settings.files {
            Some(dir) => Ok(Some(Choice::site(language, dir, "its directory is given"))),
            None => {
                Err("the folder has a build but no server; name the directory that the build writes with --static, \
                         or the server with --command"
                    .to_owned())
            }
        };
    }
    let has_index = |dir: &&str| folder.has(&format!("{dir}/{INDEX}"));
    let is_asked_for = settings.form == Some(Form::Static);
    // `server_signs` looks further, once the files to upload are known.
    let is_program = ["go.mod", "Dockerfile"].iter().chain(&python::MARKERS).any(|file| folder.has(file));
    let found: Vec<&str> = SITE_DIRECTORIES.into_iter().filter(has_index).collect();
    Ok(match (&settings.files, found.as_slice()) {
        (Some(dir), _) => Some(Choice::site(Language::Native, dir, "its directory is given")),
        _ if !is_asked_for && (is_program || language.is_some_and(|language| language != Language::Native)) => None,
        (None, []) => is_asked_for.then(|| Choice::site(Language::Native, ".", "that form is given")),
        (None, ["."]) => Some(Choice::site(Language::Native, ".", format!("the folder has an {INDEX}"))),
        (None, [dir]) => Some(Choice::site(Language::Native, dir, format!("{dir} has an {INDEX}"))),
        (None, [one, other, ..]) => {
            return Err(format!("both `{one}` and `{other}` have an {INDEX}; choose one with --static DIR"));
        }
    })
}

fn only_executable(folder: &Folder) -> Result<Option<Choice>, String> {
    let mut names = folder.children("");
    names.retain(|name| !name.ends_with(".so") && !name.contains(".so.") && folder.is_elf(name));
    match names.as_slice() {
        [] => Ok(None),
        [name] => {
            let choice = Choice::server(Language::Native, &run(name), format!("{name} is the only executable"));
            Ok(Some(Choice { needed: names, ..choice }))
        }
        [one, other, ..] => Err(format!("both `{one}` and `{other}` are executables; choose with --command ./NAME")),
    }
}

/// The shell command that runs the folder's file `name`.
fn run(name: &str) -> String {
    shell_word(&Path::new(".").join(name))
}

fn not_found(folder: &Folder, form: Option<Form>, language: Option<Language>) -> String {
    let signs = [
        (Form::Server, None, "a Procfile"),
        (Form::Server, Some(Language::NodeJs), "a `start` script in package.json"),
        (Form::Fetch, Some(Language::NodeJs), "an index.js or src/index.ts with a default export"),
        (Form::Lambda, None, "a Lambda handler"),
        (Form::Asgi, Some(Language::Python), "a FastAPI or Starlette app"),
        (Form::Wsgi, Some(Language::Python), "a Flask or Django app"),
        (Form::Server, Some(Language::Go), "a go.mod with a main package"),
        (Form::Static, Some(Language::Native), "an index.html"),
        (Form::Server, Some(Language::Native), "a Linux executable"),
    ];
    let sought = signs.into_iter().filter(|(of_form, of_language, _)| {
        form.is_none_or(|form| form == *of_form) && language.zip(*of_language).is_none_or(|(one, other)| one == other)
    });
    let sought: Vec<&str> = sought.map(|(.., sign)| sign).collect();
    if sought.is_empty() {
        return "no app has both that --form and that --kind; leave one out".to_owned();
    }
    let next_step = match folder.has("Dockerfile") {
        true => "push the Dockerfile's image to a registry and name it with --image, or give --command",
        false => "name a server with --command, a handler with --entry, or a site with --static",
    };
    format!("found no app, after looking for {}; {next_step}", sought.join(", "))
}

/// The one port among those that `patterns` capture in the `sources`, with its file.
fn only_port(sources: &[(String, String)], patterns: &[&regex::Regex]) -> Option<(u16, String)> {
    let mut ports = sources.iter().flat_map(|(name, text)| {
        let captures = patterns.iter().flat_map(|pattern| pattern.captures_iter(text));
        captures.filter_map(|found| Some((found[1].parse::<u16>().ok()?, name.clone())))
    });
    let first = ports.next()?;
    ports.all(|(port, _)| port == first.0).then_some(first)
}
