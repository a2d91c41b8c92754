//! Guesses whether a function cannot load. The grammars lag behind the languages, so only a runtime can confirm it.

use tree_sitter::{Language, Node};
use tree_sitter_typescript::{LANGUAGE_TSX, LANGUAGE_TYPESCRIPT};
use whisp_plan::{
    FileTree, javascript,
    paths::{file_name, has_extension},
};

use crate::syntax::{ParsedFile, children};

/// Of all the source that is parsed.
const MAX_PARSED_BYTES: usize = 1 << 20;
const DEPTH: usize = 4;
const SKIPPED: [&str; 5] = ["node_modules", "virtualenv", "site-packages", "test", "tests"];
const PYTHON_ENTRIES: [&str; 3] = ["__main__.py", "main__.py", "exec"];

#[derive(Clone, Copy)]
pub enum FunctionCode<'a> {
    Text(&'a str),
    Archive(&'a FileTree),
}

/// Whether the JavaScript or Python `code` seems to have a syntax error, or to lack the function `main`.
pub fn looks_broken(kind: &str, main: &str, code: FunctionCode<'_>) -> bool {
    let is_python = match kind.split(':').next() {
        Some("python") => true,
        Some("nodejs") => false,
        _ => return false,
    };
    let sources = match code {
        FunctionCode::Text(text) => vec![(if is_python { "a.py" } else { "a.js" }.to_owned(), text.to_owned())],
        FunctionCode::Archive(tree) => sources(tree, is_python),
    };
    // What is not read, such as a bundle, is a tool's output.
    if sources.is_empty() || sources[0].1.len() > MAX_PARSED_BYTES {
        return false;
    }
    let lacks_entry = match code {
        FunctionCode::Text(_) => false,
        FunctionCode::Archive(tree) if is_python => {
            tree.find(2, &SKIPPED, |path| PYTHON_ENTRIES.contains(&file_name(path))).is_empty()
        }
        FunctionCode::Archive(_) => !sources.iter().any(|(path, text)| is_typescript(path) || text.contains("export")),
    };
    let function = main.rsplit('.').next().unwrap_or(main);
    let (mut has_mistake, mut names_function) = (false, false);
    for (path, text) in sources {
        let Some(file) = ParsedFile::parse(text, &language(&path)) else { return false };
        file.walk(|node, _| {
            has_mistake |= node.is_error() || node.is_missing() || is_wrongly_accepted(&path, node);
            names_function |= node.child_count() == 0 && file.text_of(node) == function;
        });
    }
    lacks_entry || has_mistake || !names_function
}

/// The paths and texts of the files nearest to the top.
fn sources(tree: &FileTree, is_python: bool) -> Vec<(String, String)> {
    let is_source = |path: &str| if is_python { has_extension(path, &["py"]) } else { javascript::is_source(path) };
    let read = tree.find(DEPTH, &SKIPPED, is_source).into_iter().filter_map(|path| Some((tree.read(&path)?, path)));
    let mut bytes = 0;
    let within_limit = read.take_while(|(text, _)| {
        bytes += text.len();
        bytes <= MAX_PARSED_BYTES
    });
    within_limit.map(|(text, path)| (path, text)).collect()
}

fn is_typescript(path: &str) -> bool {
    has_extension(path, &["ts", "mts", "cts", "tsx"])
}

fn language(path: &str) -> Language {
    match path {
        _ if has_extension(path, &["py"]) => tree_sitter_python::LANGUAGE.into(),
        _ if has_extension(path, &["jsx", "tsx"]) => LANGUAGE_TSX.into(),
        _ => LANGUAGE_TYPESCRIPT.into(),
    }
}

/// The grammars also accept Python 2, wrong indentation, and types in JavaScript.
fn is_wrongly_accepted(path: &str, node: Node<'_>) -> bool {
    match node.kind() {
        "print_statement" | "exec_statement" => true,
        "type_annotation" => !is_typescript(path),
        "block" | "module" if has_extension(path, &["py"]) => {
            let statements: Vec<Node<'_>> = children(node).filter(|it| it.is_named() && !it.is_extra()).collect();
            let Some(first) = statements.first() else { return node.kind() == "block" };
            statements.windows(2).any(|pair| {
                let (previous, start) = (pair[0].end_position(), pair[1].start_position());
                start.row > previous.row && start.column != first.start_position().column
            })
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_a_single_file_raises_doubt() {
        for (kind, code, expected) in [
            ("nodejs:22", "const main = async ({ a }) => a?.b ?? (await import('c'))", false),
            ("nodejs:22", "module.exports = { main() {} }", false),
            ("nodejs:22", "function main( {", true),
            ("nodejs:22", "function main() {", true),
            ("nodejs:22", "function main(a: number) {}", true),
            ("nodejs:22", "// main\nfunction handler() {}", true),
            ("python:3", "import a; import b\n  # c\ndef main(args):\n    print('a')\n    return {}\n", false),
            ("python:3", "from lib import main", false),
            ("python:3", "def main(args)\n    return {}\n", true),
            ("python:3", "def main(args):\nreturn {}\n", true),
            ("python:3", "def main(args):\n    a = 1\n      return {}\n", true),
            ("python:3", "def main(args):\n    a = 1\n  return {}\n", true),
            ("python:3", "def main(args):\n    print 'a'\n", true),
            ("python:3", "if __name__ == '__main__':\n    pass\n", true),
            ("php:8", "(", false),
        ] {
            assert_eq!(looks_broken(kind, "main", FunctionCode::Text(code)), expected, "{code}");
        }
    }

    #[test]
    fn an_archive_needs_an_entry_and_sound_files_of_its_own() {
        let (index, python) = (("index.js", "exports.run = () => ({})"), "def run(args):\n    return {}\n");
        type Files<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, Files<'_>, bool); 7] = [
            ("nodejs:22", &[index, ("node_modules/a/a.js", "(")], false),
            ("nodejs:22", &[index, ("lib/a.js", "(")], true),
            ("nodejs:22", &[("index.js", "function run() {}")], true),
            ("nodejs:22", &[("index.ts", "export const run = (a: number) => a")], false),
            ("python:3", &[("__main__.py", python)], false),
            ("python:3", &[("app.py", python)], true),
            ("python:3", &[("exec", "")], false),
        ];
        for (kind, files, expected) in cases {
            let tree = FileTree::memory(files.iter().copied());
            assert_eq!(looks_broken(kind, "index.run", FunctionCode::Archive(&tree)), expected, "{files:?}");
        }
    }
}
