//! The node's own files that containers see in `/whisp`.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use whisp_sandbox::ReadOnlyPath;

use super::{StartError, launch, modules};

/// The scripts that the steps of plans run.
const JOB_SCRIPTS: &[(&str, &str)] = &[
    ("build-hide-hooks.js", include_str!("../../../../../launchers/build-hide-hooks.js")),
    ("build-compile.js", include_str!("../../../../../launchers/build-compile.js")),
    ("build-packages.js", include_str!("../../../../../launchers/build-packages.js")),
    ("build-prune.js", include_str!("../../../../../launchers/build-prune.js")),
    ("build-typescript.js", include_str!("../../../../../launchers/build-typescript.js")),
    ("django_build.py", include_str!("../../../../../launchers/django_build.py")),
    ("python_install.py", include_str!("../../../../../launchers/python_install.py")),
    ("python_installers.py", include_str!("../../../../../launchers/python_installers.py")),
    ("python_venv.py", include_str!("../../../../../launchers/python_venv.py")),
];

/// Host paths of the launchers and of the `whisp` binary.
#[derive(Debug)]
pub(super) struct Files {
    pub directory: PathBuf,
    pub program: PathBuf,
}

impl Files {
    /// Writes the launchers below `state_dir`, so that a new binary always brings its own.
    pub fn write(state_dir: &Path, program: &Path) -> Result<Self, StartError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| StartError::Files { path, source }
        };
        let directory = state_dir.join("launchers");
        DirBuilder::new().recursive(true).mode(0o755).create(&directory).map_err(failed(&directory))?;
        let directory = directory.canonicalize().map_err(failed(&directory))?;
        for (name, content) in scripts() {
            let path = directory.join(name);
            for parent in path.ancestors().skip(1).take_while(|parent| *parent != directory) {
                create_readable(parent).map_err(failed(parent))?;
            }
            replace(&path, 0o644, |new| fs::write(new, content)).map_err(failed(&path))?;
        }
        // Containers get the whole directory read-only, so it needs its mount points.
        let (placeholder, libraries) = (directory.join("whisp"), directory.join("libraries"));
        if !placeholder.exists() {
            fs::write(&placeholder, "").map_err(failed(&placeholder))?;
        }
        for path in [&directory, &libraries, &directory.join("folders")] {
            create_readable(path).map_err(failed(path))?;
        }
        let mut program = program.canonicalize().map_err(failed(program))?;
        // Containers run as other users, who cannot execute a binary that was installed under a strict umask.
        if fs::metadata(&program).map_err(failed(&program))?.mode() & 0o005 != 0o005 {
            replace(&placeholder, 0o755, |new| fs::copy(&program, new).map(drop)).map_err(failed(&placeholder))?;
            program = placeholder;
        }
        Ok(Self { directory, program })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// One mount for all launchers, because every sandbox pays for each.
    pub fn mounts(&self) -> impl Iterator<Item = ReadOnlyPath> {
        let paths = [(self.directory.clone(), "/whisp"), (self.program.clone(), "/whisp/whisp")];
        paths.into_iter().map(|(host, inside)| ReadOnlyPath { host, inside: inside.into() })
    }
}

fn scripts() -> impl Iterator<Item = (&'static str, &'static str)> {
    launch::FILES.iter().chain(JOB_SCRIPTS).copied().chain(modules::FILES)
}

/// Creates a directory whose mode does not depend on the umask.
fn create_readable(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

/// Replaces `path` atomically, because a container may be starting from it. The mode does not depend on the umask.
fn replace(path: &Path, mode: u32, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let new = path.with_added_extension("new");
    write(&new)?;
    fs::set_permissions(&new, Permissions::from_mode(mode))?;
    fs::rename(&new, path)
}
