//! A Docker engine of the test's own, with Whisp's image, and what an action must see in a container of that image.

use std::{ffi::OsStr, io::Write, net::SocketAddr, path::Path, process::Command};

use cluster_tests::{
    client::{ActionOptions, Api},
    machine,
    servers::{self, ServerProcess},
};
use serde_json::json;

use crate::packages::{debian_root, dist, documented, output, repository};

/// In the private `/run` of [`machine::own`].
const HOST: &str = "unix:///run/engine.sock";

const INSPECT: &str = r#"
import os, socket, urllib.request
def main(args):
    status = dict(line.split(":\t", 1) for line in open("/proc/self/status").read().splitlines() if ":\t" in line)
    commands = [open(f"/proc/{pid}/cmdline").read() for pid in os.listdir("/proc") if pid.isdigit()]
    return {
        "seccomp": status["Seccomp"],
        "capabilities": int(status["CapEff"], 16),
        "data": os.path.exists("/var/lib/whisp"),
        "token": "WHISP_TOKEN" in os.environ,
        "node": any("whisp\0start" in command for command in commands),
        "api": urllib.request.urlopen(os.environ["__OW_API_HOST"] + "/ping", timeout=30).status,
        "dns": bool(socket.gethostbyname(args["container"])),
        "outside": socket.create_connection((args["host"], args["port"]), 30).makefile().read(),
    }
"#;

/// Dropping it removes its containers and images.
pub struct Engine {
    daemon: ServerProcess,
    /// A server on another machine that answers `hello`.
    outside: SocketAddr,
}

/// Runs `test` in [namespaces of its own](machine::own), with an engine that has the image `whisp`.
pub fn with_image(test: impl FnOnce(&Engine) + Send + 'static) {
    let Some(root) = debian_root() else { return };
    let Some(dockerd) = servers::program("dockerd") else { return };
    // Before the network is gone: Cargo may have to download the sources whose licences are packaged.
    let packages = dist();
    machine::own(move || {
        let engine = Engine::start(&dockerd);
        output(engine.command("docker").arg("import").arg(root).arg("debian-root"));
        let build = documented("operate/run-in-docker.md", "Build the image");
        let build = build.lines().find(|line| line.starts_with("docker build")).unwrap();
        // The stock libraries come from npm and PyPI, which this namespace cannot reach.
        let build = build.replace("target/packages", "--build-arg BASE=debian-root --build-arg STOCK_LIBRARIES=false");
        let mut docker = engine.command("docker");
        output(docker.args(build.split(' ').skip(1)).arg(packages.path()).current_dir(repository("")));
        test(&engine);
    });
}

impl Engine {
    fn start(dockerd: &Path) -> Self {
        let listener = machine::outside();
        let outside = listener.local_addr().unwrap();
        std::thread::spawn(move || listener.incoming().try_for_each(|stream| stream?.write_all(b"hello")));

        let mut daemon = ServerProcess::new("dockerd");
        let mut command = Command::new("unshare");
        // Containers end with this PID namespace, even if the test is killed. The shell reaps orphans.
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", r#""$@"; exit"#, "sh"]);
        command.arg(dockerd).arg("--config-file").arg(daemon.write("daemon.json", "{}"));
        command.args(["--host", HOST, "--data-root=/run/engine", "--dns", &machine::OUTSIDE.to_string()]);
        // A relative parent keeps the containers inside the test's control groups.
        command.args(["--exec-opt=native.cgroupdriver=cgroupfs", "--cgroup-parent=docker"]);
        machine::run("mount", &["-o", "remount,size=5g", "/run"]);
        // Containers get the mode of the host's device, which is 600 on a machine without udev.
        machine::run("sh", &["-ec", "mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200"]);
        daemon.spawn(&mut command);
        daemon.wait_until(|| std::os::unix::net::UnixStream::connect(HOST.trim_start_matches("unix://")));
        Self { daemon, outside }
    }

    /// A client program, set to use this engine and none of the user's settings.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", self.daemon.dir());
        // BuildKit needs a plugin that Debian's client lacks.
        command.env("DOCKER_HOST", HOST).env("DOCKER_BUILDKIT", "0");
        command
    }

    #[track_caller]
    pub fn docker(&self, arguments: &[&str]) -> String {
        output(self.command("docker").args(arguments))
    }

    /// Creates the actions for [`Self::assert_actions_run`].
    pub fn create_actions(api: &Api) {
        let options = || ActionOptions { memory_mb: Some(128), ..ActionOptions::default() };
        api.put_action("inspect", "python:default", INSPECT, options());
        api.put_action("double", "nodejs:default", "function main(p) { return { n: 2 * p.n }; }", options());
    }

    /// Checks that Python and Node.js actions run in sandboxes, and reach the API and other hosts, and resolve
    /// the name of a running `container`.
    #[track_caller]
    pub fn assert_actions_run(&self, api: &Api, container: &str) {
        let result = |name, arguments| api.invoke(name, &arguments).expect(200)["response"]["result"].take();
        assert_eq!(result("double", json!({ "n": 21 })), json!({ "n": 42 }));
        assert_eq!(
            result(
                "inspect",
                json!({ "container": container, "host": self.outside.ip(), "port": self.outside.port() })
            ),
            json!({
                "seccomp": "2", "capabilities": 0, "data": false, "token": false, "node": false,
                "api": 200, "dns": true, "outside": "hello",
            })
        );
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // Removing the containers also removes their control groups.
        let logs = if std::thread::panicking() { "docker logs --tail 30 $id;" } else { "" };
        let script = format!("for id in $(docker ps --all --quiet); do {logs} docker rm --force $id; done");
        let _ = self.command("sh").args(["-c", &script]).status();
    }
}
