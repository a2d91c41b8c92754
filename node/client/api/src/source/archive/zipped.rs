//! Reads a zip or jar that exceeds one request as if it were a folder.

use std::{
    fmt::Display,
    fs::File,
    io::{BufReader, Read, Seek, Write},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use icu_normalizer::ComposingNormalizerBorrowed;
use whisp_plan::{large_code::copy_entry, paths};
use zip::{ZipArchive, ZipWriter};

use super::{Archive, Entry, large::locked};
use crate::{Error, output};

/// An entry of any type.
#[derive(Debug, Clone)]
pub(super) struct ZippedFile {
    source: Arc<SourceZip>,
    index: usize,
    pub size: u64,
    pub is_executable: bool,
}

#[derive(Debug)]
struct SourceZip {
    path: PathBuf,
    zip: Mutex<ZipArchive<BufReader<File>>>,
}

impl Archive {
    /// The entries of the zip at `path`, under the names that a node would unpack them to.
    pub(in crate::source) fn of_zip(path: &Path) -> Result<Self, Error> {
        let file = File::open(path).map_err(|error| Error::unreadable(path, &error))?;
        let zip = ZipArchive::new(BufReader::new(file)).map_err(|error| invalid(path, &error))?;
        let source = Arc::new(SourceZip { path: path.to_owned(), zip: Mutex::new(zip) });
        let mut zip = locked(&source.zip);
        let is_from_finder = zip.file_names_raw().any(|name| name.starts_with(b"__MACOSX/"));

        let mut archive = Self::default();
        for index in 0..zip.len() {
            // This refuses encryption and unknown compression methods.
            let entry = zip.by_index(index).map_err(|error| invalid(path, &error))?;
            let mut written = entry.name().map_err(|error| invalid(path, &error))?.replace('\\', "/");
            if is_from_finder {
                written = ComposingNormalizerBorrowed::new_nfc().normalize(&written).into_owned();
            }
            let Some(name) = paths::resolve(".", written.trim_start_matches('/')) else {
                return Err(invalid(path, &format!("the entry `{written}` is outside of the action's folder")));
            };
            let is_executable = entry.unix_mode().is_some_and(|mode| mode & 0o111 != 0);
            let file = ZippedFile { source: Arc::clone(&source), index, size: entry.size(), is_executable };
            if name != "." {
                archive.insert(name, Entry::Zipped(file))?;
            }
        }
        Ok(archive)
    }
}

impl ZippedFile {
    pub fn read<T>(&self, reader: impl FnOnce(&mut dyn Read) -> Result<T, Error>) -> Result<T, Error> {
        let mut zip = locked(&self.source.zip);
        let mut entry = zip.by_index(self.index).map_err(|error| self.unreadable(&error))?;
        reader(&mut entry)
    }

    pub fn copy_to(&self, zip: &mut ZipWriter<impl Write + Seek>, name: &str) -> Result<(), Error> {
        copy_entry(&mut *locked(&self.source.zip), self.index, name, zip).map_err(super::zip_failed)
    }

    pub fn unreadable(&self, cause: &dyn Display) -> Error {
        invalid(&self.source.path, cause)
    }
}

fn invalid(path: &Path, cause: &dyn Display) -> Error {
    Error::Usage(format!("File '{}' cannot be read as a zip: {}", path.display(), output::clean(&cause.to_string())))
}
