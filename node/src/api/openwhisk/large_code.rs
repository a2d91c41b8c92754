//! Code with large files on the routes of actions. `uploads.rs` transfers the files themselves.

use protocol::{
    ByteSize, ErrorCode,
    entity::{ExecBody, action::ActionContent},
    large_file::{ANNOTATION, CodeFile, CodeFiles},
};
use whisp_containers::backend::uploaded::NEEDS_SANDBOX;
use whisp_entities::{
    actions::{ActionWithCode, large_files::FileList},
    uploads::images,
};
use whisp_public_api::bodies::builds::ImageSupport;

use crate::api::request::{error::ApiError, extract::Call};

/// Gives `content` the large files of its uploaded image and those that its code lists, and no others.
pub fn adopt_list(content: &mut ActionContent, max_size: ByteSize) -> Result<(), ApiError> {
    let mut files = CodeFiles { files: image_files(content)? };
    if let Some(annotations) = &mut content.annotations {
        annotations.remove(ANNOTATION);
    }
    if let Some(ExecBody::Managed { code, .. } | ExecBody::Blackbox { code: Some(code), .. }) = &content.exec {
        let list = FileList::read(&code.bytes).map_err(ApiError::malformed)?;
        files.files.extend(list.unwrap_or_default().files);
    }
    if files.files.is_empty() {
        return Ok(());
    }
    let size = files.files.iter().fold(0, |sum, file| file.content.size.saturating_add(sum));
    if size > max_size.bytes() {
        let (size, limit) = (size.div_ceil(1 << 20), max_size.as_mib());
        let text =
            format!("The code has {size} MB, and the node's setting containers.max_code_size allows {limit} MB.");
        return Err(ApiError::new(ErrorCode::TooLarge, text));
    }
    content.annotations.get_or_insert_default().set(ANNOTATION, files.to_annotation());
    Ok(())
}

/// An image needs no code, so the request's annotation lists its files.
fn image_files(content: &ActionContent) -> Result<Vec<CodeFile>, ApiError> {
    let is_uploaded = matches!(&content.exec, Some(ExecBody::Blackbox { image, .. }) if images::is_uploaded(image));
    let given = content.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
    let Some(given) = given.filter(|_| is_uploaded) else { return Ok(Vec::new()) };
    let listed = given.read::<CodeFiles>().map_err(|error| {
        let cause = error.to_string();
        ApiError::new(ErrorCode::BadRequest, format!("The annotation '{ANNOTATION}' is invalid: {cause:.200}."))
    })?;
    Ok(listed.files.into_iter().filter(|file| file.path.starts_with(images::FILE_PREFIX)).collect())
}

/// Tells a client, before it builds an image, whether the cluster takes it and for which architectures.
pub fn image_support(call: &Call) -> ImageSupport {
    let entities = &call.state.entities;
    let unavailable = |reason: String| ImageSupport { available: false, reason: Some(reason), architectures: None };
    if !call.state.services.builds.takes_images {
        return unavailable(NEEDS_SANDBOX.to_owned());
    }
    ImageSupport { available: true, reason: None, architectures: Some(images::architectures(entities)) }
}

/// Refuses to return a part of the code to a client that would take it for the whole.
pub fn check_readable(call: &Call, found: &ActionWithCode) -> Result<(), ApiError> {
    if !is_partial(found) || call.query.boolean("largeFiles", false)? {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::TooLarge,
        "The action's code is too large to return. Read the action with code=false, or save its code with `whisp action \
         get --save` of release 0.5 or later.",
    ))
}

/// For the response to a write, which has succeeded even if its code cannot be returned.
pub fn without_partial_code(mut written: ActionWithCode) -> ActionWithCode {
    if is_partial(&written) {
        written.code = None;
    }
    written
}

fn is_partial(found: &ActionWithCode) -> bool {
    found.action.annotations.get(ANNOTATION).is_some()
        && found.as_sent().code.is_some_and(|code| FileList::begins(&code))
}
