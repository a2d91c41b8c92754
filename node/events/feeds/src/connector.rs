//! The connector process, which runs the [`Connector`](crate::source::Connector) calls of one namespace on one node.
//!
//! | module | side | job |
//! | --- | --- | --- |
//! | `calls` | node | the calls, their timeouts and redaction |
//! | `process` | node | starts, multiplexes and stops a process, and trusts nothing that it sends |
//! | `worker` | sandbox | runs the calls |
//!
//! During an upgrade the two sides can be of different releases; see [`whisp_egress`].

mod calls;
mod process;
mod worker;

use serde::{Deserialize, Serialize};
use whisp_egress::Framing;

pub(crate) use self::calls::Connectors;
pub use self::worker::connector_main;
use crate::source::{Batch, Feed, Position, SourceError};

/// The hidden subcommand of `whisp` that calls [`connector_main`].
pub const CONNECTOR_COMMAND: &str = "feed-connector";

/// Maximum size of a message in bytes: enough for the largest batch or configuration.
const MAX_MESSAGE: usize = 2 << 20;
const FRAMING: Framing = Framing::new(MAX_MESSAGE);

/// Identifies a call within its process.
type CallId = u64;

#[derive(Serialize, Deserialize)]
enum ToWorker {
    /// `feed` is from [`feed_json`].
    Start {
        call: CallId,
        source: String,
        feed: String,
        method: Method,
    },
    /// The call's batch is committed.
    Acknowledge(CallId),
    Cancel(CallId),
}

/// One JSON object that reads as `feed`. After a rollback, the connector on disk is that of release 0.7.0, which sends the
/// keys of events only with the member `keyed_fires`.
fn feed_json(feed: &Feed) -> String {
    #[derive(Serialize)]
    struct Merged<'a> {
        #[serde(flatten)]
        feed: &'a Feed,
        keyed_fires: bool,
    }
    // A name, a text and a JSON value always serialize.
    serde_json::to_string(&Merged { feed, keyed_fires: true }).unwrap_or_default()
}

#[derive(Serialize, Deserialize)]
enum Method {
    Prepare,
    Update(Position),
    Stream(Position),
    Release,
    /// A connector of release 0.7.0, which is on disk just before a rollback, exits at it. Its streams then start again.
    CanWait,
}

#[derive(Serialize, Deserialize)]
enum FromWorker {
    Output(CallId, Output),
    Connected { call: CallId, lag: Option<u64> },
}

#[derive(Serialize, Deserialize)]
enum Output {
    /// The call sends no other until this one is acknowledged.
    Batch(Batch),
    /// The position is empty except after [`Method::Prepare`], and `true` or `false` after [`Method::CanWait`].
    Done(Result<Position, SourceError>),
}
