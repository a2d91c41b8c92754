//! The directory that holds a Python project, which need not be the top of the tree.

use serde_json::Value;

use super::{
    dependencies::Manifest,
    modules::{self, Module},
    pip::REQUIREMENTS,
    steps::LEGACY_PACKAGES,
};
use crate::{
    BuildPlan, FileTree, FunctionLayout, PlanRefusal,
    paths::{file_name, has_extension, join, parent},
    shell,
};

pub(super) const PYPROJECT: &str = "pyproject.toml";
pub(super) const MARKERS: [&str; 6] = [REQUIREMENTS, PYPROJECT, "uv.lock", "poetry.lock", "Pipfile.lock", "manage.py"];
/// A project in another language may have these for its tools, so they do not decide the language of a command.
const WEAK_MARKERS: [&str; 4] = ["Pipfile", "setup.py", "Requirements.txt", "requirement.txt"];
const ACTION_FILES: [&str; 4] = ["__main__.py", "main__.py", "exec", REQUIREMENTS];

pub(super) struct Project<'a> {
    pub tree: &'a FileTree,
    pub dir: String,
    /// `Null` without the file.
    pub pyproject: Value,
    /// An action's are not read.
    pub modules: Vec<Module>,
    /// The app's start command, followed by the shell scripts that it names.
    pub start: String,
    /// Like `start`, with the release command and the workers.
    pub commands: String,
    pub is_action: bool,
    pub warning: Option<String>,
}

impl<'a> Project<'a> {
    /// The top, unless only a directory that the app's entry or command names lists dependencies.
    pub fn of_app(tree: &'a FileTree, plan: &BuildPlan) -> Result<Self, PlanRefusal> {
        let start = with_scripts(tree, plan.command().unwrap_or_default());
        let commands = plan.commands().map(|command| with_scripts(tree, command) + "\n").collect();
        let target = plan.app.as_ref().and_then(|app| app.entry.as_deref()).unwrap_or(&start);

        let mut project = Self::unread(tree, ".").with_pyproject()?;
        if Manifest::find(&project).is_none() {
            let named = nested_directories(tree).into_iter().filter(|dir| is_named(dir, target));
            let mut nested = named.map(|dir| Self::unread(tree, &dir).with_pyproject());
            let listing = nested.find(|read| read.as_ref().map_or(true, |other| Manifest::find(other).is_some()));
            project = listing.transpose()?.unwrap_or(project);
        }
        Ok(Self { modules: modules::read(tree, &project.dir), start, commands, ..project })
    }

    pub fn of_action(tree: &'a FileTree) -> Result<Self, PlanRefusal> {
        Self::unread_action(tree).with_pyproject()
    }

    pub fn in_directory(tree: &'a FileTree, dir: &str) -> Result<Self, PlanRefusal> {
        Self::unread(tree, dir).with_pyproject()
    }

    /// Whether the upload has only the files that a function imports, so that its own packages cannot be built.
    pub fn is_partial(&self) -> bool {
        self.is_action && self.tree.has(FunctionLayout::FILE)
    }

    /// Finds the action's directory as its launcher does, and parses no manifest.
    pub fn unread_action(tree: &'a FileTree) -> Self {
        let wrapper = FunctionLayout::installation_in(tree)
            .or_else(|| tree.only_directory().filter(|_| !tree.has_any(&ACTION_FILES)));
        Self { is_action: true, ..Self::unread(tree, wrapper.as_deref().unwrap_or(".")) }
    }

    fn unread(tree: &'a FileTree, dir: &str) -> Self {
        let (dir, modules, start) = (dir.to_owned(), Vec::new(), String::new());
        Self {
            tree,
            dir,
            pyproject: Value::Null,
            modules,
            start,
            commands: String::new(),
            is_action: false,
            warning: None,
        }
    }

    fn with_pyproject(mut self) -> Result<Self, PlanRefusal> {
        match self.tree.toml(&self.path(PYPROJECT)) {
            Ok(document) => self.pyproject = document.unwrap_or_default(),
            Err(refusal) if self.has(REQUIREMENTS) => self.warning = Some(format!("{refusal}, so it is ignored")),
            Err(refusal) => return Err(refusal),
        }
        Ok(self)
    }

    /// The path in the tree of the project's file `name`.
    pub fn path(&self, name: &str) -> String {
        join(&self.dir, name)
    }

    pub fn has(&self, name: &str) -> bool {
        self.tree.has(&self.path(name))
    }

    /// The table `[tool.NAME]` of pyproject.toml.
    pub fn tool(&self, name: &str) -> &Value {
        &self.pyproject["tool"][name]
    }

    /// Whether the upload has a directory of installed packages. Only actions activate a `virtualenv`.
    pub fn brings_environment(&self) -> bool {
        let has = |name: &str| self.tree.entries(&self.dir).contains(&self.path(name));
        has(LEGACY_PACKAGES) || self.is_action && has("virtualenv")
    }

    /// Whether packages lie among the project's own files, as after `pip install --target .`.
    pub fn has_packages_at_top(&self) -> bool {
        self.tree.entries(&self.dir).iter().any(|path| path.ends_with(".dist-info"))
    }
}

fn with_scripts(tree: &FileTree, command: &str) -> String {
    let scripts = shell::words(command).into_iter().filter(|word| has_extension(word, &["sh"]));
    scripts.filter_map(|path| tree.read(&path)).fold(command.to_owned(), |all, text| all + "\n" + &text)
}

/// Whether the top of `tree` has any file that only Python projects have.
pub(super) fn is_project(tree: &FileTree) -> bool {
    tree.has_any(&MARKERS) || tree.has_any(&WEAK_MARKERS) || tree.is_dir("requirements")
}

/// The directories up to two levels down that have such a file, those nearest to the top first.
pub(super) fn nested_directories(tree: &FileTree) -> Vec<String> {
    let is_marker = |path: &str| MARKERS.iter().chain(&WEAK_MARKERS).any(|name| *name == file_name(path));
    let files = tree.find(3, &modules::NOT_SEARCHED, |path| path.contains('/') && is_marker(path));
    let mut directories: Vec<String> = files.iter().map(|path| parent(path).to_owned()).collect();
    directories.dedup();
    directories
}

/// Whether a word of `target`, a command or an entry, is `dir` or a path or module in it.
fn is_named(dir: &str, target: &str) -> bool {
    let dotted = |path: &str| path.trim_start_matches("./").replace(['/', ':', ';'], ".") + ".";
    shell::words(target).iter().flat_map(|word| word.split('=')).any(|word| dotted(word).starts_with(&dotted(dir)))
}

/// The strings of a TOML or JSON array.
pub(super) fn strings(list: &Value) -> impl Iterator<Item = &str> {
    items(list).filter_map(Value::as_str)
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn fields(table: &Value) -> impl Iterator<Item = (&String, &Value)> {
    table.as_object().into_iter().flatten()
}
