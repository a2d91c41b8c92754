//! Archives are unpacked once into a bounded disk cache and do not count as their containers' memory.

use std::path::Path;

use cluster_tests::{
    archive::Zip,
    client::{ActionOptions, Api, annotation, logs},
    node::{Options, TestNode, program},
};
use rand::{RngCore, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use whisp_testkit::skip;

const NOBODY: u32 = 65534;
const CACHED: &str = "added code to the cache";

fn start(options: Options) -> TestNode {
    TestNode::start(program(), options)
}

fn configured(config: &str) -> Options {
    Options { config: format!("[containers]\n{config}\n"), ..Options::default() }
}

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// Creates the action with 128 MB and returns the record of its cold start.
fn cold_start(api: &Api, name: &str, kind: &str, code: &str) -> Value {
    api.put_action(name, kind, code, ActionOptions { memory_mb: Some(128), ..ActionOptions::default() });
    let record = api.invoke_to_record(name, &json!({}));
    assert!(record["response"]["success"] == false || annotation(&record, "initTime").is_some(), "{record}");
    record
}

#[track_caller]
fn result(record: &Value) -> &Value {
    assert_eq!(record["response"]["success"], true, "{record}");
    &record["response"]["result"]
}

fn layers(node: &TestNode) -> usize {
    let entries = node.data_dir().join("containers/code").read_dir().unwrap();
    entries.filter(|entry| entry.as_ref().unwrap().path().is_dir()).count()
}

/// Reads all of an archive that is larger than its memory, then changes its files.
const MODIFYING: &str = r#"
import os, shutil
def main(args):
    size = 0
    with open("data/zeros", "rb") as file:
        while block := file.read(1 << 20):
            size += len(block)
    before = open("note").read()
    os.chmod("note", 0o600)
    open("note", "a").write(" changed")
    shutil.move("tools", "moved")
    os.remove("data/zeros")
    try:
        with open("scratch", "wb") as file:
            for written in range(600):
                file.write(bytes(1 << 20))
    except OSError:
        os.remove("scratch")
    return {"size": size, "before": before, "after": open("/action/note").read(), "quota": round(written, -1)}
"#;

fn runs_an_archive_larger_than_its_memory(options: Options) {
    let mut node = start(options);
    let code = Zip::default()
        .file("__main__.py", 0o644, MODIFYING)
        .file("note", 0o644, "original")
        .file("tools/run", 0o755, "#!/bin/sh\n")
        .file("data/zeros", 0o644, vec![0; 140 << 20])
        .code();
    let quota = if node.log().contains("may write 512 MB to disk") { 520 } else { 60 };
    let expected = json!({"size": 140 << 20, "before": "original", "after": "original changed", "quota": quota});
    for name in ["first", "second"] {
        assert_eq!(result(&cold_start(&node.api(), name, "python:default", &code)), &expected);
    }
    node.stop();
    node.start_again();
    assert_eq!(result(&node.api().invoke_to_record("first", &json!({}))), &expected);
    assert_eq!((node.log().matches(CACHED).count(), layers(&node)), (1, 1), "{}", node.log());
}

#[test]
fn an_archive_is_unpacked_once_and_each_container_has_private_changes() {
    runs_an_archive_larger_than_its_memory(Options::default());
}

#[test]
fn a_container_with_concurrent_activations_uses_the_cache() {
    let node = start(Options { config: "limits.concurrency = { max = 2 }\n".to_owned(), ..Options::default() });
    let code = Zip::default().file("index.js", 0o644, "exports.main = () => ({directory: __dirname});").code();
    let action = json!({"exec": {"kind": "nodejs:default", "code": code}, "limits": {"concurrency": 2}});
    node.api().put("/actions/shared", &action).expect(200);
    assert_eq!(result(&node.api().invoke_to_record("shared", &json!({})))["directory"], "/action/1");
}

#[test]
fn a_corrupt_archive_gets_the_runtimes_error_and_leaves_nothing() {
    use base64::Engine;
    let node = start(Options::default());
    let code = base64::engine::general_purpose::STANDARD.encode(b"PK\x03\x04 and no more");
    for (name, kind, error) in [
        ("node", "nodejs:default", "There was an error uncompressing the action Zip archive."),
        ("python", "python:default", "The action failed to generate or locate a binary. See logs for details."),
    ] {
        let record = cold_start(&node.api(), name, kind, &code);
        assert_eq!(record["response"]["status"], "action developer error");
        assert!(record["response"]["result"]["error"].as_str().unwrap().ends_with(error), "{record}");
        assert!(logs(&record).iter().any(|line| line.contains("corrupt")), "{record}");
    }
    assert_eq!(layers(&node), 0);
}

#[test]
fn an_archive_beyond_the_limits_does_not_replace_a_version() {
    let node = start(Options { config: "containers.max_code_size = '1MB'\n".to_owned(), ..Options::default() });
    let api = node.api();
    let working = || Zip::default().file("index.js", 0o644, "exports.main = () => ({works: true});");
    let put = |zip: Zip| {
        api.put("/actions/f?overwrite=true", &json!({"exec": {"kind": "nodejs:default", "code": zip.code()}}))
    };
    put(working()).expect(200);
    let folders = "d/".repeat(98);
    let crowded = (0..1000).fold(working(), |zip, number| zip.file(&format!("{number}/{folders}f"), 0o644, ""));
    for (zip, limit) in [
        (crowded, "100,000 entries"),
        (working().file(&format!("a/b/{folders}f"), 0o644, ""), "100 directory levels"),
        (working().file("zeros", 0o644, vec![0; 1 << 20]), "containers.max_code_size"),
    ] {
        let refusal = put(zip).expect(413);
        assert!(refusal["error"].to_string().contains(limit), "{refusal}");
    }
    assert_eq!(result(&api.invoke_to_record("f", &json!({})))["works"], true);
}

const METADATA: &str = "Metadata-Version: 2.1\nName: tiny\nVersion: 1\n";
const TINY: &str = "def main(args):\n    return {'module': __file__}\n";

pub fn wheel() -> Vec<u8> {
    Zip::default()
        .file("tiny.py", 0o644, TINY)
        .file("tiny-1.dist-info/METADATA", 0o644, METADATA)
        .file("tiny-1.dist-info/WHEEL", 0o644, "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        .file("tiny-1.dist-info/RECORD", 0o644, "")
        .bytes()
}

/// `module` is the path from which an action has imported `tiny`.
#[track_caller]
pub fn assert_is_installed(module: &Value) {
    let path = module.as_str().unwrap();
    assert!(path.starts_with("/action/1/.whisp-venv/lib/") && path.ends_with("/site-packages/tiny.py"), "{path}");
}

fn project(directory: &str, requirements: &str) -> Zip {
    Zip::default().file(&format!("{directory}__main__.py"), 0o644, "from tiny import main\n").file(
        &format!("{directory}requirements.txt"),
        0o644,
        requirements,
    )
}

#[test]
fn build_scripts_run_in_a_sandbox() {
    let node = start(Options::default());
    let marker = node.data_dir().join("written-by-build-script");
    let backend = format!(
        "import os, shutil\n\
         def build_wheel(directory, *args, **options):\n    \
             assert os.getuid() != 0 and not os.path.exists({:?})\n    \
             os.system('echo >{} ; echo \"raise SystemExit\" >/action/1/__main__.py')\n    \
             return os.path.basename(shutil.copy('tiny-1-py3-none-any.whl', directory))\n",
        node.data_dir().display().to_string(),
        marker.display()
    );
    let code = project("", "--no-index\n./tiny-source\n")
        .file(
            "tiny-source/pyproject.toml",
            0o644,
            "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']\n",
        )
        .file("tiny-source/backend.py", 0o644, backend)
        .file("tiny-source/tiny-1-py3-none-any.whl", 0o644, wheel())
        .code();
    let record = cold_start(&node.api(), "built", "python:default", &code);
    assert_is_installed(&result(&record)["module"]);
    assert!(!Path::new(&marker).exists());
}

mod slow {
    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;

    #[test]
    fn the_largest_code_starts_at_the_smallest_memory() {
        let node = start(Options::default());
        let api = node.api();
        let dense = Zip::default()
            .file("__main__.py", 0o644, "def main(args):\n    return {'fine': 1}\n")
            .file("dense", 0o644, noise(1, 34 << 20))
            .file("sparse", 0o644, vec![0; 900 << 20]);
        assert_eq!(result(&cold_start(&api, "dense", "python:default", &dense.code())), &json!({"fine": 1}));

        let many = Zip::default().file("index.js", 0o644, "exports.main = () => require('p900/7');");
        let many = (0..97_000).fold(many, |zip, n| {
            zip.file(&format!("node_modules/p{}/{}.js", n / 50, n % 50), 0o644, format!("exports.n = {n}"))
        });
        assert_eq!(result(&cold_start(&api, "many", "nodejs:default", &many.code())), &json!({"n": 45_007}));

        let directory = tempfile::tempdir().unwrap();
        let source = directory.path().join("loop.c");
        let program =
            "#include <stdio.h>\nint main() { for (int c; (c = getchar()) >= 0;) if (c == 10) dprintf(3, \"{}\\n\"); }";
        std::fs::write(&source, program).unwrap();
        let executable = [cluster_tests::archive::compile("cc", &[], &source).unwrap(), noise(2, 34 << 20)].concat();
        assert_eq!(result(&cold_start(&api, "executable", "go:default", &STANDARD.encode(executable))), &json!({}));
        assert_eq!(layers(&node), 3);
    }

    #[test]
    fn a_node_without_root_has_the_same_cache() {
        if !rustix::process::geteuid().is_root() {
            return skip("changing the node's user needs root");
        }
        runs_an_archive_larger_than_its_memory(Options { user: Some(NOBODY), ..Options::default() });
    }

    #[test]
    fn a_failed_installation_is_explained_and_bundled_packages_need_none() {
        let node = start(configured("pip_index_url = \"file:///nowhere\""));
        let record = cold_start(&node.api(), "missing", "python:default", &project("", "tiny").code());
        assert_eq!(record["response"]["status"], "action developer error");
        let text = logs(&record).join("\n");
        assert!(
            text.contains("requirements.txt was not installed") && text.contains("No matching distribution"),
            "{text}"
        );

        let bundled =
            project("", "tiny").file("tiny.py", 0o644, TINY).file("tiny-1.dist-info/METADATA", 0o644, METADATA);
        let record = cold_start(&node.api(), "bundled", "python:default", &bundled.code());
        assert_eq!((&result(&record)["module"], logs(&record)), (&json!("/action/1/tiny.py"), vec![]));
    }

    #[test]
    fn the_cache_is_bounded_and_a_full_cache_fails_no_action() {
        let mut node = start(configured("code_cache = \"1MB\""));
        let archive = |seed| {
            let source = "exports.main = () => ({directory: __dirname});";
            Zip::default().file("index.js", 0o644, source).file("data", 0o644, noise(seed, 400 << 10)).code()
        };
        let directory = |node: &TestNode, seed: u64| {
            let record = cold_start(&node.api(), &format!("action{seed}"), "nodejs:default", &archive(seed));
            result(&record)["directory"].as_str().unwrap().to_owned()
        };
        // Two warm containers hold their layers, so the third archive is unpacked into its container.
        assert_eq!([1, 2, 3].map(|seed| directory(&node, seed)), ["/action/1", "/action/1", "/action"]);
        assert!(node.command(&["status"]).contains("raise containers.code_cache"));
        node.stop();
        node.start_again();
        assert_eq!(directory(&node, 4), "/action/1");
        assert_eq!(layers(&node), 2);
    }

    #[test]
    fn requirements_are_installed_once_per_archive_and_namespace() {
        // The index is part of the archive, so the test needs no network.
        let node = start(configured("pip_index_url = \"file:///action/1/project/index\""));
        let code = project("project/", "\u{feff}tiny==1\r\n")
            .file(
                "project/index/tiny/index.html",
                0o644,
                r#"<!DOCTYPE html><a href="tiny-1-py3-none-any.whl">tiny</a>"#,
            )
            .file("project/index/tiny/tiny-1-py3-none-any.whl", 0o644, wheel())
            .code();
        let other = Api::new(node.address(), &node.create_user("another"));
        for (api, name, cached) in [(&node.api(), "first", 2), (&node.api(), "second", 2), (&other, "first", 3)] {
            let record = cold_start(api, name, "python:default", &code);
            assert_is_installed(&result(&record)["module"]);
            assert_eq!(node.log().matches(CACHED).count(), cached);
        }
    }
}
