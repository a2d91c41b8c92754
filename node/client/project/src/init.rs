//! `whisp init`: writes a new project from an embedded template.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use whisp_client::{output, platform, source::private::SCHEMA_FILE};

use crate::{Error, project::DEFAULT_PACKAGE};

/// The JSON Schema of a manifest, for editors.
pub static MANIFEST_SCHEMA: &str = include_str!("../../../../docs/schemas/manifest.json");
/// `whisp deploy` also reads a manifest by this name, which the new one would hide.
const OTHER_MANIFEST: &str = "manifest.yml";
/// What stands for the project's name in a template.
const PLACEHOLDER: &str = "PROJECT_NAME";
const MAX_NAME_LENGTH: usize = 64;
/// For a directory whose name has nothing that a package name may contain.
const FALLBACK_NAME: &str = "app";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Directory of the project, created if it is missing. It also names the project and its package
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// A function in nodejs, typescript or python, or an app
    #[arg(short, long, value_enum, default_value_t = Template::Nodejs)]
    template: Template,
    /// Print the output as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Template {
    #[value(aliases = ["node", "js", "javascript"])]
    Nodejs,
    #[value(alias = "ts")]
    Typescript,
    #[value(alias = "py")]
    Python,
    /// An app with Hono and TypeScript
    Hono,
    /// An app with FastAPI
    Fastapi,
    /// An app with Go's net/http
    #[value(alias = "golang")]
    Go,
    /// A static site
    Static,
}

/// A path in the project, and the contents.
type File = (&'static str, &'static str);

/// The in-memory state clients for tests, and the types of the real one.
const NODEJS_STATE: File = ("tests/whisp-state.cjs", include_str!("../templates/fakes/whisp-state.cjs"));
const PYTHON_STATE: File = ("tests/whisp_state.py", include_str!("../templates/fakes/whisp_state.py"));
const STATE_TYPES: File = ("whisp-state.d.ts", include_str!("../../../launchers/clients/whisp-state.d.ts"));

/// The files in a template's directory, and those that it shares with others.
macro_rules! files {
    ($template:literal: $($file:literal),* $(; $($shared:ident),*)?) => {
        &[$(($file, include_str!(concat!("../templates/", $template, "/", $file))),)* $($($shared),*)?]
    };
}

impl Template {
    fn files(self) -> &'static [File] {
        match self {
            Self::Nodejs => {
                files!("nodejs": "manifest.yaml", "actions/greet.js", "lib/names.js", "tests/greet.test.js"; NODEJS_STATE)
            }
            Self::Typescript => files!(
                "typescript": "manifest.yaml", "package.json", "tsconfig.json", "actions/greet.ts", "lib/names.ts",
                "tests/greet.test.ts";
                NODEJS_STATE, STATE_TYPES
            ),
            Self::Python => {
                files!("python": "manifest.yaml", "actions/greet.py", "lib/names.py", "tests/test_greet.py"; PYTHON_STATE)
            }
            Self::Hono => files!(
                "hono": "manifest.yaml", "package.json", "tsconfig.json", "src/index.ts", "src/names.ts",
                "tests/app.test.ts";
                NODEJS_STATE, STATE_TYPES
            ),
            Self::Fastapi => {
                files!("fastapi": "manifest.yaml", "requirements.txt", "main.py", "names.py", "tests/test_main.py"; PYTHON_STATE)
            }
            Self::Go => files!("go": "manifest.yaml", "go.mod", "main.go", "main_test.go"),
            Self::Static => {
                files!("static": "manifest.yaml", "public/index.html", "public/style.css", "tests/links.test.mjs")
            }
        }
    }

    /// To be run in the project's directory.
    fn test_command(self) -> &'static str {
        match self {
            Self::Nodejs | Self::Static => "node --test",
            Self::Typescript | Self::Hono => "npm install && npm test",
            Self::Python => "python3 -m unittest discover tests",
            Self::Fastapi => "pip install -r requirements.txt && python3 -m unittest discover tests",
            Self::Go => "go test",
        }
    }
}

