//! Follows the imports of a JavaScript or TypeScript function.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::{Path, PathBuf},
    rc::Rc,
};

use whisp_plan::stock;

use super::{
    files,
    packages::{DEVELOPMENT, Installation, MANIFEST, PRODUCTION, Package, Packages, split_specifier},
    parse::{Import, Module},
    tsconfig::TsConfig,
};
use crate::{findings::Findings, paths};

const COMPILED: [&str; 5] = ["ts", "mts", "cts", "tsx", "jsx"];
const PLAIN: [&str; 3] = ["js", "mjs", "cjs"];
/// Source: `require('module').builtinModules`. Newer modules need the prefix `node:`.
const BUILT_IN: &str = "assert async_hooks buffer child_process cluster console constants crypto dgram \
    diagnostics_channel dns domain events fs http http2 https inspector module net os path perf_hooks process punycode \
    querystring readline repl stream string_decoder sys timers tls trace_events tty url util v8 vm wasi worker_threads zlib";

/// What a function's entry leads to, apart from the files.
#[derive(Default)]
pub(super) struct Graph {
    /// Whether Node.js cannot load the files as they are.
    pub needs_compilation: bool,
    /// Whether the entry is an ES module.
    pub is_module: bool,
    /// The packages that the files are in, by directory.
    pub own_packages: BTreeMap<PathBuf, Rc<Package>>,
    /// The project's packages that are imported by name.
    pub linked: BTreeMap<String, Rc<Package>>,
    /// What installs the packages from a registry that are imported.
    pub installation: Option<Rc<Installation>>,
    /// The imported packages that are only `devDependencies`.
    pub development: BTreeSet<String>,
    /// The files that a compilation reads too.
    pub configurations: BTreeSet<PathBuf>,
}

pub(super) struct Search<'a> {
    pub packages: &'a mut Packages,
    pub findings: &'a mut Findings,
    /// The function's folder, if its `node_modules` is uploaded.
    bundled: Option<PathBuf>,
    configurations: HashMap<PathBuf, Rc<TsConfig>>,
    waiting: Vec<PathBuf>,
    graph: Graph,
}

/// An import, and the file that has it.
struct Site<'a> {
    file: &'a Path,
    import: &'a Import,
    position: String,
    /// The packages that enclose the file, the nearest first.
    above: &'a [Rc<Package>],
}

impl<'a> Search<'a> {
    pub fn new(packages: &'a mut Packages, findings: &'a mut Findings, bundled: Option<PathBuf>) -> Self {
        Self {
            packages,
            findings,
            bundled,
            configurations: HashMap::new(),
            waiting: Vec::new(),
            graph: Graph::default(),
        }
    }

    /// A single file gets the extension that its syntax needs, so that of its package does not matter.
    pub fn run(mut self, entry: &Path, is_single_file: bool) -> Result<Graph, String> {
        self.findings.add(entry, None)?;
        self.waiting.push(entry.to_owned());
        while let Some(file) = self.waiting.pop() {
            let above = self.packages.above(paths::parent(&file))?;
            self.graph.own_packages.extend(above.first().map(|package| (package.dir.clone(), Rc::clone(package))));
            if !paths::has_extension(&file, &PLAIN) && !paths::has_extension(&file, &COMPILED) {
                continue;
            }
            let module = Module::read(&file);
            let is_declared_module = is_declared_module(&file, above.first().map(Rc::as_ref));
            let can_be_renamed = is_single_file && file == entry;
            let is_invalid_module = module.needs_common_js || !is_declared_module && !can_be_renamed;
            self.graph.needs_compilation |=
                paths::has_extension(&file, &COMPILED) || module.has_module_syntax && is_invalid_module;
            if file == entry {
                let is_renamed = can_be_renamed && paths::has_extension(&file, &["js"]);
                self.graph.is_module = if is_renamed { module.has_module_syntax } else { is_declared_module };
            }
            let configuration = self.configuration(&file, &above)?;
            self.graph.configurations.extend(configuration.files.iter().cloned());
            self.findings.add_resources(&file, &module.resources)?;
            for import in &module.imports {
                let position = self.findings.position(&file, import.line);
                self.follow(&Site { file: &file, import, position, above: &above }, &configuration)?;
            }
        }
        Ok(self.graph)
    }

