//! Runs npm and pip in a staging directory. They inherit the environment, and so the operator's registry settings.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use super::install::InstallError;
use crate::backend::interpreters;

/// Lines of a failed tool's output that are shown.
const SHOWN_LINES: usize = 12;

/// An install in progress.
pub(super) struct Staging {
    /// Becomes the set. It starts with the pin files.
    pub directory: PathBuf,
    /// Its parent, which is removed afterwards.
    pub scratch: PathBuf,
    /// The set's lock, held exclusively.
    pub lock: File,
}

impl Staging {
    /// Fills `node_modules` from the lock file, with the Node.js `node`.
    pub fn npm(&self, node: &Path) -> Result<(), InstallError> {
        let (path, _) = interpreters::search_environment();
        // npm is a script that finds `node` on PATH.
        let directories: Vec<_> =
            node.parent().map(Path::to_owned).into_iter().chain(std::env::split_paths(&path)).collect();
        let npm =
            directories.iter().map(|directory| directory.join("npm")).find(|npm| npm.is_absolute() && npm.is_file());
        let mut command = Command::new(npm.ok_or_else(|| InstallError::NoNpm(node.to_owned()))?);
        command.env("PATH", std::env::join_paths(directories).unwrap_or(path));
        command.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", "--loglevel=error"]);
        // These override settings of the operator that would install elsewhere or ignore the lock file.
        command.args(["--global=false", "--package-lock=true", "--dry-run=false"]);
        self.run("npm", &mut command)
    }

    /// Fills `site-packages` for the interpreter `python` and compiles it, which actions cannot do on a read-only mount.
    pub fn pip(&self, python: &Path, progress: &mut dyn FnMut(&str)) -> Result<(), InstallError> {
        let (with_pip, site_packages) = (self.find_pip(python)?, self.directory.join("site-packages"));
        let install = |requirements: &str| {
            let mut command = Command::new(&with_pip);
            command.args(["-m", "pip", "install", "--quiet", "--no-input", "--disable-pip-version-check"]);
            // The list is complete, so that nothing unpinned is installed.
            command.args(["--no-deps", "--no-compile", "--requirement", requirements, "--target"]).arg(&site_packages);
            command.envs([("PIP_USER", "0"), ("PIP_REQUIRE_VIRTUALENV", "0"), ("PIP_ROOT_USER_ACTION", "ignore")]);
            command
        };
        self.run("pip", install("requirements.txt").arg("--only-binary=:all:"))?;
        // Build with the set's own setuptools; an isolated build would download the newest one.
        let mut optional = install("optional.txt");
        optional.args(["--no-build-isolation", "--use-pep517"]).env("PYTHONPATH", &site_packages);
        if let Err(error) = self.run("pip", &mut optional) {
            progress(&format!("omitting netifaces, which needs a C compiler and Python's headers; {error}"));
        }
        let mut compile = Command::new(python);
        compile.args(["-I", "-m", "compileall", "-q", "-j", "0", "--invalidation-mode", "timestamp"]);
        // Twisted's own tests are half of the source.
        compile.args(["-x", "^site-packages/.*/tests?/", "site-packages"]);
        self.run("compileall", &mut compile)
    }

    /// A program that runs `python` and has pip: `python` itself, or a temporary virtual environment of it.
    fn find_pip(&self, python: &Path) -> Result<PathBuf, InstallError> {
        if self.run("python", Command::new(python).args(["-c", "import pip"])).is_ok() {
            return Ok(python.to_owned());
        }
        let environment = self.scratch.join("venv");
        let created = self.run("venv", Command::new(python).args(["-m", "venv"]).arg(&environment));
        created.map(|()| environment.join("bin/python")).map_err(|_| InstallError::NoPip(python.to_owned()))
    }

    fn run(&self, tool: &'static str, command: &mut Command) -> Result<(), InstallError> {
        let failed = |output: String| InstallError::Tool { tool, output };
        // The empty lock file is the tool's stdin. If this process is killed, the lock then lasts until the tool has
        // stopped writing to the staging directory.
        let output = self.lock.try_clone().and_then(|lock| command.current_dir(&self.directory).stdin(lock).output());
        let output = output.map_err(|error| failed(format!("  {}: {error}", command.get_program().display())))?;
        if output.status.success() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].join(&b'\n')).into_owned();
        let mut lines: Vec<_> =
            text.lines().filter(|line| !line.trim().is_empty()).map(|line| format!("  {line}")).collect();
        lines.push(format!("  ({})", output.status));
        Err(failed(lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n")))
    }
}
