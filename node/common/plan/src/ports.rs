//! What a server's files say about its port.

use crate::{FileTree, paths::has_extension};

const CODE_EXTENSIONS: [&str; 10] = ["js", "mjs", "cjs", "ts", "mts", "py", "go", "rs", "rb", "java"];
const SEARCH_DEPTH: usize = 8;
const NOT_SEARCHED: [&str; 5] = ["test", "tests", "examples", "docs", "vendor"];

/// Whether the server may open `$PORT`, even long after another port. That other one may belong to a private backend.
pub fn may_use_port_variable(tree: &FileTree, command: &str) -> bool {
    // Of several programs, one may read the variable without naming it, as `next start` does.
    let in_command =
        pattern!(r"\$\{?PORT\b|[^&>|]&(?:\s|$)|\b(?:concurrently|run-p|npm-run-all|honcho|supervisord|pm2)\b");
    let in_code = pattern!(r#"env\.PORT\b|["'`]PORT["'`]|\bPORT\b[^{}]*\}\s*=\s*process\.env"#);
    let is_script = |path: &str| has_extension(path, &["sh"]);
    let files = tree.find(SEARCH_DEPTH, &NOT_SEARCHED, |path| is_script(path) || has_extension(path, &CODE_EXTENSIONS));
    let has_sign = |path: &String| {
        let signs = if is_script(path) { in_command } else { in_code };
        tree.read(path).is_some_and(|text| signs.is_match(&text))
    };
    let runs_script = pattern!(r"\b(?:npm|pnpm|yarn|bun)\b").is_match(command);
    let package = tree.read("package.json").filter(|_| runs_script).unwrap_or_default();
    in_command.is_match(command) || in_command.is_match(&package) || files.iter().any(has_sign)
}

/// The one port among those that `patterns` capture in the `sources`, with its file.
pub(crate) fn only_port(sources: &[(String, String)], patterns: &[&regex::Regex]) -> Option<(u16, String)> {
    let mut ports = sources.iter().flat_map(|(name, text)| {
        let captures = patterns.iter().flat_map(|pattern| pattern.captures_iter(text));
        captures.filter_map(|found| Some((found[1].parse::<u16>().ok()?, name.clone())))
    });
    let first = ports.next()?;
    ports.all(|(port, _)| port == first.0).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::tree;

    #[test]
    fn reading_the_variable_or_starting_several_programs_is_a_sign() {
        for (command, file, expected) in [
            ("node a.js", ("dist/a.js", "listen(process.env.PORT)"), true),
            ("node a.js", ("a.js", "const { PORT = 3000 } = process.env"), true),
            ("python a.py", ("a.py", "os.environ['PORT']"), true),
            ("sh a.sh", ("a.sh", "serve -p ${PORT:-80}"), true),
            ("node a.js & next start", ("a.js", ""), true),
            ("npm start", ("package.json", r#"{"scripts": {"start": "run-p api web"}}"#), true),
            ("cd . && node a.js 2>&1", ("a.js", "const PORT = settings.http; log(`on ${PORT}`)"), false),
            ("node a.js", ("a.js", "connect(process.env.DB_PORT)"), false),
        ] {
            assert_eq!(may_use_port_variable(&tree(&[file]), command), expected, "{command} {file:?}");
        }
    }
}
