//! Pulls through a proxy that cuts downloads, refuses requests and lets tokens expire.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use whisp_containers::backend::process::images::ImageName;
use whisp_testkit::registry::Registry;

use super::{Fixture, pulls::filler};

const CUT: usize = 400_000;

/// What the proxy does with a request.
enum Step {
    Forward,
    /// Forwards this request head instead, and closes the connection after so many bytes of the response's body.
    Cut(String, usize),
    /// A status line's code and reason with any headers, and a body.
    Answer(String, &'static str),
}

fn answer(head: &str) -> Step {
    Step::Answer(head.to_owned(), "")
}

type Script = Box<dyn FnMut(&str) -> Step + Send>;

struct Proxy {
    address: SocketAddr,
    script: Arc<Mutex<Script>>,
    /// The heads of the requests since the script was set.
    requests: Arc<Mutex<Vec<(Instant, String)>>>,
    fixture: Fixture,
}

impl Proxy {
    async fn start(registry: &Registry) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, upstream) = (listener.local_addr().unwrap(), registry.address);
        let fixture = Fixture::with(registry, |options| {
            options.names.user_images_registry = address.to_string();
            options.settings.insecure_registries.push(address.to_string());
        });
        let script: Script = Box::new(|_| Step::Forward);
        let proxy = Self { address, script: Arc::new(script.into()), requests: Arc::default(), fixture: fixture.await };
        let (script, requests) = (Arc::clone(&proxy.script), Arc::clone(&proxy.requests));
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let lines = BufReader::new(&client).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head = lines.collect::<Vec<_>>().join("\r\n");
                requests.lock().unwrap().push((Instant::now(), head.clone()));
                let step = script.lock().unwrap()(&head);
                // A worker that has failed closes its connection.
                let _ = perform(step, &head, client, upstream);
            }
        });
        proxy
    }

    async fn pull(&self, name: &str, script: impl FnMut(&str) -> Step + Send + 'static) -> Result<(), String> {
        *self.script.lock().unwrap() = Box::new(script);
        self.requests.lock().unwrap().clear();
        self.fixture.images().pull(ImageName::Reference(name)).await.map(drop).map_err(|error| error.to_string())
    }

    fn requests(&self, containing: &str) -> Vec<(Instant, String)> {
        self.requests.lock().unwrap().iter().filter(|(_, head)| head.contains(containing)).cloned().collect()
    }
}

