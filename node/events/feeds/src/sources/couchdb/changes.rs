//! Reads `_changes` one page at a time. No request is open while the sink applies backpressure.

use std::{convert::Infallible, time::Duration};

use protocol::RawJson;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    client::{Body, Client, ClientError, Target},
    config::Config,
};
use crate::source::{
    Batch, Event, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_PAYLOAD, MAX_POSITION, Parameters, Position, Sink, SourceError,
};

/// How long the server waits for a change. It is below the idle timeout of common proxies.
const LONG_POLL: Duration = Duration::from_secs(25);
/// Long, because a selective filter can scan many documents before it answers. TCP keepalive detects a lost server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// For the requests of CREATE and UPDATE, which scan nothing.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Bounds the request rate if a server or proxy does not hold long polls.
const MIN_EMPTY_POLL: Duration = Duration::from_secs(1);
/// Maximum size of a page in bytes. It exceeds CouchDB's default limit of a document, and so of an ID.
const MAX_PAGE: usize = 10 << 20;

pub(super) struct Changes {
    client: Client,
    config: Config,
}

#[derive(Deserialize)]
struct Page {
    results: Vec<Parameters>,
    last_seq: Value,
    pending: Option<u64>,
}

impl Changes {
    pub(super) async fn open(config: Config) -> Result<Self, SourceError> {
        match Client::new(config.account.clone(), REQUEST_TIMEOUT, MAX_PAGE).await {
            Ok(client) => Ok(Self { client, config }),
            Err(error) => Err(failure(&config, &error)),
        }
    }

    /// Checks the database, `since` and the filter, and returns the first position.
    pub(super) async fn start(&self) -> Result<Position, SourceError> {
        let since = self.config.since.as_deref();
        let unfiltered = async {
            let target = self.target(since.unwrap_or("now"), 1)?;
            self.client.send(Method::GET, &target, &Body::Empty).await?.json::<Page>()
        };
        let page = self.checked(unfiltered).await?;
        if self.config.filter.is_some() {
            self.check_filter().await?;
        }
        since.map_or_else(|| position(&page.last_seq), |since| Ok(since.into()))
    }

    pub(super) async fn check_filter(&self) -> Result<(), SourceError> {
        let page = self.checked(self.page("now", 1, "normal")).await;
        page.map(drop).map_err(|error| match &self.config.filter {
            Some(filter) => SourceError(format!("{error} (with the filter {filter})")),
            None => error,
        })
    }

    pub(super) async fn follow(&self, mut since: Position, sink: &mut dyn Sink) -> Result<Infallible, SourceError> {
        // The first request returns at once, so that READ shows the feed as connected.
        let mut mode = "normal";
        let mut limit = MAX_BATCH_EVENTS;
        loop {
            let started = Instant::now();
            let page = match self.page(&since, limit, mode).await {
                Err(ClientError::TooLarge(_)) if limit > 1 => {
                    limit /= 2;
                    continue;
                }
                page => page.map_err(|error| failure(&self.config, &error))?,
            };
            let (count, pending) = (page.results.len() as u64, page.pending);
            sink.report(pending.map(|pending| pending.saturating_add(count))).await;
            for batch in batches(page, &self.config.dbname)? {
                if !batch.events.is_empty() || batch.position != since {
                    since.clone_from(&batch.position);
                    sink.deliver(batch).await?;
                }
            }
            if count > 0 {
                sink.report(pending).await;
            } else if mode == "longpoll" {
                tokio::time::sleep_until(started + MIN_EMPTY_POLL).await;
            }
            (mode, limit) = ("longpoll", MAX_BATCH_EVENTS.min(2 * limit));
        }
    }

    async fn page(&self, since: &str, limit: usize, mode: &str) -> Result<Page, ClientError> {
        let mut target = self.target(since, limit)?.with("feed", mode);
        if mode == "longpoll" {
            target = target.with("timeout", LONG_POLL.as_millis());
        }
        let mut body = Parameters::new();
        if let Some(filter) = &self.config.filter {
            target = target.with("filter", filter);
            for (name, value) in &self.config.query_params {
                match (filter.as_str(), name.as_str(), value) {
                    ("_selector", "selector", _) | ("_doc_ids", "doc_ids", Value::Array(_)) => {
                        body.insert(name.clone(), value.clone());
                    }
                    (_, _, Value::String(text)) => target = target.with(name, text),
                    _ => target = target.with(name, value),
                }
            }
        }
        let (method, body) =
            if body.is_empty() { (Method::GET, Body::Empty) } else { (Method::POST, Body::Json(body.into())) };
        self.client.send(method, &target, &body).await?.json()
    }

