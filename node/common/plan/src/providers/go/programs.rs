//! Finds a Go project's main packages, and those that a command runs.

use regex::{Captures, Regex};

use super::{listeners, modules::Modules};
use crate::{
    FileTree, PlanRefusal,
    paths::{file_name, join, normalized, parent, resolve},
    shell,
};

/// The executable's name, unless a command has another.
pub(super) const EXECUTABLE: &str = "whisp-app";
/// Of several programs, one with such a name is the server.
const SERVER_NAMES: [&str; 3] = ["server", "web", "api"];
const NOT_PROGRAMS: [&str; 8] = ["vendor", "testdata", "test", "example", "examples", "docs", "scripts", "tools"];

pub(super) struct Target {
    /// As `go build` takes it.
    pub package: String,
    pub executable: String,
}

/// The directories of the main packages, each with the name that `go install` gives its executable.
pub(super) struct Programs(Vec<(String, String)>);

impl Programs {
    pub fn find(tree: &FileTree, modules: &Modules) -> Self {
        let mut dirs = conventional(tree, ".");
        dirs.extend(modules.local.iter().filter(|(dir, _)| dir != ".").flat_map(|(dir, _)| conventional(tree, dir)));
        if dirs.is_empty() && !modules.files.is_empty() {
            let files = tree.find(4, &NOT_PROGRAMS, |path| file_name(path) == "main.go");
            dirs = files.iter().map(|file| parent(file).to_owned()).filter(|dir| is_main(tree, dir)).collect();
        }
        dirs.sort();
        dirs.dedup();
        let name = |dir: &String| {
            let path = modules.local.iter().find(|(other, _)| other == dir).map_or(dir, |(_, path)| path);
            file_name(&pattern!(r"/v[0-9]+$").replace(path, "")).to_owned()
        };
        Self(dirs.iter().map(|dir| (dir.clone(), name(dir))).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The directory of the package that becomes the executable `program`.
    pub fn named(&self, tree: &FileTree, program: &str) -> Option<&str> {
        let found = self.0.iter().find(|(_, name)| name == file_name(program) && can_be_output(tree, program));
        found.map(|(dir, _)| dir.as_str())
    }

    /// The directory of the program to run if nothing names one.
    fn default(&self, tree: &FileTree) -> Result<&str, PlanRefusal> {
        let all: Vec<&str> = self.0.iter().map(|(dir, _)| dir.as_str()).collect();
        let only = |wanted: &dyn Fn(&str) -> bool| {
            let mut matching = all.iter().copied().filter(|dir| wanted(dir));
            matching.next().filter(|_| matching.next().is_none())
        };
        let preferences: [&dyn Fn(&str) -> bool; 6] = [
            &|_| true,
            &|dir| dir == ".",
            &|dir| dir.starts_with("cmd"),
            &|dir| SERVER_NAMES.contains(&file_name(dir)),
            &|dir| dir.rsplit(['/', '-', '_']).next().is_some_and(|word| SERVER_NAMES.contains(&word)),
            &|dir| listeners::is_server(tree, dir),
        ];
        match preferences.into_iter().find_map(only) {
            Some(dir) => Ok(dir),
            None if all.is_empty() => {
                refuse!("the Go module has no main package at its top or in cmd; name one with --entry")
            }
            None => refuse!("the Go module has the programs ./{}; choose one with --entry", all.join(", ./")),
        }
    }

    /// What to compile for `command`, and the command with the paths of the executables.
    pub fn targets(
        &self,
        tree: &FileTree,
        command: &str,
        entry: Option<&str>,
    ) -> Result<(Vec<Target>, String), PlanRefusal> {
        let go_run = go_run();
        if let Some(found) = go_run.captures(command) {
            let first = found[1].split(' ').next().unwrap_or_default();
            let dir = if first.ends_with(".go") { parent(first) } else { first };
            let command = go_run.replace(command, shell::run_file(EXECUTABLE)).into_owned();
            check_without_go(&command)?;
            return Ok((vec![Target::new(tree, entry.unwrap_or(dir), EXECUTABLE)?], command));
        }
        let (mut targets, mut rewritten) = (Vec::new(), command.to_owned());
        // From the end, so that an insertion moves no earlier program. The last program is the server.
        for program in shell::programs(command).into_iter().rev() {
            let dir = match self.named(tree, program) {
                Some(dir) => dir,
                None if program == shell::run_file(EXECUTABLE) => entry.map_or_else(|| self.default(tree), Ok)?,
                None => continue,
            };
            let directory = if program.contains('/') { "" } else { "bin/" };
            rewritten.insert_str(program.as_ptr().addr() - command.as_ptr().addr(), directory);
            let dir = entry.filter(|_| targets.is_empty()).unwrap_or(dir);
            let target = Target::new(tree, dir, &format!("{directory}{program}"))?;
            if targets.iter().all(|other: &Target| other.executable != target.executable) {
                targets.push(target);
            }
        }
        check_without_go(command)?;
        if targets.is_empty() {
            let executable = match shell::program(command) {
                program if program.contains('/') && can_be_output(tree, program) => program,
                program
                    if program.contains('/') || ["sh", "bash"].contains(&program) || command.contains(EXECUTABLE) =>
                {
                    EXECUTABLE
                }
                program => return Err(unknown_program(program)),
            };
            targets.push(Target::new(tree, entry.map_or_else(|| self.default(tree), Ok)?, executable)?);
        }
        Ok((targets, rewritten))
    }

    /// Adds the programs of a release command or a worker to the server's `targets`. Returns the command with the paths
    /// of the executables. Unlike the server's, it need not run any of the project's programs.
    pub fn add_process(&self, tree: &FileTree, command: &str, targets: &mut Vec<Target>) -> String {
        let mut executable_of = |wanted: Target| {
            let is_same = |other: &Target| other.package == wanted.package || other.executable == wanted.executable;
            let index = targets.iter().position(is_same).unwrap_or(targets.len());
            if index == targets.len() {
                targets.push(wanted);
            }
            shell::run_file(&targets[index].executable)
        };
        let mut rewritten = command.to_owned();
        for program in shell::programs(command).into_iter().rev() {
            let path = if program.contains('/') { program.to_owned() } else { join("bin", program) };
            if let Some(target) = self.named(tree, program).and_then(|dir| Target::new(tree, dir, &path).ok()) {
                let start = program.as_ptr().addr() - command.as_ptr().addr();
                rewritten.replace_range(start..start + program.len(), &executable_of(target));
            }
        }
        let compiled = |found: &Captures<'_>| match Target::of_go_run(tree, &found[1]) {
            Some(target) => executable_of(target),
            None => found[0].to_owned(),
        };
        go_run().replace_all(&rewritten, compiled).into_owned()
    }
}

/// Captures the files or the directory that `go run` compiles.
fn go_run() -> &'static Regex {
    pattern!(r"\bgo run ((?:[\w./-]+\.go\b ?)*[\w./-]+\.go\b|\.[\w./-]*)")
}