    fn configuration(&mut self, file: &Path, above: &[Rc<Package>]) -> Result<Rc<TsConfig>, String> {
        let dir = paths::parent(file);
        if let Some(known) = self.configurations.get(dir) {
            return Ok(Rc::clone(known));
        }
        let workspace = above.first().map(|package| self.packages.installation_of(package)).transpose()?;
        let configuration = Rc::new(TsConfig::of(dir, workspace.as_deref())?);
        configuration.files.iter().for_each(|file| self.findings.watch(file));
        self.configurations.insert(dir.to_owned(), Rc::clone(&configuration));
        Ok(configuration)
    }

    fn follow(&mut self, site: &Site<'_>, configuration: &TsConfig) -> Result<(), String> {
        let specifier = site.import.specifier.as_str();
        let (name, subpath) = split_specifier(specifier);
        let is_relative = matches!(name, "." | "..");
        if site.import.is_computed {
            if is_relative && !self.findings.is_own(&paths::join(paths::parent(site.file), specifier)) {
                self.warn(
                    site,
                    "begins a computed path, which cannot be followed; deploy a folder that has those files",
                );
            }
            return Ok(());
        }
        if is_relative {
            return self.follow_path(site, &paths::join(paths::parent(site.file), specifier), site.import.is_require);
        }
        if specifier.contains(':') || specifier.starts_with('/') || BUILT_IN.split_whitespace().any(|it| it == name) {
            return Ok(());
        }
        if let Some(file) = configuration.find(specifier) {
            self.graph.needs_compilation = true;
            return self.add(site, &file);
        }
        let own = site.above.first();
        if specifier.starts_with('#') {
            let imports = own.and_then(|package| Some((package, package.manifest["imports"].as_object()?)));
            return match imports {
                Some((package, imports)) => self.follow_targets(site, package, &files::mapped(imports, specifier)),
                None => self.follow_path(site, Path::new(""), false),
            };
        }
        match own.filter(|package| package.manifest["name"] == name && !package.manifest["exports"].is_null()) {
            Some(package) => self.follow_into(site, package, &subpath),
            None => self.follow_package(site, name, &subpath),
        }
    }

    /// `is_completed` says whether Node.js would try extensions and `index`.
    fn follow_path(&mut self, site: &Site<'_>, path: &Path, is_completed: bool) -> Result<(), String> {
        let (native, compiled) = (files::find_natively(path, is_completed), files::find(path));
        if native.is_none() && compiled.is_none() {
            if let Some(package) = self.packages.at(path)?.filter(|package| package.manifest["main"].is_string()) {
                self.graph.needs_compilation |= !is_completed;
                return self.follow_into(site, &package, ".");
            }
            files::candidates(path).iter().filter(|file| file.is_absolute()).for_each(|file| self.findings.watch(file));
            self.warn(site, "is not a file of the project");
        }
        // Node.js imports other files, such as JSON, only with attributes.
        let is_data = |file: &PathBuf| !site.import.is_require && !paths::has_extension(file, &PLAIN);
        self.graph.needs_compilation |= compiled.is_some() && native.as_ref().is_none_or(is_data);
        native.iter().chain(&compiled).try_for_each(|file| self.add(site, file))
    }

    /// Follows `subpath` in one of the project's own packages.
    fn follow_into(&mut self, site: &Site<'_>, package: &Rc<Package>, subpath: &str) -> Result<(), String> {
        self.graph.own_packages.insert(package.dir.clone(), Rc::clone(package));
        match (&package.manifest["exports"], package.manifest["main"].as_str().unwrap_or("index")) {
            (exports, _) if !exports.is_null() => {
                self.follow_targets(site, package, &files::exported(exports, subpath))
            }
            (_, main) if subpath == "." => self.follow_targets(site, package, &[format!("./{main}")]),
            _ => self.follow_path(site, &paths::join(&package.dir, subpath), site.import.is_require),
        }
    }

    fn follow_targets(&mut self, site: &Site<'_>, package: &Package, targets: &[String]) -> Result<(), String> {
        let (local, others): (Vec<&String>, Vec<&String>) = targets.iter().partition(|target| target.starts_with('.'));
        let paths: Vec<PathBuf> = local.iter().map(|target| paths::join(&package.dir, target)).collect();
        let found: Vec<PathBuf> =
            paths.iter().filter_map(|path| files::find_natively(path, true).or_else(|| files::find(path))).collect();
        let manifest = self.findings.shown(&package.dir.join(MANIFEST));
        match paths.first() {
            Some(path) if found.is_empty() => {
                self.findings.watch(path);
                let target = self.findings.shown(path);
                self.warn(
                    site,
                    &format!("leads to {target}, which does not exist; build it, or name its source in {manifest}"),
                );
            }
            None if others.is_empty() => self.warn(site, &format!("has no entry in {manifest}")),
            _ => {}
        }
        found.iter().try_for_each(|file| self.add(site, file))?;
        others
            .into_iter()
            .map(|target| split_specifier(target))
            .try_for_each(|(name, _)| self.require_package(site, name))
    }

