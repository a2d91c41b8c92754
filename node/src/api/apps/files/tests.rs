mod rules;

use std::{
    io::{Cursor, Read, Write},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use actix_web::body::{BodySize, MessageBody, to_bytes};
use bytes::Bytes;
use flate2::bufread::GzDecoder;
use futures_util::{
    FutureExt,
    future::{join_all, poll_fn},
};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::{content::SMALL, unpack::unpack, *};

const HTML: (&str, &str) = ("accept", "text/html,*/*;q=0.8");

/// Content that starts with `->` makes a symbolic link.
fn zip_with(method: CompressionMethod, entries: &[(&str, &[u8])]) -> Vec<u8> {
    let (mut zip, options) = (ZipWriter::new(Cursor::new(Vec::new())), SimpleFileOptions::DEFAULT);
    for (name, content) in entries {
        if let Some(target) = content.strip_prefix(b"->") {
            zip.add_symlink(*name, str::from_utf8(target).unwrap(), options).unwrap();
        } else {
            zip.start_file(*name, options.compression_method(method)).unwrap();
            zip.write_all(content).unwrap();
        }
    }
    zip.finish().unwrap().into_inner()
}

fn zip(entries: &[(&str, &[u8])]) -> Vec<u8> {
    zip_with(CompressionMethod::Deflated, entries)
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

fn numbers(size: u64) -> Vec<u8> {
    (0..).flat_map(|number: u32| format!("{number} ").into_bytes()).take(size as usize).collect()
}

fn header_map(headers: &[(&str, &str)]) -> HeaderMap {
    let mut map = HeaderMap::new();
    headers.iter().for_each(|(name, value)| map.append(name.parse().unwrap(), value.parse().unwrap()));
    map
}

fn origin() -> (bool, String) {
    (true, "site.test".to_owned())
}

fn send(site: &Site, fallback: Option<&str>, method: Method, target: &str, headers: &[(&str, &str)]) -> HttpResponse {
    let client_path = target.split('?').next().unwrap();
    answer_alone(
        site,
        &settings(fallback),
        Request { method: &method, target, client_path, headers: &header_map(headers), origin: &origin },
    )
}

fn get(site: &Site, target: &str, headers: &[(&str, &str)]) -> HttpResponse {
    send(site, None, Method::GET, target, headers)
}

fn header(response: &HttpResponse, name: &str) -> String {
    response.headers().get_all(name).map(|value| value.to_str().unwrap()).collect::<Vec<_>>().join(", ")
}

async fn bytes(response: HttpResponse) -> Bytes {
    to_bytes(response.into_body()).await.unwrap()
}

/// The status and the body.
async fn text(response: HttpResponse) -> String {
    format!("{} {}", response.status().as_u16(), str::from_utf8(&bytes(response).await).unwrap())
}

#[actix_web::test]
async fn a_path_finds_a_file_a_page_or_an_index() {
    let names = ["index.html", "about.html", "about/index.html", "a", "a.html", "docs/index.html", "é +%.txt", "b/c"];
    let site = site(&named(&names), "./");
    for (target, name) in [
        ("/", "index.html"),
        ("/?a=/b", "index.html"),
        ("/about", "about.html"),
        ("/about/", "about/index.html"),
        ("/a", "a"),
        ("/docs/index.html", "docs/index.html"),
        ("/%C3%A9%20+%25.txt", "é +%.txt"),
    ] {
        assert_eq!(text(get(&site, target, &[])).await, format!("200 {name}"), "{target}");
    }
    for target in
        ["/b", "/b/", "/b/c/", "/a//", "//a", "/A", "/b%2Fc", "/b//c", "/b/../a", "/./a", "/%ff", "/a%00", "*", ""]
    {
        assert_eq!(text(get(&site, target, &[])).await, "404 404 Not Found\n", "{target}");
    }
}

#[test]
fn a_redirect_stays_on_the_host_and_below_a_prefix() {
    let site = site(&named(&["a/docs/index.html", "example.org/index.html", "https:example.org/index.html"]), ".");
    let base = |target: &str| url::Url::parse(&format!("http://shop.localhost/prefix{target}")).unwrap();
    for (target, to) in [
        ("/a/docs?x=//y", "/a/docs/?x=//y"),
        ("/example.org", "/example.org/"),
        ("/https:example.org", "/https:example.org/"),
    ] {
        let response = get(&site, target, &[("x-forwarded-prefix", "//example.org")]);
        assert_eq!(response.status(), 307);
        assert_eq!(base(target).join(&header(&response, "location")).unwrap(), base(to));
    }
    assert_eq!(get(&site, "//example.org", &[]).status(), 404);
}

#[actix_web::test]
async fn dotfiles_links_and_files_outside_the_directory_are_not_served() {
    let archive = zip(&[
        ("secret", b"x"),
        (".out/public2/secret", b"x"),
        (".out/public/../secret", b"x"),
        (".out/public/.env", b"x"),
        (".out/public/a/.git/config", b"x"),
        (".out/public/.well-known/.key", b"x"),
        (".out/public/link", b"->../../secret"),
        ("./.out/public/.well-known/security.txt", b"contact"),
    ]);
    let site = site(&archive, ".out/public/");
    assert_eq!(text(get(&site, "/.well-known/security.txt", &[])).await, "200 contact");
    for target in
        ["/secret", "/2/secret", "/../secret", "/.env", "/%2eenv", "/a/.git/config", "/.well-known/.key", "/link"]
    {
        assert_eq!(get(&site, target, &[]).status(), 404, "{target}");
    }
}

#[actix_web::test]
async fn pages_get_the_fallback_and_other_requests_the_404_page() {
    let site = site(&named(&["app.html", "404.html"]), ".");
    let get = |target, headers| send(&site, Some("./app.html"), Method::GET, target, headers);
    for (target, headers, expected) in [
        ("/users/7", &[][..], "200 app.html"),
        ("/users/a.b", &[HTML], "200 app.html"),
        ("/missing.js", &[("accept", "*/*"), ("if-none-match", "*"), ("range", "bytes=0-0")], "404 404.html"),
        ("/missing.js", &[("accept", "text/html;q=0")], "404 404.html"),
        ("/.well-known/change-password", &[HTML], "404 404.html"),
    ] {
        assert_eq!(text(get(target, headers)).await, expected, "{target} {headers:?}");
    }
    assert_eq!(header(&get("/users/7", &[]), "vary"), "Accept");
    let response = send(&site, Some("app.html"), Method::POST, "/app.html", &[HTML]);
    assert_eq!((response.status().as_u16(), header(&response, "allow").as_str()), (405, "GET, HEAD"));
}

#[test]
fn an_entity_tag_depends_only_on_the_content() {
    let (old, new) = (zip(&[("a", b"same"), ("b", b"old")]), zip(&[("w/a", b"same"), ("w/b", b"new")]));
    let (old, new) = (site(&old, "."), site(&new, "w"));
    let (a, b) = (header(&get(&old, "/a", &[]), "etag"), header(&get(&old, "/b", &[]), "etag"));
    for (target, condition, status) in [
        ("/a", ("if-none-match", a.as_str()), 304),
        ("/a", ("if-none-match", &format!("\"x\", W/{a}")), 304),
        ("/a", ("if-none-match", "*"), 304),
        ("/b", ("if-none-match", &b), 200),
        ("/a", ("if-match", &a), 200),
        ("/a", ("if-match", &format!("W/{a}")), 412),
        ("/b", ("if-match", &b), 412),
        ("/a", ("if-modified-since", "Fri, 01 Jan 2100 00:00:00 GMT"), 200),
    ] {
        assert_eq!(get(&new, target, &[condition]).status(), status, "{target} {condition:?}");
    }
    let cached = get(&new, "/a", &[("if-none-match", &a), ("range", "bytes=9-")]);
    assert_eq!((header(&cached, "etag"), header(&cached, "cache-control").as_str()), (a, "no-cache"));
}

#[actix_web::test]
async fn ranges_are_served_from_memory_and_from_disk() {
    for size in [1000, 2 * SMALL + 1] {
        let content = numbers(size);
        let site = site(&zip(&[("first.txt", &content[1..]), ("a.txt", &content), ("empty", b"")]), ".");
        assert_eq!(site.pack.disk_bytes() > 0, size > SMALL);
        let etag = header(&get(&site, "/a.txt", &[]), "etag");
        for (range, part) in [
            ("bytes=0-0", 0..1),
            ("bytes=10-", 10..size),
            ("Bytes=-10", size - 10..size),
            ("bytes=-99999999", 0..size),
            ("bytes=5-99999999999999999999999", 5..size),
        ] {
            let response = get(&site, "/a.txt", &[("range", range), ("if-range", &etag), ("accept-encoding", "gzip")]);
            assert_eq!(response.status(), 206, "{range}");
            assert_eq!(header(&response, "content-range"), format!("bytes {}-{}/{size}", part.start, part.end - 1));
            assert!(bytes(response).await == content[part.start as usize..part.end as usize], "{range}");
        }
        for range in [&format!("bytes={size}-"), "bytes=-0", "bytes=99999999-999999999"] {
            let response = get(&site, "/a.txt", &[("range", range)]);
            assert_eq!(response.status(), 416, "{range}");
            assert_eq!(header(&response, "content-range"), format!("bytes */{size}"));
        }
        for range in ["bytes=0-1,5-6", "bytes=5-1", "bytes=-", "bytes=+1-2", "lines=1-2", "bytes"] {
            assert_eq!(get(&site, "/a.txt", &[("range", range)]).status(), 200, "{range}");
        }
        for changed in ["\"other\"", &format!("W/{etag}"), "Fri, 01 Jan 2100 00:00:00 GMT"] {
            assert!(bytes(get(&site, "/a.txt", &[("range", "bytes=0-0"), ("if-range", changed)])).await == content);
        }
        assert_eq!(text(get(&site, "/empty", &[("range", "bytes=0-")])).await, "200 ");
        let head = send(&site, None, Method::HEAD, "/a.txt", &[("range", "bytes=0-0")]);
        assert_eq!((head.status().as_u16(), head.body().size()), (200, BodySize::Sized(size)));
        assert!(bytes(head).await.is_empty());
    }
}

#[actix_web::test]
async fn text_is_compressed_however_the_archive_stores_it() {
    for (method, size) in [CompressionMethod::Deflated, CompressionMethod::Stored].into_iter().zip([4 * SMALL, 2000]) {
        let content = numbers(size);
        let site = site(&zip_with(method, &[("a.js", &content), ("a.png", &content), ("tiny.js", b"1")]), ".");
        let gzip = [("accept-encoding", "gzip, br")];
        let (plain, coded) = (get(&site, "/a.js", &[]), get(&site, "/a.js", &gzip));
        assert_eq!([header(&plain, "vary"), header(&coded, "vary")], ["Accept-Encoding"; 2]);
        assert_eq!([header(&plain, "content-encoding"), header(&coded, "content-encoding")], ["", "gzip"]);
        assert_ne!(header(&plain, "etag"), header(&coded, "etag"));
        let mut decoded = Vec::new();
        GzDecoder::new(&bytes(coded).await[..]).read_to_end(&mut decoded).unwrap();
        assert!(decoded == content);
        for target in ["/a.png", "/tiny.js"] {
            let response = get(&site, target, &gzip);
            assert_eq!([header(&response, "vary"), header(&response, "content-encoding")], ["", ""]);
        }
    }
}

#[actix_web::test]
async fn precompressed_files_are_chosen_by_weight() {
    let site = site(&named(&["a.js", "a.js.gz", "a.js.br"]), ".");
    for (accepted, coding, name) in [
        ("gzip, deflate, br, zstd", "br", "a.js.br"),
        ("*", "br", "a.js.br"),
        ("GZIP", "gzip", "a.js.gz"),
        ("br;q=0.5, gzip", "gzip", "a.js.gz"),
        ("*, br; q=0", "gzip", "a.js.gz"),
        ("gzip;q=0", "", "a.js"),
        ("identity, gzip;q=0.5", "", "a.js"),
        ("zstd", "", "a.js"),
    ] {
        let response = get(&site, "/a.js", &[("accept-encoding", accepted)]);
        assert_eq!(header(&response, "content-type"), "text/javascript; charset=utf-8");
        assert_eq!(header(&response, "content-encoding"), coding, "{accepted}");
        assert_eq!(bytes(response).await, name);
    }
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
            std::future::ready(archive.map(Bytes::copy_from_slice))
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
    let mut body = get(&cache.get(1, Ok(&large)).await.unwrap(), "/a", &[]).into_body();
    assert_eq!(cache.misses(&[2, 3, 4], &large).await, 3);
    let chunk = poll_fn(|cx| body.as_pin_mut().poll_next(cx)).await;
    assert_eq!(chunk.unwrap().unwrap().len(), 128 << 10);

    assert_eq!(cache.misses(&[5], &zip(&[("a", &vec![0; 1000 << 10])])).await, 1);
    // Paused time waits for the blocking pool, which closes the file.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(to_bytes(body).await.unwrap_err().to_string().contains("evicted"));
}
