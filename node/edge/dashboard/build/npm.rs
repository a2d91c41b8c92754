//! Bundles `ui/` in a copy, because a build script must not write to the source tree.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{Error, at, entries, remove_directory};

const NODE_MODULES: &str = "node_modules";
const MANIFESTS: [&str; 2] = ["package.json", "package-lock.json"];
/// How much of a failed command's output is shown.
const MAX_OUTPUT_LINES: usize = 40;

/// Returns the directory below `out` that holds the bundle.
pub fn bundle(package: &Path, out: &Path) -> Result<PathBuf, Error> {
    let (project, dist) = (out.join("ui"), out.join("dist"));
    fs::create_dir_all(&project).map_err(at(&project))?;
    for stale in sources(&project)? {
        if stale.is_dir() { remove_directory(&stale) } else { fs::remove_file(&stale).map_err(at(&stale)) }?;
    }
    for source in sources(&package.join("ui"))? {
        println!("cargo::rerun-if-changed={}", source.display());
        copy_into(&source, &project)?;
    }
    install(&project)?;
    remove_directory(&dist)?;
    run(Command::new("node").arg("build.mjs").arg(&dist), &project)?;
    let licenses = package.join("build/licenses.mjs");
    println!("cargo::rerun-if-changed={}", licenses.display());
    run(Command::new("node").arg(licenses).arg(&dist), &project)?;
    Ok(dist)
}

fn sources(project: &Path) -> Result<Vec<PathBuf>, Error> {
    Ok(entries(project)?.into_iter().filter(|path| !path.ends_with(NODE_MODULES)).collect())
}

fn copy_into(source: &Path, directory: &Path) -> Result<(), Error> {
    let target = directory.join(source.file_name().unwrap_or_default());
    if !source.is_dir() {
        return fs::copy(source, target).map(drop).map_err(at(source));
    }
    fs::create_dir(&target).map_err(at(&target))?;
    entries(source)?.iter().try_for_each(|entry| copy_into(entry, &target))
}

/// Runs `npm ci`, unless it has already succeeded with the same manifests.
fn install(project: &Path) -> Result<(), Error> {
    let mut manifests = Vec::new();
    for path in MANIFESTS.map(|name| project.join(name)) {
        manifests.extend(fs::read(&path).map_err(at(&path))?);
    }
    let stamp = project.join(NODE_MODULES).join(".installed-manifests");
    if fs::read(&stamp).is_ok_and(|installed| installed == manifests) {
        return Ok(());
    }
    remove_directory(&project.join(NODE_MODULES))?;
    // esbuild's executable is an optional dependency, so it needs no install script.
    let selection = ["--ignore-scripts", "--omit=dev", "--include=optional", "--prefer-offline"];
    let quiet = ["--no-audit", "--no-fund", "--no-update-notifier", "--loglevel=error"];
    run(Command::new("npm").arg("ci").args(selection).args(quiet), project)?;
    fs::write(&stamp, manifests).map_err(at(&stamp))
}

fn run(command: &mut Command, directory: &Path) -> Result<(), Error> {
    const ALTERNATIVE: &str = "or set WHISP_DASHBOARD_DIST to a prebuilt dashboard (see docs/start/dashboard.md)";
    let program = command.get_program().display().to_string();
    let output = command.current_dir(directory).output().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!(
            "building the dashboard needs Node.js 18 or later and npm, but `{program}` is not in PATH: install them \
             (on Debian, `apt-get install npm`), {ALTERNATIVE}"
        ),
        _ => format!("cannot run `{program}` to build the dashboard: {error}"),
    })?;
    if output.status.success() {
        return Ok(());
    }
    let step = command.get_args().next().unwrap_or_default().display();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let printed: Vec<_> = printed.lines().filter(|line| !line.trim().is_empty()).take(MAX_OUTPUT_LINES).collect();
    Err(format!(
        "`{program} {step}` failed for the dashboard; fix the cause below, {ALTERNATIVE}\n{}",
        printed.join("\n")
    ))
}
