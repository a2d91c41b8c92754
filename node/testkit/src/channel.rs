//! A tiny conda channel on loopback, so that tests download toolchains without the network.
//!
//! Its "Node.js" is a script that sets `TOOLCHAIN_VERSION` and starts the host's. It reads a file of a second package
//! through its prefix, so it works only if it was solved and relocated correctly.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Cursor, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
};

use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const SUBDIR: &str = if cfg!(target_arch = "aarch64") { "linux-aarch64" } else { "linux-64" };
const PLACEHOLDER: &str = "/opt/placeholder";

/// It serves until the test's process ends.
pub struct Channel {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// By path.
    files: BTreeMap<String, Vec<u8>>,
    /// By subdirectory.
    indexes: BTreeMap<&'static str, Value>,
    is_offline: bool,
    is_stalled: bool,
    stalled: Vec<TcpStream>,
    downloads: usize,
}

impl Channel {
    /// Starts with Node.js 98.1.0 and 98.2.0, which both depend on one more package.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port on loopback");
        let channel = Self { address: listener.local_addr().expect("an address"), state: Arc::default() };
        let state = Arc::clone(&channel.state);
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(serve(stream, &state))));

        let search = "HOST_NODE=$(PATH=/usr/local/bin:/usr/bin:/bin command -v node)\n";
        let mut archive = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        archive.write_all(&tar(&[("lib/host.sh", search)])).expect("it compresses");
        channel.add("noarch", ["host-node", "1.0", "tar.bz2"], &[], archive.finish().expect("it compresses"));
        channel.publish_node("98.1.0");
        channel.publish_node("98.2.0");
        channel
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A `[toolchains]` table, to which further keys can be appended.
    pub fn config(&self) -> String {
        format!("[toolchains]\nchannel = \"{}\"\n", self.url())
    }

    pub fn publish_node(&self, version: &str) {
        self.publish_node_with(version, &[]);
    }

    /// Publishes a Node.js that also has the executable `files`, or replaces it.
    pub fn publish_node_with(&self, version: &str, files: &[(&str, &str)]) {
        let script = format!(
            "#!/bin/sh\n. {PLACEHOLDER}/lib/host.sh\nexport TOOLCHAIN_VERSION={version}\nexec \"$HOST_NODE\" \"$@\"\n"
        );
        let path = json!({ "_path": "bin/node", "path_type": "hardlink", "file_mode": "text", "prefix_placeholder": PLACEHOLDER });
        let paths = json!({ "paths_version": 1, "paths": [path] }).to_string();
        let content = tar(&[&[("bin/node", script.as_str())], files].concat());
        let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
        for (part, tar) in [("pkg", content), ("info", tar(&[("info/paths.json", &paths)]))] {
            let name = format!("{part}-nodejs-{version}-0.tar.zst");
            zip.start_file(name, zip::write::SimpleFileOptions::default()).expect("a member");
            zip.write_all(&zstd(&tar)).expect("its content");
        }
        let archive = zip.finish().expect("a zip").into_inner();
        self.add(SUBDIR, ["nodejs", version, "conda"], &["host-node >=1", "__glibc >=2.17"], archive);
    }

    /// Publishes a program that prints its name and version. Its package has 100 kB.
    pub fn publish_program(&self, name: &str, version: &str) {
        let script = format!("#!/bin/sh\necho {name} {version}\n#{}", "-".repeat(100_000));
        let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
        let options = zip::write::SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
        for (part, tar) in [("pkg", tar(&[(&format!("bin/{name}"), &script)])), ("info", tar(&[]))] {
            zip.start_file(format!("{part}-{name}-{version}-0.tar.zst"), options).expect("a member");
            zip.write_all(&zstd(&tar)).expect("its content");
        }
        self.add(SUBDIR, [name, version, "conda"], &[], zip.finish().expect("a zip").into_inner());
    }

    /// Changes a byte of the package of Node.js `version`, but not its record. A second call restores it.
    pub fn corrupt_node(&self, version: &str) {
        self.state().files.get_mut(&format!("/{SUBDIR}/nodejs-{version}-0.conda")).expect("it is published")[10] ^= 1;
    }

    /// While it is offline, it answers 503.
    pub fn set_online(&self, is_online: bool) {
        self.state().is_offline = !is_online;
    }

    /// While it is stalled, requests for packages get no response.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.state().is_stalled = is_stalled;
    }

    /// The requests for packages so far, except while it was offline.
    pub fn downloads(&self) -> usize {
        self.state().downloads
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }

    fn add(&self, subdir: &'static str, [name, version, extension]: [&str; 3], depends: &[&str], archive: Vec<u8>) {
        let mut state = self.state();
        let file = format!("{name}-{version}-0.{extension}");
        let index = state.indexes.entry(subdir).or_default();
        index[if extension == "conda" { "packages.conda" } else { "packages" }][&file] = json!({
            "name": name, "version": version, "build": "0", "build_number": 0, "depends": depends,
            "sha256": hex::encode(Sha256::digest(&archive)), "size": archive.len(),
        });
        let index = index.to_string().into_bytes();
        // Mirrors have either form.
        let (suffix, index) = if subdir == SUBDIR { (".zst", zstd(&index)) } else { ("", index) };
        state.files.insert(format!("/{subdir}/repodata.json{suffix}"), index);
        state.files.insert(format!("/{subdir}/{file}"), archive);
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let head: Vec<_> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let path = head.first().and_then(|line| line.split(' ').nth(1)).ok_or(io::ErrorKind::InvalidData)?;
    let mut state = state.lock().expect("no thread has panicked");
    if !path.contains("repodata") && !state.is_offline {
        state.downloads += 1;
        if state.is_stalled {
            state.stalled.push(stream);
            return Ok(());
        }
    }
    let (status, body) = match state.files.get(path) {
        _ if state.is_offline => ("503 Service Unavailable", &[][..]),
        Some(content) => ("200 OK", &content[..]),
        None => ("404 Not Found", &[][..]),
    };
    write!(stream, "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len())?;
    stream.write_all(if head[0].starts_with("HEAD") { &[] } else { body })
}

fn tar(files: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, path, content.as_bytes()).expect("a valid path");
    }
    builder.into_inner().expect("an archive in memory")
}

fn zstd(content: &[u8]) -> Vec<u8> {
    compress_to_vec(content, CompressionLevel::Uncompressed)
}
