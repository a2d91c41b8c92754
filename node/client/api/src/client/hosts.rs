//! Failover between the API hosts of one cluster.
//!
//! A frozen node still accepts connections, and a write that it has received cannot be repeated. So a host of a list
//! gets a request only after it has answered a health check or another request.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use reqwest::{StatusCode, blocking};
use url::Url;

use super::transport::{self, NoResponse, Tls};
use crate::{Error, output};

const MAX_HOSTS: usize = 16;
/// A slower host is passed, and gets [`transport::CONNECT_TIMEOUT`] if no other one answers.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// For this long after a response, a host needs no health check.
const FRESH: Duration = Duration::from_secs(5);

/// The hosts that work, with the time of their last response. A command may create several clients.
static WORKING: Mutex<BTreeMap<Url, Instant>> = Mutex::new(BTreeMap::new());

fn working() -> MutexGuard<'static, BTreeMap<Url, Instant>> {
    WORKING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// At least one host, in the order of preference.
#[derive(Clone)]
pub struct HostList(Vec<ApiHost>);

#[derive(Clone)]
pub(super) struct ApiHost {
    pub url: Url,
    pub http: blocking::Client,
}

/// Whether a request may go to another host after one may have received it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    Safe,
    Never,
}

/// What a host must pass before it gets a request.
#[derive(Clone, Copy)]
enum Check {
    /// It is ready and has a quorum.
    Ready,
    /// It answers at all, within this time.
    Alive(Duration),
    None,
}

impl HostList {
    /// The entries of a comma-separated list.
    pub fn entries(text: &str) -> impl Iterator<Item = &str> {
        crate::properties::host_entries(text)
    }

    /// # Errors
    /// If the list is empty or too long, or an entry is not a URL.
    pub(crate) fn parse(text: &str) -> Result<Vec<Url>, Error> {
        match Self::entries(text).count() {
            0 => Err(transport::invalid_host()),
            1..=MAX_HOSTS => Self::entries(text).map(transport::parse_host).collect(),
            count => Err(Error::Usage(format!("The list has {count} hosts; the limit is {MAX_HOSTS}"))),
        }
    }

    pub(crate) fn new(text: &str, tls: &Tls) -> Result<Self, Error> {
        let mut hosts: Vec<ApiHost> = Vec::new();
        for url in Self::parse(text)? {
            // Each new client would start a thread and load the system's roots.
            let is_alike = |other: &&ApiHost| {
                other.url.scheme() == url.scheme() && transport::is_loopback(&other.url) == transport::is_loopback(&url)
            };
            let http = match hosts.iter().find(is_alike) {
                Some(other) => other.http.clone(),
                None => transport::http_client(&url, tls)?,
            };
            hosts.push(ApiHost { url, http });
        }
        Ok(Self(hosts))
    }

    /// The host of the list `text` that answers now, for a caller that sends its own request.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if none does.
    pub fn select(text: &str, ca_file: Option<PathBuf>) -> Result<Url, Error> {
        let list = Self::new(text, &Tls { ca_file, ..Tls::default() })?;
        list.fail_over(Duration::ZERO, Repeat::Never, |host| Ok((StatusCode::OK, host.url.clone())))
    }

    pub(super) fn all(&self) -> &[ApiHost] {
        &self.0
    }

    /// The host that is in use, or else the first.
    pub(super) fn current(&self) -> &ApiHost {
        let working = working();
        self.0.iter().find(|host| working.contains_key(&host.url)).unwrap_or(&self.0[0])
    }

    /// Calls `attempt` for one host after another, until one responds or another attempt would be unsafe.
    pub(super) fn send<T>(
        &self,
        repeat: Repeat,
        attempt: impl Fn(&ApiHost) -> Result<(StatusCode, T), NoResponse>,
    ) -> Result<T, Error> {
        match self.all() {
            [only] => Ok(attempt(only)?.1),
            _ => self.fail_over(FRESH, repeat, attempt),
        }
    }

