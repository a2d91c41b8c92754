//! Finds where an app's files ask another host for a login. Whisp reads no such setting, so it refuses a public app
//! that has one. The files are searched as text, because a syntax error does not make the pages less private.

use protocol::app::{App, Form};
use whisp_base::text::scan;

use crate::paths::{file_name, join, parent};

/// How much of a file is searched.
const MAX_BYTES: u64 = 4 << 20;
/// The directories whose files most builds copy to the top of a site.
const COPIED_DIRECTORIES: [&str; 2] = ["public", "static"];

/// The refusal for the first of the project's files at `paths` that asks for a login. `head` returns the first bytes
/// of a file. The text quotes nothing from the file, which may hold a password.
pub fn refusal<'a>(
    app: &App,
    paths: impl IntoIterator<Item = &'a str>,
    head: impl Fn(&str, u64) -> Option<Vec<u8>>,
) -> Option<String> {
    let (path, line) = paths.into_iter().filter(|_| !app.no_web).find_map(|path| {
        let search = search_for(app, path)?;
        Some((path, search(&scan(&head(path, MAX_BYTES)?))?))
    })?;
    Some(format!(
        "{}:{line} restricts access in a way that Whisp does not apply, so anyone could open the app; give it Whisp's \
         login with --access team or --access private (in a manifest, `access: team`), or remove the restriction",
        path.escape_debug()
    ))
}

/// Where the author of the site in `dir` may keep the `_headers` and `_redirects` that are meant for it: in the
/// directories above it, and in those of theirs that builds read.
pub fn source_directories(dir: &str) -> Vec<String> {
    let above = std::iter::successors(Some(parent(dir)), |it| (*it != ".").then(|| parent(it)));
    let names = || [".", "src"].into_iter().chain(COPIED_DIRECTORIES);
    above.flat_map(|above| names().map(move |name| join(above, name))).filter(|it| it != dir).collect()
}

/// Returns the number of the line that asks for a login.
type Search = fn(&str) -> Option<usize>;

