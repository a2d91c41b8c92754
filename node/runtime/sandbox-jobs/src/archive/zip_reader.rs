//! Decodes zip archives, including the conventions of Windows and macOS tools.
//!
//! Source: PKWARE `APPNOTE.TXT`.

use std::{
    borrow::Cow,
    io::{self, Read, Seek, SeekFrom},
};

use icu_normalizer::ComposingNormalizerBorrowed;
use memchr::memmem;
use rustix::fs::FileType;
use time::{Date, Month};
use zip::{CompressionMethod, ExtraField, System, ZipArchive, read::ZipFile};

use super::{
    destination::{Destination, MAX_PATH, Metadata},
    failure::{Failure, Limit, quote},
};

/// Seconds from 1601, where NTFS times start, to the Unix epoch.
const NTFS_EPOCH_OFFSET: i64 = 11_644_473_600;

pub(super) fn extract(mut input: impl Read + Seek, destination: &mut Destination) -> Result<(), Failure> {
    // The `zip` crate loads the whole index, which could exhaust memory before any entry is counted. The root directory
    // may have an entry that does not count.
    let max_entries = destination.limits().entries;
    if zip64_entry_count(&mut input)
        .map_err(Failure::corrupt)?
        .is_some_and(|count| count.saturating_sub(1) > max_entries)
    {
        return Err(Failure::Exceeds(Limit::Entries(max_entries)));
    }
    let mut archive = ZipArchive::new(input).map_err(Failure::corrupt)?;
    let names = Names::of(&archive);
    for index in 0..archive.len() {
        let listed = archive.by_index_data(index).map_err(Failure::corrupt)?;
        let name = names.decode(&listed.name().map_err(Failure::corrupt)?, listed.system());
        let name = name.as_bytes();
        if listed.is_dir() {
            destination.add_directory(name)?;
            continue;
        }
        check_method(name, listed.encrypted(), listed.compression())?;
        let mut entry = archive.by_index(index).map_err(|error| Failure::corrupt_entry(name, error))?;
        add_entry(&mut entry, name, &names, destination)?;
    }
    Ok(())
}

pub(super) fn check_method(name: &[u8], is_encrypted: bool, method: CompressionMethod) -> Result<(), Failure> {
    if is_encrypted {
        return Err(Failure::entry(name, "is encrypted; create the zip without a password"));
    }
    if !matches!(method, CompressionMethod::Stored | CompressionMethod::Deflated) {
        let method = if method == CompressionMethod::DEFLATE64 { "Deflate64" } else { "an unsupported method" };
        return Err(Failure::entry(name, format!("is compressed with {method}; create the zip with plain Deflate")));
    }
    Ok(())
}

fn add_entry(
    entry: &mut ZipFile<'_, impl Read>,
    name: &[u8],
    names: &Names,
    destination: &mut Destination,
) -> Result<(), Failure> {
    // For entries from Windows, `unix_mode` derives a file type and invents permissions.
    let mode = entry.unix_mode().unwrap_or(0);
    let file_type = if mode & libc::S_IFMT == 0 { FileType::RegularFile } else { FileType::from_raw_mode(mode) };
    match file_type {
        FileType::RegularFile => {
            let mode = (entry.system() != System::Dos).then_some(mode);
            let metadata = Metadata { mode, modified: modified(entry) };
            destination.add_file(name, &metadata, entry)
        }
        FileType::Directory => destination.add_directory(name),
        FileType::Symlink => {
            let mut target = Vec::new();
            let read = entry.take(MAX_PATH as u64 + 1).read_to_end(&mut target);
            read.map_err(|error| Failure::corrupt_entry(name, error))?;
            match std::str::from_utf8(&target) {
                Ok(target) => destination.add_symlink(name, names.compose(target).as_bytes()),
                Err(_) => destination.add_symlink(name, &target),
            }
        }
        _ => Err(Failure::Special(quote(name))),
    }
}

/// How the tool that wrote an archive spells names. The `zip` crate has already decoded them from UTF-8 or CP437.
pub(super) struct Names {
    /// Some name has `/` between its components, so a backslash in an entry from Unix is an ordinary character.
    uses_slashes: bool,
    /// The macOS Finder decomposes accented letters (NFD). macOS finds such a file under either spelling, but Linux
    /// does not, and source code has the composed one.
    from_finder: bool,
}

impl Names {
    pub(super) fn of(archive: &ZipArchive<impl Read + Seek>) -> Self {
        let has_slash = |name: &[u8]| name.split_last().is_some_and(|(_, rest)| rest.contains(&b'/'));
        Self {
            uses_slashes: archive.file_names_raw().any(has_slash),
            from_finder: archive.file_names_raw().any(|name| name.starts_with(b"__MACOSX/")),
        }
    }

    pub(super) fn decode(&self, name: &str, system: System) -> String {
        let name = self.compose(name);
        if self.uses_slashes && system == System::Unix { name.into_owned() } else { name.replace('\\', "/") }
    }

    fn compose<'a>(&self, name: &'a str) -> Cow<'a, str> {
        if self.from_finder { ComposingNormalizerBorrowed::new_nfc().normalize(name) } else { name.into() }
    }
}

/// The modification time in seconds since the epoch. The standard field has no time zone and is read as UTC.
fn modified(entry: &ZipFile<'_, impl Read>) -> Option<i64> {
    let exact = entry.extra_data_fields().find_map(|field| match field {
        ExtraField::ExtendedTimestamp(times) => times.mod_time().map(i64::from),
        ExtraField::Ntfs(times) => Some((times.mtime() / 10_000_000) as i64 - NTFS_EPOCH_OFFSET),
        _ => None,
    });
    exact.or_else(|| {
        let local = entry.last_modified()?;
        let date = Date::from_calendar_date(local.year().into(), Month::try_from(local.month()).ok()?, local.day());
        Some(date.ok()?.with_hms(local.hour(), local.minute(), local.second()).ok()?.assume_utc().unix_timestamp())
    })
}

/// The entry count in the zip64 end record, if the archive ends with one. Other archives have at most 65,535 entries.
fn zip64_entry_count(input: &mut (impl Read + Seek)) -> io::Result<Option<u64>> {
    const RECORD_SIZE: usize = 56;
    const LOCATOR_SIZE: usize = 20;
    const COUNT_OFFSET: usize = 32;
    /// Covers the end records and the longest archive comment.
    const TAIL_SIZE: u64 = 65 << 10;

    let length = input.seek(SeekFrom::End(0))?;
    input.seek(SeekFrom::Start(length.saturating_sub(TAIL_SIZE)))?;
    let mut tail = Vec::new();
    input.take(TAIL_SIZE).read_to_end(&mut tail)?;
    let start = memmem::rfind(&tail, b"PK\x05\x06").and_then(|end| end.checked_sub(RECORD_SIZE + LOCATOR_SIZE));
    let record = start.map(|start| &tail[start..]).filter(|record| record.starts_with(b"PK\x06\x06"));
    Ok(record.and_then(|record| record[COUNT_OFFSET..].first_chunk()).map(|count| u64::from_le_bytes(*count)))
}
