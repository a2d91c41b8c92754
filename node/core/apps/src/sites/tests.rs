use std::{
    io::{Cursor, Write},
    sync::atomic::{AtomicU32, Ordering},
};

use futures_util::{
    FutureExt,
    future::{join_all, poll_fn},
};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::*;

/// Content that starts with `->` makes a symbolic link.
fn zip(entries: &[(&str, &[u8])]) -> Vec<u8> {
    let (mut zip, options) = (ZipWriter::new(Cursor::new(Vec::new())), SimpleFileOptions::DEFAULT);
    for (name, content) in entries {
        if let Some(target) = content.strip_prefix(b"->") {
            zip.add_symlink(*name, str::from_utf8(target).unwrap(), options).unwrap();
        } else {
            zip.start_file(*name, options.compression_method(CompressionMethod::Deflated)).unwrap();
            zip.write_all(content).unwrap();
        }
    }
    zip.finish().unwrap().into_inner()
}

/// An archive in which each file holds its name.
fn named(names: &[&str]) -> Vec<u8> {
    zip(&names.iter().map(|name| (*name, name.as_bytes())).collect::<Vec<_>>())
}

fn storage(memory_mib: u64, disk_mib: u64) -> Storage {
    let (memory, disk) = (ByteSize::mib(memory_mib), ByteSize::mib(disk_mib));
    let max_index = ByteSize(memory.bytes() / 2);
    Storage { memory, max_index, disk, directory: std::env::temp_dir(), is_disk_short: Box::new(|| false) }
}

fn site(archive: &[u8], dir: &str) -> Site {
    unpack(archive, dir, &storage(16, 16)).unwrap()
}

fn refusal(archive: &[u8], dir: &str, storage: &Storage) -> String {
    match unpack(archive, dir, storage).err() {
        Some(FilesError::Invalid(cause)) => cause,
        other => panic!("{other:?}"),
    }
}

fn settings(fallback: Option<&str>) -> StaticFiles {
    StaticFiles { dir: ".".to_owned(), fallback: fallback.map(str::to_owned) }
}

#[test]
fn a_missing_directory_or_fallback_is_named() {
    let archive = zip(&[("dist/index.html", b"x"), ("hidden/.env", b"x"), ("link", b"->dist"), ("file", b"x")]);
    for (dir, cause) in [
        ("dis", "the archive has no directory `dis`"),
        ("file", "the archive has no directory `file`"),
        ("link", "`link` is a symbolic link"),
        ("link/a", "`link` is a symbolic link"),
    ] {
        let error = refusal(&archive, dir, &storage(16, 16));
        assert!(error.contains(cause), "{error}");
    }
    assert!(refusal(b"not a zip", ".", &storage(16, 16)).contains("corrupt"));
    let (dist, hidden) = (site(&archive, "dist"), site(&archive, "hidden"));
    assert_eq!(check(&dist, Form::Static, &settings(Some("index.html"))), Ok(()));
    for name in ["index", "dist/index.html", "."] {
        assert!(check(&dist, Form::Fetch, &settings(Some(name))).unwrap_err().contains(&format!("fallback `{name}`")));
    }
    assert!(check(&hidden, Form::Static, &settings(None)).unwrap_err().contains("has no files"));
    assert_eq!(check(&hidden, Form::Server, &settings(None)), Ok(()));
}

#[test]
fn redirects_alone_make_a_site() {
    let site = site(&zip(&[("_redirects", b"/* https://new.test/:splat")]), ".");
    assert_eq!(check(&site, Form::Static, &settings(None)), Ok(()));
}

