mod rules;

use std::io::{Cursor, Read, Write};

use actix_web::body::{BodySize, MessageBody, to_bytes};
use bytes::Bytes;
use flate2::bufread::GzDecoder;
use protocol::ByteSize;
use whisp_apps::sites::{SMALL, Site, Storage, unpack};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::*;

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

fn site(archive: &[u8], dir: &str) -> Site {
    let storage = Storage {
        memory: ByteSize::mib(16),
        max_index: ByteSize::mib(8),
        disk: ByteSize::mib(16),
        directory: std::env::temp_dir(),
        is_disk_short: Box::new(|| false),
    };
    unpack(archive, dir, &storage).unwrap()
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

#[actix_rt::test]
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

#[actix_rt::test]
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

#[actix_rt::test]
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

#[actix_rt::test]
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

#[actix_rt::test]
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

#[actix_rt::test]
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
