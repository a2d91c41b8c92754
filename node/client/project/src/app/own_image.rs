//! The flags that deploy an app from a Dockerfile or an image archive.

use std::path::Path;

use whisp_client::{
    image::{CHOICE_ANNOTATION, DockerfileChoice, ImageFlags, ImageSource, is_uploaded},
    output,
};

use crate::{Error, host::Stored};

#[derive(clap::Args)]
pub(super) struct OwnImageFlags {
    #[command(flatten)]
    flags: ImageFlags,
    /// Deploy the folder's source, although the previous version came from a Dockerfile or an image archive
    #[arg(long, conflicts_with_all = ["dockerfile", "image_archive"], help_heading = ImageFlags::HEADING)]
    no_dockerfile: bool,
}

impl OwnImageFlags {
    /// What the flags name, or else what the `stored` app was built from.
    pub fn source(&self, folder: Option<&Path>, stored: Option<&Stored>) -> Result<Option<ImageSource>, Error> {
        let is_decided = self.no_dockerfile || self.flags.names_image();
        // An older client keeps the annotation when it replaces the image.
        let stored = stored.filter(|stored| !is_decided && stored.exec["image"].as_str().is_some_and(is_uploaded));
        let remembered = stored.map(remembered_choice).transpose()?;
        if remembered.is_some() {
            output::stderr_line("Using the Dockerfile, as the previous version did; --no-dockerfile ends that.");
        }
        Ok(self.flags.source(folder, remembered.as_ref())?)
    }
}

fn remembered_choice(stored: &Stored) -> Result<DockerfileChoice, Error> {
    let choice = stored.annotation_map().remove(CHOICE_ANNOTATION).and_then(|it| serde_json::from_value(it).ok());
    let cause = "the previous version came from an image archive; repeat --image-archive, or deploy the folder with \
                 --dockerfile or --no-dockerfile";
    choice.ok_or_else(|| Error::Failed(cause.to_owned()))
}
