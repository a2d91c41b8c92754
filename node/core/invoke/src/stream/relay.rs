//! Reads a stream from its container, and reduces it to the outcome that a plain `/run` would have had.

use std::{io, time::Duration};

use protocol::{ActivationId, ByteSize, RawJson, error_cause, json::Members};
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

/// How long a visitor's status and headers wait for the first chunk. A body that fails before they leave gets an error
/// response, whereas a later failure can only break the response.
const FIRST_CHUNK_WAIT: Duration = Duration::from_secs(2);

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

/// A [`Part`] whose outcome has been checked.
enum Event {
    Data(Vec<u8>),
    /// As [`End::failure`].
    End(Option<Vec<u8>>),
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
        let relayed = async {
            let first = match self.sink {
                Some(_) => timeout(FIRST_CHUNK_WAIT, next_event(&mut frames)).await.ok().transpose()?,
                None => None,
            };
            let mut destination = self.destination(head, first.as_ref());
            let end = transfer(first, &mut frames, &mut destination, &mut stream).await?;
            io::Result::Ok((destination, end))
        };
        let time_left = self.timeout.saturating_sub(opening.elapsed);
        let transferred = tokio::select! {
            biased;
            transferred = timeout(time_left, relayed) => transferred,
            never = container.drain_logs() => match never {},
        };
        let elapsed = opening.elapsed + began.elapsed();
        let (observed, ended) = match transferred {
            Ok(Ok((destination, end))) if elapsed < self.timeout => {
                let (body, ended) = destination.finish(head, end);
                (Observed::Answer(Answer { status: 200, body }), ended)
            }
            Ok(Err(error)) => (Observed::Lost(error), Ended::Failed),
            Ok(Ok(_)) | Err(_) => (Observed::TimedOut, Ended::TimedOut),
        };
        stream.summary.ended = ended;
        CallOutcome { observed, elapsed }
    }

    fn destination(&self, head: &AnswerBody, first: Option<&Event>) -> Destination {
        let Some(head) = text(head).filter(|head| has_error(head) == Some(false)) else { return Destination::Nowhere };
        let sink = self.sink.filter(|_| !matches!(first, Some(Event::End(Some(_)))));
        match sink.and_then(|sink| sink.open(self.activation_id, head.to_owned())) {
            Some(writer) => Destination::Client(writer),
            None => Destination::Collector(Collector::new(self.result_limit)),
        }
    }
}

/// Passes the body on until it ends, or cancels it when `destination` takes no more. `first` has been read already.
async fn transfer(
    mut first: Option<Event>,
    frames: &mut BodyStream<'_>,
    destination: &mut Destination,
    stream: &mut OpenStream<'_>,
) -> io::Result<End> {
    loop {
        let event = match first.take() {
            Some(event) => event,
            None => tokio::select! {
                biased;
                event = next_event(frames) => event?,
                () = destination.closed() => break,
            },
        };
        let data = match event {
            Event::Data(data) => data,
            Event::End(failure) => return Ok(End { failure, was_cancelled: false }),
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

/// Cancel safe.
async fn next_event(frames: &mut BodyStream<'_>) -> io::Result<Event> {
    Ok(match frames.next().await? {
        Part::Data(data) => Event::Data(data),
        Part::End(outcome) => Event::End(failure(outcome)?),
    })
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
                    // The action has not returned this error, so it has the mark of an exception.
                    let text = RawJson::string(&error.to_string());
                    let result = format!(r#"{{"{}":true,"error":{}}}"#, error_cause::MARK, text.as_str());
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
