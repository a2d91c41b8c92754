//! Follows the imports of a Python function.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use whisp_plan::{python::normalize, stock};

use super::{
    parse::{Import, Module},
    projects::Installation,
    standard_library,
};
use crate::{findings::Findings, paths};

const PACKAGE_FILE: &str = "__init__.py";

/// What a function's entry leads to, apart from the files.
#[derive(Default)]
pub(super) struct Graph {
    /// The directories in which modules were found.
    pub used_roots: BTreeSet<PathBuf>,
    /// The top-level names of all other modules.
    pub external: BTreeSet<String>,
    /// Those of them that no listed package is named after, each with the place of a required import.
    pub unlisted: BTreeMap<String, String>,
    /// Whether any may be among the project's listed packages.
    pub needs_packages: bool,
    /// How many directories the entry's relative imports go up, counting its own.
    pub package_depth: usize,
}

pub(super) struct Search<'a> {
    /// The module search path.
    pub roots: &'a [PathBuf],
    pub installation: Option<&'a Installation>,
    pub entry: &'a Path,
    pub findings: &'a mut Findings,
}

impl Search<'_> {
    pub fn run(mut self) -> Result<Graph, String> {
        let (mut graph, mut waiting) = (Graph::default(), vec![self.entry.to_owned()]);
        self.findings.add(self.entry, None)?;
        while let Some(file) = waiting.pop() {
            let module = Module::read(&file);
            self.findings.add_resources(&file, &module.resources)?;
            for import in &module.imports {
                let position = self.findings.position(&file, import.line);
                for found in self.follow(&file, import, &position, &mut graph) {
                    if self.findings.add(&found, Some(&position))? {
                        waiting.push(found);
                    }
                }
            }
        }
        Ok(graph)
    }

    /// Returns the project's files that `import` loads.
    fn follow(&mut self, file: &Path, import: &Import, position: &str, graph: &mut Graph) -> Vec<PathBuf> {
        let name = import.module.trim_start_matches('.');
        let level = import.module.len() - name.len();
        let segments: Vec<&str> = name.split('.').filter(|segment| !segment.is_empty()).collect();
        if level > 0 {
            let package = file.ancestors().nth(level).unwrap_or(file);
            if file == self.entry {
                graph.package_depth = graph.package_depth.max(level);
            }
            let initializers =
                file.ancestors().skip(1).take(level).map(|dir| dir.join(PACKAGE_FILE)).filter(|it| it.is_file());
            let (files, is_complete) = modules_in(package, &segments, &import.names);
            if !is_complete {
                self.report_missing(import, position, &[package.to_owned()], &segments);
            }
            return initializers.chain(files).collect();
        }
        let Some(&first) = segments.first() else { return Vec::new() };
        let is_listed = self.is_listed(first);
        let is_known = is_listed || standard_library::has(first) || stock::is_python_module(first);
        for root in self.roots {
            let (files, is_complete) = modules_in(root, &segments, &import.names);
            // A function is often named after the library that it or its neighbor uses.
            let is_namesake = files.first().is_some_and(|it| {
                it == self.entry || is_known && it.parent() == Some(root) && !self.findings.is_own(it)
            });
            if files.is_empty() || is_namesake {
                continue;
            }
            if !is_complete {
                self.report_missing(import, position, std::slice::from_ref(root), &segments);
            }
            graph.used_roots.insert(root.clone());
            return files;
        }
        graph.external.insert(first.to_owned());
        graph.needs_packages |= is_listed || !is_known;
        if !is_known && !import.is_optional {
            self.watch_candidates(self.roots, &segments[..1]);
            graph.unlisted.entry(first.to_owned()).or_insert_with(|| position.to_owned());
        }
        Vec::new()
    }

    fn is_listed(&self, module: &str) -> bool {
        let package = normalize(stock::python_package_of(module).unwrap_or(module));
        self.installation
            .is_some_and(|it| it.listed.names.contains(&package) && !it.listed.members.contains_key(&package))
    }

    fn report_missing(&mut self, import: &Import, position: &str, roots: &[PathBuf], segments: &[&str]) {
        self.watch_candidates(roots, segments);
        if !import.is_optional {
            self.findings.warn(position, &format!("the import `{}` is not a file of the project", import.module));
        }
    }

    fn watch_candidates(&mut self, roots: &[PathBuf], segments: &[&str]) {
        for path in roots.iter().map(|root| paths::join(root, &segments.join("/"))) {
            self.findings.watch(&path.with_added_extension("py"));
            self.findings.watch(&path.join(PACKAGE_FILE));
        }
    }
}

/// The files that an import of the module `segments` below `root` runs, with the `names` that are submodules. Also
/// returns whether that module exists.
fn modules_in(root: &Path, segments: &[&str], names: &[String]) -> (Vec<PathBuf>, bool) {
    let file_of =
        |path: &Path| [path.join(PACKAGE_FILE), path.with_added_extension("py")].into_iter().find(|it| it.is_file());
    let (mut path, mut files) = (root.to_owned(), Vec::new());
    for segment in segments {
        path.push(segment);
        match file_of(&path) {
            Some(file) => files.push(file),
            None if path.is_dir() => {}
            None => return (files, false),
        }
    }
    files.extend(names.iter().filter_map(|name| file_of(&path.join(name))));
    (files, true)
}
