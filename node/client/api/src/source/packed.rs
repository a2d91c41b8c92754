//! Judges a zip, tar or gzip file by the files in it. Archives inside it are not opened.

use std::{
    io::{BufReader, Read, Seek},
    sync::LazyLock,
};

use flate2::read::GzDecoder;
use regex::Regex;
use whisp_plan::secret_files::{self, Head};

use super::filter::directories;

const MAX_ENTRIES: usize = 20_000;
/// How much of an archive is unpacked. Beyond it, a zip file's entries are judged by their names.
const MAX_BYTES: u64 = 64 << 20;
const ENTRY_BYTES: u64 = 64 << 10;

crate::patterns! {
    ARCHIVE = r"(?i)\.(zip|tar|tgz|tar\.gz|gz)(?:\.(?:bak|old|orig|save|\d+))?$";
    PUBLIC_SAMPLE = r"(?:^|/)(?:node_modules|vendor|site-packages|tests?|__tests__|testdata|fixtures|examples?)/";
}

/// Whether the file `name` is an archive with keys or credentials. `open` is called only for an archive.
pub fn holds_secret<R: Read + Seek>(name: &str, open: impl FnOnce() -> Option<R>) -> bool {
    holds(name, open, &is_secret)
}

/// Like [`holds_secret`], but a dump at the top of the archive counts too. A source release has its SQL files deeper.
pub fn holds_private<R: Read + Seek>(name: &str, open: impl FnOnce() -> Option<R>) -> bool {
    holds(name, open, &|name, head| is_secret(name, head) || !name.contains('/') && secret_files::is_dump(name, head))
}

type Test<'a> = &'a dyn Fn(&str, Head<'_>) -> bool;

fn is_secret(name: &str, head: Head<'_>) -> bool {
    !PUBLIC_SAMPLE.is_match(name)
        && (secret_files::is_secret(name, head) || directories(name).any(secret_files::has_secret_name))
}

fn holds<R: Read + Seek>(name: &str, open: impl FnOnce() -> Option<R>, test: Test<'_>) -> bool {
    let Some(format) = ARCHIVE.captures(name) else { return false };
    let Some(file) = open().map(BufReader::new) else { return false };
    match format[1].to_lowercase().as_str() {
        "zip" => in_zip(file, test),
        "tar" => in_tar(file, test),
        "gz" => judge(&name[..name.len() - format[0].len()], &start(GzDecoder::new(file), ENTRY_BYTES), test),
        _ => in_tar(GzDecoder::new(file), test),
    }
}

fn in_zip(file: impl Read + Seek, test: Test<'_>) -> bool {
    let Ok(mut zip) = zip::ZipArchive::new(file) else { return false };
    let mut bytes_left = MAX_BYTES;
    (0..zip.len().min(MAX_ENTRIES)).any(|index| {
        let path = zip.by_index_raw(index).ok().filter(|entry| !entry.is_dir()).and_then(|entry| entry.enclosed_name());
        let Some(path) = path else { return false };
        // An encrypted entry still has a name.
        let bytes = zip.by_index(index).map(|entry| start(entry, ENTRY_BYTES.min(bytes_left))).unwrap_or_default();
        bytes_left -= bytes.len() as u64;
        judge(&crate::platform::slashed(&path), &bytes, test)
    })
}

fn in_tar(file: impl Read, test: Test<'_>) -> bool {
    let mut tar = tar::Archive::new(file.take(MAX_BYTES));
    let Ok(entries) = tar.entries() else { return false };
    let mut files = entries.map_while(Result::ok).take(MAX_ENTRIES).filter(|it| it.header().entry_type().is_file());
    files.any(|entry| {
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        judge(&name, &start(entry, ENTRY_BYTES), test)
    })
}

fn judge(name: &str, bytes: &[u8], test: Test<'_>) -> bool {
    let name = name.trim_start_matches("./");
    // macOS adds such a file of attributes for each file that it packs.
    let is_attributes = name.starts_with("._") || name.contains("/._");
    !is_attributes && test(name, &|limit| Some(start(bytes, limit)))
}

/// What can be read of a damaged file.
fn start(reader: impl Read, limit: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    _ = reader.take(limit).read_to_end(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn archives(entry: &str, text: &str) -> [(&'static str, Vec<u8>); 3] {
        let (mut zip, mut tar) = (zip::ZipWriter::new(Cursor::new(Vec::new())), tar::Builder::new(Vec::new()));
        for (name, text) in [("logo.txt", "logo"), (entry, text)] {
            zip.start_file(name, zip::write::SimpleFileOptions::default()).unwrap();
            zip.write_all(text.as_bytes()).unwrap();
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            tar.append_data(&mut header, name, text.as_bytes()).unwrap();
        }
        let tar = tar.into_inner().unwrap();
        [("a.ZIP", zip.finish().unwrap().into_inner()), ("a.tar.gz", gzip(&tar)), ("a.tar.old", tar)]
    }

    #[test]
    fn an_archive_is_judged_by_its_files() {
        for (entry, text, is_secret, is_private) in [
            (".env", "", true, true),
            ("home/.ssh/config", "", true, true),
            ("www/env.txt", "DB_PASSWORD=word", true, true),
            ("shop.sql", "", false, true),
            ("tool-1.0/sql/schema.sql", "", false, false),
            ("tool-1.0/.env.example", "DB_PASSWORD=word", false, false),
            ("package/test/server.key", "0123", false, false),
            ("__MACOSX/._key.png", "", false, false),
        ] {
            for (name, bytes) in archives(entry, text) {
                let open = || Some(Cursor::new(&bytes));
                let found = (holds_secret(name, open), holds_private(name, open));
                assert_eq!(found, (is_secret, is_private), "{entry} in {name}");
                assert!(!holds_secret(name, || Some(Cursor::new(&bytes[..20]))), "a damaged {name}");
            }
        }
        assert!(holds_secret("nightly.gz", || Some(Cursor::new(gzip(b"whisp-backup\x08\0\0\0")))));
    }
}
