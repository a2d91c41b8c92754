//! The loop that turns a topic into batches. It has a thread of its own, because librdkafka's calls block, and it
//! builds the next batch while the previous one is being committed.

use std::{
    convert::Infallible,
    sync::mpsc::{self as std_mpsc, TryRecvError},
    time::{Duration, Instant},
};

use rdkafka::Offset;
use tokio::sync::mpsc;

use super::{
    assignment::{Assignment, Filled, Interruption, Pending},
    config::Config,
    inspector::Inspector,
    position::Offsets,
};
use crate::source::{Batch, Event, Sink, SourceError};

/// The minimum time between fires that are not full, as in OpenWhisk.
const LINGER: Duration = Duration::from_millis(100);
/// How long an idle reader waits before it updates its lag and notices a stop.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// How often an idle reader looks for an outage, new partitions and a recreated topic.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Passes the reader's output to `sink`. Dropping the future ends the thread.
pub(super) async fn stream(config: Config, group: String, position: Offsets, sink: &mut dyn Sink) -> SourceError {
    let (output, mut outputs) = mpsc::channel(2);
    let (committed, commits) = std_mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name("kafka-reader".to_owned()).spawn(move || {
        let mut reader = Reader { config, group, position, output, commits, in_flight: None, lag: None };
        let Err(error) = reader.run();
        let _ = reader.output.blocking_send(Output::Failed(error));
    });
    if let Err(error) = thread {
        return SourceError(format!("Cannot start the Kafka consumer: {error}"));
    }
    loop {
        match outputs.recv().await {
            Some(Output::Batch(batch)) => match sink.deliver(batch).await {
                // The channel is not full, because only one batch is in flight. If it is closed, the error follows.
                Ok(()) => _ = committed.try_send(()),
                Err(error) => return error,
            },
            Some(Output::Lag(lag)) => sink.report(lag).await,
            Some(Output::Failed(error)) => return error,
            None => return stopped(),
        }
    }
}

enum Output {
    Batch(Batch),
    Lag(Option<u64>),
    Failed(SourceError),
}

struct Reader {
    config: Config,
    group: String,
    /// The committed position.
    position: Offsets,
    output: mpsc::Sender<Output>,
    /// Receives a message when the batch in flight is committed.
    commits: std_mpsc::Receiver<()>,
    /// The position of the batch that the sink has not committed yet.
    in_flight: Option<Offsets>,
    /// The last reported lag.
    lag: Option<u64>,
}

impl Reader {
    fn run(&mut self) -> Result<Infallible, SourceError> {
        let inspector = Inspector::connect(&self.config)?;
        let mut interruption = None;
        loop {
            self.reconcile(&inspector, interruption)?;
            self.send(Output::Lag(self.lag))?;
            let assignment = Assignment::new(&self.config, &self.group, &self.position)?;
            let consumed = self.consume(&inspector, &assignment);
            let committed = consumed.and_then(|reason| self.wait_for_commit(&assignment).map(|()| reason));
            assignment.close_in_background();
            interruption = Some(committed?);
        }
    }

    /// Adapts the position to the topic, and commits it with a gap if messages were lost.
    fn reconcile(&mut self, inspector: &Inspector, interruption: Option<Interruption>) -> Result<(), SourceError> {
        let (name, mut position) = (&self.config.topic, self.position.clone());
        let mut gap = position.follow(name, &inspector.describe()?);
        if gap.is_none() && matches!(interruption, Some(Interruption::OutOfRange | Interruption::Truncated)) {
            let first = inspector.offsets(position.next.len(), Offset::Beginning)?;
            let end = inspector.offsets(position.next.len(), Offset::End)?;
            gap = position.clamp(name, &first, &end);
        }
        if gap.is_none() && interruption == Some(Interruption::Truncated) {
            let text = format!("A new leader truncated the topic '{name}', so messages may have been skipped.");
            gap = Some(Event::Gap(text));
        }
        if gap.is_some() || position != self.position {
            self.send(Output::Batch(Batch { events: gap.into_iter().collect(), position: position.encode() }))?;
            self.commits.recv().map_err(|_| stopped())?;
            self.position = position;
        } else if interruption.is_some() {
            // The brokers disagree for the moment. The error makes the next attempt wait.
            return Err(SourceError(format!("A broker refused to serve the topic '{name}' at the feed's offsets.")));
        }
        Ok(())
    }

