//! Requests to the OpenWhisk API.

mod build_support;
mod builtin_feeds;
pub(crate) mod hosts;
mod invocation;
pub(crate) mod large_code;
pub(crate) mod refusal;
mod reply;
pub(crate) mod transport;
pub(crate) mod web;

use std::{
    fmt,
    io::{Cursor, Read},
    sync::Arc,
    time::{Duration, Instant},
};

pub use reqwest::Method;
use reqwest::{
    blocking::{self, Body},
    header::{ACCEPT, CONTENT_TYPE, HeaderMap, LOCATION},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use self::{
    hosts::{ApiHost, HostList, Repeat},
    refusal::{Explainer, Request},
    transport::{NoResponse, Tls},
};
pub use self::{
    invocation::{Invocation, Lifecycle, Outcome},
    reply::Reply,
};
use crate::{
    Error, Route,
    output::{self, BuildOutput},
    progress::Progress,
};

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
const REPLAYED: &str = "idempotent-replayed";

/// A host, or several of one cluster, and a key. Clones share their connections. Requests block, so do not make
/// them in an async task.
#[derive(Clone)]
pub struct Client {
    hosts: HostList,
    options: Options,
    idempotency_key: Option<String>,
    ordering_key: Option<String>,
    build_output: BuildOutput,
}

#[derive(Clone)]
pub(crate) struct Options {
    pub key: String,
    /// The next step if the host rejects the key.
    pub key_hint: String,
    pub api_version: String,
    pub gateway_token: Option<String>,
    pub verbose: bool,
    pub progress: bool,
    pub explainer: Option<Explainer>,
}

/// A response whose body need not be text.
pub(crate) struct RawReply {
    pub request: Request,
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

/// A response whose body has not been read.
pub(crate) struct OpenResponse {
    pub response: blocking::Response,
    pub request: Request,
    pub started: Instant,
}

/// A JSON body, which each attempt reads from its start.
struct Upload<'a> {
    json: Arc<[u8]>,
    progress: Option<&'a Progress>,
}

impl Upload<'_> {
    fn body(&self) -> Body {
        let Some(progress) = self.progress else { return self.json.to_vec().into() };
        progress.set_position(0);
        Body::sized(progress.wrap_read(Cursor::new(Arc::clone(&self.json))), self.json.len() as u64)
    }
}

impl Client {
    /// A client for `host`, such as `http://127.0.0.1:3233`, with the key `uuid:secret`. It reads no properties;
    /// [`crate::Connection::client`] does. With a comma-separated list, it fails over between the hosts.
    ///
    /// # Errors
    /// If `host` is not a URL.
    pub fn new(host: &str, key: &str) -> Result<Self, Error> {
        let options = Options {
            key: key.to_owned(),
            key_hint: "check the key".to_owned(),
            api_version: "v1".to_owned(),
            gateway_token: None,
            verbose: false,
            progress: true,
            explainer: refusal::explainer(),
        };
        Ok(Self::with_options(HostList::new(host, &Tls::default())?, options))
    }

    pub(crate) fn with_options(hosts: HostList, options: Options) -> Self {
        Self { hosts, options, idempotency_key: None, ordering_key: None, build_output: BuildOutput::Steps }
    }

    /// Sends `key` as the `Idempotency-Key` of this client's invocations and fires.
    #[must_use]
    pub fn with_idempotency_key(self, key: Option<String>) -> Self {
        Self { idempotency_key: key, ..self }
    }

    /// Chooses how much of a build's output is printed.
    #[must_use]
    pub fn with_build_output(self, build_output: BuildOutput) -> Self {
        Self { build_output, ..self }
    }

    pub(crate) fn build_output(&self) -> BuildOutput {
        if self.options.verbose { BuildOutput::All } else { self.build_output }
    }

    /// Sends `key` as the ordering key of this client's invocations.
    pub(crate) fn with_ordering_key(self, key: String) -> Self {
        Self { ordering_key: Some(key), ..self }
    }

    /// The URL of the host in use, without a trailing slash.
    pub fn host(&self) -> &str {
        self.hosts.current().base()
    }

    /// For a URL that is stored, and must not depend on which host answers.
    pub fn first_host(&self) -> &str {
        self.hosts.all()[0].base()
    }

