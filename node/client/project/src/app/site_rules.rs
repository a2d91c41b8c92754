//! Names the redirects, rewrites and headers of a project that the nodes will not apply, refuses it if visitors
//! depend on one, and finds a login that it asks for.

use std::path::Path;

use protocol::app::App;
use serde_json::Value;
use whisp_client::source::{IGNORE_FILE, filter::Filter};
use whisp_plan::{BuildPlan, FileTree, paths::join, site_login};
use whisp_site_rules::{
    HEADERS_FILE, READ_LIMIT, REDIRECTS_FILE, SiteRules, is_essential_header, is_essential_redirect,
};

use super::upload;

const RULE_FILES: [&str; 2] = [REDIRECTS_FILE, HEADERS_FILE];
/// The lists of rules in netlify.toml and vercel.json, and the file that replaces each.
const FOREIGN_LISTS: [(&str, &str); 4] = [
    ("redirects", REDIRECTS_FILE),
    ("rewrites", REDIRECTS_FILE),
    ("routes", REDIRECTS_FILE),
    ("headers", HEADERS_FILE),
];
const FOREIGN_SOURCE_KEYS: [&str; 4] = ["from", "for", "source", "src"];
const FOREIGN_SETTINGS: [&str; 2] = ["trailingSlash", "bulkRedirectsPath"];

/// Returns the warnings, or the refusal for an essential rule. `uploaded` is the part of `project` that the host gets,
/// without symbolic links. A file that `is_excluded` by name is meant for another host.
pub(super) fn check(
    project: &FileTree,
    uploaded: &FileTree,
    plan: &BuildPlan,
    is_excluded: impl Fn(&str) -> bool,
) -> Result<Vec<String>, String> {
    let mut warnings = check_foreign(project, &is_excluded)?;
    let Some(dir) = plan.static_files().map(|files| &files.dir) else { return Ok(warnings) };
    let site = uploaded.subtree(dir);
    for name in RULE_FILES.into_iter().filter(|name| !site.has(name)) {
        let (path, warning) = if plan.build_command.is_none() && project.has(&join(dir, name)) {
            (join(dir, name), format!("{name} is not applied, because it is an ignored file or a symbolic link"))
        } else if project.has(name) && plan.needs_build() {
            warnings.push(format!("{name} is applied only if the build copies it to `{dir}`"));
            continue;
        } else if project.has(name) {
            (name.to_owned(), format!("{name} is not applied; move it to `{dir}`"))
        } else {
            continue;
        };
        let text = String::from_utf8_lossy(&project.head(&path, READ_LIMIT).unwrap_or_default()).into_owned();
        let is_essential = if name == HEADERS_FILE { is_essential_header } else { is_essential_redirect };
        if !is_excluded(&path) && text.lines().filter(|line| !line.trim_start().starts_with('#')).any(is_essential) {
            return Err(refusal(&warning, &path));
        }
        warnings.push(warning);
    }
    // The node checks the output of a build.
    if !plan.needs_build() {
        let rules = SiteRules::load(|name| site.head(name, READ_LIMIT), |path| site.has(path));
        rules.refusal.map_or(Ok(()), Err)?;
        warnings.extend(rules.warnings);
    }
    Ok(warnings)
}

fn refusal(problem: &str, file: &str) -> String {
    format!(
        "{problem}. Visitors would get answers that the file rules out. If it is meant only for another host, write \
         `{file}` in {IGNORE_FILE}"
    )
}

/// Why `app` must not be public, if a file in one of the `directories` of `folder` asks for a login. Such a file counts
/// even if it is not uploaded, unless the user has excluded it by name.
pub(super) fn login_in_folder<'a>(
    app: &App,
    folder: &Path,
    directories: impl Iterator<Item = &'a str>,
) -> Result<Option<String>, String> {
    let (tree, filter) = (FileTree::folder(folder), Filter::of(folder).map_err(|error| error.to_string())?);
    let paths: Vec<String> = directories.flat_map(|directory| tree.entries(directory)).collect();
    let head = |path: &str, limit| tree.head(path, limit).filter(|_| !filter.excludes_by_name(path));
    Ok(site_login::refusal(app, paths.iter().map(String::as_str), head))
}

