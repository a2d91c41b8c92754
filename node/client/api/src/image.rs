//! Uploads an image that is built or saved on this machine, so that it runs without a registry.
//!
//! | module | job |
//! | --- | --- |
//! | `flags` | the flags that apps and actions share |
//! | `dockerfile` | what to build, and what an app remembers of it |
//! | `context` | keeps secrets out of an image |
//! | `builder` | runs Docker, Podman or Buildah |
//! | `tarball`, `saved` | read an archive's files, and find the image among them |
//! | `pack` | verifies and compresses a layer |
//! | `transfer` | sends the missing layers, and downloads a stored image |

mod builder;
mod context;
mod dockerfile;
mod flags;
mod pack;
mod saved;
mod tarball;
#[cfg(test)]
mod tests;
mod transfer;

use std::{
    fmt,
    path::{Path, PathBuf},
};

pub use protocol::large_file::ANNOTATION as FILES_ANNOTATION;
use serde_json::{Value, json};
pub use whisp_plan::uploaded_image::is_uploaded;
use whisp_public_api::bodies::builds::{BuildSupport, ImageSupport};

use self::{builder::Builder, saved::SavedImage, tarball::Tarball};
pub use self::{
    dockerfile::{CHOICE_ANNOTATION, DockerBuild, DockerfileChoice, check_argument_name},
    flags::ImageFlags,
    transfer::download,
};
use crate::{Client, Error, output};

/// Stands for the image in a plan until it has been built. It is never sent to a host.
pub const UNBUILT_IMAGE: &str = "unbuilt.invalid/image";
pub const NO_BUILD_SECRETS: &str = "the host does not build this image, so --build-secret would have no effect; \
    build the image with your own secrets, and use --image-archive";
/// As the path of an archive.
const STDIN: &str = "-";

#[derive(Clone)]
pub enum ImageSource {
    Dockerfile(Box<DockerBuild>),
    Archive(PathBuf),
}

/// An image whose chunks the namespace has.
#[derive(Clone)]
pub struct Image {
    /// The value of `exec.image`.
    pub name: String,
    /// The value of [`FILES_ANNOTATION`].
    pub files: Value,
    pub volumes: Vec<String>,
}

impl ImageSource {
    /// # Errors
    /// If `path` does not exist or is a folder.
    pub fn archive(path: &Path) -> Result<Self, Error> {
        if path != Path::new(STDIN) && path.metadata().map_err(|error| Error::unreadable(path, &error))?.is_dir() {
            let path = path.display();
            return Err(Error::Usage(format!("`{path}` is a folder; name a file that `docker save` has written")));
        }
        Ok(Self::Archive(path.to_owned()))
    }

    pub fn build(&self) -> Option<&DockerBuild> {
        match self {
            Self::Dockerfile(build) => Some(build.as_ref()),
            Self::Archive(_) => None,
        }
    }

    /// Builds or reads the image, and sends what the namespace lacks. `previous` is the [`FILES_ANNOTATION`] of the
    /// version that it replaces.
    ///
    /// # Errors
    /// Before any build, if the host runs no uploaded images.
    pub fn upload(&self, client: &Client, previous: Option<&Value>, no_cache: bool) -> Result<Image, Error> {
        let support = client.build_support()?;
        let architectures = architectures(&support)?;
        let tarball = match self {
            Self::Dockerfile(build) => Tarball::of(Builder::find()?.build(build, &architectures[0], no_cache)?),
            Self::Archive(path) => Tarball::open(path),
        };
        let tarball = tarball.map_err(|cause| self.unusable(cause))?;
        let saved = SavedImage::find(&tarball, architectures).map_err(|cause| self.unusable(cause))?;
        let max_bytes = support.max_code_bytes.unwrap_or(u64::MAX);
        let uploaded = transfer::upload(client, &tarball, &saved, previous, max_bytes);
        let uploaded = uploaded.map_err(|error| error.context(format_args!("cannot upload {self}")))?;
        let volumes = saved.config.volumes();
        Ok(Image { name: uploaded.name(), files: json!({ "files": uploaded.files() }), volumes })
    }

    /// For a dry run: builds and sends nothing, so only the name of an archive's image is known.
    ///
    /// # Errors
    /// If the host runs no uploaded images, or the archive has none for it.
    pub fn preview(&self, client: &Client) -> Result<Image, Error> {
        let support = client.build_support()?;
        let architectures = architectures(&support)?;
        self.build().map_or(Ok(()), DockerBuild::check_context)?;
        let Self::Archive(path) = self else {
            return Ok(Image { name: UNBUILT_IMAGE.to_owned(), files: Value::Null, volumes: Vec::new() });
        };
        let saved = Tarball::open(path).and_then(|tarball| SavedImage::find(&tarball, architectures));
        let saved = saved.map_err(|cause| self.unusable(cause))?;
        Ok(Image { name: saved.with_layers(Vec::new()).name(), files: Value::Null, volumes: saved.config.volumes() })
    }

    fn unusable(&self, cause: std::io::Error) -> Error {
        Error::Usage(format!("cannot use {self}: {cause}"))
    }
}

impl fmt::Display for ImageSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dockerfile(build) => write!(f, "the image of `{}`", shown(&build.file)),
            Self::Archive(path) => write!(f, "the image in `{}`", shown(path)),
        }
    }
}

/// Never empty.
fn architectures(support: &BuildSupport) -> Result<&[String], Error> {
    let reason = match &support.uploaded_images {
        None => "It is not Whisp, so deploy the image from a registry.",
        Some(ImageSupport { reason: Some(reason), .. }) => reason.as_str(),
        Some(ImageSupport { architectures: Some(all), .. }) if !all.is_empty() => return Ok(all),
        Some(_) => "None of its nodes runs images.",
    };
    Err(Error::Failed(format!("the host takes no uploaded images. {}", output::clean(reason))))
}

/// `path` for a message: relative to the current folder, if it is inside.
fn shown(path: &Path) -> String {
    let current = std::env::current_dir().unwrap_or_default();
    let relative = path.strip_prefix(current).or_else(|_| path.strip_prefix(".")).unwrap_or(path);
    let relative = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
    output::clean(&relative.to_string_lossy()).into_owned()
}
