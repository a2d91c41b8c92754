//! Finds the programs that a command runs, through package scripts, workspaces, wrappers and shell scripts.

use std::collections::BTreeSet;

use super::{
    EXTENSIONS,
    manager::MANAGERS,
    project::{Package, Project, pairs},
};
use crate::{
    frameworks::javascript::DEVELOPMENT_SERVERS,
    paths::{file_name, has_extension, resolve},
    shell,
};

/// Of the commands that one search follows.
const MAX_COMMANDS: usize = 200;
/// Programs that run a file of the project.
pub(super) const INTERPRETERS: [&str; 8] =
    ["node", "bun", "nodemon", "tsx", "ts-node", "ts-node-dev", "tsnd", "babel-node"];
const COMPILERS: [&str; 11] =
    ["tsc", "babel", "esbuild", "tsup", "swc", "webpack", "rollup", "sass", "postcss", "tailwindcss", "eleventy"];

#[derive(Clone)]
pub(super) struct ProgramCall {
    pub dir: String,
    /// Without its directory.
    pub program: String,
    pub arguments: Vec<String>,
}

impl ProgramCall {
    pub fn has(&self, argument: &str) -> bool {
        self.arguments.iter().any(|other| other == argument)
    }

    /// The value in `NAME VALUE` or `NAME=VALUE`, for any of the `names`.
    pub fn option(&self, names: &[&str]) -> Option<&str> {
        self.options(names).first().copied()
    }

    /// The values of an [option](Self::option) that may be repeated.
    pub fn options(&self, names: &[&str]) -> Vec<&str> {
        let words: Vec<&str> = self.arguments.iter().flat_map(|argument| argument.splitn(2, '=')).collect();
        words.windows(2).filter(|pair| names.contains(&pair[0])).map(|pair| pair[1]).collect()
    }

    /// The first argument, or the empty string if that is an option or a path.
    pub fn subcommand(&self) -> &str {
        self.arguments
            .first()
            .filter(|word| !word.starts_with('-') && !word.contains(['.', '/']))
            .map_or("", String::as_str)
    }

    pub fn is_development_server(&self) -> bool {
        let starts = |subcommand: &&str| {
            *subcommand == self.subcommand()
                || self.subcommand().is_empty() && self.has(subcommand)
                || *subcommand == "--serve" && self.has(subcommand)
        };
        let is_listed = DEVELOPMENT_SERVERS
            .iter()
            .any(|(program, subcommands)| *program == self.program && subcommands.iter().any(starts));
        is_listed && (!self.has("build") || self.has("--serve"))
    }

    /// Whether it compiles once and exits.
    pub fn is_compiler(&self) -> bool {
        let is_framework = DEVELOPMENT_SERVERS.iter().any(|(program, _)| *program == self.program);
        let compiles =
            COMPILERS.contains(&self.program.as_str()) || is_framework && self.subcommand().ends_with("build");
        compiles && !self.is_development_server() && !self.has("--watch") && !self.has("-w")
    }

    pub fn is_manager(&self) -> bool {
        MANAGERS.contains(&self.program.as_str())
    }

    pub fn is_installation(&self) -> bool {
        self.is_manager()
            && (matches!(self.subcommand(), "install" | "i" | "ci")
                || self.program == "yarn" && self.arguments.is_empty())
    }
}

/// What `command` runs in `dir`, in order. Managers and wrappers come before what they run.
pub(super) fn calls(project: &Project, dir: &str, command: &str) -> Vec<ProgramCall> {
    let mut search = CallSearch { project, visited: BTreeSet::new(), found: Vec::new() };
    search.command(dir, command);
    search.found
}

/// What a script of `package` runs, without its `pre` and `post` scripts.
pub(super) fn calls_of(project: &Project, package: &Package, script: &str) -> Vec<ProgramCall> {
    calls(project, &package.dir, package.script(script).unwrap_or_default())
}

struct CallSearch<'a> {
    project: &'a Project,
    visited: BTreeSet<(String, String)>,
    found: Vec<ProgramCall>,
}