/// The same for the top of a zip file and of its static directory. The node searches the rest.
pub(super) fn login_in_archive(app: &App, archive: &FileTree) -> Option<String> {
    let directories = app.files.iter().map(|files| files.dir.as_str()).chain(["."]);
    let paths: Vec<String> = directories.flat_map(|directory| archive.entries(directory)).collect();
    site_login::refusal(app, paths.iter().map(String::as_str), |path, limit| archive.head(path, limit))
}

/// The warning for a cluster that may have nodes of release 0.3, if the uploaded `files` have rules.
pub(super) fn old_nodes_warning(files: &[String]) -> Option<String> {
    let found = files.iter().find(|path| path.rsplit('/').next().is_some_and(|name| RULE_FILES.contains(&name)))?;
    Some(format!("nodes before Whisp 0.4 do not apply {found}, and serve it like any other file"))
}

fn check_foreign(project: &FileTree, is_excluded: &dyn Fn(&str) -> bool) -> Result<Vec<String>, String> {
    let netlify = project.toml("netlify.toml").ok().flatten();
    let vercel = project.read("vercel.json").and_then(|text| serde_json::from_str(&text).ok());
    let mut warnings = Vec::new();
    for (file, document) in [("netlify.toml", netlify), ("vercel.json", vercel)] {
        match document {
            _ if is_excluded(file) => {}
            Some(document) => warnings.extend(check_foreign_rules(file, &document)?),
            None if project.has(file) => warnings.push(format!("{file} is not read, so its rules are not applied")),
            None => {}
        }
    }
    Ok(warnings)
}

fn check_foreign_rules(file: &str, document: &Value) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    for (key, replacement) in FOREIGN_LISTS {
        let Some(rules) = document[key].as_array().filter(|rules| !rules.is_empty()) else { continue };
        let problem = |rules: Vec<&Value>| {
            let sources = rules.into_iter().filter_map(|rule| text_of(rule, &FOREIGN_SOURCE_KEYS));
            let sources = upload::some(sources.map(|source| format!("`{source}`")).collect());
            format!(
                "{file}: the {key} for {sources} are not applied; move them to the site's {replacement}, or to a server"
            )
        };
        // Vercel's routes take precedence over files, up to `{"handle": "filesystem"}`.
        let forced = if key == "routes" { rules.iter().take_while(|rule| rule["handle"].is_null()).count() } else { 0 };
        let essential =
            rules.iter().enumerate().filter(|(index, rule)| is_essential_foreign(key, rule, *index < forced));
        let essential: Vec<&Value> = essential.map(|(_, rule)| rule).collect();
        if !essential.is_empty() {
            return Err(refusal(&problem(essential), file));
        }
        warnings.push(problem(rules.iter().collect()));
    }
    let settings = FOREIGN_SETTINGS.into_iter().filter(|key| document.get(*key).is_some());
    warnings.extend(settings.map(|key| format!("{file}: `{key}` is not applied")));
    Ok(warnings)
}

