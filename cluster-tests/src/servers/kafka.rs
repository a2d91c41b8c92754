//! A single Kafka broker in KRaft mode, with kcat as its client.

use std::{
    fmt::Write,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Range,
    path::PathBuf,
    process::Command,
    time::Duration,
};

use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication},
    client::DefaultClientContext,
    config::RDKafkaLogLevel,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, RDKafkaErrorCode},
};

use super::{ServerProcess, Signal, TestCa, free_address, installed, program, run};
use crate::wait;

/// The account of the SASL listeners, for PLAIN and both SCRAM mechanisms.
pub const USER: &str = "reader";
pub const PASSWORD: &str = "kafka-secret-7f3a";

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// A running broker. It would create a topic that a client asks for, as Kafka does by default.
pub struct Kafka {
    process: ServerProcess,
    java: PathBuf,
    jars: PathBuf,
    kcat: PathBuf,
    address: SocketAddr,
}

/// The additional listeners of [`Kafka::start_secure`].
#[derive(Debug, Clone, Copy)]
pub struct SecureListeners {
    /// TLS that requires a client certificate.
    pub mutual_tls: SocketAddr,
    pub sasl_tls: SocketAddr,
    pub sasl_plaintext: SocketAddr,
}

impl Kafka {
    /// Starts a broker on loopback.
    pub fn start() -> Option<Self> {
        Self::start_on(Ipv4Addr::LOCALHOST.into())
    }

    /// Starts a broker on another address of this network namespace, for nodes on other test hosts.
    pub fn start_on(ip: IpAddr) -> Option<Self> {
        let mut kafka = Self::new(ip)?;
        kafka.format(&[], "", &[]);
        kafka.start_again();
        Some(kafka)
    }

    /// Starts a broker on loopback that also has TLS and SASL listeners. Its certificate is valid for 127.0.0.1 only.
    pub fn start_secure(ca: &TestCa) -> Option<(Self, SecureListeners)> {
        let mut kafka = Self::new(Ipv4Addr::LOCALHOST.into())?;
        let (mutual_tls, sasl_tls, sasl_plaintext) = (free_address(), free_address(), free_address());
        let identity = ca.issue(&["127.0.0.1"]);
        kafka.process.write("server.pem", identity.key + &identity.certificate);
        kafka.process.write("ca.pem", ca.pem());
        let mut properties = "ssl.keystore.type=PEM\nssl.keystore.location=server.pem\n\
            ssl.truststore.type=PEM\nssl.truststore.location=ca.pem\nlistener.name.ssl.ssl.client.auth=required\n\
            sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n"
            .to_owned();
        let plain = format!("plain.PlainLoginModule required user_{USER}=\"{PASSWORD}\"");
        let scram = "scram.ScramLoginModule required";
        for listener in ["sasl_ssl", "sasl_plaintext"] {
            for (mechanism, module) in [("plain", plain.as_str()), ("scram-sha-256", scram), ("scram-sha-512", scram)] {
                let key = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config");
                let _ = writeln!(properties, "{key}=org.apache.kafka.common.security.{module};");
            }
        }
        let accounts = [256, 512].map(|bits| format!("--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]"));
        let listeners = [("SSL", mutual_tls), ("SASL_SSL", sasl_tls), ("SASL_PLAINTEXT", sasl_plaintext)];
        kafka.format(&listeners, &properties, &accounts);
        kafka.start_again();
        Some((kafka, SecureListeners { mutual_tls, sasl_tls, sasl_plaintext }))
    }

    fn new(ip: IpAddr) -> Option<Self> {
        let (java, kcat, jars) = (program("java")?, program("kcat")?, installed("kafka")?.join("libs/*"));
        let address = SocketAddr::new(ip, free_address().port());
        Some(Self { process: ServerProcess::new("kafka"), java, jars, kcat, address })
    }

