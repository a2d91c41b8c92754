//! Scripts that were saved on Windows. Linux and its shells accept neither CRLF nor a byte order mark.

use whisp_plan::paths::has_extension;

use crate::text;

/// A larger script is uploaded as it is.
pub(super) const MAX_BYTES: u64 = 16 << 20;

/// Whether the file `name`, which starts with `head`, names its interpreter or is a shell script.
pub(super) fn is_script(name: &str, head: &[u8]) -> bool {
    // Rust's `#![attribute]` and some data formats start with `#!` too.
    let has_shebang = text::scan(head).strip_prefix("#!").is_some_and(|rest| rest.trim_ascii_start().starts_with('/'));
    has_shebang || has_extension(name, &["sh", "bash"])
}

/// `script` as Linux needs it. `None` if it holds binary data, as a self-extracting archive does.
pub(super) fn for_linux(script: &[u8]) -> Option<Vec<u8>> {
    // A shell runs a script in a legacy encoding, so that keeps its bytes.
    let script = text::decode(script).map_or_else(|_| script.to_vec(), String::into_bytes);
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