#[test]
fn an_archive_is_held_to_its_claims_and_to_the_limits() {
    let archive = zip(&[("public/zeros", &vec![0; 2 << 20]), ("other/a", b"a")]);
    let with_field = |offset: usize, value: u32| {
        let mut archive = archive.clone();
        let at = memchr::memmem::find(&archive, b"PK\x01\x02").unwrap() + offset;
        archive[at..at + 4].copy_from_slice(&value.to_le_bytes());
        archive
    };
    // Offsets in a central directory record.
    let (crc, compressed_size, size) = (16, 20, 24);
    for (archive, cause) in [
        (with_field(size, 10), "its size or checksum is wrong"),
        (with_field(size, 2 << 30), "exceeds the limit of 1024 MB"),
        (with_field(compressed_size, 1 << 30), "corrupt"),
        (with_field(compressed_size, 10), "corrupt"),
        (with_field(crc, 1), "its size or checksum is wrong"),
    ] {
        let error = refusal(&archive, "public", &storage(16, 16));
        assert!(error.contains(cause), "{error}");
    }
    assert!(site(&with_field(crc, 1), "other").file("a").is_some(), "other directories are not read");
    assert!(refusal(&archive, "public", &storage(16, 1)).contains("`apps.static_disk` of 1 MB"));
    let many: Vec<_> = (0..1000).map(|number| number.to_string()).collect();
    let many = named(&many.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(refusal(&many, ".", &storage(1, 16)).contains("`apps.static_memory` of 1 MB"));
    let small_machine = Storage { max_index: ByteSize::mib(128), ..storage(1, 16) };
    assert!(unpack(&many, ".", &small_machine).is_ok());
    assert!(refusal(&b"PK\x01\x02".repeat(200_001), ".", &storage(16, 16)).contains("100,000 entries"));
    let short = Storage { is_disk_short: Box::new(|| true), ..storage(16, 16) };
    assert!(matches!(unpack(&archive, "public", &short).err(), Some(FilesError::Unavailable(_))));
    assert!(unpack(&archive, "other", &short).is_ok());
}

/// A cache that counts how often it reads an archive.
struct Counted(Arc<Cache>, AtomicU32);

impl Counted {
    fn new(storage: Storage) -> Self {
        Self(Arc::new(Cache::new(storage)), AtomicU32::new(0))
    }

    async fn get(&self, id: u8, archive: Result<&[u8], FilesError>) -> Result<Arc<Site>, FilesError> {
        let read = || {
            self.1.fetch_add(1, Ordering::Relaxed);
            std::future::ready(archive.map(bytes::Bytes::copy_from_slice))
        };
        self.0.get(Key { archive: [id; 32], dir: ".".to_owned() }, read).await
    }

    /// How many of `ids`, requested in turn, had to be loaded.
    async fn misses(&self, ids: &[u8], archive: &[u8]) -> u32 {
        let before = self.1.load(Ordering::Relaxed);
        for id in ids {
            tokio::time::advance(Duration::from_secs(1)).await;
            self.get(*id, Ok(archive)).await.unwrap();
        }
        self.1.load(Ordering::Relaxed) - before
    }
}

#[tokio::test(start_paused = true)]
async fn a_site_is_removed_once_it_is_obsolete_and_idle() {
    let (cache, archive) = (Counted::new(storage(16, 16)), named(&["a"]));
    assert_eq!(cache.misses(&[1, 2, 3], &archive).await, 3);
    cache.0.remove_obsolete(&[[1; 32]].into(), Duration::from_secs(1)).await;
    assert_eq!(cache.misses(&[1, 3], &archive).await, 0);
    assert_eq!(cache.misses(&[2], &archive).await, 1);
}

#[tokio::test]
async fn concurrent_misses_share_a_load_and_only_lasting_failures_are_remembered() {
    let (cache, archive) = (Counted::new(storage(16, 16)), named(&["a"]));
    assert!(cache.get(1, Ok(&archive)).now_or_never().is_none(), "the first caller is cancelled");
    assert!(join_all((0..20).map(|_| cache.get(1, Ok(&archive)))).await.iter().all(Result::is_ok));
    assert_eq!(cache.1.load(Ordering::Relaxed), 1);

    assert!(cache.get(2, Err(FilesError::Unavailable("no peer".to_owned()))).await.is_err());
    assert!(cache.get(2, Ok(&archive)).await.is_ok());
    assert!(cache.get(3, Ok(b"not a zip")).await.is_err());
    assert!(cache.get(3, Ok(&archive)).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_site_makes_room() {
    let (cache, large) = (Counted::new(storage(16, 1)), zip(&[("a", &vec![0; 400 << 10])]));
    assert_eq!(cache.misses(&[0], &named(&["small"])).await, 1);
    assert_eq!(cache.misses(&[1, 2, 1, 3], &large).await, 3);
    assert_eq!(cache.misses(&[0, 1, 3], &large).await, 0);
    assert_eq!(cache.misses(&[2], &large).await, 1);
    tokio::time::advance(Duration::from_secs(3601)).await;
    assert_eq!(cache.misses(&[4, 0], &large).await, 2, "idle sites go");

    let (cache, small) = (Counted::new(storage(1, 1)), zip(&[("a", &vec![0; 100 << 10])]));
    assert_eq!(cache.misses(&[1, 2, 3, 4, 5, 6, 7, 8, 1, 9], &small).await, 9);
    assert_eq!(cache.misses(&[1, 3, 9], &small).await, 0);
    assert_eq!(cache.misses(&[2], &small).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_download_holds_one_chunk_and_delays_but_does_not_prevent_eviction() {
    let (cache, large) = (Counted::new(storage(16, 1)), zip(&[("a", &vec![0; 400 << 10])]));
    let content = cache.get(1, Ok(&large)).await.unwrap().file("a").unwrap().identity.content.clone();
    let mut reader = ContentReader::new(&content, 0..content.size());
    assert_eq!(cache.misses(&[2, 3, 4], &large).await, 3);
    let chunk = poll_fn(|cx| reader.poll_chunk(cx)).await;
    assert_eq!(chunk.unwrap().unwrap().len(), 128 << 10);

    assert_eq!(cache.misses(&[5], &zip(&[("a", &vec![0; 1000 << 10])])).await, 1);
    // Paused time waits for the blocking pool, which closes the file.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(poll_fn(|cx| reader.poll_chunk(cx)).await.unwrap().unwrap_err().to_string().contains("evicted"));
}
