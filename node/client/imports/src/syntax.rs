//! What the parsers of both languages share. They recover from syntax errors, which the node reports.

use std::{collections::BTreeMap, iter, path::Path};

use tree_sitter::{Language, Node, Parser, Tree};
use whisp_plan::{FileTree, paths::file_name};

/// A path that a module builds from its own location, as in `join(__dirname, 'mail', 'welcome.html')`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// The string literals of its line.
    pub segments: Vec<String>,
    pub line: usize,
}

pub(crate) struct ParsedFile {
    pub text: String,
    tree: Tree,
}

impl ParsedFile {
    /// `None` unless it is text of at most 1 MB. A larger file is a bundle, which has what it imports.
    pub fn read(path: &Path, language: &Language) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        Self::parse(FileTree::folder(path.parent()?).read(file_name(name))?, language)
    }

    pub fn parse(text: String, language: &Language) -> Option<Self> {
        let mut parser = Parser::new();
        parser.set_language(language).expect("the grammars suit the library");
        let tree = parser.parse(&text, None)?;
        Some(Self { text, tree })
    }

    /// Calls `visit` with each node in the order of the text, and with its ancestors, the outermost first.
    pub fn walk<'a>(&'a self, mut visit: impl FnMut(Node<'a>, &[Node<'a>])) {
        let (mut cursor, mut ancestors) = (self.tree.walk(), Vec::new());
        loop {
            let node = cursor.node();
            visit(node, &ancestors);
            if cursor.goto_first_child() {
                ancestors.push(node);
                continue;
            }
            while !cursor.goto_next_sibling() {
                if !cursor.goto_parent() {
                    return;
                }
                ancestors.pop();
            }
        }
    }

    pub fn text_of(&self, node: Node<'_>) -> &str {
        self.text.get(node.byte_range()).unwrap_or_default()
    }

    /// The resources of the lines that have a node for which `is_location` is true. `literal` is the kind of a
    /// string's content.
    pub fn resources(&self, literal: &str, is_location: impl Fn(Node<'_>) -> bool) -> Vec<Resource> {
        let mut lines: BTreeMap<usize, (bool, Vec<String>)> = BTreeMap::new();
        self.walk(|node, _| {
            if node.kind() == literal {
                lines.entry(line_of(node)).or_default().1.push(self.text_of(node).to_owned());
            } else if is_location(node) {
                lines.entry(line_of(node)).or_default().0 = true;
            }
        });
        let located =
            lines.into_iter().filter(|(_, (has_location, segments))| *has_location && segments.len() <= MAX_SEGMENTS);
        located.map(|(line, (_, segments))| Resource { segments, line }).collect()
    }
}

/// A line with more literals is minified code.
const MAX_SEGMENTS: usize = 8;

pub(crate) fn line_of(node: Node<'_>) -> usize {
    node.start_position().row + 1
}

pub(crate) fn children(node: Node<'_>) -> impl Iterator<Item = Node<'_>> {
    let mut cursor = node.walk();
    let mut has_next = cursor.goto_first_child();
    iter::from_fn(move || {
        let child = has_next.then(|| cursor.node())?;
        has_next = cursor.goto_next_sibling();
        Some(child)
    })
}
