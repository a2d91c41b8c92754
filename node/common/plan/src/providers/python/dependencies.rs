//! Which file lists a project's packages, and how they are installed.

use std::collections::BTreeMap;

use super::{
    compatibility, django,
    lockfile::Lockfile,
    pip::{self, REQUIREMENTS},
    pipenv,
    project::{PYPROJECT, Project},
    pyproject, stale_list,
    steps::{installer, or_else, write_list},
    uv,
};
use crate::{BuildStep, PlanRefusal, paths::resolve, programs::EnvironmentFile, shell};

/// In order of precedence, but see [`Manifest::choose`].
const MANIFESTS: [(&str, Manifest); 18] = [
    (REQUIREMENTS, Manifest::Requirements),
    ("uv.lock", Manifest::UvLock),
    ("poetry.lock", Manifest::PyprojectLock),
    ("pdm.lock", Manifest::PyprojectLock),
    ("Pipfile.lock", Manifest::Pipenv),
    (PYPROJECT, Manifest::Pyproject),
    ("Pipfile", Manifest::Pipenv),
    ("requirements/production.txt", Manifest::Requirements),
    ("requirements/prod.txt", Manifest::Requirements),
    ("requirements/base.txt", Manifest::Requirements),
    ("requirements/common.txt", Manifest::Requirements),
    ("requirements/requirements.txt", Manifest::Requirements),
    ("requirements-prod.txt", Manifest::Requirements),
    ("requirements.in", Manifest::Requirements),
    ("Requirements.txt", Manifest::Requirements),
    ("requirement.txt", Manifest::Requirements),
    ("setup.py", Manifest::Setuptools),
    ("setup.cfg", Manifest::Setuptools),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Manifest {
    Requirements,
    UvLock,
    PyprojectLock,
    Pyproject,
    Pipenv,
    Setuptools,
}

/// Package names, each with its version if that is pinned.
pub(super) type Versions = BTreeMap<String, Option<String>>;

#[derive(Default)]
pub(super) struct Dependencies {
    /// The path of the manifest.
    pub file: Option<String>,
    /// The files that the `cached` steps read.
    pub inputs: Vec<String>,
    pub cached: Vec<BuildStep>,
    /// Steps that need the project's own files.
    pub local: Vec<BuildStep>,
    /// Whether the steps install the project as a package.
    pub installs_project: bool,
    pub versions: Versions,
    /// The newest minor version of Python for which a lockfile has all wheels.
    pub newest_python: Option<u64>,
    pub warnings: Vec<String>,
}

/// Any manifest, translated to the lines of a requirements file.
#[derive(Default)]
pub(super) struct RequirementList {
    /// Options, and packages from indexes, repositories and archives.
    pub remote: Vec<String>,
    /// Packages in the project's directories.
    pub local: Vec<String>,
    pub constraints: Vec<String>,
    /// Whether it has hashes for only some packages, or named indexes, which pip does not take.
    pub needs_uv: bool,
    /// Further arguments of the installer, quoted.
    pub arguments: Vec<String>,
    /// Whether it has every package, so that it can be installed even if their metadata disagree.
    pub is_complete: bool,
}

impl Manifest {
    pub fn find(project: &Project<'_>) -> Option<(&'static str, Self)> {
        let lists_packages = |name: &str, manifest| match manifest {
            Self::Pyproject => pyproject::lists_packages(project),
            Self::Setuptools => {
                project.tree.read(&project.path(name)).is_some_and(|it| it.contains("install_requires"))
            }
            _ => true,
        };
        MANIFESTS.into_iter().find(|(name, manifest)| project.has(name) && lists_packages(name, *manifest))
    }

    /// The file to install from. It is that of [`Self::find`], unless a lockfile replaces requirements.txt.
    pub fn choose(project: &Project<'_>) -> Result<Option<(&'static str, Self)>, PlanRefusal> {
        let first = Self::find(project);
        let lock = MANIFESTS.into_iter().find(|(name, _)| name.ends_with(".lock") && project.has(name));
        let is_bundled = project.brings_environment() || project.has_packages_at_top();
        Ok(match (first, lock) {
            (Some((REQUIREMENTS, _)), Some((name, manifest)))
                if !is_bundled && stale_list::yields_to(project, name, manifest)? =>
            {
                lock
            }
            _ => first,
        })
    }
}

impl Dependencies {
    pub fn read(project: &Project<'_>) -> Result<Self, PlanRefusal> {
        let conda = EnvironmentFile::read(project.tree);
        let Some((name, manifest)) = Manifest::choose(project)?.filter(|_| !project.brings_environment()) else {
            if !conda.pip.is_empty() && !project.brings_environment() {
                return Ok(pip::of_environment_file(project, &conda));
            }
            let generated = django::generator_version(project).map(|version| ("django".to_owned(), Some(version)));
            return Ok(Self { versions: generated.into_iter().collect(), ..Self::default() });
        };
        let file = project.path(name);
        if matches!(manifest, Manifest::UvLock | Manifest::PyprojectLock) && !project.has(PYPROJECT) {
            refuse!("{file} needs its {PYPROJECT}; add that file, or a {REQUIREMENTS}");
        }
        let mut found = match manifest {
            Manifest::Requirements => pip::read(project, name)?,
            Manifest::UvLock => uv::locked(project, &Lockfile::read(project.tree, &file)?)?,
            Manifest::PyprojectLock => pyproject::read(project, Some(&Lockfile::read(project.tree, &file)?))?,
            Manifest::Pyproject => pyproject::read(project, None)?,
            Manifest::Pipenv => pipenv::read(project)?,
            Manifest::Setuptools => Self::of_setuptools(project, &file),
        };
        let competes = |other: &str| other.ends_with(".lock") || other == REQUIREMENTS;
        let unused = MANIFESTS.iter().filter(|(other, _)| competes(other) && *other != name && project.has(other));
        found.warnings.extend(unused.map(|(other, _)| format!("{other} is not used, because {name} takes precedence")));
        if conda.pip.iter().any(|line| !line.ends_with(name)) {
            found
                .warnings
                .push(format!("the `pip` list of {} is not used, because {name} takes precedence", conda.path));
        }
        found.file = Some(file);
        Ok(found)
    }

    fn of_setuptools(project: &Project<'_>, file: &str) -> Self {
        let advice = format!("the packages of {file} were not installed; correct it, or list them in {REQUIREMENTS}");
        let command = shell::or_fail(&pyproject::install_command(project, ""), &advice);
        let step = BuildStep::run_in(&project.dir, command, format!("{file} computes the dependencies"));
        Self { local: vec![step], installs_project: true, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.cached.is_empty() && self.local.is_empty()
    }
}

impl RequirementList {
    /// Adds the package at `path`, which is relative to the project and may end with extras.
    pub fn add_path(&mut self, project: &Project<'_>, path: &str, is_editable: bool) -> Result<(), PlanRefusal> {
        require_path(project, path.split('[').next().unwrap_or(path))?;
        let (option, start) = (if is_editable { "-e " } else { "" }, if path.starts_with('.') { "" } else { "./" });
        self.local.push(format!("{option}{start}{path}"));
        Ok(())
    }

    pub fn versions(&self) -> Versions {
        let mut versions = Versions::new();
        for line in self.remote.iter().chain(&self.constraints) {
            let Some(name) = name_of(line) else { continue };
            // A marker may limit the pin to other versions of Python.
            let pin = pattern!(r"^[^=<>~!@;]+(?:===?\s*([0-9][\w.]*)|~=\s*([0-9]+\.[0-9]+\.[0-9]+))").captures(line);
            let pin = pin.filter(|_| !line.contains("python_")).and_then(|found| found.get(1).or(found.get(2)));
            let known = versions.entry(name).or_default();
            *known = known.take().or(pin.map(|version| version.as_str().to_owned()));
        }
        versions
    }

    /// The command that installs from `files`, which are arguments such as `-r requirements.txt`.
    pub fn command(&self, files: &str) -> String {
        // uv prefers the node's index to the one that a file names, and pip the file's.
        let names_index = self.remote.iter().any(|line| line.starts_with("-i") || line.starts_with("--index"));
        let prefix = if names_index { "env -u UV_DEFAULT_INDEX " } else { "" };
        // uv would ignore these options.
        let needs_pip =
            self.remote.iter().any(|line| pattern!(r"^--(?:pre|require-hashes|use-feature)").is_match(line));
        let operation = match (self.needs_uv, needs_pip) {
            (true, _) => "uv",
            (false, true) => "only-pip",
            (false, false) => "pip",
        };
        let command = prefix.to_owned() + &installer(&format!("{operation} {files} {}", self.arguments.join(" ")));
        if self.is_complete { or_else(&command, &format!("{command} --no-deps")) } else { command }
    }

    /// The steps that write the list, which comes from `file`, and install it.
    pub fn into_dependencies(mut self, project: &Project<'_>, file: &str) -> Dependencies {
        let mut found = Dependencies { versions: self.versions(), ..Dependencies::default() };
        if self.remote.is_empty() && self.local.is_empty() {
            return found;
        }
        for (constraint, cause) in compatibility::constraints(&found.versions) {
            found.warnings.push(format!(
                "the installation is restricted to `{constraint}`, because {cause} fails with later versions"
            ));
            self.constraints.push(constraint.to_owned());
        }
        let reason = format!("{file} lists packages");
        let mut files = "-r $VIRTUAL_ENV/requirements.txt".to_owned();
        found.cached.push(write_list("requirements.txt", &self.remote, &reason));
        if !self.constraints.is_empty() {
            found.cached.push(write_list("constraints.txt", &self.constraints, "their versions are restricted"));
            files += " -c $VIRTUAL_ENV/constraints.txt";
        }
        // The install phase has the project's directory only if it has a file there.
        found.inputs.extend((project.dir != ".").then(|| file.to_owned()));
        if self.local.is_empty() {
            found.cached.push(BuildStep::run_in(&project.dir, self.command(&files), reason));
            return found;
        }
        // A package from the index may depend on a local one.
        let early = or_else(&self.command(&files), "echo 'Trying again together with the local packages.'");
        found.cached.push(BuildStep::run_in(&project.dir, early, reason));
        let reason = format!("{file} lists packages in the folder");
        found.local.push(write_list("local.txt", &self.local, &reason));
        found.local.push(BuildStep::run_in(
            &project.dir,
            self.command(&(files + " -r $VIRTUAL_ENV/local.txt")),
            reason,
        ));
        found.installs_project = self.local.iter().any(|line| pattern!(r"(?:^|[ =])\./?(?:\[|$)").is_match(line));
        found
    }
}

/// The path in the tree of a dependency at `path`, which is relative to the project.
pub(super) fn require_path(project: &Project<'_>, path: &str) -> Result<String, PlanRefusal> {
    match resolve(&project.dir, path).filter(|found| project.tree.exists(found)) {
        Some(found) => Ok(found),
        None => {
            refuse!("the dependency `{path}` is not in the folder; deploy a folder that has both it and the project")
        }
    }
}

/// The normalized name of the package that a requirement asks for. Options, paths and bare URLs have none.
pub(super) fn name_of(requirement: &str) -> Option<String> {
    Some(normalize(&pattern!(r"^([A-Za-z0-9][\w.-]*)(?:$|[\s\[(<>=!~;@])").captures(requirement)?[1]))
}

/// Source: PEP 503.
pub(super) fn normalize(name: &str) -> String {
    pattern!(r"[-_.]+").replace_all(name, "-").to_lowercase()
}
