//! System programs from a channel and from the host, and the host's folders.

use std::{fs, os::unix::fs::PermissionsExt};

use cluster_tests::{apps::Visitor, background::Background, client_command::ClientCommand, wait};
use serde_json::json;
use whisp_testkit::channel::Channel;

use super::{TIMEOUT, downloaded, start};

const SHELL: &str = "
import subprocess
def main(args):
    return {'output': subprocess.getoutput(args['script'])}
";

const MANIFEST: &str = "
apps:
  site: {source: site, programs: ffmpeg}
packages:
  default:
    actions:
      script: {function: shell.py, programs: [ffmpeg=6]}
";

fn output(client: &ClientCommand, action: &str, script: &str) -> String {
    let result = client.json(&["action", "invoke", action, "--result", "-p", "script", script]);
    result["output"].as_str().expect("the script's output").to_owned()
}

/// An app that responds with the output of `script`.
fn write_site(client: &ClientCommand, script: &str) {
    let output = format!("JSON.stringify(require('child_process').execSync('{script}').toString().trim())");
    let server = format!("require('http').createServer((_, reply) => reply.end({output})).listen(process.env.PORT)");
    client.write("site/package.json", "{}");
    client.write("site/server.js", server);
}

fn write_folder(client: &ClientCommand, name: &str, programs: &str) {
    client.write(&format!("{name}/__main__.py"), SHELL);
    client.write(&format!("{name}/environment.yml"), format!("dependencies: [{programs}]"));
}

fn channel() -> Channel {
    let channel = Channel::start();
    for (name, version) in [("ffmpeg", "6.1"), ("ffmpeg", "7.1"), ("sox", "14"), ("unlisted", "1")] {
        channel.publish_program(name, version);
    }
    channel
}

#[track_caller]
fn assert_says(client: &ClientCommand, arguments: &[&str], succeeds: bool, texts: &[&str]) {
    let finished = client.run(arguments);
    assert_eq!(finished.code == 0, succeeds, "{finished:#?}");
    assert!(texts.iter().all(|text| finished.stderr.contains(text)), "{texts:?}: {finished:#?}");
}

#[test]
fn functions_and_apps_get_the_allowed_programs_that_they_list() {
    let channel = channel();
    let node = start(channel.config());
    let client = ClientCommand::new(&node);
    client.write("shell.py", SHELL);
    write_site(&client, "ffmpeg");
    client.write("manifest.yaml", MANIFEST);
    assert_says(&client, &["deploy"], true, &[]);
    assert_eq!(Visitor::new(node.address(), "site").json("/"), json!("ffmpeg 7.1"));

    // Neither a refused list nor an update of the code takes the programs away.
    client.write("manifest.yaml", MANIFEST.replace("ffmpeg=6", "unlisted"));
    assert_says(&client, &["deploy"], false, &["toolchains.allowed_programs"]);
    assert_says(&client, &["action", "update", "script", "shell.py"], true, &[]);
    assert_eq!(output(&client, "script", "ffmpeg"), "ffmpeg 6.1");

    write_folder(&client, "folder", "sox, unlisted");
    client.write("folder/Aptfile", "sox");
    let update = ["action", "update", "folder", "folder"];
    assert_says(&client, &update, true, &["not installed: unlisted", "Aptfile is not read"]);
    write_folder(&client, "folder", "sox=99");
    assert_says(&client, &update, false, &["No packages fit"]);
    assert_eq!(output(&client, "folder", "sox; command -v unlisted"), "sox 14");

    assert!(node.command(&["toolchain", "list"]).contains("programs "));
}

#[test]
fn a_stalled_installation_delays_no_other() {
    let channel = channel();
    let node = start(channel.config());
    let client = ClientCommand::new(&node);
    write_folder(&client, "stalled", "ffmpeg");
    channel.set_stalled(true);
    let _stalled = Background::start(&mut client.command(&["action", "create", "stalled", "stalled"]));
    wait::until(TIMEOUT, "the download to begin", || channel.downloads() > 0);
    channel.set_stalled(false);
    node.command(&["toolchain", "install", "nodejs"]);
    assert_eq!(node.metric("node_toolchain_installs_total"), 1.0, "the first one has not even failed yet");
}

#[test]
fn a_host_folder_is_read_only_and_exists_only_for_its_namespaces() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o777)).unwrap();
    fs::write(folder.path().join("weights"), "42").unwrap();
    let node = start(format!("host_folders.models = {{ path = {:?}, namespaces = ['tester'] }}", folder.path()));
    let (owner, other) = (ClientCommand::new(&node), ClientCommand::with_key(&node, &node.create_user("other")));
    for client in [&owner, &other] {
        client.write("shell.py", SHELL);
        client.ok(&["action", "create", "shell", "shell.py"]);
    }
    let read = "cat /whisp/folders/models/weights";
    assert_eq!(output(&owner, "shell", read), "42");
    assert!(output(&owner, "shell", "touch /whisp/folders/models/new").contains("Read-only"));
    assert_eq!(output(&other, "shell", "ls -A /whisp/folders"), "");
    write_site(&owner, read);
    assert_says(&owner, &["app", "deploy", "site", "site"], true, &[]);
    assert_eq!(Visitor::new(node.address(), "site").json("/"), json!("42"));
}

mod slow {
    use super::*;

    #[test]
    fn a_list_counts_once_against_the_quota_and_goes_with_its_last_version() {
        let channel = channel();
        let node = start(format!("{}keep_unused = '0s'", channel.config()));
        let client = ClientCommand::new(&node);
        node.command(&["limits", "quota", "tester", "--storage", "150 KB"]);
        write_folder(&client, "video", "ffmpeg");
        write_folder(&client, "audio", "sox");
        for name in ["first", "second"] {
            assert_says(&client, &["action", "create", name, "video"], true, &[]);
        }
        assert_says(&client, &["action", "create", "third", "audio"], false, &["quota"]);
        for name in ["first", "second"] {
            client.ok(&["action", "delete", name]);
        }
        wait::until(TIMEOUT, "the programs to be removed", || downloaded(&node).is_empty());
        assert_says(&client, &["action", "create", "third", "audio"], true, &[]);
    }

    #[test]
    fn conda_forges_python_packages_satisfy_those_of_requirements_txt() {
        let node = start("[toolchains]\ndownload = true".to_owned());
        let client = ClientCommand::new(&node);
        write_folder(&client, "job", "numpy");
        client.write("job/requirements.txt", "opt-einsum==3.3.0");
        let code = "import numpy, opt_einsum\ndef main(args):\n    return {'output': numpy.__file__}";
        client.write("job/__main__.py", code);
        assert_says(&client, &["action", "create", "job", "job"], true, &[]);
        assert!(output(&client, "job", "none").starts_with("/whisp/toolchains/python-"));
    }

    #[test]
    fn debians_chromium_prints_a_page() {
        if !fs::exists("/etc/chromium.d").unwrap() {
            return whisp_testkit::skip("Debian's Chromium is not installed");
        }
        let node = start(String::new());
        let client = ClientCommand::new(&node);
        client.write("shell.py", SHELL);
        client.ok(&["action", "create", "shell", "shell.py", "--memory", "512"]);
        let script = "chromium --headless --no-sandbox --host-resolver-rules='MAP * ~NOTFOUND' \
            --print-to-pdf=/tmp/page.pdf data:,hello; head -c 4 /tmp/page.pdf";
        let printed = output(&client, "shell", script);
        assert!(printed.ends_with("%PDF"), "{printed}");
    }
}
