use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::mpsc,
    thread,
};

use super::*;
use crate::{Client, Method, Route, client::web::WebRequest};

const OK: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}";
const UNAVAILABLE: &str = "HTTP/1.1 503 Unavailable\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const TRUNCATED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{";
const DISCONNECT: &str = "";
const CHECK: &str = "GET /ready?quorum";

struct Server {
    url: String,
    requests: mpsc::Receiver<String>,
}

impl Server {
    /// Answers the API's routes with `api`, and others with `health`.
    fn start(health: &'static str, api: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, requests) = mpsc::channel();
        thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                sender.send(head[0].replace(" HTTP/1.1", "")).unwrap();
                stream.write_all(if head[0].contains("/api/") { api } else { health }.as_bytes()).unwrap();
            }
        });
        Self { url, requests }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.try_iter().collect()
    }
}

fn client(first: &Server, second: &Server) -> Client {
    Client::new(&format!("{},{}", first.url, second.url), "a:b").unwrap()
}

fn status(client: &Client, method: Method) -> Result<u16, Error> {
    client.send(method, &Route::new(["x"]), None).map(|reply| reply.status)
}

#[test]
fn a_list_has_one_to_sixteen_valid_hosts() {
    let urls = HostList::parse(" a.test , http://[::1]:3233/,").unwrap();
    assert_eq!(urls.iter().map(Url::as_str).collect::<Vec<_>>(), ["https://a.test/", "http://[::1]:3233/"]);
    assert_eq!(HostList::parse(&"a.test,".repeat(16)).unwrap().len(), 16);
    assert!(HostList::parse(&"a.test,".repeat(17)).unwrap_err().to_string().contains("the limit is 16"));
    for text in ["", " , ", "a.test,ftp://b.test", "a.test b.test"] {
        assert!(HostList::parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_single_host_gets_no_check_and_no_second_attempt() {
    let only = Server::start(OK, DISCONNECT);
    assert!(status(&Client::new(&only.url, "a:b").unwrap(), Method::GET).is_err());
    assert_eq!(only.requests(), ["GET /api/v1/x"]);
}

#[test]
fn a_host_that_fails_its_check_is_passed_once_per_process() {
    for health in [DISCONNECT, UNAVAILABLE] {
        let (first, second) = (Server::start(health, OK), Server::start(OK, OK));
        for _ in 0..2 {
            assert_eq!(status(&client(&first, &second), Method::POST).unwrap(), 200);
        }
        assert_eq!(first.requests(), [CHECK]);
        let client = client(&first, &second);
        assert_eq!((client.first_host(), client.host()), (first.url.as_str(), second.url.as_str()));
    }
}

#[test]
fn a_host_that_is_not_ready_is_the_last_resort() {
    let (first, second) = (Server::start(UNAVAILABLE, OK), Server::start(DISCONNECT, OK));
    assert_eq!(status(&client(&first, &second), Method::PUT).unwrap(), 200);
    assert_eq!(first.requests(), [CHECK, "PUT /api/v1/x"]);
}

#[test]
fn only_reads_and_calls_with_a_key_are_repeated() {
    for failure in [DISCONNECT, TRUNCATED, UNAVAILABLE] {
        for (method, key, is_repeated) in [
            (Method::GET, None, true),
            (Method::POST, Some("k"), true),
            (Method::POST, None, false),
            (Method::PUT, Some("k"), false),
            (Method::DELETE, None, false),
        ] {
            let (first, second) = (Server::start(OK, failure), Server::start(OK, OK));
            let client = client(&first, &second).with_idempotency_key(key.map(str::to_owned));
            let case = format!("{method} with {key:?} after {failure:?}");
            assert_eq!(matches!(status(&client, method), Ok(200)), is_repeated, "{case}");
            assert_eq!(second.requests().is_empty(), !is_repeated, "{case}");
        }
    }
}

#[test]
fn the_get_of_a_web_action_is_not_repeated() {
    let (first, second) = (Server::start(OK, DISCONNECT), Server::start(OK, OK));
    let request = WebRequest { route: Route::new(["web"]), headers: Default::default(), json: None, sends_key: false };
    assert!(client(&first, &second).call_web(request).is_err());
    assert!(second.requests().is_empty());
}

#[test]
fn the_error_names_each_host_and_says_whether_the_request_was_sent() {
    for (health, is_sent) in [(OK, true), (DISCONNECT, false)] {
        let (first, second) = (Server::start(health, DISCONNECT), Server::start(DISCONNECT, OK));
        let error = status(&client(&first, &second), Method::GET).unwrap_err().to_string();
        assert!(error.contains(&first.url) && error.contains(&second.url), "{error}");
        assert_eq!(error.contains("took effect"), is_sent, "{error}");
    }
}
