//! Asks a server whether it is ready.

use std::{
    future::poll_fn,
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use protocol::FullyQualifiedName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use url::{Position, Url};
use whisp_base::{
    backoff::Backoff,
    http1::{MAX_HEAD, parse_head_with},
};
use whisp_containers::{app::AppServer, backend::CreateError};
use whisp_entities::resolved::ResolvedAction;
use whisp_plan::uploaded_image::UploadedImage;

use super::{ForwardedHeaders, Launcher, start_timeout};
use crate::chunk::poll_chunk;

/// The delay between attempts doubles within these bounds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(250));
/// The least time that an attempt gets, so that the last one can still report a status.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// How much of a body is read, and for how long. Many servers log an error if a client leaves earlier.
const MAX_BODY: u64 = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// How much of a refusal's body is kept, and how long it is awaited. Some pages name the cause after long styles.
const MAX_REFUSAL: u64 = 64 << 10;
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// After this long, a 502 is taken for the app's own answer.
pub(crate) const BACKEND_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the URLs at which visitors may reach an app, the likeliest first.
pub type AppOrigins = Box<dyn Fn(&FullyQualifiedName) -> Vec<Url> + Send + Sync>;

/// What a probe reads of a response.
#[derive(Default)]
pub(crate) struct Response {
    pub status: u16,
    pub location: Option<String>,
    /// The values of `Set-Cookie`.
    pub cookies: Vec<String>,
    /// The start of a [refusal](Self::is_refusal) as it was received, with its head. Empty for other responses.
    pub refusal: Vec<u8>,
}

impl Response {
    /// Whether the status is one with which servers reject a host name.
    pub fn is_refusal(&self) -> bool {
        matches!(self.status, 400 | 403 | 421)
    }
}

/// Why an attempt got no status. The text is a predicate of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoStatus {
    #[error("found the port closed")]
    Refused,
    #[error("was disconnected without a response")]
    Closed,
    #[error("got a response that is not valid HTTP")]
    Invalid,
    #[error("got no response")]
    TimedOut,
}

/// Returns once a new `server` has passed the probe of its app, if that has one.
pub(super) async fn gate(
    launcher: &Launcher,
    action: &ResolvedAction,
    server: &AppServer,
    deadline: Instant,
) -> Result<(), CreateError> {
    let Some(path) = action.app.as_ref().and_then(|app| app.probe.as_deref()) else {
        Box::pin(await_backend(launcher, action, server)).await;
        return Ok(());
    };
    let mut probe = Probe::new(launcher, action, path);
    loop {
        let outcome = attempt(deadline, probe.connect_and_send(server)).await;
        if let Ok(..400) = outcome {
            return Ok(());
        }
        if let Some(exit) = server.exit() {
            return Err(CreateError::Developer(format!("The app {exit} before it passed the probe {path}.")));
        }
        if Instant::now() >= deadline {
            return Err(CreateError::Developer(probe.describe(&outcome)));
        }
        probe.prepare_retry(&outcome).await;
    }
}

/// Many images start nginx together with its backend, and answer 502 until that listens too.
async fn await_backend(launcher: &Launcher, action: &ResolvedAction, server: &AppServer) {
    if UploadedImage::of(&action.action).is_none() {
        return;
    }
    let deadline = Instant::now() + BACKEND_TIMEOUT;
    let mut probe = Probe::new(launcher, action, "/");
    while Instant::now() < deadline && attempt(deadline, probe.connect_and_send(server)).await == Ok(502) {
        probe.backoff.sleep().await;
    }
}

/// Waits for any response to `GET /` from a new `server`. `None` if its app has a probe for [`gate`].
pub(crate) async fn await_response(
    launcher: &Launcher,
    action: &ResolvedAction,
    server: &AppServer,
) -> Result<Option<Response>, CreateError> {
    if action.app.as_ref().is_some_and(|app| app.probe.is_some()) {
        return Ok(None);
    }
    let probe = Probe::new(launcher, action, "/");
    let outcome = attempt(Instant::now() + start_timeout(action), probe.response_of(server)).await;
    outcome.map(Some).map_err(|error| CreateError::Developer(probe.describe(&Err(error))))
}

