//! Finds the imports of a JavaScript or TypeScript file.

use std::{collections::HashSet, path::Path};

use tree_sitter::Node;
use tree_sitter_typescript::{LANGUAGE_TSX, LANGUAGE_TYPESCRIPT};

use crate::{
    paths::has_extension,
    syntax::{ParsedFile, Resource, children, line_of},
};

const TYPESCRIPT: [&str; 4] = ["ts", "mts", "cts", "tsx"];

#[derive(Debug, Default)]
pub(super) struct Module {
    pub imports: Vec<Import>,
    pub resources: Vec<Resource>,
    /// Whether it has `import` or `export` statements.
    pub has_module_syntax: bool,
    /// Whether it uses `require` or `__dirname` without defining it, which an ES module cannot.
    pub needs_common_js: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Import {
    /// Of a computed import, only the beginning.
    pub specifier: String,
    pub line: usize,
    pub is_require: bool,
    pub is_computed: bool,
    /// Whether the code handles its failure.
    pub is_optional: bool,
}

impl Module {
    pub fn read(path: &Path) -> Self {
        let language = if has_extension(path, &TYPESCRIPT[..3]) { LANGUAGE_TYPESCRIPT } else { LANGUAGE_TSX };
        let file = ParsedFile::read(path, &language.into());
        file.map(|file| Self::of(&file, has_extension(path, &TYPESCRIPT))).unwrap_or_default()
    }

    fn of(file: &ParsedFile, is_typescript: bool) -> Self {
        let values = value_names(file);
        let mut module = Self::default();
        file.walk(|node, ancestors| match node.kind() {
            "import_statement" | "export_statement" => {
                module.has_module_syntax = true;
                let is_erased = is_typescript && has_only_types(file, node, &values);
                module.imports.extend(static_import(file, node).filter(|_| !is_erased));
            }
            "call_expression" => module.imports.extend(call_import(file, node, ancestors)),
            _ => {}
        });
        let lacks_require = values.contains("require") && !values.contains("createRequire");
        module.needs_common_js = lacks_require || values.contains("__dirname") && !file.text.contains("import.meta");
        let is_location = |node: Node<'_>| matches!(file.text_of(node), "__dirname" | "import.meta");
        module.resources = file.resources("string_fragment", is_location);
        module
    }
}

/// The names that the file uses as values, outside its imports.
fn value_names(file: &ParsedFile) -> HashSet<&str> {
    let mut names = HashSet::new();
    file.walk(|node, ancestors| {
        let is_name = matches!(node.kind(), "identifier" | "shorthand_property_identifier");
        let is_import = ancestors.get(1).is_some_and(|statement| statement.kind() == "import_statement");
        let is_type =
            ancestors.last().is_some_and(|parent| matches!(parent.kind(), "nested_type_identifier" | "type_query"));
        if is_name && !is_import && !is_type {
            names.insert(file.text_of(node));
        }
    });
    names
}

/// Whether the compiler erases `statement`, because none of its names is among the `values`.
fn has_only_types(file: &ParsedFile, statement: Node<'_>, values: &HashSet<&str>) -> bool {
    if children(statement).any(|child| child.kind() == "type") {
        return true;
    }
    let Some(clause) = children(statement).find(|child| child.kind() == "import_clause") else { return false };
    let mut waiting = vec![clause];
    while let Some(node) = waiting.pop() {
        // JSX uses `React` without naming it.
        if node.kind() == "identifier" && (values.contains(file.text_of(node)) || file.text_of(node) == "React") {
            return false;
        }
        waiting.extend(children(node));
    }
    true
}

fn static_import(file: &ParsedFile, statement: Node<'_>) -> Option<Import> {
    let assignment = children(statement).find(|child| child.kind() == "import_require_clause");
    let source = assignment.unwrap_or(statement).child_by_field_name("source")?;
    let (specifier, _) = literal(file, source)?;
    let is_require = assignment.is_some();
    Some(Import { specifier, line: line_of(source), is_require, is_computed: false, is_optional: false })
}

fn call_import(file: &ParsedFile, call: Node<'_>, ancestors: &[Node<'_>]) -> Option<Import> {
    let is_require = match file.text_of(call.child_by_field_name("function")?) {
        "require" | "require.resolve" => true,
        "import" => false,
        _ => return None,
    };
    let argument =
        children(call.child_by_field_name("arguments")?).find(|it| it.is_named() && it.kind() != "comment")?;
    let (specifier, is_computed) = literal(file, argument)?;
    // `typeof import('x')` and `import('x').Type` are types.
    if ancestors.iter().any(|ancestor| ancestor.kind().starts_with("type_")) {
        return None;
    }
    Some(Import {
        specifier,
        line: line_of(call),
        is_require,
        is_computed,
        is_optional: is_caught(file, call, ancestors),
    })
}

/// The text that `node` begins with, and whether something computed follows.
fn literal(file: &ParsedFile, node: Node<'_>) -> Option<(String, bool)> {
    let mut first = node;
    while first.kind() == "binary_expression" {
        first = first.child_by_field_name("left")?;
    }
    let parts: Vec<Node<'_>> = children(first).filter(Node::is_named).collect();
    let start = parts.first().filter(|part| part.kind() == "string_fragment")?;
    Some((file.text_of(*start).to_owned(), first != node || parts.len() > 1))
}

fn is_caught(file: &ParsedFile, call: Node<'_>, ancestors: &[Node<'_>]) -> bool {
    let property = ancestors.last().and_then(|parent| parent.child_by_field_name("property"));
    let guards = |statement: &Node<'_>| {
        let body = statement.child_by_field_name("handler").and(statement.child_by_field_name("body"));
        statement.kind() == "try_statement" && body.is_some_and(|body| body.byte_range().contains(&call.start_byte()))
    };
    property.is_some_and(|property| file.text_of(property) == "catch") || ancestors.iter().any(guards)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> String {
        let module = Module::of(&ParsedFile::parse(text.to_owned(), &LANGUAGE_TYPESCRIPT.into()).unwrap(), true);
        let mark = |import: &Import| {
            if import.is_optional {
                "?"
            } else if import.is_computed {
                "*"
            } else {
                ""
            }
        };
        Vec::from_iter(module.imports.iter().map(|it| format!("{}{}", it.specifier, mark(it)))).join(" ")
    }

    #[test]
    fn only_what_runs_is_an_import() {
        for (text, expected) in [
            ("import a, {b as c} from 'a'; import 'b'; export * from \"c\"; c()", "a b c"),
            ("import * as a from 'a'; import b = require('b'); const x = {a}", "a b"),
            ("function f() { return [require(`a`), import(/* why */ 'b'), require.resolve('c')] }", "a b c"),
            ("// require('a')\nconst b = \"require('b')\", c = /require('c')/, d = `import('d')`; e.require('e')", ""),
            ("import type A from 'a'; export type {B} from 'b'; import {C} from 'c'; let x: C", ""),
            ("import * as a from 'a'; import {b} from 'b'; let x: a.T, y: typeof b, z: import('c').T", ""),
            (
                "try { require('a') } catch { require('b') } import('c').catch(f); try { require('d') } finally {}",
                "a? b c? d",
            ),
            ("require('./a/' + x + '.js'); import(`./b/${x}`); require(x)", "./a/* ./b/*"),
            ("import 'a'\nconst = (;\nimport 'b'", "a b"),
        ] {
            assert_eq!(found(text), expected, "{text}");
        }
    }
}
