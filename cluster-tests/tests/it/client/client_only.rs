//! The client-only build: the server's commands, without a node of its own.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
};

use cluster_tests::{
    client_command::ClientCommand,
    node::{client_only_program, program},
};
use serde_json::json;

use super::words;

/// The manual pages of `program` by file name. There is one per command, with all its flags.
fn manual(program: PathBuf) -> BTreeMap<String, String> {
    let user = ClientCommand::unconfigured(program);
    user.ok(&words("man --out-dir man"));
    let files = fs::read_dir(user.home().join("man")).unwrap().map(Result::unwrap);
    files.map(|file| (file.file_name().into_string().unwrap(), fs::read_to_string(file.path()).unwrap())).collect()
}

#[test]
fn the_client_has_the_commands_and_flags_of_the_server() {
    let (client, server) = (manual(client_only_program()), manual(program()));
    assert_eq!(Vec::from_iter(client.keys()), Vec::from_iter(server.keys()));
    let different: Vec<&String> = client.keys().filter(|name| client[*name] != server[*name]).collect();
    let expected = ["-cluster-backup-key", "-cluster-backup", "-cluster-restore", "-doctor", "-runtimes", "-start", ""];
    let expected = expected.map(|command| format!("whisp{command}.1"));
    assert_eq!(different, Vec::from_iter(&expected));
    for name in different {
        assert!(client[name].contains("only the client") && !server[name].contains("only the client"), "{name}");
    }
}

#[test]
fn commands_that_need_the_server_say_what_to_do_instead() {
    let user = ClientCommand::unconfigured(client_only_program());
    for (line, advice) in [
        ("start", "whisp property set"),
        ("start --dev --memory=lots --no-such-flag", "whisp property set"),
        ("--json doctor --config whisp.toml", "whisp status --url"),
        ("runtimes", "the node's machine"),
        ("runtimes install python", "the node's machine"),
        ("cluster restore", "first node"),
        ("cluster backup-key key", "age-keygen"),
        ("cluster backup file --offline --merge a b", "backup FILE --url"),
        ("cluster backup --verify file", "where the server is installed"),
    ] {
        let error = user.fails(2, &words(line));
        assert!(error.contains("needs the Whisp server for Linux") && error.contains(advice), "{line}: {error}");
    }
    for line in ["status", "setup", "user create alice --data-dir .", "user block alice bobby", "cluster backup file"] {
        let error = user.fails(2, &words(line));
        assert!(error.contains("needs --url") && error.contains("admin-token create"), "{line}: {error}");
    }
    assert_eq!(fs::read_dir(user.home()).unwrap().count(), 0, "a refused command leaves no file");
    assert!(user.ok(&words("start --help")).contains("`whisp start` needs the Whisp server"));
    assert!(user.ok(&words("completions PowerShell")).contains("'whisp;action;invoke'"));
}

#[test]
fn the_client_deploys_invokes_and_administers() {
    let (node, operator) = super::start();
    let mut user = ClientCommand::unconfigured(client_only_program());
    user.set_variable("WHISP_ADMIN_URL", format!("http://{}", node.address()));
    user.set_variable("WHISP_ADMIN_TOKEN", node.command(&words("admin-token create laptop")));
    assert_eq!(user.json(&["status"])["pid"], node.status()["pid"]);
    user.ok(&words("setup alice"));

    user.write("echo.js", "function main(args) { return args }\n");
    user.write("manifest.yaml", "packages: {p: {actions: {echo: {function: echo.js}}}}\n");
    user.ok(&["deploy"]);
    let invoke = words("action invoke /alice/p/echo --result --param n 1");
    assert_eq!(user.json(&invoke), json!({ "n": 1 }));

    let file = user.home().join("backup");
    user.ok(&words("cluster backup backup"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(operator.ok(&["cluster", "backup", "--verify", file.to_str().unwrap()]).contains("is intact"));

    let link = operator.home().join("wskdeploy");
    symlink(client_only_program(), &link).unwrap();
    let mut wskdeploy = ClientCommand::unconfigured(link);
    wskdeploy.set_variable("WSK_CONFIG_FILE", user.home().join(".wskprops"));
    let project = user.home().to_str().unwrap();
    wskdeploy.ok(&["-p", project, "undeploy"]);
    assert_eq!(user.json(&words("action list")), json!([]));
    wskdeploy.ok(&["-p", project]);
    assert_eq!(user.json(&invoke), json!({ "n": 1 }));
}
