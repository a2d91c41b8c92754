//! The same without being root: these tests run again as `nobody`, in a process of their own.

use std::{
    fs,
    io::Read,
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    process::Command,
    time::Duration,
};

use protocol::ByteSize;
use serde_json::{Value, json};
use whisp_sandbox::{NetworkOptions, SandboxConfig, SandboxHost};

use super::{
    dns::{NameServer, look_up},
    escapes::{self, Surroundings},
    exhaustion::EAT,
    join::join,
    lan::{DENIED, HOST, INTERNET, Lan, METADATA, Prober, accept_all, own_resolv_conf, sh},
    support::{World, assert_nothing_left, eventually, init_program, isolated, processes_with, python, run},
};

const NOBODY: &str = "65534";

/// The parent test, which is root, adds [`LATER_ADDRESS`] to the host when a connection arrives here.
const ADD_ADDRESS: &str = "127.0.0.1:4712";
const LATER_ADDRESS: &str = "192.0.2.9";

/// Copies a program, by a process of its own: while this one had the copy open for writing, a child that another test
/// starts would inherit that, and the copy could not be executed ("text file busy").
fn copy(from: &std::path::Path, to: &std::path::Path) {
    assert!(Command::new("cp").arg(from).arg(to).status().unwrap().success());
}

/// Runs ignored tests of this binary as `nobody`.
fn as_nobody(tests: &str, passed: usize) {
    // Neither the binaries nor the temporary folder of root's are for others to read.
    let folder = tempfile::Builder::new().prefix("whisp-nobody").tempdir_in("/tmp").unwrap();
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let (binary, init) = (folder.path().join("tests"), folder.path().join("whisp"));
    copy(&std::env::current_exe().unwrap(), &binary);
    copy(&init_program(), &init);
    let temporary = folder.path().join("tmp");
    fs::create_dir(&temporary).unwrap();
    std::os::unix::fs::chown(&temporary, Some(65534), Some(65534)).unwrap();
    let output = Command::new("setpriv")
        .args(["--reuid", NOBODY, "--regid", NOBODY, "--clear-groups", "--inh-caps=-all"])
        .arg(&binary)
        .args(["--ignored", "--nocapture", "--test-threads=1", tests])
        .env("WHISP_TEST_INIT", &init)
        .env("TMPDIR", &temporary)
        .current_dir("/")
        .output()
        .unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    eprintln!("{stdout}\n{stderr}");
    assert!(output.status.success());
    assert!(stdout.contains(&format!("{passed} passed")), "{stdout}");
}

#[test]
fn another_user_has_the_same_walls() {
    isolated(|| async { as_nobody("sandbox::unprivileged::as_nobody::", 4) });
}

#[test]
fn another_user_has_a_network_through_pasta() {
    isolated(|| async {
        let _lan = Lan::make();
        let _server = NameServer::start("127.0.0.1:53", 1);
        own_resolv_conf("nameserver 127.0.0.1\n");
        let requests = TcpListener::bind(ADD_ADDRESS).unwrap();
        std::thread::spawn(move || {
            let _request = requests.accept().unwrap();
            sh(&format!("ip address add {LATER_ADDRESS}/32 dev office"));
        });
        share_tun_device();
        as_nobody("sandbox::unprivileged::connected::", 2);
    });
}

#[test]
fn another_user_can_run_actions_on_an_offline_host() {
    isolated(|| async {
        share_tun_device();
        as_nobody("sandbox::unprivileged::offline::", 1);
    });
}

/// Some machines keep the tun device to root. Only the test's mount namespace sees the change.
fn share_tun_device() {
    sh("mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200");
}

/// Refuses to run an ignored test anywhere but in the process that [`as_nobody`] starts.
fn run_as_nobody(test: impl Future<Output = ()>) {
    assert!(
        whisp_testkit::isolation::is_active() && !rustix::process::geteuid().is_root(),
        "run the parent test instead"
    );
    run(test);
}

mod offline {
    use super::*;

    #[test]
    #[ignore = "run by `another_user_can_run_actions_on_an_offline_host`"]
    fn a_container_starts_and_a_missing_interface_is_reported() {
        run_as_nobody(async {
            let world = World::start(|_| {}).await;
            let mut sandbox = world.create("offline", ByteSize::mib(128)).await;
            let interfaces =
                python(&mut sandbox, "import socket; print(socket.if_nameindex())", &[], &[]).await.output().await;
            assert!(interfaces.contains("'lo'") && !interfaces.contains("'eth0'"), "{interfaces}");
            assert!(world.host.warnings().iter().any(|warning| warning.contains("default route")));
            sandbox.destroy().await;
            world.end().await;
        });
    }
}

