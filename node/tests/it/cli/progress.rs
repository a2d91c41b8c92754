//! Progress bars: on a terminal only, and never in a command's stdout.

use std::{
    fs::{self, File},
    io::Read,
    os::fd::{FromRawFd, OwnedFd},
    path::Path,
    process::{Child, Stdio},
    ptr,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{
    GUEST, command,
    node::{Node, WHISP},
    request, told,
};

/// A command whose stderr is a terminal.
struct OnTerminal {
    child: Child,
    terminal: File,
    shown: Vec<u8>,
}

impl OnTerminal {
    fn start(data_dir: &Path, arguments: &[&str]) -> Self {
        let (mut master, mut slave) = (0, 0);
        let size = libc::winsize { ws_row: 24, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the pointers are valid or null, and nothing else owns the new descriptors.
        let (terminal, slave) = unsafe {
            assert_eq!(libc::openpty(&mut master, &mut slave, ptr::null_mut(), ptr::null(), &size), 0);
            (File::from_raw_fd(master), OwnedFd::from_raw_fd(slave))
        };
        let mut command = command(WHISP);
        command.args(arguments).arg("--data-dir").arg(data_dir).env("TERM", "xterm");
        Self { child: command.stdout(Stdio::piped()).stderr(slave).spawn().unwrap(), terminal, shown: Vec::new() }
    }

    /// Reads what the command has drawn. Returns false once it has exited.
    fn read(&mut self) -> bool {
        let mut buffer = [0; 4096];
        let length = self.terminal.read(&mut buffer).unwrap_or(0);
        self.shown.extend(&buffer[..length]);
        length > 0
    }

    fn shown(&self) -> String {
        String::from_utf8_lossy(&self.shown).into_owned()
    }

    /// The stdout of a successful command, and what it drew.
    fn finish(mut self) -> (String, String) {
        while self.read() {}
        let shown = self.shown();
        let (code, out, _) = told(&self.child.wait_with_output().unwrap());
        assert_eq!(code, 0, "{shown}");
        (out, shown)
    }
}

#[test]
fn backup_and_restore_draw_a_bar_and_erase_it() {
    let (node, scratch) = (Node::start(&["--dev"]), tempfile::tempdir().unwrap());
    let path = |name: &str| scratch.path().join(name).to_str().unwrap().to_owned();
    let is_erased = |shown: &str| shown.ends_with("\x1b[2K");

    let (out, shown) = OnTerminal::start(node.data_dir().path(), &["cluster", "backup", &path("a")]).finish();
    let megabytes = fs::metadata(path("a")).unwrap().len() as f64 / f64::from(1 << 20);
    assert_eq!(out, format!("{}: {megabytes:.1} MB, contains secrets", path("a")));
    assert!(shown.contains("written") && is_erased(&shown), "{shown:?}");

    let (out, shown) = OnTerminal::start(node.data_dir().path(), &["cluster", "backup", &path("b"), "--json"]).finish();
    let json: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(json, json!({ "file": path("b"), "bytes": fs::metadata(path("b")).unwrap().len(), "encrypted": false }));
    assert_eq!(shown, "");
    assert!(!told(&node.ask(&["cluster", "backup", &path("c")])).2.contains('\x1b'));

    let (out, shown) = OnTerminal::start(path("new").as_ref(), &["cluster", "restore", &path("a")]).finish();
    assert!(out.starts_with(&format!("restored {} into {};", path("a"), path("new"))), "{out}");
    assert!(shown.contains("checked [") && is_erased(&shown), "{shown:?}");
}

#[test]
fn drain_waits_for_running_activations_on_a_terminal_or_on_request() {
    let (node, scratch) = (Node::start(&["--dev", "--node-name", "busy"]), tempfile::tempdir().unwrap());
    let (started, gate) = (scratch.path().join("started"), scratch.path().join("gate"));
    let address = node.status()["api_addr"].as_str().unwrap().to_owned();
    let code = json!({ "run": { "noted_in": started, "until": gate } }).to_string();
    let action = json!({ "exec": { "kind": "nodejs:20", "code": code } }).to_string();
    assert_eq!(request(&address, "PUT /api/v1/namespaces/_/actions/held", GUEST, "", &action).0, 200);
    assert_eq!(request(&address, "POST /api/v1/namespaces/_/actions/held", GUEST, "", "{}").0, 202);
    let deadline = Instant::now() + Duration::from_secs(60);
    while !started.exists() {
        assert!(Instant::now() < deadline, "the activation does not start");
        std::thread::sleep(Duration::from_millis(20));
    }

    assert_eq!(told(&node.ask(&["node", "drain"])), (0, String::new(), String::new()), "a script does not wait");
    let (code, _, error) = told(&node.ask(&["node", "drain", "busy", "--wait", "--timeout", "0"]));
    assert!(code == 1 && error.contains("the drain continues (1 running, 0 waiting)"), "{error}");
    let unwatched = OnTerminal::start(node.data_dir().path(), &["node", "drain", "--wait=false"]);
    assert_eq!(unwatched.finish(), (String::new(), String::new()));

    let mut watched = OnTerminal::start(node.data_dir().path(), &["node", "drain"]);
    while !watched.shown().contains("draining busy: 1 running, 0 waiting") {
        assert!(watched.read(), "it ended early: {:?}", watched.shown());
    }
    fs::write(gate, "").unwrap();
    assert!(!watched.finish().1.contains("the drain continues"));
    assert_eq!(told(&node.ask(&["node", "drain", "--wait", "--timeout", "0"])).0, 0);
}
