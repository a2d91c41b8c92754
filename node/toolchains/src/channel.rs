//! Requests to a conda channel. Errors reach tenants, so they omit its URL, which may hold a token.

use std::{
    error::Error,
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use protocol::toolchain::{CondaPackage, worker::SUBDIR};
use reqwest::{
    Method, StatusCode,
    blocking::{Client, Response},
};

use crate::{about, archive::Zstd};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For the start of a response, and for each read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENT_DOWNLOADS: usize = 4;

pub(crate) struct Channel {
    client: Client,
    url: String,
}

impl Channel {
    /// The client uses the system's CAs and the proxy variables.
    pub fn new(url: &str) -> io::Result<Self> {
        // An error means that a provider is installed.
        #[allow(deprecated, reason = "ring is the binary's only provider")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder()
            .user_agent(concat!("whisp/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(READ_TIMEOUT);
        Ok(Self { client: client.build().map_err(root_cause)?, url: url.trim_end_matches('/').to_owned() })
    }

    pub fn check(&self) -> io::Result<()> {
        self.request_index(&Method::HEAD, SUBDIR).map(drop)
    }

    /// The `repodata.json` of `subdir`.
    pub fn index(&self, subdir: &str) -> io::Result<Box<dyn Read>> {
        self.request_index(&Method::GET, subdir)
    }

    fn request_index(&self, method: &Method, subdir: &str) -> io::Result<Box<dyn Read>> {
        match self.request(method, &format!("{subdir}/repodata.json.zst")) {
            Ok(response) => Ok(Box::new(Zstd::new(response))),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Ok(Box::new(self.request(method, &format!("{subdir}/repodata.json"))?))
            }
            Err(error) => Err(error),
        }
    }

    /// Continues after a package that the channel lacks, so that a restore gets all others.
    pub fn download_all(&self, packages: &[CondaPackage], into: &Path) -> io::Result<()> {
        let next = AtomicUsize::new(0);
        let work = || {
            let mut outcome = Ok(());
            while let Some(package) = packages.get(next.fetch_add(1, Ordering::Relaxed)) {
                match self.download(package, into) {
                    Err(error) if error.kind() == ErrorKind::NotFound => outcome = Err(error),
                    other => other?,
                }
            }
            outcome
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..CONCURRENT_DOWNLOADS).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("a download does not panic"))
        })
    }

    fn download(&self, package: &CondaPackage, into: &Path) -> io::Result<()> {
        let mut body = self.request(&Method::GET, &package.path)?.take(package.size);
        let mut file = File::create(into.join(&package.sha256))?;
        io::copy(&mut body, &mut file).map(drop).map_err(about(&package.path))
    }

    fn request(&self, method: &Method, path: &str) -> io::Result<Response> {
        let response = self.client.request(method.clone(), format!("{}/{path}", self.url)).send();
        let response = response.map_err(root_cause).map_err(about("the channel is unreachable"))?;
        let kind = match response.status() {
            StatusCode::OK => return Ok(response),
            // Object stores answer 403 for a missing file.
            StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => ErrorKind::NotFound,
            _ => ErrorKind::Other,
        };
        Err(io::Error::new(kind, format!("the channel answered {} for {path}", response.status())))
    }
}

fn root_cause(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    io::Error::other(cause.to_string())
}
