//! Code that exceeds one request, from the client's folder to a container and back.

use std::fs;

use cluster_tests::{
    client::annotation,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};
use rand::{RngCore, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

/// Returns the hash of a file, and then tries to spoil it for other containers.
const MAIN: &str = "import hashlib, os
def main(args):
    if not os.path.exists(args['path']):
        return {}
    with open(args['path'], 'r+b' if args.get('spoil') else 'rb') as file:
        digest = hashlib.sha256(file.read()).hexdigest()
        if args.get('spoil'):
            file.truncate(1)
    return {'hash': digest}
";
const MODEL_BYTES: usize = 37 << 20;

/// It does not compress, and its chunks differ.
fn noise(size: usize) -> Vec<u8> {
    let mut block = vec![0; 100_003];
    StdRng::seed_from_u64(1).fill_bytes(&mut block);
    let mut noise = block.repeat(size.div_ceil(block.len()));
    noise.truncate(size);
    noise
}

fn hash(content: &[u8]) -> Value {
    format!("{:x}", Sha256::digest(content)).into()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn start(options: Options) -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), options);
    let user = ClientCommand::new(&node);
    (node, user)
}

/// Writes `f.zip`, which takes the client less time than a folder.
fn write_zip(user: &ClientCommand, files: &[(&str, &[u8])]) {
    let mut zip = ZipWriter::new(fs::File::create(user.home().join("f.zip")).unwrap());
    for (name, content) in files {
        zip.start_file(*name, SimpleFileOptions::DEFAULT.compression_method(CompressionMethod::Stored)).unwrap();
        std::io::Write::write_all(&mut zip, content).unwrap();
    }
    zip.finish().unwrap();
}

/// Runs a command, and returns how many chunks it has sent.
#[track_caller]
fn chunks_sent(user: &ClientCommand, line: &str) -> usize {
    let finished = user.run(&words(&format!("{line} -v")));
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished.stderr.lines().filter(|line| line.starts_with("PUT") && line.contains("/uploads/")).count()
}

#[track_caller]
fn hash_in(user: &ClientCommand, action: &str, path: &str) -> Value {
    user.json(&["action", "invoke", action, "-r", "-p", "path", path])["hash"].clone()
}

fn cached_large_files(node: &TestNode) -> usize {
    let entries = fs::read_dir(node.data_dir().join("containers/code")).unwrap().flatten();
    entries.filter(|entry| entry.path().join("content").exists()).count()
}

#[test]
fn a_model_is_sent_and_cached_once_and_saved_whole() {
    let (node, user) = start(Options::default());
    let (model, photo) = (noise(MODEL_BYTES), noise(5 << 20));
    write_zip(&user, &[("__main__.py", MAIN.as_bytes()), ("models/a.bin", &model), ("photos/1.jpg", &photo)]);
    assert_eq!(chunks_sent(&user, "action create f f.zip --kind python:default"), 10 + 2);
    assert_eq!(hash_in(&user, "f", "photos/1.jpg"), hash(&photo));
    assert_eq!(user.json(&words("action invoke f -r -p path models/a.bin -p spoil true"))["hash"], hash(&model));

    let edited = format!("{MAIN}# edited");
    write_zip(&user, &[("__main__.py", edited.as_bytes()), ("b.bin", &model), ("photos/1.jpg", &photo)]);
    assert_eq!(chunks_sent(&user, "action update f f.zip --kind python:default"), 0);
    assert_eq!(chunks_sent(&user, "action create copy f --copy"), 0);
    assert_eq!(hash_in(&user, "copy", "b.bin"), hash(&model));
    assert_eq!(hash_in(&user, "copy", "models/a.bin"), Value::Null);
    assert_eq!(cached_large_files(&node), 1);

    user.ok(&words("action get f --save-as saved.zip"));
    let mut saved = zip::ZipArchive::new(fs::File::open(user.home().join("saved.zip")).unwrap()).unwrap();
    assert_eq!(saved.len(), 3);
    for (name, expected) in [("b.bin", &model), ("photos/1.jpg", &photo)] {
        let mut content = Vec::new();
        std::io::copy(&mut saved.by_name(name).unwrap(), &mut content).unwrap();
        assert!(content == *expected, "{name}");
    }
    assert!(node.api().get("/actions/f").expect(413)["error"].as_str().unwrap().contains("too large to return"));
    assert_eq!(node.api().delete("/actions/f").expect(200)["exec"]["code"], Value::Null);
}

mod docker {
    use whisp_testkit::images::{Engine, Image, shell_and_nodejs_files};

    use super::*;

    /// Follows the only link in the archive of `/init`.
    const SERVER: &str = r"const fs = require('fs');
        let code;
        require('http').createServer(async (request, response) => {
            const body = JSON.parse(Buffer.concat(await request.toArray()));
            code ??= Buffer.from(body.value.code, 'base64').toString('latin1');
            const [target] = code.match(/[/]whisp-files[/].*?bin/);
            const hash = require('crypto').createHash('sha256').update(fs.readFileSync(target)).digest('hex');
            fs.truncate(target, (error) => response.end(JSON.stringify({ hash, write: error?.code, size: code.length })));
        }).listen(8080);";

