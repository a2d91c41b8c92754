//! JSON bodies with a byte order mark, gzip or another encoding.

use std::io::Read;

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, GzBuilder};
use serde_json::json;

use super::{
    client::{Answer, Client},
    user,
};

const BOM: &[u8] = "\u{feff}".as_bytes();
const MIB: usize = 1 << 20;
const ECHO: &str = "actions/echo?blocking=true&result=true";
const MALFORMED: &str = "The request content was malformed:\n";

fn gzip_at(level: Compression, bytes: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzBuilder::new().filename("body.json").read(bytes, level).read_to_end(&mut compressed).unwrap();
    compressed
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    gzip_at(Compression::fast(), bytes)
}

/// A user with the web actions `echo` and `raw`.
fn owner(namespace: &str) -> Client {
    let user = user(namespace);
    for (name, is_raw) in [("echo", false), ("raw", true)] {
        let annotations = json!([{"key": "web-export", "value": true}, {"key": "raw-http", "value": is_raw}]);
        user.action(name, &json!({"exec": {"kind": "nodejs:20", "code": "echo"}, "annotations": annotations}));
    }
    user
}

/// Sends JSON. An empty `encoding` sends no `Content-Encoding`.
fn send(client: &Client, method: &str, path: &str, encoding: &str, body: &[u8]) -> Answer {
    let headers = [("Content-Type", "application/json"), ("Content-Encoding", encoding)];
    client.send(method, path, &headers[..if encoding.is_empty() { 1 } else { 2 }], Some(body))
}

/// An object of exactly `size` bytes.
fn padded(size: usize) -> Vec<u8> {
    let mut json = br#"{"n":1}"#.to_vec();
    json.resize(size, b' ');
    json
}

#[test]
fn every_route_with_a_body_accepts_a_bom_and_gzip() {
    let user = owner("it-encodings");
    let notes = json!([{"key": "note", "value": "grüß \u{feff}"}]);
    for (name, encoding, prefix) in [("bom", "", BOM), ("gzip", "gzip", &[][..]), ("both", "gzip", BOM)] {
        let send = |method: &str, path: &str, body: serde_json::Value| {
            let body = [prefix, body.to_string().as_bytes()].concat();
            send(&user, method, path, encoding, &if encoding.is_empty() { body } else { gzip(&body) })
        };
        for (path, mut body) in [
            (format!("packages/p-{name}"), json!({})),
            (format!("actions/a-{name}"), json!({"exec": {"kind": "nodejs:20", "code": "echo"}})),
            (format!("triggers/t-{name}"), json!({})),
            (format!("rules/r-{name}"), json!({"trigger": format!("/_/t-{name}"), "action": "/_/echo"})),
        ] {
            body["annotations"] = notes.clone();
            let stored = send("PUT", &path, body).ok();
            assert!(stored["annotations"].as_array().unwrap().contains(&notes[0]), "{path}: {stored}");
        }
        let arguments = json!({"notes": notes});
        assert_eq!(send("POST", ECHO, arguments.clone()).ok(), arguments, "{name}");
        assert_eq!(send("POST", "/api/v1/web/it-encodings/default/echo.json", arguments.clone()).ok()["notes"], notes);
        let fired = send("POST", &format!("triggers/t-{name}"), arguments.clone()).json();
        assert_eq!(user.record(fired["activationId"].as_str().unwrap())["response"]["result"], arguments);
        assert_eq!(send("POST", &format!("rules/r-{name}"), json!({"status": "inactive"})).status, 200);
        assert_eq!(user.get(&format!("rules/r-{name}")).ok()["status"], "inactive");
    }
}

#[test]
fn content_encodings_are_read_as_clients_write_them() {
    let user = owner("it-codings");
    let plain = br#"{"n":1}"#.to_vec();
    for (encoding, body) in [
        ("GZip", gzip(&plain)),
        ("X-GZIP", gzip(&plain)),
        ("identity, gzip", gzip(&plain)),
        ("gzip", [gzip(&plain[..3]), gzip(&plain[3..])].concat()),
        ("Identity", plain.clone()),
        ("UTF-8", plain.clone()),
    ] {
        assert_eq!(send(&user, "POST", ECHO, encoding, &body).ok(), json!({"n": 1}), "{encoding}");
    }
    for (encoding, empty) in [("gzip", vec![]), ("gzip", gzip(b"")), ("", BOM.to_vec())] {
        assert_eq!(send(&user, "POST", ECHO, encoding, &empty).ok(), json!({}), "{empty:?}");
    }
    let large = gzip_at(Compression::none(), &padded(MIB / 2));
    let headers =
        [("Content-Type", "application/json"), ("Content-Encoding", "gzip"), ("Transfer-Encoding", "chunked")];
    let head = format!("{}\r\n{:x}\r\n", user.head("POST", ECHO, &headers), large.len());
    assert_eq!(user.exchange(&[head.as_bytes(), &large, b"\r\n0\r\n\r\n"].concat()).ok(), json!({"n": 1}));
}

