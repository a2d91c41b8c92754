//! Recognizes the code and settings that a server may need, but that visitors must not get.

use protocol::app::server_files::is_server_file as has_server_name;

use super::{Head, content, extension, original, settings};
use crate::server_signs;

const SETTINGS_EXTENSIONS: [&str; 11] =
    ["cfg", "cnf", "conf", "config", "inc", "ini", "json", "properties", "toml", "yaml", "yml"];
/// Nodes read these files at the top of a site, and do not serve them.
const RULE_FILES: [&str; 4] = ["_headers", "_redirects", "netlify.toml", "vercel.json"];
/// Code in these directories is a sample for visitors, or a bundle that may quote one.
const PUBLIC_DIRECTORIES: [&str; 13] = [
    "_app",
    "_astro",
    "_downloads",
    "_next",
    "_nuxt",
    "assets",
    "docs",
    "downloads",
    "examples",
    "node_modules",
    "samples",
    "snippets",
    "static",
];

pub(super) fn is_server_file(name: &str, head: Head<'_>) -> bool {
    let is_copy = original(name).is_some_and(|original| content::is_program(original) || is_settings(original));
    is_copy
        || !RULE_FILES.contains(&name) && settings::has_credential(name, head)
        || content::is_program_with_credentials(name, head)
        || is_server_source(name, head)
}

/// Whether the file at `path` in a site's directory is code that a server runs.
pub fn is_server_source(path: &str, head: Head<'_>) -> bool {
    if has_server_name(path) {
        // The mirror of a site keeps the names of its pages.
        let is_rendered = |text: &str| extension(path) == "php" && !text.contains("<?") && text.contains("</");
        return content::text(head).is_none_or(|text| !text.is_empty() && !is_rendered(&text));
    }
    server_signs::may_be_server_code(path)
        && !is_for_visitors(path)
        && content::text(head).is_some_and(|text| server_signs::is_server_code(path, &text))
}

/// Whether the file at `path` in a site's directory is in a language that browsers do not run, and is no download.
pub fn is_backend_code(path: &str) -> bool {
    content::is_program(path) && content::is_code(path) && !is_for_visitors(path)
}

fn is_for_visitors(path: &str) -> bool {
    path.split('/').any(|segment| PUBLIC_DIRECTORIES.contains(&segment))
}

fn is_settings(name: &str) -> bool {
    SETTINGS_EXTENSIONS.contains(&extension(name).as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_source_differs_from_scripts_and_samples() {
        let express = "const app = require('express')()";
        let bundle = format!("{}`\n{express}\n`", "a();".repeat(200));
        for (path, text, expected) in [
            ("server.js", "start()", true),
            ("app.py", "print()", true),
            ("forms/send.php", "<p><?= 1 ?></p>", true),
            ("server/entry.mjs", "export {}", true),
            ("index.js", express, true),
            ("index.js", "const app = require('./web')\napp.listen(process.env.PORT)", true),
            ("index.js", "exports.main = () => ({})", true),
            ("worker.ts", "export default {\n  async fetch(request) {}\n}", true),
            ("lib/db.js", "const { Pool } = require('pg')", true),
            ("lib/web.py", "from http.server import HTTPServer", true),
            ("app.js", "router.listen(show)\n// require('express')\nfetch('/a')", false),
            ("chunk.js", &bundle, false),
            ("examples/hello.js", express, false),
            ("lib/plot.py", "import numpy", false),
            ("about.php", "<h1>About</h1>", false),
            ("server.js", "", false),
        ] {
            assert_eq!(is_server_source(path, &|_| Some(text.into())), expected, "{path}: {text}");
        }
    }
}
