//! A PostgreSQL server with logical decoding, driven through `psql`.

use std::{
    fs::{self, Permissions},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Range,
    os::unix::{
        fs::{PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use super::{Identity, ServerProcess, Signal, free_address, installed, program, run};

/// Owns [`DATABASE`] and has the `REPLICATION` attribute, but is no superuser.
pub const USER: &str = "app";
/// The password of [`USER`] and of [`SUPERUSER`].
pub const PASSWORD: &str = "pg-secret-4be1";
pub const SUPERUSER: &str = "admin";
/// Starts with the table `numbers (n bigint PRIMARY KEY)`.
pub const DATABASE: &str = "shop";

/// The oldest supported major version, for [`Postgres::start_version`].
pub const OLDEST: u32 = 13;
pub const NEWEST: u32 = 18;

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// A running server that requires SCRAM authentication.
pub struct Postgres {
    process: ServerProcess,
    bin: PathBuf,
    address: SocketAddr,
}

impl Postgres {
    pub fn start() -> Option<Self> {
        Self::start_on(Ipv4Addr::LOCALHOST.into())
    }

    /// Listens on `ip`, which nodes in other network namespaces can reach.
    pub fn start_on(ip: IpAddr) -> Option<Self> {
        let bin = bin_directory()?;
        Some(Self::initialize(ServerProcess::new("postgres"), bin, ip))
    }

    /// Starts [`OLDEST`] or [`NEWEST`] instead of the system's version.
    pub fn start_version(version: u32) -> Option<Self> {
        let prefix = installed("postgres")?.join(format!("{version}/usr"));
        let process = ServerProcess::new("postgres");
        // The server's user may be unable to enter the cache. Hard links work only within a file system.
        let copy = |option: &str| {
            let output = Command::new("cp").arg(option).arg(&prefix).arg(process.dir()).output();
            output.is_ok_and(|output| output.status.success())
        };
        assert!(copy("-al") || copy("-a"), "cannot copy {}", prefix.display());
        let bin = process.dir().join("usr/bin");
        Some(Self::initialize(process, bin, Ipv4Addr::LOCALHOST.into()))
    }

    fn initialize(process: ServerProcess, bin: PathBuf, ip: IpAddr) -> Self {
        let address = SocketAddr::new(ip, free_address().port());
        let mut postgres = Self { process, bin, address };
        give_to_server(postgres.process.dir());
        postgres.write_private("password", PASSWORD);
        let options = ["--no-sync", "--auth=scram-sha-256", "--pwfile=password", "--encoding=UTF8", "--no-locale"];
        run(postgres.server_command("initdb").args(options).args(["--username", SUPERUSER, "data"]), b"");
        postgres.write_private("data/pg_hba.conf", "host all all all scram-sha-256\n");
        let settings = format!(
            "listen_addresses = '{ip}'\nport = {}\nunix_socket_directories = ''\nwal_level = logical\nfsync = off\n\
             shared_buffers = 16MB\ndynamic_shared_memory_type = mmap\nmax_replication_slots = 20\n\
             password_encryption = 'scram-sha-256'\n",
            address.port()
        );
        postgres.write_private("data/postgresql.conf", &settings);
        postgres.start_again();
        let setup = format!(
            "CREATE ROLE {USER} LOGIN REPLICATION PASSWORD '{PASSWORD}'; CREATE DATABASE {DATABASE} OWNER {USER};"
        );
        run(&mut postgres.psql(SUPERUSER, "postgres"), setup.as_bytes());
        postgres.sql("CREATE TABLE numbers (n bigint PRIMARY KEY)");
        postgres
    }

    /// Starts the stopped server on the same data and port, and waits until it serves.
    pub fn start_again(&mut self) {
        let mut server = self.server_command("postgres");
        self.process.spawn(server.args(["-D", "data"]));
        self.process.wait_for_log("ready to accept connections");
    }

    /// A fast shutdown, which ends all sessions.
    pub fn stop(&mut self) {
        self.process.stop(Signal::INT);
    }

    /// An immediate shutdown. The next start recovers from the log, and slots may have moved back.
    pub fn kill(&mut self) {
        self.process.stop(Signal::QUIT);
    }

    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    /// Restarts with TLS.
    pub fn enable_tls(&mut self, identity: &Identity) {
        self.write_private("data/server.crt", &identity.certificate);
        self.write_private("data/server.key", &identity.key);
        self.admin_sql("ALTER SYSTEM SET ssl = on");
        self.restart();
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's log since its last start.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// The parameters of `postgres/changes` for `numbers`. A fire has its number in `new.n`.
    pub fn feed_parameters(&self) -> Value {
        json!({
            "host": self.address.ip().to_string(), "port": self.address.port(), "dbname": DATABASE, "username": USER,
            "password": PASSWORD, "sslMode": "disable", "tables": "numbers", "pollInterval": 100,
        })
    }

    /// Inserts `numbers` in one transaction.
    #[track_caller]
    pub fn write_numbers(&self, numbers: Range<u64>) {
        self.sql(&format!("INSERT INTO numbers SELECT generate_series({}, {} - 1)", numbers.start, numbers.end));
    }

    /// Runs `script` as [`USER`] in [`DATABASE`], and returns its rows, one per line with `|` between columns.
    #[track_caller]
    pub fn sql(&self, script: &str) -> String {
        self.sql_as(USER, DATABASE, script)
    }

    /// Like [`Self::sql`], as [`SUPERUSER`].
    #[track_caller]
    pub fn admin_sql(&self, script: &str) -> String {
        self.sql_as(SUPERUSER, DATABASE, script)
    }

    /// Changes the password of [`USER`] and ends its sessions until `feed` has been refused. A session that was still
    /// authenticating is not listed yet, and survives the first round.
    #[track_caller]
    pub fn rotate_password(&self, password: &str, feed: &crate::feeds::TestFeed) {
        self.admin_sql(&format!("ALTER ROLE {USER} PASSWORD '{password}'"));
        feed.wait_for_status("the old password to fail", |status| {
            let is_refused = status["state"] == "retrying"
                && status["lastError"].to_string().contains("password authentication failed");
            if !is_refused {
                self.admin_sql(&format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{USER}'"
                ));
            }
            is_refused
        });
    }

    #[track_caller]
    pub fn sql_as(&self, user: &str, database: &str, script: &str) -> String {
        String::from_utf8_lossy(&run(&mut self.psql(user, database), script.as_bytes())).trim_end().to_owned()
    }

    /// A `psql` that reads a script from its standard input and stops at the first error.
    pub fn psql(&self, user: &str, database: &str) -> Command {
        let mut command = self.client("psql", user, database);
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]);
        command
    }

    /// One of PostgreSQL's client programs, with the options to connect.
    pub fn client(&self, name: &str, user: &str, database: &str) -> Command {
        let mut command = Command::new(self.bin.join(name));
        command.env_clear().env("PGPASSWORD", PASSWORD).env("PGCLIENTENCODING", "UTF8");
        command.args(["-h", &self.address.ip().to_string(), "-p", &self.address.port().to_string()]);
        command.args(["-U", user, "-d", database]);
        command
    }

    fn server_command(&self, name: &str) -> Command {
        // The versions that .ci/dev/install/postgres.sh installs find their files through descriptor 9.
        let mut command = Command::new("/bin/sh");
        command.args(["-c", r#"exec "$0" "$@" 9<."#]).arg(self.bin.join(name));
        command.env_clear().current_dir(self.process.dir());
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn write_private(&self, name: &str, contents: &str) {
        let path = self.process.write(name, contents);
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("the file's mode can be set");
        give_to_server(&path);
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // SIGKILL would leak the server's System V shared memory segment.
        if self.process.is_running() && !std::thread::panicking() {
            self.kill();
        }
    }
}

fn give_to_server(path: &Path) {
    if rustix::process::geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).expect("root can change a file's owner");
    }
}

/// The newest of Debian's installations, whose server programs are not in `PATH`, or else the one in `PATH`.
fn bin_directory() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").is_file()).max();
    newest.or_else(|| Some(program("initdb")?.parent()?.to_owned()))
}
