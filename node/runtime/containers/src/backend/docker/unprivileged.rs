//! Runs an uploaded image as the process backend does: with one user, who is not root and has no capability (decision 0058).

use std::sync::LazyLock;

use bollard::{models::ContainerCreateBody, query_parameters::UploadToContainerOptionsBuilder};
use whisp_images::layers::{self, DOCKER_USER};
use whisp_sandbox::docker_seccomp_profile;

use super::engine::{Call, Engine, EngineError};

static SECCOMP: LazyLock<String> = LazyLock::new(|| format!("seccomp={}", docker_seccomp_profile()));

pub(super) fn confine(body: &mut ContainerCreateBody) {
    body.user = Some(format!("{}:{}", DOCKER_USER.uid, DOCKER_USER.gid));
    let host = body.host_config.get_or_insert_default();
    host.cap_add = None;
    host.cap_drop = Some(vec!["ALL".to_owned()]);
    // The last option of a kind wins. An operator may replace the profile, which is safe only with the second option.
    let options = host.security_opt.get_or_insert_default();
    options.insert(0, SECCOMP.clone());
    options.push("no-new-privileges".to_owned());
}

/// Lets the user of a container that has not started create directories such as `/data`.
pub(super) async fn chown_root(engine: &Engine, body: &ContainerCreateBody, name: &str) -> Result<(), EngineError> {
    if body.host_config.as_ref().is_some_and(|host| host.readonly_rootfs == Some(true)) {
        return Ok(());
    }
    let name = name.to_owned();
    let options = UploadToContainerOptionsBuilder::new().path("/").build();
    let archive = bollard::body_full(layers::root_directory().into());
    engine
        .call(Call::Create, |docker| async move { docker.upload_to_container(&name, Some(options), archive).await })
        .await
}
