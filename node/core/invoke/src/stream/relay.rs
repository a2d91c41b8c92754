//! Reads a stream from its container, and reduces it to the outcome that a plain `/run` would have had.

use std::{io, time::Duration};

use protocol::{ActivationId, ByteSize, json::Members};
use tokio::time::{Instant, timeout};
use whisp_containers::{
    container::Live,
    runtime::proxy_client::{
        Answer, AnswerBody, CallOutcome, Observed,
        stream::{BodyStream, Part},
    },
};

use super::{
    channel::{Sink, Writer},
    collect::Collector,
    summary::{Ended, OpenStream, StreamMetrics, Summary},
};

/// How long an action may take to end a cancelled stream. A generator notices only at its next `yield`.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// What relaying needs to know of an activation.
pub(crate) struct Relay<'a> {
    pub activation_id: ActivationId,
    /// Without one, the body is collected.
    pub sink: Option<&'a Sink>,
    /// The action's, for the call and the stream together.
    pub timeout: Duration,
    pub result_limit: ByteSize,
    pub metrics: &'a StreamMetrics,
}

/// Where the body goes.
enum Destination {
    Client(Writer),
    Collector(Collector),
    /// The result is an error or invalid, so its body is not wanted.
    Nowhere,
}

/// How an action ended its stream.
struct End {
    /// A JSON object with the member `error`.
    failure: Option<Vec<u8>>,
    was_cancelled: bool,
}

impl Relay<'_> {
    /// Relays the stream that the answer `opening` opened. `summary` stays valid if this future is dropped, which
    /// breaks the stream and leaves the container unusable.
    pub async fn run(self, live: &mut Live, opening: CallOutcome, summary: &mut Summary) -> CallOutcome {
        let began = Instant::now();
        let Live { container, connection, .. } = live;
        let frames = connection.as_mut().and_then(|connection| connection.take_stream(self.result_limit));
        let (Some(mut frames), Observed::Answer(Answer { body: head, .. })) = (frames, &opening.observed) else {
            return opening;
        };
        let mut stream = self.metrics.begin(summary);
        let mut destination = self.destination(head);
        let time_left = self.timeout.saturating_sub(opening.elapsed);
        let transferred = tokio::select! {
            biased;
            transferred = timeout(time_left, transfer(&mut frames, &mut destination, &mut stream)) => transferred,
            never = container.drain_logs() => match never {},
        };
        let elapsed = opening.elapsed + began.elapsed();
        let (observed, ended) = match transferred {
            Ok(Ok(end)) if elapsed < self.timeout => {
                let (body, ended) = destination.finish(head, end);
                (Observed::Answer(Answer { status: 200, body }), ended)
            }
            Ok(Err(error)) => (Observed::Lost(error), Ended::Failed),
            Ok(Ok(_)) | Err(_) => (Observed::TimedOut, Ended::TimedOut),
        };
        stream.summary.ended = ended;
        CallOutcome { observed, elapsed }
    }

    fn destination(&self, head: &AnswerBody) -> Destination {
        let Some(head) = text(head).filter(|head| has_error(head) == Some(false)) else { return Destination::Nowhere };
        match self.sink.and_then(|sink| sink.open(self.activation_id, head.to_owned())) {
            Some(writer) => Destination::Client(writer),
            None => Destination::Collector(Collector::new(self.result_limit)),
        }
    }
}

/// Passes the body on until it ends, or cancels it when `destination` takes no more.
async fn transfer(
    frames: &mut BodyStream<'_>,
    destination: &mut Destination,
    stream: &mut OpenStream<'_>,
) -> io::Result<End> {
    loop {
        let part = tokio::select! {
            biased;
            part = frames.next() => part?,
            () = destination.closed() => break,
        };
        let data = match part {
            Part::Data(data) => data,
            Part::End(outcome) => return Ok(End { failure: failure(outcome)?, was_cancelled: false }),
        };
        stream.add_bytes(data.len());
        stream.summary.chunks = frames.chunks();
        if !destination.send(data).await {
            break;
        }
    }
    frames.cancel();
    let failure = timeout(CANCEL_TIMEOUT, skip_to_end(frames)).await.unwrap_or_else(|_elapsed| {
        stream.summary.is_killed = true;
        Ok(None)
    });
    Ok(End { failure: failure?, was_cancelled: true })
}

/// Discards the chunks that were under way, which also unblocks the action's write.
async fn skip_to_end(frames: &mut BodyStream<'_>) -> io::Result<Option<Vec<u8>>> {
    loop {
        if let Part::End(outcome) = frames.next().await? {
            return failure(outcome);
        }
    }
}

impl Destination {
    /// Returns false if no more is wanted.
    async fn send(&mut self, data: Vec<u8>) -> bool {
        match self {
            Self::Client(writer) => writer.send(data.into()).await,
            Self::Collector(collector) => collector.push(&data),
            Self::Nowhere => false,
        }
    }

    async fn closed(&self) {
        match self {
            Self::Client(writer) => writer.closed().await,
            Self::Collector(_) => std::future::pending().await,
            Self::Nowhere => {}
        }
    }

    /// Returns the activation's result.
    fn finish(self, head: &AnswerBody, End { failure, was_cancelled }: End) -> (AnswerBody, Ended) {
        match (self, failure) {
            (Self::Nowhere, _) => (head.clone(), Ended::Failed),
            (Self::Client(_), failure) if was_cancelled => {
                (failure.map_or_else(|| head.clone(), AnswerBody::Whole), Ended::Disconnected)
            }
            (_, Some(failure)) => (AnswerBody::Whole(failure), Ended::Failed),
            (Self::Client(writer), None) => {
                writer.complete();
                (head.clone(), Ended::Completed)
            }
            (Self::Collector(collector), None) => match collector.into_result(text(head).unwrap_or_default()) {
                Ok(result) => (AnswerBody::Whole(result.into()), Ended::Completed),
                Err(error) => {
                    let result = serde_json::json!({ "error": error.to_string() }).to_string();
                    (AnswerBody::Whole(result.into()), Ended::Failed)
                }
            },
        }
    }
}

fn text(body: &AnswerBody) -> Option<&str> {
    match body {
        AnswerBody::Whole(bytes) => std::str::from_utf8(bytes).ok(),
        AnswerBody::TooLong { .. } => None,
    }
}

/// `None` unless `json` is an object.
fn has_error(json: &str) -> Option<bool> {
    Members::parse(json).ok().map(|members| members.get("error").is_some())
}

/// A stream's `outcome`, if it reports a failure.
fn failure(outcome: Vec<u8>) -> io::Result<Option<Vec<u8>>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "stream outcome is not a JSON object");
    let has_failed = std::str::from_utf8(&outcome).ok().and_then(has_error).ok_or_else(invalid)?;
    Ok(has_failed.then_some(outcome))
}
