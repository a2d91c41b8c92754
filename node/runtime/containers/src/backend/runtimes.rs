//! The interpreters and stock libraries that the process back end offers to actions.
//!
//! | file | contents |
//! | --- | --- |
//! | `runtimes/libraries.rs` | the pinned sets and their state |
//! | `runtimes/install.rs` | locking, staging and replacing a set |
//! | `runtimes/package_managers.rs` | npm and pip |

mod install;
mod libraries;
mod package_managers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use serde::Serialize;
use whisp_sandbox::ReadOnlyPath;

use self::libraries::Set;
pub use self::{
    install::{InstallError, Installed, Reinstall, install},
    libraries::{Libraries, LibraryState},
};
use super::{
    CreateError,
    interpreters::{self, Found, Interpreter, Language},
};
use crate::{kinds::Kinds, manifest::Manifest};

/// `PATH` inside containers. The interpreter's directory is prepended if missing.
pub(super) const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Where sandboxes see the runtimes directory.
const LIBRARIES: &str = "/whisp/libraries";
/// Directories that each sandbox has for itself, so that no interpreter can be mounted below them.
const PRIVATE: [&str; 6] = ["/action", "/dev", "/proc", "/tmp", "/var/tmp", "/whisp"];
/// What an interpreter needs of its prefix. The whole prefix is not mounted, because it may be a home directory. conda
/// brings its own time zones and OpenSSL configuration.
const PREFIX_PARTS: [&str; 8] =
    ["bin", "include", "lib", "lib64", "share/zoneinfo", "ssl/cert.pem", "ssl/cacert.pem", "ssl/openssl.cnf"];

/// Settings of the `[runtimes]` section.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuntimeOptions {
    /// The directory of the stock libraries, which every action can read. `None`: actions get none.
    pub dir: Option<PathBuf>,
    /// Directories that are searched for interpreters before `PATH`.
    pub search_path: Vec<PathBuf>,
    mapped: BTreeMap<String, Found>,
}

impl RuntimeOptions {
    /// Runs actions of `kind` with the interpreter `program`, whatever its version. Starts it once: blocking.
    ///
    /// # Errors
    /// Why `program` cannot run that kind, for the operator.
    pub fn map_kind(&mut self, kind: &str, program: &Path) -> Result<(), String> {
        self.mapped.insert(kind.to_owned(), interpreters::inspect(kind, program)?);
        Ok(())
    }

    fn find(&self, search_path: &OsStr, pyenv_root: Option<&Path>) -> BTreeMap<String, Found> {
        let mut found = interpreters::search(&self.search_path, search_path, pyenv_root);
        found.extend(self.mapped.clone());
        found
    }
}

/// An interpreted kind on this machine, as `whisp runtimes list` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RuntimeInfo {
    pub kind: String,
    /// Whether `family:default` stands for it.
    pub default: bool,
    /// The interpreter's version, which differs from the kind's if the kind is mapped.
    pub version: String,
    pub program: PathBuf,
    pub libraries: Libraries,
    #[serde(skip)]
    found: Found,
}

/// The interpreted kinds that a node with `options` and `manifest` would run in this process's environment, by family
/// and version. Blocks; writes nothing.
pub fn list(options: &RuntimeOptions, manifest: &Manifest) -> Vec<RuntimeInfo> {
    let (search_path, pyenv_root) = interpreters::search_environment();
    let mut found = options.find(&search_path, pyenv_root.as_deref());
    let kinds = Kinds::new(manifest, &found.keys().cloned().collect::<Vec<_>>());
    let usable = kinds.families().values().flatten().filter(|kind| !kind.deprecated);
    let infos = usable.filter_map(|kind| {
        let found = found.remove(&kind.kind)?;
        Some(RuntimeInfo {
            kind: kind.kind.clone(),
            default: kind.default,
            version: found.version.clone(),
            program: found.interpreter.program.clone(),
            libraries: Set::of(&found).state(options.dir.as_deref()),
            found,
        })
    });
    infos.collect()
}

/// The runtimes of a running back end.
#[derive(Debug)]
pub(crate) struct Runtimes {
    interpreters: BTreeMap<String, Interpreter>,
    /// The same interpreters, with their versions.
    found: Vec<Found>,
    /// `runtimes.search_path`.
    search_first: Vec<PathBuf>,
    /// The runtimes directory on the host and in containers.
    libraries: Option<ReadOnlyPath>,
    /// Problems that were found at start.
    problems: Vec<String>,
}