    fn consume(&mut self, inspector: &Inspector, assignment: &Assignment) -> Result<Interruption, SourceError> {
        let mut pending = Pending::new(&self.config, &self.position);
        let mut sent = self.position.clone();
        let (mut next_fire, mut next_check) = (Instant::now(), Instant::now() + CHECK_INTERVAL);
        assignment.commit(&self.position);
        loop {
            let idle = if self.in_flight.is_some() { LINGER } else { IDLE_POLL };
            let mut filled = assignment.fill(&mut pending, idle, next_fire)?;
            if filled == Filled::Drained && self.in_flight.is_some() {
                // What arrives while the sink is busy joins this batch.
                self.wait_for_commit(assignment)?;
                filled = assignment.fill(&mut pending, Duration::ZERO, next_fire)?;
            }
            if filled == Filled::Drained && pending.payload.is_empty() {
                assignment.skip_markers(&mut pending.position);
                assignment.check_leaders(&sent)?;
            }

            // librdkafka follows a recreated topic silently. The check comes after the messages were fetched, so those
            // of a new topic never fire under the old position, which would make them fire again after the reset.
            let (has_progress, mut has_grown) = (pending.position != sent, false);
            if has_progress || Instant::now() >= next_check {
                let topic = inspector.describe()?;
                if sent.is_replaced_by(&topic) {
                    return Ok(Interruption::TopicChanged);
                }
                has_grown = topic.partitions > sent.next.len();
                next_check = Instant::now() + CHECK_INTERVAL;
            }

            if has_progress {
                let batch = Batch { events: pending.payload.take(), position: pending.position.encode() };
                self.wait_for_commit(assignment)?;
                self.report_lag(assignment)?;
                self.send(Output::Batch(batch))?;
                sent.clone_from(&pending.position);
                self.in_flight = Some(sent.clone());
                next_fire = Instant::now() + LINGER;
            } else {
                self.poll_commit(assignment)?;
                self.report_lag(assignment)?;
            }
            match filled {
                Filled::Interrupted(interruption) => return Ok(interruption),
                _ if has_grown => return Ok(Interruption::TopicChanged),
                _ => {}
            }
        }
    }

    fn wait_for_commit(&mut self, assignment: &Assignment) -> Result<(), SourceError> {
        if self.in_flight.is_some() {
            self.commits.recv().map_err(|_| stopped())?;
            self.on_commit(assignment);
        }
        Ok(())
    }

    fn poll_commit(&mut self, assignment: &Assignment) -> Result<(), SourceError> {
        match self.commits.try_recv() {
            Ok(()) => self.on_commit(assignment),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return Err(stopped()),
        }
        Ok(())
    }

    fn on_commit(&mut self, assignment: &Assignment) {
        if let Some(position) = self.in_flight.take() {
            assignment.commit(&position);
            self.position = position;
        }
    }

    fn report_lag(&mut self, assignment: &Assignment) -> Result<(), SourceError> {
        let lag = assignment.lag(&self.position);
        if std::mem::replace(&mut self.lag, lag) == lag { Ok(()) } else { self.send(Output::Lag(lag)) }
    }

    fn send(&self, output: Output) -> Result<(), SourceError> {
        self.output.blocking_send(output).map_err(|_| stopped())
    }
}

fn stopped() -> SourceError {
    SourceError("The Kafka consumer stopped.".to_owned())
}