    fn target(&self, since: &str, limit: usize) -> Result<Target, ClientError> {
        Ok(Target::new(&self.config.dbname)?.join("_changes")?.with("since", since).with("limit", limit))
    }

    async fn checked(&self, request: impl Future<Output = Result<Page, ClientError>>) -> Result<Page, SourceError> {
        let timed_out = |_| Err(ClientError::Other(format!("no answer within {CHECK_TIMEOUT:?}")));
        let page = tokio::time::timeout(CHECK_TIMEOUT, request).await.unwrap_or_else(timed_out);
        page.map_err(|error| failure(&self.config, &error))
    }
}

fn failure(config: &Config, error: &ClientError) -> SourceError {
    SourceError(format!("error connecting to database {}: {error}", config.dbname))
}

/// A sequence as `since` takes it. CouchDB 1 has numbers.
fn position(sequence: &Value) -> Result<Position, SourceError> {
    match sequence {
        Value::String(text) if (1..=MAX_POSITION).contains(&text.len()) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(SourceError("the server sent a change without a valid sequence".into())),
    }
}

/// At least one batch. The last has the page's sequence, which also covers changes that the filter rejected.
fn batches(page: Page, dbname: &str) -> Result<Vec<Batch>, SourceError> {
    let mut batches = Vec::new();
    let (mut events, mut bytes, mut previous) = (Vec::new(), 0, Value::Null);
    for mut change in page.results {
        let sequence = change.get("seq").cloned().unwrap_or_default();
        change.insert("dbname".into(), dbname.into());
        let id: String = change.get("id").and_then(Value::as_str).unwrap_or_default().chars().take(100).collect();
        let payload = RawJson::from(Value::Object(change));
        let (size, event) = match payload.as_str().len() {
            size @ ..=MAX_PAYLOAD => (size, Event::Fire(payload)),
            size => {
                let text =
                    format!("skipped a change to {id:?}: it has {size} bytes, and a payload may have {MAX_PAYLOAD}");
                (text.len(), Event::Failed(text))
            }
        };
        if events.len() == MAX_BATCH_EVENTS || bytes + size > MAX_BATCH_BYTES {
            batches.push(Batch { events: std::mem::take(&mut events), position: position(&previous)? });
            bytes = 0;
        }
        events.push(event);
        (bytes, previous) = (bytes + size, sequence);
    }
    batches.push(Batch { events, position: position(&page.last_seq)? });
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn split(id_sizes: &[usize]) -> Vec<Batch> {
        let change = |(at, size): (usize, &usize)| json!({"seq": format!("{at}-x"), "id": "i".repeat(*size)});
        let results: Vec<Value> = id_sizes.iter().enumerate().map(change).collect();
        batches(serde_json::from_value(json!({"results": results, "last_seq": "last"})).unwrap(), "db").unwrap()
    }

    #[test]
    fn each_batch_ends_at_the_sequence_of_its_last_change() {
        let shape = |sizes: &[usize]| -> Vec<String> {
            split(sizes).iter().map(|batch| format!("{} to {}", batch.events.len(), batch.position)).collect()
        };
        assert_eq!(shape(&[]), ["0 to last"]);
        assert_eq!(shape(&[1; 257]), ["256 to 255-x", "1 to last"]);
        assert_eq!(shape(&[400_000, 400_000, 400_000, 1]), ["2 to 1-x", "2 to last"]);
    }

    #[test]
    fn an_oversized_change_fails_alone() {
        let batches = split(&[MAX_PAYLOAD, 1]);
        let [Event::Failed(text), Event::Fire(payload)] = &batches[0].events[..] else { panic!("other events") };
        assert!(text.len() < 300 && text.contains("a payload may have 900000"), "{text}");
        assert_eq!(payload.read::<Value>().unwrap(), json!({"seq": "1-x", "id": "i", "dbname": "db"}));
    }
}