    fn follow_package(&mut self, site: &Site<'_>, name: &str, subpath: &str) -> Result<(), String> {
        let is_bundled =
            |folder: &PathBuf| site.file.starts_with(folder) && folder.join("node_modules").join(name).exists();
        if stock::NODE_CLIENTS.contains(&name) || self.bundled.as_ref().is_some_and(is_bundled) {
            return Ok(());
        }
        let Some(package) = self.local_package(site, name)? else { return self.require_package(site, name) };
        self.graph.linked.insert(name.to_owned(), Rc::clone(&package));
        self.note_section(site, name);
        self.follow_into(site, &package, subpath)
    }

    /// The member of the workspace, or the local dependency, that has `name`.
    fn local_package(&mut self, site: &Site<'_>, name: &str) -> Result<Option<Rc<Package>>, String> {
        for package in site.above {
            let range = package.all_dependencies().find(|(other, _)| *other == name).map(|(_, range)| range);
            if let Some(path) = range.and_then(|range| package.local_path(range)) {
                return self.packages.at(&path);
            }
            let member = self.packages.installation_of(package)?.member(name, range.unwrap_or_default()).cloned();
            if member.is_some() || range.is_some() {
                return Ok(member);
            }
        }
        Ok(None)
    }

    /// Notes an import of a package from a registry.
    fn require_package(&mut self, site: &Site<'_>, name: &str) -> Result<(), String> {
        paths::enclosing(paths::parent(site.file)).iter().for_each(|dir| self.findings.watch(&dir.join(MANIFEST)));
        let declaring = site.above.iter().find(|package| package.all_dependencies().any(|(other, _)| other == name));
        let is_stock = stock::NODE_PACKAGES.contains(&name);
        // An editor also finds a dependency's own dependencies.
        let has_installed = |package: &&Rc<Package>| !is_stock && package.dir.join("node_modules").join(name).is_dir();
        let Some(package) = declaring.or_else(|| site.above.iter().find(has_installed)) else {
            if !is_stock && self.bundled.is_none() {
                self.warn(site, &format!("is not among the dependencies in {MANIFEST}; run `npm install {name}`"));
            }
            return Ok(());
        };
        // The installation of a local dependency is that of the package which depends on it.
        let is_linked = self.graph.linked.values().any(|linked| linked.dir == package.dir);
        let installation =
            match self.graph.own_packages.values().find(|own| links_to(own, package)).filter(|_| is_linked).cloned() {
                Some(dependent) => self.packages.installation_of(&dependent)?,
                None => self.packages.installation_of(package)?,
            };
        let chosen = &self.graph.installation.get_or_insert_with(|| Rc::clone(&installation)).top.dir;
        if *chosen != installation.top.dir {
            let [own, other] = [chosen, &installation.top.dir].map(|dir| self.findings.shown(&dir.join(MANIFEST)));
            self.warn(
                site,
                &format!("is listed in {other}, but the function gets the packages of {own}; join them in a workspace"),
            );
        }
        self.note_section(site, name);
        Ok(())
    }

    fn note_section(&mut self, site: &Site<'_>, name: &str) {
        let lists = |package: &Package, sections| package.dependencies(sections).any(|(other, _)| other == name);
        let declaring = site.above.iter().find(|it| lists(it, &PRODUCTION) || lists(it, &[DEVELOPMENT]));
        if declaring.is_some_and(|package| !lists(package, &PRODUCTION)) {
            self.graph.development.insert(name.to_owned());
        }
    }

    fn add(&mut self, site: &Site<'_>, file: &Path) -> Result<(), String> {
        if self.findings.add(file, Some(&site.position))? {
            self.waiting.push(file.to_owned());
        }
        Ok(())
    }

    fn warn(&mut self, site: &Site<'_>, problem: &str) {
        if !site.import.is_optional {
            self.findings.warn(&site.position, &format!("the import `{}` {problem}", site.import.specifier));
        }
    }
}

fn links_to(dependent: &Package, package: &Package) -> bool {
    dependent.all_dependencies().any(|(_, range)| dependent.local_path(range).is_some_and(|path| path == package.dir))
}

pub(super) fn is_declared_module(file: &Path, package: Option<&Package>) -> bool {
    let follows_package = !paths::has_extension(file, &["cjs", "cts"]);
    paths::has_extension(file, &["mjs", "mts"]) || follows_package && package.is_some_and(Package::is_module)
}
