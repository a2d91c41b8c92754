//! The channel's package records.
//!
//! conda-forge's `repodata.json` has hundreds of megabytes. [`fetch`] skims it once and keeps the records that a
//! toolchain can depend on. A record stays unparsed until a solve needs it.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap, HashSet},
    fmt,
    fs::File,
    io::{self, BufWriter, Write},
    os::fd::AsRawFd,
    path::Path,
};

use protocol::toolchain::{matches_package, worker::SUBDIR};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{about, budget::DiskBudget, channel::Channel};

/// Of both `repodata.json` files together.
const MAX_BYTES: u64 = 2 << 30;

/// Records by package name.
#[derive(Default)]
pub(crate) struct Index<'a>(HashMap<String, Vec<IndexEntry<'a>>>);

#[derive(Serialize, Deserialize)]
pub(crate) struct IndexEntry<'a> {
    pub subdir: &'a str,
    /// `NAME-VERSION-BUILD.EXTENSION`
    #[serde(borrow)]
    pub file: Cow<'a, str>,
    #[serde(borrow)]
    pub record: &'a RawValue,
}

/// Writes the records of `packages` and of their dependencies to `into`, for [`Index::open`].
pub(crate) fn fetch(channel: &Channel, packages: &[String], into: &Path, reserve: u64) -> io::Result<()> {
    let directory = into.parent().unwrap_or(into);
    let mut room = MAX_BYTES;
    let mut index = Index::default();
    for subdir in [SUBDIR, "noarch"] {
        let saved = channel.index(subdir, |body| {
            let mut file = tempfile::tempfile_in(directory)?;
            DiskBudget::new(directory, room, reserve)?.copy(body, &mut file)?;
            map_until_exit(file)
        });
        let added = saved.and_then(|json| index.add_repodata(subdir, json).map(|()| json.len() as u64));
        room -= added.map_err(about(format!("cannot read the channel's index of {subdir}")))?;
    }
    let is_listed = |name: &&String| packages.iter().any(|pattern| matches_package(pattern, name));
    let names: Vec<String> = index.0.keys().filter(is_listed).cloned().collect();
    let mut extract = BufWriter::new(File::create(into)?);
    serde_json::to_writer(&mut extract, &index.closure(&names, &|_| true))?;
    extract.flush()
}

/// Maps a file, so that the kernel can reclaim its pages on a small host.
fn map_until_exit(file: File) -> io::Result<&'static [u8]> {
    let length = file.metadata()?.len() as usize;
    if length == 0 {
        return Ok(&[]);
    }
    // SAFETY: the mapping is never removed, and the file never changes. The node replaces an index by renaming.
    unsafe {
        let start = libc::mmap(std::ptr::null_mut(), length, libc::PROT_READ, libc::MAP_PRIVATE, file.as_raw_fd(), 0);
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(std::slice::from_raw_parts(start.cast(), length))
    }
}

impl<'a> Index<'a> {
    pub fn open(path: &Path) -> io::Result<Self> {
        let text = std::str::from_utf8(map_until_exit(File::open(path)?)?).map_err(io::Error::other)?;
        let mut index = Self::default();
        for entry in serde_json::from_str::<Vec<IndexEntry<'a>>>(text)? {
            index.add(entry);
        }
        Ok(index)
    }

    pub fn add_repodata(&mut self, subdir: &'a str, json: &'a [u8]) -> io::Result<()> {
        let text = std::str::from_utf8(json).map_err(io::Error::other)?;
        let Repodata { packages, conda_packages } = serde_json::from_str(text)?;
        for (FileName(file), record) in packages.into_iter().chain(conda_packages) {
            self.add(IndexEntry { subdir, file, record });
        }
        Ok(())
    }

    fn add(&mut self, entry: IndexEntry<'a>) {
        self.0.entry(entry.name().to_owned()).or_default().push(entry);
    }

    pub fn versions(&self, package: &str) -> BTreeSet<&str> {
        self.0.get(package).into_iter().flatten().map(IndexEntry::version).collect()
    }

    /// The wanted records of `packages`, and of every package that those can depend on.
    pub fn closure(&self, packages: &[String], is_wanted: &dyn Fn(&IndexEntry<'_>) -> bool) -> Vec<&IndexEntry<'a>> {
        let mut seen: HashSet<String> = packages.iter().cloned().collect();
        let mut pending = packages.to_vec();
        let mut entries = Vec::new();
        while let Some(name) = pending.pop() {
            for entry in self.0.get(&name).into_iter().flatten().filter(|entry| is_wanted(entry)) {
                pending.extend(entry.dependencies().into_iter().filter(|name| seen.insert(name.clone())));
                entries.push(entry);
            }
        }
        entries
    }
}

impl IndexEntry<'_> {
    pub fn name(&self) -> &str {
        self.file.rsplitn(3, '-').nth(2).unwrap_or_default()
    }

    pub fn version(&self) -> &str {
        self.file.rsplit('-').nth(1).unwrap_or_default()
    }

    fn dependencies(&self) -> Vec<String> {
        #[derive(Default, Deserialize)]
        struct Record {
            depends: Vec<String>,
        }
        let record: Record = serde_json::from_str(self.record.get()).unwrap_or_default();
        record.depends.iter().map(|spec| name_in_spec(spec).to_owned()).collect()
    }
}

/// The package that a dependency such as `libgcc >=14` names.
pub(crate) fn name_in_spec(spec: &str) -> &str {
    let end = spec.bytes().position(|byte| matches!(byte, b' ' | b'<' | b'>' | b'=' | b'!' | b'~' | b'[' | b';'));
    &spec[..end.unwrap_or(spec.len())]
}

#[derive(Deserialize)]
struct Repodata<'a> {
    #[serde(borrow, default, deserialize_with = "records")]
    packages: Records<'a>,
    #[serde(borrow, default, deserialize_with = "records", rename = "packages.conda")]
    conda_packages: Records<'a>,
}

type Records<'a> = Vec<(FileName<'a>, &'a RawValue)>;

#[derive(Deserialize)]
struct FileName<'a>(#[serde(borrow)] Cow<'a, str>);

/// Reads an object as a list, which avoids hashing a million keys.
fn records<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Records<'de>, D::Error> {
    struct RecordsVisitor;

    impl<'de> Visitor<'de> for RecordsVisitor {
        type Value = Records<'de>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("records by file name")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }
    deserializer.deserialize_map(RecordsVisitor)
}
