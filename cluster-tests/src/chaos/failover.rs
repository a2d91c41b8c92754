//! Leaders are killed again and again: how long does nobody take a write, and what becomes of calls through the others?

use std::{
    fmt,
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, sleep},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Findings, SetOnDrop, lost_with};
use crate::{
    client::{Api, Reply},
    cluster::Cluster,
    node::TestNode,
};

const ACTION: &str = "during-failover";
/// Clients of each survivor, for each core of a node: more than it runs at once, so that calls are under way on the others, too.
const CROWD: usize = 2;
/// How long a call runs, in milliseconds: one that is brief stays where it came.
const RUN_MS: u64 = 50;
/// How long calls come before a leader is killed, and after another took the first write.
const BEFORE: Duration = Duration::from_millis(300);
const AFTER: Duration = Duration::from_millis(200);
/// In so many kills some calls are lost, or nothing was under way on any leader.
const SEVERAL: usize = 5;
/// Timeout for a client that writes. Nodes refuse what they cannot do within 2 s.
const TIMEOUT: Duration = Duration::from_secs(5);
const TRY_EVERY: Duration = Duration::from_millis(25);
const NO_WRITE: Duration = Duration::from_secs(20);
/// Timeout for the record of a call that was lost.
const RECORDED: Duration = Duration::from_secs(30);
/// A node that has started again neither votes nor leads for a while.
const RETURNED: Duration = Duration::from_secs(1);

/// Times from the kill of a leader to the first write that another takes.
#[derive(Debug, Clone, Default)]
pub struct Times(pub Vec<Duration>);

impl Times {
    pub fn median(&self) -> Option<Duration> {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    /// Is half of them at most `half`, and none more than `all`?
    pub fn are_within(&self, half: Duration, all: Duration) -> bool {
        let later = |than: Duration| self.0.iter().filter(|time| **time > than).count();
        later(all) == 0 && 2 * later(half) <= self.0.len()
    }
}

impl fmt::Display for Times {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((median, max)) = self.median().zip(self.0.iter().max()) else {
            return formatter.write_str("no kills");
        };
        write!(formatter, "p50 {} ms, max {} ms of {}", median.as_millis(), max.as_millis(), self.0.len())
    }
}

/// What was seen.
#[derive(Debug, Default)]
pub struct Failover {
    /// Entities, by the group `meta`.
    pub writes: Times,
    /// Accepted activations, by their shard.
    pub accepted: Times,
    /// Blocking calls through the survivors meanwhile.
    pub calls: usize,
    /// Of these: had been handed to the killed node, and were answered with an error.
    pub lost: usize,
    pub wrong: Findings,
}

impl fmt::Display for Failover {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { writes, accepted, calls, lost, wrong } = self;
        writeln!(formatter, "  first entity written after its leader was killed: {writes}")?;
        writeln!(formatter, "  first activation accepted after its leader was killed: {accepted}")?;
        write!(formatter, "  {calls} blocking calls through the survivors, {lost} lost with the killed node; ")?;
        wrong.fmt(formatter)
    }
}

/// Kills leaders `kills` times, of `meta` and of a shard in turn.
///
/// # Panics
/// If a node does not come back, or nobody takes a write for long.
pub fn kill_leaders(cluster: &mut Cluster, kills: usize) -> Failover {
    let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
    let path = format!("/actions/{ACTION}");
    cluster.nodes[0].api().put(&format!("{path}?overwrite=true"), &body).expect(200);
    let shard = cluster.shard_of("tester");
    let mut seen = Failover::default();
    for kill in 0..kills {
        let of_meta = kill % 2 == 0;
        let victim = cluster.leader_of(if of_meta { "meta" } else { &shard }).expect("somebody leads");
        let calls = Calls::default();
        let time = kill_one(cluster, victim, &calls, |survivor| match of_meta {
            true => survivor.request("PUT", &format!("{path}?overwrite=true"), Some(&body)),
            false => survivor.request("POST", &path, Some(&arguments())),
        });
        if of_meta {
            seen.writes.0.push(time)
        } else {
            seen.accepted.0.push(time)
        }
        cluster.nodes[victim].start_again();
        sleep(RETURNED);
        cluster.settle();
        calls.judge(&cluster.nodes[victim].api(), victim, &mut seen);
    }
    if kills >= SEVERAL && seen.lost == 0 {
        seen.wrong.misses.push("no call was under way on any node that was killed".to_owned());
    }
    seen
}

