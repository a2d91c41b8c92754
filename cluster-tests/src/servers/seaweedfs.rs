//! SeaweedFS as an S3 server that checks signatures. The tests' own requests are signed by curl.

use std::{fs, net::SocketAddr, process::Command};

use serde_json::{Value, json};

use super::{Identity, ServerProcess, free_address, installed, program};

pub const ACCESS_KEY_ID: &str = "WHISPTESTKEY";
pub const SECRET_ACCESS_KEY: &str = "s3-secret/5e+81";
/// Exists from the start, and is empty.
pub const BUCKET: &str = "photos";

const COMPONENTS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// A running server.
pub struct SeaweedFs {
    process: ServerProcess,
    address: SocketAddr,
    /// The server creates these in `/tmp`, and has no option to move them.
    sockets: Vec<String>,
}

impl SeaweedFs {
    pub fn start() -> Option<Self> {
        Self::start_with(|_| Vec::new())
    }

    /// Also serves HTTPS at the returned address.
    pub fn start_secure(identity: &Identity) -> Option<(Self, SocketAddr)> {
        let address = free_address();
        let mut server = Self::start_with(|process| {
            vec![
                format!("-s3.port.https={}", address.port()),
                format!("-s3.cert.file={}", process.write("server.crt", &identity.certificate).display()),
                format!("-s3.key.file={}", process.write("server.key", &identity.key).display()),
            ]
        })?;
        server.process.wait_for_port(address);
        Some((server, address))
    }

    fn start_with(more_arguments: impl FnOnce(&ServerProcess) -> Vec<String>) -> Option<Self> {
        program("curl")?;
        let mut command = Command::new(installed("seaweedfs")?.join("prefix/bin/weed"));
        let mut server =
            Self { process: ServerProcess::new("seaweedfs"), address: free_address(), sockets: Vec::new() };
        let credentials = json!([{ "accessKey": ACCESS_KEY_ID, "secretKey": SECRET_ACCESS_KEY }]);
        let identity = json!({ "name": "tester", "credentials": credentials, "actions": ["Admin"] });
        server.process.write("s3.json", json!({ "identities": [identity] }).to_string());
        command.env_clear().env("HOME", server.process.dir()).env("TMPDIR", server.process.dir());
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        command.args([
            "-master.peers=none",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=100",
            "-volume.minFreeSpace=0",
        ]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
        for component in COMPONENTS {
            let port = if component == "s3" { server.address } else { free_address() }.port();
            let grpc = free_address().port();
            command.args([format!("-{component}.port={port}"), format!("-{component}.port.grpc={grpc}")]);
            server.sockets.push(format!("/tmp/seaweedfs-{component}-grpc-{grpc}.sock"));
        }
        command.args(more_arguments(&server.process));
        server.process.spawn(&mut command);
        let address = server.address;
        server.process.wait_until(|| send(address, "PUT", "", ""));
        // For 15 s after its start the server creates at most one volume, and later writes wait for the others.
        server.process.wait_until(|| send(address, "PUT", "first", "x"));
        server.process.wait_for_log("Created Volume 2 ");
        server.delete("first");
        Some(server)
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The parameters of the `s3` package for [`BUCKET`].
    pub fn parameters(&self) -> Value {
        json!({
            "endpoint": self.endpoint(), "bucket": BUCKET,
            "accessKeyId": ACCESS_KEY_ID, "secretAccessKey": SECRET_ACCESS_KEY,
        })
    }

    /// # Panics
    /// If the request fails, as do [`Self::get`] and [`Self::delete`].
    #[track_caller]
    pub fn put(&self, key: &str, body: &str) {
        send(self.address, "PUT", key, body).expect("the object is written");
    }

    #[track_caller]
    pub fn get(&self, key: &str) -> Vec<u8> {
        send(self.address, "GET", key, "").expect("the object is read")
    }

    #[track_caller]
    pub fn delete(&self, key: &str) {
        send(self.address, "DELETE", key, "").expect("the object is deleted");
    }

    /// Begins a multipart upload, and abandons it.
    #[track_caller]
    pub fn begin_upload(&self, key: &str) {
        request(self.address, "POST", key, "?uploads=", "").expect("the upload begins");
    }

    #[track_caller]
    pub fn keys(&self) -> Vec<String> {
        self.listed("")
    }

    #[track_caller]
    pub fn unfinished_uploads(&self) -> Vec<String> {
        self.listed("?uploads=")
    }

    #[track_caller]
    fn listed(&self, query: &str) -> Vec<String> {
        let listing = request(self.address, "GET", "", query, "").expect("the bucket is listed");
        let listing = String::from_utf8_lossy(&listing);
        listing.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0.to_owned())).collect()
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        for socket in &self.sockets {
            // The server may not have got as far as creating it.
            let _ = fs::remove_file(socket);
        }
    }
}

fn send(address: SocketAddr, method: &str, key: &str, body: &str) -> Result<Vec<u8>, String> {
    request(address, method, key, "", body)
}

fn request(address: SocketAddr, method: &str, key: &str, query: &str, body: &str) -> Result<Vec<u8>, String> {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let mut command = Command::new("curl");
    command.args(["-q", "-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "60", "-X", method]);
    command.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", &format!("{ACCESS_KEY_ID}:{SECRET_ACCESS_KEY}")]);
    command.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    if !body.is_empty() {
        command.args(["--data-raw", body]);
    }
    command.arg(format!("http://{address}/{BUCKET}/{}{query}", key.bytes().map(encode).collect::<String>()));
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    Err(String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned())
}
