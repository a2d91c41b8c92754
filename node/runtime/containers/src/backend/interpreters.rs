//! Discovers installed interpreters, which determine the kinds that the process back end can run.
//!
//! Only ELF binaries count. A version manager's shim script starts slowly (74 ms against 12 ms for Python itself) and
//! is not visible in the sandbox, so pyenv's versions directory is searched directly.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    time::Duration,
};

/// What an interpreter runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Node,
    Python,
}

/// An interpreter on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interpreter {
    pub language: Language,
    /// `nodejs:20`, `python:3.11`.
    pub kind: String,
    /// Path of the binary, with symlinks resolved.
    pub program: PathBuf,
    /// The folder that holds its `bin` and `lib`.
    pub prefix: PathBuf,
}

/// An interpreter and its real version, which differs from the kind's if the operator mapped it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    pub interpreter: Interpreter,
    /// `20.19.5` for Node.js. For Python, the part that selects its ABI: `3.11`, or `3.13t` if free-threaded.
    pub version: String,
}

/// Oldest Python that the launcher runs on.
const OLDEST_PYTHON: u32 = 8;
/// Newest that is looked for by name.
const NEWEST_PYTHON: u32 = 30;
/// How long an interpreter may take to print its version.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const PRINT_PYTHON_VERSION: &str = "import sys; print('%d.%d' % sys.version_info[:2] + 't' * ('t' in sys.abiflags))";

/// All interpreters in the folders of `search_path` (the form of `PATH`) and in `pyenv_root/versions`, by kind; the
/// first of a kind wins. Starts each Node.js once to ask for its version: blocking.
pub fn find(search_path: &OsStr, pyenv_root: Option<&Path>) -> BTreeMap<String, Interpreter> {
    search(&[], search_path, pyenv_root).into_iter().map(|(kind, found)| (kind, found.interpreter)).collect()
}

/// The `search_path` and `pyenv_root` of this process.
pub(super) fn search_environment() -> (OsString, Option<PathBuf>) {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let pyenv = std::env::var_os("PYENV_ROOT").map(PathBuf::from).or_else(|| Some(home?.join(".pyenv")));
    (std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into()), pyenv)
}

/// Like [`find`], but searches `first` first. Each of those may hold programs, an installation, or several
/// installations as a version manager keeps them.
pub(super) fn search(first: &[PathBuf], search_path: &OsStr, pyenv_root: Option<&Path>) -> BTreeMap<String, Found> {
    let mut all = Vec::new();
    let mut probed = BTreeSet::new();
    for directory in directories(first, search_path) {
        for name in ["node", "nodejs"] {
            let program = real_program(&directory.join(name)).ok();
            all.extend(program.filter(|program| probed.insert(program.clone())).and_then(node));
        }
        all.extend(python(&directory.join("python3")));
        for minor in (OLDEST_PYTHON..=NEWEST_PYTHON).rev() {
            all.extend(python(&directory.join(format!("python3.{minor}"))));
        }
    }
    let of_pyenv = pyenv_root.map_or_else(Vec::new, |root| installations(&root.join("versions")));
    all.extend(of_pyenv.iter().filter_map(|directory| python(&directory.join("python3"))));
    // `collect` keeps the last entry of a key.
    all.into_iter().rev().map(|found| (found.interpreter.kind.clone(), found)).collect()
}

/// The directories in which [`search`] looks for programs, in order.
pub(super) fn directories(first: &[PathBuf], search_path: &OsStr) -> Vec<PathBuf> {
    let configured =
        first.iter().flat_map(|root| [root.clone(), root.join("bin")].into_iter().chain(installations(root)));
    let on_path = std::env::split_paths(search_path).filter(|directory| directory.is_absolute());
    configured.chain(on_path).collect()
}

/// The interpreter at `path`, to run actions of `kind`. Starts it once: blocking.
///
/// # Errors
/// Why it cannot run them, for the operator.
pub(super) fn inspect(kind: &str, path: &Path) -> Result<Found, String> {
    let is_version = |version: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
        (1..=32).contains(&version.len()) && version.bytes().all(is_allowed) && version != "default"
    };
    let language = match kind.split_once(':') {
        Some(("nodejs", version)) if is_version(version) => Language::Node,
        Some(("python", version)) if is_version(version) => Language::Python,
        _ => return Err("the key must be a versioned Node.js or Python kind, such as nodejs:20 or python:3.11".into()),
    };
    let shown = path.display();
    if !path.is_absolute() {
        return Err(format!("{shown} is not an absolute path"));
    }
    let program = real_program(path).map_err(|reason| format!("{shown} {reason}"))?;
    let mut found = match language {
        Language::Node => node(program).ok_or_else(|| format!("{shown} is not a working Node.js"))?,
        Language::Python => {
            let version = probe(&program, &["-I", "-S", "-c", PRINT_PYTHON_VERSION]).unwrap_or_default();
            let minor = version.strip_prefix("3.").and_then(|minor| minor.trim_end_matches('t').parse::<u32>().ok());
            if minor.is_none_or(|minor| minor < OLDEST_PYTHON) {
                return Err(format!("{shown} is not a working Python 3.{OLDEST_PYTHON} or later"));
            }
            Found::new(language, String::new(), program, version)
        }
    };
    kind.clone_into(&mut found.interpreter.kind);
    Ok(found)
}

impl Found {
    fn new(language: Language, kind: String, program: PathBuf, version: String) -> Self {
        let prefix = program.parent().and_then(Path::parent).unwrap_or(Path::new("/")).to_owned();
        Self { interpreter: Interpreter { language, kind, program, prefix }, version }
    }
}

