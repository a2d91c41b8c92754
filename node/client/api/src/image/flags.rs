//! `--dockerfile`, `--image-archive` and the options of a build.

use std::path::{Path, PathBuf};

use super::{DockerBuild, DockerfileChoice, ImageSource, NO_BUILD_SECRETS, check_argument_name};
use crate::{Error, build::BuildFlags};

#[derive(Debug, Default, clap::Args)]
pub struct ImageFlags {
    /// Build the folder's Dockerfile, or this one, with Docker, Podman or Buildah, and upload the image
    #[arg(long, value_name = "PATH", help_heading = ImageFlags::HEADING)]
    pub(super) dockerfile: Option<Option<PathBuf>>,
    /// Set an ARG of the Dockerfile; without a value, copy it from this shell
    #[arg(long, value_name = "NAME[=VALUE]", help_heading = ImageFlags::HEADING)]
    pub(super) build_arg: Vec<String>,
    /// Build this stage of the Dockerfile
    #[arg(long, value_name = "STAGE", help_heading = ImageFlags::HEADING)]
    pub(super) target: Option<String>,
    /// Upload the image in this file from `docker save`, or in this OCI archive; - reads stdin
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dockerfile", "build_arg", "target"])]
    #[arg(help_heading = ImageFlags::HEADING)]
    pub(super) image_archive: Option<PathBuf>,
}

impl ImageFlags {
    pub const HEADING: &str = "An image without a registry";

    pub fn names_image(&self) -> bool {
        self.dockerfile.is_some() || self.image_archive.is_some()
    }

    /// The image of the project in `folder`. The `remembered` choice applies unless a flag names an image.
    ///
    /// # Errors
    /// If a file is missing, or a flag would have no effect.
    pub fn source(
        &self,
        folder: Option<&Path>,
        remembered: Option<&DockerfileChoice>,
    ) -> Result<Option<ImageSource>, Error> {
        if let Some(path) = &self.image_archive {
            return ImageSource::archive(path).map(Some);
        }
        let arguments = self.build_arg.iter().map(|text| argument(text)).collect::<Result<_, _>>()?;
        let (root, target) = (folder.unwrap_or(Path::new(".")), self.target.clone());
        let build = match (&self.dockerfile, remembered) {
            // In `--dockerfile ./api`, the flag has taken the project's folder for its value.
            (Some(Some(path)), _) if path.is_dir() && folder.is_none() => {
                DockerBuild::new(path, None, target, arguments)
            }
            (Some(Some(path)), _) if !path.exists() => {
                DockerBuild::new(root, Some(&root.join(path)), target, arguments)
            }
            (Some(path), _) => DockerBuild::new(root, path.as_deref(), target, arguments),
            (None, Some(choice)) => choice.repeat(root, target, arguments),
            (None, None) if self.build_arg.is_empty() && target.is_none() => return Ok(None),
            (None, None) => Err("--build-arg and --target need --dockerfile".to_owned()),
        };
        Ok(Some(ImageSource::Dockerfile(Box::new(build.map_err(Error::Usage)?))))
    }
}

impl ImageSource {
    /// # Errors
    /// If `flags` ask for what only a build on the host has.
    pub fn check_flags(&self, flags: &BuildFlags) -> Result<(), Error> {
        match self {
            Self::Archive(_) => flags.check_without_build().map_err(Error::Usage),
            Self::Dockerfile(_) if flags.build_secret.is_empty() => Ok(()),
            Self::Dockerfile(_) => Err(Error::Usage(NO_BUILD_SECRETS.to_owned())),
        }
    }
}

fn argument(text: &str) -> Result<(String, Option<String>), Error> {
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    check_argument_name(name).map_err(Error::Usage)?;
    if value.is_none() && std::env::var_os(name).is_none() {
        return Err(Error::Usage(format!(
            "{name} is not set in this shell; export it, or write --build-arg {name}=VALUE"
        )));
    }
    Ok((name.to_owned(), value.map(str::to_owned)))
}
