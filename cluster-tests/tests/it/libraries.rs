//! `whisp runtimes`, with real npm and pip, and the stock libraries as actions see them.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use cluster_tests::{
    client::ActionOptions,
    node::{Options, TestNode, program},
    packages,
};
use serde_json::{Value, json};
use whisp_testkit::{cache, skip};

const USES_NODE_LIBRARIES: &str = "
function main() {
  const names = ['express', 'openwhisk', 'redis', 'uuid']
  return import('serialize-error').then(() => ({ types: names.map((name) => typeof require(name)) }))
}";
const USES_PYTHON_LIBRARIES: &str = "
import bs4, dateutil.parser, requests
def main(args):
    return {
        'text': bs4.BeautifulSoup('<p>hi', 'lxml').p.text,
        'year': dateutil.parser.parse('3 May 2001').year,
        'url': requests.Request('GET', 'http://h/', params={'a': 'b c'}).prepare().url,
    }
";

fn node_result() -> Value {
    json!({ "types": ["function", "function", "object", "object"] })
}

fn python_result() -> Value {
    json!({ "text": "hi", "year": 2001, "url": "http://h/?a=b+c" })
}

/// `whisp runtimes ARGUMENTS --json` under umask 077. Downloads are cached with those of the other tests.
fn runtimes(data_dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "umask 077 && exec \"$0\" \"$@\""]).arg(program());
    command.arg("runtimes").args(arguments).arg("--json").arg("--data-dir").arg(data_dir);
    command.env("npm_config_cache", cache::root().join("npm")).env("npm_config_prefer_offline", "true");
    command.env("PIP_CACHE_DIR", cache::root().join("pip")).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[track_caller]
