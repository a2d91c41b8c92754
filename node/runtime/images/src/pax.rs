//! Filters the records of a tar archive's extended header, which have the form `LENGTH KEY=VALUE\n`.

use std::io::{self, BufRead, BufReader, Read};

/// An engine refuses a larger header.
const MAX_KEPT_BYTES: u64 = 1 << 20;
/// A length has at most 20 digits, and no key that is kept is longer than this.
const MAX_FIELD_BYTES: u64 = 32;

/// The records that name a file or describe its holes. Others could give it capabilities or another owner, or a size
/// other than the one by which its archive was read. `header` may have any size.
pub(crate) fn names_and_holes(header: impl Read) -> io::Result<Vec<u8>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "an extended header is invalid");
    let (mut header, mut kept) = (BufReader::new(header), Vec::new());
    while !header.fill_buf()?.is_empty() {
        let mut start = Vec::new();
        header.by_ref().take(MAX_FIELD_BYTES).read_until(b' ', &mut start)?;
        let key_at = start.len();
        let length: Option<u64> = str::from_utf8(&start).ok().and_then(|digits| digits.trim_end().parse().ok());
        let length = length.ok_or_else(invalid)?;
        let mut rest = header.by_ref().take(length.checked_sub(key_at as u64).ok_or_else(invalid)?);
        rest.by_ref().take(MAX_FIELD_BYTES).read_until(b'=', &mut start)?;
        let key = &start[key_at..];
        if key == b"path=" || key == b"linkpath=" || key.starts_with(b"GNU.sparse.") {
            if length > MAX_KEPT_BYTES - kept.len() as u64 {
                return Err(invalid());
            }
            kept.extend(start);
            rest.read_to_end(&mut kept)?;
        } else {
            io::copy(&mut rest, &mut io::sink())?;
        }
        if rest.limit() > 0 {
            return Err(invalid());
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_are_kept_whatever_the_other_values_hold() {
        let capability = "45 SCHILY.xattr.security.capability=\x01\n9 path\n";
        let large = format!("2000017 comment={}\n", "x".repeat(2_000_000));
        let header = [capability, "12 path=a\nb\n", "8 uid=0\n", &large, "14 linkpath=c\n", "9 size=0\n"].concat();
        assert_eq!(names_and_holes(header.as_bytes()).unwrap(), b"12 path=a\nb\n14 linkpath=c\n");
        for invalid in ["x path=a\n", "1 path=a\n", "99 path=a\n", "2000000 path="] {
            assert!(names_and_holes(invalid.as_bytes()).is_err(), "{invalid}");
        }
    }
}
