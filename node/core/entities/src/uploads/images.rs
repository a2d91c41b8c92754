//! Whether the cluster can store a version with an uploaded image. A node checks the content when it loads it.

use protocol::large_file::CodeFiles;
pub use whisp_plan::uploaded_image::{FILE_PREFIX, is_uploaded};
use whisp_plan::uploaded_image::{UploadedImage, oci_architecture};

use crate::{Entities, EntityError};

/// OCI's names for the architectures of the nodes that run code, the most common first.
pub fn architectures(entities: &Entities) -> Vec<String> {
    let roster = entities.0.groups.roster();
    let hosts = roster.profiles.values().filter(|profile| profile.labels.role.runs_code());
    let mut all: Vec<&str> = hosts.filter_map(|profile| profile.labels.architecture.as_deref()).collect();
    if all.is_empty() {
        all.push(std::env::consts::ARCH);
    }
    all.sort_unstable();
    let mut groups = Vec::from_iter(all.chunk_by(|one, other| one == other));
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    groups.iter().map(|group| oci_architecture(group[0]).to_owned()).collect()
}

/// Checks that `files` are the image `name`, and that a node can run it.
pub(super) fn check(entities: &Entities, name: &str, files: Option<&CodeFiles>) -> Result<(), EntityError> {
    let Some(files) = files else {
        return Err(EntityError::bad_request(
            "An uploaded image cannot be used by its name. Deploy it with --dockerfile or --image-archive.",
        ));
    };
    let image = UploadedImage::parse(name, &files.files)
        .map_err(|cause| EntityError::bad_request(format!("The uploaded image is invalid: {cause}.")))?;
    let available = architectures(entities);
    if !available.contains(&image.architecture) {
        return Err(EntityError::bad_request(format!(
            "The image is for linux/{:.40}, which no node runs. Build it for linux/{}.",
            image.architecture,
            available.join(" or linux/")
        )));
    }
    Ok(())
}
