use std::{
    fs,
    io::Write,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::PathBuf,
};

use flate2::{Compression, write::GzEncoder};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use tar::EntryType::{self, Char, Directory, Fifo, Link, Regular, Symlink};
use tempfile::TempDir;

use super::*;

const LIMITS: Limits = Limits { max_bytes: 1 << 20, max_entries: 200 };
const MTIME: u64 = 1_700_000_000;

/// A type, a name, and the content or the link's target.
type Item<'a> = (EntryType, &'a str, &'a str);

/// Writes the names verbatim, which `tar::Builder` refuses for those that leave the archive.
fn layer_with_mode(items: &[Item<'_>], mode: u32) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (kind, name, text) in items {
        let mut header = tar::Header::new_gnu();
        let (content, target) = if *kind == Regular { (*text, "") } else { ("", *text) };
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_mode(mode);
        header.set_mtime(MTIME);
        header.set_cksum();
        archive.append(&header, content.as_bytes()).unwrap();
    }
    archive.into_inner().unwrap()
}

fn layer(items: &[Item<'_>]) -> Vec<u8> {
    layer_with_mode(items, 0o755)
}

/// An image's directory, and beside it a file `outside` that must never change.
struct Fixture(TempDir);

impl Fixture {
    fn new() -> Self {
        let fixture = Self(tempfile::tempdir_in("/tmp").unwrap());
        fs::create_dir(fixture.root()).unwrap();
        fs::write(fixture.outside(), "untouched").unwrap();
        fixture
    }

    fn root(&self) -> PathBuf {
        self.0.path().join("root")
    }

    fn outside(&self) -> PathBuf {
        self.0.path().join("outside")
    }

    /// Returns the files and links as `PATH=CONTENT` and `PATH->TARGET`, and empty directories as `PATH/`.
    fn unpack(&self, layers: &[Vec<u8>]) -> Result<Vec<String>, String> {
        let framed = |layer: &Vec<u8>| [&(layer.len() as u64).to_be_bytes()[..], layer].concat();
        let outcome = unpack(layers.iter().flat_map(framed).collect::<Vec<_>>().as_slice(), &self.root(), LIMITS, &[]);
        assert_eq!(fs::read_dir(self.0.path()).unwrap().count(), 2);
        assert_eq!(fs::read_to_string(self.outside()).unwrap(), "untouched");
        assert_eq!(fs::metadata(self.outside()).unwrap().nlink(), 1);
        outcome.map_err(|error| error.to_string())?;
        let mut lines = Vec::new();
        list(&self.root(), "", &mut lines);
        lines.sort();
        Ok(lines)
    }
}

fn list(directory: &Path, prefix: &str, lines: &mut Vec<String>) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), format!("{prefix}{}", entry.file_name().display()));
        if let Ok(target) = fs::read_link(&path) {
            lines.push(format!("{name}->{}", target.display()));
        } else if !path.is_dir() {
            lines.push(format!("{name}={}", fs::read_to_string(path).unwrap()));
        } else if fs::read_dir(&path).unwrap().next().is_none() {
            lines.push(format!("{name}/"));
        } else {
            list(&path, &format!("{name}/"), lines);
        }
    }
}

