//! A developer with a project from `whisp init`, and their running `whisp dev`.

use std::{
    fs,
    io::Write,
    net::SocketAddr,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{
    background::{Background, TIMEOUT},
    client::Api,
    client_command::ClientCommand,
    node::program,
    proc::{self, Process},
    wait,
};
use serde_json::{Value, json};

const NOBODY: u32 = 65534;

/// The project is `hello`, in the home directory. Dropping it removes the files.
pub struct Developer {
    pub client: ClientCommand,
    program: PathBuf,
    /// `None` is the user who runs the tests.
    user: Option<u32>,
}

pub struct Dev {
    pub process: Background,
    pub banner: String,
    pub address: SocketAddr,
    pub key: String,
}

/// What a running `whisp dev` consists of.
pub struct Footprint {
    pub processes: Vec<Process>,
    cgroup: Option<String>,
}

impl Developer {
    pub fn new(template: &str) -> Self {
        // Orphans of a killed node then come to this process, whatever the machine's init does.
        rustix::process::set_child_subreaper(rustix::process::Pid::from_raw(1)).unwrap();
        let program = program();
        let mut client = ClientCommand::unconfigured(program.clone());
        let temporary = client.home().join("tmp");
        fs::create_dir(&temporary).unwrap();
        client.set_variable("TMPDIR", temporary);
        for name in ["WHISP_DEV_PORT", "WHISP_DEV_DASHBOARD_PORT", "WHISP_DEV_INSPECT_PORT"] {
            client.set_variable(name, "0");
        }
        client.ok(&["init", "hello", "--template", template]);
        Self { client, program, user: None }
    }

    /// Like [`Self::new`], but never root.
    pub fn ordinary(template: &str) -> Self {
        let mut developer = Self::new(template);
        if cluster_tests::is_root() {
            // The program and the interpreters may be in root's home.
            let (home, copy) = (developer.client.home(), developer.client.home().join("whisp"));
            assert!(Command::new("cp").args([&developer.program, &copy]).status().unwrap().success());
            assert!(
                Command::new("chown").args(["-R", &format!("{NOBODY}:{NOBODY}")]).arg(home).status().unwrap().success()
            );
            developer.client.set_variable("PATH", "/usr/local/bin:/usr/bin:/bin");
            (developer.program, developer.user) = (copy, Some(NOBODY));
        }
        developer
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.client.home().join("hello").join(file)
    }

    /// Saves as most editors do, by renaming a new file over the old one.
    pub fn save(&self, file: &str, text: &str) {
        let (path, new) = (self.path(file), self.client.write("hello/.saving", text));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::rename(new, path).unwrap();
    }

    /// Edits in place with a single write, padded to the old length. After truncating the file, a delayed write would
    /// let `whisp dev` deploy it empty first.
    pub fn overwrite(&self, file: &str, text: &str) {
        let padded = format!("{text:width$}", width = self.read(file).len());
        fs::File::options().write(true).open(self.path(file)).unwrap().write_all(padded.as_bytes()).unwrap();
    }

    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    /// `WRAPPER whisp dev ARGUMENTS` in the project's directory.
    pub fn command(&self, wrapper: &[&str], arguments: &[&str]) -> Command {
        let words = [wrapper, &[self.program.to_str().unwrap(), "dev"], arguments].concat();
        let mut command = Command::new(words[0]);
        let template = self.client.command(&[]);
        let variables = template.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command
            .args(&words[1..])
            .env_clear()
            .envs([cluster_tests::node::NO_DOWNLOADS])
            .envs(variables)
            .current_dir(self.path(""));
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }

    /// Starts `whisp dev` and waits for its banner.
    pub fn start(&self, arguments: &[&str]) -> Dev {
        Dev::start(&mut self.command(&[], arguments))
    }

    /// The one line with which `command` fails.
    pub fn refusal(command: &mut Command) -> String {
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!((output.status.code(), stderr.lines().count()), (Some(1), 1), "{stderr}");
        stderr
    }

    pub fn temporary_files(&self) -> Vec<String> {
        proc::files(&self.client.home().join("tmp")).0
    }

    pub fn wait_until_gone(&self, footprint: &Footprint) {
        wait::eventually(TIMEOUT, "everything of `whisp dev` to be gone", || {
            proc::reap_adopted();
            let mut left = self.temporary_files();
            left.extend(footprint.processes.iter().filter(|it| it.is_alive()).map(Process::command_line));
            left.extend(footprint.cgroup.iter().flat_map(|label| proc::cgroups(label)));
            if left.is_empty() { Ok(()) } else { Err(left.join("\n")) }
        });
    }
}

impl Dev {
    pub fn start(command: &mut Command) -> Self {
        let mut process = Background::start(command);
        let banner = process.wait_for("discards all but its state.\n");
        let address = row(&banner, "API").strip_prefix("http://").unwrap().parse().unwrap();
        let properties = fs::read_to_string(properties_file(&banner)).unwrap();
        let key = properties.lines().find_map(|line| line.strip_prefix("AUTH=")).unwrap().to_owned();
        Self { process, banner, address, key }
    }

    pub fn row(&self, label: &str) -> &str {
        row(&self.banner, label)
    }

    pub fn properties_file(&self) -> &Path {
        properties_file(&self.banner)
    }

    pub fn api(&self) -> Api {
        Api::new(self.address, &self.key)
    }

    /// Waits for the next deployment, and returns what was printed until then.
    #[track_caller]
    pub fn deployed(&mut self) -> String {
        self.process.wait_for("ok: deployed hello in ")
    }

    /// The greeting that the template's action returns.
    #[track_caller]
    pub fn greet(&self, name: &str) -> Value {
        self.invoke("hello/greet", &json!({ "name": name }))["body"]["greeting"].clone()
    }

    #[track_caller]
    pub fn invoke(&self, action: &str, arguments: &Value) -> Value {
        self.api().post(&format!("/actions/{action}?blocking=true&result=true"), arguments).expect(200)
    }

    pub fn footprint(&self) -> Footprint {
        let pid = self.process.pid();
        // A group that the test runner itself is in is not the node's.
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let cgroup = proc::cgroup_label(pid).filter(|label| !own.contains(label));
        Footprint { processes: proc::descendants(pid), cgroup }
    }
}

impl Footprint {
    pub fn process(&self, command_part: &str) -> rustix::process::Pid {
        let found = self.processes.iter().find(|process| process.command_line().contains(command_part));
        rustix::process::Pid::from_raw(found.expect(command_part).pid).unwrap()
    }
}

fn row<'a>(banner: &'a str, label: &str) -> &'a str {
    banner.lines().find_map(|line| line.strip_prefix(label)).unwrap_or_else(|| panic!("no {label}: {banner}")).trim()
}

fn properties_file(banner: &str) -> &Path {
    Path::new(row(banner, "Client").split([' ', '=']).nth(2).unwrap())
}
