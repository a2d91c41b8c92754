//! Divides code that exceeds one request into a small zip and large files, without holding those in memory.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Cursor, Read, Seek},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use protocol::large_file::{CHUNK_SIZE, CodeFile, CodeFiles, LargeFile, MAX_CHUNKS};
use whisp_plan::large_code::{BULK_FILE, FileList, LIST_ENTRY, Place, divide};
use zip::ZipWriter;

use super::{
    Entry, SourceFile, ZippedFile, excluding, is_program, native, temporary_file, too_large, write_entries, zip_failed,
};
use crate::{Error, platform, progress::Progress};

const MAX_BYTES: u64 = MAX_CHUNKS as u64 * CHUNK_SIZE as u64;

/// The large files that this process has read, by [`LargeFile::id`]. Callers pass code on as the text of `exec.code`, so
/// an upload finds the files here.
static ORIGINS: Mutex<BTreeMap<[u8; 32], Arc<Origin>>> = Mutex::new(BTreeMap::new());
/// Keeps `whisp dev` from hashing an unchanged model after every edit.
static HASHED: Mutex<BTreeMap<(PathBuf, u64, SystemTime), LargeFile>> = Mutex::new(BTreeMap::new());

enum Origin {
    File(PathBuf),
    Zipped(ZippedFile),
    /// Zipped again for an upload, so that no temporary file outlives its use.
    Bulk(Vec<(String, Entry)>),
}

type ChunkVisitor<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), Error>;

/// Reads the local file that had `content` again. `None` if this process has loaded none.
pub(crate) fn read_chunks(content: &LargeFile, visit: ChunkVisitor<'_>) -> Option<Result<(), Error>> {
    let origin = locked(&ORIGINS).get(&content.id()).cloned()?;
    Some(origin.read_chunks(visit))
}

/// The zip that lists the large files among `entries`, and has the others.
pub(super) fn divided(entries: &BTreeMap<String, Entry>) -> Result<Vec<u8>, Error> {
    if let Some(name) = [LIST_ENTRY, BULK_FILE].into_iter().find(|name| entries.contains_key(*name)) {
        return Err(excluding(name, "is a reserved name"));
    }
    let sizes = entries.iter().map(|(name, entry)| Ok((name.as_str(), entry.size()?)));
    let sizes = sizes.collect::<Result<Vec<_>, Error>>()?;
    if sizes.iter().fold(0, |sum, (_, size)| size.saturating_add(sum)) > MAX_BYTES {
        return Err(too_large(&format!("{} GB, the maximum of containers.max_code_size", MAX_BYTES >> 30)));
    }

    let (mut list, mut small, mut bulk) = (FileList::default(), Vec::new(), Vec::new());
    for ((name, entry), place) in entries.iter().zip(divide(&sizes)) {
        match (place, entry) {
            (Place::Alone, Entry::File(file)) => list_file(&mut list, name, file)?,
            (Place::Alone, Entry::Zipped(file)) => list_zipped(&mut list, name, file)?,
            (Place::Code, _) => small.push((name, entry)),
            _ => bulk.push((name.clone(), entry.clone())),
        }
    }
    if !bulk.is_empty() {
        let origin = Origin::Bulk(bulk);
        let content = origin.hash("the small files", None)?;
        origin.register(&content);
        list.files.push(CodeFile { path: BULK_FILE.to_owned(), executable: false, content });
    }
    CodeFiles { files: list.files.clone() }.check().map_err(Error::Usage)?;

    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    list.write(&mut zip).map_err(zip_failed)?;
    write_entries(&mut zip, small, &|_| true)?;
    Ok(zip.finish().map_err(zip_failed)?.into_inner())
}

fn list_file(list: &mut FileList, name: &str, source: &SourceFile) -> Result<(), Error> {
    let unreadable = |error: io::Error| Error::unreadable(&source.path, &error);
    let mut file = File::open(&source.path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    let head = native::head(&mut file).map_err(unreadable)?;

    let origin = Origin::File(source.path.clone());
    let stamp = (source.path.clone(), metadata.len(), metadata.modified().map_err(unreadable)?);
    let known = locked(&HASHED).get(&stamp).cloned();
    let content = known.map_or_else(|| origin.hash(name, Some(metadata.len())), Ok)?;
    locked(&HASHED).insert(stamp, content.clone());
    origin.register(&content);
    add(list, name, content, head, source.is_executable_in_git || platform::has_executable_bit(&metadata));
    Ok(())
}

fn list_zipped(list: &mut FileList, name: &str, file: &ZippedFile) -> Result<(), Error> {
    let head = file.read(|content| native::head(content).map_err(|error| file.unreadable(&error)))?;
    let origin = Origin::Zipped(file.clone());
    let content = origin.hash(name, Some(file.size))?;
    origin.register(&content);
    add(list, name, content, head, file.is_executable);
    Ok(())
}

fn add(list: &mut FileList, name: &str, content: LargeFile, head: Vec<u8>, has_executable_bit: bool) {
    let executable = has_executable_bit || is_program(name, &head);
    list.files.push(CodeFile { path: name.to_owned(), executable, content });
    list.heads.insert(name.to_owned(), head);
}

impl Origin {
    fn register(self, content: &LargeFile) {
        locked(&ORIGINS).insert(content.id(), Arc::new(self));
    }

    fn hash(&self, name: &str, size: Option<u64>) -> Result<LargeFile, Error> {
        let progress = Progress::bytes(&format!("reading {name}"), size, true);
        let mut content = LargeFile::default();
        self.read_chunks(&mut |chunk| {
            content.push(chunk);
            progress.set_position(content.size);
            Ok(())
        })?;
        Ok(content)
    }

    fn read_chunks(&self, visit: ChunkVisitor<'_>) -> Result<(), Error> {
        match self {
            Self::File(path) => {
                let unreadable = |error: io::Error| Error::unreadable(path, &error);
                visit_chunks(&mut File::open(path).map_err(unreadable)?, unreadable, visit)
            }
            Self::Zipped(file) => file.read(|content| visit_chunks(content, |error| file.unreadable(&error), visit)),
            Self::Bulk(entries) => {
                let mut zip = ZipWriter::new(temporary_file()?);
                write_entries(&mut zip, entries.iter().map(|(name, entry)| (name, entry)), &|_| true)?;
                let mut file = zip.finish().map_err(zip_failed)?;
                file.rewind().map_err(zip_failed)?;
                visit_chunks(&mut file, zip_failed, visit)
            }
        }
    }
}

fn visit_chunks(
    content: &mut dyn Read,
    failed: impl Fn(io::Error) -> Error,
    visit: ChunkVisitor<'_>,
) -> Result<(), Error> {
    let mut chunk = Vec::with_capacity(CHUNK_SIZE);
    while Read::take(&mut *content, CHUNK_SIZE as u64).read_to_end(&mut chunk).map_err(&failed)? > 0 {
        visit(&chunk)?;
        chunk.clear();
    }
    Ok(())
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
