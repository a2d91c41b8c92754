//! Takes the large files out of a build's code, so that the node stores each of them once.
//!
//! The result then begins with a line that lists them, and the contents of those that the build has written.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use protocol::ByteSize;
use serde::{Deserialize, Serialize};
use whisp_plan::large_code::{BULK_FILE, Place, divide};

use crate::{
    Work,
    archive::Limits,
    exceeds_max_output,
    files::{self, Entry, EntryKind},
    output::{ZipContents, cannot_pack, text},
    split::is_served_by,
};

/// Up to this size, the small files of a source that came in one zip stay in one zip.
const MAX_UNDIVIDED_BYTES: u64 = 256 << 20;
const MAX_LIST_BYTES: usize = 4 << 20;

/// What the node has mounted into a job's project.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct LargeFileWork {
    /// The source's large files.
    pub mounted: Vec<PathBuf>,
    /// Those of them and of their directories that the mounted installation lacks.
    pub not_installed: HashSet<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct OutputFile {
    pub path: String,
    pub executable: bool,
    /// Of the content that follows the list. `None` if the content is that of the source's file.
    pub size: Option<u64>,
}

impl OutputFile {
    /// The list at the start of a build's result, and its length.
    pub fn list_in(result: &[u8]) -> Option<(Vec<Self>, usize)> {
        let end = memchr::memchr(b'\n', &result[..result.len().min(MAX_LIST_BYTES)])?;
        Some((serde_json::from_slice(&result[..end]).ok()?, end + 1))
    }

    fn of(entry: &Entry, size: Option<u64>) -> io::Result<Self> {
        Ok(Self { path: text(&entry.path)?.to_owned(), executable: entry.kind == EntryKind::Executable, size })
    }
}

impl Work {
    pub(crate) fn mounted(&self) -> &[PathBuf] {
        self.large_files.as_ref().map_or(&[], |large| &large.mounted)
    }

    pub(crate) fn is_installed(&self, entry: &Entry) -> bool {
        self.large_files.as_ref().is_none_or(|large| !large.not_installed.contains(&entry.path))
    }
}

pub(crate) struct LargeOutput<'a> {
    root: &'a Path,
    work: &'a Work,
    /// The mounted files that are not known to have changed.
    unmodified: Vec<Entry>,
}

impl<'a> LargeOutput<'a> {
    /// Call it before the first step.
    pub fn watch(root: &'a Path, work: &'a Work) -> io::Result<Self> {
        let wanted: HashSet<&Path> = work.mounted().iter().flat_map(|path| path.ancestors()).collect();
        let mut unmodified = files::walk_where(root, |path| wanted.contains(path))?;
        let is_served = is_served_by(work.plan.app.as_ref());
        unmodified.retain(|entry| !entry.is_directory() && !is_served(entry));
        Ok(Self { root, work, unmodified })
    }

    /// Returns the `built` entries without the mounted files that the steps have left alone.
    pub fn take_unmodified(&mut self, built: Vec<Entry>) -> Vec<Entry> {
        let is_unmodified = |entry: &Entry| self.unmodified.iter().any(|before| entry.is_unmodified_since(before));
        let (unmodified, others) = built.into_iter().partition(is_unmodified);
        self.unmodified = unmodified;
        others
    }

    /// Writes the large files of `code`, and returns the entries that remain for its zip.
    pub fn write(self, code: Vec<Entry>, result: &mut File, max_output: ByteSize) -> io::Result<Vec<Entry>> {
        if self.work.large_files.is_none() {
            return Ok(code);
        }
        let all = [&code[..], &self.unmodified].concat();
        ZipContents { root: self.root, entries: &all, source: None }.check(Limits::of_job())?;
        let Parts { code, alone, bulk } = self.parts(code)?;

        let mut list = self.unmodified.iter().map(|it| OutputFile::of(it, None)).collect::<io::Result<Vec<_>>>()?;
        let mut contents = Vec::new();
        for entry in &alone {
            let file = File::open(self.root.join(&entry.path)).map_err(|error| cannot_pack(entry, &error))?;
            list.push(OutputFile::of(entry, Some(entry.size))?);
            contents.push(file.take(entry.size));
        }
        if !bulk.is_empty() {
            let zip = ZipContents { root: self.root, entries: &bulk, source: None }.to_temporary_file(max_output)?;
            let size = zip.metadata()?.len();
            list.push(OutputFile { path: BULK_FILE.to_owned(), executable: false, size: Some(size) });
            contents.push(zip.take(size));
        }
        if list.iter().filter_map(|file| file.size).sum::<u64>() > max_output.bytes() {
            return Err(io::Error::other(exceeds_max_output(max_output)));
        }

        result.write_all((serde_json::to_string(&list)? + "\n").as_bytes())?;
        for mut content in contents {
            io::copy(&mut content, result)?;
        }
        Ok(code)
    }

    fn parts(&self, entries: Vec<Entry>) -> io::Result<Parts> {
        let is_served = is_served_by(self.work.plan.app.as_ref());
        // An action's compiled program changes with every edit, and is smaller zipped.
        let is_compiled = |entry: &Entry| entry.path.ends_with("exec");
        let (code, movable): (Vec<_>, Vec<_>) = entries.into_iter().partition(|it| is_served(it) || is_compiled(it));
        let sizes = movable.iter().map(|it| Ok((text(&it.path)?, it.size))).collect::<io::Result<Vec<_>>>()?;
        let places = divide(&sizes);

        let mut parts = Parts { code, alone: Vec::new(), bulk: Vec::new() };
        for (entry, place) in movable.into_iter().zip(places) {
            match place {
                Place::Code => parts.code.push(entry),
                Place::Alone => parts.alone.push(entry),
                Place::Bulk => parts.bulk.push(entry),
            }
        }
        if self.work.mounted().is_empty() && parts.bulk.iter().map(|it| it.size).sum::<u64>() <= MAX_UNDIVIDED_BYTES {
            parts.code.append(&mut parts.bulk);
        }
        parts.code.sort_by(|left, right| left.path.cmp(&right.path));
        Ok(parts)
    }
}

/// Entries by their [`Place`].
struct Parts {
    code: Vec<Entry>,
    alone: Vec<Entry>,
    bulk: Vec<Entry>,
}
