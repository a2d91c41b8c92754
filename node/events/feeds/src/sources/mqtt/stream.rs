//! A feed's stream. Each connection has a receiver, which keeps it alive while the sink is busy, and a committer, which
//! acknowledges messages in their order once the sink has committed them.

use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use protocol::RawJson;
use rumqttc::{AsyncClient, Event as Activity, MqttOptions, Outgoing, Packet, Publish, QoS};
use tokio::sync::Mutex;

use super::{
    client::{self, Client, MAX_PACKET, Session, check_subscription},
    config::Config,
    queue::{Item, Queue},
};
use crate::{
    source::{Batch, Event, Feed, MAX_PAYLOAD, Position, Sink, SourceError},
    sources::broker::{Encoding, stored, write_json},
};

/// The largest packet that MQTT can express.
const PROTOCOL_MAX_PACKET: usize = 268_435_455;
/// How long the receiver stops reading for a full queue. A broker tolerates a keep-alive that is half an interval late.
const MAX_STALL: Duration = Duration::from_secs(client::KEEP_ALIVE.as_secs() / 3);
/// Bounds the rate of the reconnections that are no errors, and so get no backoff.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// The position of a feed whose session has its subscription.
const SUBSCRIBED: &str = "subscribed";

/// Held while a connection may read a packet above [`MAX_PACKET`], so a worker buffers one such packet at a time.
static LARGE_PACKET: Mutex<()> = Mutex::const_new(());

struct Stream {
    config: Config,
    /// QoS 0 messages that found the queue full and are not reported yet.
    dropped: AtomicU64,
    /// Whether the session is known to have the subscription. Subscribing again would make the broker queue all retained
    /// messages, which can displace new ones.
    is_subscribed: AtomicBool,
    /// Whether the committed position says so.
    is_recorded: AtomicBool,
}

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Normal,
    /// A packet of this size ended the previous connection. The broker repeats it until it is acknowledged, and
    /// rumqttc cannot skip it, so this connection reads it whole and then ends.
    Skip(usize),
}

pub(super) fn position(is_subscribed: bool) -> Position {
    if is_subscribed { SUBSCRIBED.to_owned() } else { Position::new() }
}

