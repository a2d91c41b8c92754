//! Fixtures built once per machine, keyed by their inputs and shared by all test processes and clones.

use std::{
    env,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use sha2::{Digest, Sha256};

/// The cache directory of `./dev`: `$WHISP_CACHE`, by default `~/.cache/whisp`.
///
/// # Panics
/// If neither that variable nor a home directory is set.
pub fn root() -> PathBuf {
    let given = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    given("WHISP_CACHE")
        .or_else(|| Some(given("XDG_CACHE_HOME").or_else(|| Some(given("HOME")?.join(".cache")))?.join("whisp")))
        .expect("WHISP_CACHE, XDG_CACHE_HOME or HOME is set")
}

/// The directory of the fixture `name` for these `inputs`. The first caller runs `build` in it while others wait.
///
/// # Errors
/// If `build` fails or the cache is not writable. The next caller builds again.
pub fn directory(
    name: &str,
    inputs: &[u8],
    build: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<PathBuf, String> {
    let key = key(name, inputs);
    let directory = fixtures().join(&key);
    let describe = |error: io::Error| format!("{}: {error}", directory.display());
    let _lock = lock(&key).map_err(describe)?;
    let complete = directory.join(".complete");
    if !complete.exists() {
        // Built in place rather than renamed: a Python virtual environment contains its own path.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).map_err(describe)?;
        build(&directory).map_err(|error| format!("{name}: {error}"))?;
        fs::write(&complete, "").map_err(describe)?;
    }
    Ok(directory)
}

pub(crate) fn key(name: &str, inputs: &[u8]) -> String {
    format!("{name}-{}", hex::encode(&Sha256::digest(inputs)[..8]))
}

/// Waits for the exclusive lock on `key`, which is held until the file is closed.
pub(crate) fn lock(key: &str) -> io::Result<File> {
    fs::create_dir_all(fixtures())?;
    let file = File::create(fixtures().join(format!("{key}.lock")))?;
    file.lock()?;
    Ok(file)
}

fn fixtures() -> PathBuf {
    root().join("test-packages")
}