    #[test]
    fn a_container_mounts_the_model_read_only() {
        let Some(engine) = Engine::find() else { return };
        let command = format!("CMD {}", json!(["/bin/node", "/app.js"]));
        let image = Image::import(engine, &shell_and_nodejs_files(SERVER), &[&command]);
        let config = "[containers]\nprewarm = []".to_owned();
        let (_node, user) = start(Options { backend: "docker", config, ..Options::default() });
        let model = noise(MODEL_BYTES);
        write_zip(&user, &[("index.js", b""), ("models/a.bin", &model)]);
        user.ok(&["action", "create", "f", "f.zip", "--docker", &image.name]);
        let result = user.json(&words("action invoke f -r"));
        assert_eq!((&result["hash"], &result["write"]), (&hash(&model), &json!("EROFS")));
        assert!(result["size"].as_u64().unwrap() < 10_000);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_build_sees_large_files_and_stores_its_own_once() {
        // An installation that does not fit into its cache is repeated in the build's sandbox.
        for config in ["", "[builds]\ncache = '1MB'"] {
            let (node, user) = start(Options { config: config.to_owned(), ..Options::default() });
            let model = noise(MODEL_BYTES);
            let command = "tail -c 9000000 m/kept > made && rm m/removed && printf x >> m/changed && \
                           python -c \"import tiny\"";
            let action = json!({ "function": "f.zip", "runtime": "python:default", "annotations": { "whisp-build": { "command": command } } });
            user.write("manifest.yaml", json!({ "packages": { "p": { "actions": { "f": action } } } }).to_string());
            let deploy = |edit: &str| {
                write_zip(
                    &user,
                    &[
                        ("__main__.py", format!("import tiny\n{MAIN}# {edit}").as_bytes()),
                        ("requirements.txt", b"--no-index\n--find-links wheels\ntiny\n"),
                        ("wheels/tiny-1-py3-none-any.whl", &crate::code_cache::wheel()),
                        ("m/kept", &model),
                        ("m/removed", &model[..9 << 20]),
                        ("m/changed", &model[..10 << 20]),
                        ("m/small", &model[..5 << 20]),
                    ],
                );
                let sent = chunks_sent(&user, "deploy");
                let stored = node.api().get("/actions/p/f?code=false").expect(200);
                assert!(annotation(&stored, "whisp-built").unwrap()["size"].as_u64().unwrap() < 4 << 20);
                (sent, annotation(&stored, "whisp-files").unwrap().clone())
            };
            let (_, files) = deploy("first");
            assert_eq!(deploy("second"), (0, files));
            assert_eq!(hash_in(&user, "p/f", "m/kept"), hash(&model));
            assert_eq!(hash_in(&user, "p/f", "m/small"), hash(&model[..5 << 20]));
            assert_eq!(hash_in(&user, "p/f", "made"), hash(&model[MODEL_BYTES - 9_000_000..]));
            assert_eq!(hash_in(&user, "p/f", "m/changed"), hash(&[&model[..10 << 20], b"x"].concat()));
            assert_eq!(hash_in(&user, "p/f", "m/removed"), Value::Null);

            node.api().delete("/uploads");
            user.ok(&words("export exported"));
            let zip = fs::File::open(user.home().join("exported/actions/p/f.zip")).unwrap();
            assert_eq!(zip::ZipArchive::new(zip).unwrap().by_name("m/removed").unwrap().size(), 9 << 20);
        }
    }

    #[test]
    fn a_failed_deployment_restores_the_model() {
        let (_node, user) = start(Options::default());
        let model = noise(MODEL_BYTES);
        let feed = json!({ "code": "function main() { return { error: 1 } }", "runtime": "nodejs:default" });
        let actions = json!({ "f": { "function": "f.zip", "runtime": "python:default" }, "feed": feed });
        let deploy = |model: &[u8], triggers: Value| {
            write_zip(&user, &[("__main__.py", MAIN.as_bytes()), ("a.bin", model)]);
            let manifest = json!({ "packages": { "p": { "actions": actions, "triggers": triggers } } });
            user.write("manifest.yaml", manifest.to_string());
            user.run(&["deploy"])
        };
        assert_eq!(deploy(&model, json!({})).code, 0);
        let failed = deploy(&model[..MODEL_BYTES - 1], json!({ "t": { "feed": "p/feed" } }));
        assert!(failed.code != 0 && failed.stdout.contains("updated action p/f"), "{failed:#?}");
        assert_eq!(hash_in(&user, "p/f", "a.bin"), hash(&model));
    }

    #[test]
    fn a_node_that_cannot_mount_a_model_still_runs_it() {
        let full_cache = Options { config: "[containers]\ncode_cache = '1MB'".to_owned(), ..Options::default() };
        for options in [full_cache, Options { unsafe_no_sandbox: true, ..Options::default() }] {
            let (_node, user) = start(options);
            let (model, photo) = (noise(MODEL_BYTES), noise(5 << 20));
            write_zip(&user, &[("__main__.py", MAIN.as_bytes()), ("m/a.bin", &model), ("m/1.jpg", &photo)]);
            user.ok(&words("action create f f.zip --kind python:default --memory 512"));
            assert_eq!([hash_in(&user, "f", "m/a.bin"), hash_in(&user, "f", "m/1.jpg")], [hash(&model), hash(&photo)]);
        }
    }

    #[test]
    fn each_refusal_names_its_setting() {
        let config = "[containers]\nmax_code_size = '20MB'\n[builds]\nmax_output = '10MB'".to_owned();
        let (_node, user) = start(Options { config, ..Options::default() });
        write_zip(&user, &[("a.bin", &noise(MODEL_BYTES))]);
        assert!(
            user.fails(2, &words("action create f f.zip --kind python:default")).contains("containers.max_code_size")
        );
        user.write("f/__main__.py", MAIN);
        for (size, setting) in [("15M", "builds.max_output"), ("21M", "containers.max_code_size")] {
            let build = json!({ "command": format!("truncate -s {size} model") }).to_string();
            let failed = user.run(&["action", "create", "f", "f", "-a", "whisp-build", &build]);
            assert!(failed.code != 0 && failed.stderr.contains(setting), "{failed:#?}");
        }
    }
}