#[test]
fn the_routes_limit_applies_to_the_inflated_body() {
    let user = owner("it-inflated");
    let too_large = |limit: usize| format!("Request larger than allowed: more than {limit} bytes after decompression.");
    for path in [ECHO, "/api/v1/web/it-inflated/default/echo.json"] {
        assert_eq!(send(&user, "POST", path, "gzip", &gzip(&padded(MIB))).ok()["n"], 1);
        let text = format!("{} {}", too_large(MIB), protocol::limits::PAYLOAD_HINT);
        send(&user, "POST", path, "gzip", &gzip(&padded(MIB + 1))).refused(413, &text);
    }
    let mebibyte = gzip(&vec![b' '; MIB]);
    send(&user, "PUT", "packages/p", "gzip", &[mebibyte.repeat(2), gzip(b"{}")].concat()).ok();
    // A gibibyte, whose trailer claims two bytes.
    let bomb = [mebibyte.repeat(1024), gzip(b"{}")].concat();
    send(&user, "PUT", "packages/q", "gzip", &bomb).refused(413, &too_large(50 * MIB));
}

#[test]
fn bodies_that_cannot_be_decoded_are_explained() {
    let user = owner("it-undecodable");
    let (text, good) = (r#"{"n":1}"#, gzip(br#"{"n":1}"#));
    let mut wrong_checksum = good.clone();
    wrong_checksum[good.len() - 8] ^= 1;
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let with_bom = format!("\u{feff}{text}");
    let (corrupt, wide) = ("Content-Encoding is gzip, but the body is not valid gzip: ", "the body looks like UTF-16");
    for path in [ECHO, "/api/v1/web/it-undecodable/default/echo.json"] {
        for (encoding, body, reason) in [
            ("gzip", text.as_bytes().to_vec(), corrupt),
            ("gzip", good[..good.len() - 1].to_vec(), corrupt),
            ("gzip", wrong_checksum.clone(), corrupt),
            ("gzip", [&good[..], b"trailing garbage"].concat(), corrupt),
            ("gzip", gzip(&padded(MIB)).split_last().unwrap().1.to_vec(), corrupt),
            ("", good.clone(), "the body looks like gzip"),
            ("", utf16(&with_bom, u16::to_le_bytes), wide),
            ("", utf16(text, u16::to_be_bytes), wide),
            ("gzip", gzip(&utf16(&with_bom, u16::to_be_bytes)), wide),
        ] {
            let answer = send(&user, "POST", path, encoding, &body);
            let is_explained = answer.json()["error"].as_str().unwrap().starts_with(&format!("{MALFORMED}{reason}"));
            assert!(answer.status == 400 && is_explained, "{reason}: {answer:?}");
            assert_eq!(answer.header("access-control-allow-origin").as_deref(), Some("*"));
        }
        for encoding in ["br", "deflate", "gzip, gzip"] {
            let text =
                format!("The request's Content-Encoding [{encoding}] is not supported. Expected:\ngzip or identity");
            send(&user, "POST", path, encoding, &good).refused(415, &text);
        }
    }
}

#[test]
fn web_bodies_that_the_node_does_not_parse_arrive_unchanged() {
    let user = owner("it-unchanged");
    let json = [BOM, b"{}"].concat();
    for (action, content_type, encoding, body) in [
        ("raw", "application/json", "identity", json.clone()),
        ("raw", "application/json", "gzip", gzip(&json)),
        ("raw", "application/json", "br", vec![0xff, 0xfe, 0]),
        ("echo", "application/octet-stream", "gzip", gzip(&json)),
    ] {
        let headers = [("Content-Type", content_type), ("Content-Encoding", encoding)];
        let path = format!("/api/v1/web/it-unchanged/default/{action}.json");
        let arguments = user.send("POST", &path, &headers, Some(&body)).ok();
        assert_eq!(arguments["__ow_body"], STANDARD.encode(&body), "{action} {encoding}");
        assert_eq!(arguments["__ow_headers"]["content-encoding"], encoding);
    }
}
