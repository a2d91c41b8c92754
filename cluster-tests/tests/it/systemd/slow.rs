//! Each test boots one machine and takes many steps in it, because a boot takes long.

use serde_json::json;

use super::{
    forks::{DOWNLOAD, assert_forks_keep_their_limits},
    guest::{GuestNode, START},
};
use crate::vm::Vm;

const SERVICE: &str = "/sys/fs/cgroup/system.slice/whisp.service";
const USER_SCOPES: &str = "/sys/fs/cgroup/user.slice/user-1000.slice/user@1000.service/app.slice";

const ADD_DELEGATE: &str = "add Delegate=yes to whisp.service";

/// The unit that the previous release documented.
const PREVIOUS_UNIT: &str = "[Unit]
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
ExecStart=/usr/local/bin/whisp start --config /etc/whisp.toml
Restart=on-failure
RestartPreventExitStatus=2 4
RestartSec=2
TimeoutStopSec=330
KillMode=mixed";

#[test]
fn the_shipped_unit_runs_actions_within_kernel_limits() {
    let Some(vm) = Vm::boot("") else { return };
    for (user, settings) in [("root", ""), ("whisp", ""), ("root", "UMask=0077")] {
        let node = start_service(&vm, user, "/deploy/whisp.service", settings);
        assert_eq!(node.warnings(""), [""; 0]);
        node.assert_plain_and_zipped_actions_run();
        // On a reload, systemd resets the controllers of groups that it manages.
        vm.run("systemctl daemon-reload");
        node.assert_kernel_limits_below(SERVICE);
        assert_stop_waits_for_an_activation(&vm, &node);
        stop_service(&vm, node);
    }
}

#[test]
fn forks_keep_their_limits_with_and_without_root() {
    let Some(vm) = Vm::boot("") else { return };
    // Files count as memory without root, or without these devices for scratch disks.
    vm.run("modprobe loop");
    for (user, prelude) in [("root", DOWNLOAD), ("whisp", "")] {
        let node = start_service(&vm, user, "/deploy/whisp.service", "");
        assert_forks_keep_their_limits(&vm, &node, prelude);
        stop_service(&vm, node);
    }
}

#[test]
fn other_ways_to_start_work_on_a_kernel_without_landlock() {
    let Some(vm) = Vm::boot("lsm=lockdown,yama") else { return };
    the_other_layers_remain(&vm);
    root_without_delegation_keeps_kernel_limits(&vm);
    another_user_without_delegation_polls(&vm);
    vm.run("systemctl start user@1000.service");
    shared_groups_are_left_alone(&vm);
    a_delegated_scope_is_used_and_restored(&vm);
    a_containers_root_group_is_used(&vm);
}

/// As in CI, the container has no systemd, and other processes run beside the node.
#[test]
fn the_test_script_delegates_a_containers_group() {
    let Some(vm) = Vm::boot("") else { return };
    vm.write("/cgroup.sh", include_str!("../../../../.ci/dev/cgroup.sh"));
    let script = format!(
        "umount /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup; mount -t tmpfs none /run/systemd
        sleep 1000 &
        source /cgroup.sh; use_delegated_cgroup
        {START}; wait"
    );
    vm.write("/container.sh", &script);
    let command = "systemd-run --unit=container -p Delegate=yes unshare --cgroup --mount bash -eu /container.sh";
    let node = GuestNode::start(&vm, "root", command);
    assert_eq!(node.warnings("cgroup"), [""; 0]);
    assert!(node.call("inspect")["cgroup"].as_str().unwrap().starts_with("/dev-test/whisp-w"));
    node.assert_hog_is_killed(true);
}

/// The steps are in `small_server/steps.py`, and run in the guest.
#[test]
fn the_package_serves_apps_on_a_small_server() {
    let Some(vm) = Vm::boot_small_server() else { return };
    run_steps(&vm, "before-reboot");
    vm.reboot();
    run_steps(&vm, "after-reboot");
}

fn run_steps(vm: &Vm, phase: &str) {
    let steps = vm.run(&format!("python3 /test/steps.py list {phase}"));
    assert_ne!(steps, "");
    for step in steps.lines() {
        eprintln!("{:.0?} after boot: {step}", vm.booted.elapsed());
        eprintln!("{}", vm.run(&format!("python3 /test/steps.py run {step}")));
    }
}

fn the_other_layers_remain(vm: &Vm) {
    let node = start_service(vm, "root", "/deploy/whisp.service", "TasksMax=600");
    let warnings = node.warnings("");
    assert!(matches!(&warnings[..], [only] if only.contains("Landlock") && only.contains("lsm=")), "{warnings:?}");
    let seen = node.call("inspect");
    assert_eq!(json!([seen["seccomp"], seen["capabilities"], seen["data"]]), json!(["2", "0000000000000000", false]));
    assert_ne!(seen["uid"], 0);
    assert_eq!(vm.run(&format!("cat {SERVICE}/whisp-w*/pids.max")), "300");
    stop_service(vm, node);
}

