//! JavaScript and TypeScript. `graph` follows the imports that `parse` finds, with `files`, `packages` and `tsconfig`.
//! This module then lays out the upload, with the `manifests`.

mod files;
mod graph;
mod manifests;
mod packages;
mod parse;
mod tsconfig;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};

use serde_json::json;
use whisp_plan::{FileTree, FunctionLayout, javascript};

pub(crate) use self::packages::Packages;
use self::{
    graph::{Graph, Search, is_declared_module},
    manifests::ManifestText,
    packages::{Installation, MANIFEST, PRODUCTION, Package},
};
use crate::{FunctionSource, ProjectUpload, UploadedFile, findings::Findings, paths};

/// The stem of the entry at the top, unless `main` names a module.
const LOADER: &str = "whisp-entry";
/// Under this name, a single ES module exports a function that it only declares.
const DECLARED: &str = "__whispEntry";

/// `main`, as `[MODULE.]FUNCTION[.PROPERTY]...`.
struct Main<'a> {
    module: Option<&'a str>,
    export: &'a str,
}

impl<'a> Main<'a> {
    fn parse(main: Option<&'a str>) -> Self {
        let mut parts = main.unwrap_or("main").split('.');
        match (parts.next().unwrap_or_default(), parts.next()) {
            (module, Some(export)) => Self { module: Some(module), export },
            (export, None) => Self { module: None, export },
        }
    }
}

pub(crate) fn resolve(
    source: FunctionSource<'_>,
    packages: &mut Packages,
    findings: &mut Findings,
) -> Result<Option<ProjectUpload>, String> {
    let (main, folder) = (Main::parse(source.main), Some(source.path).filter(|path| path.is_dir()));
    let entry = match folder {
        Some(folder) => {
            let file = source
                .entry
                .map(str::to_owned)
                .or_else(|| javascript::entry_file(&FileTree::folder(folder), source.main));
            file.map(|file| paths::join(folder, &file)).filter(|file| file.is_file())
        }
        None => Some(source.path.to_owned())
            .filter(|file| javascript::is_source(&file.to_string_lossy()) && main.module.is_none()),
    };
    let Some(entry) = entry else { return Ok(None) };
    let own = folder.map(|folder| packages.at(folder)).transpose()?.flatten();
    let own_installation = own.as_ref().map(|package| packages.installation_of(package)).transpose()?;
    let is_member = own_installation.as_ref().is_some_and(|installation| Some(&*installation.top.dir) != folder);
    let bundled = folder
        .filter(|folder| !is_member && source.entry.is_none() && folder.join("node_modules").exists())
        .map(Path::to_owned);
    let lists_packages = own.is_some_and(|package| package.dependencies(&PRODUCTION).next().is_some());

    let mut graph = Search::new(packages, findings, bundled).run(&entry, folder.is_none())?;
    // A folder gets what it lists, even if it loads that in a way that cannot be followed.
    let imports_only_members = graph.installation.is_none() && !lists_others(own_installation.as_deref(), folder);
    graph.installation = graph.installation.or(own_installation.filter(|_| lists_packages && !imports_only_members));
    let installs_outside =
        graph.installation.as_ref().is_some_and(|installation| Some(&*installation.top.dir) != folder);
    let needs_project = findings.leaves_source() || installs_outside || is_member && lists_packages;
    if !needs_project {
        return Ok(None);
    }
    let upload = Layout { entry: &entry, folder, main, graph }.upload(packages, findings)?;
    Ok(Some(ProjectUpload { replaces_node_modules: is_member, ..upload }))
}

/// Whether the package in `folder` needs anything but the members of its workspace.
fn lists_others(installation: Option<&Installation>, folder: Option<&Path>) -> bool {
    let Some((installation, folder)) = installation.zip(folder) else { return false };
    let own = installation.members.values().chain([&installation.top]).find(|package| package.dir == folder);
    own.is_some_and(|own| own.dependencies(&PRODUCTION).any(|(name, range)| installation.member(name, range).is_none()))
}

struct Layout<'a> {
    entry: &'a Path,
    folder: Option<&'a Path>,
    main: Main<'a>,
    graph: Graph,
}

