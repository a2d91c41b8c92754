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

use crate::{
    about,
    archive::Zstd,
    retry::{Body, Failure, retry},
};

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
        self.request_index(&Method::HEAD, SUBDIR).map(drop).map_err(Failure::into_error)
    }

    /// Passes the `repodata.json` of `subdir` to `save`, once per attempt.
    pub fn index<T>(&self, subdir: &str, save: impl Fn(&mut dyn Read) -> io::Result<T>) -> io::Result<T> {
        retry(|| {
            let (response, is_compressed) = self.request_index(&Method::GET, subdir)?;
            Body::consume(response, |body| if is_compressed { save(&mut Zstd::new(body)) } else { save(body) })
        })
    }

    /// The response, and whether it is compressed.
    fn request_index(&self, method: &Method, subdir: &str) -> Result<(Response, bool), Failure> {
        match self.request(method, &format!("{subdir}/repodata.json.zst")) {
            Err(Failure::Permanent(error)) if error.kind() == ErrorKind::NotFound => {
                Ok((self.request(method, &format!("{subdir}/repodata.json"))?, false))
            }
            response => Ok((response?, true)),
        }
    }

    /// Continues after a package that the channel lacks, so that a restore gets all others.
    pub fn download_all(&self, packages: &[CondaPackage], into: &Path) -> io::Result<()> {
        let next = AtomicUsize::new(0);
        let work = || {
            let mut outcome = Ok(());
            while let Some(package) = packages.get(next.fetch_add(1, Ordering::Relaxed)) {
                match retry(|| self.download(package, into)) {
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

    fn download(&self, package: &CondaPackage, into: &Path) -> Result<(), Failure> {
        let response = self.request(&Method::GET, &package.path)?;
        Body::consume(response.take(package.size), |body| {
            let mut file = File::create(into.join(&package.sha256))?;
            let size = io::copy(body, &mut file).map_err(about(&package.path))?;
            if size < package.size {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, format!("{} is incomplete", package.path)));
            }
            Ok(())
        })
    }

    fn request(&self, method: &Method, path: &str) -> Result<Response, Failure> {
        let response = self.client.request(method.clone(), format!("{}/{path}", self.url)).send();
        let response =
            response.map_err(root_cause).map_err(about("the channel is unreachable")).map_err(Failure::transient)?;
        if response.status() == StatusCode::OK { Ok(response) } else { Err(refusal(&response, path)) }
    }
}

fn refusal(response: &Response, path: &str) -> Failure {
    let error = |kind| io::Error::new(kind, format!("the channel answered {} for {path}", response.status()));
    match response.status().as_u16() {
        // Object stores answer 403 for a missing file.
        403 | 404 => Failure::Permanent(error(ErrorKind::NotFound)),
        408 | 429 | 500.. => {
            let seconds = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
            Failure::Transient {
                error: error(ErrorKind::Other),
                retry_after: Duration::from_secs(seconds.unwrap_or(0)),
            }
        }
        _ => Failure::Permanent(error(ErrorKind::Other)),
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
