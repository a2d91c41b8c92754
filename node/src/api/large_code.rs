//! Code with large files on the routes of actions. `uploads.rs` transfers the files themselves.

use protocol::{
    ByteSize, ErrorCode,
    entity::{ExecBody, action::ActionContent},
    large_file::{ANNOTATION, CodeFiles},
};
use whisp_entities::actions::{ActionWithCode, large_files::FileList};

use super::{error::ApiError, extract::Call};

/// Gives `content` the large files that its code lists, in place of any that its annotations name.
pub fn adopt_list(content: &mut ActionContent, max_size: ByteSize) -> Result<(), ApiError> {
    if let Some(annotations) = &mut content.annotations {
        annotations.remove(ANNOTATION);
    }
    let (Some(ExecBody::Managed { code, .. }) | Some(ExecBody::Blackbox { code: Some(code), .. })) = &content.exec
    else {
        return Ok(());
    };
    let list = FileList::read(&code.bytes).map_err(ApiError::malformed)?;
    let files = CodeFiles { files: list.unwrap_or_default().files };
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
