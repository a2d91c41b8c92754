//! A single CouchDB node.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Range,
    path::PathBuf,
    process::Command,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use ureq::{Agent, http::Request};

use super::{Identity, ServerProcess, Signal, free_address, installed};

/// The server's administrator.
pub const USER: &str = "admin";
pub const PASSWORD: &str = "couch-secret-7d20";
/// Exists from the start.
pub const DATABASE: &str = "numbers";
/// The server also accepts bearer tokens that are JWTs signed with this HS256 key.
pub const JWT_KEY: &str = "the key of the test's token service";

/// No node name, so that no `epmd` is left behind, and no busy waiting, which would starve the nodes under test.
const VM_ARGS: &str = "+Bd -noinput +S 2 +SDio 4 +sbwt none +sbwtdcpu none +sbwtdio none\n";

/// A running server.
pub struct CouchDb {
    process: ServerProcess,
    home: PathBuf,
    address: SocketAddr,
    agent: Agent,
}

impl CouchDb {
    pub fn start() -> Option<Self> {
        Self::start_on(Ipv4Addr::LOCALHOST.into())
    }

    /// Listens on `ip`, which nodes in other network namespaces can reach.
    pub fn start_on(ip: IpAddr) -> Option<Self> {
        Self::start_with(ip, |_| String::new())
    }

    /// Also serves HTTPS at the returned address.
    pub fn start_secure(identity: &Identity) -> Option<(Self, SocketAddr)> {
        let address = free_address();
        let couchdb = Self::start_with(address.ip(), |process| {
            let certificate = process.write("server.crt", &identity.certificate);
            let key = process.write("server.key", &identity.key);
            let (port, certificate, key) = (address.port(), certificate.display(), key.display());
            format!("[ssl]\nenable = true\nport = {port}\ncert_file = {certificate}\nkey_file = {key}\n")
        })?;
        Some((couchdb, address))
    }

    fn start_with(ip: IpAddr, more_settings: impl FnOnce(&ServerProcess) -> String) -> Option<Self> {
        let home = installed("couchdb")?.join("prefix/lib/couchdb");
        let (process, address) = (ServerProcess::new("couchdb"), SocketAddr::new(ip, free_address().port()));
        let settings = format!(
            "[couchdb]\nsingle_node = true\ndatabase_dir = {data}\nview_index_dir = {data}\n\
             [chttpd]\nbind_address = {ip}\nport = {port}\nauthentication_handlers = \
             {{chttpd_auth, jwt_authentication_handler}}, {{chttpd_auth, default_authentication_handler}}\n\
             [jwt_keys]\nhmac:_default = {key}\n[admins]\n{USER} = {PASSWORD}\n[log]\nlevel = warning\n{more}",
            data = process.dir().join("data").display(),
            port = address.port(),
            key = STANDARD.encode(JWT_KEY),
            more = more_settings(&process),
        );
        process.write("local.ini", settings);
        process.write("vm.args", VM_ARGS);
        let agent = Agent::config_builder().http_status_as_error(false).proxy(None);
        let agent = agent.timeout_global(Some(Duration::from_secs(60))).max_idle_connections(0).build().into();
        let mut couchdb = Self { process, home, address, agent };
        couchdb.start_again();
        couchdb.request("PUT", DATABASE, &Value::Null);
        Some(couchdb)
    }

    /// Starts the stopped server on the same data and port, and waits until it serves.
    pub fn start_again(&mut self) {
        let dir = self.process.dir();
        let files = format!("{} {}", self.home.join("etc/default.ini").display(), dir.join("local.ini").display());
        let mut command = Command::new(self.home.join("bin/couchdb"));
        command.env("HOME", dir).env("COUCHDB_ARGS_FILE", dir.join("vm.args")).env("COUCHDB_INI_FILES", files);
        self.process.spawn(&mut command);
        // The system databases are created last.
        let (agent, address) = (&self.agent, self.address);
        self.process.wait_until(|| send(agent, address, "GET", "_users", &Value::Null));
    }

    pub fn stop(&mut self) {
        self.process.stop(Signal::TERM);
    }

    pub fn kill(&mut self) {
        self.process.stop(Signal::KILL);
    }

    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The parameters of the `cloudant` package for [`DATABASE`].
    pub fn feed_parameters(&self) -> Value {
        json!({
            "protocol": "http", "host": self.address.ip().to_string(), "port": self.address.port(),
            "username": USER, "password": PASSWORD, "dbname": DATABASE,
        })
    }

    /// Creates one document per number. Its ID, and so the `id` of a fire, is the number as text.
    ///
    /// # Panics
    /// If one exists already.
    #[track_caller]
    pub fn write_numbers(&self, numbers: Range<u64>) {
        let docs: Vec<Value> = numbers.map(|n| json!({"_id": n.to_string(), "n": n})).collect();
        let results = self.request("POST", &format!("{DATABASE}/_bulk_docs"), &json!({ "docs": docs }));
        assert!(results.as_array().is_some_and(|all| all.iter().all(|result| result["ok"] == true)), "{results}");
    }

    /// Sends a request as [`USER`], without a body if `body` is null. `path` has no leading slash.
    ///
    /// # Panics
    /// Unless it succeeds.
    #[track_caller]
    pub fn request(&self, method: &str, path: &str, body: &Value) -> Value {
        send(&self.agent, self.address, method, path, body).unwrap_or_else(|error| panic!("{method} /{path}: {error}"))
    }
}

fn send(agent: &Agent, address: SocketAddr, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{address}/{path}"))
        .header("Authorization", format!("Basic {}", STANDARD.encode(format!("{USER}:{PASSWORD}"))))
        .header("Content-Type", "application/json");
    let mut response = agent.run(request.body(if body.is_null() { String::new() } else { body.to_string() })?)?;
    let text = response.body_mut().read_to_string()?;
    anyhow::ensure!(response.status().is_success(), "{}: {text}", response.status());
    Ok(serde_json::from_str(&text)?)
}
