//! One file per question. Each starts the nodes it needs, takes turns between the compared systems in rounds, floor
//! first, and stops them.

mod accept;
mod alarms;
mod cluster;
mod cold;
mod docker;
mod entities;
mod gateway;
mod history;
mod kafka;
mod memory;
mod model;
mod tls;
mod warm;

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;

use crate::{
    floor::{Interpreter, Runtime},
    report::Section,
    whisp::{Setup, Whisp},
};

/// What can be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Question {
    /// Blocking invocations of a warm no-op at 1, 8 and 32 clients, against a direct call of a bare function
    Warm,
    /// First invocations, cold and prewarmed, against the start of a bare interpreter
    Cold,
    /// First and warm invocations in Docker containers, against making and calling a container by hand
    Docker,
    /// 202s per second and their latency, against a synced append
    Accept,
    /// PUTs of actions per second, against a synced append
    Entities,
    /// The same on three nodes, against three members of etcd
    Cluster,
    /// Memory of the node, empty and with many actions stored, and what it does when nobody calls
    Memory,
    /// Getting, listing and counting records of a long history, at rest and while it grows; its restart
    History,
    /// Web actions, sequences, fires and throttled calls, against plain invocations
    Model,
    /// Memory and processor time of 100,000 idle alarms, against their triggers alone
    Alarms,
    /// A backlog of a million Kafka messages through a feed, against kcat
    Kafka,
    /// Warm invocations over HTTPS, against nginx terminating TLS in front of the same node
    Tls,
    /// Gateway calls with a key and a rate limit, with one route and with 10,000, against a plain web action
    Gateway,
}

impl Question {
    pub const ALL: [Question; 13] = [
        Question::Warm,
        Question::Cold,
        Question::Docker,
        Question::Accept,
        Question::Entities,
        Question::Cluster,
        Question::Memory,
        Question::History,
        Question::Model,
        Question::Alarms,
        Question::Kafka,
        Question::Tls,
        Question::Gateway,
    ];

    /// # Errors
    /// If the section could not be measured.
    pub async fn answer(self, bench: &Bench) -> anyhow::Result<Section> {
        match self {
            Question::Warm => warm::measure(bench).await,
            Question::Cold => cold::measure(bench).await,
            Question::Docker => docker::measure(bench).await,
            Question::Accept => accept::measure(bench).await,
            Question::Entities => entities::measure(bench).await,
            Question::Cluster => cluster::measure(bench).await,
            Question::Memory => memory::measure(bench).await,
            Question::History => history::measure(bench).await,
            Question::Model => model::measure(bench).await,
            Question::Alarms => alarms::measure(bench).await,
            Question::Kafka => kafka::measure(bench).await,
            Question::Tls => tls::measure(bench).await,
            Question::Gateway => gateway::measure(bench).await,
        }
    }
}

/// What every section needs to know.
#[derive(Debug)]
pub struct Bench {
    /// The program under test; `None`: only floors are measured.
    pub whisp: Option<PathBuf>,
    /// Holds data of nodes, sockets and floors of this run; removed at its end.
    pub folder: PathBuf,
    pub quick: bool,
    /// Actions to store for the memory section.
    pub stored: u32,
    /// Activation records to store for the history section.
    pub records: u64,
}

impl Bench {
    /// `None` if only floors are measured.
    async fn start(&self, name: &str, setup: Setup) -> anyhow::Result<Option<Whisp>> {
        match &self.whisp {
            Some(binary) => Whisp::start(binary, &self.folder, name, setup).await.map(Some),
            None => Ok(None),
        }
    }

    fn interpreters(&self) -> anyhow::Result<[Interpreter; 2]> {
        let [nodejs, python] = Runtime::ALL.map(|runtime| Interpreter::find(runtime, &self.folder));
        Ok([nodejs?, python?])
    }

    /// `full`, or a third of it in a quick run.
    fn time(&self, full: Duration) -> Duration {
        if self.quick { full / 3 } else { full }
    }

    fn rounds(&self, full: u32, quick: u32) -> u32 {
        if self.quick { quick } else { full }
    }
}

fn clients(count: u32) -> String {
    if count == 1 { "1 client".to_owned() } else { format!("{count} clients") }
}