fn printed(output: std::io::Result<Output>, exit_code: i32) -> Vec<Value> {
    let output = output.expect("whisp starts");
    assert_eq!(output.status.code(), Some(exit_code), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("a JSON array")
}

/// The entry of `whisp runtimes list` for the default kind of `family`.
pub(crate) fn default_runtime(data_dir: &Path, family: &str) -> Value {
    let is_default = |entry: &Value| entry["default"] == true && text(&entry["kind"]).starts_with(family);
    printed(runtimes(data_dir, &["list"]).output(), 0).into_iter().find(is_default).expect("./dev installs it")
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

#[track_caller]
fn run(node: &TestNode, kind: &str, code: &str, status: u16) -> Value {
    node.api().put_action("a", kind, code, ActionOptions::default());
    node.api().invoke("a", &json!({})).expect(status)["response"]["result"].take()
}

#[track_caller]
fn assert_world_readable(path: &Path) {
    let metadata = fs::symlink_metadata(path).expect("the path exists");
    let needed = if metadata.is_dir() { 0o005 } else { 0o004 };
    assert_eq!(metadata.permissions().mode() & needed, needed, "{}", path.display());
    if metadata.is_dir() {
        fs::read_dir(path)
            .expect("a directory")
            .for_each(|entry| assert_world_readable(&entry.expect("an entry").path()));
    }
}

/// Installs the libraries of `family` twice at once while a node runs, and checks that `code` works only afterwards.
fn install_while_running(family: &str, code: &str, expected: &Value) -> TestNode {
    let node = TestNode::start(program(), Options::default());
    let (data_dir, kind) = (node.data_dir(), format!("{family}:default"));
    let missing = run(&node, &kind, code, 502);
    assert!(missing.to_string().contains("whisp runtimes install"), "{missing}");
    assert_eq!(default_runtime(&data_dir, family)["libraries"]["state"], "missing");

    let installs = [(); 2].map(|()| runtimes(&data_dir, &["install", &kind]).spawn().expect("whisp starts"));
    let mut results = installs.map(|install| text(&printed(install.wait_with_output(), 0)[0]["result"]).to_owned());
    results.sort();
    assert_eq!(results, ["installed", "unchanged"]);
    assert_eq!(run(&node, &kind, code, 200), *expected);

    let libraries = &default_runtime(&data_dir, family)["libraries"];
    assert_eq!((text(&libraries["state"]), &libraries["omitted"]), ("installed", &json!([])));
    assert_world_readable(Path::new(text(&libraries["directory"])).parent().expect("the set"));
    node
}

#[test]
fn node_libraries_are_installed_while_the_node_runs() {
    install_while_running("nodejs", USES_NODE_LIBRARIES, &node_result());
}

#[test]
fn missing_tools_name_the_remedy_and_the_data_directory_can_still_be_restored_into() {
    let scratch = tempfile::tempdir().expect("a directory");
    let (root, data_dir) = (scratch.path(), scratch.path().join("data"));
    let python = default_runtime(&data_dir, "python");
    assert!(!data_dir.exists(), "`list` writes nothing");
    // A Node.js without npm beside it, and a Python in which neither pip nor venv can be imported.
    let copied =
        Command::new("cp").arg(text(&default_runtime(&data_dir, "nodejs")["program"])).arg(root.join("node")).status();
    assert!(copied.expect("cp starts").success());
    for module in ["pip.py", "venv.py"] {
        fs::write(root.join(module), "raise ImportError").expect("a file");
    }
    let config =
        format!("[cluster]\njoin = ['127.0.0.1:1']\n[runtimes.interpreters]\n'python:3' = {}", python["program"]);
    fs::write(root.join("whisp.toml"), config).expect("a file");
    let install = |kinds: &[&str]| {
        let mut command = runtimes(&data_dir, &["install"]);
        command.args(kinds).arg("--config").arg(root.join("whisp.toml"));
        command.envs(["PATH", "PYENV_ROOT", "PYTHONPATH"].map(|name| (name, root))).output()
    };
    let reports = printed(install(&[]), 1);
    assert_eq!(reports.len(), 2, "one failure does not stop the others: {reports:?}");
    assert!(text(&reports[0]["error"]).contains("apt-get install npm"), "{reports:?}");
    assert!(text(&reports[1]["error"]).contains("apt-get install python3-pip"), "{reports:?}");
    let unknown = install(&["go:1.20"]).expect("whisp starts");
    assert_eq!(unknown.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("`go:1.20` is not a Node.js or Python kind"));

    let simulated = Options { backend: "simulated", ..Options::default() };
    let (old, backup) = (TestNode::start(program(), simulated.clone()), root.join("backup"));
    let backup = backup.to_str().expect("UTF-8");
    old.api().put_action("kept", "nodejs:20", "", ActionOptions::default());
    old.command(&["cluster", "backup", backup]);
    let mut restored = TestNode::new(program(), simulated);
    fs::rename(data_dir.join("runtimes"), restored.data_dir().join("runtimes")).expect("the same file system");
    restored.command(&["cluster", "restore", backup]);
    restored.start_again();
    restored.use_key(old.key());
    restored.api().get("/actions/kept").expect(200);
}

mod slow {
    use super::*;

    /// Checks that every declared dependency is satisfied, and uses each package, time zones and CA certificates.
    const USES_EVERYTHING: &str = "
import importlib, importlib.metadata, os, ssl, sys
from packaging.requirements import Requirement
def main(args):
    modules = os.environ['__WHISP_STOCK'].split(',') + ['scrapy.crawler', 'twisted.internet.ssl', 'lxml.etree']
    for name in modules:
        importlib.import_module(name)
    installed = importlib.metadata.distributions(path=[os.environ['__WHISP_LIBRARIES']])
    for needed in [Requirement(text) for package in installed for text in package.requires or []]:
        if needed.marker is None or needed.marker.evaluate({'extra': ''}):
            assert importlib.metadata.version(needed.name) in needed.specifier, needed
    import netifaces, scrapy
    assert scrapy.Selector(text='<p>hi').css('p::text').get() == 'hi' and netifaces.AF_INET
    if sys.version_info >= (3, 9):
        importlib.import_module('zoneinfo').ZoneInfo('Europe/Berlin')
    paths = ssl.get_default_verify_paths()
    assert paths.cafile or paths.capath
    return {'kind': 'python:%d.%d' % sys.version_info[:2]}
";

    /// A node that finds the pinned conda interpreters only through `runtimes.search_path`, as a service would.
    fn node_with(kind: &str) -> Result<TestNode, String> {
        let root = std::env::var_os("WHISP_TEST_INTERPRETERS").map(PathBuf::from).filter(|root| root.is_dir());
        let root = root.ok_or("the pinned interpreters are not installed; run `./dev test --full`")?;
        let config = packages::stock_libraries(&program(), &[kind], &format!("search_path = [{root:?}]"))?;
        let environment = vec![("PATH", "/usr/sbin:/usr/bin:/sbin:/bin".to_owned())];
        Ok(TestNode::start(program(), Options { config, environment, ..Options::default() }))
    }

    fn assert_complete_set(kind: &str) {
        match node_with(kind) {
            Ok(node) => assert_eq!(run(&node, kind, USES_EVERYTHING, 200), json!({ "kind": kind })),
            Err(why) => skip(&why),
        }
    }

    #[test]
    fn python_3_9_to_3_11_get_complete_sets() {
        ["python:3.9", "python:3.10", "python:3.11"].into_iter().for_each(assert_complete_set);
    }

    #[test]
    fn python_3_12_to_3_14_get_complete_sets() {
        ["python:3.12", "python:3.13", "python:3.14"].into_iter().for_each(assert_complete_set);
    }

    #[test]
    fn all_versions_of_node_share_one_set() {
        let node = match node_with("nodejs") {
            Ok(node) => node,
            Err(why) => return skip(&why),
        };
        for kind in ["nodejs:20", "nodejs:22", "nodejs:24"] {
            assert_eq!(run(&node, kind, USES_NODE_LIBRARIES, 200), node_result(), "{kind}");
        }
    }

    #[test]
    fn python_libraries_are_installed_while_the_node_runs() {
        install_while_running("python", USES_PYTHON_LIBRARIES, &python_result());
    }

    #[test]
    fn an_outdated_set_is_replaced_only_by_a_complete_one() {
        let node = install_while_running("nodejs", USES_NODE_LIBRARIES, &node_result());
        let (data_dir, set) = (node.data_dir(), node.data_dir().join("runtimes/nodejs"));
        let inode = || fs::metadata(&set).expect("the set exists").ino();
        let before = inode();
        fs::write(set.join("installed.json"), r#"{"fingerprint": "of another release", "packages": {}}"#)
            .expect("a file");
        assert_eq!(default_runtime(&data_dir, "nodejs")["libraries"]["state"], "outdated");

        let mut offline = runtimes(&data_dir, &["install", "nodejs:default"]);
        offline.env("npm_config_offline", "true").env("npm_config_cache", data_dir.join("empty-cache"));
        assert!(text(&printed(offline.output(), 1)[0]["error"]).contains("ENOTCACHED"));
        assert_eq!(inode(), before, "a failed install keeps the previous set");

        fs::create_dir_all(data_dir.join("runtimes/.nodejs.staging/set/interrupted")).expect("a directory");
        assert_eq!(printed(runtimes(&data_dir, &["install", "nodejs:default"]).output(), 0)[0]["result"], "installed");
        assert!(inode() != before && !set.join("interrupted").exists());
        assert!(!data_dir.join("runtimes/.nodejs.staging").exists());
        assert_eq!(default_runtime(&data_dir, "nodejs")["libraries"]["packages"]["openwhisk"], "3.21.8");
        assert_eq!(run(&node, "nodejs:default", USES_NODE_LIBRARIES, 200), node_result());
    }

    #[test]
    fn a_shared_directory_is_compiled_and_read_only() {
        let config = match packages::stock_libraries(&program(), &["python:default"], "") {
            Ok(config) => config,
            Err(why) => return skip(&why),
        };
        let node = TestNode::start(program(), Options { config, ..Options::default() });
        assert_eq!(run(&node, "python:default", USES_PYTHON_LIBRARIES, 200), python_result());
        let inspect = "
import errno, os, requests
def main(args):
    mount = os.statvfs(requests.__file__)
    try:
        open(os.path.dirname(requests.__file__) + '/new.py', 'w')
    except OSError as error:
        refused = error.errno in (errno.EROFS, errno.EACCES)
        return {'compiled': os.path.exists(requests.__cached__), 'read_only': refused and bool(mount.f_flag & os.ST_RDONLY)}
";
        assert_eq!(run(&node, "python:default", inspect, 200), json!({ "compiled": true, "read_only": true }));
    }
}