impl Layout<'_> {
    fn upload(&self, packages: &mut Packages, findings: &mut Findings) -> Result<ProjectUpload, String> {
        let graph = &self.graph;
        for file in graph.configurations.iter().filter(|_| graph.needs_compilation) {
            findings.add(file, None)?;
        }
        let manifests = self.manifests(packages, findings)?;
        manifests.keys().for_each(|dir| findings.watch(&dir.join(MANIFEST)));
        let top = findings.top(manifests.keys().map(PathBuf::as_path));
        let name_of = |path: &Path| paths::relative(&top, path);
        let own_package = packages.above(paths::parent(self.entry))?.into_iter().next();
        let is_declared_module = is_declared_module(self.entry, own_package.as_deref());
        let layout = FunctionLayout {
            entry: name_of(self.entry),
            folder: self.folder.map(name_of),
            installation: graph.installation.as_ref().map(|installation| name_of(&installation.top.dir)),
            is_module: graph.needs_compilation && is_declared_module,
            development_packages: graph.development.iter().filter(|_| graph.installation.is_some()).cloned().collect(),
            ..FunctionLayout::default()
        };
        let mut upload = findings.upload(&top, &layout);

        let (loader, text) = match graph.needs_compilation {
            true => self.typescript_loader(&layout),
            false => self.plain_loader(&layout, is_declared_module, &mut upload),
        };
        let stem = self.main.module.unwrap_or(LOADER);
        if let Some(taken) =
            upload.files.keys().find(|name| name.rsplit_once('.').is_some_and(|(other, _)| other == stem))
        {
            return Err(format!(
                "the function imports `{taken}`, which has the name of its own module; rename one of them"
            ));
        }
        upload.files.insert(format!("{stem}.{loader}"), UploadedFile::Text(text));
        let mut manifests = manifests;
        manifests.entry(top.clone()).or_default().set("main", &json!(format!("{stem}.{loader}")));
        for (dir, manifest) in manifests {
            upload.files.insert(name_of(&dir.join(MANIFEST)), UploadedFile::Text(manifest.to_json()));
        }
        // Without an installation, these links are all that a package manager would add.
        for (name, package) in graph.linked.iter().filter(|_| graph.installation.is_none()) {
            upload.files.insert(format!("node_modules/{name}"), UploadedFile::Link(name_of(&package.dir)));
        }
        Ok(upload)
    }

    /// By directory. The function's own folder has all its files, so it keeps its scripts.
    fn manifests(
        &self,
        packages: &mut Packages,
        findings: &mut Findings,
    ) -> Result<BTreeMap<PathBuf, ManifestText>, String> {
        let own = &self.graph.own_packages;
        let mut found: BTreeMap<PathBuf, ManifestText> =
            own.iter().map(|(dir, package)| (dir.clone(), ManifestText::for_resolution(package))).collect();
        if let Some(installation) = &self.graph.installation {
            let installed =
                manifests::installed_packages(installation, own.values().map(Rc::clone), packages, findings)?;
            found.extend(installed.iter().map(|(dir, package)| (dir.clone(), ManifestText::for_installation(package))));
            installed
                .values()
                .filter(|it| !findings.is_own(&it.dir))
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|it| warn_of_hook(it, findings));
        }
        found.retain(|dir, _| self.folder.is_none_or(|folder| !dir.starts_with(folder)));
        Ok(found)
    }

    /// The build replaces it.
    fn typescript_loader(&self, layout: &FunctionLayout) -> (&'static str, String) {
        let names = if self.main.export == "default" { "{ default }" } else { "*" };
        ("ts", format!("export {names} from {};\n", json!(format!("./{}", layout.entry))))
    }

    /// Returns the extension and the text of the entry at the top. It also lets a single file export its function.
    fn plain_loader(
        &self,
        layout: &FunctionLayout,
        is_declared_module: bool,
        upload: &mut ProjectUpload,
    ) -> (&'static str, String) {
        let (is_module, export) = (self.graph.is_module, self.main.export);
        let extension = if is_module { "mjs" } else { "cjs" };
        let mut entry = layout.entry.clone();
        let source = FileTree::folder(paths::parent(self.entry)).read(whisp_plan::paths::file_name(&entry));
        if let Some(source) = source.filter(|_| self.folder.is_none()) {
            if is_module != is_declared_module {
                upload.files.remove(&entry);
                entry = format!("{}.{extension}", entry.trim_end_matches(".js"));
            }
            upload.files.insert(entry.clone(), UploadedFile::Text(source + &export_statement(export, is_module)));
        }
        let (path, key) = (json!(format!("./{entry}")), json!(export));
        let folder =
            layout.folder.as_ref().map(|folder| format!("process.chdir({});\n", json!(folder))).unwrap_or_default();
        let url = json!(format!("./{}", entry.replace('%', "%25").replace('#', "%23").replace('?', "%3F")));
        let text = match is_module {
            true => format!(
                "{folder}const loaded = await import({url});\n\
                 const entry = loaded.{DECLARED} ?? loaded[{key}] ?? loaded.default?.[{key}];\nexport {{ entry as {key} }};\n"
            ),
            false => format!("{folder}module.exports = require({path});\n"),
        };
        (extension, text)
    }
}

/// The line that exports the function `name` if the file only declares it, as OpenWhisk allows for a single file.
fn export_statement(name: &str, is_module: bool) -> String {
    match (javascript::is_declarable(name), is_module) {
        (false, _) => String::new(),
        (true, true) => format!("\n;export const {DECLARED} = typeof {name} === 'function' ? {name} : undefined;\n"),
        (true, false) => format!("\n;if (typeof {name} === 'function') module.exports.{name} = {name};\n"),
    }
}

/// Other hooks usually set up a developer's machine, but this one may generate code.
fn warn_of_hook(package: &Package, findings: &mut Findings) {
    let script = package.manifest["scripts"]["postinstall"].as_str().unwrap_or_default();
    if !script.is_empty() && !["patch-package", "prisma generate", "husky"].iter().any(|known| script.contains(known)) {
        let manifest = findings.shown(&package.dir.join(MANIFEST));
        findings.warn(
            &manifest,
            "`postinstall` does not run for a function; if it must, deploy that whole folder with `main`",
        );
    }
}