impl Runtimes {
    /// Finds the interpreters, and creates the runtimes directory so that sandboxes can mount it before anything is
    /// installed. Blocks.
    pub(crate) fn discover(
        search_path: &OsStr,
        pyenv_root: Option<&Path>,
        options: &RuntimeOptions,
        sandboxed: bool,
    ) -> io::Result<Self> {
        let mut problems = Vec::new();
        let mut found = options.find(search_path, pyenv_root);
        found.retain(|kind, found| {
            let problem = if sandboxed { sandbox_problem(kind, &found.interpreter.program) } else { None };
            problems.extend(problem.clone());
            problem.is_none()
        });
        let mut libraries = None;
        if let Some(dir) = &options.dir {
            let host = match install::create_root(dir) {
                Ok(canonical) => canonical,
                Err(error) => {
                    problems.push(format!(
                        "the stock library directory {} is unusable ({error}): create it with mode 755, or change \
                         runtimes.dir, and restart the node",
                        dir.display()
                    ));
                    std::path::absolute(dir)?
                }
            };
            let inside = if sandboxed { LIBRARIES.into() } else { host.clone() };
            libraries = Some(ReadOnlyPath { host, inside });
        }
        let interpreters = found.iter().map(|(kind, found)| (kind.clone(), found.interpreter.clone())).collect();
        let (found, search_first) = (found.into_values().collect(), options.search_path.clone());
        Ok(Self { interpreters, found, search_first, libraries, problems })
    }

    pub(super) fn found(&self) -> &[Found] {
        &self.found
    }

    /// The configured directories of programs, followed by those of `search_path`.
    pub(super) fn directories(&self, search_path: &OsStr) -> Vec<PathBuf> {
        interpreters::directories(&self.search_first, search_path)
    }

    /// Interpreters by kind, as found at start.
    pub(crate) fn interpreters(&self) -> &BTreeMap<String, Interpreter> {
        &self.interpreters
    }

    /// The kinds whose interpreters still exist.
    pub(crate) fn available_kinds(&self) -> Vec<String> {
        self.interpreters.values().filter(|found| exists(found)).map(|found| found.kind.clone()).collect()
    }

    /// Fails if the interpreter of `kind` was removed after the start.
    pub(crate) fn check(&self, kind: &str) -> Result<(), CreateError> {
        if self.interpreters.get(kind).is_none_or(exists) {
            return Ok(());
        }
        Err(CreateError::Developer(format!(
            "The kind '{kind}' cannot run on this node, because its interpreter was removed. The operator must \
             reinstall it, or map the kind to another one in [runtimes.interpreters]."
        )))
    }

    /// The `replaced` kinds run on downloaded interpreters.
    pub(crate) fn warnings(&self, replaced: &[String]) -> Vec<String> {
        let removed =
            self.interpreters.values().filter(|found| !exists(found) && !replaced.contains(&found.kind)).map(|found| {
                format!(
                    "{} cannot run on this node because {} was removed: reinstall it, or map the kind to another \
                 interpreter in [runtimes.interpreters], and restart the node",
                    found.kind,
                    found.program.display()
                )
            });
        self.problems.iter().cloned().chain(removed).collect()
    }

    /// Read-only mounts for every sandbox.
    pub(crate) fn read_only(&self) -> Vec<ReadOnlyPath> {
        let mut paths: Vec<_> = self.interpreters.values().flat_map(host_paths).collect();
        paths.sort();
        paths.dedup();
        paths.into_iter().map(ReadOnlyPath::same).chain(self.libraries.clone()).collect()
    }

    /// The names that the stock Node.js libraries have in their `node_modules`, now or once they are installed.
    pub(crate) fn stock_node_packages(&self) -> BTreeSet<OsString> {
        self.libraries.as_ref().map(|root| libraries::node_packages(&root.host)).unwrap_or_default()
    }

