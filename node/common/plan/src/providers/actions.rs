//! Actions in Go, Java, PHP, Ruby and Swift. The build joins the source with a launcher from `launchers/actions/`, and
//! leaves a program named `exec`, which containers run like a precompiled action.

pub(crate) mod go;
pub(crate) mod java;
pub(crate) mod php;
pub(crate) mod ruby;
pub(crate) mod swift;
#[cfg(test)]
mod tests;

use protocol::toolchain::Tool;
use regex::Regex;

use crate::{
    BuildNeed, BuildPlan, BuildStep, FileTree, IfUnmet, PlanRefusal, PlanSettings, StepOperation, ToolchainNeed,
    VersionRange,
    paths::{file_name, has_extension, join},
    provider::ActionProvider,
};

/// This directory beside `exec` says that the program has one of Whisp's launchers.
pub const LAUNCHER_DIR: &str = ".whisp-action";
/// This file in [`LAUNCHER_DIR`] says that the launcher is compiled into the program, as in Go and Swift.
pub const COMPILED_LAUNCHER: &str = "main";
const EXECUTABLE: &str = "exec";

/// Whether a build turns actions of `kind` into an executable.
pub fn builds_executable(kind: &str) -> bool {
    whisp_public_api::languages::compiler_of(kind).is_some()
}

/// The first error of a compiler, or of a check that the plan adds, in a build's output.
pub fn first_error(lines: &[String]) -> Option<&str> {
    let located = pattern!(
        r"(?x) \.swift:\d+:\d+:\ error:\ | \.java:\d+:\ error:\ | ^\[ERROR\]\ .*\.java:\[ | ^\S+\.go:\d+:\d+:\ | ^go\.mod:\d+:
        | ^PHP\ (Parse|Fatal)\ error: | \.rb:\d+:\ .*(syntax\ error|SyntaxError|unterminated) | ^error:\ (--main|composer\.json)\x20
        | ^error:\ the\ build\ cannot\ download\x20"
    );
    lines.iter().map(|line| line.trim()).find(|line| located.is_match(line))
}

/// Whether a build's output says that Maven could not download something, which no other release of Java would change.
pub fn reports_failed_download(lines: &[String]) -> bool {
    let failure = pattern!(r"^error: the build cannot download |\[ERROR\] .*(Could not transfer|No plugin found) ");
    lines.iter().any(|line| failure.is_match(line.trim()))
}

pub(crate) struct ActionLanguage {
    tool: Tool,
    source_file: &'static str,
    /// Names and extensions that mark the top of a project.
    top_entries: &'static [&'static str],
    top_extensions: &'static [&'static str],
    /// Whether the kinds also take an executable in place of source.
    takes_executables: bool,
    add_steps: fn(&mut ActionBuild<'_>) -> Result<(), PlanRefusal>,
}

impl ActionLanguage {
    /// The top of the archive, or the directory that wraps the project.
    fn project_dir(&self, tree: &FileTree) -> String {
        let is_marker =
            |name: &String| self.top_entries.contains(&name.as_str()) || has_extension(name, self.top_extensions);
        let is_top = |dir: &str| tree.subtree(dir).entries(".").iter().any(is_marker);
        tree.only_directory().filter(|dir| !is_top(".") && is_top(dir)).unwrap_or_else(|| ".".to_owned())
    }
}

impl ActionProvider for ActionLanguage {
    fn family(&self) -> &'static str {
        self.tool.as_str()
    }

    fn source_file_name(&self) -> Option<&'static str> {
        Some(self.source_file)
    }

    fn need(&self, tree: &FileTree, settings: &PlanSettings) -> BuildNeed {
        if self.takes_executables && is_precompiled(tree, settings) {
            BuildNeed::Nothing
        } else {
            BuildNeed::Compilation
        }
    }

    fn plan(&self, tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
        let dir = self.project_dir(tree);
        let plan = BuildPlan { language: self.family().to_owned(), ..BuildPlan::default() };
        let mut build = ActionBuild { tree: tree.subtree(&dir), dir, settings, plan };
        if build.tree.is_dir(EXECUTABLE) {
            refuse!("the directory `{EXECUTABLE}` has the name of the program that the build writes; rename it");
        }
        if let Some(command) = &settings.build {
            build.plan.build_command = Some(command.clone());
            build.run(command, "the action names this build command");
        }
        (self.add_steps)(&mut build)?;
        Ok(build.plan)
    }
}