mod connected {
    use super::*;

    #[test]
    #[ignore = "run by `another_user_has_a_network_through_pasta`"]
    fn allowed_networks_and_the_mtu_apply() {
        run_as_nobody(async {
            let [database, service, node_port] = ["127.0.0.1:5432", "198.51.100.2:6379", "198.51.100.2:7000"];
            for address in [database, service, node_port] {
                accept_all(TcpListener::bind(address).unwrap());
            }
            let mut network = NetworkOptions::default();
            [database, "198.51.100.2"].into_iter().try_for_each(|entry| network.access.add(entry)).unwrap();
            (network.access.node_ports, network.mtu) = (vec![7000], Some(1280));
            let world = World::start_with(|_| {}, network.clone()).await;
            let mut action = Prober::start(&world, "action").await;
            action.assert_reaches_only(&[database, service], &[node_port]).await;
            action.end().await;
            let mut sandbox = world.create("mtu", ByteSize::mib(64)).await;
            // 14 is IP_MTU.
            let program = "import socket; print(socket.create_connection(('203.0.113.1', 80)).getsockopt(0, 14))";
            assert_eq!(python(&mut sandbox, program, &[], &[]).await.output().await, "1280\n");
            sandbox.destroy().await;
            world.end().await;

            network.access.add(&format!("{HOST}:5432")).unwrap();
            let data = tempfile::tempdir().unwrap();
            let refused = SandboxHost::start_with(SandboxConfig::new(data.path(), 3233), network).await.unwrap_err();
            assert!(refused.to_string().contains("list 127.0.0.1 with the port instead"), "{refused}");
        });
    }

    #[test]
    #[ignore = "run by `another_user_has_a_network_through_pasta`"]
    fn the_internet_and_the_api_are_reached_and_the_host_is_not() {
        run_as_nobody(async {
            let world = World::start(|config| config.denied_networks.push(DENIED.parse().unwrap())).await;
            let warnings = world.host.warnings();
            assert!(warnings.iter().all(|warning| warning.contains("cgroup")), "{warnings:?}");
            let api = world.host.api_host().unwrap().to_string();
            accept_all(TcpListener::bind(&api).unwrap());
            accept_all(TcpListener::bind("0.0.0.0:2222").unwrap());
            let mut action = Prober::start(&world, "action").await;
            // Its first address is a copy of the host's, so connections to that one stay inside.
            assert!(action.address.starts_with(HOST), "{}", action.address);
            action
                .assert_reaches_only(&[&api, INTERNET], &[METADATA, &format!("{DENIED}:80"), "198.51.100.2:2222"])
                .await;
            action.assert_is_refused(&[METADATA, &format!("{DENIED}:80"), "198.51.100.2:2222"]).await;
            assert_eq!(look_up(&world, &["small.test", "large.test"]).await, ["192.0.2.1", "192.0.2.1"]);

            TcpStream::connect(ADD_ADDRESS).unwrap().read_to_end(&mut Vec::new()).unwrap();
            let later = format!("{LATER_ADDRESS}:2222");
            TcpStream::connect(&later).expect("the host has the new address");
            // The node learns of the address from the kernel, a moment after it was added.
            let deadline = std::time::Instant::now() + Duration::from_secs(60);
            while action.reaches(&[INTERNET], &[&later]).await != [INTERNET] {
                assert!(std::time::Instant::now() < deadline, "the host's new address stays reachable");
            }
            action.end().await;

            let around = Surroundings::make(world.data.path());
            let results = escapes::attempt_all(&world, &around).await;
            escapes::assert_closed(&results);
            drop(around);
            world.end().await;
            let own = rustix::process::getuid().as_raw();
            let pastas = || {
                let output = Command::new("ps").args(["-u", &own.to_string(), "-o", "comm="]).output().unwrap();
                String::from_utf8_lossy(&output.stdout)
                    .lines()
                    .filter(|line| line.starts_with("pasta") || line.starts_with("passt"))
                    .count()
            };
            eventually("no pasta is left", || pastas() == 0).await;
        });
    }
}

mod as_nobody {
    use super::*;

