//! Names the projects below a folder that is not an app itself.

use std::path::Path;

use crate::{
    FileTree, PlanRefusal,
    paths::{file_name, parent},
    procfile,
    providers::APPS,
};

const DEPTH: usize = 3;
const MAX_NAMED: usize = 5;
const NOT_SEARCHED: [&str; 7] = ["test", "tests", "testdata", "vendor", "dist", "build", "target"];
/// They mark a project, as the providers' files do.
const OTHER_MARKERS: [&str; 5] = [procfile::FILE, "composer.json", "Gemfile", "build.gradle", "build.gradle.kts"];

/// Adds the projects in subfolders to `refusal`. The `further_markers` count as projects too.
pub(super) fn name_projects(tree: &FileTree, further_markers: &[&str], refusal: PlanRefusal) -> PlanRefusal {
    let mut markers: Vec<&str> = APPS.iter().flat_map(|provider| provider.project_files()).copied().collect();
    markers.extend(OTHER_MARKERS);
    markers.extend(further_markers);
    let rank = |path: &str| markers.iter().position(|marker| *marker == file_name(path));
    let mut files = tree.find(DEPTH, &NOT_SEARCHED, |path| path.contains('/') && rank(path).is_some());
    files.sort_by_cached_key(|file| (parent(file).to_owned(), rank(file)));

    let mut projects: Vec<String> = Vec::new();
    for file in files {
        if !projects.iter().any(|outer| Path::new(&file).starts_with(parent(outer))) {
            projects.push(file);
        }
    }
    if projects.is_empty() {
        return refusal;
    }
    let rest = match projects.len().saturating_sub(MAX_NAMED) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    projects.truncate(MAX_NAMED);
    let found = projects.join(", ");
    let message = format!("{refusal}. Subfolders have {found}{rest}; to deploy such a project, name its folder");
    PlanRefusal { message, ..refusal }
}
