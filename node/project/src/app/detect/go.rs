//! Go: the main package of a module, and the executable that it becomes.

use protocol::app::Form;

use super::{Choice, only_port, pattern, program, run};
use crate::app::{
    folder::{Folder, normalized},
    settings::{Language, Settings},
};

pub(super) const MODULE: &str = "go.mod";
/// The executable's name, unless a command has another.
const EXECUTABLE: &str = "whisp-app";

#[derive(Debug, PartialEq)]
pub(in crate::app) struct Target {
    /// As `go build` takes it.
    pub package: String,
    /// Its name in the archive.
    pub executable: String,
}

pub(super) fn find(folder: &Folder) -> Option<Choice> {
    let is_program = folder.has(MODULE) && !main_packages(folder).is_empty();
    is_program.then(|| Choice::new(Form::Server, Language::Go, format!("the folder has a {MODULE} and a main package")))
}

/// The top of the module if it is a main package, and otherwise those in `cmd`.
fn main_packages(folder: &Folder) -> Vec<String> {
    let is_main = |directory: &str| {
        let files =
            folder.children(directory).into_iter().filter(|it| it.ends_with(".go") && !it.ends_with("_test.go"));
        let mut texts = files.filter_map(|file| folder.read(&file));
        texts.any(|text| pattern!(r"(?m)^package main\b").is_match(&text) && !text.contains("//go:build ignore"))
    };
    if is_main("") {
        return vec![".".to_owned()];
    }
    let directories = ["cmd".to_owned()].into_iter().chain(folder.children("cmd"));
    directories.filter(|directory| is_main(directory)).map(|directory| format!("./{directory}")).collect()
}

/// Adds what to compile, the command that runs it, and a fixed port.
pub(super) fn complete(folder: &Folder, settings: &Settings, choice: &mut Choice) -> Result<(), String> {
    let package = match (&settings.entry, main_packages(folder).as_slice()) {
        (Some(entry), _) => format!("./{}", normalized(entry)),
        (None, [only]) => only.clone(),
        (None, []) => {
            return Err("the Go module has no main package at its top or in cmd; name one with --entry".to_owned());
        }
        (None, all) => {
            return Err(format!("the Go module has the programs {}; choose one with --entry", all.join(", ")));
        }
    };
    let program = program(choice.app.command.get_or_insert_with(|| run(EXECUTABLE)));
    // A Procfile names the executable that its platform would build, such as `bin/shop`.
    let executable = match normalized(program) {
        name if program.contains('/') && !name.starts_with(['/', '.']) && !folder.has(&name) => name,
        _ if program.contains('/') || ["sh", "bash"].contains(&program) => EXECUTABLE.to_owned(),
        _ => {
            return Err(format!(
                "the host has no `{program}`; the compiled program is ./{EXECUTABLE}, so use that in --command"
            ));
        }
    };
    choice.go = Some(Target { package, executable });

    let sources = folder.sources(&["go"]);
    let address =
        pattern!(r#"(?:\b(?:ListenAndServe|Run|Start|Listen)\((?:"tcp",\s*)?|\bAddr:\s*)"[\w.]*:([0-9]{4,5})""#);
    if settings.port.is_none()
        && !sources.iter().any(|(_, text)| text.contains(r#""PORT""#))
        && let Some(port) = only_port(&sources, &[address])
    {
        choice.listen_on(port);
    }
    Ok(())
}