/// Kills `victim` while `calls` come through all others. Returns how long it takes until one of these takes `write`.
fn kill_one(
    cluster: &mut Cluster,
    victim: usize,
    calls: &Calls,
    write: impl Fn(&Api) -> Result<Reply, ureq::Error> + Sync,
) -> Duration {
    let survivors = cluster.nodes.iter().enumerate().filter(|(place, _)| *place != victim);
    let survivors: Vec<Api> = survivors.map(|(_, node)| with_timeout(node)).collect();
    let clients = CROWD * thread::available_parallelism().map_or(1, |cores| cores.get());
    thread::scope(|scope| {
        let _over = SetOnDrop(&calls.over);
        for survivor in &survivors {
            for _ in 0..clients {
                scope.spawn(|| calls.make(survivor));
            }
        }
        sleep(BEFORE);
        let killed = Instant::now();
        cluster.nodes[victim].kill();
        let time = first_write(killed, &survivors, write);
        sleep(AFTER);
        time
    })
}

/// How long it takes after `killed` until one of `survivors` takes a write, asked in turn. No attempt waits for the one before:
/// what etcd has forwarded to its dead leader is not answered, and the time would be that of the client's timeout.
///
/// # Panics
/// If none does for long.
pub(super) fn first_write(
    killed: Instant,
    survivors: &[Api],
    write: impl Fn(&Api) -> Result<Reply, ureq::Error> + Sync,
) -> Duration {
    let first = OnceLock::new();
    thread::scope(|scope| {
        for survivor in survivors.iter().cycle().take_while(|_| first.get().is_none() && killed.elapsed() < NO_WRITE) {
            scope.spawn(|| {
                if write(survivor).is_ok_and(|reply| matches!(reply.status, 200 | 202)) {
                    first.get_or_init(|| killed.elapsed());
                }
            });
            sleep(TRY_EVERY);
        }
    });
    first.into_inner().unwrap_or_else(|| panic!("nobody took a write for {NO_WRITE:?}"))
}

fn arguments() -> Value {
    json!({ "simulate": { "after_ms": RUN_MS } })
}

fn is_recorded(api: &Api, id: &str) -> bool {
    let deadline = Instant::now() + RECORDED;
    loop {
        let is_there = api.get(&format!("/activations/{id}")).status == 200;
        if is_there || Instant::now() > deadline {
            return is_there;
        }
        sleep(Duration::from_millis(100));
    }
}

fn with_timeout(node: &TestNode) -> Api {
    Api::with_timeout(node.address(), node.key(), TIMEOUT)
}

/// Blocking calls during one failover.
#[derive(Default)]
struct Calls {
    over: AtomicBool,
    /// Status and body.
    answers: Mutex<Vec<(u16, Value)>>,
}

impl Calls {
    fn make(&self, api: &Api) {
        while !self.over.load(Ordering::SeqCst) {
            let answer = match api.request("POST", &format!("/actions/{ACTION}?blocking=true"), Some(&arguments())) {
                Ok(reply) => (reply.status, reply.json()),
                Err(error) => (0, Value::String(error.to_string())),
            };
            self.answers.lock().unwrap_or_else(PoisonError::into_inner).push(answer);
            sleep(Duration::from_millis(2));
        }
    }

    /// The only failures are calls that had been handed to the killed node, and these have records.
    fn judge(self, api: &Api, victim: usize, seen: &mut Failover) {
        let lost = lost_with(victim);
        for (status, answer) in self.answers.into_inner().unwrap_or_else(PoisonError::into_inner) {
            seen.calls += 1;
            match (status, answer["activationId"].as_str()) {
                (200, _) => {}
                (500 | 502, Some(id)) if answer["response"]["result"]["error"] == *lost => {
                    seen.lost += 1;
                    if !is_recorded(api, id) {
                        seen.wrong.violations.push(format!("{id} was lost with n{} and has no record", victim + 1));
                    }
                }
                _ => seen.wrong.misses.push(format!("{status}: {answer}")),
            }
        }
    }
}
