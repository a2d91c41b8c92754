//! Replaces the placeholder path for which a package was built, as conda's `file_mode` prescribes.

use std::io;

use memchr::{memchr, memmem};

pub(crate) fn in_text(content: &[u8], placeholder: &str, prefix: &str) -> Vec<u8> {
    let mut replaced = Vec::with_capacity(content.len());
    let mut copied = 0;
    for start in memmem::find_iter(content, placeholder) {
        replaced.extend_from_slice(&content[copied..start]);
        replaced.extend_from_slice(prefix.as_bytes());
        copied = start + placeholder.len();
    }
    replaced.extend_from_slice(&content[copied..]);
    replaced
}

/// Pads each changed C string with zeros, so that no offset in the file moves.
pub(crate) fn in_binary(mut content: Vec<u8>, placeholder: &str, prefix: &str) -> io::Result<Vec<u8>> {
    let mut rest = content.as_mut_slice();
    while let Some(start) = memmem::find(rest, placeholder.as_bytes()) {
        if prefix.len() > placeholder.len() {
            return Err(io::Error::other(format!("it was built for a path that is shorter than {prefix}")));
        }
        let after = start + placeholder.len();
        let end = memchr(0, &rest[after..]).map_or(rest.len(), |length| after + length);
        let mut string = in_text(&rest[start..end], placeholder, prefix);
        string.resize(end - start, 0);
        rest[start..end].copy_from_slice(&string);
        rest = &mut rest[end..];
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_changes_its_length_and_binaries_keep_their_offsets() {
        assert_eq!(in_text(b"#!/old/sh\n/old", "/old", "/longer"), b"#!/longer/sh\n/longer");
        let binary = b"a\0-L/old/x:/old/y\0b\0/old/z";
        assert_eq!(in_binary(binary.into(), "/old", "/n").unwrap(), b"a\0-L/n/x:/n/y\0\0\0\0\0b\0/n/z\0\0");
        assert!(in_binary(binary.into(), "/old", "/longer").is_err());
    }
}
