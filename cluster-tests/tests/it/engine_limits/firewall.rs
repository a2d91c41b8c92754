//! A node that cannot load its firewall rules. Scripts stand in for iptables, and the node lacks `CAP_NET_ADMIN`, so the
//! kernel refuses its nftables table.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
};

use cluster_tests::machine;
use tempfile::TempDir;

use super::*;

const NO_FIREWALL: &str = "containers.docker.unsafe_no_firewall = true";
const NO_NFTABLES: &str = "containers.unsafe_no_nftables = true";
const NOBODY: u32 = 65534;

const BROKEN: &str = "echo 'the tool is broken' >&2; exit 1";
/// Appends the rules that it is given to the file `rules`.
const WORKING: &str = r#"case $0 in *-restore) cat >>"${0%/*}/rules" ;; esac"#;

/// Returns a node that does not run yet, and the folder of its tools.
fn prepare(iptables: &str, user: Option<u32>, settings: &str) -> (TestNode, TempDir) {
    let tools = tempfile::tempdir().expect("a folder");
    let open = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a mode");
    let script = |name: &str, text: &str| {
        let path = tools.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("a script");
        open(&path, 0o755);
        path
    };
    for name in ["iptables", "iptables-save", "iptables-restore"] {
        script(name, iptables);
    }
    let whisp = match user {
        Some(_) => program(),
        None => script("whisp", &format!("exec setpriv --bounding-set=-net_admin {:?} \"$@\"", program())),
    };
    let socket = tools.path().join("engine.sock");
    let config =
        format!("containers.prewarm = []\ncontainers.mtu = 1500\ncontainers.docker.socket = {socket:?}\n{settings}");
    let environment = vec![("PATH", format!("{}:/usr/bin:/bin", tools.path().display()))];
    let node = TestNode::new(whisp, Options { backend: "docker", config, user, environment, ..Options::default() });
    let data_dir = node.data_dir().canonicalize().expect("a data directory");
    let owner = format!("{}:{}", data_dir.metadata().expect("a data directory").ino(), data_dir.display());
    start_engine(&socket, json!({}), json!({ "whisp.owner": owner }));
    open(tools.path(), 0o755);
    open(&socket, 0o666);
    (node, tools)
}

#[test]
fn a_node_starts_without_its_rules_only_with_the_setting_that_its_refusal_names() {
    machine::own(|| {
        for (iptables, user, cause, setting) in [
            (BROKEN, None, "iptables: the tool is broken", NO_FIREWALL),
            (BROKEN, Some(NOBODY), "only root can change the firewall", NO_FIREWALL),
            (WORKING, None, "the kernel refused the node's nftables table", NO_NFTABLES),
        ] {
            let (mut node, _tools) = prepare(iptables, user, "");
            node.launch();
            assert!(!node.ended(TIMEOUT).success());
            assert!(node.log().contains(cause) && node.log().contains(setting), "{}", node.log());

            let (mut node, _tools) = prepare(iptables, user, setting);
            node.start_again();
            wait::until(TIMEOUT, "the warning", || node.log().contains(cause));
            node.stop();
        }
    });
}

#[test]
fn containers_are_kept_from_the_nodes_own_ports_by_default() {
    machine::own(|| {
        let (mut node, tools) = prepare(WORKING, None, &format!("metrics.addr = '127.0.0.1:9233'\n{NO_NFTABLES}"));
        node.start_again();
        let rules = fs::read_to_string(tools.path().join("rules")).expect("rules");
        assert!(rules.contains("--dst-type LOCAL -p tcp -m tcp --dport 9233 -j DROP"), "{rules}");
        node.stop();
    });
}