/// Repeated requests for one path of an app.
pub(crate) struct Probe<'a> {
    path: &'a str,
    /// Empty in a program without a gateway.
    pub origins: Vec<Url>,
    /// How often the probe has moved on to the next origin.
    turn: usize,
    backoff: Backoff,
}

impl<'a> Probe<'a> {
    pub fn new(launcher: &Launcher, action: &ResolvedAction, path: &'a str) -> Self {
        let origins = launcher.origins.get().map(|origins| origins(&action.action.fqn())).unwrap_or_default();
        Self { path, origins, turn: 0, backoff: BACKOFF }
    }

    pub async fn connect_and_send(&self, server: &AppServer) -> Result<u16, NoStatus> {
        self.response_of(server).await.map(|response| response.status)
    }

    async fn response_of(&self, server: &AppServer) -> Result<Response, NoStatus> {
        let mut stream = server.connect().await.map_err(|_| NoStatus::Refused)?;
        exchange(&mut stream, &self.request()).await
    }

    /// Like [`Self::connect_and_send`], but moves on from the host names that the app redirects or refuses.
    pub async fn status_for_accepted_host(&mut self, server: &AppServer) -> Result<u16, NoStatus> {
        loop {
            match self.connect_and_send(server).await {
                Ok(300..500) if self.try_next_origin() => {}
                outcome => return outcome,
            }
        }
    }

    /// The scheme and the authority of the current attempt.
    pub fn origin(&self) -> (&str, &str) {
        match self.origins.iter().cycle().nth(self.turn) {
            Some(url) => (url.scheme(), &url[Position::BeforeHost..Position::AfterPort]),
            None => ("http", "localhost"),
        }
    }

    /// The host name of the current attempt.
    pub fn host(&self) -> &str {
        self.origins.iter().cycle().nth(self.turn).and_then(Url::host_str).unwrap_or("localhost")
    }

    /// Moves on to an origin that has not been tried, and returns whether there is one.
    pub fn try_next_origin(&mut self) -> bool {
        let has_next = self.turn + 1 < self.origins.len();
        self.turn += usize::from(has_next);
        has_next
    }

    pub fn request(&self) -> String {
        request(self.origin(), self.path, &[])
    }

    /// An app may accept only some of its host names, so the next attempt uses another. But a server that is still
    /// loading keeps its name, because the redirect from another one would pass.
    pub async fn prepare_retry(&mut self, outcome: &Result<u16, NoStatus>) {
        if !matches!(outcome, Ok(502..=504) | Err(NoStatus::Refused)) {
            self.turn += 1;
        }
        self.backoff.sleep().await;
    }

    /// The cause of a failure whose last attempt had this `outcome`.
    pub fn describe(&self, outcome: &Result<u16, NoStatus>) -> String {
        let path = self.path;
        match outcome {
            Ok(status @ (400 | 403 | 421)) => {
                let host = self.origins.first().and_then(Url::host_str).unwrap_or("localhost");
                format!("The probe {path} answered {status}. Check that the app accepts the host name {host}.")
            }
            Ok(status) => format!("The probe {path} answered {status}."),
            Err(error) => format!("The probe {path} {error}."),
        }
    }
}

pub(crate) fn request((scheme, authority): (&str, &str), path: &str, cookies: &[String]) -> String {
    let request_id = format!("{:032x}", rand::random::<u128>());
    let headers = ForwardedHeaders {
        authority,
        original_authority: authority,
        scheme,
        client: Ipv4Addr::LOCALHOST.into(),
        request_id: &request_id,
    };
    let mut head = format!("GET {path} HTTP/1.1\r\n");
    headers.for_each(|name, parts| head.extend([name, ": ", &parts.concat(), "\r\n"]));
    if !cookies.is_empty() {
        head.extend(["cookie: ", &cookies.join("; "), "\r\n"]);
    }
    head + "user-agent: whisp-probe\r\naccept: */*\r\nconnection: close\r\n\r\n"
}

