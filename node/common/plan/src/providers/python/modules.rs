//! What a Python source file shows of apps. It is searched as text, so it may be written for any version.

use whisp_base::text;

use super::NAME;
use crate::{
    FileTree,
    frameworks::{self, PythonFramework, PythonStart, Serving},
    paths::{has_extension, join},
};

/// Directories whose sources say nothing about how the app starts.
pub(super) const NOT_SEARCHED: [&str; 12] = [
    "test",
    "tests",
    "examples",
    "docs",
    "dist",
    "build",
    "public",
    "static",
    "vendor",
    "site-packages",
    "venv",
    "migrations",
];
const DEPTH: usize = 4;
const MAX_BYTES: u64 = 1 << 20;
/// Of one module.
const MAX_APPS: usize = 20;

pub(super) struct Module {
    pub path: String,
    pub text: String,
    /// The dotted names in its import statements.
    imported: Vec<String>,
}

/// A framework's app in a module.
pub(super) struct FoundApp {
    pub framework: &'static str,
    pub package: &'static str,
    pub row: &'static PythonFramework,
    /// What follows the colon of its entry, such as `app` or `create_app()`. A script has none.
    pub object: Option<String>,
    /// The function that makes it.
    pub factory: Option<Factory>,
}

pub(super) struct Factory {
    pub name: String,
    pub needs_arguments: bool,
}

/// The modules in `dir`, those nearest to it first.
pub(super) fn read(tree: &FileTree, dir: &str) -> Vec<Module> {
    let paths = tree.subtree(dir).find(DEPTH, &NOT_SEARCHED, |path| has_extension(path, &["py"]));
    paths.iter().filter_map(|path| Module::read(tree, &join(dir, path))).collect()
}

fn rows() -> impl Iterator<Item = FoundApp> {
    frameworks::of(NAME).filter_map(|framework| match &framework.serving {
        Serving::Python(row) => {
            Some(FoundApp { framework: framework.name, package: framework.package, row, object: None, factory: None })
        }
        _ => None,
    })
}

impl Module {
    pub fn read(tree: &FileTree, path: &str) -> Option<Self> {
        // A module may declare any encoding.
        let text = text::scan(&tree.head(path, MAX_BYTES)?).replace('\r', "\n");
        let statements = text.lines().map(str::trim_start).filter_map(|line| match line.split_once(' ')? {
            ("from", rest) => rest.split_once(" import").map(|(module, _)| module),
            ("import", rest) => Some(rest),
            _ => None,
        });
        let names =
            statements.flat_map(|list| list.split([',', ';'])).filter_map(|name| name.split_whitespace().next());
        Some(Self { path: path.to_owned(), imported: names.map(str::to_owned).collect(), text })
    }

    /// Its dotted name with `dir` on the search path.
    pub fn name_in(&self, dir: &str) -> String {
        let path = self.path.strip_prefix(&format!("{dir}/")).unwrap_or(&self.path);
        path.trim_end_matches(".py").trim_end_matches("/__init__").replace('/', ".")
    }

    /// Whether it imports `module` or a part of it.
    pub fn imports(&self, module: &str) -> bool {
        self.imported
            .iter()
            .filter_map(|name| name.strip_prefix(module))
            .any(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// Whether a line other than a comment has `text`.
    pub fn mentions(&self, text: &str) -> bool {
        self.text.contains(text)
            && self.text.lines().any(|line| line.contains(text) && !line.trim_start().starts_with('#'))
    }

    pub fn installs_django_app(&self, module: &str) -> bool {
        self.text.contains("INSTALLED_APPS")
            && ['"', '\''].iter().any(|quote| self.text.contains(&format!("{quote}{module}{quote},")))
    }

    /// Objects in the order of the text, then scripts.
    pub fn apps(&self) -> Vec<FoundApp> {
        let is_possible = |app: &FoundApp| {
            (app.row.is_unmistakable || self.imports(app.row.module)) && self.text.contains(app.row.sign)
        };
        let (scripts, objects): (Vec<_>, Vec<_>) =
            rows().filter(is_possible).partition(|app| matches!(app.row.start, PythonStart::Command(_)));
        if objects.is_empty() {
            return scripts;
        }
        let calls = pattern!(
            r"(?m)^([ \t]*)(?:return |(\w+)(?:[ \t]*,[^=\n]*|[ \t]*:[^=\n]+| = \w+)?[ \t]*=)\s*(?:\w*(?:Cling|WhiteNoise)\()*([\w.]+\()"
        );
        let calls = calls.captures_iter(&self.text).filter_map(|call| {
            let is_called =
                |sign: &str| call[3].strip_suffix(sign).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
            Some((objects.iter().find(|app| is_called(app.row.sign))?, call))
        });
        let found = calls.take(MAX_APPS).filter_map(|(app, call)| {
            let variable = call.get(2).map(|name| name.as_str().to_owned());
            let (object, factory) = if call[1].is_empty() {
                (variable?, None)
            } else {
                self.nested_object(call.get(0)?.start(), variable)?
            };
            Some(FoundApp { object: Some(object + app.row.attribute), factory, ..*app })
        });
        found.chain(scripts).collect()
    }

    /// How to get an app that is made in the indented line at `offset`.
    fn nested_object(&self, offset: usize, variable: Option<String>) -> Option<(String, Option<Factory>)> {
        let block = pattern!(r"(?m)^(?:def|async|class|if|else|elif|try|except|with)\b.*")
            .find_iter(&self.text[..offset])
            .last()?;
        let definition = pattern!(r"(?m)^def (\w+)\(\s*(\w+\s*(?::(?:\[[^\]]*\]|[^=,)\[])*)?[,)])?");
        // The conventional factory may leave the call to a helper.
        let conventional = definition.captures_iter(&self.text).find(|found| is_conventional_factory(&found[1]));
        let enclosing =
            || definition.captures_at(&self.text, block.start()).filter(|_| block.as_str().starts_with("def"));
        let Some(function) = conventional.or_else(enclosing) else {
            let is_global = !pattern!(r"^(?:async|class)|__main__").is_match(block.as_str());
            return Some((variable.filter(|_| is_global)?, None));
        };
        let factory = Factory { name: function[1].to_owned(), needs_arguments: function.get(2).is_some() };
        let called = factory.name.contains("app").then(|| format!("{}()", factory.name));
        Some((self.result_of(&factory.name).or(called)?, Some(factory)))
    }

    /// The global variable that gets the result of `function`.
    pub fn result_of(&self, function: &str) -> Option<String> {
        let mut calls =
            pattern!(r"(?m)^(\w+)[ \t]*(?::[^=\n]+|= \w+ )?=\s*(?:\w+\.)*(\w+)\(").captures_iter(&self.text);
        calls.find(|call| &call[2] == function).map(|call| call[1].to_owned())
    }
}

impl FoundApp {
    /// Whether a best-known framework makes it in the conventional way.
    pub fn is_evident(&self) -> bool {
        self.row.is_unmistakable && self.factory.as_ref().is_none_or(|factory| is_conventional_factory(&factory.name))
    }
}

fn is_conventional_factory(name: &str) -> bool {
    matches!(name, "create_app" | "make_app")
}
