//! Whatever an archive holds, unpacking changes nothing outside its folder, stays within the limits, and creates only
//! files, directories and links. Symbolic links may point anywhere.

#![no_main]

use std::{
    collections::HashSet,
    fs,
    io::{Cursor, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use libfuzzer_sys::{
    arbitrary::{self, Arbitrary},
    fuzz_target,
};
use whisp_containers::runtime::archive::{Format, Limits, unpack};
use zip::{CompressionMethod, write::SimpleFileOptions};

/// Small, so that short inputs exceed them.
const LIMITS: Limits = Limits { bytes: 4 << 10, entries: 12, depth: 6 };

const NEIGHBOUR: &str = "neighbour";

#[derive(Debug, Arbitrary)]
enum Input<'a> {
    /// Bytes as they are.
    Raw(bool, &'a [u8]),
    /// A zip or tar.gz that is whole, of hostile entries.
    Zip(Vec<Entry<'a>>),
    Tar(Vec<Entry<'a>>),
    /// The same with a byte changed: place, new value.
    Damaged(bool, Vec<Entry<'a>>, u16, u8),
}

#[derive(Debug, Arbitrary)]
struct Entry<'a> {
    name: Vec<Part>,
    kind: Kind,
    mode: u16,
    target: Vec<Part>,
    content: &'a [u8],
    /// Kilobytes of zeros behind the content: a bomb.
    zeros: u8,
}

#[derive(Debug, Arbitrary)]
enum Part {
    Up,
    Here,
    Root,
    A,
    B,
    Long,
    /// The file beside the folder.
    Neighbour,
    Raw([u8; 2]),
}

#[derive(Debug, Arbitrary)]
enum Kind {
    File,
    Folder,
    Link,
    HardLink,
    Device,
    Pipe,
    Other(u8),
}

fuzz_target!(|input: Input| {
    let (format, bytes) = match input {
        Input::Raw(true, bytes) => (Format::Zip, bytes.to_vec()),
        Input::Raw(false, bytes) => (Format::TarGz, gzip(bytes)),
        Input::Zip(entries) => (Format::Zip, zip(&entries)),
        Input::Tar(entries) => (Format::TarGz, gzip(&tar(&entries))),
        Input::Damaged(true, entries, place, value) => (Format::Zip, damaged(zip(&entries), place, value)),
        Input::Damaged(false, entries, place, value) => (Format::TarGz, gzip(&damaged(tar(&entries), place, value))),
    };
    let outer = tempfile::tempdir().expect("a folder");
    let folder = outer.path().join("in");
    fs::create_dir(&folder).expect("a folder");
    let neighbour = outer.path().join(NEIGHBOUR);
    fs::write(&neighbour, "kept").expect("a file");
    let state = || {
        let file = fs::symlink_metadata(&neighbour).expect("the file");
        (file.ino(), file.nlink(), file.mode(), file.mtime(), fs::read(&neighbour).expect("the file"))
    };
    let before = state();
    // The same must hold whether or not the archive is rejected.
    let _ = unpack(format, Cursor::new(bytes), &folder, LIMITS);
    assert_eq!(state(), before);
    let beside: Vec<_> = fs::read_dir(outer.path()).expect("a folder").flatten().collect();
    assert_eq!(beside.len(), 2, "{beside:?}");
    let mut usage = Usage::default();
    usage.add(&folder, 1);
    assert!(usage.bytes <= LIMITS.bytes && usage.entries <= LIMITS.entries, "{usage:?}");
});

#[derive(Debug, Default)]
struct Usage {
    bytes: u64,
    entries: u64,
    /// Hard links share their bytes.
    inodes: HashSet<u64>,
}

impl Usage {
    /// Adds what is below `folder`, whose entries are at `depth`, without following links.
    fn add(&mut self, folder: &Path, depth: usize) {
        for entry in fs::read_dir(folder).expect("a folder").flatten() {
            let metadata = entry.metadata().expect("an entry");
            assert!(depth <= LIMITS.depth && metadata.mode() & 0o7000 == 0, "{entry:?}");
            self.entries += 1;
            if metadata.is_dir() {
                self.add(&entry.path(), depth + 1);
            } else if self.inodes.insert(metadata.ino()) {
                assert!(metadata.is_file() || metadata.is_symlink(), "{entry:?}");
                self.bytes += metadata.len();
            }
        }
    }
}

fn path(parts: &[Part]) -> Vec<u8> {
    let mut path = Vec::new();
    for (index, part) in parts.iter().take(20).enumerate() {
        if index > 0 {
            path.push(b'/');
        }
        match part {
            Part::Up => path.extend(b".."),
            Part::Here => path.push(b'.'),
            Part::Root => path.push(b'/'),
            Part::A => path.push(b'a'),
            Part::B => path.push(b'b'),
            Part::Long => path.extend([b'x'; 300]),
            Part::Neighbour => path.extend(NEIGHBOUR.as_bytes()),
            Part::Raw(bytes) => path.extend(bytes),
        }
    }
    path
}

fn content(entry: &Entry<'_>) -> Vec<u8> {
    let mut content = entry.content.to_vec();
    content.resize(content.len() + (usize::from(entry.zeros % 16) << 10), 0);
    content
}

fn zip(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for entry in entries.iter().take(16) {
        let name = String::from_utf8_lossy(&path(&entry.name)).into_owned();
        let options = SimpleFileOptions::default()
            .unix_permissions(u32::from(entry.mode))
            .compression_method(CompressionMethod::Deflated);
        // What the writer refuses, such as a name that is there already, is left out.
        match entry.kind {
            Kind::Folder => drop(writer.add_directory(name, options)),
            Kind::Link => {
                let target = String::from_utf8_lossy(&path(&entry.target)).into_owned();
                drop(writer.add_symlink(name, target, options));
            }
            _ => {
                if writer.start_file(name, options).is_ok() {
                    writer.write_all(&content(entry)).expect("in-memory write succeeds");
                }
            }
        }
    }
    let mut bytes = writer.finish().expect("in-memory write succeeds").into_inner();
    // The writer makes no devices: the file type in the central directory is set afterwards.
    for (index, entry) in entries.iter().take(16).enumerate() {
        let kind = match entry.kind {
            Kind::Device => 0o020_000_u16,
            Kind::Pipe => 0o010_000,
            Kind::Other(kind) => u16::from(kind) << 8,
            _ => continue,
        };
        let record = bytes.windows(4).enumerate().filter(|(_, window)| *window == b"PK\x01\x02").nth(index);
        if let Some((at, _)) = record
            && let Some(mode) = bytes.get_mut(at + 40..at + 42)
        {
            mode.copy_from_slice(&(kind | entry.mode & 0o777).to_le_bytes());
        }
    }
    bytes
}

fn tar(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in entries.iter().take(16) {
        let mut header = tar::Header::new_gnu();
        let set = |field: &mut [u8], bytes: &[u8]| {
            let length = bytes.len().min(field.len());
            field[..length].copy_from_slice(&bytes[..length]);
        };
        set(&mut header.as_old_mut().name, &path(&entry.name));
        set(&mut header.as_old_mut().linkname, &path(&entry.target));
        let content = content(entry);
        header.set_entry_type(match entry.kind {
            Kind::File => tar::EntryType::Regular,
            Kind::Folder => tar::EntryType::Directory,
            Kind::Link => tar::EntryType::Symlink,
            Kind::HardLink => tar::EntryType::Link,
            Kind::Device => tar::EntryType::Char,
            Kind::Pipe => tar::EntryType::Fifo,
            Kind::Other(byte) => tar::EntryType::new(byte),
        });
        header.set_mode(u32::from(entry.mode));
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content.as_slice()).expect("in-memory write succeeds");
    }
    builder.into_inner().expect("in-memory write succeeds")
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("in-memory write succeeds");
    encoder.finish().expect("in-memory write succeeds")
}

fn damaged(mut bytes: Vec<u8>, place: u16, value: u8) -> Vec<u8> {
    if !bytes.is_empty() {
        let place = usize::from(place) % bytes.len();
        bytes[place] = value;
    }
    bytes
}
