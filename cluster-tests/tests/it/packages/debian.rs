//! A fresh Debian system, booted by systemd-nspawn in a network namespace that has only loopback.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use cluster_tests::{
    proc,
    servers::{self, ServerProcess, Signal},
    transcript::Reader,
    wait,
};

use super::{failure, output};

const TIMEOUT: Duration = Duration::from_secs(180);
const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// How many machines this process has booted.
static BOOTED: AtomicU32 = AtomicU32::new(0);

/// An ordinary user who may use sudo, and whose home directory holds the packages.
const CREATE_USER: &str = "useradd --create-home alice
    echo 'alice ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/alice
    echo 'APT::Get::Assume-Yes \"true\";' >/etc/apt/apt.conf.d/yes
    echo 127.0.0.1 localhost $(hostname) >/etc/hosts
    install -o alice -m 644 -t /home/alice /media/*
    apt-get update";

/// Dropping it ends all of its processes and removes its files.
pub struct Debian {
    nspawn: ServerProcess,
    init: i32,
    /// Dropped after the processes.
    _groups: Groups,
}

impl Debian {
    /// Unpacks `archive` and boots it, with the files of `packages` in `/home/alice`. `None` if the test is skipped.
    pub fn boot(archive: &Path, packages: &Path) -> Option<Self> {
        Self::boot_with(archive, packages, &[])
    }

    /// Like [`Self::boot`], with further `options` of systemd-nspawn.
    pub fn boot_with(archive: &Path, packages: &Path, options: &[String]) -> Option<Self> {
        let id = format!("{}-{}", std::process::id(), BOOTED.fetch_add(1, Ordering::Relaxed));
        let program = servers::program("systemd-nspawn")?;
        let groups = Groups::create(&id);
        let mut nspawn = ServerProcess::new("debian");
        let root = nspawn.dir().join("root");
        fs::create_dir(&root).unwrap();
        output(Command::new("tar").args(["--exclude=./dev/*", "-xf"]).arg(archive).arg("-C").arg(&root));

        let mut command = Command::new("sh");
        let join = groups.0.iter().map(|group| format!("echo $$ >{}/cgroup.procs; ", group.display()));
        command.args(["-ec", &(join.collect::<String>() + r#"exec "$@""#)]);
        command.arg("sh").arg(program).arg("--directory").arg(&root).arg("--bind-ro");
        command.arg(format!("{}:/media", packages.display())).args(options);
        command.args(["--boot", "--private-network", "--register=no", "--resolv-conf=off"]);
        command.args(["--link-journal=no", "--console=read-only", "--system-call-filter=@known"]);
        command.args((!groups.0.is_empty()).then_some("--keep-unit"));
        command.arg(format!("--machine=whisp-test-{id}"));
        // Their jobs would compete for apt's lock.
        command.args(["systemd.mask=apt-daily.timer", "systemd.mask=apt-daily-upgrade.timer"]);
        nspawn.spawn(&mut command);
        let pid = nspawn.pid();
        let init = nspawn.wait_until(|| {
            let init = proc::descendants(pid).into_iter().find(|it| it.parent == pid && it.name == "systemd");
            init.map(|init| init.pid).ok_or("systemd has not started")
        });
        let debian = Self { nspawn, init, _groups: groups };
        debian.wait_for("systemctl is-active multi-user.target");
        debian.run(CREATE_USER);
        Some(debian)
    }

    /// The process ID of its systemd, which also names its namespaces.
    pub fn init(&self) -> i32 {
        self.init
    }

    /// A terminal of `root` or `alice`.
    pub fn reader(&self, user: &str) -> Reader {
        Reader::remote(self.launcher(user), if user == "root" { "/root" } else { "/home/alice" }, PATH)
    }

    /// The command that runs its arguments as `user`.
    fn launcher(&self, user: &str) -> Vec<String> {
        let line = format!("nsenter --all --target {} setpriv --reuid {user} --regid {user} --init-groups", self.init);
        line.split(' ').map(str::to_owned).collect()
    }

    fn shell(&self, user: &str, home: &str, script: &str) -> Command {
        let mut command = Command::new("env");
        command.env_clear().env("PATH", PATH).env("HOME", home).args(self.launcher(user));
        command.args(["sh", "-ec", &format!("cd\n{script}")]);
        command
    }

    /// Runs a script as root and returns its output. Panics if a command fails.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        output(&mut self.shell("root", "/root", script))
    }

    /// Like [`Self::run`], as the ordinary user.
    #[track_caller]
    pub fn run_as_user(&self, script: &str) -> String {
        output(&mut self.shell("alice", "/home/alice", script))
    }

    /// The error of a script that must fail for the ordinary user.
    #[track_caller]
    pub fn fail_as_user(&self, script: &str) -> String {
        failure(&mut self.shell("alice", "/home/alice", script))
    }

    /// Repeats a script as root until it succeeds.
    #[track_caller]
    pub fn wait_for(&self, script: &str) {
        wait::eventually(TIMEOUT, script, || {
            let output = self.shell("root", "/root", script).output().unwrap();
            output.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
        });
    }
}

impl Drop for Debian {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.nspawn.stop(Signal::TERM);
        } else if let Ok(journal) = self.shell("root", "/root", "journalctl --unit whisp --lines 40").output() {
            eprintln!("the journal:\n{}", String::from_utf8_lossy(&journal.stdout));
        }
    }
}

/// The control groups for the guest's systemd, on a host that has no systemd to create a scope for it.
struct Groups(Vec<PathBuf>);

impl Groups {
    fn create(id: &str) -> Self {
        let hierarchies = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd"].map(Path::new);
        let is_needed = |path: &&Path| path.join("cgroup.procs").exists() && !Path::new("/run/systemd/system").exists();
        let name = format!("debian-{id}");
        let groups: Vec<_> = hierarchies.into_iter().filter(is_needed).map(|path| path.join(&name)).collect();
        groups.iter().for_each(|group| fs::create_dir(group).unwrap());
        Self(groups)
    }
}

impl Drop for Groups {
    fn drop(&mut self) {
        for group in &self.0 {
            let _ = Command::new("find").arg(group).args(["-type", "d", "-delete"]).output();
        }
    }
}
