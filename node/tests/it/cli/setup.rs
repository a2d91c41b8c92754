//! `whisp setup`.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::{Command, Stdio},
    rc::Rc,
};

use serde_json::{Value, json};

use super::{
    command, is_one_line,
    node::{Node, WHISP},
    told,
};

const NOBODY: u32 = 65534;

/// `whisp ARGUMENTS`, run by a user whose home is `home`.
fn user(home: &Path, data_dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(WHISP);
    command.env_clear().env("HOME", home).env("WHISP_DATA_DIR", data_dir).args(arguments);
    command
}

#[test]
fn setup_leads_from_a_starting_node_to_a_working_client() {
    let (home, data) = (tempfile::tempdir().unwrap(), Rc::new(tempfile::tempdir().unwrap()));
    let run = |arguments: &[&str]| told(&user(home.path(), data.path(), arguments).output().unwrap());
    let file = home.path().join(".wskprops");

    let (code, _, error) = run(&["setup", "--timeout", "0"]);
    assert!(code == 3 && is_one_line(&error) && error.contains("start one with `whisp start"), "{error}");
    assert!(!file.exists());

    let mut early = user(home.path(), data.path(), &["setup", "--example", "--timeout", "120"]);
    let early = early.stdout(Stdio::piped()).spawn().unwrap();
    let node = Node::start_on(data.clone(), &[]);
    let (code, out, _) = told(&early.wait_with_output().unwrap());
    let key = told(&node.ask(&["user", "get", "whisp"])).1;
    let host = format!("http://{}", node.status()["api_addr"].as_str().unwrap());
    assert!(code == 0 && !out.contains(&key), "{out}");
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("APIHOST={host}\nAUTH={key}\n"));
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    let next: Vec<_> = out.split_once("Next: whisp ").unwrap().1.split(' ').collect();
    assert_eq!(run(&next), (0, "{}".to_owned(), String::new()), "the simulated backend echoes its arguments");

    assert!(run(&["setup", "--example"]).1.contains("Kept the existing action greet"));
    assert_eq!(run(&["package", "create", "hello"]).0, 0, "the example leaves the projects' name free");
    assert_eq!(told(&node.ask(&["user", "get", "whisp"])).1, key);

    let foreign = "# mine\nAPIHOST=https://other.test\nAUTH=a:b\nNAMESPACE=other\n";
    fs::write(&file, foreign).unwrap();
    let (code, _, error) = run(&["setup"]);
    assert!(code == 1 && is_one_line(&error) && error.contains("--force"), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), foreign);
    let saved: Value = serde_json::from_str(&run(&["setup", "alice", "--force", "--json"]).1).unwrap();
    assert_eq!(saved, json!({ "apihost": host, "namespace": "alice", "file": file }));
    let key = told(&node.ask(&["user", "get", "alice"])).1;
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("# mine\nAPIHOST={host}\nAUTH={key}\n"));
    assert_eq!(run(&["setup", "bob"]).2, "whisp: Subject name must be at least 5 characters");
}

#[test]
fn under_sudo_the_file_is_written_as_the_invoking_user() {
    if !rustix::process::geteuid().is_root() {
        return whisp_testkit::skip("changing the user needs root");
    }
    let node = Node::start(&[]);
    let directory = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let setup = |sudo_command: &str, name: &str| {
        let mut sudo = command(WHISP);
        sudo.env("SUDO_UID", NOBODY.to_string()).env("SUDO_GID", NOBODY.to_string()).env("SUDO_COMMAND", sudo_command);
        sudo.env("WSK_CONFIG_FILE", directory.path().join(name)).env("WHISP_DATA_DIR", node.data_dir().path());
        told(&sudo.args(["setup", "--example"]).output().unwrap())
    };
    let owner = |name: &str| directory.path().join(name).metadata().map(|it| (it.uid(), it.gid())).unwrap();

    let (code, _, error) = setup("/usr/bin/whisp setup --example", "user");
    assert!(code == 1 && error.contains("permission denied"), "the directory is root's: {error}");
    assert_eq!(setup("/bin/bash", "root").0, 0);
    assert_eq!(owner("root").0, 0, "a root shell keeps its key for itself");

    chown(directory.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    assert_eq!(setup("/usr/bin/whisp setup --example", "user").0, 0);
    assert_eq!(owner("user"), (NOBODY, NOBODY));
}
