//! etcd on the same hosts, for comparison: the same faults, and the same question.

use std::{
    fs::File,
    process::{Child, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::failover::{Times, first_write};
use crate::{client::Api, network::Host, wait};

/// Timeout for a client with one request, as with Whisp.
const TIMEOUT: Duration = Duration::from_secs(5);
const START: Duration = Duration::from_secs(30);

/// Members with etcd's own settings. They end with it.
pub struct Etcd {
    hosts: Vec<Host>,
    members: Vec<Child>,
    folder: TempDir,
}

impl Etcd {
    /// One member on each host; `None`: there is no `etcd` here.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(hosts: &[Host]) -> Option<Self> {
        std::process::Command::new("etcd").arg("--version").output().ok()?;
        let folder = tempfile::Builder::new().prefix("whisp-etcd-").tempdir().expect("a folder in the temporary one");
        let mut etcd = Self { hosts: hosts.to_vec(), members: Vec::new(), folder };
        etcd.members = (0..hosts.len()).map(|number| etcd.launch(number)).collect();
        wait::until(START, "etcd to have a leader", || etcd.leader().is_some());
        Some(etcd)
    }

    fn launch(&self, number: usize) -> Child {
        let url = |number: usize, port: u16| format!("http://{}:{port}", self.hosts[number].address);
        let all: Vec<_> = (0..self.hosts.len()).map(|other| format!("n{other}={}", url(other, 2380))).collect();
        let log = File::options().create(true).append(true).open(self.folder.path().join(format!("n{number}.log")));
        let log = log.expect("a log file can be made");
        let mut command = self.hosts[number].command("etcd".as_ref());
        command
            .args(["--name", &format!("n{number}"), "--data-dir"])
            .arg(self.folder.path().join(format!("n{number}")));
        command.args(["--listen-client-urls", &url(number, 2379), "--advertise-client-urls", &url(number, 2379)]);
        command.args(["--listen-peer-urls", &url(number, 2380), "--initial-advertise-peer-urls", &url(number, 2380)]);
        command.args(["--initial-cluster", &all.join(",")]);
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a descriptor can be copied")).stderr(log);
        command.spawn().expect("etcd can be started")
    }

    /// A client of the member's HTTP API.
    pub fn api(&self, number: usize) -> Api {
        Api::with_timeout((self.hosts[number].address, 2379).into(), "", TIMEOUT)
    }

    fn leader(&self) -> Option<usize> {
        let status = |number: usize| {
            let reply = self.api(number).request("POST", "//v3/maintenance/status", Some(&json!({}))).ok()?;
            let status = reply.json();
            let text = |value: &Value| value.as_str().map(str::to_owned);
            Some((text(&status["header"]["member_id"])?, text(&status["leader"])?))
        };
        let members: Vec<_> = (0..self.hosts.len()).map(status).collect::<Option<_>>()?;
        members.iter().position(|(member, leader)| member == leader)
    }

    /// Kills its leader `kills` times.
    ///
    /// # Panics
    /// If a member does not come back, or nobody takes a write for long.
    pub fn kill_leaders(&mut self, kills: usize) -> Times {
        let body = json!({ "key": "a2V5", "value": "dmFsdWU=" });
        let mut times = Times::default();
        for _ in 0..kills {
            let victim = self.leader().expect("etcd has a leader");
            let killed = Instant::now();
            self.members[victim].kill().expect("a child can be killed");
            self.members[victim].wait().expect("a child can be waited for");
            let survivors: Vec<Api> =
                (0..self.hosts.len()).filter(|number| *number != victim).map(|number| self.api(number)).collect();
            let write = |survivor: &Api| survivor.request("POST", "//v3/kv/put", Some(&body));
            times.0.push(first_write(killed, &survivors, write));
            self.members[victim] = self.launch(victim);
            wait::until(START, "etcd to be whole again", || self.leader().is_some());
            sleep(Duration::from_secs(1));
        }
        times
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}
