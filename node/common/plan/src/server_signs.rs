//! Keeps a server that detection has missed from being deployed as a static site, which would publish its source.

use protocol::app::server_files::is_server_file;

use crate::{
    FileTree, PlanRefusal, other_languages,
    paths::{file_name, has_extension},
};

/// A `Gemfile` or `Cargo.toml` is not among them, because Jekyll and Trunk build sites with those.
const PROJECT_FILES: [&str; 6] =
    ["composer.json", "config.ru", "pom.xml", "build.gradle", "build.gradle.kts", "mix.exs"];
pub(crate) const SCRIPT_EXTENSIONS: [&str; 8] = ["js", "mjs", "cjs", "ts", "mts", "cts", "tsx", "jsx"];
const SOURCE_EXTENSIONS: [&str; 9] = ["js", "mjs", "cjs", "ts", "mts", "py", "rb", "go", "rs"];
/// Libraries for the browser mention servers in minified bundles, so longer lines do not count.
const MAX_HANDWRITTEN_LINE: usize = 500;

/// Fails if `tree`, whose directory `dir` was detected as a site, has signs of a server. `uploaded` is relative to
/// the tree.
pub fn check_detected_site(tree: &FileTree, dir: &str, uploaded: &[String]) -> Result<(), PlanRefusal> {
    let prefix = if dir == "." { String::new() } else { format!("{dir}/") };
    let is_exposed = |name: &&String| name.strip_prefix(&prefix).is_some_and(is_server_file);
    let mut candidates = uploaded.to_vec();
    if dir != "." {
        // These are not published, but the site would lack its server.
        candidates.extend(tree.children(""));
        candidates.extend(tree.sources(&SOURCE_EXTENSIONS).into_iter().map(|(name, _)| name));
    }
    let is_executable = |name: &&String| dir == "." && !name.contains('/') && tree.is_elf(name);
    let published = uploaded.iter().find(|name| is_exposed(name) || is_executable(name));
    let Some(file) = published.or_else(|| candidates.iter().find(|name| belongs_to_server(tree, name))) else {
        return Ok(());
    };
    let advice = other_languages::advice(tree).map(|advice| format!(" ({advice})")).unwrap_or_default();
    refuse!(
        "`{file}` is a sign of a server, so the folder is not deployed as a static site; name the server with --command \
         or --image, or publish `{dir}` without the server with --static {dir}{advice}"
    )
}

/// Whether the project around the site in `dir` has a server, before the files to upload are known.
pub(crate) fn has_server(tree: &FileTree, dir: &str) -> bool {
    let mut files = tree.children(".");
    files.extend(tree.sources(&SOURCE_EXTENSIONS).into_iter().map(|(name, _)| name));
    // The programs of a workspace are deeper than other sources.
    files.extend(
        tree.find(5, &["examples", "target", "vendor"], |path| matches!(file_name(path), "main.rs" | "main.go")),
    );
    check_detected_site(tree, dir, &files).is_err()
}

fn belongs_to_server(tree: &FileTree, name: &str) -> bool {
    let has = |pattern: &regex::Regex| tree.read(name).is_some_and(|text| pattern.is_match(&text));
    if name.starts_with("astro.config.") {
        return has(pattern!(r#"(?m)^[^/\n]*\b(?:adapter\s*[:,]|output\s*:\s*["'](?:server|hybrid)["'])"#));
    }
    if has_extension(name, &SCRIPT_EXTENSIONS) {
        return tree.read(name).is_some_and(|text| text.lines().any(is_server_script));
    }
    PROJECT_FILES.contains(&name) || has_extension(name, &SOURCE_EXTENSIONS) && has(web_framework())
}

fn web_framework() -> &'static regex::Regex {
    pattern!(
        r#"(?m)^(?:from|import|use|require|.*extern crate) ["']?(?:flask|fastapi|django|sinatra|axum|actix_web|rocket|warp|poem|salvo)\b|\.ListenAndServe\("#
    )
}

/// Whether [`is_server_code`] knows the language of the file `name`.
pub(crate) fn may_be_server_code(name: &str) -> bool {
    has_extension(name, &SCRIPT_EXTENSIONS) || has_extension(name, &SOURCE_EXTENSIONS)
}

/// Whether the file `name` is a part of a server or a function. This is wider than the signs that stop a detected site,
/// because the tools beside a site use a database too.
pub(crate) fn is_server_code(name: &str, text: &str) -> bool {
    if !has_extension(name, &SCRIPT_EXTENSIONS) {
        let library = pattern!(
            r#"(?m)^(?:from|import|require) ["']?(?:aiohttp|bottle|http\.server|psycopg2?|pymongo|pymysql|socketserver|sqlalchemy|starlette|tornado|webrick|wsgiref)\b"#
        );
        return web_framework().is_match(text) || library.is_match(text);
    }
    let (long, lines): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.len() > MAX_HANDWRITTEN_LINE);
    // A minified bundle may quote a sample on lines of its own.
    if long.iter().map(|line| line.len()).sum::<usize>() > text.len() / 2 {
        return false;
    }
    let backend = pattern!(
        r#"(?x)^(?:
          (?:const|let|var|import)\s.*(?:require\(|from\s)\s*
            ["'](?:@prisma/client|better-sqlite3|elysia|firebase-admin|h3|ioredis|mongodb|mongoose|mysql2?|nodemailer|pg|polka
                  |redis|restify|sqlite3)["'/]
        | (?:module\.)?exports\.(?:main|handler)\s*= )"#
    );
    let is_fetch_handler = |pair: &[&str]| {
        let method = || pattern!(r"^\s*(?:export default \{\s*)?(?:async )?fetch\(\s*_?req");
        pair[0].starts_with("export default {") && pair.iter().any(|line| method().is_match(line))
    };
    lines.iter().any(|line| is_server_script(line) || backend.is_match(line))
        || lines.chunks(1).chain(lines.windows(2)).any(is_fetch_handler)
}

/// Libraries for the browser mention servers in comments, so those lines do not count.
fn is_server_script(line: &str) -> bool {
    let server = pattern!(
        r#"(?x)
        (?:require\(|from\s)\s*["'](?:express|fastify|koa|hono|@hapi/hapi|@nestjs/core|firebase-functions)["'/]
        | \bhttps?(?:["']\))?\.createServer\( | \bcreateServer\b.*["'](?:node:)?https?["'] | \b(?:Bun|Deno)\.serve\(
        | ^(?:app|server)\.listen\(\s*(?:[0-9]{2}|port\b|PORT\b|process\.env)
        # Functions of Netlify, Cloudflare Pages and Vercel.
        | ^exports\.handler\s*= | ^export\s[a-z\ ]*\bonRequest | ^(?:export\sdefault|module\.exports)[^(]*\(req\b.*\bres\b"#
    );
    line.len() <= MAX_HANDWRITTEN_LINE && !line.trim_start().starts_with(['/', '*']) && server.is_match(line)
}
