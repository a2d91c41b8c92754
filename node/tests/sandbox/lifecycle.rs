//! Life and end of a sandbox: what a payload finds, freezing, refusals.

use std::{
    collections::HashSet,
    fs,
    io::{Read, Write},
    path::PathBuf,
    time::Duration,
};

use protocol::ByteSize;
use whisp_sandbox::SandboxError;

use super::support::{World, eventually, hide_cgroup_v2, isolated, python, start};

const HELLO: &str = r#"
import os, socket, json
status = {name: value.strip() for name, _, value in (line.partition(":") for line in open("/proc/self/status"))}
s = socket.socket(fileno=3); s.sendall(b"hi")
open("/action/mine", "w").write("x"); open("/tmp/mine", "w").write("x"); open("/dev/shm/mine", "w").write("x")
open("/dev/stdout", "w").write("")
print(json.dumps({
  "cwd": os.getcwd(), "env": dict(os.environ), "fds": sorted(int(f) for f in os.listdir("/proc/self/fd")), "pid": os.getpid(),
  "pids": sorted(int(p) for p in os.listdir("/proc") if p.isdigit()),
  "caps": [status[k] for k in ("CapInh", "CapPrm", "CapEff", "CapAmb")], "nnp": status["NoNewPrivs"], "seccomp": status["Seccomp"],
  "groups": status["Groups"], "uid": os.getuid(), "host": socket.gethostname(),
}), flush=True)
s.recv(1)
"#;

#[test]
fn a_payload_finds_its_world_and_nothing_else() {
    isolated(|| async {
        let world = World::start(|_| {}).await;
        let mut sandbox = world.create("wsk_1_hello", ByteSize::mib(128)).await;
        let mut running = python(&mut sandbox, HELLO, &[], &[("GREETING", "hello")]).await;
        let mut told = [0; 2];
        if running.connection.read_exact(&mut told).is_err() {
            panic!("{}", running.output().await);
        }
        assert_eq!(&told, b"hi");
        let line = running.line().await;
        let found: serde_json::Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert_eq!(found["cwd"], "/action");
        assert_eq!(found["host"], "wsk-1-hello");
        // Python adds LC_CTYPE for itself.
        assert_eq!(found["env"]["GREETING"], "hello");
        assert_eq!(found["env"]["HOME"], "/action");
        assert!(found["env"].get("PATH").is_none());
        // The fifth is the folder being listed.
        assert_eq!(found["fds"].as_array().unwrap().len(), 5, "{found}");
        assert_eq!(found["pids"], serde_json::json!([found["pid"]]));
        assert_eq!(found["caps"], serde_json::json!(vec!["0000000000000000"; 4]));
        assert_eq!(found["nnp"], "1");
        assert_eq!(found["seccomp"], "2");
        assert_eq!(found["groups"], "");
        assert!(found["uid"].as_u64().unwrap() >= 0x7000_0000);
        assert!(sandbox.is_alive());
        running.connection.write_all(b".").unwrap();
        tokio::time::timeout(Duration::from_secs(60), sandbox.exited()).await.expect("process 1 ends with its payload");
        assert!(!sandbox.is_alive());
        assert!(!sandbox.killed_for_memory());
        sandbox.destroy().await;
        world.end().await;
    });
}

#[test]
fn freezing_stops_and_thawing_continues() {
    isolated(|| async {
        for (has_freezer, unsafe_no_sandbox) in [(true, false), (true, true), (false, false), (false, true)] {
            if !has_freezer {
                hide_cgroup_v2();
            }
            let world = World::start(|config| config.unsafe_no_sandbox = unsafe_no_sandbox).await;
            let mut sandbox = world.create("freezes", ByteSize::mib(128)).await;
            let echo = "import socket\ns = socket.socket(fileno=3)\nwhile True:\n  d = s.recv(1)\n  if not d: break\n  s.sendall(d)";
            let mut running = python(&mut sandbox, echo, &[], &[]).await;
            let mut byte = [0];
            let connection = &mut running.connection;
            connection.write_all(b"1").unwrap();
            connection.read_exact(&mut byte).unwrap();
            sandbox.freeze().await.unwrap();
            connection.write_all(b"2").unwrap();
            connection.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            assert_eq!(connection.read_exact(&mut byte).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
            sandbox.thaw().await.unwrap();
            connection.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            connection.read_exact(&mut byte).unwrap();
            assert_eq!(&byte, b"2");
            // A frozen one can be destroyed, and one that is only dropped goes as well.
            sandbox.freeze().await.unwrap();
            drop(sandbox);
            world.end().await;
        }
    });
}

#[test]
fn a_program_that_cannot_run_is_an_error_and_leaves_nothing() {
    isolated(|| async {
        let world = World::start(|_| {}).await;
        let mut sandbox = world.create("broken", ByteSize::mib(64)).await;
        let error = start(&mut sandbox, vec!["/no/such/program".to_owned()], &[]).await.map(drop).unwrap_err();
        assert!(error.to_string().contains("/no/such/program"), "{error}");
        let again = start(&mut sandbox, vec!["/bin/true".to_owned()], &[]).await.map(drop).unwrap_err();
        assert!(matches!(again, SandboxError::InUse));
        sandbox.destroy().await;
        world.end().await;
    });
}

/// The cold start benchmark checks the start time that this buys.
#[test]
fn creation_takes_a_prepared_sandbox_and_the_pool_is_refilled() {
    isolated(|| async {
        let world = World::start(|config| config.ready = 2).await;
        for round in 0..4 {
            // Sandboxes are prepared one at a time, so the first is complete once the second exists.
            eventually("the pool is refilled", || sandbox_namespaces().len() == 2).await;
            let prepared = sandbox_namespaces();
            let mut sandbox = world.create(&format!("prepared_{round}"), ByteSize::mib(64)).await;
            let program = "import os; print(os.readlink('/proc/self/ns/pid'), end='')";
            let used = PathBuf::from(python(&mut sandbox, program, &[], &[]).await.output().await);
            assert!(prepared.contains(&used), "{used:?} is not among {prepared:?}");
            sandbox.destroy().await;
        }
        world.end().await;
    });
}

/// A preparation that outlasted the shutdown would create the parent cgroups again.
#[test]
fn shutdown_waits_for_a_sandbox_that_is_being_prepared() {
    isolated(|| async {
        let init = super::support::init_program();
        let script = format!("#!/bin/sh\necho >>/tmp/starts\n/bin/sleep 0.5\nexec '{}' \"$@\"\n", init.display());
        fs::write("/tmp/slow-init", script).unwrap();
        super::support::tool("chmod", &["+x", "/tmp/slow-init"]);
        let world = World::start(|config| (config.ready, config.init_program) = (2, "/tmp/slow-init".into())).await;
        // The reaper and the first sandbox came before it.
        eventually("the refill begins", || fs::read("/tmp/starts").unwrap().len() == 3).await;
        world.host.shutdown().await;
        assert_eq!(super::support::processes_with("/tmp/slow-init"), [0; 0]);
        super::support::assert_nothing_left(world.data.path()).await;
    });
}

/// The PID namespaces nested in that of the test.
fn sandbox_namespaces() -> HashSet<PathBuf> {
    let own = fs::read_link("/proc/self/ns/pid").unwrap();
    let processes = fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter_map(|process| fs::read_link(process.path().join("ns/pid")).ok())
        .filter(|namespace| *namespace != own)
        .collect()
}
