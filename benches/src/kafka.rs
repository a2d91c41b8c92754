//! A Kafka broker from the jars that `./dev` installs, and kcat.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;

use crate::{
    process::{Owned, clean_command},
    whisp::free_port,
};

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A single broker that creates a topic on first use. Dropping it kills the process.
pub struct Kafka {
    process: Owned,
    folder: PathBuf,
    pub address: String,
}

impl Kafka {
    /// Starts a broker with its data in `folder/kafka`. Its topics have `partitions` partitions.
    ///
    /// # Errors
    /// If Kafka or Java is not installed, or the broker does not start.
    pub async fn start(folder: &Path, partitions: u32) -> anyhow::Result<Self> {
        let servers = std::env::var_os("WHISP_TEST_SERVERS");
        let jars =
            servers.map_or_else(|| whisp_testkit::cache::root().join("servers"), PathBuf::from).join("kafka/libs");
        ensure!(jars.is_dir(), "Kafka is not in {}; `./dev bench kafka` installs it", jars.display());
        let folder = folder.join("kafka");
        fs::create_dir(&folder)?;
        let (address, controller) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\nlog.dirs=data\nnum.partitions={partitions}\n\
             controller.quorum.voters=1@{controller}\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=1\n"
        );
        fs::write(folder.join("kafka.properties"), properties)?;
        let java = |class: &str| {
            let mut command = clean_command("java", &folder);
            // The optimizing compiler would compete with the measured programs for minutes.
            command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp"]).arg(jars.join("*")).arg(class);
            command
        };
        run(java("kafka.tools.StorageTool").args([
            "format",
            "-c",
            "kafka.properties",
            "-t",
            "AAAAAAAAAAAAAAAAAAAABQ",
        ]))?;
        let log = File::create(folder.join("log"))?;
        let mut broker = java("kafka.Kafka");
        broker.arg("kafka.properties").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut kafka = Self { process: Owned::spawn(&mut broker, Signal::KILL)?, folder, address };
        kafka.wait_until_ready().await?;
        Ok(kafka)
    }

    async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let log = fs::read_to_string(self.folder.join("log"))?;
            if log.contains("Kafka Server started") {
                return Ok(());
            }
            if self.process.ended()?.is_some() || Instant::now() > deadline {
                let lines: Vec<&str> = log.lines().collect();
                bail!("Kafka did not start\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Runs kcat against the broker, with `input` as its standard input, and discards its output.
    ///
    /// # Errors
    /// If it fails.
    pub fn kcat(&self, arguments: &[&str], input: Stdio) -> anyhow::Result<()> {
        run(clean_command("kcat", &self.folder).args(["-b", &self.address]).args(arguments).stdin(input))
    }

    /// # Errors
    /// If its data cannot be removed.
    pub fn stop(mut self) -> anyhow::Result<()> {
        self.process.kill();
        fs::remove_dir_all(&self.folder).context("Kafka's data cannot be removed")
    }
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.stdout(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
