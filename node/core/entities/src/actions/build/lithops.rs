//! Lithops deploys its worker as a zip file with the name of an image, which only supplies Python and packages. This
//! module turns that request into one for a Python action, whose build installs the packages.
//!
//! Source: lithops-cloud/lithops `serverless/backends/openwhisk/`.

use std::io::{self, Cursor};

use protocol::{
    EntityName, EntityPath, ErrorCode, FullyQualifiedName,
    entity::{ExecBody, Parameters, exec::CodeBody},
    large_file::{CodeFile, CodeFiles, LargeFile},
    messages,
};
use whisp_containers::built::{CodePart, merge_archives};
use whisp_plan::settings;

use crate::{Entities, EntityError, actions::PutAction};

/// Python's minor version follows.
const DEFAULT_IMAGE: &str = "lithopscloud/openwhisk-python-v3";
/// An action's name follows. No registry can have this domain, and Lithops can list only names of three parts.
const ACTION_IMAGE: &str = "whisp.invalid/action/";
/// What the worker imports, with the clients of Redis and S3.
const REQUIREMENTS: &str = "boto3\ncloudpickle\npika\nps-mem\npsutil\nPyYAML\nredis\nrequests\nsix\ntblib\ntqdm\n";
const BUILD_SETTINGS: [&str; 2] = [settings::ANNOTATION, settings::BUILD_ANNOTATION];

/// What takes the place of an image.
struct Runtime {
    kind: String,
    files: CodePart,
    annotations: Parameters,
}

/// Returns whether it has changed `put`, which then needs a build.
pub(super) async fn replace_image(
    entities: &Entities,
    namespace: &EntityName,
    put: &mut PutAction,
) -> Result<bool, EntityError> {
    let Some(ExecBody::Blackbox { image, main, code: Some(code @ CodeBody { binary: true, .. }) }) =
        &mut put.content.exec
    else {
        return Ok(false);
    };
    let runtime = match (image.strip_prefix(ACTION_IMAGE), kind_of_default_image(image)) {
        (Some(action), _) => Runtime::of_action(entities, namespace, action).await?,
        (None, Some(kind)) if entities.0.kinds.builds_without_images() => Runtime::standard(entities, kind)?,
        _ => return Ok(false),
    };
    let Runtime { kind, files, annotations } = runtime;
    let (main, worker) = (main.take(), std::mem::take(&mut code.bytes));
    let code = entities.reading(move |entities| merge(entities, worker, files)).await?;
    put.content.exec = Some(ExecBody::Managed { kind, main, code });
    for key in BUILD_SETTINGS {
        match annotations.get(key) {
            Some(value) => put.content.annotations.get_or_insert_default().set(key, value.clone()),
            None => put.settings.del_annotations.push(key.to_owned()),
        }
    }
    Ok(true)
}

fn kind_of_default_image(image: &str) -> Option<String> {
    let version_and_tag = image.trim_start_matches("docker.io/").strip_prefix(DEFAULT_IMAGE)?;
    let minor: u8 = version_and_tag.split(':').next()?.parse().ok()?;
    Some(format!("python:3.{minor}"))
}

/// Blocks.
fn merge(entities: &Entities, worker: Vec<u8>, files: CodePart) -> Result<CodeBody, EntityError> {
    let unreadable =
        |cause: io::Error| EntityError::bad_request(format!("The code and its runtime must be zip files: {cause}"));
    let merged = merge_archives(vec![CodePart::Zip(worker.into()), files], Cursor::new(Vec::new()));
    let bytes = merged.map_err(unreadable)?.into_inner();
    let (sent, allowed) = (bytes.len().div_ceil(3) as u64 * 4, entities.system_limits().exec);
    if sent > allowed.bytes() {
        return Err(EntityError::refused(ErrorCode::TooLarge, messages::larger_than_allowed("exec", sent, allowed)));
    }
    Ok(CodeBody { bytes, binary: true, sent })
}

impl Runtime {
    fn standard(entities: &Entities, kind: String) -> Result<Self, EntityError> {
        if entities.cluster_kinds().resolve(&kind).is_none() {
            return Err(EntityError::bad_request(format!(
                "Lithops needs the kind '{kind}', which this cluster lacks. Run Lithops with another version of Python, \
                 or set toolchains.download = true."
            )));
        }
        let content = LargeFile { size: REQUIREMENTS.len() as u64, chunks: Vec::new() };
        let file = CodeFile { path: "requirements.txt".to_owned(), executable: false, content };
        Ok(Self { kind, files: CodePart::File(file, REQUIREMENTS.into()), annotations: Parameters::default() })
    }

    async fn of_action(entities: &Entities, namespace: &EntityName, action: &str) -> Result<Self, EntityError> {
        let unsuitable = || {
            EntityError::bad_request(format!(
                "The runtime '{ACTION_IMAGE}{action}' needs a Python action '{action}' outside any package. Create it from \
                 a folder with a requirements.txt."
            ))
        };
        let name = EntityName::new(action).map_err(|_| unsuitable())?;
        let name = FullyQualifiedName::new(EntityPath::namespace(namespace.clone()), name);
        let resolved = match entities.resolve(namespace, &name).await {
            Err(error) if error.code() == ErrorCode::NotFound => return Err(unsuitable()),
            resolved => resolved?,
        };
        let exec = &resolved.action.exec;
        let is_archive = exec.code().is_some_and(|code| code.binary);
        if !exec.kind().starts_with("python:") || !is_archive || resolved.app.is_some() {
            return Err(unsuitable());
        }
        if !CodeFiles::of(&resolved.action).files.is_empty() {
            return Err(EntityError::bad_request(
                "A runtime for Lithops cannot have large files. Keep them in its storage.",
            ));
        }
        let files = CodePart::Zip(entities.source(&resolved).await?.ok_or_else(unsuitable)?);
        Ok(Self { kind: exec.kind().to_owned(), files, annotations: resolved.action.annotations.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_images_have_a_kind() {
        for (image, kind) in [
            ("docker.io/lithopscloud/openwhisk-python-v310", Some("python:3.10")),
            ("lithopscloud/openwhisk-python-v314:latest", Some("python:3.14")),
            ("lithopscloud/openwhisk-python-v312-gdal", None),
            ("example.com/lithopscloud/openwhisk-python-v312", None),
        ] {
            assert_eq!(kind_of_default_image(image).as_deref(), kind, "{image}");
        }
    }
}
