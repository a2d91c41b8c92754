//! Hosts, keys, TLS and `whisp property`.

use std::{fs, os::unix::fs::PermissionsExt};

use cluster_tests::{
    client_command::ClientCommand,
    feeds::dev_options,
    https,
    node::{Options, TestNode},
};
use serde_json::json;

use super::{program, start_with, words};

#[test]
fn properties_select_the_host_and_the_key() {
    let mut node = TestNode::start(program(), dev_options());
    let (host, key) = (format!("http://{}", node.address()), node.key().to_owned());
    let mut user = ClientCommand::unconfigured(program());
    let namespace =
        |user: &ClientCommand, flags: &[&str]| user.json(&[&["namespace", "list"], flags].concat())[0].take();

    // Without a key, a development node works at once.
    assert_eq!(namespace(&user, &["--apihost", &host]), "guest");
    let set = user.ok(&["property", "set", "--apihost", &host, "--auth", &key]);
    assert!(set.starts_with("ok: whisk auth set.") && set.ends_with(&format!("\nok: whisk API host set to {host}\n")));
    let file = user.home().join(".wskprops");
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("AUTH={key}\nAPIHOST={host}\n"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        user.ok(&words("property get --auth --apihost")),
        format!("whisk API host\t\t{host}\nwhisk auth\t\t{key}\n")
    );
    assert_eq!(user.ok(&words("property get --namespace -o raw")), "tester\n");
    let all = user.json(&words("property get"));
    assert_eq!((&all["apiversion"], &all["apibuild"]), (&json!("v1"), &node.api().get("//api/v1").json()["build"]));
    user.fails(1, &words("property set --apihost ftp://fn.test --auth a:b"));
    assert!(user.fails(2, &words("property set --auth a:b")).contains("would be lost"));
    user.ok(&words("property set --auth a:b --force"));
    user.ok(&["property", "set", "--auth", &key, "--force"]);
    user.ok(&["property", "set", "--auth", &key]);
    assert_eq!(namespace(&user, &[]), "tester");

    let verbose = user.run(&words("action list -v -i -i"));
    assert!(verbose.stderr.starts_with(&format!("GET {host}/api/v1/namespaces/_/actions: 200")), "{verbose:?}");

    let other = node.create_user("other");
    let windows = user.write("windows.props", format!("\u{feff}# a comment\r\nAPIHOST={host}/\r\nAUTH={other}\r\n"));
    user.set_variable("WSK_CONFIG_FILE", &windows);
    assert_eq!(namespace(&user, &[]), "other");
    assert_eq!(user.ok(&words("property unset --auth")), "ok: whisk auth unset.\n");
    assert_eq!(fs::read_to_string(&windows).unwrap(), format!("# a comment\nAPIHOST={host}/\n"));
    user.set_variable("WHISK_AUTH", "wrong:hunter2");
    let error = user.fails(145, &words("action list"));
    assert!(error.contains("check the key in WHISK_AUTH") && !error.contains("hunter2"), "{error}");
    assert_eq!(namespace(&user, &["-u", &key]), "tester");

    node.stop();
    let error = user.fails(3, &words("action list"));
    assert!(error.contains(&format!("cannot connect to {host}")) && error.contains("whisp start"), "{error}");
    assert_eq!(user.ok(&words("property get --apihost -o raw")), format!("{host}\n"));
}

#[test]
fn https_is_verified_and_never_falls_back_to_http() {
    let config = format!("{}{}", cluster_tests::cluster::RELAXED, https::LISTENER);
    let (node, user) = start_with(Options { config, ..dev_options() });
    let (secure, plain) = (https::address(&node).to_string(), node.address().to_string());
    let ca_file = user.write("ca.pem", format!("\u{feff}{}", https::cluster_ca(&node).replace('\n', "\r\n")));

    let error = user.fails(3, &["list", "--apihost", &plain, "-i"]);
    assert!(error.contains(&format!("write http://{plain}")), "{error}");
    user.ok(&["property", "set", "--apihost", &secure]);
    assert!(user.fails(3, &["list"]).contains("--ca-file"));
    assert!(user.fails(2, &words("list --ca-file echo.js")).contains("no PEM certificate"));
    assert!(user.fails(2, &words("list --cert ca.pem")).contains("--key"));
    user.ok(&words("list --insecure"));
    user.ok(&words("list --ca-file ca.pem"));
    user.ok(&words("property set --ca-file ca.pem"));
    assert_eq!(user.json(&words("property get --ca-file")), json!({ "ca-file": ca_file }));
    assert_eq!(user.ok(&words("namespace list")), "namespaces\ntester\n");

    // A production node rejects the development key.
    user.ok(&words("property unset --auth"));
    assert!(user.fails(145, &["list"]).contains("no key is set: run `whisp setup`"));
}
