//! What a server's files say about its port.

use std::collections::BTreeSet;

use regex::Regex;

use crate::{
    FileTree,
    paths::{file_name, has_extension},
};

const CODE_EXTENSIONS: [&str; 10] = ["js", "mjs", "cjs", "ts", "mts", "py", "go", "rs", "rb", "java"];
const COMPILED_EXTENSIONS: [&str; 3] = ["go", "rs", "java"];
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
    in_command.is_match(command) || in_command.is_match(&scripts(tree, command)) || files.iter().any(has_sign)
}

/// The text of `package.json`, if `command` runs one of its scripts.
fn scripts(tree: &FileTree, command: &str) -> String {
    let runs_script = pattern!(r"\b(?:npm|pnpm|yarn|bun)\b").is_match(command);
    tree.read("package.json").filter(|_| runs_script).unwrap_or_default()
}

/// The port that an option of `command` gives the server, or else the one that the source gives its only listener.
pub fn named_port(tree: &FileTree, command: &str) -> Option<u16> {
    let option =
        pattern!(r"\s(?:--port|-p|--bind|-b|--listen|-l|-S|runserver|http\.server)[= ](?:\S*:)?([0-9]{2,5})(?:\s|$)");
    if let Some((port, _)) = only_port(&[(String::new(), command.to_owned())], &[option]) {
        return Some(port);
    }
    let constants = [
        pattern!(r#"(?i)\bport["']?\s*(?::\s*\w+\s*)?(?::=|[=:,(])\s*["']?([0-9]{2,5})\b"#),
        pattern!(r#"["'](?:0\.0\.0\.0|\[::\])?:([0-9]{2,5})["']"#),
        pattern!(r#"\((?:["'](?:0\.0\.0\.0|::)?["']|\[0, 0, 0, 0\]),\s*([0-9]{2,5})\)"#),
        pattern!(r"\b(?:listen|InetSocketAddress)\(\s*([0-9]{2,5})\b"),
    ];
    let listeners = pattern!(
        r#"\.listen\(\s*[^'"`\s)]|\.ListenAndServe\(|\.Run\(\)|\bTcpListener::bind\(|\bHttpServer\.create\(|(?:HTTP|TCP)Server\(|\b(?:app|uvicorn)\.run\(|\b(?:run_app|start_http_server)\("#
    );
    let is_code = |path: &str| has_extension(path, &CODE_EXTENSIONS);
    let files = tree.find(SEARCH_DEPTH, &NOT_SEARCHED, is_code).into_iter();
    let sources: Vec<_> = files.filter_map(|path| Some((path.clone(), tree.read(&path)?))).collect();
    let (port, file) = port_of_every_listener(&sources, &constants, listeners)?;
    // A framework's own command opens a port that the source does not show.
    let started = format!("{command} {}", scripts(tree, command));
    let stem = file_name(&file).split('.').next()?;
    let is_started =
        started.split(|letter: char| !letter.is_alphanumeric() && !"_-".contains(letter)).any(|it| it == stem);
    (is_started || has_extension(&file, &COMPILED_EXTENSIONS)).then_some(port)
}

/// Like [`only_port`], unless the port may be a private one beside the server's: the `sources` have more `listeners` than
/// `constants`, or a constant is named for metrics, debugging or administration.
pub(crate) fn port_of_every_listener(
    sources: &[(String, String)],
    constants: &[&Regex],
    listeners: &Regex,
) -> Option<(u16, String)> {
    let private = pattern!(r"(?i)metric|prometheus|start_http_server|debug|inspect|admin|health|internal");
    let (mut constant_count, mut listener_count) = (0, 0);
    for (_, text) in sources {
        listener_count += listeners.find_iter(text).count();
        // Several patterns may match the same number.
        let ends: BTreeSet<usize> =
            constants.iter().flat_map(|it| it.captures_iter(text)).filter_map(|it| Some(it.get(1)?.end())).collect();
        if ends.iter().filter_map(|end| text[..*end].lines().next_back()).any(|line| private.is_match(line)) {
            return None;
        }
        constant_count += ends.len();
    }
    only_port(sources, constants).filter(|_| listener_count <= constant_count)
}

/// The one port among those that `patterns` capture in the `sources`, with its file.
pub(crate) fn only_port(sources: &[(String, String)], patterns: &[&Regex]) -> Option<(u16, String)> {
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

    #[test]
    fn a_port_is_named_only_if_it_is_evidently_the_servers() {
        for (command, file, expected) in [
            ("python -m http.server 8000", ("a.txt", ""), Some(8000)),
            ("./shop --metrics-port 8081 --bind 0.0.0.0:3000", ("shop", ""), Some(3000)),
            ("./shop --metrics-port 8081", ("shop", ""), None),
            ("java -jar shop.jar", ("shop.jar", ""), None),
            ("python a.py", ("a.py", "app.run(host='0.0.0.0', port=5000, debug=False)"), Some(5000)),
            ("python a.py", ("a.py", "PORT = 8000\nHTTPServer(('', PORT), Handler)"), Some(8000)),
            ("python a.py", ("a.py", "start_http_server(8001)\napp.run(port=5000)"), None),
            ("python a.py", ("a.py", "start_http_server(port=8001)\nserve(app)"), None),
            ("node a.js", ("a.js", "first.listen(4000); second.listen(config.http)"), None),
            ("next start", ("instrumentation.js", "server.listen(4000)"), None),
            ("./shop", ("src/main.rs", r#"TcpListener::bind("0.0.0.0:3000")"#), Some(3000)),
            ("./shop", ("main.go", r#"flag.Int("port", 4000, ""); http.ListenAndServe(address, nil)"#), Some(4000)),
        ] {
            assert_eq!(named_port(&tree(&[file]), command), expected, "{command} {file:?}");
        }
    }
}
