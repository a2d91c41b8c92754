//! Finds the port of a server that ignores `$PORT`.

use super::{EXTENSIONS, entry::listens, project::Project};
use crate::{
    paths::normalized,
    ports::{only_port, port_of_every_listener},
};

/// Where `@hono/node-server` listens by default.
const HONO_PORT: u16 = 3000;

/// The port that `command` has as an option or an assignment, with "the command" as its place.
pub(super) fn in_command(command: &str) -> Option<(u16, String)> {
    let given = pattern!(r"(?:\bPORT=|--port[= ]|\s-p )([0-9]{4,5})\b");
    only_port(&[("the command".to_owned(), command.to_owned())], &[given])
}

/// The port that the sources have as a constant, with its file.
pub(super) fn in_sources(project: &Project, command: &str) -> Option<(u16, String)> {
    let mut sources = project.tree.sources(EXTENSIONS);
    let named = command.split_whitespace().map(normalized).filter(|word| !word.starts_with(['/', '.']));
    sources.extend(named.filter_map(|name| Some((name.clone(), project.tree.read(&name)?))));
    let reads_port =
        pattern!(r#"(?:\benv|ENV|\))\s*(?:\.|\[["']|\.get\(["'])PORT\b|\{[^}]*\bPORT\b[^}]*\}\s*=\s*process\.env"#);
    if project.uses("next") || sources.iter().any(|(_, text)| reads_port.is_match(text)) {
        return None;
    }
    sources.retain(|(_, text)| listens(text));
    let constants = [
        pattern!(r"\.listen\(\s*([0-9]{4,5})\b"),
        pattern!(r"(?:\.listen|\bserve)\(\s*\{[^}]*\bport\s*:\s*([0-9]{4,5})\b"),
        pattern!(r"\b(?:const|let|var)\s+(?:port|PORT)\s*(?::\s*number\s*)?=\s*([0-9]{4,5})\b"),
    ];
    let has_default_port = |(_, text): &&(String, String)| pattern!(r"\bserve\(\s*\w+\s*\)").is_match(text);
    let default = sources.iter().find(has_default_port).filter(|_| project.uses("@hono/node-server"));
    let listeners = pattern!(r#"\.listen\(\s*[^'"`\s)]|\bserve\("#);
    port_of_every_listener(&sources, &constants, listeners).or(default.map(|(file, _)| (HONO_PORT, file.clone())))
}
