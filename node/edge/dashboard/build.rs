//! Bundles `ui/` with npm and embeds the result. If `WHISP_DASHBOARD_DIST` names a directory with a prebuilt dashboard,
//! embeds that instead.

#[path = "build/embed.rs"]
mod embed;
#[path = "build/npm.rs"]
mod npm;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

/// A message for the person who builds.
type Error = String;

fn main() {
    if let Err(error) = build() {
        error.lines().for_each(|line| println!("cargo::error={line}"));
    }
}

fn build() -> Result<(), Error> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let (package, out) = variable("CARGO_MANIFEST_DIR").zip(variable("OUT_DIR")).ok_or("run this through Cargo")?;
    println!("cargo::rerun-if-env-changed=WHISP_DASHBOARD_DIST");
    let dist = match variable("WHISP_DASHBOARD_DIST") {
        // Cargo does not tell a build script where it was started.
        Some(dist) if dist.is_relative() => return Err("WHISP_DASHBOARD_DIST must be an absolute path".into()),
        Some(dist) => {
            println!("cargo::rerun-if-changed={}", dist.display());
            dist
        }
        None => npm::bundle(&package, &out)?,
    };
    embed::write_table(&dist, &out)
}

/// Sorted, so that builds are reproducible.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut entries: Vec<PathBuf> = entries.map_err(at(directory))?;
    entries.sort();
    Ok(entries)
}

fn remove_directory(directory: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome.map_err(at(directory)),
    }
}

/// Adds `path` to an I/O error.
fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| format!("{}: {error}", path.display())
}
