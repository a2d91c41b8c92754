//! The variables that `conda activate` would set for an installation of programs, without running its scripts.

use std::{collections::BTreeMap, fs, path::Path};

/// What well-known activation scripts set to a directory of the installation.
const DIRECTORIES: [(&str, &str); 5] = [
    ("TESSDATA_PREFIX", "share/tessdata"),
    ("GDAL_DATA", "share/gdal"),
    ("GDAL_DRIVER_PATH", "lib/gdalplugins"),
    ("PROJ_DATA", "share/proj"),
    ("GSETTINGS_SCHEMA_DIR", "share/glib-2.0/schemas"),
];

/// Sandboxes see `directory` as `prefix`. Blocks.
pub(super) fn variables(directory: &Path, prefix: &str) -> BTreeMap<String, String> {
    let mut variables = declared(directory);
    let present = DIRECTORIES.into_iter().filter(|(_, path)| directory.join(path).exists());
    variables.extend(present.map(|(name, path)| (name.to_owned(), format!("{prefix}/{path}"))));
    if directory.join("etc/conda/activate.d/libblas_mkl_activate.sh").exists() {
        variables.insert("MKL_INTERFACE_LAYER".to_owned(), "LP64,GNU".to_owned());
    }
    variables.insert("CONDA_PREFIX".to_owned(), prefix.to_owned());
    variables
}

/// Those that packages list in JSON files. A link must not make the node read a file of the host.
fn declared(directory: &Path) -> BTreeMap<String, String> {
    let entries = directory.join("etc/conda/env_vars.d").read_dir().into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.filter_map(|entry| entry.path().canonicalize().ok()).collect();
    files.retain(|file| file.starts_with(directory));
    files.sort();
    let mut variables = BTreeMap::new();
    for file in files {
        match fs::read(&file).and_then(|json| Ok(serde_json::from_slice::<BTreeMap<String, String>>(&json)?)) {
            Ok(listed) => variables.extend(listed),
            Err(error) => tracing::warn!(?file, %error, "a package's variables are unreadable"),
        }
    }
    variables
}