    /// Environment variables of a container with the interpreter `found`.
    pub(super) fn environment(&self, found: Option<&Found>) -> Vec<(String, String)> {
        let interpreter = found.map(|found| &found.interpreter);
        let own = interpreter.and_then(|found| found.program.parent()?.to_str());
        let path = match own {
            Some(own) if !SEARCH_PATH.split(':').any(|directory| directory == own) => format!("{own}:{SEARCH_PATH}"),
            _ => SEARCH_PATH.to_owned(),
        };
        let mut env = vec![("PATH", path), ("LANG", "C.UTF-8".to_owned())];
        env.extend(super::host_cas::HOST_CAS.variables());
        let mut module_path = Vec::new();
        if let (Some(set), Some(libraries)) = (found.map(Set::of), &self.libraries) {
            let directory = set.import_path(&libraries.inside).display().to_string();
            env.extend([("__WHISP_LIBRARIES", directory.clone()), ("__WHISP_STOCK", set.import_names())]);
            module_path.push(directory);
        }
        if let Some(node) = interpreter.filter(|found| found.language == Language::Node) {
            // Packages that the operator installed globally.
            module_path.push(node.prefix.join("lib/node_modules").display().to_string());
            env.push(("NODE_PATH", module_path.join(":")));
        }
        env.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

fn exists(interpreter: &Interpreter) -> bool {
    interpreter.program.is_file()
}

/// Why no sandbox can run the `program` of `kind`, with the remedy.
pub(super) fn sandbox_problem(kind: &str, program: &Path) -> Option<String> {
    let shown = program.display();
    if let Some(private) = PRIVATE.iter().find(|directory| program.starts_with(directory)) {
        return Some(format!("{kind} is unavailable because sandboxes cannot see {shown}: move it out of {private}"));
    }
    // The actions of a root node run as other users.
    let is_private = program.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o001 == 0);
    (is_private && rustix::process::geteuid().is_root()).then(|| {
        format!("{kind} is unavailable because actions may not execute {shown}: run chmod -R o+rX on its installation")
    })
}

/// Whether every sandbox sees `program` without a further mount.
pub(super) fn is_in_system(program: &Path) -> bool {
    ["/usr", "/bin", "/nix/store"].iter().any(|system| program.starts_with(system))
}

/// The paths that a sandbox needs for `interpreter`, beyond the system directories that it always has.
fn host_paths(interpreter: &Interpreter) -> Vec<PathBuf> {
    let Interpreter { program, prefix, .. } = interpreter;
    if is_in_system(program) {
        return Vec::new();
    }
    if program.parent() != Some(&prefix.join("bin")) {
        // A lone binary, whose directory may hold anything.
        return vec![program.clone()];
    }
    PREFIX_PARTS.iter().map(|part| prefix.join(part)).filter(|path| path.exists()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A Python installation below `root`, with the further `files`.
    fn install_python(root: &Path, files: &[&str]) -> RuntimeOptions {
        for file in ["bin/python3.12"].iter().chain(files).map(|file| root.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::copy("/bin/true", file).unwrap();
        }
        RuntimeOptions { search_path: vec![root.to_owned()], ..RuntimeOptions::default() }
    }

    #[test]
    fn only_the_needed_parts_of_a_prefix_are_mounted() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let files = [
            "include/Python.h",
            "lib/libssl.so",
            "share/zoneinfo/UTC",
            "share/secret",
            "ssl/cert.pem",
            "ssl/private/key",
            ".ssh/id",
        ];
        let runtimes = Runtimes::discover("".as_ref(), None, &install_python(&root, &files), false).unwrap();
        let expected =
            ["bin", "include", "lib", "share/zoneinfo", "ssl/cert.pem"].map(|part| ReadOnlyPath::same(root.join(part)));
        assert_eq!(runtimes.read_only(), expected);

        let lone = Interpreter { program: root.join("home/node"), ..runtimes.interpreters()["python:3.12"].clone() };
        assert_eq!(host_paths(&lone), [root.join("home/node")]);
    }

    #[test]
    fn an_interpreter_that_sandboxes_cannot_see_is_reported_instead_of_offered() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let runtimes = Runtimes::discover("".as_ref(), None, &install_python(root.path(), &[]), true).unwrap();
        assert_eq!((runtimes.available_kinds(), runtimes.read_only()), (vec![], vec![]));
        assert!(runtimes.warnings(&[])[0].ends_with("move it out of /tmp"), "{:?}", runtimes.warnings(&[]));
    }

    #[test]
    fn a_removed_interpreter_is_an_error_and_a_warning() {
        let root = tempfile::tempdir().unwrap();
        let options = install_python(root.path(), &["bin/python3.13"]);
        let runtimes = Runtimes::discover("".as_ref(), None, &options, false).unwrap();
        assert!(runtimes.check("python:3.12").is_ok() && runtimes.warnings(&[]).is_empty());

        fs::remove_file(root.path().join("bin/python3.12")).unwrap();
        assert_eq!(runtimes.available_kinds(), ["python:3.13"]);
        assert!(runtimes.check("python:3.12").unwrap_err().to_string().contains("its interpreter was removed"));
        assert!(runtimes.check("python:3.13").is_ok());
        assert!(runtimes.warnings(&[])[0].contains("bin/python3.12 was removed: reinstall it"));
    }
}
