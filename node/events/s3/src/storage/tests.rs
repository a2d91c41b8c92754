//! Requests against a scripted server, for the behavior that SeaweedFS does not show.

use parking_lot::Mutex;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::*;

const COMPLETED: &str = "<CompleteMultipartUploadResult/>";
/// The server takes five minutes for a body that begins with this.
const KEEP_ALIVE: &str = " \n ";
/// The header for the body `hi`.
const CHECKSUM: &str = "content-md5: SfaKXIST7CwL9ImCHCH8Ow==";

type Response = (u16, String);

struct Server {
    parameters: Parameters,
    /// The head of each request.
    received: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// Answers one request with each of `responses`.
    async fn start(responses: Vec<Response>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let received = Arc::new(Mutex::new(Vec::new()));
        tokio::spawn(serve(listener, responses, Arc::clone(&received)));
        let parameters = json!({"endpoint": endpoint, "bucket": "b"});
        Self { parameters: parameters.as_object().unwrap().clone(), received }
    }

    async fn storage(&self) -> Storage {
        let bucket = Bucket::parse(&self.parameters).unwrap();
        Storage(Arc::new(Client::new(bucket, RetrySchedule::FEED).await.unwrap()))
    }
}

async fn serve(listener: TcpListener, responses: Vec<Response>, received: Arc<Mutex<Vec<String>>>) {
    for (status, body) in responses {
        let mut connection = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while connection.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        connection.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
        received.lock().push(head);
        let head = format!("HTTP/1.1 {status} \r\nConnection: close\r\nETag: e\r\n\r\n");
        connection.write_all(head.as_bytes()).await.unwrap();
        if body.starts_with(KEEP_ALIVE) {
            tokio::time::pause();
            tokio::time::sleep(Duration::from_secs(300)).await;
            tokio::time::resume();
        }
        connection.write_all(body.as_bytes()).await.unwrap();
    }
}

fn ok(body: &str) -> Response {
    (200, body.to_owned())
}

fn error(status: u16, code: &str) -> Response {
    (status, format!("\n<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code></Error>"))
}

fn listing(key: &str, size: u64) -> Response {
    let object = format!("<Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified>");
    ok(&format!("<R><IsTruncated>false</IsTruncated><Contents>{object}</Contents></R>"))
}

/// Uploads two bytes as `k`. The completion must use up `responses`.
async fn upload(responses: &[Response]) -> Result<(), String> {
    let server = Server::start([&[ok("<R><UploadId>u</UploadId></R>"), ok("")], responses].concat()).await;
    let mut upload = server.storage().await.begin_upload("k").await.unwrap();
    upload.write("hi".into()).await.unwrap();
    let outcome = upload.complete().await.map_err(|error| error.to_string());
    let received = server.received.lock();
    assert!(received[1].contains(CHECKSUM), "{received:?}");
    assert_eq!(received.len(), 2 + responses.len(), "{outcome:?}");
    outcome
}

#[tokio::test]
async fn a_completion_may_take_minutes() {
    upload(&[ok(&format!("{KEEP_ALIVE}{COMPLETED}"))]).await.unwrap();
}

#[tokio::test]
async fn a_completion_that_fails_after_its_status_is_repeated_if_that_can_help() {
    upload(&[error(200, "InternalError"), ok(COMPLETED)]).await.unwrap();
    upload(&[ok(" "), ok(COMPLETED)]).await.unwrap();
    assert!(upload(&[error(200, "InvalidPart"), listing("k2", 2)]).await.unwrap_err().contains("InvalidPart"));
}

#[tokio::test]
async fn a_completion_whose_response_is_lost_counts_if_the_object_exists() {
    let lost = |listed| [(504, String::new()), error(404, "NoSuchUpload"), listed];
    upload(&lost(listing("k", 2))).await.unwrap();
    assert!(upload(&lost(listing("k", 1))).await.unwrap_err().contains("NoSuchUpload"));
    assert!(upload(&lost(error(403, "AccessDenied"))).await.unwrap_err().contains("may exist"));
}

#[tokio::test]
async fn unfinished_uploads_are_found_on_a_server_that_matches_only_whole_keys() {
    let all = ["../other", "ours-1"].map(|key| format!("<Upload><Key>{key}</Key><UploadId>u</UploadId></Upload>"));
    let all = format!("<R>{}</R>", all.concat());
    let server = Server::start(vec![ok("<R/>"), ok(&all), ok("<R/>"), error(403, "AccessDenied")]).await;
    let storage = server.storage().await;
    let found = storage.unfinished_uploads("ours-").await.unwrap();
    assert_eq!(found.iter().map(|upload| upload.key.as_str()).collect::<Vec<_>>(), ["ours-1"]);
    assert!(server.received.lock()[1].starts_with("GET /b?uploads=&prefix= "));
    assert!(storage.unfinished_uploads("ours-").await.unwrap().is_empty());
}
