//! A local OCI registry: Debian's `docker-registry`.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    free_address,
    oci::{self, Blob, Image},
    skip,
};

const PROGRAM: &str = "docker-registry";
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The only account of a registry that requires a login: `puller:open-sesame` in base64, and its bcrypt hash.
const LOGIN: &str = "cHVsbGVyOm9wZW4tc2VzYW1l";
const HTPASSWD: &str = "puller:$2b$04$i1CrtxF6HIQHw92h1.0/p.CKzPiQHmTgVDU9bQlRH2Ia7Xt/RX08.\n";

/// A running registry. Dropping it kills the process and removes its images.
pub struct Registry {
    pub address: SocketAddr,
    directory: TempDir,
    /// Its configuration. JSON is valid YAML.
    config: Value,
    child: Option<Child>,
}

impl Registry {
    /// Serves plain HTTP on loopback. `None`, after a [`skip`], if the program is not installed.
    pub fn start() -> Option<Self> {
        Self::start_on(Ipv4Addr::LOCALHOST.into())
    }

    /// Like [`Registry::start`], on an address of the caller's own network namespace.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_on(host: IpAddr) -> Option<Self> {
        if let Err(error) = Command::new(PROGRAM).arg("--version").output() {
            skip(format!("{PROGRAM} is not installed: {error}"));
            return None;
        }
        let directory = tempfile::Builder::new().prefix("whisp-test-registry-").tempdir().expect("a directory");
        let address = SocketAddr::new(host, free_address().port());
        let config = json!({
            "version": 0.1,
            "log": { "level": "error" },
            "storage": { "filesystem": { "rootdirectory": directory.path() } },
            "http": { "addr": address.to_string(), "relativeurls": true },
        });
        let mut registry = Self { address, directory, config, child: None };
        registry.restart();
        Some(registry)
    }

    /// Requires the login of [`Registry::write_credentials`] from now on.
    pub fn require_login(&mut self) {
        self.config["auth"] = json!({ "htpasswd": { "realm": "test", "path": self.write("htpasswd", HTPASSWD) } });
        self.restart();
    }

    /// Serves only HTTPS from now on, with this PEM certificate and key. Nothing can be pushed afterwards.
    pub fn require_tls(&mut self, certificate: &str, key: &str) {
        let files = json!({ "certificate": self.write("tls.crt", certificate), "key": self.write("tls.key", key) });
        self.config["http"]["tls"] = files;
        self.restart();
    }

    /// Writes a `config.json` as `docker login` does.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn write_credentials(&self, path: &Path) {
        let auths = json!({ "auths": { self.address.to_string(): { "auth": LOGIN } } });
        fs::write(path, auths.to_string()).expect("the credentials can be written");
    }

    /// Pushes `image` as `REPOSITORY:TAG`, and returns its reference.
    pub fn push(&self, name: &str, image: &Image) -> String {
        self.push_blobs(name, image);
        self.push_manifest(name, &image.manifest())
    }

    /// Like [`Registry::push`], for a multi-architecture image.
    pub fn push_index(&self, name: &str, images: &[&Image]) -> String {
        for image in images {
            let manifest = image.manifest();
            self.push_blobs(name, image);
            let path = format!("/v2/{}/manifests/{}", split(name).0, manifest.digest);
            self.expect(201, "PUT", &path, manifest.media_type, &manifest.bytes);
        }
        self.push_manifest(name, &oci::index(images))
    }

    /// Makes the registry serve `bytes` for `blob`, as a damaged disk would.
    ///
    /// # Panics
    /// If the blob was not pushed.
    pub fn overwrite(&self, blob: &Blob, bytes: &[u8]) {
        let hex = blob.digest.trim_start_matches("sha256:");
        let path = self.directory.path().join(format!("docker/registry/v2/blobs/sha256/{}/{hex}/data", &hex[..2]));
        fs::write(path, bytes).expect("the blob exists");
    }

    /// Kills the process. Its port stays reserved.
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both fail only if it has already been reaped.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn restart(&mut self) {
        self.stop();
        let log = self.directory.path().join("log");
        let mut command = Command::new(PROGRAM);
        command.arg("serve").arg(self.write("config.yml", &self.config.to_string())).env_clear();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).expect("a log file"));
        let child = self.child.insert(command.spawn().expect("the registry can be started"));
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(self.address).is_err() {
            let is_starting = matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline;
            assert!(is_starting, "the registry did not start: {}", fs::read_to_string(&log).unwrap_or_default());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::write(&path, content).expect("the registry's directory is writable");
        path
    }

    fn push_blobs(&self, name: &str, image: &Image) {
        let blobs = format!("/v2/{}/blobs", split(name).0);
        for blob in image.layers.iter().chain([&image.config()]) {
            if self.request("HEAD", &format!("{blobs}/{}", blob.digest), "", &[]).is_ok_and(|(status, _)| status == 200)
            {
                continue;
            }
            let response = self.expect(202, "POST", &format!("{blobs}/uploads/"), "", &[]);
            let location = response.lines().find_map(|line| line.strip_prefix("Location: ")).expect("an upload URL");
            let path = format!("{location}&digest={}", blob.digest);
            self.expect(201, "PUT", &path, "application/octet-stream", &blob.bytes);
        }
    }

    fn push_manifest(&self, name: &str, manifest: &Blob) -> String {
        let (repository, tag) = split(name);
        self.expect(201, "PUT", &format!("/v2/{repository}/manifests/{tag}"), manifest.media_type, &manifest.bytes);
        format!("{}/{name}", self.address)
    }

    fn expect(&self, status: u16, method: &str, path: &str, content_type: &str, body: &[u8]) -> String {
        let (actual, response) = self.request(method, path, content_type, body).expect("the registry answers");
        assert_eq!(actual, status, "{method} {path}: {response}");
        response
    }

    /// The status and the whole response. HTTP/1.0, so that it ends with the connection.
    fn request(&self, method: &str, path: &str, content_type: &str, body: &[u8]) -> io::Result<(u16, String)> {
        let mut connection = TcpStream::connect(self.address)?;
        let (host, length) = (self.address, body.len());
        let head = format!(
            "{method} {path} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Basic {LOGIN}\r\nContent-Type: {content_type}\r\n\
             Content-Length: {length}\r\n\r\n"
        );
        connection.write_all(head.as_bytes())?;
        connection.write_all(body)?;
        let mut response = String::new();
        connection.read_to_string(&mut response)?;
        let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.ok_or(io::ErrorKind::InvalidData)?, response))
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
    }
}

fn split(name: &str) -> (&str, &str) {
    name.split_once(':').expect("the name has a tag")
}