fn perform(step: Step, head: &str, mut client: TcpStream, upstream: SocketAddr) -> io::Result<()> {
    let (head, limit) = match step {
        Step::Forward => (head.to_owned(), usize::MAX),
        Step::Cut(head, limit) => (head, limit),
        Step::Answer(head, body) => {
            return write!(
                client,
                "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    };
    let (mut registry, mut response) = (TcpStream::connect(upstream)?, Vec::new());
    write!(registry, "{head}\r\nConnection: close\r\n\r\n")?;
    registry.read_to_end(&mut response)?;
    let body = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").map_or(0, |at| at + 4);
    client.write_all(&response[..body.saturating_add(limit).min(response.len())])
}

fn offset(head: &str) -> usize {
    head.split_once("range: bytes=").map_or(0, |(_, range)| range.split_once('-').unwrap().0.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_are_retried_and_expired_tokens_renewed() {
    let Some(registry) = Registry::start() else { return };
    let proxy = Proxy::start(&registry).await;
    registry.push("app:1", &filler("app", 2 * CUT));

    let limited = |_: &str| {
        let errors = r#"{"errors": [{"code": "TOOMANYREQUESTS", "message": "pull rate limit"}]}"#;
        Step::Answer("429 Too Many Requests\r\nRetry-After: 3600".to_owned(), errors)
    };
    let error = proxy.pull("app:1", limited).await.unwrap_err();
    assert!(error.contains("pull rate limit (retry after 3600 s)") && proxy.requests("").len() == 1, "{error}");
    proxy.pull("absent:1", |_| Step::Forward).await.unwrap_err();
    assert_eq!(proxy.requests("/manifests/").len(), 1);

    // The first request for each URL fails, and the first token ends in the middle of the layer.
    let challenge = format!("401 Unauthorized\r\nWWW-Authenticate: Bearer realm=\"http://{}/token\"", proxy.address);
    let (mut seen, mut token) = (std::collections::HashSet::new(), r#"{"token": "first"}"#);
    let flaky = move |head: &str| {
        let path = head.split(' ').nth(1).unwrap();
        if offset(head) > 0 {
            token = r#"{"access_token": "second"}"#;
        }
        match seen.insert(path.to_owned()) {
            true if path.contains("/manifests/") => answer("429 Too Many Requests\r\nRetry-After: 1"),
            true => answer("503 Service Unavailable"),
            false if path == "/token?scope=repository%3Aapp%3Apull" => Step::Answer("200 OK".to_owned(), token),
            false if head.contains(&format!("Bearer {}", token.split('"').nth(3).unwrap())) => {
                Step::Cut(head.to_owned(), CUT)
            }
            false => answer(&challenge),
        }
    };
    proxy.pull("app:1", flaky).await.unwrap();
    let manifests = proxy.requests("/manifests/");
    assert!(manifests[1].0 - manifests[0].0 >= Duration::from_secs(1));
    // The refused one, one each for the lookup and the download, and the renewal.
    assert_eq!(proxy.requests("GET /token").len(), 4);

    // The check of a cached tag gives up soon.
    let error = proxy.pull("app:1", |_| answer("502 Bad Gateway")).await.unwrap_err();
    assert!(error.contains("status 502 (2 attempts)"), "{error}");
    proxy.fixture.stop().await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cut_download_resumes_and_is_still_verified() {
        let Some(registry) = Registry::start() else { return };
        let proxy = Proxy::start(&registry).await;
        let layers = ["resumed", "restarted", "shifted", "stuck"].map(|name| {
            let image = filler(name, 7 * CUT + CUT / 2);
            registry.push(&format!("{name}:1"), &image);
            image.layers[0].digest.clone()
        });

        // More interruptions than there are retries.
        proxy.pull("resumed:1", |head| Step::Cut(head.to_owned(), CUT)).await.unwrap();
        let offsets: Vec<_> = proxy.requests(&layers[0]).iter().map(|(_, head)| offset(head)).collect();
        assert_eq!(offsets, (0..8).map(|part| part * CUT).collect::<Vec<_>>());
        assert_eq!(proxy.requests("/manifests/").len(), 1);

        let ignore_range = |head: &str| Step::Cut(head.replace("range:", "x:"), offset(head) + 3 * CUT);
        proxy.pull("restarted:1", ignore_range).await.unwrap();
        assert_eq!(proxy.requests(&layers[1]).len(), 3);

        let skip_bytes = |head: &str| Step::Cut(head.replace("bytes=4", "bytes=5"), CUT);
        let error = proxy.pull("shifted:1", skip_bytes).await.unwrap_err();
        assert!(error.contains("another range than requested"), "{error}");
        let (layer, other) = (layers[2].clone(), layers[0].clone());
        let splice = move |head: &str| match offset(head) {
            0 => Step::Cut(head.to_owned(), CUT),
            _ => Step::Cut(head.replace(&layer, &other).replace("shifted", "resumed"), usize::MAX),
        };
        let error = proxy.pull("shifted:1", splice).await.unwrap_err();
        assert!(error.contains("does not match its digest"), "{error}");

        let error = proxy.pull("stuck:1", |head| Step::Cut(head.replace("range:", "x:"), CUT)).await.unwrap_err();
        assert!(error.contains("(5 attempts)") && proxy.requests(&layers[3]).len() == 5, "{error}");
        proxy.fixture.stop().await;
    }
}
