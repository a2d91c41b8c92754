use std::{
    fs,
    io::{Cursor, Write},
    os::unix::fs::{MetadataExt, PermissionsExt},
};

use flate2::{Compression, write::GzEncoder};
use libc::{S_IFLNK, S_IFMT};
use tar::EntryType;
use zip::{System, write::SimpleFileOptions};

use super::*;

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

fn zip(entries: &[(&str, u32, &[u8])]) -> Vec<u8> {
    zip_from(System::Unix, entries)
}

fn zip_from(system: System, entries: &[(&str, u32, &[u8])]) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, mode, content) in entries {
        if name.ends_with('/') {
            writer.add_directory(*name, SimpleFileOptions::default()).unwrap();
        } else if mode & S_IFMT == S_IFLNK {
            let target = std::str::from_utf8(content).unwrap();
            writer.add_symlink(*name, target, SimpleFileOptions::default()).unwrap();
        } else {
            writer.start_file(*name, SimpleFileOptions::default().system(system).unix_permissions(*mode)).unwrap();
            writer.write_all(content).unwrap();
        }
    }
    writer.finish().unwrap().into_inner()
}

fn unzip(bytes: Vec<u8>, to: &Path, limits: Limits) -> Result<(), UnpackError> {
    unpack(Format::of(&bytes).expect("a zip"), Cursor::new(bytes), to, limits)
}

/// Unpacks `bytes` into a new directory.
fn unpacked(bytes: &[u8]) -> tempfile::TempDir {
    let to = folder();
    extract(Format::of(bytes).unwrap(), Cursor::new(bytes), to.path(), Limits::default()).unwrap();
    to
}

/// The message with which `bytes` is rejected as a bad archive.
fn rejection(bytes: &[u8], limits: Limits) -> String {
    let failure = extract(Format::of(bytes).unwrap(), Cursor::new(bytes), folder().path(), limits).unwrap_err();
    assert!(!failure.is_io_error(), "{failure}");
    failure.to_string()
}

