//! How fast a Kafka feed works off a backlog, against kcat reading the same messages, and how much memory it takes.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::Bench;
use crate::{
    http::Client,
    kafka::Kafka,
    process,
    report::{Budget, Fact, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const PARTITIONS: u32 = 4;
const MESSAGE_BYTES: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const TIMEOUT: Duration = Duration::from_secs(300);
/// kcat's defaults pause fetching for a second whenever 100,000 messages are queued. These never pause it.
const UNBOUNDED_QUEUE: [&str; 4] = ["-X", "queued.min.messages=10000000", "-X", "queued.max.messages.kbytes=2097151"];
const MEGABYTE: f64 = 1e6;

#[derive(Default)]
struct Samples {
    kcat: Vec<f64>,
    unbounded_kcat: Vec<f64>,
    whisp: Vec<f64>,
    /// Peak anonymous memory in bytes.
    node_memory: u64,
    worker_memory: u64,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let (rounds, messages) = (bench.rounds(3, 1), if bench.quick { 200_000 } else { 1_000_000 });
    let input = bench.folder.join("messages");
    write_messages(&input, messages)?;
    let kafka = Kafka::start(&bench.folder, PARTITIONS).await?;
    let node = bench.start("kafka-feed", Setup::new(Backend::Simulated)).await?;
    let mut samples = Samples::default();
    for round in 0..rounds {
        let topic = format!("round{round}");
        // Asking for a topic creates it.
        kafka.kcat(&["-L", "-t", &topic, "-X", "allow.auto.create.topics=true"], Stdio::null())?;
        if let Some(node) = &node {
            create_feed(node, &kafka, &topic).await?;
        }
        // In one transaction, so that the whole backlog becomes visible at once.
        kafka.kcat(&["-P", "-t", &topic, "-m", "60", "-X", "transactional.id=bench"], File::open(&input)?.into())?;
        if let Some(node) = &node {
            let elapsed = drain(node, &topic, &mut samples).await?;
            let delivered = count_messages(node, &topic).await?;
            ensure!(delivered == messages, "{delivered} of {messages} messages fired");
            samples.whisp.push(messages as f64 / elapsed.as_secs_f64());
            invoke_feed(node, &topic, "DELETE", json!({})).await?;
        }
        for (rates, options) in [(&mut samples.kcat, &[][..]), (&mut samples.unbounded_kcat, &UNBOUNDED_QUEUE)] {
            let (count, started) = (messages.to_string(), Instant::now());
            kafka.kcat(
                &[&["-C", "-q", "-t", &topic, "-o", "beginning", "-c", &count], options].concat(),
                Stdio::null(),
            )?;
            rates.push(messages as f64 / started.elapsed().as_secs_f64());
        }
    }
    node.map(Whisp::stop).transpose()?;
    kafka.stop()?;
    fs::remove_file(input)?;
    let title = format!(
        "a backlog of {messages} Kafka messages of {MESSAGE_BYTES} bytes in {PARTITIONS} partitions, delivered to a \
         simulated action, medians of {rounds} rounds"
    );
    Ok(samples.into_section(title))
}

impl Samples {
    fn into_section(self, title: String) -> Section {
        let fact = |what: &str, value, unit| Fact { what: what.to_owned(), value, unit };
        let (kcat, unbounded_kcat) = (median(self.kcat), median(self.unbounded_kcat));
        let mut facts = vec![
            fact("kcat to /dev/null", kcat, "messages/s"),
            fact("kcat to /dev/null, with an unbounded queue", unbounded_kcat, "messages/s"),
        ];
        let mut budgets = Vec::new();
        if !self.whisp.is_empty() {
            let whisp = median(self.whisp);
            facts.extend([
                fact("feed, until the last activation is recorded", whisp, "messages/s"),
                fact("feed against kcat with an unbounded queue", whisp / unbounded_kcat, "x"),
                fact("peak heap of the node", self.node_memory as f64 / MEGABYTE, "MB"),
            ]);
            budgets.extend([
                Budget::at_least("feed against kcat", whisp / kcat, 0.5, "x"),
                Budget::at_most("peak heap of the connector", self.worker_memory as f64 / MEGABYTE, 64.0, "MB"),
            ]);
        }
        Section { name: "kafka", title, rows: Vec::new(), facts, budgets, warnings: Vec::new() }
    }
}

fn write_messages(path: &Path, count: usize) -> anyhow::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for number in 0..count {
        // Scrambled digits, so that the store's compression gains no more than it would from real messages.
        let digits = (number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        let line = format!("{number} {digits:032x} order accepted for shipment by the northern warehouse");
        writeln!(file, "{line:<MESSAGE_BYTES$.MESSAGE_BYTES$}")?;
    }
    Ok(file.flush()?)
}

async fn create_feed(node: &Whisp, kafka: &Kafka, topic: &str) -> anyhow::Result<()> {
    // Without a script, a simulated action returns its arguments, and every message would be stored once more.
    let script = json!({ "run": { "then": { "answer": { "status": 200, "body": {} } } } });
    let action = json!({ "exec": { "kind": "nodejs:default", "code": script.to_string() } }).to_string();
    node.call(&node.request("PUT", &format!("/actions/{topic}-action"), action.as_bytes())).await?;
    node.call(&node.request("PUT", &format!("/triggers/{topic}"), b"{}")).await?;
    let rule = json!({ "trigger": format!("/_/{topic}"), "action": format!("/_/{topic}-action") }).to_string();
    node.call(&node.request("PUT", &format!("/rules/{topic}-rule"), rule.as_bytes())).await?;
    // The catalog is installed, and the topic created, in the background.
    let deadline = Instant::now() + Duration::from_secs(30);
    while let Err(error) = invoke_feed(node, topic, "CREATE", json!({ "brokers": kafka.address, "topic": topic })).await
    {
        ensure!(Instant::now() < deadline, "the feed cannot be created: {error:#}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    while invoke_feed(node, topic, "READ", json!({})).await?["status"]["lag"] != 0 {
        ensure!(Instant::now() < deadline, "the feed does not connect");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn invoke_feed(node: &Whisp, trigger: &str, event: &str, mut parameters: Value) -> anyhow::Result<Value> {
    parameters["lifecycleEvent"] = event.into();
    parameters["triggerName"] = format!("/_/{trigger}").into();
    let path = "/api/v1/namespaces/whisk.system/actions/messaging/kafkaFeed?blocking=true&result=true";
    node.call(&node.absolute_request("POST", path, parameters.to_string().as_bytes())).await
}

/// Waits until the feed has no lag and the action has run for every fire.
async fn drain(node: &Whisp, trigger: &str, samples: &mut Samples) -> anyhow::Result<Duration> {
    let started = Instant::now();
    let workers = process::descendants(node.pid())?;
    let heap = |pid| process::memory(pid).map_or(0, |memory| memory.anonymous_bytes);
    loop {
        samples.node_memory = samples.node_memory.max(heap(node.pid()));
        samples.worker_memory = workers.iter().map(|&pid| heap(pid)).fold(samples.worker_memory, u64::max);
        let status = invoke_feed(node, trigger, "READ", json!({})).await?["status"].take();
        let fires = status["events"].as_u64().unwrap_or(0);
        if status["lag"] == 0 && fires > 0 && count_records(node, &format!("{trigger}-action")).await? == fires {
            return Ok(started.elapsed());
        }
        ensure!(started.elapsed() < TIMEOUT, "the backlog was not delivered within {TIMEOUT:?}: {status}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn count_records(node: &Whisp, name: &str) -> anyhow::Result<u64> {
    let answer = node.call(&node.request("GET", &format!("/activations?count=true&name={name}"), b"")).await?;
    answer["activations"].as_u64().with_context(|| format!("no count in {answer}"))
}

/// The number of messages in the trigger's records.
async fn count_messages(node: &Whisp, trigger: &str) -> anyhow::Result<usize> {
    #[derive(serde::Deserialize)]
    struct Response {
        result: Payload,
    }
    #[derive(serde::Deserialize)]
    struct Payload {
        messages: Vec<IgnoredAny>,
    }
    let (mut client, mut messages) = (Client::open(&node.address()).await?, 0);
    for skip in (0..).step_by(200) {
        let path = format!("/activations?name={trigger}&limit=200&skip={skip}");
        let page: Vec<Value> = serde_json::from_value(node.call(&node.request("GET", &path, b"")).await?)?;
        for id in page.iter().filter_map(|record| record["activationId"].as_str()) {
            let answer = client.call(&node.request("GET", &format!("/activations/{id}/result"), b"")).await?;
            messages += serde_json::from_slice::<Response>(answer.body).context("a fire failed")?.result.messages.len();
        }
        if page.len() < 200 {
            break;
        }
    }
    Ok(messages)
}
