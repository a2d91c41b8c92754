//! The program as a shell sees it: its help, the name `wsk`, completions, manual pages and the join command.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use cluster_tests::{
    client_command::ClientCommand,
    feeds::TIMEOUT,
    network::Network,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::Value;

fn built() -> PathBuf {
    program()
}

fn simulated() -> Options {
    Options { backend: "simulated", ..Options::default() }
}

/// A user with `whisp` and `wsk` in `~/bin`.
fn installed(whisp: ClientCommand) -> ClientCommand {
    fs::create_dir(whisp.home().join("bin")).unwrap();
    for name in ["whisp", "wsk"] {
        symlink(built(), whisp.home().join("bin").join(name)).unwrap();
    }
    whisp
}

/// Makes `shell` run `script` as that user.
fn prepare<'a>(shell: &'a mut Command, user: &ClientCommand, script: &str) -> &'a mut Command {
    let path = format!("{}/bin:{}", user.home().display(), std::env::var("PATH").unwrap());
    shell.env_clear().env("HOME", user.home()).env("PATH", path).env("LANG", "C.UTF-8");
    shell.current_dir(user.home()).stdin(Stdio::null()).args(["-c", script])
}

/// The stdout of `script`, which must succeed and print no error.
#[track_caller]
fn run(shell: &str, user: &ClientCommand, script: &str) -> String {
    let output = prepare(&mut Command::new(shell), user, script).output().unwrap();
    let (stdout, stderr) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert!(output.status.success() && stderr.is_empty(), "{script}: {}\n{stdout}\n{stderr}", output.status);
    stdout
}

#[test]
fn only_the_name_wsk_omits_packages_and_prints_an_empty_id() {
    let node = TestNode::start(built(), simulated());
    let user = installed(ClientCommand::new(&node));
    let echo = ["action", "invoke", "/whisk.system/utils/echo", "--blocking"];
    wait::until(TIMEOUT, "the catalog", || user.run(&echo).code == 0);
    wait::until(TIMEOUT, "the record", || user.ok(&["activation", "list"]).contains("echo"));
    user.ok(&["trigger", "create", "idle"]);
    for (program, entity, id) in [("whisp", " whisk.system/utils/echo:", ""), ("wsk", " tester/echo:", " with id ")] {
        let table = run("sh", &user, &format!("{program} activation list"));
        assert!(table.contains(entity), "{table}");
        let fired = run("sh", &user, &format!("{program} trigger fire idle 2>/dev/null"));
        assert_eq!(fired, format!("ok: triggered /_/idle{id}\n"));
    }
}

#[test]
fn scripts_for_wsk_run_under_either_name() {
    let node = TestNode::start(built(), simulated());
    let user = installed(ClientCommand::unconfigured(built()));
    let (host, key) = (format!("http://{}", node.address()), node.key());
    let script = format!(
        "set -e
         wsk -i --apihost {host} -u {key} package create a
         whisp -i package --apihost={host} create b -i=true --auth {key}
         wsk --apihost {host} --json -u{key} activation list
         wsk package list --wrong 2>/dev/null || echo $?
         whisp package fly 2>/dev/null || echo $?
         whisp status --wrong 2>/dev/null || echo $?
         whisp -u {key} user create alice --data-dir none 2>/dev/null || echo $?"
    );
    assert_eq!(run("sh", &user, &script), "ok: created package a\nok: created package b\n[]\n1\n1\n2\n2\n");

    let (help, as_wsk) = (run("sh", &user, "whisp --help"), run("sh", &user, "wsk --help"));
    assert_eq!(help.lines().nth(2), Some("Get started:"));
    assert!(help.contains("\nRun a node:\n  start ") && help.contains("\n  deploy "), "{help}");
    assert!(as_wsk.contains("Usage: wsk ") && as_wsk.contains("\n  action ") && !as_wsk.contains("Run a node:"));
    for (line, part) in [
        ("wsk", "Usage: wsk "),
        ("whisp -i action", "\n  invoke "),
        ("wsk project", "\n  sync "),
        ("wsk project --help", "Usage: wsk project "),
        ("wsk property set --auth a:b", "Run 'wsk property get --auth'"),
    ] {
        let printed = run("sh", &user, line);
        assert!(printed.contains(part), "{line}: {printed}");
    }
}

#[test]
fn wsk_project_syncs_and_checks_the_flags_of_wskdeploy() {
    let (node, user) = super::start();
    let exists = |action: &str| node.api().get(&format!("/actions/p/{action}")).status == 200;
    let declare = |action: &str| {
        let actions = format!("{{{action}: {{function: echo.js}}}}");
        user.write("manifest.yaml", format!("project: {{name: s, packages: {{p: {{actions: {actions}}}}}}}\n"));
    };
    declare("a");
    for (line, advice) in [
        ("project deploy --namespace other", "the key is for 'tester'"),
        ("project deploy --config props", "WSK_CONFIG_FILE"),
        ("project sync --projectname s", "`project.name`"),
        ("project undeploy --projectname s", "--manifest"),
    ] {
        let refused = user.run(&super::words(line));
        assert!(refused.code != 0 && refused.stderr.contains(advice) && !exists("a"), "{refused:?}");
    }
    user.ok(&super::words("project deploy --namespace tester"));
    assert!(exists("a"));
    declare("b");
    user.ok(&super::words("project sync -n _"));
    assert!(exists("b") && !exists("a"));
}

