//! What code can import without installing it: Whisp's clients, and the contents of a sandbox's `/node_modules`.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

/// The directory among the launchers that is on Python's search path. `whisp_layout.py` and `build.py` name it too.
pub(super) const PYTHON_PATH: &str = "python";

const NODE_CONNECTIONS: &str = include_str!("../../../../../launchers/clients/whisp-connections.cjs");
const PYTHON_LOADER: &str = include_str!("../../../../../launchers/client_loader.py");

/// Paths among the launchers, and contents.
pub(super) const FILES: [(&str, &str); 12] = [
    ("node_modules/@whisp/state/index.js", include_str!("../../../../../launchers/clients/whisp-state.cjs")),
    ("node_modules/@whisp/state/whisp-connections.cjs", NODE_CONNECTIONS),
    ("node_modules/@whisp/state/package.json", r#"{"name": "@whisp/state", "type": "commonjs", "main": "index.js"}"#),
    ("node_modules/@whisp/functions/index.js", include_str!("../../../../../launchers/clients/whisp-functions.cjs")),
    ("node_modules/@whisp/functions/whisp-connections.cjs", NODE_CONNECTIONS),
    (
        "node_modules/@whisp/functions/package.json",
        r#"{"name": "@whisp/functions", "type": "commonjs", "main": "index.js"}"#,
    ),
    ("python/whisp_state.py", PYTHON_LOADER),
    ("python/whisp_functions.py", PYTHON_LOADER),
    ("python/whisp_connections.py", PYTHON_LOADER),
    ("python-client/whisp_state.py", include_str!("../../../../../launchers/clients/whisp_state.py")),
    ("python-client/whisp_functions.py", include_str!("../../../../../launchers/clients/whisp_functions.py")),
    ("python-client/whisp_connections.py", include_str!("../../../../../launchers/clients/whisp_connections.py")),
];

/// Links the stock `packages` beside the clients.
///
/// `import` ignores `NODE_PATH`, so both must be in the one directory that sandboxes have as `/node_modules`. The
/// runtimes directory cannot hold the clients, because it may be empty, read-only or shared with another release. A link
/// resolves only in a sandbox, and only once its package is installed.
pub(super) fn link_stock_packages(launchers: &Path, packages: impl IntoIterator<Item = OsString>) -> io::Result<()> {
    let (directory, stock) = (launchers.join("node_modules"), Path::new("../libraries/nodejs/node_modules"));
    let mut packages = packages.into_iter().filter(|name| name != "@whisp");
    packages.try_for_each(|name| link(stock.join(&name), &directory.join(&name)))
}

/// For a node without a sandbox, whose containers have their directories below `sandbox_dir`.
pub(super) fn link_above_containers(launchers: &Path, sandbox_dir: &Path) -> io::Result<()> {
    fs::create_dir_all(sandbox_dir)?;
    link(launchers.join("node_modules"), &sandbox_dir.join("node_modules"))
}

fn link(target: PathBuf, path: &Path) -> io::Result<()> {
    match fs::read_link(path) {
        Ok(existing) if existing == target => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        _ => fs::remove_file(path)?,
    }
    symlink(target, path)
}