    /// All hosts, separated by commas.
    pub(crate) fn host_list(&self) -> String {
        self.hosts.all().iter().map(ApiHost::base).collect::<Vec<_>>().join(",")
    }

    /// `uuid:secret`.
    pub fn key(&self) -> &str {
        &self.options.key
    }

    /// OpenWhisk's gateway needs some token, and Whisp ignores it.
    pub fn gateway_token(&self) -> &str {
        self.options.gateway_token.as_deref().unwrap_or("DUMMY TOKEN")
    }

    /// The URL of `route`.
    pub fn url(&self, route: &Route) -> String {
        format!("{}{}", self.host(), self.path(route))
    }

    fn path(&self, route: &Route) -> String {
        format!("/api{}{route}", Route::new([self.options.api_version.as_str()]))
    }

    /// Sends a request, with `json` as its body, and returns the response whatever its status.
    ///
    /// # Errors
    /// [`Error::Unreachable`]. The methods below also return [`Error::Api`] for a status other than 2xx.
    pub fn send(&self, method: Method, route: &Route, json: Option<Vec<u8>>) -> Result<Reply, Error> {
        self.exchange(method, &self.path(route), json).map(|raw| self.reply(raw))
    }

    pub(crate) fn get_raw(&self, route: &Route) -> Result<RawReply, Error> {
        self.exchange(Method::GET, &self.path(route), None)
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
        large_code::LargeCode(self).upload_for(&json)?;
        let mut progress = None;
        if json.len() >= LARGE_UPLOAD {
            // A host that rejects the key closes the connection in mid-upload, which would hide the reason.
            self.namespace()?;
            let name = percent_encoding::percent_decode_str(route.path().rsplit('/').next().unwrap_or_default());
            let label = format!("uploading {}", name.decode_utf8_lossy());
            progress = Some(Progress::bytes(&label, Some(json.len() as u64), self.options.progress));
        }
        let upload = Upload { json: json.into(), progress: progress.as_ref() };
        self.hosts.send(Repeat::Never, |host| {
            let open = self.start(host, Method::PUT, &self.path(route), Some(&upload))?;
            Ok((open.response.status(), open))
        })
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

    /// Also returns the key's role, which only Whisp reports.
    pub fn namespace_and_role(&self) -> Result<(String, Option<String>), Error> {
        let raw = self.get_raw(&Route::new(["namespaces"]))?;
        let role = raw.headers.get("x-whisp-role").and_then(|role| role.to_str().ok()).map(str::to_owned);
        let names: Vec<String> = self.reply(raw).success()?.json()?;
        let namespace = names.into_iter().next().ok_or_else(|| Error::Failed("The key has no namespace".to_owned()))?;
        Ok((namespace, role))
    }

    /// Whether the host has ordering keys. OpenWhisk stores a rule's `ordered` and ignores it.
    pub fn supports_ordering(&self) -> Result<bool, Error> {
        match self.get(&Route::new(["namespaces", crate::DEFAULT_NAMESPACE, "ordering-keys"]).query("count", true)) {
            Ok(_) => Ok(true),
            Err(error) if error.lacks_route() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A warning if the host would store the annotation `fork` and ignore it.
    pub fn warning_about_forks(&self) -> Result<Option<&'static str>, Error> {
        let has_forks = match self.build_support() {
            Ok(support) => support.forks,
            Err(error) if error.lacks_route() => false,
            Err(error) => return Err(error),
        };
        Ok((!has_forks).then_some("`fork` has no effect, because the host is not Whisp"))
    }

    /// The document at the host's root, with its `runtimes` and `limits`.
    pub fn host_info(&self) -> Result<Value, Error> {
        self.reply(self.exchange(Method::GET, "/", None)?).success()?.json()
    }

    fn exchange(&self, method: Method, path: &str, json: Option<Vec<u8>>) -> Result<RawReply, Error> {
        // A second PUT would store another version or conflict with the first, and a second DELETE would get 404.
        let is_safe = method == Method::GET || method == Method::POST && self.idempotency_key.is_some();
        let upload = json.map(|json| Upload { json: json.into(), progress: None });
        let raw = self.hosts.send(if is_safe { Repeat::Safe } else { Repeat::Never }, |host| {
            let open = self.start(host, method.clone(), path, upload.as_ref())?;
            Ok((open.response.status(), self.receive(host, open)?))
        })?;
        within_limit(raw)
    }

    fn start(
        &self,
        host: &ApiHost,
        method: Method,
        path: &str,
        upload: Option<&Upload<'_>>,
    ) -> Result<OpenResponse, NoResponse> {
        let url = format!("{}{path}", host.base());
        let (user, password) = self.key().split_once(':').unwrap_or((self.key(), ""));
        let mut request = host.http.request(method.clone(), &url).header(ACCEPT, "application/json").timeout(TIMEOUT);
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
        if let Some(upload) = upload {
            timeout += Duration::from_secs(upload.json.len() as u64 / MIN_UPLOAD_RATE);
            let total = timeout + BUILD_TIMEOUT * u32::from(builds || streams);
            request = request.header(CONTENT_TYPE, "application/json").timeout(total).body(upload.body());
        }
        let started = Instant::now();
        // A node that builds unasked begins its response at once.
        let sent =
            if streams && !builds { transport::send_within(&host.url, request, timeout)? } else { request.send() };
        let response = sent.map_err(|error| NoResponse::of_request(&host.url, error))?;
        let url = url.split('?').next().unwrap_or(&url).to_owned();
        let request = Request { method, url, json: upload.map(|upload| Arc::clone(&upload.json)) };
        Ok(OpenResponse { response, request, started })
    }

    pub(crate) fn read_body(&self, open: OpenResponse) -> Result<RawReply, Error> {
        within_limit(self.receive(self.hosts.current(), open)?)
    }

    /// Reads at most one byte more than a response may have.
    fn receive(&self, host: &ApiHost, open: OpenResponse) -> Result<RawReply, NoResponse> {
        let OpenResponse { response, request, started } = open;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let mut bytes = Vec::new();
        let read = response.take(MAX_RESPONSE_BYTES + 1).read_to_end(&mut bytes);
        read.map_err(|error| NoResponse::interrupted(&host.url, &transport::root_cause(&error)))?;
        let raw = RawReply { request, status, headers, body: bytes };
        self.trace(started, &raw);
        Ok(raw)
    }

    /// Prints the line of `--verbose`.
    pub(crate) fn trace(&self, started: Instant, RawReply { request, status, body, .. }: &RawReply) {
        if self.options.verbose {
            let elapsed = started.elapsed().as_millis();
            let Request { method, url, .. } = request;
            output::stderr_line(&format!("{method} {url}: {status}, {} bytes, {elapsed} ms", body.len()));
        }
    }

    pub(crate) fn interrupted(&self, cause: &str) -> Error {
        NoResponse::interrupted(&self.hosts.current().url, cause).into()
    }

    pub(crate) fn reply(&self, RawReply { request, status, headers, body }: RawReply) -> Reply {
        let explanation = self.explain(&request, status, &body).map(Box::new);
        let hint = match status {
            401 => Some(self.options.key_hint.clone()),
            300..=399 if headers.contains_key(LOCATION) => {
                Some("redirects are not followed, so set the API host to the final address".to_owned())
            }
            _ => None,
        };
        let text = String::from_utf8(body).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into());
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        Reply {
            status,
            text,
            hint,
            explanation,
            activation_id: header(ACTIVATION_ID),
            wait_reason: header(WAIT_REASON),
            is_replay: header(REPLAYED).is_some(),
        }
    }
}

/// Leaves the key out.
impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").field("host", &self.host()).finish_non_exhaustive()
    }
}

fn within_limit(raw: RawReply) -> Result<RawReply, Error> {
    if raw.body.len() as u64 > MAX_RESPONSE_BYTES {
        return Err(Error::Failed(format!("The response exceeds {} MB; ask for less", MAX_RESPONSE_BYTES >> 20)));
    }
    Ok(raw)
}

fn to_json(body: &impl Serialize) -> Result<Vec<u8>, Error> {
    let json =
        serde_json::to_string(body).map_err(|error| Error::Failed(format!("Unable to encode the request: {error}")))?;
    Ok(crate::scalars::unwrap_numbers(json).into_bytes())
}
