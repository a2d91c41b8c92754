//! Which files of a build's context reach an image.

use glob::{MatchOptions, Pattern};

use super::{Location, dockerfile};
use crate::{FileTree, paths::join};

const MAX_RULES: usize = 1000;

/// The lines of a `.dockerignore`. Unlike Git's, they are anchored, and may bring back a file of an excluded directory.
pub struct DockerIgnore(Vec<Rule>);

/// The sources of a Dockerfile's `COPY` and `ADD` instructions.
pub struct CopiedSources(Vec<Pattern>);

struct Rule {
    pattern: Pattern,
    is_exception: bool,
}

impl DockerIgnore {
    /// The paths that are matched later begin with `context`.
    pub fn new(context: &str, text: &str) -> Self {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rule = |line: &str| {
            let pattern = pattern(context, line.trim_start_matches('!').trim())?;
            Some(Rule { pattern, is_exception: line.starts_with('!') })
        };
        Self(lines.filter_map(rule).take(MAX_RULES).collect())
    }

    pub fn excludes(&self, path: &str) -> bool {
        self.0.iter().rfind(|rule| covers(&rule.pattern, path)).is_some_and(|rule| !rule.is_exception)
    }

    /// Whether a line has exactly this path.
    pub fn names(&self, path: &str) -> bool {
        self.0.iter().any(|rule| rule.pattern.as_str() == path)
    }
}

impl CopiedSources {
    /// Those of the stages that `target` needs. What cannot be evaluated counts as the whole context.
    pub fn of(tree: &FileTree, file: &str, target: Option<String>) -> Self {
        let location = Location { file: file.to_owned(), target, ..Location::default() };
        let sources = match dockerfile::read(tree, location) {
            Ok(recipe) => recipe.copies.into_iter().map(|copy| copy.source).collect(),
            Err(_) => vec![".".to_owned()],
        };
        let is_all = |source: &str| source.contains('$') || join(".", source) == ".";
        Self(sources.iter().filter_map(|source| pattern(".", if is_all(source) { "*" } else { source })).collect())
    }

    pub fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|source| covers(source, path))
    }
}

fn pattern(context: &str, text: &str) -> Option<Pattern> {
    let text = join(context, text).replace("[^", "[!");
    // Docker also takes `**` within a segment.
    Pattern::new(&text).or_else(|_| Pattern::new(&text.replace("**", "**/*"))).ok()
}

/// Whether `pattern` matches `path` or one of its directories.
fn covers(pattern: &Pattern, path: &str) -> bool {
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let directories = path.match_indices('/').map(|(end, _)| &path[..end]);
    directories.chain([path]).any(|path| pattern.matches_with(path, options))
}