impl CallSearch<'_> {
    fn command(&mut self, dir: &str, command: &str) {
        if self.visited.len() >= MAX_COMMANDS || !self.visited.insert((dir.to_owned(), command.to_owned())) {
            return;
        }
        let mut dir = dir.to_owned();
        let mut outer_dirs = Vec::new();
        for part in pattern!(r#"[()]|(?:"(?:\\.|[^"\\])*"|'[^']*'|>&|[^;&|()\n])+"#).find_iter(command) {
            let mut words = shell::words(part.as_str()).into_iter().skip_while(|word| word.contains('='));
            let Some(program) = words.next() else { continue };
            match program.as_str() {
                "(" => outer_dirs.push(dir.clone()),
                ")" => dir = outer_dirs.pop().unwrap_or(dir),
                "cd" => dir = words.next().and_then(|target| resolve(&dir, &target)).unwrap_or(dir),
                _ => self.call(&dir, &program, words.collect()),
            }
        }
    }

    fn call(&mut self, dir: &str, path: &str, arguments: Vec<String>) {
        let program = file_name(path).split('@').next().unwrap_or_default();
        let call = ProgramCall { dir: dir.to_owned(), program: program.to_owned(), arguments };
        if call.is_manager() {
            return self.manager(&call);
        }
        self.found.push(call.clone());
        let operands = call.arguments.iter().filter(|word| !word.starts_with('-'));
        match program {
            "npx" | "bunx" | "pnpx" | "cross-env" | "env" | "exec" => self.wrapped(dir, &call.arguments),
            "dotenv" | "dotenvx" => {
                self.wrapped(dir, call.arguments.rsplit(|word| word == "--").next().unwrap_or_default())
            }
            "run-s" | "run-p" | "npm-run-all" => operands.for_each(|name| self.script(dir, name)),
            "concurrently" => {
                operands.for_each(|text| self.command(dir, &pattern!("^(npm|pnpm|yarn|bun):").replace(text, "$1 run ")))
            }
            "sh" | "bash" => operands.take(1).for_each(|text| self.command(dir, text)),
            "turbo" | "lerna" => {
                for (name, member) in
                    operands.flat_map(|name| self.project.members.iter().map(move |member| (name, member)))
                {
                    self.script(&member.dir, name);
                }
            }
            _ => {
                let text = resolve(dir, path)
                    .filter(|file| !file.contains("node_modules"))
                    .and_then(|file| self.project.tree.read(&file));
                if let Some(text) = text.filter(|text| path.ends_with(".sh") || pattern!(r"^#!.*sh\b").is_match(text)) {
                    self.command(dir, &text);
                }
            }
        }
    }

    /// Follows the command after a wrapper's options.
    fn wrapped(&mut self, dir: &str, words: &[String]) {
        let words: Vec<String> =
            words.iter().skip_while(|word| word.starts_with('-')).map(|word| shell::quote(word)).collect();
        self.command(dir, &words.join(" "));
    }

    /// Records the call once for each directory that it selects, without its options.
    fn manager(&mut self, call: &ProgramCall) {
        let project = self.project;
        let members = || project.members.iter().map(|member| member.dir.clone()).collect();
        let mut dirs = vec![call.dir.clone()];
        let mut operands = Vec::new();
        let mut words = call.arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let (name, attached) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let mut value = || attached.or_else(|| words.next()).unwrap_or_default();
            match name {
                "--prefix" | "--cwd" | "--dir" | "-C" => dirs = Vec::from_iter(resolve(&call.dir, value())),
                "-w" if call.program == "pnpm" => dirs = vec![".".to_owned()],
                "-w" | "--workspace" | "workspace" | "--filter" | "-F" => {
                    dirs = project.member(value()).map_or_else(members, |member| vec![member.dir.clone()]);
                }
                "-r" | "--recursive" | "--workspaces" | "-ws" | "workspaces" | "foreach" => dirs = members(),
                "run" | "run-script" | "exec" | "dlx" | "x" if operands.is_empty() => {}
                _ if word.starts_with('-') && operands.is_empty() => {}
                _ => operands.push(word.to_owned()),
            }
        }
        for dir in dirs {
            let selected = ProgramCall { dir: dir.clone(), program: call.program.clone(), arguments: operands.clone() };
            let first =
                operands.first().filter(|first| !selected.is_installation() && !has_extension(first, EXTENSIONS));
            self.found.push(selected);
            match first {
                Some(name) if project.package_in(&dir).is_some_and(|package| package.script(name).is_some()) => {
                    self.script(&dir, name)
                }
                Some(name) if name == "start" => self.command(&dir, "node server.js"),
                Some(_) => self.wrapped(&dir, &operands),
                None => {}
            }
        }
    }

    /// `name` may end with `*`.
    fn script(&mut self, dir: &str, name: &str) {
        let Some(package) = self.project.package_in(dir) else { return };
        let is_selected =
            |other: &&str| name.split_once('*').map_or(name == *other, |(prefix, _)| other.starts_with(prefix));
        for name in pairs(&package.manifest["scripts"]).map(|(name, _)| name).filter(is_selected) {
            for script in ["pre", "", "post"].iter().filter_map(|prefix| package.script(&format!("{prefix}{name}"))) {
                self.command(dir, script);
            }
        }
    }
}