pub(super) async fn run(feed: &Feed, position: &str, sink: &mut dyn Sink) -> Result<Infallible, SourceError> {
    let stream = Stream {
        config: stored(&feed.config)?,
        dropped: AtomicU64::new(0),
        is_subscribed: AtomicBool::new(position == SUBSCRIBED),
        is_recorded: AtomicBool::new(position == SUBSCRIBED),
    };
    let mut options = client::options(&stream.config.broker, client::id(&feed.id), Session::Persistent).await?;
    let mut mode = Mode::Normal;
    loop {
        let (_guard, limit) = match mode {
            Mode::Normal => (None, MAX_PACKET),
            Mode::Skip(_) => (Some(LARGE_PACKET.lock().await), PROTOCOL_MAX_PACKET),
        };
        let client = stream.connect(options.set_max_packet_size(limit, MAX_PACKET).clone(), sink).await?;
        let queue = Queue::default();
        if !client.is_resumed {
            let text = "The MQTT broker has lost the feed's session, and the messages published since it disconnected.";
            queue.push(Item::notice(Event::Gap(text.to_owned())));
        }
        if !stream.is_subscribed() {
            client.subscribe(&stream.config.topics)?;
        }
        sink.report(None).await;

        let requests = client.requests.clone();
        let receiver = async {
            let next = stream.receive(client, mode, &queue).await;
            queue.close();
            // The receiver's error waits for the committer, because a delivery must not be cancelled.
            Ok(next)
        };
        let (next, ()) = tokio::try_join!(receiver, stream.commit(&queue, &requests, sink))?;
        stream.report_dropped(sink).await?;
        mode = next?;
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

impl Stream {
    fn is_subscribed(&self) -> bool {
        self.is_subscribed.load(Ordering::Relaxed)
    }

    /// Connecting replaces a lost session with an empty one, which the next connection would resume. So the position
    /// does not claim the subscription until the outcome is known.
    async fn connect(&self, options: MqttOptions, sink: &mut dyn Sink) -> Result<Client, SourceError> {
        self.record(false, sink).await?;
        let outcome = Client::connect(options).await;
        let is_same_session = outcome.as_ref().map_or_else(client::Error::left_no_session, |client| client.is_resumed);
        self.is_subscribed.fetch_and(is_same_session, Ordering::Relaxed);
        self.record(self.is_subscribed(), sink).await?;
        Ok(outcome?)
    }

    /// Commits the position if it changes. Without events, no throttle delays it.
    async fn record(&self, is_subscribed: bool, sink: &mut dyn Sink) -> Result<(), SourceError> {
        if self.is_recorded.swap(is_subscribed, Ordering::Relaxed) == is_subscribed {
            return Ok(());
        }
        self.deliver(Vec::new(), sink).await
    }

    async fn deliver(&self, events: Vec<Event>, sink: &mut dyn Sink) -> Result<(), SourceError> {
        sink.deliver(Batch { events, position: position(self.is_recorded.load(Ordering::Relaxed)) }).await
    }

    /// Queues messages until the connection ends, and returns the mode of the next one.
    ///
    /// Closing the queue makes the committer disconnect after the queued messages. Later ones stay unacknowledged, so
    /// the broker sends them again on the next connection.
    async fn receive(&self, mut client: Client, mode: Mode, queue: &Queue) -> Result<Mode, SourceError> {
        let mut has_skipped = false;
        loop {
            let packet = match client.next().await {
                Ok(Activity::Incoming(packet)) => packet,
                Ok(Activity::Outgoing(Outgoing::Disconnect)) => {
                    client.wait_for_close().await;
                    return Ok(Mode::Normal);
                }
                Ok(Activity::Outgoing(_)) => continue,
                Err(error) => return error.oversized_packet().map(Mode::Skip).ok_or_else(|| error.into()),
            };
            match (packet, mode) {
                (Packet::SubAck(answer), _) => {
                    check_subscription(&answer, &self.config.topics)?;
                    self.is_subscribed.store(true, Ordering::Relaxed);
                    queue.push(Item::empty());
                }
                (Packet::Publish(message), _) => {
                    // Beside the payload, a packet has its topic, the topic's length and, above QoS 0, its id.
                    let size = message.payload.len() + message.topic.len() + if message.pkid == 0 { 2 } else { 4 };
                    has_skipped |= size > MAX_PACKET;
                    self.enqueue(message, queue).await;
                }
                // The broker has not repeated the packet for a whole keep-alive interval, so it had QoS 0.
                (Packet::PingResp, Mode::Skip(size)) if !has_skipped && !queue.is_closed() => {
                    queue.push(Item::notice(Event::Failed(format!("A message {}.", too_large(size)))));
                    has_skipped = true;
                }
                _ => {}
            }
            // Ending before the subscription is confirmed would repeat it, and with it an oversized retained message.
            if has_skipped && self.is_subscribed() {
                queue.close();
            }
        }
    }

    async fn enqueue(&self, message: Publish, queue: &Queue) {
        // The flag marks a stored message that is sent because of a subscription, not a new one.
        let event = (!message.retain).then(|| event(&message, self.config.encoding));
        let item = Item { event, qos: message.qos, packet_id: message.pkid };
        drop(message);
        if queue.wait_for_capacity(MAX_STALL).await {
            queue.push(item);
        } else if item.qos != QoS::AtMostOnce {
            queue.close();
        } else if item.event.is_some() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A request that cannot be queued belongs to a connection that has ended, which the receiver reports.
    async fn commit(&self, queue: &Queue, requests: &AsyncClient, sink: &mut dyn Sink) -> Result<(), SourceError> {
        while let Some(mut items) = queue.next_batch().await {
            self.record(self.is_subscribed(), sink).await?;
            let events: Vec<Event> = items.iter_mut().filter_map(|item| item.event.take()).collect();
            if !events.is_empty() {
                self.deliver(events, sink).await?;
            }
            // Before the acknowledgements: they release more messages, which need the capacity that the next batch frees.
            self.report_dropped(sink).await?;
            for Item { qos, packet_id, .. } in items {
                let _ = requests.try_ack(&Publish { pkid: packet_id, ..Publish::new("", qos, []) });
            }
        }
        let _ = requests.try_disconnect();
        Ok(())
    }

    async fn report_dropped(&self, sink: &mut dyn Sink) -> Result<(), SourceError> {
        let count = self.dropped.swap(0, Ordering::Relaxed);
        if count == 0 {
            return Ok(());
        }
        let gap = Event::Gap(format!("{count} messages with QoS 0 were dropped while the feed was paused."));
        self.deliver(vec![gap], sink).await
    }
}

/// `{"topic", "value", "qos", "duplicate"}`, or a failure that names the topic.
fn event(message: &Publish, encoding: Encoding) -> Event {
    let failed = |problem: &str| Event::Failed(format!("A message on the topic '{:.256}' {problem}.", message.topic));
    let size = message.payload.len();
    if size > MAX_PAYLOAD {
        return failed(&too_large(size));
    }
    let mut json = br#"{"topic":"#.to_vec();
    write_json(&mut json, &message.topic);
    json.extend_from_slice(br#","value":"#);
    if let Err(problem) = encoding.write(&mut json, &message.payload) {
        return failed(&problem.to_string());
    }
    json.extend_from_slice(format!(r#","qos":{},"duplicate":{}}}"#, message.qos as u8, message.dup).as_bytes());
    if json.len() > MAX_PAYLOAD {
        return failed(&too_large(size));
    }
    Event::Fire(RawJson::checked(str::from_utf8(&json).expect("only JSON was written")))
}

fn too_large(size: usize) -> String {
    format!("has {size} bytes and does not fit a payload of {MAX_PAYLOAD} bytes")
}
