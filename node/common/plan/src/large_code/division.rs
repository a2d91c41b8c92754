//! Decides which files leave the zip of the code, so that an edit changes as little stored data as possible.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::paths::file_name;

/// A file of this size is stored on its own.
pub const LARGE_FILE_BYTES: u64 = 8 << 20;
/// Further ones count as small. A version has room for those of its source and of its build.
const MAX_LARGE_FILES: usize = 400;
/// What may stay in the zip besides the anchors.
const MAX_REMAINING_BYTES: u64 = 4 << 20;
const MAX_ANCHOR_BYTES: u64 = 2 << 20;
/// A zip's headers for an entry, without its name.
const ENTRY_BYTES: u64 = 80;
/// More files of one type at the top of a project are data.
const MAX_SOURCES_AT_TOP: usize = 100;
const MANIFESTS: [&str; 6] = ["package.json", "requirements.txt", "METADATA", "MANIFEST.MF", "_headers", "_redirects"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Code,
    /// A large file.
    Alone,
    /// In [`super::BULK_FILE`].
    Bulk,
}

/// The place of each of `entries`, which are paths with sizes.
///
/// Small files move in groups of one top directory and one extension, the heaviest first. That takes data and packages,
/// and leaves the sources beside them.
pub fn divide(entries: &[(&str, u64)]) -> Vec<Place> {
    let mut places = vec![Place::Code; entries.len()];
    let mut large: Vec<usize> = (0..entries.len()).filter(|index| entries[*index].1 >= LARGE_FILE_BYTES).collect();
    large.sort_by_key(|index| Reverse(entries[*index].1));
    for index in large.into_iter().take(MAX_LARGE_FILES) {
        places[index] = Place::Alone;
    }

    let mut groups = BTreeMap::<_, Vec<usize>>::new();
    for (index, (path, _)) in entries.iter().enumerate().filter(|(index, _)| places[*index] == Place::Code) {
        groups.entry(group_of(path)).or_default().push(index);
    }
    let weight = |index: &usize| entries[*index].1 + ENTRY_BYTES + 2 * entries[*index].0.len() as u64;
    let mut groups: Vec<(u64, Vec<usize>)> = groups.into_values().map(|it| (it.iter().map(weight).sum(), it)).collect();
    groups.sort_by_key(|(bytes, _)| Reverse(*bytes));

    let mut remaining: u64 = groups.iter().map(|(bytes, _)| bytes).sum();
    let mut anchors = Vec::new();
    for (bytes, group) in &groups {
        if remaining <= MAX_REMAINING_BYTES {
            break;
        }
        remaining -= bytes;
        for index in group {
            places[*index] = Place::Bulk;
        }
        anchors.extend(group.iter().copied().filter(|index| is_anchor(entries[*index].0, group.len())));
    }

    anchors.sort_by_key(|index| (entries[*index].0.matches('/').count(), weight(index)));
    let mut room = MAX_ANCHOR_BYTES;
    for index in anchors {
        if weight(&index) <= room / 2 {
            room -= weight(&index);
            places[index] = Place::Code;
        }
    }
    places
}

fn group_of(path: &str) -> (&str, &str) {
    let top = path.split_once('/').map_or("", |(top, _)| top);
    (top, file_name(path).rsplit_once('.').map_or("", |(_, extension)| extension))
}

/// Whether a file should stay although its group moves, because a plan or a check may look for it in the zip.
fn is_anchor(path: &str, group_size: usize) -> bool {
    let depth = path.matches('/').count();
    depth == 0 && group_size <= MAX_SOURCES_AT_TOP || depth <= 3 && MANIFESTS.contains(&file_name(path))
}

#[cfg(test)]
mod tests {
    use super::{Place::*, *};

    #[test]
    fn sources_and_manifests_stay_while_the_data_beside_them_moves() {
        let expected = [
            ("index.js", 100, Code),
            ("package.json", 100, Code),
            ("tokenizer.json", 7 << 20, Bulk),
            ("model.onnx", LARGE_FILE_BYTES, Alone),
            ("src/lib.js", 100, Code),
            ("dist/page", 5 << 20, Bulk),
            ("dist/_headers", 100, Code),
            ("src/a.jpg", 5 << 20, Bulk),
            ("src/deep/b.jpg", 1, Bulk),
            ("node_modules/a/table.json", 5 << 20, Bulk),
            ("node_modules/a/package.json", 100, Code),
        ];
        assert_eq!(divide(&expected.map(|(path, size, _)| (path, size))), expected.map(|(.., place)| place));
    }

    #[test]
    fn what_stays_is_bounded_in_any_layout() {
        for (pattern, size) in [("N.txt", 9000), ("N/package.json", 9000), ("a.N", 9000), ("N", LARGE_FILE_BYTES)] {
            let paths: Vec<String> = (0..5000).map(|number| pattern.replace('N', &number.to_string())).collect();
            let places = divide(&paths.iter().map(|path| (path.as_str(), size)).collect::<Vec<_>>());
            let count = |wanted: Place| places.iter().filter(|place| **place == wanted).count();
            assert!(count(Code) as u64 * size <= MAX_REMAINING_BYTES + MAX_ANCHOR_BYTES, "{pattern}");
            assert!(count(Alone) <= MAX_LARGE_FILES);
        }
    }
}