fn is_precompiled(tree: &FileTree, settings: &PlanSettings) -> bool {
    let mut entries = tree.entries(".");
    if settings.is_single_file {
        let mut heads = entries.iter().filter_map(|path| tree.head(path, 5));
        return heads.any(|head| head.starts_with(b"#!") || head == b"\xef\xbb\xbf#!");
    }
    entries.extend(tree.only_directory().iter().flat_map(|dir| tree.entries(dir)));
    entries.iter().any(|path| file_name(path) == EXECUTABLE && !tree.is_dir(path))
}

/// A plan in progress. Paths are relative to the project.
struct ActionBuild<'a> {
    tree: FileTree,
    /// Where the project is in the archive.
    dir: String,
    settings: &'a PlanSettings,
    plan: BuildPlan,
}

impl ActionBuild<'_> {
    /// The name of the action's function. It becomes part of generated code, so it must match `syntax`.
    fn main(&self, syntax: &Regex) -> Result<String, PlanRefusal> {
        let main = self.settings.main.as_deref().filter(|main| !main.is_empty()).unwrap_or("main");
        if !syntax.is_match(main) {
            refuse!("--main `{}` is not the name of a function", main.escape_debug());
        }
        Ok(main.to_owned())
    }

    fn require_file(&self, path: &str) -> Result<(), PlanRefusal> {
        if !self.tree.has(path) {
            refuse!("the archive has no {path} at its top, where the action's function must be");
        }
        Ok(())
    }

    fn require_tool(&mut self, tool: Tool, oldest: &str, reason: impl Into<String>) {
        self.require_range(tool, VersionRange::at_least(oldest).unwrap_or_default(), reason);
    }

    fn require_range(&mut self, tool: Tool, range: VersionRange, reason: impl Into<String>) {
        self.plan.toolchains.push(ToolchainNeed {
            tool,
            range,
            at_runtime: !matches!(tool, Tool::Go | Tool::Maven),
            if_unmet: IfUnmet::Refuse,
            reason: reason.into(),
        });
    }

    fn run(&mut self, command: impl Into<String>, reason: &str) {
        self.plan.build.push(BuildStep::run_in(&self.dir, command, reason));
    }

    fn write(&mut self, path: &str, text: impl Into<String>, reason: &str) {
        let write =
            StepOperation::Write { path: join(&self.dir, path), text: text.into(), executable: path == EXECUTABLE };
        self.plan.build.push(BuildStep::new(write, reason));
    }

    fn write_launcher(&mut self, path: &str, text: impl Into<String>) {
        self.write(path, text, "the launcher calls the action's function");
    }

    /// Creates [`LAUNCHER_DIR`] for a launcher that is compiled into the program.
    fn mark_launcher(&mut self, main: &str) {
        let path = format!("{LAUNCHER_DIR}/{COMPILED_LAUNCHER}");
        self.write(&path, format!("{main}\n"), "containers wait for the launcher's start");
    }

    fn write_start_script(&mut self, commands: &str) {
        self.write(EXECUTABLE, format!("#!/bin/sh\n{commands}\n"), "containers start this program");
    }
}

/// Go or Java source in which declarations can be searched.
fn without_comments_and_strings(source: &str) -> String {
    let skipped = pattern!(r#"(?s)//[^\n]*|/\*.*?\*/|""".*?"""|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|`[^`]*`"#);
    skipped.replace_all(source, " ").into_owned()
}