fn unpacked(layers: &[&[Item<'_>]]) -> Result<Vec<String>, String> {
    Fixture::new().unpack(&layers.iter().map(|items| layer(items)).collect::<Vec<_>>())
}

#[test]
fn upper_layers_replace_entries_of_any_type_and_merge_directories() {
    let lower = [
        (Directory, "./", ""),
        (Regular, "merged/old", "1"),
        (Regular, "was-directory/x", "1"),
        (Regular, "was-file", "1"),
        (Symlink, "was-link", "merged"),
        (Regular, "original", "1"),
        (Link, "merged/twin", "original"),
    ];
    let upper = [
        (Directory, "merged/", ""),
        (Regular, "./merged/new", "2"),
        (Regular, "was-directory", "2"),
        (Regular, "was-file/x", "2"),
        (Directory, "was-link", ""),
        (Regular, "original", "2"),
    ];
    assert_eq!(
        unpacked(&[&lower, &upper]).unwrap(),
        ["merged/new=2", "merged/old=1", "merged/twin=1", "original=2", "was-directory=2", "was-file/x=2", "was-link/"]
    );
}

#[test]
fn whiteouts_hide_only_lower_layers_wherever_they_are_in_the_archive() {
    let lower = [(Regular, "gone/x", "1"), (Regular, "opaque/old", "1"), (Regular, "opaque/sub/old", "1")];
    let files = [(Regular, "opaque/sub/new", "2"), (Regular, "same", "2")];
    let whiteouts = [".wh.gone", "opaque/.wh..wh..opq", ".wh.same", "never/.wh.there"].map(|name| (Regular, name, ""));
    for upper in [[&files[..], &whiteouts].concat(), [&whiteouts[..], &files].concat()] {
        assert_eq!(unpacked(&[&lower, &upper]).unwrap(), ["opaque/sub/new=2", "same=2"]);
    }
    assert_eq!(unpacked(&[&lower, &[(Regular, "a", "2"), (Regular, ".wh..wh..opq", "")]]).unwrap(), ["a=2"]);
}

#[test]
fn links_resolve_inside_the_image() {
    let fixture = Fixture::new();
    let absolute = fixture.0.path().to_str().unwrap();
    let lower = layer(&[(Symlink, "var/link", absolute), (Symlink, "up", "..")]);
    let upper = layer(&[(Regular, "var/link/a", "1"), (Regular, "up/outside", "2"), (Regular, "../b", "3")]);
    let (file, link) = (format!("{}/a=1", &absolute[1..]), format!("var/link->{absolute}"));
    assert_eq!(fixture.unpack(&[lower, upper]).unwrap(), ["b=3", "outside=2", &file, "up->..", &link]);
}

/// [`Fixture::unpack`] makes the assertions.
#[test]
fn no_pair_of_entries_reaches_outside() {
    let entries = |parent: &str| {
        let mut all = Vec::new();
        for name in ["a", "a/outside", "a/.wh.outside", "a/.wh..wh..opq", "../outside", "../.wh.outside", ".wh..."] {
            all.push((Regular, name, "changed".to_owned()));
        }
        for target in ["..", "../outside", "a/outside", parent, &format!("{parent}/outside")] {
            all.extend([(Symlink, "a"), (Link, "a"), (Link, "b")].map(|(kind, name)| (kind, name, target.to_owned())));
        }
        all.push((Link, "b", "a".to_owned()));
        all
    };
    let count = entries("").len();
    for pair in 0..count * count {
        let fixture = Fixture::new();
        let all = entries(fixture.0.path().to_str().unwrap());
        let layers = [&all[pair / count], &all[pair % count]].map(|(kind, name, text)| layer(&[(*kind, name, text)]));
        let _ = fixture.unpack(&layers);
    }
}

#[test]
fn devices_and_setuid_bits_are_dropped_and_the_owner_has_full_access() {
    let fixture = Fixture::new();
    let layers = [
        layer_with_mode(&[(Regular, "setuid", ""), (Char, "device", ""), (Fifo, "fifo", "")], 0o6055),
        layer_with_mode(&[(Directory, "locked", ""), (Regular, "locked/file", "")], 0),
        layer_with_mode(&[(Directory, "tmp", "")], 0o1777),
    ];
    assert_eq!(fixture.unpack(&layers).unwrap(), ["locked/file=", "setuid=", "tmp/"]);
    let metadata = |name| fs::metadata(fixture.root().join(name)).unwrap();
    let modes = ["setuid", "locked", "locked/file", "tmp"].map(|name| metadata(name).permissions().mode() & 0o7777);
    assert_eq!(modes, [0o755, 0o700, 0o600, 0o1777]);
    assert_eq!(metadata("setuid").mtime() as u64, MTIME);
}

#[test]
fn gzip_members_and_zstd_frames_are_concatenated() {
    let gzip = |bytes: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let zstd = |bytes: &[u8]| compress_to_vec(bytes, CompressionLevel::Fastest);
    let skippable = vec![0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 9, 9];
    let (a, b) = (layer(&[(Regular, "a", "gzip")]), layer(&[(Regular, "b", "zstd")]));
    let layers = [
        [gzip(&a[..514]), gzip(&a[514..])].concat(),
        [skippable.clone(), zstd(&b[..514]), skippable, zstd(&b[514..])].concat(),
        Vec::new(),
    ];
    assert_eq!(Fixture::new().unpack(&layers).unwrap(), ["a=gzip", "b=zstd"]);
}

#[test]
fn limits_and_damage_are_reported_with_the_layer() {
    let half = "x".repeat(600_000);
    let deep = "d/".repeat(49);
    for (layers, cause) in [
        (vec![layer(&[(Regular, "a", &half)]); 2], "layer 2: the image exceeds 1 MB when unpacked"),
        (vec![layer(&[(Regular, "a", ""); 201])], "layer 1: the image has more than 200 files"),
        (vec![layer(&[(Symlink, "a", "a"), (Regular, "a/b", "")])], "a/b: the path has too many symbolic links"),
        (vec![layer(&[(Link, "a", "missing")])], "a: the target of the hard link is not in the image"),
        (vec![layer(&[(Regular, "a", &half)])[..1000].to_vec()], "a: the archive is truncated"),
        (vec![vec![0x1f, 0x8b, 1, 2, 3]], "layer 1: "),
        (
            vec![layer(&[
                (Symlink, "a", &deep),
                (Symlink, "b", &format!("a/{deep}")),
                (Regular, &format!("b/{deep}"), ""),
            ])],
            "128 levels",
        ),
    ] {
        let error = Fixture::new().unpack(&layers).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}
