//! Finds the namespaces that a conductor names. Only its code knows which actions it calls, so this searches the text.

use std::{
    collections::BTreeSet,
    io::{Cursor, Read},
    sync::LazyLock,
};

use regex::bytes::Regex;
use zip::ZipArchive;

/// How much of an archive is searched.
const MAX_UNPACKED_BYTES: u64 = 64 << 20;

static FIRST_SEGMENT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?-u)["'`]/?([\w@ .&-]+)/"#).expect("the pattern is valid"));

/// Those of `namespaces` with which a quoted path in `texts` begins, as in `'/team/tools/step'`. A text may be a zip
/// archive, whose `node_modules` are not searched.
pub fn named_namespaces<'a>(namespaces: &[String], texts: impl IntoIterator<Item = &'a [u8]>) -> Vec<String> {
    let mut named = BTreeSet::new();
    let mut search = |text: &[u8]| {
        for found in FIRST_SEGMENT.captures_iter(text) {
            named.extend(namespaces.iter().find(|namespace| *namespace.as_bytes() == found[1]));
        }
    };
    for text in texts {
        let Ok(mut archive) = ZipArchive::new(Cursor::new(text)) else {
            search(text);
            continue;
        };
        let mut left = MAX_UNPACKED_BYTES;
        for index in 0..archive.len() {
            let Ok(file) = archive.by_index(index) else { continue };
            if !file.name().is_ok_and(|name| name.split('/').any(|segment| segment == "node_modules")) {
                let mut content = Vec::new();
                // What precedes the damage in a file is searched too.
                drop(file.take(left).read_to_end(&mut content));
                left -= content.len() as u64;
                search(&content);
            }
        }
    }
    named.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use zip::{ZipWriter, write::SimpleFileOptions};

    use super::*;

    fn named(text: &[u8]) -> Vec<String> {
        named_namespaces(&["team".to_owned(), "other".to_owned()], [text])
    }

    #[test]
    fn only_the_first_segment_of_a_quoted_path_counts() {
        for text in ["'/team/p/e'", "\"team/p/e\"", "`/team/${name}`"] {
            assert_eq!(named(text.as_bytes()), ["team"], "{text}");
        }
        assert!(named(b"'/teams/p/e' + '/_/team/e' + 'team' // see /team/p/e").is_empty());
    }

    #[test]
    fn an_archive_is_searched_without_its_dependencies() {
        let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
        for (name, text) in [("lib/flow.js", "'/team/p/e'"), ("node_modules/a/index.js", "'other/p/e'")] {
            zip.start_file(name, SimpleFileOptions::default()).unwrap();
            zip.write_all(text.as_bytes()).unwrap();
        }
        assert_eq!(named(&zip.finish().unwrap().into_inner()), ["team"]);
    }
}