/// Replaces every `from` in `bytes` with `to`, which has the same length.
fn patched(mut bytes: Vec<u8>, from: &[u8], to: &[u8]) -> Vec<u8> {
    for start in memchr::memmem::find_iter(&bytes.clone(), from) {
        bytes[start..start + to.len()].copy_from_slice(to);
    }
    bytes
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn targz(entries: &[(&str, EntryType, &str, &[u8])]) -> Vec<u8> {
    gzip(&plain_tar(entries))
}

/// A tar of (name, type, link target, content) whose header fields are not validated.
fn plain_tar(entries: &[(&str, EntryType, &str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, kind, target, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(*kind);
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, *content).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn files_folders_modes_and_inner_links_come_out() {
    let to = folder();
    let archive = zip(&[
        ("package.json", 0o644, b"{}"),
        ("./bin/", 0, b""),
        ("bin/run", 0o4755, b"#!/bin/sh\n"),
        ("lib/a/../b.js", 0o444, b"1"),
        ("node_modules/.bin/x", S_IFLNK, b"../../bin/run"),
    ]);
    unzip(archive, to.path(), Limits::default()).unwrap();
    assert_eq!(fs::read(to.path().join("package.json")).unwrap(), b"{}");
    assert_eq!(fs::read(to.path().join("lib/b.js")).unwrap(), b"1");
    assert_eq!(fs::metadata(to.path().join("bin/run")).unwrap().permissions().mode() & 0o7777, 0o755);
    assert_eq!(fs::read(to.path().join("node_modules/.bin/x")).unwrap(), b"#!/bin/sh\n");
}

#[test]
fn tar_gz_comes_out() {
    let to = folder();
    let archive = targz(&[
        ("./", EntryType::Directory, "", b""),
        ("./src/exec", EntryType::Regular, "", b"x"),
        ("link", EntryType::Symlink, "src/exec", b""),
        ("hard", EntryType::Link, "src/exec", b""),
    ]);
    unpack(Format::of(&archive).unwrap(), Cursor::new(archive), to.path(), Limits::default()).unwrap();
    for name in ["src/exec", "link", "hard"] {
        assert_eq!(fs::read(to.path().join(name)).unwrap(), b"x", "{name}");
    }
}

#[test]
fn names_that_climb_out_are_refused() {
    let outer = folder();
    let to = outer.path().join("in");
    fs::create_dir(&to).unwrap();
    for name in ["../evil", "a/../../evil", "/../evil", "a/b/../../../evil"] {
        let error = unzip(zip(&[(name, 0o644, b"x")]), &to, Limits::default()).unwrap_err();
        assert!(matches!(error, UnpackError::Outside(_)), "{name}: {error}");
        let archive = targz(&[(name, EntryType::Regular, "", b"x")]);
        let error = unpack(Format::TarGz, Cursor::new(archive), &to, Limits::default()).unwrap_err();
        assert!(matches!(error, UnpackError::Outside(_)), "{name}: {error}");
    }
    assert_eq!(fs::read_dir(outer.path()).unwrap().count(), 1);
    let windows = zip_from(System::Dos, &[("a\\..\\..\\evil", 0o644, b"x")]);
    assert_eq!(
        rejection(&windows, Limits::default()),
        "archive entry `a/../../evil` is outside of the action's folder"
    );
}

#[test]
fn leading_slashes_are_dropped() {
    let zipped = zip(&[("/", 0, b""), ("//lib/a", 0o644, b"x")]);
    let tarred = targz(&[("/b", EntryType::Regular, "", b"x"), ("/lib/a", EntryType::Link, "/b", b"")]);
    for archive in [zipped, tarred] {
        assert_eq!(fs::read(unpacked(&archive).path().join("lib/a")).unwrap(), b"x");
    }
}

#[test]
fn symbolic_links_keep_any_target() {
    for target in ["..", "../../../x", "/usr/local/bin/python", "a/../../x", "link"] {
        for archive in
            [zip(&[("bin/link", S_IFLNK, target.as_bytes())]), targz(&[("bin/link", EntryType::Symlink, target, b"")])]
        {
            assert_eq!(fs::read_link(unpacked(&archive).path().join("bin/link")).unwrap(), Path::new(target));
        }
    }
    for target in [String::new(), "a".repeat(4096), "a\0b".into()] {
        let message = rejection(&zip(&[("link", S_IFLNK, target.as_bytes())]), Limits::default());
        assert_eq!(message, "archive entry `link` is a link whose target is not a path of 1 to 4095 bytes");
    }
}

#[test]
fn no_entry_follows_a_link() {
    let outside = folder();
    let secret = outside.path().join("secret");
    fs::write(&secret, "kept").unwrap();
    let (directory, file) = (outside.path().to_str().unwrap(), secret.to_str().unwrap());
    let (to_directory, to_file) =
        (("d", EntryType::Symlink, directory, &b""[..]), ("f", EntryType::Symlink, file, &b""[..]));
    let through = "would be written through the link `d`";
    let missing = "is a hard link to a file that is not in the archive";
    let cases: [(_, &str); 8] = [
        (("d/secret", EntryType::Regular, "", &b"x"[..]), through),
        (("d/new/", EntryType::Directory, "", b""), through),
        (("d/", EntryType::Directory, "", b""), through),
        (("d/new", EntryType::Symlink, "x", b""), through),
        (("d/new", EntryType::Link, "f", b""), through),
        (("h", EntryType::Link, "d/secret", b""), missing),
        (("h", EntryType::Link, file, b""), missing),
        (("h", EntryType::Link, "../secret", b""), missing),
    ];
    for (entry, problem) in cases {
        let message = rejection(&targz(&[to_directory, to_file, entry]), Limits::default());
        assert_eq!(message, format!("archive entry `{}` {problem}", entry.0));
    }
    let to = unpacked(&targz(&[to_file, ("h", EntryType::Link, "f", b""), ("f", EntryType::Regular, "", b"new")]));
    assert_eq!(fs::read(to.path().join("f")).unwrap(), b"new");
    assert_eq!(fs::read_link(to.path().join("h")).unwrap(), secret);

    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    assert_eq!((fs::read_to_string(&secret).unwrap().as_str(), secret.metadata().unwrap().nlink()), ("kept", 1));
}

#[test]
fn the_last_duplicate_wins() {
    let zipped = patched(zip(&[("twice.1", 0o644, b"old"), ("twice.2", 0o644, b"new")]), b"twice.2", b"twice.1");
    assert_eq!(fs::read(unpacked(&zipped).path().join("twice.1")).unwrap(), b"new");
    let to = unpacked(&targz(&[
        ("a", EntryType::Regular, "", b"old"),
        ("b", EntryType::Link, "a", b""),
        ("./a", EntryType::Regular, "", b"new"),
        ("a", EntryType::Link, "a", b""),
    ]));
    assert_eq!(["a", "b"].map(|name| fs::read(to.path().join(name)).unwrap()), [b"new", b"old"]);
}

#[test]
fn a_name_cannot_be_both_a_file_and_a_directory() {
    let (file, below) = (("a", 0o644, &b""[..]), ("a/b", 0o644, &b""[..]));
    let message = rejection(&zip(&[file, below]), Limits::default());
    assert_eq!(message, "archive entry `a/b` needs a directory where the file `a` is");
    for last in [file, ("a", S_IFLNK, b"..")] {
        let message = rejection(&zip(&[below, last]), Limits::default());
        assert_eq!(message, "archive entry `a` is both a directory and a file or link");
    }
}

#[test]
fn zips_from_windows_get_slashes_unicode_names_and_modes() {
    let archive = zip_from(System::Dos, &[("lib\\", 0, b""), ("lib\\caf#.sh", 0o644, b"x"), ("a/b", 0o644, b"")]);
    // 0x82 is `é` in code page 437.
    let to = unpacked(&patched(archive, b"caf#", b"caf\x82"));
    assert_eq!(to.path().join("lib/café.sh").metadata().unwrap().mode() & 0o777, 0o755);
    // Portable libraries claim Unix on Windows too. Next to real slashes, a backslash is part of the name.
    assert!(unpacked(&zip(&[("lib\\a", 0o644, b"")])).path().join("lib/a").is_file());
    assert!(unpacked(&zip(&[("lib/a\\b", 0o644, b"")])).path().join("lib/a\\b").is_file());
}

#[test]
fn names_from_the_finder_are_composed() {
    let entries =
        [("cafe\u{301}/menu", 0o644, &b"x"[..]), ("link", S_IFLNK, "cafe\u{301}".as_bytes()), ("__MACOSX/", 0, b"")];
    let to = unpacked(&zip(&entries));
    assert!(to.path().join("caf\u{e9}/menu").is_file() && to.path().join("link/menu").is_file());
    assert!(unpacked(&zip(&entries[..2])).path().join("cafe\u{301}/menu").is_file(), "other zips keep their bytes");
}

#[test]
fn empty_archives_unpack_to_nothing() {
    for archive in [zip(&[]), targz(&[])] {
        assert_eq!(fs::read_dir(unpacked(&archive).path()).unwrap().count(), 0);
    }
}

#[test]
fn gzip_may_have_several_members_and_padding() {
    let tar = plain_tar(&[("a", EntryType::Regular, "", &[7; 2000])]);
    let archive = [gzip(&tar[..700]), gzip(&tar[700..]), vec![0; 9000]].concat();
    assert_eq!(fs::read(unpacked(&archive).path().join("a")).unwrap(), [7; 2000]);
}

#[test]
fn unsupported_features_are_named() {
    let with_field = |offset: usize, value: u8| {
        let mut archive = zip(&[("a", 0o644, b"x")]);
        let header = memchr::memmem::find(&archive, b"PK\x01\x02").unwrap();
        archive[header + offset] = value;
        rejection(&archive, Limits::default())
    };
    assert_eq!(with_field(8, 1), "archive entry `a` is encrypted; create the zip without a password");
    let deflate64 = "archive entry `a` is compressed with Deflate64; create the zip with plain Deflate";
    assert_eq!(with_field(10, 9), deflate64);
    let sparse =
        targz(&[("x", EntryType::XHeader, "", b"22 GNU.sparse.major=1\n"), ("a", EntryType::Regular, "", b"")]);
    assert!(rejection(&sparse, Limits::default()).contains("is a sparse file in pax format"));
}

#[test]
fn errors_state_the_limit() {
    let limits = Limits::default();
    let texts = [Limit::Bytes(limits.bytes), Limit::Entries(limits.entries)].map(|limit| limit.to_string());
    assert_eq!(texts, ["1 GiB when unpacked", "100,000 entries (files, links and directories)"]);

    let long = vec![b'a'; 200 << 10];
    let file = ("a", EntryType::Regular, "", &b""[..]);
    let headers = "128 KiB of tar headers per entry";
    for (archive, limit) in [
        (zip(&[(&("a/".repeat(100) + "b"), 0o644, b"")]), "100 directory levels"),
        (zip(&[(&"a".repeat(256), 0o644, b"")]), "255 bytes per name"),
        (targz(&[("x", EntryType::GNULongName, "", &long[..4096]), file]), "4095 bytes per path"),
        (targz(&[("x", EntryType::GNULongName, "", &long), file]), headers),
        (targz(&[("x", EntryType::GNULongLink, "", &long), file]), headers),
        (targz(&[("x", EntryType::XHeader, "", &long), file]), headers),
        (targz(&[("x", EntryType::XGlobalHeader, "", &long), file]), headers),
    ] {
        let message = rejection(&archive, limits);
        assert!(message.ends_with(&format!("exceeds the limit of {limit}")) && message.len() < 300, "{message}");
    }
    let padded = targz(&[("d/", EntryType::Directory, "", &long[..100 << 10]); 12]);
    assert!(rejection(&padded, Limits { bytes: 1 << 20, ..limits }).ends_with("1 MiB when unpacked"));
}

#[test]
fn each_directory_counts_once() {
    let archive = zip(&[("./", 0, b""), ("a/b/c/file", 0o644, b""), ("a/b/", 0, b""), ("a/b/c/other", 0o644, b"")]);
    unzip(archive.clone(), folder().path(), Limits { entries: 5, ..Limits::default() }).unwrap();
    assert!(rejection(&archive, Limits { entries: 4, ..Limits::default() }).contains("limit of 4 entries"));
    let repeated = targz(&[("a/", EntryType::Directory, "", &b""[..]); 5]);
    assert!(rejection(&repeated, Limits { entries: 4, ..Limits::default() }).contains("limit of 4 entries"));
}

#[test]
fn measuring_and_unpacking_agree_on_the_limits() {
    let content = [0; 200 << 10];
    let zipped = zip(&[("./", 0, b""), ("a/b/c/file", 0o644, &content), ("a/b/", 0, b""), ("a/other", 0o644, b"")]);
    let tarred = targz(&[
        ("./", EntryType::Directory, "", b""),
        ("a/b/c/file", EntryType::Regular, "", &content),
        ("a/b/", EntryType::Directory, "", b""),
        ("a/other", EntryType::Regular, "", b""),
    ]);
    let exact = Limits { bytes: 200 << 10, entries: 5, depth: 4 };
    for archive in [zipped, tarred] {
        assert_eq!(measure::check(&archive, exact), Ok(()));
        unzip(archive.clone(), folder().path(), exact).unwrap();
        for less in [Limits { bytes: 199 << 10, ..exact }, Limits { entries: 4, ..exact }, Limits { depth: 3, ..exact }]
        {
            let refusal = measure::check(&archive, less).unwrap_err();
            assert!(refusal.starts_with(&rejection(&archive, less)), "{refusal}");
        }
    }
    assert_eq!(measure::check(b"PK\x03\x04 and no more", exact), Ok(()));
}

#[test]
fn a_zip64_index_with_too_many_entries_is_not_loaded() {
    let count = 5_000_000_u64.to_le_bytes();
    let record = [b"PK\x06\x06".as_slice(), &[0; 20], &count, &count, &[0; 16]].concat();
    let archive =
        [b"PK\x03\x04".as_slice(), &record, b"PK\x06\x07", &[0; 16], b"PK\x05\x06", &[0xff; 16], &[0; 2]].concat();
    assert!(rejection(&archive, Limits::default()).contains("limit of 100,000 entries"));
}

#[test]
fn special_files_are_refused() {
    for kind in [EntryType::Char, EntryType::Block, EntryType::Fifo] {
        let to = folder();
        let archive = targz(&[("special", kind, "", b"")]);
        let error = unpack(Format::TarGz, Cursor::new(archive), to.path(), Limits::default()).unwrap_err();
        assert!(matches!(error, UnpackError::Special(_)), "{error}");
        assert_eq!(fs::read_dir(to.path()).unwrap().count(), 0);
    }
}

#[test]
fn bombs_end_at_the_limits() {
    let limits = Limits { bytes: 1 << 20, entries: 10, depth: 5 };
    let bomb = zip(&[("a", 0o644, &vec![0; 600 << 10]), ("b", 0o644, &vec![0; 600 << 10])]);
    assert!(bomb.len() < 10 << 10);
    let to = folder();
    let error = unzip(bomb, to.path(), limits).unwrap_err();
    assert!(matches!(error, UnpackError::TooMuch("the allowed number of bytes")), "{error}");
    let written: u64 = fs::read_dir(to.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum();
    assert!(written <= limits.bytes + 1);

    let names: Vec<_> = (0..11).map(|n| n.to_string()).collect();
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), 0o644, b"".as_slice())).collect();
    let error = unzip(zip(&many), folder().path(), limits).unwrap_err();
    assert!(matches!(error, UnpackError::TooMuch("the allowed number of files")), "{error}");

    let error = unzip(zip(&[("1/2/3/4/5/6", 0o644, b"")]), folder().path(), limits).unwrap_err();
    assert!(matches!(error, UnpackError::TooMuch("the allowed depth of folders")), "{error}");
}

#[test]
fn broken_archives_are_told_so() {
    let good = zip(&[("a", 0o644, &[7; 10_000])]);
    for bytes in [good[..good.len() / 2].to_vec(), b"PK\x03\x04 nothing".to_vec()] {
        let error = unzip(bytes, folder().path(), Limits::default()).unwrap_err();
        assert!(matches!(error, UnpackError::Broken(_)), "{error}");
    }
    let good = targz(&[("a", EntryType::Regular, "", &[7; 10_000])]);
    let half = good[..good.len() / 2].to_vec();
    let error = unpack(Format::TarGz, Cursor::new(half), folder().path(), Limits::default()).unwrap_err();
    assert!(matches!(error, UnpackError::Broken(_)), "{error}");

    let mut wrong_checksum = good;
    let checksum = wrong_checksum.len() - 8;
    wrong_checksum[checksum] ^= 1;
    assert!(rejection(&wrong_checksum, Limits::default()).starts_with("the archive is corrupt: "));
}