/// `None` if no host would read the file at `path` as configuration. A site may publish an example of one.
fn search_for(app: &App, path: &str) -> Option<Search> {
    let is_within = |path: &str, directory: &str| directory == "." || std::path::Path::new(path).starts_with(directory);
    let (directory, is_site) = (parent(path), app.form == Form::Static);
    let served = app.files.iter().map(|files| files.dir.as_str());
    let mut roots = served.chain(COPIED_DIRECTORIES.into_iter().filter(|_| is_site));
    let is_top = directory == "." || roots.clone().any(|root| is_within(root, directory));
    let is_served = is_top || roots.any(|root| is_within(directory, root));
    let has_rules =
        || is_top || app.files.iter().flat_map(|files| source_directories(&files.dir)).any(|it| it == directory);
    let search: Search = match file_name(path).to_lowercase().as_str() {
        ".htaccess" if is_served => in_htaccess,
        "web.config" if is_served => |text| line(text, |it| pattern!(r#"(?i)<deny\s|accessType="Deny""#).is_match(it)),
        ".htpasswd" if is_served => |_| Some(1),
        "_headers" if has_rules() => |text| line(text, has_basic_auth),
        "_redirects" if has_rules() => |text| line(text, |it| has_basic_auth(it) || has_access_condition(it)),
        _ if !is_top => return None,
        "staticfile.auth" => |_| Some(1),
        "netlify.toml" => |text| {
            line(text, |it| pattern!(r#"(?i:basic-auth)["']?\s*=|\bRole["']?\s*=|\brole["']?\s*=\s*\["#).is_match(it))
        },
        "vercel.json" | "now.json" => |text| line(text, |it| pattern!("(?i)www-authenticate").is_match(it)),
        "staticwebapp.config.json" | "routes.json" => in_azure_routes,
        "static.json" => |text| line(text, |it| pattern!(r#""basic_auth"\s*:\s*true"#).is_match(it)),
        // An app with a server may run these itself.
        "nginx.conf" | "default.conf" | "caddyfile" if is_site => |text| {
            let login = pattern!(r"\b(?:auth_basic_user_file|auth_request\s+/|basic_?auth\b|forward_auth\b)");
            line(text, |it| login.is_match(it))
        },
        _ => return None,
    };
    Some(search)
}

/// The number of the first line that `matches` and is not a comment.
fn line(text: &str, matches: impl Fn(&str) -> bool) -> Option<usize> {
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(str::trim);
    lines.position(|line| !line.starts_with('#') && matches(line)).map(|index| index + 1)
}

fn has_basic_auth(line: &str) -> bool {
    line.split(|c: char| c.is_whitespace() || ":=".contains(c)).any(|word| word.eq_ignore_ascii_case("basic-auth"))
}

/// Whether a rule of `_redirects` admits a role, or turns away the visitors who meet a condition.
fn has_access_condition(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).skip(1).collect();
    let is_pair = |word: &&str| word.split_once('=').is_some_and(|(name, _)| !name.contains(['/', '?']));
    // The pairs before the destination are query parameters.
    let rest = &words[words.iter().position(|word| !is_pair(word)).unwrap_or(0)..];
    let denies = rest.iter().any(|word| matches!(word.trim_end_matches('!'), "401" | "403" | "451"));
    rest.iter().copied().filter(is_pair).any(|condition| denies || condition.to_lowercase().starts_with("role="))
}

/// Common templates deny single kinds of files inside `<FilesMatch>`, which does not close a directory.
fn in_htaccess(text: &str) -> Option<usize> {
    let login = pattern!(r"(?i)^(?:AuthUserFile\s|Require\s+(?:valid-user|user|group|ip|host|local|ldap-|shib))");
    let denial = pattern!(r"(?i)^(?:Deny\s+from\s+all|Require\s+all\s+denied)");
    let has_sections = pattern!(r"(?i)<(?:Files|Limit|If\s)").is_match(text);
    line(text, |it| login.is_match(it) || !has_sections && denial.is_match(it))
}

fn in_azure_routes(text: &str) -> Option<usize> {
    let mut lists = pattern!(r#""allowedRoles"\s*:\s*\[[^\]]*\]"#).find_iter(text);
    let restricted = lists.find(|roles| !roles.as_str().contains("\"anonymous\""))?;
    Some(text[..restricted.start()].matches('\n').count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_restrict_access_are_found_where_a_host_reads_them() {
        let app: App = serde_json::from_str(r#"{"form": "static", "static": {"dir": "web/dist"}}"#).unwrap();
        for (path, text, line) in [
            ("web/dist/_headers", "/*\r\n  basic-auth: me:hunter2", Some(2)),
            ("_headers", "/*\r  Basic-Auth: me:hunter2", Some(2)),
            ("src/_headers", "/*\n  Basic-Auth: me:hunter2", Some(2)),
            ("web/public/_headers", "/*\n  Basic-Auth: me:hunter2", Some(2)),
            ("examples/_headers", "/*\n  Basic-Auth: me:hunter2", None),
            ("public/_redirects", "/a /b\n/admin/* 200! Role=admin", Some(2)),
            ("_redirects", "/* /no 403! Country=au", Some(1)),
            ("web/netlify.toml", "[[headers]]\nfor = '/*'\nvalues.Basic-Auth = 'me:hunter2'\n[[", Some(3)),
            ("netlify.toml", "conditions = { Role = ['x'] }", Some(1)),
            ("vercel.json", r#"{"headers": {"WWW-Authenticate": "Basic"}}"#, Some(1)),
            ("Staticfile.auth", "me:hunter2", Some(1)),
            ("web/dist/a/.htaccess", "AuthType Basic\n Require valid-user", Some(2)),
            ("web/dist/a/.htaccess", "Deny from all", Some(1)),
            ("staticwebapp.config.json", "{\n\"allowedRoles\": [\n\"authenticated\"]}", Some(2)),
            ("nginx.conf", "auth_basic_user_file /etc/users;", Some(1)),
            ("_headers", "/basic-auth\n  A: 1\n# Basic-Auth: me:hunter2", None),
            ("_redirects", "/jobs role=:role /jobs/:role\n/a /b?role=x\n/* /de/404 404 Language=de", None),
            ("netlify.toml", "query = { role = ':role' }", None),
            (".htaccess", "RewriteEngine On\n<FilesMatch x>\nRequire all denied\n</FilesMatch>", None),
            ("staticwebapp.config.json", r#"{"allowedRoles": ["anonymous"]}"#, None),
            ("web/dist/examples/nginx.conf", "auth_basic_user_file /etc/users;", None),
            ("other/.htaccess", "Require valid-user", None),
        ] {
            let refusal = refusal(&app, [path], |_, _| Some(text.into()));
            let position = refusal.as_ref().and_then(|text| text.split(' ').next()).map(str::to_owned);
            assert_eq!(position, line.map(|line| format!("{path}:{line}")), "{text}");
            assert!(!refusal.unwrap_or_default().contains("hunter2"));
        }
    }
}