pub(crate) async fn attempt<T>(
    deadline: Instant,
    exchange: impl Future<Output = Result<T, NoStatus>>,
) -> Result<T, NoStatus> {
    let limit = deadline.saturating_duration_since(Instant::now()).max(MIN_ATTEMPT_TIMEOUT);
    timeout(limit, exchange).await.unwrap_or(Err(NoStatus::TimedOut))
}

/// Sends `request`, and returns the final response.
pub(crate) async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &str,
) -> Result<Response, NoStatus> {
    stream.write_all(request.as_bytes()).await.map_err(|_| NoStatus::Closed)?;
    let mut received = Vec::new();
    while received.len() < MAX_HEAD {
        let chunk = poll_fn(|cx| poll_chunk(stream, cx)).await.unwrap_or_default();
        if chunk.is_empty() {
            return Err(NoStatus::Closed);
        }
        received.extend_from_slice(&chunk);
        if chunk.contains(&b'\n')
            && let Some(mut response) = final_response(&received)?
        {
            // The status stands, whatever becomes of the body.
            if response.is_refusal() {
                let mut start = (&mut *stream).take(MAX_REFUSAL);
                let _ = timeout(REFUSAL_TIMEOUT, tokio::io::copy(&mut start, &mut received)).await;
                response.refusal = received;
            }
            let _ = timeout(BODY_TIMEOUT, tokio::io::copy(&mut stream.take(MAX_BODY), &mut tokio::io::sink())).await;
            return Ok(response);
        }
    }
    Err(NoStatus::Invalid)
}

/// Skips interim responses. `None` while the final head is incomplete.
fn final_response(mut bytes: &[u8]) -> Result<Option<Response>, NoStatus> {
    loop {
        let mut response = Response::default();
        let head = parse_head_with(bytes, |name, value| {
            let text = || String::from_utf8_lossy(value).into_owned();
            if name.eq_ignore_ascii_case("location") {
                response.location = Some(text());
            } else if name.eq_ignore_ascii_case("set-cookie") {
                response.cookies.push(text());
            }
            Ok(())
        });
        match head.map_err(|_| NoStatus::Invalid)? {
            Some(head) if head.is_interim() => bytes = &bytes[head.size..],
            Some(head) if head.status == 101 => return Err(NoStatus::Invalid),
            head => return Ok(head.map(|head| Response { status: head.status, ..response })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_complete_final_head_has_a_status() {
        let endless = "HTTP/1.1 102 Processing\r\n\r\n".repeat(5000);
        for (response, expected) in [
            ("HTTP/1.0 204\r\n\r\n", Ok(204)),
            ("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 503 Loading\r\n\r\nwait", Ok(503)),
            ("HTTP/1.1 200 OK\r\n", Err(NoStatus::Closed)),
            ("HTTP/1.1 200 OK\r\ncontent-length: many\r\n\r\n", Err(NoStatus::Invalid)),
            ("SSH-2.0\r\n", Err(NoStatus::Invalid)),
            (endless.as_str(), Err(NoStatus::Invalid)),
        ] {
            let mut stream = tokio::io::join(response.as_bytes(), tokio::io::sink());
            assert_eq!(exchange(&mut stream, "").await.map(|it| it.status), expected, "{response:.40}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_body_of_a_refusal_is_kept() {
        for (status, is_kept) in [(400, true), (404, false)] {
            let head = format!("HTTP/1.1 {status} No\r\n\r\n");
            let mut stream = tokio::io::join(head.as_bytes().chain(&b"cause"[..]), tokio::io::sink());
            assert_eq!(exchange(&mut stream, "").await.unwrap().refusal.ends_with(b"cause"), is_kept);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_changes_the_host_name_and_loading_does_not() {
        let origins = ["https://shop.test", "http://shop.localhost:81"].map(|url| Url::parse(url).unwrap());
        let mut probe = Probe { path: "/", origins: origins.into(), turn: 0, backoff: BACKOFF };
        let (domain, label) = (("https", "shop.test"), ("http", "shop.localhost:81"));
        for (status, next) in [(503, domain), (400, label), (503, label), (404, domain)] {
            probe.prepare_retry(&Ok(status)).await;
            assert_eq!(probe.origin(), next);
        }
    }
}
