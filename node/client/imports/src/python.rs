//! Python. `graph` follows the imports that `parse` finds, and `projects` reads what lists the packages. This module
//! chooses the module search path, and lays out the upload.

mod graph;
mod parse;
mod projects;
mod standard_library;

use std::path::{Path, PathBuf};

use serde_json::json;
use whisp_plan::{FileTree, FunctionLayout, python};

pub(crate) use self::projects::Projects;
use self::{
    graph::{Graph, Search},
    projects::Installation,
};
use crate::{FunctionSource, ProjectUpload, UploadedFile, findings::Findings, paths};

const ENTRY: &str = "__main__.py";
/// A directory with one of these is the top of a project.
const PROJECT_FILES: [&str; 5] = ["pyproject.toml", "requirements.txt", "setup.py", "Pipfile", ".git"];

pub(crate) fn resolve(
    source: FunctionSource<'_>,
    projects: &mut Projects,
    findings: &mut Findings,
) -> Result<Option<ProjectUpload>, String> {
    let folder = Some(source.path).filter(|path| path.is_dir());
    let entry = folder.map_or_else(|| source.path.to_owned(), |folder| folder.join(ENTRY));
    let brings_packages = folder.is_some_and(|folder| python::brings_packages(&FileTree::folder(folder)));
    if !entry.is_file() || !paths::has_extension(&entry, &["py"]) || brings_packages {
        return Ok(None);
    }
    let dir = paths::parent(&entry);
    let installation = projects.installation_of(dir)?;
    let installation = installation.as_deref();
    let roots = search_path(dir, source.base, installation);
    let graph = Search { roots: &roots, installation, entry: &entry, findings }.run()?;

    let may_list = graph.needs_packages || !graph.external.iter().all(|name| standard_library::has(name));
    let project_files =
        paths::enclosing(dir).into_iter().flat_map(|dir| PROJECT_FILES[..2].iter().map(|it| dir.join(it)));
    project_files.filter(|_| may_list).for_each(|file| findings.watch(&file));
    // A folder gets what it lists, even if it loads that in a way that cannot be followed.
    let lists_own =
        |it: &Installation| folder.is_some_and(|folder| it.dir == folder || it.members().any(|dir| dir == folder));
    let installation = installation.filter(|it| graph.needs_packages && !it.listed.names.is_empty() || lists_own(it));
    if installation.is_none() {
        for (module, position) in &graph.unlisted {
            findings.warn(position, &python::unresolved_import(module));
        }
    }
    let installs_outside = installation.is_some_and(|installation| Some(&*installation.dir) != folder);
    if !findings.leaves_source() && !installs_outside {
        return Ok(None);
    }
    upload(&entry, folder, &roots, installation, &graph, findings).map(Some)
}

/// The directories in which an editor would look for a module that a file in `dir` imports.
fn search_path(dir: &Path, base: &Path, installation: Option<&Installation>) -> Vec<PathBuf> {
    let enclosing = paths::enclosing(dir);
    let above_package = enclosing.iter().find(|dir| !dir.join("__init__.py").exists());
    let is_project = |dir: &&&Path| **dir == base || PROJECT_FILES.iter().any(|name| dir.join(name).exists());
    let projects = enclosing.iter().filter(is_project).map(|dir| dir.to_path_buf());
    let projects = projects.chain(installation.into_iter().flat_map(Installation::members));
    let mut roots: Vec<PathBuf> = [dir].iter().chain(above_package).map(|dir| dir.to_path_buf()).collect();
    for root in projects.flat_map(|project| [project.clone(), project.join("src")]) {
        if root.is_dir() && !roots.contains(&root) {
            roots.push(root);
        }
    }
    roots.dedup();
    roots
}

fn upload(
    entry: &Path,
    folder: Option<&Path>,
    roots: &[PathBuf],
    installation: Option<&Installation>,
    graph: &Graph,
    findings: &mut Findings,
) -> Result<ProjectUpload, String> {
    for Installation { top, listed, .. } in installation.into_iter() {
        listed.paths.iter().try_for_each(|name| findings.add_all(&paths::join(top, name), None))?;
    }
    let is_used = |root: &&PathBuf| graph.used_roots.contains(*root) || Some(root.as_path()) == folder;
    let mut roots: Vec<&Path> = roots.iter().filter(is_used).map(PathBuf::as_path).collect();
    let package_root = (graph.package_depth > 0).then(|| root_of_package(entry, graph.package_depth));
    roots.extend(package_root.filter(|root| !roots.contains(root)));
    let top = findings.top(roots.iter().copied().chain(installation.map(|installation| &*installation.dir)));
    let name_of = |path: &Path| paths::relative(&top, path);
    let layout = FunctionLayout {
        entry: name_of(entry),
        folder: folder.map(name_of),
        installation: installation.map(|installation| name_of(&installation.dir)),
        unlisted_imports: installation.map(|_| graph.unlisted.clone()).unwrap_or_default(),
        ..FunctionLayout::default()
    };
    let mut upload = findings.upload(&top, &layout);

    let mut name = layout.entry.clone();
    let stem = entry.file_stem().unwrap_or_default().to_string_lossy();
    let hides_module = graph.external.contains(&*stem) || standard_library::has(&stem);
    if folder.is_none() && hides_module {
        let file = upload.files.remove(&name);
        name = format!("{}.function.py", name.trim_end_matches(".py"));
        upload.entry.clone_from(&name);
        upload.files.extend(file.map(|file| (name.clone(), file)));
    }
    let package = package_root.map(|root| paths::relative(root, paths::parent(entry)).replace('/', "."));
    let search_path: Vec<String> = roots.into_iter().map(name_of).collect();
    upload.files.insert(ENTRY.to_owned(), UploadedFile::Text(loader(&name, &search_path, package, layout.folder)));
    Ok(upload)
}

/// The directory above the outermost package of `entry`, which is at least `depth` directories up.
fn root_of_package(entry: &Path, depth: usize) -> &Path {
    entry.ancestors().skip(depth + 1).find(|dir| !dir.join("__init__.py").exists()).unwrap_or(paths::parent(entry))
}

/// The entry at the top. It runs the function's source as its own, so that the module keeps the name that runtimes give it.
fn loader(entry: &str, search_path: &[String], package: Option<String>, folder: Option<String>) -> String {
    let mut lines = vec![
        "import os as _os, sys as _sys".to_owned(),
        "_at = lambda path, top=_os.path.dirname(_os.path.abspath(__file__)): _os.path.normpath(_os.path.join(top, path))".to_owned(),
        format!("_sys.path[:0] = map(_at, {})", json!(search_path)),
        format!("__file__ = _at({})", json!(entry)),
    ];
    lines.extend(package.map(|package| format!("__package__, __spec__ = {}, None", json!(package))));
    lines.extend(folder.map(|folder| format!("_os.chdir(_at({}))", json!(folder))));
    lines.push(r#"with open(__file__, "rb") as _source:"#.to_owned());
    lines.push(r#"    exec(compile(_source.read(), __file__, "exec"))"#.to_owned());
    lines.join("\n") + "\n"
}
