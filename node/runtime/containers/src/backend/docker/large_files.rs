//! Mounts a function's large files into its container. The archive in `/init` has symbolic links to them.

use bollard::models::{ContainerCreateBody, Mount, MountType};

use super::{Shared, attach::AttachedOutput, container::DockerContainer, create_failure::CreateFailure};
use crate::{
    backend::{ContainerRequest, CreateError, process::large_files::LinkDirectory},
    built::{BuildOffer, PreparedBuild},
};

const MOUNT_POINT: &str = "/whisp-files";

impl Shared {
    /// Creates a container, with an empty directory for large files if `request` asks for one.
    pub(super) async fn create_with_files(
        &self,
        request: ContainerRequest,
        entrypoint: Option<Vec<String>>,
        output: Option<&AttachedOutput>,
    ) -> Result<DockerContainer, CreateFailure> {
        if request.has_large_files {
            let links = self.large_files.new_directory().map_err(|error| CreateError::Platform(error.to_string()))?;
            match self.create(request.clone(), entrypoint.clone(), output, Some(&links)).await {
                Ok(mut container) => {
                    container.links = Some(links);
                    return Ok(container);
                }
                Err(CreateFailure::UnknownBindSource(_)) => tracing::warn!(
                    "the Docker engine cannot see the data directory, so large files are copied into each container; \
                     give it the same path on the host"
                ),
                Err(error) => return Err(error),
            }
        }
        self.create(request, entrypoint, output, None).await
    }
}

pub(super) fn mount(links: &LinkDirectory, body: &mut ContainerCreateBody) {
    body.host_config.get_or_insert_default().mounts.get_or_insert_default().push(Mount {
        typ: Some(MountType::BIND),
        source: Some(links.path().display().to_string()),
        target: Some(MOUNT_POINT.to_owned()),
        read_only: Some(true),
        ..Mount::default()
    });
}

/// Fills the directory that a container has mounted.
pub(super) async fn prepare(
    links: Option<&mut LinkDirectory>,
    offer: BuildOffer,
) -> Result<PreparedBuild, CreateError> {
    let (files, kind) = (offer.files.clone(), offer.kind.clone());
    let mut prepared = offer.without_mounts()?;
    if let Some(links) = links
        && links.fill(&files, &kind).await?
    {
        prepared.link_target = Some(MOUNT_POINT.to_owned());
    }
    Ok(prepared)
}