pub fn run(Arguments { directory, template, json }: Arguments) -> Result<(), Error> {
    let is_here = directory == Path::new(".");
    let path_of = |file: &str| if is_here { PathBuf::from(file) } else { directory.join(file) };
    let mut files: Vec<(PathBuf, &str)> = template.files().iter().map(|(file, text)| (path_of(file), *text)).collect();
    files.push((path_of(SCHEMA_FILE), MANIFEST_SCHEMA));
    let mut reserved = files.iter().map(|(path, _)| path.clone()).chain([path_of(OTHER_MANIFEST)]);
    if let Some(taken) = reserved.find(|path| path.symlink_metadata().is_ok()) {
        let taken = output::clean(&taken.display().to_string()).into_owned();
        return Err(Error::Failed(format!(
            "`{taken}` exists, so nothing was written; choose another directory with `whisp init DIR`"
        )));
    }

    fs::create_dir_all(&directory).map_err(|error| Error::io("create the directory", &directory, error))?;
    let resolved = directory.canonicalize().map_err(|error| Error::io("open", &directory, error))?;
    let name = project_name(&resolved.file_name().unwrap_or_default().to_string_lossy());
    for (written, (path, text)) in files.iter().enumerate() {
        if let Err(error) = create(path, &text.replace(PLACEHOLDER, &yaml_scalar(&name))) {
            // Half a project would make the next attempt fail too.
            files[..written].iter().for_each(|(path, _)| drop(fs::remove_file(path)));
            return Err(Error::io("create", path, error));
        }
    }

    let created: Vec<String> = files.iter().map(|(path, _)| path.display().to_string()).collect();
    if json {
        return Ok(output::json(&serde_json::json!({ "name": name, "files": created }))?);
    }
    for path in &created {
        output::line(&format!("created {}", output::clean(path)))?;
    }
    output::line(&format!("Test it in its directory with: {}", template.test_command()))?;
    if !cfg!(target_os = "linux") {
        let project = if is_here { String::new() } else { format!(" --project {}", shell_word(&directory)) };
        return Ok(output::line(&format!("Deploy it with: whisp deploy{}", output::clean(&project)))?);
    }
    let enter = if is_here { String::new() } else { format!("cd {} && ", shell_word(&directory)) };
    Ok(output::line(&format!("Run it locally with: {}whisp dev", output::clean(&enter)))?)
}

/// Fails if `path` exists, even as a symbolic link.
fn create(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
    file.write_all(text.as_bytes()).inspect_err(|_| drop(fs::remove_file(path)))
}

/// A package name that needs no escaping in a URL or a shell.
pub(crate) fn project_name(directory: &str) -> String {
    let words = directory.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("-");
    name.truncate(MAX_NAME_LENGTH);
    if ["", "_", DEFAULT_PACKAGE].contains(&name.as_str()) { FALLBACK_NAME.to_owned() } else { name }
}

/// Quotes a project name that YAML would read as a number, a boolean or null.
fn yaml_scalar(name: &str) -> String {
    let is_keyword = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&&*name.to_lowercase());
    if is_keyword || !name.starts_with(char::is_alphabetic) { format!("\"{name}\"") } else { name.to_owned() }
}

/// `path` as one argument of a shell command.
pub(crate) fn shell_word(path: &Path) -> String {
    let text = platform::slashed(path);
    let word = whisp_plan::shell::quote_path(&text);
    // cmd.exe has no single quotes, and PowerShell reads a comma as a list.
    if cfg!(windows) && word.contains(['\'', ',', '@', ':']) { format!("\"{text}\"") } else { word }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProjectFiles;

    #[test]
    fn every_directory_name_gives_a_valid_project() {
        let long = "x".repeat(200);
        for (directory, name) in [
            ("hello", "hello"),
            ("My App (2).v1", "My-App-2-v1"),
            ("a: $HOME #x", "a-HOME-x"),
            ("2027", "2027"),
            ("1e3", "1e3"),
            ("No", "No"),
            ("null", "null"),
            ("default", "app"),
            ("日本語", "app"),
            (&long, &long[..MAX_NAME_LENGTH]),
        ] {
            for template in [Template::Nodejs, Template::Typescript, Template::Python] {
                let parent = tempfile::tempdir().unwrap();
                let directory = parent.path().join(directory);
                run(Arguments { directory: directory.clone(), template, json: true }).unwrap();
                let project = ProjectFiles::in_directory(directory).load().unwrap();
                let actions: Vec<_> = project.actions().map(|action| action.name).collect();
                assert_eq!((project.name(), actions), (name, vec![format!("{name}/greet").as_str()]));
                assert!(project.warnings().is_empty());
            }
        }
    }

    #[test]
    fn each_app_template_has_its_form() {
        for (template, form) in [
            (Template::Hono, "fetch"),
            (Template::Fastapi, "asgi"),
            (Template::Go, "server"),
            (Template::Static, "static"),
        ] {
            let parent = tempfile::tempdir().unwrap();
            let directory = parent.path().join("2027");
            run(Arguments { directory: directory.clone(), template, json: true }).unwrap();
            let project = ProjectFiles::in_directory(directory).load().unwrap();
            let app = &project.entities[0];
            assert_eq!(
                (app.name.as_str(), &app.annotations[protocol::app::ANNOTATION]["form"]),
                ("2027", &form.into())
            );
            assert!(project.warnings().is_empty());
        }
    }

    #[test]
    fn a_path_stays_one_word_in_a_shell() {
        for (path, word) in [("a/b-c.d", "a/b-c.d"), ("-p", "./-p"), ("it's $x", r"'it'\''s $x'")] {
            assert_eq!(shell_word(Path::new(path)), word);
        }
    }
}