/// Judges a `rule` of the list `key` as the lines that it would be in `_headers` and `_redirects`.
fn is_essential_foreign(key: &str, rule: &Value, precedes_files: bool) -> bool {
    let named = ["values", "headers"].into_iter().filter_map(|key| rule[key].as_object()).flatten();
    let listed = rule["headers"].as_array().into_iter().flatten();
    let mut headers = named
        .map(|(name, value)| (name.as_str(), value))
        .chain(listed.filter_map(|header| Some((header["key"].as_str()?, &header["value"]))));
    if headers.any(|(name, value)| is_essential_header(&format!("{name}: {}", value.as_str().unwrap_or_default()))) {
        return true;
    }
    let Some(source) = text_of(rule, &FOREIGN_SOURCE_KEYS) else { return false };
    let destination = text_of(rule, &["to", "destination", "dest"]).unwrap_or("/");
    let status = rule["status"].as_u64().unwrap_or(if key == "redirects" { 301 } else { 200 });
    let force = if rule["force"] == true || precedes_files && status >= 400 { "!" } else { "" };
    let conditions: Vec<String> =
        rule["conditions"].as_object().into_iter().flatten().map(|(name, _)| format!("{name}=")).collect();
    is_essential_redirect(&format!("{source} {destination} {status}{force} {}", conditions.join(" ")))
}

fn text_of<'a>(rule: &'a Value, keys: &[&str]) -> Option<&'a str> {
    keys.iter().find_map(|key| rule[*key].as_str())
}

#[cfg(test)]
mod tests {
    use whisp_plan::PlanSettings;

    use super::*;

    #[test]
    fn rules_outside_the_site_are_named() {
        for (file, text, expected) in [
            ("_redirects", "/a /b", "_redirects is not applied; move it to `dist`"),
            ("dist/_headers", "/*\n A: 1", "an ignored file or a symbolic link"),
            ("netlify.toml", "[[redirects]]\nfrom = '/a'\nto = '/b'", "the redirects for `/a` are not applied"),
            ("netlify.toml", "[[", "netlify.toml is not read"),
            ("netlify.toml", "[build]\npublish = 'dist'", ""),
            ("vercel.json", r#"{"rewrites": [{"source": "/(.*)"}]}"#, "the rewrites for `/(.*)` are not applied"),
            ("vercel.json", r#"{"trailingSlash": true}"#, "`trailingSlash` is not applied"),
        ] {
            let said = checked(file, text, false).unwrap().concat();
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{text}: {said}");
        }
    }

    #[test]
    fn essential_rules_outside_the_site_are_refused_unless_their_file_is_excluded() {
        for (file, text) in [
            ("_redirects", "/drafts/* 404!"),
            ("dist/_headers", "/*\n X-Frame-Options: DENY"),
            ("netlify.toml", "[[redirects]]\nfrom = '/a/*'\nto = '/404.html'\nstatus = 404\nforce = true"),
            ("netlify.toml", "[[redirects]]\nfrom = '/a/*'\nto = 'https://x.test'\nstatus = 200"),
            ("netlify.toml", "[[headers]]\nfor = '/*'\nvalues.X-Frame-Options = 'DENY'"),
            ("vercel.json", r#"{"headers": [{"source": "/", "headers": [{"key": "X-Robots-Tag", "value": "none"}]}]}"#),
            ("vercel.json", r#"{"routes": [{"src": "/a", "status": 404}]}"#),
        ] {
            assert!(checked(file, text, false).unwrap_err().contains(&format!("write `{file}` in")), "{text}");
            assert!(checked(file, text, true).is_ok(), "{text}");
        }
        for (file, text) in [
            ("netlify.toml", "[[redirects]]\nfrom = '/*'\nto = '/404.html'\nstatus = 404"),
            ("netlify.toml", "[[headers]]\nfor = '/*'\nvalues.Cache-Control = 'max-age=60'"),
            ("vercel.json", r#"{"routes": [{"handle": "filesystem"}, {"src": "/.*", "status": 404}]}"#),
        ] {
            assert_eq!(checked(file, text, false).unwrap().len(), 1, "{text}");
        }
    }

    fn checked(file: &str, text: &str, is_excluded: bool) -> Result<Vec<String>, String> {
        let project = FileTree::memory([("dist/index.html", ""), (file, text)]);
        let plan = whisp_plan::plan_app(&project, &PlanSettings::default()).unwrap();
        check(&project, &project.only_files(["dist/index.html"]), &plan, |_| is_excluded)
    }
}
