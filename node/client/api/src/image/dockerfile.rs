//! The inputs of an image's build, and the part of them that an app remembers.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Component, Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use whisp_plan::{FileTree, recipe};

use super::shown;
use crate::{Error, output, platform};

/// Its value is a [`DockerfileChoice`]. Only clients read it.
pub const CHOICE_ANNOTATION: &str = "whisp-dockerfile";

/// The builder takes an argument without a value from its environment.
type BuildArguments = BTreeMap<String, Option<String>>;

#[derive(Clone)]
pub struct DockerBuild {
    /// The project.
    pub folder: PathBuf,
    pub choice: DockerfileChoice,
    pub(super) file: PathBuf,
    pub(super) context: PathBuf,
    pub(super) target: Option<String>,
    pub(super) arguments: BuildArguments,
}

/// What the user has said about a build.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DockerfileChoice {
    /// Relative to the project's folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<String>,
    /// Only the names, because a value may be a token, and viewers can read annotations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    build_args: Vec<String>,
}

impl DockerBuild {
    /// Without a `file`, the project's own configuration decides the file, the context and the default stage.
    ///
    /// # Errors
    /// If the folder or the Dockerfile is missing.
    pub fn new(
        folder: &Path,
        file: Option<&Path>,
        target: Option<String>,
        arguments: BuildArguments,
    ) -> Result<Self, String> {
        let real = platform::canonicalize(folder).ok().filter(|real| real.is_dir());
        let folder = real.ok_or_else(|| format!("there is no folder `{}` to build the image in", shown(folder)))?;
        let mut choice = DockerfileChoice { file: None, target, build_args: arguments.keys().cloned().collect() };
        let (file, context, default_target) = match file {
            Some(file) => {
                let file = in_real_folder(file).ok_or_else(|| format!("there is no file `{}`", shown(file)))?;
                choice.file = Some(relative(&file, &folder));
                (file, folder.clone(), None)
            }
            None => {
                let missing =
                    || format!("found no Dockerfile in `{}`; name one with --dockerfile PATH", shown(&folder));
                let found = recipe::locate(&FileTree::folder(&folder)).ok_or_else(missing)?;
                (folder.join(found.file), folder.join(found.context), found.target)
            }
        };
        Ok(Self { target: choice.target.clone().or(default_target), folder, choice, file, context, arguments })
    }

    pub fn set_target(&mut self, target: String) {
        self.choice.target = Some(target.clone());
        self.target = Some(target);
    }

    /// The Dockerfile's path from [`Self::folder`].
    pub fn relative_file(&self) -> String {
        relative(&self.file, &self.folder)
    }
}

impl fmt::Display for DockerBuild {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(target) = &self.target {
            write!(f, "the stage `{}` of ", output::clean(target))?;
        }
        write!(f, "`{}` in `{}`", shown(&self.file), shown(&self.context))
    }
}

impl DockerfileChoice {
    /// Whether the image depends on more than the Dockerfile.
    pub(crate) fn has_options(&self) -> bool {
        self.target.is_some() || !self.build_args.is_empty()
    }

    /// For a function's update, which names its build anew.
    ///
    /// # Errors
    /// If it omits the stage or an argument of the `earlier` build.
    pub(crate) fn check_repeats(&self, earlier: &Self) -> Result<(), Error> {
        let stage = earlier.target.iter().filter(|_| self.target.is_none()).map(|stage| format!("--target {stage}"));
        let arguments = earlier.build_args.iter().filter(|name| !self.build_args.contains(name));
        let omitted: Vec<String> = stage.chain(arguments.map(|name| format!("--build-arg {name}=VALUE"))).collect();
        if omitted.is_empty() {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "the current version was built with {}; repeat that, or drop it with --del-annotation {CHOICE_ANNOTATION}",
            output::clean(&omitted.join(" "))
        )))
    }

    /// A build of the same file in `folder`.
    pub(super) fn repeat(
        &self,
        folder: &Path,
        target: Option<String>,
        arguments: BuildArguments,
    ) -> Result<DockerBuild, String> {
        let file = self.file.as_ref().map(|file| folder.join(file));
        DockerBuild::new(folder, file.as_deref(), target, arguments)
    }
}

/// # Errors
/// Unless a Dockerfile could declare `name`. The text is not quoted, as it may be a misplaced secret.
pub fn check_argument_name(name: &str) -> Result<(), String> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        return Err("a build argument's name has only letters, digits and `_.-`".to_owned());
    }
    Ok(())
}

/// Keeps the file's own name even if it is a link, because builders derive the name of its ignore file from it.
fn in_real_folder(file: &Path) -> Option<PathBuf> {
    let folder = platform::canonicalize(Path::new(".").join(file.parent()?)).ok()?;
    Some(folder.join(file.file_name()?)).filter(|file| file.is_file())
}

/// The path from `folder` to `file`, which are both absolute.
fn relative(file: &Path, folder: &Path) -> String {
    let shared = file.components().zip(folder.components()).take_while(|(one, other)| one == other).count();
    let up = folder.components().skip(shared).map(|_| Component::ParentDir);
    platform::slashed(&up.chain(file.components().skip(shared)).collect::<PathBuf>())
}
