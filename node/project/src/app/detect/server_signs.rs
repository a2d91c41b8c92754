//! Keeps a server that detection has missed from being deployed as a static site, which would publish its source.

use protocol::app::server_files::is_server_file;

use super::{node, pattern};
use crate::app::folder::{Folder, has_extension};

/// A `Gemfile` or `Cargo.toml` is not among them, because Jekyll and Trunk build sites with those.
const PROJECT_FILES: [&str; 6] =
    ["composer.json", "config.ru", "pom.xml", "build.gradle", "build.gradle.kts", "mix.exs"];
const SOURCE_EXTENSIONS: [&str; 9] = ["js", "mjs", "cjs", "ts", "mts", "py", "rb", "go", "rs"];

/// Fails if `folder`, whose directory `dir` was detected as a site, has signs of a server. `uploaded` is relative to
/// the folder.
pub(in crate::app) fn check(folder: &Folder, dir: &str, uploaded: &[String]) -> Result<(), String> {
    let prefix = if dir == "." { String::new() } else { format!("{dir}/") };
    let is_exposed = |name: &&String| name.strip_prefix(&prefix).is_some_and(is_server_file);
    let mut candidates = uploaded.to_vec();
    if dir != "." {
        // These are not published, but the site would lack its server.
        candidates.extend(folder.children(""));
        candidates.extend(folder.sources(&SOURCE_EXTENSIONS).into_iter().map(|(name, _)| name));
    }
    let is_executable = |name: &&String| dir == "." && !name.contains('/') && folder.is_elf(name);
    let published = uploaded.iter().find(|name| is_exposed(name) || is_executable(name));
    let Some(file) = published.or_else(|| candidates.iter().find(|name| belongs_to_server(folder, name))) else {
        return Ok(());
    };
    Err(format!(
        "`{file}` is a sign of a server, so the folder is not deployed as a static site; name the server with --command \
         or --image, or make everything in `{dir}` public with --static {dir}"
    ))
}

fn belongs_to_server(folder: &Folder, name: &str) -> bool {
    let has = |pattern: &regex::Regex| folder.read(name).is_some_and(|text| pattern.is_match(&text));
    if name.starts_with("astro.config.") {
        return has(pattern!(r#"(?m)^[^/\n]*\b(?:adapter\s*[:,]|output\s*:\s*["'](?:server|hybrid)["'])"#));
    }
    if has_extension(name, node::EXTENSIONS) {
        return folder.read(name).is_some_and(|text| text.lines().any(is_server_script));
    }
    let framework = pattern!(
        r#"(?m)^(?:from|import|use|require) ["']?(?:flask|fastapi|django|sinatra|axum|actix_web)\b|\.ListenAndServe\("#
    );
    PROJECT_FILES.contains(&name) || has_extension(name, &SOURCE_EXTENSIONS) && has(framework)
}

/// Libraries for the browser mention servers in comments and in minified bundles, so those lines do not count.
fn is_server_script(line: &str) -> bool {
    const MAX_HANDWRITTEN_LINE: usize = 500;
    let server = pattern!(
        r#"(?x)
        (?:require\(|from\s)\s*["'](?:express|fastify|koa|hono|@hapi/hapi|@nestjs/core|firebase-functions)["'/]
        | \bhttps?(?:["']\))?\.createServer\( | \bcreateServer\b.*["'](?:node:)?https?["'] | \b(?:Bun|Deno)\.serve\(
        # Functions of Netlify, Cloudflare Pages and Vercel.
        | ^exports\.handler\s*= | ^export\s[a-z\ ]*\bonRequest | ^(?:export\sdefault|module\.exports)[^(]*\(req\b.*\bres\b"#
    );
    line.len() <= MAX_HANDWRITTEN_LINE && !line.trim_start().starts_with(['/', '*']) && server.is_match(line)
}
