//! Names the redirects, rewrites and headers of a project that the nodes will not apply, and finds a login that
//! it asks for.

use std::path::Path;

use protocol::app::App;
use serde_json::Value;
use whisp_client::source::filter::Filter;
use whisp_plan::{BuildPlan, FileTree, paths::join, site_login};
use whisp_site_rules::{HEADERS_FILE, READ_LIMIT, REDIRECTS_FILE, SiteRules};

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

/// `uploaded` is the part of `project` that the host gets, without symbolic links.
pub(super) fn warnings(project: &FileTree, uploaded: &FileTree, plan: &BuildPlan) -> Vec<String> {
    let mut warnings = foreign_warnings(project);
    let Some(dir) = plan.static_files().map(|files| &files.dir) else { return warnings };
    let site = uploaded.subtree(dir);
    for name in RULE_FILES.into_iter().filter(|name| !site.has(name)) {
        if plan.build_command.is_none() && project.has(&join(dir, name)) {
            warnings.push(format!("{name} is not applied, because it is an ignored file or a symbolic link"));
        } else if project.has(name) && plan.needs_build() {
            warnings.push(format!("{name} is applied only if the build copies it to `{dir}`"));
        } else if project.has(name) {
            warnings.push(format!("{name} is not applied; move it to `{dir}`"));
        }
    }
    // The node checks the output of a build.
    if !plan.needs_build() {
        warnings.extend(SiteRules::load(|name| site.head(name, READ_LIMIT), |path| site.has(path)).warnings);
    }
    warnings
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

fn foreign_warnings(project: &FileTree) -> Vec<String> {
    let netlify = project.toml("netlify.toml").ok().flatten();
    let vercel = project.read("vercel.json").and_then(|text| serde_json::from_str(&text).ok());
    let mut warnings = Vec::new();
    for (file, document) in [("netlify.toml", netlify), ("vercel.json", vercel)] {
        match document {
            Some(document) => name_foreign_rules(file, &document, &mut warnings),
            None if project.has(file) => warnings.push(format!("{file} is not read, so its rules are not applied")),
            None => {}
        }
    }
    warnings
}

fn name_foreign_rules(file: &str, document: &Value, warnings: &mut Vec<String>) {
    let source = |rule: &Value| Some(format!("`{}`", FOREIGN_SOURCE_KEYS.iter().find_map(|key| rule[*key].as_str())?));
    for (key, replacement) in FOREIGN_LISTS {
        let Some(rules) = document[key].as_array().filter(|rules| !rules.is_empty()) else { continue };
        let sources = upload::some(rules.iter().filter_map(source).collect());
        warnings.push(format!(
            "{file}: the {key} for {sources} are not applied; move them to the site's {replacement}, or to a server"
        ));
    }
    let settings = FOREIGN_SETTINGS.into_iter().filter(|key| document.get(*key).is_some());
    warnings.extend(settings.map(|key| format!("{file}: `{key}` is not applied")));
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
            let project = FileTree::memory([("dist/index.html", ""), (file, text)]);
            let plan = whisp_plan::plan_app(&project, &PlanSettings::default()).unwrap();
            let said = warnings(&project, &project.only_files(["dist/index.html"]), &plan).concat();
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{text}: {said}");
        }
    }
}
