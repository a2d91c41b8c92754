//! Keeps a package manager from fetching a member of the workspace from a registry, where anyone may own its name.

use nodejs_semver::{Range, Version};

use super::{
    manager::ManagerKind,
    project::{Package, Project, npmrc_enables},
};
use crate::{FunctionLayout, PlanRefusal};

/// Returns the warnings. A workspace that is deployed whole may depend on a release of a member that it publishes.
///
/// # Errors
/// If a dependency has the name of any other member, and the manager would not link that.
pub(super) fn check_links(project: &Project, is_action: bool) -> Result<Vec<String>, PlanRefusal> {
    let is_strict = is_action || project.tree.has(FunctionLayout::FILE);
    let mut warnings = Vec::new();
    for package in project.packages() {
        for (name, range) in package.dependencies().filter(|(name, _)| *name != package.name()) {
            let Some(member) = project.members.iter().find(|member| member.name() == name) else { continue };
            if range.contains(':') && !range.starts_with("catalog:")
                || range.starts_with('.')
                || links(project, member, range)
            {
                continue;
            }
            let linking = if project.manager.kind == ManagerKind::Pnpm { "workspace:*" } else { "*" };
            let problem = format!(
                "{} asks for {name} `{range}`, which would come from the registry instead of the workspace's {}; write \
                 `{linking}`, or `npm:{name}@{range}` for the registry's package",
                package.file, member.dir
            );
            if is_strict || member.manifest["private"] == true {
                return Err(problem.into());
            }
            warnings.push(problem);
        }
    }
    Ok(warnings)
}

fn links(project: &Project, member: &Package, range: &str) -> bool {
    let setting = &project.pnpm_workspace["linkWorkspacePackages"];
    let is_enabled = setting == true || setting == "deep" || npmrc_enables(&project.tree, "link-workspace-packages");
    // pnpm links by version only on request, from version 9.
    let links_by_version = project.manager.kind != ManagerKind::Pnpm || project.manager.major() < Some(9) || is_enabled;
    let version = member.manifest["version"].as_str().and_then(|version| Version::parse(version).ok());
    let is_satisfied =
        || Range::parse(range).ok().zip(version).is_some_and(|(range, version)| range.satisfies(&version));
    links_by_version && (matches!(range, "" | "*") || is_satisfied())
}
