//! Finds the imports of a Python file.

use std::path::Path;

use tree_sitter::Node;
use tree_sitter_python::LANGUAGE;

use crate::syntax::{ParsedFile, Resource, children, line_of};

#[derive(Debug, Default)]
pub(super) struct Module {
    pub imports: Vec<Import>,
    pub resources: Vec<Resource>,
}

#[derive(Debug)]
pub(super) struct Import {
    /// With the leading dots of a relative import.
    pub module: String,
    /// What follows `import` in a `from` statement. Each may be a submodule.
    pub names: Vec<String>,
    pub line: usize,
    /// Whether the code handles its failure, or needs it only under a condition.
    pub is_optional: bool,
}

impl Module {
    pub fn read(path: &Path) -> Self {
        ParsedFile::read(path, &LANGUAGE.into()).map(|file| Self::of(&file)).unwrap_or_default()
    }

    fn of(file: &ParsedFile) -> Self {
        let mut imports = Vec::new();
        file.walk(|node, ancestors| {
            let found = match node.kind() {
                "import_statement" => names(file, node).into_iter().map(|module| (module, Vec::new())).collect(),
                "import_from_statement" => {
                    let module = node.child_by_field_name("module_name").map(|module| without_spaces(file, module));
                    Vec::from_iter(module.map(|module| (module, names(file, node))))
                }
                "call" => Vec::from_iter(dynamic_import(file, node).map(|module| (module, Vec::new()))),
                _ => return,
            };
            if found.is_empty() || ancestors.iter().any(|ancestor| never_runs(file, *ancestor, node)) {
                return;
            }
            let is_optional = ancestors.iter().any(|ancestor| makes_optional(file, *ancestor));
            imports.extend(found.into_iter().map(|(module, names)| Import {
                module,
                names,
                line: line_of(node),
                is_optional,
            }));
        });
        let is_location = |node: Node<'_>| node.kind() == "identifier" && file.text_of(node) == "__file__";
        Self { imports, resources: file.resources("string_content", is_location) }
    }
}

fn names(file: &ParsedFile, statement: Node<'_>) -> Vec<String> {
    let mut cursor = statement.walk();
    let listed = statement.children_by_field_name("name", &mut cursor);
    listed.map(|name| without_spaces(file, name.child_by_field_name("name").unwrap_or(name))).collect()
}

fn without_spaces(file: &ParsedFile, node: Node<'_>) -> String {
    file.text_of(node).replace(|c: char| c.is_whitespace() || c == '\\', "")
}

fn dynamic_import(file: &ParsedFile, call: Node<'_>) -> Option<String> {
    let function = file.text_of(call.child_by_field_name("function")?);
    let argument = children(call.child_by_field_name("arguments")?).find(Node::is_named)?;
    let parts: Vec<Node<'_>> = children(argument).collect();
    let is_import = matches!(function, "importlib.import_module" | "import_module" | "__import__");
    match parts[..] {
        [_, content, _] if is_import && content.kind() == "string_content" => Some(file.text_of(content).to_owned()),
        _ => None,
    }
}

/// Whether `node` is in the branch of `statement` that only type checkers or a direct start take.
fn never_runs(file: &ParsedFile, statement: Node<'_>, node: Node<'_>) -> bool {
    let condition = statement.child_by_field_name("condition").map_or("", |condition| file.text_of(condition));
    let is_main_guard = condition.starts_with("__name__ ==") && condition.contains("__main__");
    let branch = statement.child_by_field_name("consequence");
    (matches!(condition, "TYPE_CHECKING" | "typing.TYPE_CHECKING") || is_main_guard)
        && branch.is_some_and(|branch| branch.byte_range().contains(&node.start_byte()))
}

fn makes_optional(file: &ParsedFile, statement: Node<'_>) -> bool {
    let first_line = |node: Node<'_>| file.text_of(node).lines().next().unwrap_or_default();
    let catches = |line: &str| line.contains("ImportError") || line.contains("ModuleNotFoundError");
    match statement.kind() {
        "try_statement" => children(statement)
            .filter(|it| it.kind() == "except_clause")
            .map(first_line)
            .any(|line| catches(line) || line.starts_with("except:")),
        "with_statement" => catches(first_line(statement)),
        "if_statement" => ["sys.", "os.name", "platform."].iter().any(|sign| first_line(statement).contains(sign)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> String {
        let module = Module::of(&ParsedFile::parse(text.to_owned(), &LANGUAGE.into()).unwrap());
        let describe = |it: &Import| format!("{}{:?}{}", it.module, it.names, if it.is_optional { "?" } else { "" });
        Vec::from_iter(module.imports.iter().map(describe)).join(" ").replace("[]", "").replace('"', "")
    }

    #[test]
    fn only_what_runs_is_an_import() {
        for (text, expected) in [
            ("import a.b as c, d\nfrom ..e import (f,\n g as h)\nfrom . import *", "a.b d ..e[f, g] ."),
            ("def f():\n  import a; return importlib.import_module('b'), import_module(f'c{x}')", "a b"),
            ("'''\nimport a\n'''\n# import b", ""),
            ("if TYPE_CHECKING:\n  import a\nelse:\n  import b\nif __name__ == '__main__':\n  import c", "b"),
            (
                "try:\n  import a\nexcept ImportError:\n  import b\ntry:\n  import c\nexcept KeyError:\n  pass",
                "a? b? c",
            ),
            ("with suppress(ImportError):\n  import a\nif sys.platform == 'win32':\n  import b", "a? b?"),
        ] {
            assert_eq!(found(text), expected, "{text}");
        }
    }
}
