//! Measures several systems under the same loads in interleaved rounds, so that noise affects all of them alike.

use std::{rc::Rc, time::Duration};

use anyhow::{Context, ensure};
use futures_util::future::LocalBoxFuture;

use crate::{
    endpoint::Endpoint,
    load::{Sample, closed_loop},
    process,
    profile::Profiler,
    report::{Rounds, Row, Section, clients},
    whisp::Whisp,
};

/// Unmeasured calls before each round, in which the previous system also finishes its background work.
const SETTLE: Duration = Duration::from_millis(150);
const WARM_UP_STEP: Duration = Duration::from_millis(500);
const MAX_WARM_UP_STEPS: u32 = 20;
const PROFILE_DURATION: Duration = Duration::from_secs(4);

/// The load of one round.
#[derive(Debug, Clone, Copy)]
pub struct Round {
    pub clients: u32,
    /// Unmeasured time before `duration`.
    pub settle: Duration,
    pub duration: Duration,
}

type RunRound<'a> = dyn Fn(Round) -> LocalBoxFuture<'a, anyhow::Result<Sample>> + 'a;

/// One of the things that are compared.
pub struct System<'a> {
    name: String,
    run: Box<RunRound<'a>>,
    /// The name of the system that its ratios refer to.
    floor: Option<String>,
    /// The process IDs of the nodes that serve it.
    nodes: Vec<u32>,
}

impl<'a> System<'a> {
    /// A system whose rounds are closed loops of calls to `endpoint`.
    pub fn new(name: impl Into<String>, endpoint: impl Endpoint + 'a) -> Self {
        Self::from_fn(name, async move |round: Round| {
            closed_loop(&endpoint, round.clients, round.settle, round.duration).await
        })
    }

    /// A system whose rounds `run` performs.
    pub fn from_fn(name: impl Into<String>, run: impl AsyncFn(Round) -> anyhow::Result<Sample> + 'a) -> Self {
        let run = Rc::new(run);
        let run = move |round: Round| -> LocalBoxFuture<'a, anyhow::Result<Sample>> {
            let run = Rc::clone(&run);
            Box::pin(async move { (*run)(round).await })
        };
        System { name: name.into(), run: Box::new(run), floor: None, nodes: Vec::new() }
    }

    /// Reports this system relative to the one named `floor`.
    #[must_use]
    pub fn against(self, floor: impl Into<String>) -> Self {
        System { floor: Some(floor.into()), ..self }
    }

    /// Reports the CPU time per call of `nodes`, and profiles them on request.
    #[must_use]
    pub fn on<'n>(self, nodes: impl IntoIterator<Item = &'n Whisp>) -> Self {
        System { nodes: nodes.into_iter().map(Whisp::pid).collect(), ..self }
    }

    /// Calls until the nodes start no more containers, so that no round pays for a cold start.
    async fn warm_up(&self, clients: u32) -> anyhow::Result<()> {
        let mut before = None;
        for _ in 0..MAX_WARM_UP_STEPS {
            (self.run)(Round { clients, settle: Duration::ZERO, duration: WARM_UP_STEP }).await?;
            let now = Some(process::with_descendants(&self.nodes)?);
            if now == before {
                break;
            }
            before = now;
        }
        Ok(())
    }

    async fn measure(&self, round: Round, into: &mut Rounds) -> anyhow::Result<()> {
        let before = process::total_cpu_time(&self.nodes)?;
        let sample = (self.run)(round).await?;
        // An empty round has a p50 of 0, which would meet any target.
        ensure!(!sample.latency.is_empty(), "no call succeeded: {}", sample.first_failure.unwrap_or_default());
        if self.nodes.is_empty() {
            into.add(sample);
        } else {
            into.add_with_cpu(sample, process::total_cpu_time(&self.nodes)?.saturating_sub(before));
        }
        Ok(())
    }
}

/// How systems are compared.
pub struct Comparison<'a> {
    /// The client counts, ascending.
    pub clients: &'a [u32],
    pub rounds: u32,
    /// The measured time of each round.
    pub duration: Duration,
    pub profiler: Option<&'a Profiler>,
}

impl Comparison<'_> {
    /// Warms `systems` up, measures them, and adds a row for each system and client count to `section`.
    ///
    /// # Errors
    /// If a system cannot be reached, or completes no call in a round.
    pub async fn run(&self, systems: &[System<'_>], section: &mut Section) -> anyhow::Result<()> {
        let most_clients = *self.clients.last().context("a comparison needs a client count")?;
        for system in systems {
            system.warm_up(most_clients).await.with_context(|| system.name.clone())?;
        }
        let cells = |count: &u32| systems.iter().map(|system| Rounds::new(&system.name, clients(*count))).collect();
        let mut table: Vec<Vec<Rounds>> = self.clients.iter().map(cells).collect();
        for number in 0..self.rounds {
            for (&clients, cells) in self.clients.iter().zip(&mut table) {
                let mut turns: Vec<_> = systems.iter().zip(cells).collect();
                // Otherwise the same system would always run during another's flushes and compactions.
                if number % 2 == 1 {
                    turns.reverse();
                }
                for (system, cell) in turns {
                    let round = Round { clients, settle: SETTLE, duration: self.duration };
                    system.measure(round, cell).await.with_context(|| system.name.clone())?;
                }
            }
        }
        for cells in &table {
            let rows: Vec<Row> = cells.iter().map(|cell| cell.row(None)).collect();
            for (system, row) in systems.iter().zip(&rows) {
                let floor = rows.iter().find(|row| Some(&row.system) == system.floor.as_ref());
                section.rows.push(row.clone().over(floor));
            }
            section.warnings.extend(cells.iter().filter_map(Rounds::warning));
        }
        self.profile(systems, section.name).await
    }

    /// Profiles are taken in rounds of their own, because sampling slows the nodes down.
    async fn profile(&self, systems: &[System<'_>], section: &str) -> anyhow::Result<()> {
        let Some(profiler) = self.profiler else { return Ok(()) };
        for system in systems.iter().filter(|system| !system.nodes.is_empty()) {
            for &count in self.clients {
                let title = format!("{section}: {}, {}", system.name, clients(count));
                let load = (system.run)(Round { clients: count, settle: SETTLE, duration: PROFILE_DURATION });
                profiler.record(title, &system.nodes, load).await?;
            }
        }
        Ok(())
    }
}