impl Target {
    fn of_go_run(tree: &FileTree, sources: &str) -> Option<Self> {
        let first = normalized(sources.split(' ').next()?);
        let executable = format!("{EXECUTABLE}-{}", first.replace(['/', '.'], "-"));
        match first.ends_with(".go") {
            // One file may be a program of its own beside the package.
            true if !sources.contains(' ') => {
                tree.has(&first).then(|| Self { package: format!("./{first}"), executable })
            }
            true => Self::new(tree, parent(&first), &executable).ok(),
            false => Self::new(tree, &first, &executable).ok(),
        }
    }

    fn new(tree: &FileTree, dir: &str, executable: &str) -> Result<Self, PlanRefusal> {
        let package = match normalized(dir) {
            dir if dir == "." => dir,
            dir => format!("./{dir}"),
        };
        if !is_main(tree, dir) {
            refuse!("`{package}` is not a main package; name one with --entry");
        }
        if tree.is_dir(executable) {
            refuse!("the command runs `{executable}`, which is a directory; run bin/{} instead", file_name(executable));
        }
        Ok(Self { package, executable: normalized(executable) })
    }
}

fn check_without_go(command: &str) -> Result<(), PlanRefusal> {
    if shell::programs(command).contains(&"go") { Err(unknown_program("go")) } else { Ok(()) }
}

fn unknown_program(program: &str) -> PlanRefusal {
    PlanRefusal::from(format!(
        "the host has no `{program}`; the compiled program is ./{EXECUTABLE}, so use that in --command"
    ))
}

/// Whether a build may write `path`: it is inside the folder, and is not one of the project's scripts.
fn can_be_output(tree: &FileTree, path: &str) -> bool {
    resolve(".", path).is_some() && !path.contains('$') && (tree.is_elf(path) || tree.read(path).is_none())
}

/// The main packages at the top of the module in `dir`, and in its `cmd`.
pub(super) fn conventional(tree: &FileTree, dir: &str) -> Vec<String> {
    let cmd = join(dir, "cmd");
    [dir.to_owned(), cmd.clone()].into_iter().chain(tree.children(&cmd)).filter(|dir| is_main(tree, dir)).collect()
}

fn is_main(tree: &FileTree, dir: &str) -> bool {
    let mut texts = tree.children(dir).into_iter().filter(|path| is_source(path)).filter_map(|file| tree.read(&file));
    texts.any(|text| pattern!(r"(?m)^package main\b").is_match(&text) && !is_excluded(&text))
}

pub(crate) fn is_source(path: &str) -> bool {
    path.ends_with(".go") && !path.ends_with("_test.go")
}

/// Whether a build constraint keeps the file out of every ordinary build.
pub(crate) fn is_excluded(text: &str) -> bool {
    pattern!(r"(?m)^//go:build (?:ignore|tools|mage)\b").is_match(text)
}
