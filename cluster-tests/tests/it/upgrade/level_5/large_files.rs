//! A function with a file of two chunks, and an uploaded image. The image has no program, so it is only read.

use std::{
    env::consts::ARCH,
    io::{Cursor, Write},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{client::Api, node::TestNode};
use protocol::large_file::{ANNOTATION, CHUNK_SIZE, ChunkHash, CodeFile, CodeFiles, LargeFile};
use serde_json::{Value, json};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

const MAIN: &str = "exports.main = () => {
    const model = require('fs').readFileSync(`${__dirname}/model`, 'utf8');
    return { size: model.length, end: model.slice(-4) };
}";
const EMPTY_TAR: [u8; 1024] = [0; 1024];

pub fn write(node: &TestNode) {
    write_function(node);
    write_image(node);
}

fn write_function(node: &TestNode) {
    let model = upload(node, "model", format!("{}end", "-".repeat(CHUNK_SIZE)).as_bytes());
    let list = json!({ "files": [model] }).to_string();
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (path, text) in [(".whisp-files", list.as_str()), ("index.js", MAIN)] {
        zip.start_file(path, SimpleFileOptions::DEFAULT.compression_method(CompressionMethod::Stored)).unwrap();
        zip.write_all(text.as_bytes()).unwrap();
    }
    let exec = json!({ "kind": "nodejs:20", "code": STANDARD.encode(zip.finish().unwrap().into_inner()) });
    let annotations = json!([{ "key": "invoker-resources", "value": ["ssd"] }]);
    let action = json!({ "exec": exec, "annotations": annotations, "limits": { "instances": 1 } });
    node.api().put("/actions/model", &action).expect(200);
}

fn write_image(node: &TestNode) {
    let architecture = if ARCH == "aarch64" { "arm64" } else { "amd64" };
    let rootfs = json!({ "type": "layers", "diff_ids": [format!("sha256:{}", ChunkHash::of(&EMPTY_TAR))] });
    let config = json!({ "architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs }).to_string();
    let action = upload_image(node, architecture, config.as_bytes(), &EMPTY_TAR);
    node.api().put("/actions/image", &action).expect(200);
}

/// Uploads an image with one layer, and returns the definition of an action that runs it.
pub fn upload_image(node: &TestNode, architecture: &str, config: &[u8], layer: &[u8]) -> Value {
    let image = format!("uploaded.invalid/{architecture}:{}", ChunkHash::of(config));
    let config = upload(node, ".whisp-image/config.json", config);
    let layer = upload(node, ".whisp-image/layers/0", layer);
    let annotations = json!([{ "key": ANNOTATION, "value": { "files": [config, layer] } }]);
    json!({ "exec": { "kind": "blackbox", "image": image }, "annotations": annotations })
}

fn upload(node: &TestNode, path: &str, bytes: &[u8]) -> CodeFile {
    let authorization = format!("Basic {}", STANDARD.encode(node.key()));
    let mut content = LargeFile::default();
    for chunk in bytes.chunks(CHUNK_SIZE) {
        let url = format!("http://{}/api/v1/namespaces/_/uploads/{}", node.address(), ChunkHash::of(chunk));
        ureq::put(url).header("Authorization", &authorization).send(chunk).expect("the chunk is stored");
        content.push(chunk);
    }
    CodeFile { path: path.to_owned(), executable: false, content }
}

pub fn assert_readable(api: &Api) {
    let record = api.invoke("model", &json!({})).expect(200);
    assert_eq!(record["response"]["result"], json!({ "size": CHUNK_SIZE + 3, "end": "-end" }));

    let image = api.get("/actions/image?code=false").expect(200);
    let list = cluster_tests::client::annotation(&image, ANNOTATION).expect("the image's files");
    let CodeFiles { files } = serde_json::from_value(list.clone()).expect("a list of files");
    assert_eq!(files.len(), 2);
    for hash in files.iter().flat_map(|file| &file.content.chunks) {
        let reply = api.get(&format!("/uploads/{hash}"));
        assert_eq!((reply.status, ChunkHash::of(reply.text.as_bytes())), (200, *hash));
    }
}