/// The `bin` directories of the installations in `root`, newest version first.
fn installations(root: &Path) -> Vec<PathBuf> {
    let numbers = |name: &OsStr| -> Vec<u64> {
        name.to_string_lossy().split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
    };
    let mut names: Vec<_> = root.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name()).collect();
    names.sort_by_cached_key(|name| (numbers(name), name.clone()));
    names.iter().rev().map(|name| root.join(name).join("bin")).filter(|bin| bin.is_dir()).collect()
}

fn node(program: PathBuf) -> Option<Found> {
    let version = probe(&program, &["--version"])?.strip_prefix('v')?.to_owned();
    let major: u32 = version.split('.').next()?.parse().ok()?;
    Some(Found::new(Language::Node, format!("nodejs:{major}"), program, version))
}

fn python(path: &Path) -> Option<Found> {
    let program = real_program(path).ok()?;
    // The symlink target has the version in its file name.
    let minor: u32 = program.file_name()?.to_str()?.strip_prefix("python3.")?.parse().ok()?;
    (minor >= OLDEST_PYTHON)
        .then(|| Found::new(Language::Python, format!("python:3.{minor}"), program, format!("3.{minor}")))
}

/// The start of what `program` prints, or `None` if it cannot start or exceeds [`PROBE_TIMEOUT`].
pub(super) fn probe(program: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(program);
    let mut child =
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    let (sender, receiver) = mpsc::sync_channel(1);
    let stdout = child.stdout.take();
    // If the thread cannot start, the sender is dropped and the wait below ends.
    let _ = std::thread::Builder::new().spawn(move || {
        let mut text = String::new();
        stdout?.take(256).read_to_string(&mut text).ok()?;
        sender.send(text).ok()
    });
    let text = receiver.recv_timeout(PROBE_TIMEOUT).ok();
    // Both fail only if the child is already gone.
    let _ = child.kill();
    let _ = child.wait();
    text.map(|text| text.trim().to_owned())
}

/// Resolves `path` if it points to an ELF binary. The error continues a sentence that begins with the path.
pub(super) fn real_program(path: &Path) -> Result<PathBuf, String> {
    let unreadable = |error| format!("cannot be read: {error}");
    let program = path.canonicalize().map_err(unreadable)?;
    if !program.is_file() {
        return Err("is not a file; give the path of the interpreter program".into());
    }
    let mut magic = Vec::new();
    File::open(&program).and_then(|file| file.take(4).read_to_end(&mut magic)).map_err(unreadable)?;
    if magic != b"\x7fELF" {
        return Err("is not a binary; give the interpreter itself, not a version manager's shim script".into());
    }
    Ok(program)
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
    };

    use super::*;

    /// Puts an ELF binary at `path`.
    fn program(path: &Path) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::copy("/bin/true", path).unwrap();
    }

    #[test]
    fn pythons_are_found_by_their_real_names_and_shims_are_not() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let (shims, system, pyenv) = (root.join("shims"), root.join("usr/bin"), root.join("pyenv"));
        fs::create_dir(&shims).unwrap();
        for name in ["python3", "python3.12"] {
            fs::write(shims.join(name), "#!/bin/sh\n").unwrap();
            fs::set_permissions(shims.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        program(&system.join("python3.11"));
        symlink("python3.11", system.join("python3")).unwrap();
        for version in ["3.7", "3.11", "3.12"] {
            let bin = pyenv.join(format!("versions/{version}.1/bin"));
            program(&bin.join(format!("python{version}")));
            symlink(format!("python{version}"), bin.join("python3")).unwrap();
        }
        let path = std::env::join_paths([&shims, &system]).unwrap();
        let found = find(&path, Some(&pyenv));
        assert_eq!(found.keys().collect::<Vec<_>>(), ["python:3.11", "python:3.12"]);
        assert_eq!(found["python:3.11"].program, system.join("python3.11"));
        assert_eq!(found["python:3.12"].prefix, pyenv.join("versions/3.12.1"));
    }

    #[test]
    fn configured_directories_come_first_and_may_hold_several_installations() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let wanted = ["flat/python3.9", "conda/bin/python3.10", "versions/3.11.10/bin/python3.11"];
        for path in wanted.into_iter().chain(["versions/3.11.9/bin/python3.11", "usr/bin/python3.11"]) {
            program(&root.join(path));
        }
        let first = ["flat", "conda", "versions", "absent"].map(|name| root.join(name));
        let found = search(&first, root.join("usr/bin").as_os_str(), None);
        let programs = ["python:3.9", "python:3.10", "python:3.11"].map(|kind| found[kind].interpreter.program.clone());
        assert_eq!(programs, wanted.map(|path| root.join(path)));
    }

    #[test]
    fn a_mapped_interpreter_keeps_its_real_version() {
        let found = search(&[], &search_environment().0, None);
        for (language, kind) in [(Language::Node, "nodejs:6"), (Language::Python, "python:3")] {
            let real = found.values().find(|found| found.interpreter.language == language).unwrap();
            let mapped = inspect(kind, &real.interpreter.program).unwrap();
            assert_eq!((mapped.interpreter.kind.as_str(), &mapped.version), (kind, &real.version));
        }
    }

    #[test]
    fn this_machine_has_what_its_path_says() {
        let found = find(&std::env::var_os("PATH").unwrap_or_default(), None);
        for interpreter in found.values() {
            assert!(interpreter.program.is_file(), "{interpreter:?}");
        }
        assert!(found.values().any(|interpreter| interpreter.language == Language::Python), "{found:?}");
        assert!(found.values().any(|interpreter| interpreter.language == Language::Node), "{found:?}");
    }
}