fn root_without_delegation_keeps_kernel_limits(vm: &Vm) {
    vm.write("/deploy/previous.service", PREVIOUS_UNIT);
    // With controllers enabled in the unit's group, systemd could not start this command.
    let mut node = start_service(vm, "root", "/deploy/previous.service", "ExecStop=/bin/true");
    let warnings = node.warnings("cgroup");
    assert!(matches!(&warnings[..], [only] if only.contains("outside") && only.contains(ADD_DELEGATE)), "{warnings:?}");
    node.assert_hog_is_killed(true);
    let group = node.assert_pauses_and_resumes_below("/sys/fs/cgroup");
    assert_eq!(vm.run(&format!("cat {group}/../cpu.weight")), "100");
    assert_eq!(vm.run("systemctl show --property=NRestarts --value whisp"), "0");

    // A frozen container outside the unit outlives a crash, so the next start must remove it.
    vm.wait_for(&format!("grep 'frozen 1' {group}/cgroup.events"));
    let frozen = vm.run(&format!("paste -s -d , {group}/cgroup.procs"));
    vm.run("systemctl kill --kill-whom=main --signal=KILL whisp");
    vm.wait_for("systemctl show --property=NRestarts whisp | grep =1");
    node.connect();
    vm.wait_for(&format!("! ps -p {frozen}"));
    stop_service(vm, node);
}

fn another_user_without_delegation_polls(vm: &Vm) {
    let node = start_service(vm, "whisp", "/deploy/previous.service", "");
    node.assert_only_polls_in(SERVICE, ADD_DELEGATE);
    node.assert_hog_is_killed(false);
    stop_service(vm, node);
}

/// A desktop terminal is a scope that its user can write but that is not delegated.
fn shared_groups_are_left_alone(vm: &Vm) {
    for (name, delegate, remedy) in [("terminal", "no", "terminal.scope is not delegated"), ("shared", "yes", "share")]
    {
        let node = start_in_user_scope(vm, name, delegate, &format!("sleep 1000 & {START}; wait"));
        let group = format!("{USER_SCOPES}/{name}.scope");
        node.assert_only_polls_in(&group, remedy);
        vm.run(&format!("grep -x $(pgrep -n sleep) {group}/cgroup.procs"));
        node.call("inspect");
        node.terminate();
    }
}

fn a_delegated_scope_is_used_and_restored(vm: &Vm) {
    let node = start_in_user_scope(vm, "own", "yes", &format!("{START}; sleep 1000"));
    let group = format!("{USER_SCOPES}/own.scope");
    assert_eq!(node.warnings("cgroup"), [""; 0]);
    node.assert_kernel_limits_below(&group);
    node.terminate();
    assert_eq!(vm.run(&format!("cd {group}; cat cgroup.type cgroup.subtree_control")), "domain");
}

/// Like a privileged container: the node and its parent are in the root of a cgroup namespace.
fn a_containers_root_group_is_used(vm: &Vm) {
    let inside = format!("umount /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup; {START}; sleep 1000");
    let script = format!("systemd-run --unit=container -p Delegate=yes unshare --cgroup --mount sh -c '{inside}'");
    let node = GuestNode::start(vm, "root", &script);
    assert_eq!(node.warnings("cgroup"), [""; 0]);
    assert!(node.call("inspect")["cgroup"].as_str().unwrap().starts_with("/whisp-w"));
    node.assert_hog_is_killed(true);
    node.terminate();
}

/// The activation ends when the test kills its child with SIGKILL. A SIGTERM from systemd would have come first.
fn assert_stop_waits_for_an_activation(vm: &Vm, node: &GuestNode<'_>) {
    let code = "import subprocess\ndef main(args): return {'status': subprocess.run(['sleep', '1000']).returncode}";
    node.put("wait", "python:default", code, 128);
    let api = node.api.clone();
    let call = std::thread::spawn(move || api.invoke("wait", &json!({})));
    let sleep = vm.wait_for("pgrep -x sleep");
    vm.run("systemctl stop --no-block whisp");
    vm.wait_for("systemctl show --property=SubState whisp | grep stop-sigterm");
    vm.run(&format!("kill -KILL {sleep}"));
    assert_eq!(call.join().unwrap().expect(200)["response"]["result"], json!({ "status": -9 }));
}

/// Installs `unit` with further `settings`, and with the shipped drop-in unless `user` is root.
fn start_service<'a>(vm: &'a Vm, user: &'a str, unit: &str, settings: &str) -> GuestNode<'a> {
    vm.run(&format!(
        "cd /etc/systemd/system
        cp {unit} whisp.service
        rm -rf whisp.service.d
        mkdir whisp.service.d
        [ {user} = root ] || cp /deploy/unprivileged.conf whisp.service.d
        printf '[Service]\\n{settings}\\n' >whisp.service.d/test.conf
        systemctl daemon-reload"
    ));
    GuestNode::start(vm, user, &format!("systemctl start whisp # {unit} {settings}"))
}

fn stop_service(vm: &Vm, node: GuestNode<'_>) {
    let result = vm.run("systemctl stop whisp; systemctl show --property=Result --value whisp");
    assert_eq!(result, "success");
    vm.run(&format!("test ! -e {SERVICE}"));
    node.assert_nothing_is_left();
}

fn start_in_user_scope<'a>(vm: &'a Vm, name: &str, delegate: &str, command: &str) -> GuestNode<'a> {
    let script = format!(
        "XDG_RUNTIME_DIR=/run/user/1000 systemd-cat setpriv --reuid alice --regid alice --clear-groups \
         systemd-run --user --scope --unit={name} -p Delegate={delegate} sh -c '{command}' >/dev/null 2>&1 &"
    );
    GuestNode::start(vm, "alice", &script)
}
