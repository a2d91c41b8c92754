//! Finds the Dockerfile of a project's production image.

use super::{compose, dockerfile};
use crate::{
    FileTree,
    paths::{file_name, has_extension, join, parent, resolve},
};

/// Where projects keep their deployment files, the most usual first.
const DIRECTORIES: &str = "docker .docker dockerfiles deploy deployment deployments container containers build \
                           packaging ops infra contrib compose";
const PRODUCTION: [&str; 2] = ["prod", "production"];
/// Of several variants, one with such a word is the app.
const USUAL: [&str; 8] = ["default", "release", "app", "web", "server", "django", "jvm", "debian"];
/// Words in the names of files and stages that have another purpose.
const OTHER_PURPOSES: &str = "dev develop development local debug test tests testing e2e ci lint docs base builder \
                              gitpod devcontainer worker db";

/// The paths are relative to the top of the project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    pub file: String,
    /// The build context.
    pub context: String,
    /// The stage to build, unless it is the last.
    pub target: Option<String>,
}

/// The path of the project's Dockerfile.
pub fn find_dockerfile(tree: &FileTree) -> Option<String> {
    locate(tree).map(|location| location.file)
}

/// The Dockerfile that fly.toml names, or else the best of those in the usual places and in the Compose files.
pub fn locate(tree: &FileTree) -> Option<Location> {
    // A file that is named after Fly.io is a variant for that platform.
    if let Some(location) = named_by_fly(tree).filter(|it| !has_word(&it.file, &["fly"])) {
        return Some(location);
    }
    let mut built: Vec<Location> = compose::services(tree).into_iter().filter_map(|service| service.build).collect();
    built.retain(|location| location.context == "." && tree.has(&location.file));
    let found = deployment_files(tree, is_dockerfile).into_iter().chain(built.iter().map(|it| it.file.clone()));
    let file = found.filter(|path| !has_other_purpose(path)).min_by_key(|path| rank(tree, path))?;
    let targets = built.into_iter().filter(|it| it.file == file).filter_map(|it| it.target);
    // A Compose file usually describes development, so only an evident production stage counts.
    let target = targets.filter(|target| !has_other_purpose(target)).find(|target| has_word(target, &PRODUCTION));
    Some(Location { context: context_of(tree, &file), file, target })
}

fn named_by_fly(tree: &FileTree) -> Option<Location> {
    let fly = tree.toml("fly.toml").ok()??;
    let file = resolve(".", fly["build"]["dockerfile"].as_str()?).filter(|file| tree.has(file))?;
    let target = fly["build"]["build-target"].as_str().map(str::to_owned);
    Some(Location { file, context: ".".to_owned(), target })
}

/// The `wanted` files at the top, and three levels deep in the directories for deployment.
pub(super) fn deployment_files(tree: &FileTree, wanted: fn(&str) -> bool) -> Vec<String> {
    let top = tree.entries(".");
    let named = |name: &str| top.iter().find(|it| it.eq_ignore_ascii_case(name)).cloned();
    let mut files: Vec<String> = top.iter().filter(|path| wanted(path) && tree.has(path)).cloned().collect();
    let modules = top.iter().map(String::as_str).chain(["."]).map(|module| join(module, "src/main/docker"));
    for directory in DIRECTORIES.split(' ').filter_map(named).chain(modules) {
        let found = tree.subtree(&directory).find(3, &[], wanted);
        files.extend(found.into_iter().map(|path| format!("{directory}/{path}")));
    }
    files
}

fn is_dockerfile(path: &str) -> bool {
    let name = pattern!(r"(?i)^(?:docker|container)file(?:[._-].+)?$|\.(?:docker|container)file$");
    let others = ["dockerignore", "md", "bak", "old", "orig", "j2", "tmpl", "template", "js", "ts", "py", "go", "rs"];
    name.is_match(file_name(path)) && !has_extension(path, &others)
}

/// The best candidate has the lowest rank.
fn rank(tree: &FileTree, path: &str) -> ([bool; 5], usize, bool) {
    let is_plain = ["dockerfile", "containerfile"].contains(&file_name(path).to_lowercase().as_str());
    let depth = path.matches('/').count();
    let is_main = is_plain && depth <= 1;
    // A variant without a port may only build a package.
    let location = Location { file: path.to_owned(), ..Location::default() };
    let is_server = dockerfile::read(tree, location).is_ok_and(|recipe| recipe.exposes_port);
    let merits = [depth == 0, has_word(path, &PRODUCTION), is_main, is_server, has_word(path, &USUAL)];
    (merits.map(|has_merit| !has_merit), depth, path != "Dockerfile")
}

fn has_other_purpose(name: &str) -> bool {
    has_word(name, &OTHER_PURPOSES.split(' ').collect::<Vec<_>>()) || compose::is_backing_service(name)
}

pub(super) fn has_word(text: &str, words: &[&str]) -> bool {
    text.to_lowercase().split(|c: char| !c.is_ascii_alphanumeric()).any(|word| words.contains(&word))
}

/// The top, unless the Dockerfile copies files that only its own directory has.
fn context_of(tree: &FileTree, file: &str) -> String {
    let location = Location { file: file.to_owned(), ..Location::default() };
    let copies = dockerfile::read(tree, location).unwrap_or_default().copies;
    let found_in = |directory: &str| {
        copies.iter().filter_map(|copy| resolve(directory, &copy.source)).filter(|path| tree.exists(path)).count()
    };
    if found_in(parent(file)) > found_in(".") { parent(file) } else { "." }.to_owned()
}