    /// Writes the configuration and initializes the data directory.
    fn format(&mut self, listeners: &[(&str, SocketAddr)], properties: &str, arguments: &[String]) {
        let (address, controller) = (self.address, free_address());
        let names: String = listeners.iter().map(|(name, _)| format!(",{name}:{name}")).collect();
        let listeners: String = listeners.iter().map(|(name, address)| format!(",{name}://{address}")).collect();
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\nlog.dirs=data\n\
             controller.quorum.voters=1@{controller}\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{address},CONTROLLER://{controller}{listeners}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT{names}\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\n\
             message.max.bytes={MAX_MESSAGE_BYTES}\nlog.cleaner.dedupe.buffer.size=2097152\n{properties}"
        );
        self.process.write("kafka.properties", properties);
        let mut format = self.java("kafka.tools.StorageTool");
        run(format.args(["format", "-c", "kafka.properties", "-t", "AAAAAAAAAAAAAAAAAAAABQ"]).args(arguments), b"");
    }

    fn java(&self, class: &str) -> Command {
        let mut command = Command::new(&self.java);
        // These options shorten the start, which is most of the processor time that a test's broker uses.
        command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]);
        command.arg("-cp").arg(&self.jars).arg(class).current_dir(self.process.dir());
        command
    }

    /// Starts the stopped broker on the same data and ports, and waits until it serves.
    pub fn start_again(&mut self) {
        let mut command = self.java("kafka.Kafka");
        self.process.spawn(command.arg("kafka.properties"));
        self.process.wait_for_log("Kafka Server started");
    }

    /// Shuts the broker down cleanly.
    pub fn stop(&mut self) {
        self.process.stop(Signal::TERM);
    }

    pub fn kill(&mut self) {
        self.process.stop(Signal::KILL);
    }

    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    /// The listener without TLS or SASL.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Creates a topic and waits until its partitions have a leader.
    ///
    /// # Panics
    /// If the broker refuses.
    pub fn create_topic(&self, topic: &str, partitions: i32) {
        let new = NewTopic::new(topic, partitions, TopicReplication::Fixed(1));
        block_on(self.admin().create_topics([&new], &options())).expect("an answer").remove(0).expect("a new topic");
        self.wait_for_partitions(topic, partitions);
    }

    /// Raises the number of partitions to `total`.
    ///
    /// # Panics
    /// If the broker refuses.
    pub fn add_partitions(&self, topic: &str, total: i32) {
        let new = NewPartitions::new(topic, usize::try_from(total).expect("a positive number"));
        block_on(self.admin().create_partitions([&new], &options())).expect("an answer").remove(0).expect("partitions");
        self.wait_for_partitions(topic, total);
    }

    /// # Panics
    /// If the broker refuses.
    pub fn delete_topic(&self, topic: &str) {
        block_on(self.admin().delete_topics(&[topic], &options())).expect("an answer").remove(0).expect("a deletion");
        wait::until(TIMEOUT, "the topic to disappear", || !self.topics().iter().any(|name| name == topic));
    }

    /// Removes the messages before `offset`, as retention does.
    ///
    /// # Panics
    /// If the broker refuses.
    pub fn delete_messages(&self, topic: &str, partition: i32, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, partition, Offset::Offset(offset)).expect("a valid offset");
        let result = block_on(self.admin().delete_records(&offsets, &options())).expect("an answer");
        result.elements()[0].error().expect("a deletion");
    }

    /// # Panics
    /// If the broker does not answer.
    pub fn topics(&self) -> Vec<String> {
        let metadata = self.admin().inner().fetch_metadata(None, TIMEOUT).expect("metadata");
        metadata.topics().iter().map(|topic| topic.name().to_owned()).collect()
    }

    /// The offset that `group` has committed, if any. Waits for the group coordinator: a broker creates its offsets
    /// topic on first use and loads it after each start, and refuses group requests until then.
    ///
    /// # Panics
    /// If the broker does not answer, or refuses for another reason.
    pub fn committed(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        let consumer: BaseConsumer = self.client_config().set("group.id", group).create().expect("a consumer");
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition(topic, partition);
        let offsets = wait::eventually(TIMEOUT, "the group coordinator", || {
            match consumer.committed_offsets(partitions.clone(), TIMEOUT) {
                Err(error) if is_coordinator_starting(&error) => Err(error),
                result => Ok(result.expect("the group's offsets")),
            }
        });
        offsets.elements()[0].offset().to_raw().filter(|&offset| offset >= 0)
    }

    /// Produces each number as a message of decimal digits, spread over the partitions, and waits for the
    /// acknowledgements. The producer is idempotent, so no number is stored twice.
    pub fn produce_numbers(&self, topic: &str, numbers: Range<u64>) {
        let lines: String = numbers.map(|number| format!("{number}\n")).collect();
        let options = ["-X", "enable.idempotence=true", "-X", "sticky.partitioning.linger.ms=0"];
        self.produce(topic, &options, lines.as_bytes());
    }

    /// Produces one message per line of `input` with kcat, which gets `options` as further arguments.
    pub fn produce(&self, topic: &str, options: &[&str], input: &[u8]) {
        let limit = format!("message.max.bytes={MAX_MESSAGE_BYTES}");
        run(self.kcat().args(["-P", "-t", topic, "-X", &limit]).args(options), input);
    }

    /// All messages of `topic`, printed with kcat's `format`.
    pub fn consume(&self, topic: &str, format: &str) -> Vec<u8> {
        run(self.kcat().args(["-C", "-e", "-q", "-o", "beginning", "-t", topic, "-f", format]), b"")
    }

    /// The compression of each record batch that the broker has stored in partition 0 of `topic`.
    ///
    /// # Panics
    /// If the partition's first segment cannot be read.
    pub fn stored_compressions(&self, topic: &str) -> Vec<&'static str> {
        let segment =
            std::fs::read(self.process.dir().join(format!("data/{topic}-0/{:020}.log", 0))).expect("a segment");
        let (mut compressions, mut rest) = (Vec::new(), segment.as_slice());
        // A batch has its remaining length in bytes 8 to 11, and its codec in the lowest bits of byte 22.
        while let Some(header) = rest.first_chunk::<23>() {
            compressions.push(["none", "gzip", "snappy", "lz4", "zstd"][usize::from(header[22] & 7)]);
            rest = &rest[12 + u32::from_be_bytes([header[8], header[9], header[10], header[11]]) as usize..];
        }
        compressions
    }

    /// kcat, pointed at this broker.
    pub fn kcat(&self) -> Command {
        let mut command = Command::new(&self.kcat);
        command.args(["-b", &self.address.to_string()]);
        command
    }

    /// For what kcat cannot do.
    pub fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.address.to_string()).set("allow.auto.create.topics", "false");
        config.set_log_level(RDKafkaLogLevel::Emerg);
        config
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.client_config().create().expect("an admin client")
    }

    fn wait_for_partitions(&self, topic: &str, count: i32) {
        let admin = self.admin();
        for partition in 0..count {
            let watermarks = || admin.inner().fetch_watermarks(topic, partition, Duration::from_secs(2));
            wait::eventually(TIMEOUT, &format!("a leader of {topic}/{partition}"), watermarks);
        }
    }
}

fn is_coordinator_starting(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    matches!(error.rdkafka_error_code(), Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator))
}

fn options() -> AdminOptions {
    AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(future)
}