    #[test]
    #[ignore = "run by `another_user_has_the_same_walls`"]
    fn escapes() {
        run_as_nobody(async {
            for unsafe_no_sandbox in [true, false] {
                let world = World::start(|config| config.unsafe_no_sandbox = unsafe_no_sandbox).await;
                let around = Surroundings::make(world.data.path());
                let results = escapes::attempt_all(&world, &around).await;
                eprintln!("sandbox: {}\n{}", !unsafe_no_sandbox, serde_json::to_string_pretty(&results).unwrap());
                if unsafe_no_sandbox {
                    escapes::assert_open(&results, escapes::without_root());
                } else {
                    escapes::assert_closed(&results);
                }
                drop(around);
                world.end().await;
            }
        });
    }

    #[test]
    #[ignore = "run by `another_user_has_the_same_walls`"]
    fn a_joined_child() {
        run_as_nobody(async {
            let world = World::start(|_| {}).await;
            let around = Surroundings::make(world.data.path());
            let described = around.described(world.data.path(), json!([]), json!(["127.0.0.1"]), json!(["127.0.0.1"]));
            let mut sandbox = world.create("joins", ByteSize::mib(128)).await;
            let (zygote, running) = join(&mut sandbox, escapes::ESCAPES, &[&described], json!({})).await;
            let output = running.output().await;
            let results: Value = serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"));
            escapes::assert_closed(&results);
            drop(zygote);
            sandbox.destroy().await;

            // Its memory is watched although it is no descendant of process 1.
            let mut sandbox = world.create("eats", ByteSize::mib(64)).await;
            let hidden = format!("import ctypes\nctypes.CDLL(None).prctl(4, 0, 0, 0, 0)\n{EAT}");
            let (zygote, mut running) = join(&mut sandbox, &hidden, &[], json!({})).await;
            assert_eq!(running.line().await, "eating");
            eventually("it is killed for its memory", || sandbox.killed_for_memory()).await;
            tokio::time::timeout(Duration::from_secs(60), sandbox.exited()).await.expect("with everything in it");
            drop((zygote, running));
            sandbox.destroy().await;
            drop(around);
            world.end().await;
        });
    }

    #[test]
    #[ignore = "run by `another_user_has_the_same_walls`"]
    fn limits_and_stopping() {
        run_as_nobody(async {
            let world = World::start(|_| {}).await;
            let marker = format!("{}-child", world.data.path().display());
            let mut sandbox = world.create("eats", ByteSize::mib(64)).await;
            let running = python(&mut sandbox, EAT, &[], &[("MARKER", &marker)]).await;
            tokio::time::timeout(Duration::from_secs(60), sandbox.exited()).await.expect("it is killed");
            assert!(sandbox.killed_for_memory());
            drop(running);
            sandbox.destroy().await;

            let mut sandbox = world.create("stops", ByteSize::mib(64)).await;
            let count = "import time\nwhile True:\n  print('tick', flush=True)\n  time.sleep(0.01)";
            let mut running = python(&mut sandbox, count, &[], &[("MARKER", &marker)]).await;
            assert_eq!(running.line().await, "tick");
            sandbox.freeze().await.unwrap();
            let state = |pid: i32| {
                fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().rsplit(") ").next().unwrap().chars().next()
            };
            let pids = processes_with(&marker);
            assert_eq!(pids.len(), 1);
            eventually("it stands still", || state(pids[0]) == Some('T')).await;
            sandbox.thaw().await.unwrap();
            eventually("it goes on", || state(pids[0]) != Some('T')).await;
            sandbox.freeze().await.unwrap();
            drop(running);
            sandbox.destroy().await;
            assert_eq!(processes_with(&marker), Vec::<i32>::new());
            world.end().await;
        });
    }

    #[test]
    #[ignore = "run by `another_user_has_the_same_walls`"]
    fn an_abandoned_container_dies() {
        run_as_nobody(async {
            let world = World::start(|_| {}).await;
            let marker = format!("{}-child", world.data.path().display());
            let mut sandbox = world.create("orphan", ByteSize::mib(64)).await;
            let running = python(&mut sandbox, "import time\ntime.sleep(1000)", &[], &[("MARKER", &marker)]).await;
            assert_eq!(processes_with(&marker).len(), 1);
            sandbox.abandon();
            eventually("the container has died with the node's socket", || processes_with(&marker).is_empty()).await;
            drop(running);
            let World { data, host } = world;
            host.shutdown().await;
            assert_nothing_left(data.path()).await;
        });
    }
}
