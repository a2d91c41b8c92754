//! Names the redirects, rewrites and headers of a project that the nodes will not apply, refuses it if visitors
//! depend on one, and finds a login that it asks for.

use std::path::Path;

use protocol::app::App;
use whisp_client::source::filter::Filter;
use whisp_plan::{BuildPlan, FileTree, paths::join, site_login};
use whisp_site_rules::{Project, READ_LIMIT, RULE_FILES, SiteRules};

/// Returns the warnings, or the refusal for an essential rule. `uploaded` is the part of `project` that the host gets,
/// without symbolic links. A file that `is_excluded` by name is meant for another host.
pub(super) fn check(
    project: &FileTree,
    uploaded: &FileTree,
    plan: &BuildPlan,
    is_excluded: impl Fn(&str) -> bool,
) -> Result<Vec<String>, String> {
    if plan.app.as_ref().is_some_and(|app| app.no_web) {
        return Ok(Vec::new());
    }
    let files = Project { head: &|path, limit| project.head(path, limit), is_excluded: &is_excluded };
    let dir = plan.static_files().map(|files| files.dir.as_str());
    let mut warnings = files.check_foreign(dir)?;
    let Some(dir) = dir else { return Ok(warnings) };
    files.check_default_status(dir)?;
    let site = uploaded.subtree(dir);
    for name in RULE_FILES.into_iter().filter(|name| !site.has(name)) {
        if plan.build_command.is_none() && project.has(&join(dir, name)) {
            let cause = "the file is ignored, or is a symbolic link";
            files.check_absent(dir, name, cause)?;
            warnings.push(format!("{name} is not applied: {cause}"));
        } else if project.has(name) && plan.needs_build() {
            warnings.push(format!("{name} is applied only if the build copies it to `{dir}`"));
        } else if project.has(name) {
            warnings.push(format!("{name} is not applied; move it to `{dir}`"));
        }
    }
    // The node checks the output of a build.
    if !plan.needs_build() {
        let read = |name: &str| site.head(name, READ_LIMIT);
        files.check_sources(dir, false, read)?;
        let rules = SiteRules::load(read, |path| site.has(path));
        rules.refusal.map_or(Ok(()), Err)?;
        warnings.extend(rules.warnings);
    }
    Ok(warnings)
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

#[cfg(test)]
mod tests {
    use whisp_plan::PlanSettings;

    use super::*;

    #[test]
    fn rules_outside_the_site_are_named() {
        for (file, text, expected) in [
            ("_redirects", "/a /b", "_redirects is not applied; move it to `dist`"),
            ("dist/_headers", "/*\n A: 1", "is ignored, or is a symbolic link"),
            ("netlify.toml", "[[redirects]]\nfrom = '/a'\nto = '/b'", "the redirects for `/a` are not applied"),
            ("netlify.toml", "[build]\npublish = 'dist'", ""),
        ] {
            let said = checked(file, text, false).unwrap().concat();
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{text}: {said}");
        }
    }

    #[test]
    fn essential_rules_outside_the_site_are_refused_unless_their_file_is_excluded() {
        for (file, text) in
            [("_redirects", "/drafts/* 404!"), ("dist/_headers", "/*\n X-Frame-Options: DENY"), ("netlify.toml", "[[")]
        {
            assert!(checked(file, text, false).unwrap_err().contains(&format!("write `{file}` in")), "{text}");
            assert!(checked(file, text, true).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_redirect_for_cloudflare_needs_its_status() {
        for (other, rules, is_refused) in
            [("wrangler.toml", "/a /b", true), ("wrangler.toml", "/a /b 302\n/c 410", false), ("a.txt", "/a /b", false)]
        {
            let project = FileTree::memory([("dist/index.html", ""), ("dist/_redirects", rules), (other, "")]);
            let plan = whisp_plan::plan_app(&project, &PlanSettings::default()).unwrap();
            assert_eq!(check(&project, &project, &plan, |_| false).is_err(), is_refused, "{other}: {rules}");
        }
    }

    fn checked(file: &str, text: &str, is_excluded: bool) -> Result<Vec<String>, String> {
        let project = FileTree::memory([("dist/index.html", ""), (file, text)]);
        let plan = whisp_plan::plan_app(&project, &PlanSettings::default()).unwrap();
        check(&project, &project.only_files(["dist/index.html"]), &plan, |_| is_excluded)
    }
}