#[test]
fn bash_completes_commands_and_flags() {
    let user = installed(ClientCommand::unconfigured(built()));
    let script = r#"
        complete_line() {
            COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
            "_$1" "$1" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}"
        }
        source <(whisp completions bash); source <(wsk completions bash)
        complete_line whisp acti
        complete_line whisp admin-token cr
        complete_line whisp api key create --ow
        complete_line wsk activation get --su
        set -o pipefail; whisp completions bash | head -c 0"#;
    assert_eq!(run("bash", &user, script), "action activation\ncreate\n--owner\n--summary\n");
}

/// A node that a shell has started; killed when dropped.
struct Joined(Child);

impl Drop for Joined {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the join command of `first` in `shell`, unchanged, and returns the new node's entry in `whisp node list`.
fn join(first: &TestNode, mut shell: Command) -> Value {
    let user = installed(ClientCommand::unconfigured(built()));
    let (line, log) = (first.command(&["token", "--join-command"]), user.home().join("log"));
    assert_eq!(line.lines().count(), 1, "{line}");
    // Bash executes a lone command in place of itself, so the child is the node.
    prepare(&mut shell, &user, &line).env("WHISP_BACKEND", "simulated").stderr(File::create(&log).unwrap());
    let _second = Joined(shell.spawn().unwrap());
    wait::eventually(Duration::from_secs(90), "the second node to be live", || {
        let mut nodes: Value = serde_json::from_str(&first.command(&["node", "list", "--json"])).unwrap();
        if nodes[1]["state"] == "live" { Ok(nodes[1].take()) } else { Err(fs::read_to_string(&log).unwrap()) }
    })
}

#[test]
fn the_join_command_adds_a_machine() {
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let network = Network::new(2);
    let (a, b) = (network.host(1), network.host(2));
    let arguments = ["--cluster-addr", &format!("{}:7233", a.address), "--token", "it's a $token with `quotes`"];
    let options = Options { host: Some(a.clone()), arguments: arguments.map(String::from).into(), ..simulated() };
    let second = join(&TestNode::start_without_user(built(), options), b.command(Path::new("bash")));
    assert_eq!(second["address"], format!("{}:7233", b.address));
}

#[test]
fn a_single_node_says_how_to_become_joinable() {
    let mut node = TestNode::start_without_user(built(), simulated());
    let refused = node.try_command(&["token", "--join-command"]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!((refused.status.code(), refused.stdout.len(), error.lines().count()), (Some(1), 0, 1));
    assert!(error.contains("restart it with --cluster-addr"), "{error}");

    node.stop();
    node.configure("[cluster]\naddr = \"127.0.0.1:0\"\n");
    node.start_again();
    let printed = node.try_command(&["token", "--join-command", "--json"]);
    assert!(String::from_utf8(printed.stderr).unwrap().contains("works only on its machine"));
    assert_eq!(serde_json::from_slice::<Value>(&printed.stdout).unwrap()["token"], node.command(&["token"]));
    assert_eq!(join(&node, Command::new("bash"))["name"], "node-2");
}

mod slow {
    use super::*;

    #[test]
    fn fish_and_zsh_complete_commands_and_flags() {
        let user = installed(ClientCommand::unconfigured(built()));
        let script = "whisp completions fish | source
                      complete -C 'whisp activation res' | cut -f1; complete -C 'whisp logs --fo' | cut -f1";
        assert_eq!(run("fish", &user, script), "result\n--follow\n");

        // zsh completes only in its line editor, which needs a terminal.
        let script = r#"
            zmodload zsh/zpty; zpty inner zsh -f -i
            zpty -w inner 'autoload compinit; compinit -u; source <(whisp completions zsh)'
            zpty -w inner 'whisp() { print -r -- "$*" >completed }'
            zpty -w inner $'whisp activa\t res\t --la\t'
            zpty -w inner exit
            zpty -r inner >/dev/null; cat completed"#;
        assert_eq!(run("zsh", &user, script), "activation result --last\n");
    }

    #[test]
    fn man_indexes_and_renders_the_pages() {
        let user = installed(ClientCommand::unconfigured(built()));
        assert_eq!(user.ok(&["man", "--out-dir", "man/man1"]), "");
        assert!(run("sh", &user, "lexgrog man/man1/*").contains("\"whisp-logs - "));
        let root = run("sh", &user, "man --warnings -M man whisp");
        assert!(root.contains("GET STARTED") && root.contains("whisp-action(1)"), "{root}");
        assert!(run("sh", &user, "man --warnings -M man whisp-api-key-create").contains("--owner"));
        assert!(user.fails(1, &["man", "--out-dir", "man/man1/whisp.1"]).contains("cannot create"));
    }
}
