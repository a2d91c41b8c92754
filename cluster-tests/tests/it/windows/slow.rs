//! A Wine prefix is slow to create, so each test has several steps.

use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt,
};

use cluster_tests::{
    apps::Visitor,
    background::Background,
    client_command::ClientCommand,
    https::{self, LISTENER},
    node::{Options, TestNode, program},
};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::wine::{Laptop, windows_path};
use crate::tls::start;

const SERVER: &str =
    "require('http').createServer((_, response) => response.end(process.env.WORD)).listen(process.env.PORT)";
const START: &str = "#!/bin/sh\nexport WORD=hello\nexec node server.js\n";
const MANIFEST: &str = r"packages:
  shop:
    actions:
      aux:
        function: src/aux-code
        secrets: [TOKEN]
        include:
          - [../shared/**/*.js, lib/]
        exclude:
          - src/aux-code/notes/*.md
";

#[test]
fn projects_deploy_as_from_linux() {
    let node = TestNode::start(program(), Options::default());
    let Some(laptop) = Laptop::connected_to(&node) else { return };
    let linux = ClientCommand::new(&node);
    an_app_has_the_same_archive(&node, &laptop.user, &linux);
    names_in_another_case_are_treated_as_a_node_and_git_treat_them(&laptop.user);
    a_manifest_deploys_and_exports(&node, &laptop.user, &linux);
    dev_deploys_each_save(&node, &laptop.user);
}

fn an_app_has_the_same_archive(node: &TestNode, windows: &ClientCommand, linux: &ClientCommand) {
    for (name, text) in [
        ("Procfile", "\u{feff}web: ./bin/start\r\n"),
        ("server.js", SERVER),
        ("web/public/café/prices.csv", "\u{feff}a,b\r\n"),
        (".gitignore", "/data/*.log\r\n"),
        (".whispignore", "data/draft.txt\r\n"),
        ("data/a.log", ""),
        ("data/draft.txt", ""),
        ("data/.env", "A=1"),
        (".docker/config.json", "{}"),
        ("node_modules/a/index.js", ""),
    ] {
        windows.write(&format!("my app/{name}"), text);
        linux.write(&format!("my app/{name}"), text);
    }
    windows.write("my app/bin/start", format!("\u{feff}{}", crlf(START)));
    fs::set_permissions(linux.write("my app/bin/start", START), fs::Permissions::from_mode(0o755)).unwrap();
    linux.ok(&["app", "deploy", "linux", "my app", "--kind", "nodejs", "--static", "web/public"]);

    let absolute = windows_path(&windows.home().join("my app"));
    for (name, path) in [("relative", r".\my app\"), ("drive", &absolute), ("verbatim", &format!(r"\\?\{absolute}"))] {
        windows.ok(&["app", "deploy", name, path, "--kind", "nodejs", "--static", r".\web\public\"]);
        assert_eq!(code(node, name), code(node, "linux"), "{path}");
    }
    let visitor = Visitor::new(node.address(), "relative");
    assert_eq!(visitor.get("/").text().unwrap(), "hello");
    assert_eq!(visitor.get("/café/prices.csv").bytes().unwrap(), "\u{feff}a,b\r\n");
}

fn names_in_another_case_are_treated_as_a_node_and_git_treat_them(windows: &ClientCommand) {
    windows.write("case/procfile", "web: sleep 1");
    let dry_run = ["app", "deploy", "case", "case", "--dry-run"];
    assert!(windows.run(&dry_run).stderr.contains("found no app"));

    for (name, text) in [("index.html", ""), ("Customers.CSV", ""), (".gitignore", "*.csv")] {
        windows.write(&format!("case/{name}"), text);
    }
    let listed = windows.ok(&dry_run);
    assert!(listed.contains("would upload index.html") && !listed.contains("would upload Customers"), "{listed}");

    windows.write("case/.whispignore", r"drafts\a.html");
    assert!(windows.run(&dry_run).stderr.contains(".whispignore:1: write `/` between folders"));
}

fn a_manifest_deploys_and_exports(node: &TestNode, windows: &ClientCommand, linux: &ClientCommand) {
    let value = File::open(windows.write("value", utf16("pässword\r\n"))).unwrap();
    assert!(windows.command(&["secret", "set", "TOKEN"]).stdin(value).status().unwrap().success());
    for user in [windows, linux] {
        user.write("shop [1]/src/aux-code/index.js", "exports.main = require('./lib/deep/token')");
        user.write("shop [1]/src/aux-code/notes/a.md", "");
        user.write("shared/deep/token.js", "module.exports = () => ({ token: process.env.TOKEN })");
    }
    linux.write("shop [1]/manifest.yaml", MANIFEST);
    linux.ok(&["deploy", "--project", "shop [1]"]);
    let from_linux = code(node, "shop/aux");

    let deploys_the_same = |project: &str| {
        linux.ok(&["action", "delete", "shop/aux"]);
        windows.ok(&["deploy", "--project", project]);
        assert_eq!(code(node, "shop/aux"), from_linux, "{project}");
    };
    for manifest in [crlf(MANIFEST), MANIFEST.replace('/', r"\")] {
        windows.write("shop [1]/manifest.yaml", utf16(&manifest));
        deploys_the_same("shop [1]");
    }
    assert_eq!(windows.json(&["action", "invoke", "shop/aux", "--result"]), json!({ "token": "pässword" }));

    linux.ok(&["export", "out/copy"]);
    windows.ok(&["export", r"out\copy"]);
    let exported = |user: &ClientCommand| fs::read_to_string(user.home().join("out/copy/manifest.yaml")).unwrap();
    assert_eq!(exported(windows), exported(linux));
    assert!(exported(windows).contains("shop/aux_.zip"), "{}", exported(windows));
    windows.ok(&["deploy", "--project", r"out\copy", "--dry-run"]);
}

fn dev_deploys_each_save(node: &TestNode, windows: &ClientCommand) {
    windows.write("live/index.html", "first");
    windows.write("live/pages/a.html", "first");
    let mut dev = Background::start(&mut windows.command(&["dev", "--remote", "tester", "--project", "live"]));
    dev.wait_for("ok: deployed");
    windows.write("live/pages/a.html", "second");
    let visitor = Visitor::new(node.address(), "live");
    dev.wait_until("the saved page", |_| (visitor.get("/pages/a.html").text().unwrap() == "second").then_some(()));
    dev.wait_for("ok: deployed");
    assert!(dev.end_with(Signal::INT).success(), "{}", dev.output());
    assert!(dev.output().contains("keeps running"), "{}", dev.output());
}

#[test]
fn keys_and_remote_administration_work_without_a_local_node() {
    let node = start(LISTENER);
    let Some(laptop) = Laptop::connected_to(&node) else { return };
    let user = &laptop.user;

    println!("the key file is where wsk looks");
    let key_file = laptop.on_drive_c("users/ada/.wskprops");
    fs::write(&key_file, utf16(&crlf(&fs::read_to_string(&key_file).unwrap()))).unwrap();
    assert!(user.ok(&["namespace", "list"]).contains("tester"));
    let (program, host) = (windows_path(&laptop.program), node.address());
    user.write("home.bat", format!("set HOME=C:\\users\r\n\"{program}\" property set --apihost http://{host}\r\n"));
    laptop.run("wine", &["cmd", "/c", "home.bat"]);
    assert!(laptop.on_drive_c("users/.wskprops").exists());

    println!("administration over HTTPS");
    user.write("token", utf16(&format!("{}\r\n", node.command(&["admin-token", "create", "laptop"]))));
    user.write("ca.pem", utf16(&crlf(&https::cluster_ca(&node))));
    let url = format!("https://localhost:{}", https::address(&node).port());
    let remote = ["--url", &url, "--token-file", "token", "--ca-file", "ca.pem"];
    let admin = |command: &[&str]| user.ok(&[command, &remote].concat());
    assert!(admin(&["status"]).contains("node-under-test"));
    let key = admin(&["user", "create", "alice"]);
    let namespaces = ["namespace", "list", "--apihost", &url, "--auth", key.trim()];
    assert!(user.ok(&[&namespaces[..], &["--ca-file", "ca.pem"]].concat()).contains("alice"));
    assert!(user.fails(3, &namespaces).contains("certificate"));
    admin(&["cluster", "backup", r"C:\users\ada\whisp.backup"]);
    let backup = laptop.on_drive_c("users/ada/whisp.backup");
    ClientCommand::new(&node).ok(&["cluster", "backup", "--verify", backup.to_str().unwrap()]);

    println!("commands that need a local node say so");
    user.ok(&["init"]);
    for (command, cause) in
        [("start", "needs the Whisp server"), ("status", "needs --url"), ("dev", "needs a local node")]
    {
        let message = user.fails(2, &[command]);
        assert!(message.contains(cause), "{message}");
    }
}

fn code(node: &TestNode, action: &str) -> String {
    let action: Value = node.api().get(&format!("/actions/{action}")).expect(200);
    action["exec"]["code"].as_str().expect("it has code").to_owned()
}

fn crlf(text: &str) -> String {
    text.replace('\n', "\r\n")
}

/// As `>` writes it in Windows PowerShell.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}
