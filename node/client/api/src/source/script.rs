//! Scripts that were saved on Windows. Linux and its shells accept neither CRLF nor a byte order mark.

use whisp_plan::paths::has_extension;

use crate::text;

/// A larger script is uploaded as it is.
pub(super) const MAX_BYTES: u64 = 16 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Whether the file `name`, which starts with `head`, names its interpreter or is a shell script.
pub(super) fn is_script(name: &str, head: &[u8]) -> bool {
    // Rust's `#![attribute]` and some data formats start with `#!` too.
    let has_shebang =
        without_mark(head).strip_prefix(b"#!").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"/"));
    has_shebang || has_extension(name, &["sh", "bash"])
}

/// `script` as Linux needs it. `None` if it holds binary data, as a self-extracting archive does.
pub(super) fn for_linux(script: &[u8]) -> Option<Vec<u8>> {
    let script = without_mark(script);
    if script.contains(&0) {
        return None;
    }
    let lines = || script.split_inclusive(|byte| *byte == b'\n');
    // In a script that was saved with LF, a carriage return is data.
    if !lines().next().is_some_and(|first| first.ends_with(b"\r\n")) {
        return Some(script);
    }
    let mut converted: Vec<u8> = Vec::with_capacity(script.len());
    for line in lines() {
        match line.strip_suffix(b"\r\n") {
            Some(text) => converted.extend(text.iter().chain(b"\n")),
            None => converted.extend(line),
        }
    }
    Some(converted)
}

/// UTF-16 becomes UTF-8. Text in a legacy encoding keeps its bytes.
fn without_mark(bytes: &[u8]) -> Vec<u8> {
    match text::decode(bytes.to_vec()) {
        Some(text) => text.into_bytes(),
        None => bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes).to_vec(),
    }
}
