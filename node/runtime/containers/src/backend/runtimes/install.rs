//! Installs a stock library set: fills a private staging directory, then exchanges it with the set that actions see.

use std::{
    fs::{self, File, Permissions, TryLockError},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    RuntimeInfo,
    libraries::{LibraryState, RECEIPT, Set},
    package_managers::Staging,
};
use crate::backend::interpreters::Language;

/// Whether [`install`] replaces a set that is up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reinstall {
    IfOutdated,
    Always,
}

/// What [`install`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Installed {
    Unchanged,
    Fresh,
}

/// Why a set was not installed. The previous one, if any, is still in place.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InstallError {
    #[error("cannot write {}: {source}; run this as the owner of that directory, or set runtimes.dir", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("npm was not found beside {} or on PATH; install it (Debian: apt-get install npm)", .0.display())]
    NoNpm(PathBuf),
    #[error("{} has neither pip nor ensurepip; install one (Debian: apt-get install python3-pip)", .0.display())]
    NoPip(PathBuf),
    /// `output` is the end of what the tool printed.
    #[error("{tool} failed:\n{output}")]
    Tool { tool: &'static str, output: String },
}

/// Installs the stock libraries of `runtime` in the runtimes directory `root`. `progress` receives messages for the
/// operator. Blocks, also while another process installs the same set.
///
/// # Errors
/// [`InstallError`].
pub fn install(
    root: &Path,
    runtime: &RuntimeInfo,
    reinstall: Reinstall,
    progress: &mut dyn FnMut(&str),
) -> Result<Installed, InstallError> {
    let set = Set::of(&runtime.found);
    let is_current = || reinstall == Reinstall::IfOutdated && set.state(Some(root)).state == LibraryState::Installed;
    // Check before locking, so that a current set needs no write access.
    if is_current() {
        return Ok(Installed::Unchanged);
    }
    let root = &create_root(root).map_err(write_error(root))?;
    let lock = lock(&root.join(format!(".{}.lock", set.name)), progress).map_err(write_error(root))?;
    if is_current() {
        return Ok(Installed::Unchanged);
    }
    progress("installing the stock libraries");
    let work = root.join(format!(".{}.staging", set.name));
    let staging = Staging { directory: work.join("set"), scratch: work.clone(), lock };
    prepare(&staging, &set).map_err(write_error(&work))?;
    let program = &runtime.found.interpreter.program;
    let filled = match set.language {
        Language::Node => staging.npm(program),
        Language::Python => staging.pip(program, progress),
    };
    let target = root.join(&set.name);
    let published = filled.and_then(|()| publish(&staging, &set, &target).map_err(write_error(&target)));
    // This holds the previous set or a partial one. The next install removes it if this fails.
    let _ = fs::remove_dir_all(&work);
    published.map(|()| Installed::Fresh)
}

/// Creates the runtimes directory if needed and lets every user enter it. Returns its canonical path.
pub(super) fn create_root(root: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(root)?;
    let mode = fs::metadata(root)?.permissions().mode();
    if mode & 0o055 != 0o055 {
        fs::set_permissions(root, Permissions::from_mode(mode | 0o055))?;
    }
    root.canonicalize()
}

fn write_error(path: &Path) -> impl FnOnce(io::Error) -> InstallError {
    move |source| InstallError::Write { path: path.to_owned(), source }
}

/// The file is private because actions see its directory, and whoever can open a file can lock it.
fn lock(path: &Path, progress: &mut dyn FnMut(&str)) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).mode(0o600).custom_flags(libc::O_NOFOLLOW);
    let file = options.open(path)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            progress("waiting for another install to finish");
            file.lock()?;
        }
        Err(TryLockError::Error(error)) => return Err(error),
    }
    Ok(file)
}

/// Replaces what an interrupted install left with the pins of `set`.
fn prepare(staging: &Staging, set: &Set) -> io::Result<()> {
    if staging.scratch.exists() {
        fs::remove_dir_all(&staging.scratch)?;
    }
    fs::DirBuilder::new().mode(0o700).create(&staging.scratch)?;
    fs::create_dir(&staging.directory)?;
    set.pins().iter().try_for_each(|(name, content)| fs::write(staging.directory.join(name), content))
}

/// Makes the staged set durable and moves it to `target`. The previous set ends up in the scratch directory.
fn publish(staging: &Staging, set: &Set, target: &Path) -> io::Result<()> {
    let staged = &staging.directory;
    fs::write(staged.join(RECEIPT), serde_json::to_vec_pretty(&set.receipt(staged))?)?;
    make_world_readable(staged)?;
    // Without this, a power loss could leave a valid receipt beside empty files.
    rustix::fs::syncfs(&staging.lock)?;
    if fs::symlink_metadata(target).is_err() {
        return fs::rename(staged, target);
    }
    match renameat_with(CWD, staged, CWD, target, RenameFlags::EXCHANGE) {
        // NFS cannot exchange, so the set is absent between two renames.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS) => {
            fs::rename(target, staging.scratch.join("previous")).and_then(|()| fs::rename(staged, target))
        }
        exchanged => Ok(exchanged?),
    }
}

/// Sets modes 755 and 644 throughout, whatever the umask was. Does not follow symlinks.
fn make_world_readable(root: &Path) -> io::Result<()> {
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        if metadata.is_symlink() {
            continue;
        }
        let is_executable = metadata.is_dir() || metadata.permissions().mode() & 0o100 != 0;
        fs::set_permissions(&path, Permissions::from_mode(if is_executable { 0o755 } else { 0o644 }))?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}
