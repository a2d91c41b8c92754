//! Base paths and path templates.

use percent_encoding::percent_decode_str;

use crate::router::Segment;

/// Limits of a base path, and of a path below it.
const MAX_BYTES: usize = 512;
pub const MAX_SEGMENTS: usize = 32;

/// `text` with one leading slash and no trailing one.
pub fn normalized(text: &str) -> String {
    format!("/{}", text.trim_matches('/'))
}

/// The [`normalized`] form of a valid base path.
pub fn base_path(text: &str) -> Result<String, String> {
    if text.contains(['{', '}']) {
        return Err(format!(
            "The base path ({text}) cannot have parameters. Only the relative path supports path parameters."
        ));
    }
    if text.contains('%') {
        return Err(format!("The base path ({text}) must not be percent-encoded."));
    }
    template(text)?;
    Ok(normalized(text))
}

/// The segments of a path. The leading slash is optional, as in the Serverless Framework, and a trailing one is ignored.
pub(crate) fn template(path: &str) -> Result<Vec<Segment>, String> {
    let inner = path.strip_prefix('/').unwrap_or(path);
    let inner = inner.strip_suffix('/').unwrap_or(inner);
    if path.len() > MAX_BYTES || inner.split('/').count() > MAX_SEGMENTS {
        return Err(format!("A path can have at most {MAX_BYTES} bytes and {MAX_SEGMENTS} segments."));
    }
    if inner.is_empty() {
        return Ok(Vec::new());
    }
    let segments: Result<_, _> = inner.split('/').map(segment).collect();
    segments.map_err(|reason| format!("The path '{}' {reason}.", path.escape_debug()))
}

/// The name of a final parameter such as `{proxy+}`. It routes like any other, since every path matches longer requests.
pub(crate) fn greedy_parameter(template: &[Segment]) -> Option<&String> {
    match template.last()? {
        Segment::Parameter(name) if name.len() > 1 && name.ends_with('+') => Some(name),
        _ => None,
    }
}

fn segment(text: &str) -> Result<Segment, &'static str> {
    if text.contains(|character: char| character.is_control() || matches!(character, '?' | '#')) {
        return Err("contains '?', '#' or a control character");
    }
    match text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        Some(name) if !name.is_empty() && !name.contains(['{', '}']) => Ok(Segment::Parameter(name.to_owned())),
        _ if text.contains(['{', '}']) => Err("has a parameter that is not a whole segment, as in '/books/{id}'"),
        _ => match &*percent_decode_str(text).decode_utf8_lossy() {
            "" | "." | ".." => Err("has an empty, '.' or '..' segment"),
            literal => Ok(Segment::Literal(literal.to_owned())),
        },
    }
}
