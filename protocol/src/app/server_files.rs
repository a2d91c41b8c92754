//! File names that show that a directory is more than a static site. The client checks what it uploads, and the node
//! what a build wrote.

/// Pages that only a server can run.
const PAGE_EXTENSIONS: [&str; 8] = ["php", "phtml", "jsp", "asp", "aspx", "cshtml", "cfm", "cgi"];
/// Sites also offer such files as downloads, so they count only where a program would be.
const SOURCE_EXTENSIONS: [&str; 10] = ["py", "rb", "ru", "go", "rs", "java", "kt", "cs", "ex", "pl"];
const SCRIPT_EXTENSIONS: [&str; 4] = ["js", "mjs", "cjs", "ts"];

/// Whether the file at `path` in a site's directory looks like code for a server.
pub fn is_server_file(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let (stem, extension) = path.rsplit_once('.').unwrap_or((&path, ""));
    let is_source = SOURCE_EXTENSIONS.contains(&extension);
    let is_script = SCRIPT_EXTENSIONS.contains(&extension);
    match path.split_once('/').map(|(top, _)| top) {
        _ if PAGE_EXTENSIONS.contains(&extension) => true,
        None => is_source || is_script && matches!(stem, "server" | "_worker"),
        Some("cgi-bin" | "_worker.js") => true,
        Some("server" | "backend") => is_source || is_script,
        Some("api" | "app" | "cmd" | "functions" | "src") => is_source,
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_files_differ_from_scripts_and_downloads() {
        for path in ["forms/Send.PHP", "app.rb", "server/entry.mjs", "_worker.js/index.js", "server.js", "api/a.py"] {
            assert!(is_server_file(path), "{path}");
        }
        for path in ["app.js", "api/client.js", "server/index.html", "assets/server.js", "_downloads/a.py", "CNAME"] {
            assert!(!is_server_file(path), "{path}");
        }
    }
}