    fn fail_over<T>(
        &self,
        fresh: Duration,
        repeat: Repeat,
        attempt: impl Fn(&ApiHost) -> Result<(StatusCode, T), NoResponse>,
    ) -> Result<T, Error> {
        let mut candidates = Candidates::new(self, fresh);
        let mut unavailable = None;
        while let Some(host) = candidates.next_host() {
            match attempt(host) {
                Ok((StatusCode::SERVICE_UNAVAILABLE, response)) => {
                    candidates.pass(host, NoResponse::unavailable(&host.url));
                    unavailable = Some(response);
                    if repeat == Repeat::Never {
                        break;
                    }
                }
                Ok((_, response)) => {
                    candidates.settle_on(host);
                    return Ok(response);
                }
                Err(failure) => {
                    let is_final = failure.may_be_sent && repeat == Repeat::Never;
                    candidates.pass(host, failure);
                    if is_final {
                        break;
                    }
                }
            }
        }
        unavailable.ok_or_else(|| candidates.error())
    }
}

impl ApiHost {
    /// The URL without a trailing slash.
    pub fn base(&self) -> &str {
        transport::base(&self.url)
    }

    /// Sends no key. A host without the route, such as OpenWhisk, passes with its 404.
    fn passes(&self, check: Check) -> reqwest::Result<bool> {
        let get = |path: &str, timeout| self.http.get(format!("{}{path}", self.base())).timeout(timeout).send();
        match check {
            Check::Ready => get("/ready?quorum", CHECK_TIMEOUT).map(|response| !response.status().is_server_error()),
            Check::Alive(timeout) => get("/ping", timeout).map(|_| true),
            Check::None => Ok(true),
        }
    }
}

/// The hosts that one request has yet to try. Those that are not ready or slow come last.
struct Candidates<'a> {
    untried: VecDeque<(&'a ApiHost, Check)>,
    slow: VecDeque<&'a ApiHost>,
    passed: Vec<(&'a Url, NoResponse)>,
}

impl<'a> Candidates<'a> {
    fn new(list: &'a HostList, fresh: Duration) -> Self {
        let working = working();
        let check = |host: &ApiHost| match working.get(&host.url) {
            Some(answered) if answered.elapsed() < fresh => Check::None,
            Some(_) => Check::Alive(CHECK_TIMEOUT),
            None => Check::Ready,
        };
        let mut untried: Vec<_> = list.0.iter().map(|host| (host, check(host))).collect();
        untried.sort_by_key(|(_, check)| matches!(check, Check::Ready));
        Self { untried: untried.into(), slow: VecDeque::new(), passed: Vec::new() }
    }

    fn next_host(&mut self) -> Option<&'a ApiHost> {
        while let Some((host, check)) = self.untried.pop_front() {
            match host.passes(check) {
                Ok(true) => return Some(host),
                Ok(false) => {
                    // It may still serve, as a drained node does.
                    self.untried.push_back((host, Check::None));
                    self.pass(host, NoResponse::unavailable(&host.url));
                }
                Err(error) => {
                    self.slow.extend(error.is_timeout().then_some(host));
                    self.pass(host, NoResponse::of_check(&host.url, error));
                }
            }
        }
        let mut slow = std::iter::from_fn(|| self.slow.pop_front());
        slow.find(|host| host.passes(Check::Alive(transport::CONNECT_TIMEOUT)).is_ok())
    }

    fn pass(&mut self, host: &'a ApiHost, failure: NoResponse) {
        working().remove(&host.url);
        self.passed.retain(|(url, _)| **url != host.url);
        self.passed.push((&host.url, failure));
    }

    fn settle_on(&self, host: &ApiHost) {
        working().insert(host.url.clone(), Instant::now());
        for (_, failure) in self.passed.iter().filter(|(url, _)| **url != host.url) {
            output::warning(format_args!("{}; using {}", failure.cause, host.base()));
        }
    }

    /// Names each host. A request that may have taken effect decides the next step.
    fn error(&self) -> Error {
        let failures = || self.passed.iter().map(|(_, failure)| failure);
        let step = failures().max_by_key(|failure| failure.may_be_sent).map(|failure| failure.step.as_str());
        let parts: Vec<&str> = failures().map(|failure| failure.cause.as_str()).chain(step).collect();
        Error::Unreachable(parts.join("; "))
    }
}

#[cfg(test)]
mod tests;
