//! Requests to the OpenWhisk API.

mod invocation;
mod reply;
mod route;
pub(crate) mod transport;
pub(crate) mod web;

use std::{
    fmt,
    io::{Cursor, Read},
    time::{Duration, Instant},
};

pub use reqwest::Method;
use reqwest::{
    blocking::{self, Body},
    header::{ACCEPT, CONTENT_TYPE, HeaderMap, LOCATION},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use url::Url;

use self::transport::Tls;
pub use self::{
    invocation::{Invocation, Lifecycle, Outcome},
    reply::Reply,
    route::{Collection, Route},
};
use crate::{Error, output, progress::Progress};

/// Longer than the minute for which a host holds a blocking invocation.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The most that a host allows for a build and for its wait in the queue.
const BUILD_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// A request's timeout grows by a second for this many bytes of its body.
const MIN_UPLOAD_RATE: u64 = 32 << 10;
/// Uploads of this size get a progress bar.
const LARGE_UPLOAD: usize = 256 << 10;
const MAX_RESPONSE_BYTES: u64 = 512 << 20;
/// The largest `limit` that a listing accepts by default.
const MAX_PAGE: usize = 200;
/// Ends a listing from a host that ignores `skip`.
const MAX_LISTED: usize = 1_000_000;
pub(crate) const ACTIVATION_ID: &str = "x-openwhisk-activation-id";
const WAIT_REASON: &str = "x-whisp-wait-reason";

/// A host and a key. Clones share their connections. Requests block, so do not make them in an async task.
#[derive(Clone)]
pub struct Client {
    http: blocking::Client,
    url: Url,
    options: Options,
    idempotency_key: Option<String>,
    ordering_key: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Options {
    pub key: String,
    /// The next step if the host rejects the key.
    pub key_hint: String,
    pub api_version: String,
    pub verbose: bool,
    pub progress: bool,
}

/// A response whose body need not be text.
pub(crate) struct RawReply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

/// A response whose body has not been read.
pub(crate) struct OpenResponse {
    pub response: blocking::Response,
    /// The method and the URL. Queries, headers and bodies may hold secrets.
    pub request: String,
    pub started: Instant,
}

impl Client {
    /// A client for `host`, such as `http://127.0.0.1:3233`, with the key `uuid:secret`. It reads no properties;
    /// [`crate::Connection::client`] does.
    ///
    /// # Errors
    /// If `host` is not a URL.
    pub fn new(host: &str, key: &str) -> Result<Self, Error> {
        let options = Options {
            key: key.to_owned(),
            key_hint: "check the key".to_owned(),
            api_version: "v1".to_owned(),
            verbose: false,
            progress: true,
        };
        Self::with_options(transport::parse_host(host)?, &Tls::default(), options)
    }

    pub(crate) fn with_options(url: Url, tls: &Tls, options: Options) -> Result<Self, Error> {
        Ok(Self { http: transport::http_client(&url, tls)?, url, options, idempotency_key: None, ordering_key: None })
    }

    /// Sends `key` as the `Idempotency-Key` of this client's invocations and fires.
    #[must_use]
    pub fn with_idempotency_key(self, key: Option<String>) -> Self {
        Self { idempotency_key: key, ..self }
    }

    /// Sends `key` as the ordering key of this client's invocations.
    pub(crate) fn with_ordering_key(self, key: String) -> Self {
        Self { ordering_key: Some(key), ..self }
    }

    /// The host's URL, without a trailing slash.
    pub fn host(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    /// `uuid:secret`.
    pub fn key(&self) -> &str {
        &self.options.key
    }

    /// The URL of `route`.
    pub fn url(&self, route: &Route) -> String {
        format!("{}/api{}{route}", self.host(), Route::new([self.options.api_version.as_str()]))
    }

    /// Sends a request, with `json` as its body, and returns the response whatever its status.
    ///
    /// # Errors
    /// [`Error::Unreachable`]. The methods below also return [`Error::Api`] for a status other than 2xx.
    pub fn send(&self, method: Method, route: &Route, json: Option<Vec<u8>>) -> Result<Reply, Error> {
        self.execute(method, &self.url(route), json.map(|json| (json.len() as u64, json.into())))
    }

    pub fn get(&self, route: &Route) -> Result<Value, Error> {
        self.get_as(route)
    }

    pub fn get_as<T: DeserializeOwned>(&self, route: &Route) -> Result<T, Error> {
        self.send(Method::GET, route, None)?.success()?.json()
    }

    /// Like [`Self::get`], but 404 gives `None`.
    pub fn find(&self, route: &Route) -> Result<Option<Value>, Error> {
        match self.get(route) {
            Err(error) if error.is_not_found() => Ok(None),
            other => other.map(Some),
        }
    }

    /// Creates an entity, or with `.query("overwrite", true)` also replaces it. A large body gets a progress bar on a
    /// terminal.
    pub fn put(&self, route: &Route, body: &impl Serialize) -> Result<Reply, Error> {
        let raw = self.read_body(self.start_put(route, body)?)?;
        self.reply(raw).success()
    }

    /// Like [`Self::put`], but returns when the response begins, whatever its status.
    pub(crate) fn start_put(&self, route: &Route, body: &impl Serialize) -> Result<OpenResponse, Error> {
        let json = to_json(body)?;
        if json.len() < LARGE_UPLOAD {
            return self.start(Method::PUT, &self.url(route), Some((json.len() as u64, json.into())));
        }
        // A host that rejects the key closes the connection in mid-upload, which would hide the reason.
        self.namespace()?;
        let name = percent_encoding::percent_decode_str(route.path().rsplit('/').next().unwrap_or_default());
        let (label, length) = (format!("uploading {}", name.decode_utf8_lossy()), json.len() as u64);
        let progress = Progress::bytes(&label, Some(length), self.options.progress);
        let body = Body::sized(progress.wrap_read(Cursor::new(json)), length);
        self.start(Method::PUT, &self.url(route), Some((length, body)))
    }

    pub fn post(&self, route: &Route, body: &impl Serialize) -> Result<Reply, Error> {
        self.send(Method::POST, route, Some(to_json(body)?))?.success()
    }

    pub fn delete(&self, route: &Route) -> Result<Reply, Error> {
        self.send(Method::DELETE, route, None)?.success()
    }

    /// Up to `limit` entries of a listing after the first `skip`, in as many requests as that takes. 0 means all.
    pub fn list<T: DeserializeOwned>(&self, route: &Route, skip: usize, limit: usize) -> Result<Vec<T>, Error> {
        let page = |skip: usize, limit| self.get_as::<Vec<T>>(&route.clone().query("limit", limit).query("skip", skip));
        if (1..=MAX_PAGE).contains(&limit) {
            return page(skip, limit);
        }
        let limit = if limit == 0 { usize::MAX } else { limit };
        let mut entries = Vec::new();
        while entries.len() < limit {
            // For the host, 0 means its largest page.
            let next = page(skip.saturating_add(entries.len()), 0)?;
            if next.is_empty() {
                break;
            }
            entries.extend(next);
            if entries.len() > MAX_LISTED {
                return Err(Error::Failed(format!("The listing exceeds {MAX_LISTED} entries; use --limit and --skip")));
            }
        }
        entries.truncate(limit);
        Ok(entries)
    }

    /// Every entry of a listing.
    pub fn list_all(&self, route: &Route) -> Result<Vec<Value>, Error> {
        self.list(route, 0, 0)
    }

    /// The real name of the key's namespace, for which `_` stands.
    pub fn namespace(&self) -> Result<String, Error> {
        self.namespace_and_role().map(|(namespace, _)| namespace)
    }

    /// Also returns the key's role, which only Whisp 0.3 and later report.
    #[doc(hidden)]
    pub fn namespace_and_role(&self) -> Result<(String, Option<String>), Error> {
        let raw = self.exchange(Method::GET, &self.url(&Route::new(["namespaces"])), None)?;
        let role = raw.headers.get("x-whisp-role").and_then(|role| role.to_str().ok()).map(str::to_owned);
        let names: Vec<String> = self.reply(raw).success()?.json()?;
        let namespace = names.into_iter().next().ok_or_else(|| Error::Failed("The key has no namespace".to_owned()))?;
        Ok((namespace, role))
    }

    /// Whether the host has ordering keys. OpenWhisk and earlier releases store a rule's `ordered` and ignore it.
    #[doc(hidden)]
    pub fn supports_ordering(&self) -> Result<bool, Error> {
        match self.get(&Route::new(["namespaces", crate::DEFAULT_NAMESPACE, "ordering-keys"]).query("count", true)) {
            Ok(_) => Ok(true),
            // An earlier release answers 403 for an unknown route, unless the key is an owner's.
            Err(error) if matches!(error.status(), Some(400 | 403..=405)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The document at the host's root, with its `runtimes` and `limits`.
    pub fn host_info(&self) -> Result<Value, Error> {
        self.execute(Method::GET, &format!("{}/", self.host()), None)?.success()?.json()
    }

    fn execute(&self, method: Method, url: &str, body: Option<(u64, Body)>) -> Result<Reply, Error> {
        self.exchange(method, url, body).map(|raw| self.reply(raw))
    }

    pub(crate) fn exchange(&self, method: Method, url: &str, body: Option<(u64, Body)>) -> Result<RawReply, Error> {
        self.read_body(self.start(method, url, body)?)
    }

    fn start(&self, method: Method, url: &str, body: Option<(u64, Body)>) -> Result<OpenResponse, Error> {
        let (user, password) = self.key().split_once(':').unwrap_or((self.key(), ""));
        let mut request = self.http.request(method.clone(), url).header(ACCEPT, "application/json").timeout(TIMEOUT);
        if !self.key().is_empty() {
            request = request.basic_auth(user, Some(password));
        }
        if let Some(key) = self.idempotency_key.as_ref().filter(|_| method == Method::POST) {
            request = request.header("Idempotency-Key", key);
        }
        if let Some(key) = self.ordering_key.as_ref().filter(|_| method == Method::POST) {
            request = request.header(protocol::ordering::HEADER, key);
        }
        let has_option = |option: &str| method == Method::PUT && url.split(['?', '&']).any(|pair| pair == option);
        let (builds, streams) = (has_option("build=true"), has_option("stream=true"));
        let mut timeout = TIMEOUT;
        if let Some((length, body)) = body {
            timeout += Duration::from_secs(length / MIN_UPLOAD_RATE);
            let total = timeout + BUILD_TIMEOUT * u32::from(builds || streams);
            request = request.header(CONTENT_TYPE, "application/json").timeout(total).body(body);
        }
        let started = Instant::now();
        // A node that builds unasked begins its response at once.
        let sent =
            if streams && !builds { transport::send_within(&self.url, request, timeout)? } else { request.send() };
        let response = sent.map_err(|error| transport::unreachable(&self.url, &error.without_url()))?;
        Ok(OpenResponse { response, request: format!("{method} {}", url.split('?').next().unwrap_or(url)), started })
    }

    pub(crate) fn read_body(
        &self,
        OpenResponse { response, request, started }: OpenResponse,
    ) -> Result<RawReply, Error> {
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let mut bytes = Vec::new();
        let read = response.take(MAX_RESPONSE_BYTES + 1).read_to_end(&mut bytes);
        if read.map_err(|error| self.interrupted(&transport::root_cause(&error)))? as u64 > MAX_RESPONSE_BYTES {
            return Err(Error::Failed(format!("The response exceeds {} MB; ask for less", MAX_RESPONSE_BYTES >> 20)));
        }
        let raw = RawReply { status, headers, body: bytes };
        self.trace(&request, started, &raw);
        Ok(raw)
    }

    /// Prints the line of `--verbose`.
    pub(crate) fn trace(&self, request: &str, started: Instant, RawReply { status, body, .. }: &RawReply) {
        if self.options.verbose {
            let elapsed = started.elapsed().as_millis();
            output::stderr_line(&format!("{request}: {status}, {} bytes, {elapsed} ms", body.len()));
        }
    }

    pub(crate) fn interrupted(&self, cause: &str) -> Error {
        transport::interrupted(&self.url, cause)
    }

    pub(crate) fn reply(&self, RawReply { status, headers, body }: RawReply) -> Reply {
        let hint = match status {
            401 => Some(self.options.key_hint.clone()),
            300..=399 if headers.contains_key(LOCATION) => {
                Some("redirects are not followed, so set the API host to the final address".to_owned())
            }
            _ => None,
        };
        let text = String::from_utf8(body).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into());
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        Reply { status, text, hint, activation_id: header(ACTIVATION_ID), wait_reason: header(WAIT_REASON) }
    }
}

/// Leaves the key out.
impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").field("host", &self.host()).finish_non_exhaustive()
    }
}

fn to_json(body: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(body).map_err(|error| Error::Failed(format!("Unable to encode the request: {error}")))
}
