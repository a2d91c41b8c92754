//! Accepted work: each piece has its record in time, whatever became of its node, and that says what it would have said if
//! nothing had failed.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::Value;
use whisp_base::clock;

use super::{
    Clients, Findings,
    failover::Times,
    faults::{Fault, Hit},
    lost_with,
};
use crate::client::Api;

/// Between two looks for records.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Timeout for records after the run.
const RECORDED: Duration = Duration::from_secs(60);
/// So long after its fault a node may yet be given up for lost: its connections are made anew first.
const GIVEN_UP: Duration = Duration::from_secs(3);
/// Records in one answer.
const PAGE: usize = 200;

/// One piece.
#[derive(Debug)]
pub(super) struct Work {
    /// The place of the node that accepted it, its first owner.
    pub by: usize,
    /// When it was asked for, in milliseconds since the epoch.
    pub asked_ms: u64,
    /// A delayed call must not start before this time.
    pub due_ms: Option<u64>,
    /// For a delayed call, when it was due.
    pub accepted: Instant,
    /// The newest version of its action that was acknowledged before it was asked for. `None`: the node said that it might be
    /// out of date.
    pub acknowledged: Option<u64>,
    /// The `statusCode` of its record if no node is lost.
    pub status: u64,
    /// Its record, as lists show it, and when that was there.
    pub record: Option<(Instant, Value)>,
}

impl Work {
    /// A node may start work before the client has its answer, which a leader's change can delay by seconds.
    fn earliest_start(&self) -> Instant {
        let start_ms = self.due_ms.unwrap_or(self.asked_ms);
        let elapsed = Duration::from_millis(clock::unix_ms().saturating_sub(start_ms));
        Instant::now() - elapsed
    }
}

/// All of it, by id.
#[derive(Default)]
pub(super) struct Accepted(Mutex<HashMap<String, Work>>);

impl Accepted {
    fn all(&self) -> MutexGuard<'_, HashMap<String, Work>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(&self, id: String, work: Work) {
        self.all().insert(id, work);
    }

    /// Polls for records until all callers have finished and all their work has a record.
    pub fn watch(&self, clients: &Clients, callers_finished: impl Fn() -> bool) {
        let mut asked = 0;
        let mut deadline = None;
        while deadline.is_none_or(|deadline| Instant::now() < deadline) {
            deadline = deadline.or_else(|| callers_finished().then(|| Instant::now() + RECORDED));
            let oldest = self.all().values().filter(|work| work.record.is_none()).map(|work| work.asked_ms).min();
            match oldest {
                // Whoever does not answer now is not the next to be asked.
                Some(since) if !self.look(&clients.hurried[asked % clients.hurried.len()], since) => asked += 1,
                Some(_) => sleep(LOOK_EVERY),
                // The last calls may be accepted yet.
                None if deadline.is_none() => sleep(LOOK_EVERY),
                None => return,
            }
        }
    }

    /// False if `api` does not show them all.
    fn look(&self, api: &Api, since: u64) -> bool {
        for page in 0.. {
            let path = format!("/activations?limit={PAGE}&skip={}&since={since}", page * PAGE);
            let records = match api.request("GET", &path, None) {
                Ok(reply) if reply.status == 200 => reply.json(),
                _ => return false,
            };
            let Value::Array(records) = records else { return false };
            let (now, is_last) = (Instant::now(), records.len() < PAGE);
            let mut all = self.all();
            for record in records {
                let work = record["activationId"].as_str().and_then(|id| all.get_mut(id));
                if let Some(work) = work.filter(|work| work.record.is_none()) {
                    work.record = Some((now, record));
                }
            }
            if is_last {
                break;
            }
        }
        true
    }

    /// How long records took whose owner or runner had a fault. `within`: how long each may take beside its run.
    /// `lossy_leaders` are those `hits` whose victim led `meta` or the work's shard when it began to lose packets.
    pub fn check(
        self,
        api: &Api,
        hits: &[Hit],
        lossy_leaders: &[Hit],
        within: Duration,
        wrong: &mut Findings,
    ) -> Times {
        let mut times = Times::default();
        for (id, work) in self.0.into_inner().unwrap_or_else(PoisonError::into_inner) {
            let Some((seen, record)) = &work.record else {
                wrong.violations.push(format!("{id} was accepted and has no record"));
                continue;
            };
            let used = super::version(record).expect("a record has a version");
            if let Some(acknowledged) = work.acknowledged.filter(|acknowledged| used < *acknowledged) {
                wrong
                    .violations
                    .push(format!("{id} was accepted for version {used} after {acknowledged} was acknowledged"));
            }
            if work.due_ms > record["start"].as_u64() {
                wrong.violations.push(format!("{id} was delayed until {:?}, and started earlier", work.due_ms));
            }
            let is_lost = record["statusCode"] != work.status;
            if is_lost && let Err(error) = lost_with_its_node(api, &id, hits, work.earliest_start()..*seen) {
                wrong.misses.push(format!("{id} was accepted and failed: {error}"));
            }
            let run = Duration::from_millis(if is_lost { 0 } else { record["duration"].as_u64().unwrap_or(0) });
            let from = counted_from(work.accepted..*seen, hits, lossy_leaders, within + run);
            let took = seen.saturating_duration_since(from).saturating_sub(run);
            let is_hit = |hit: &Hit| hit.victim == work.by && hit.time.start < *seen && work.accepted < hit.time.end;
            if is_lost || hits.iter().any(is_hit) {
                times.0.push(took);
            }
            if took > within {
                let start = record["start"].as_u64().unwrap_or(0);
                let queued = Duration::from_millis(start.saturating_sub(work.asked_ms));
                wrong.timing.push(format!(
                    "{id} was accepted by n{}, started after {queued:?} and has its record after {took:?}",
                    work.by + 1
                ));
            }
        }
        times
    }
}

/// From when the time of work counts that was `under_way`. Any fault may cost a leader, and the next one waits for silent nodes
/// afresh; but none excuses what had had its `time` before.
fn counted_from(under_way: Range<Instant>, hits: &[Hit], lossy_leaders: &[Hit], time: Duration) -> Instant {
    hits.iter().fold(under_way.start, |from, hit| {
        let excuses = hit.time.start < under_way.end.min(from + time);
        if excuses { from.max(bad_from(hit, hits, lossy_leaders)) } else { from }
    })
}

/// When it was as bad as `hit` made it. Two nodes at once may be two of the three that hold a shard, which then waits for one of them.
/// A leader that loses packets delays the commits of its group for as long as that lasts. A lossy follower excuses nothing.
fn bad_from(hit: &Hit, hits: &[Hit], lossy_leaders: &[Hit]) -> Instant {
    let is_beside = |other: &Hit| other.time.start < hit.time.end && hit.time.start < other.time.end;
    let has_company = hits.iter().any(|other| other.victim != hit.victim && is_beside(other));
    let is_lossy_leader = lossy_leaders.iter().any(|leader| leader.victim == hit.victim && leader.time == hit.time);
    if has_company || is_lossy_leader { hit.time.end } else { hit.time.start }
}

/// Only that excuses a failure: the node that ran it was in trouble while it was `under_way`, and did not just stop in order.
fn lost_with_its_node(api: &Api, id: &str, hits: &[Hit], under_way: Range<Instant>) -> Result<(), String> {
    let record = api.get(&format!("/activations/{id}")).json();
    let error = record.pointer("/response/result/error").and_then(Value::as_str).unwrap_or_default();
    let is_meanwhile = |hit: &Hit| hit.time.start < under_way.end && under_way.start < hit.time.end + GIVEN_UP;
    let is_lost = |hit: &Hit| hit.fault != Fault::Stop && is_meanwhile(hit) && error == lost_with(hit.victim);
    if hits.iter().any(is_lost) { Ok(()) } else { Err(record["response"].to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_may_start_from_its_request_or_due_time_although_its_answer_came_later() {
        let (accepted, now_ms) = (Instant::now(), clock::unix_ms());
        let seconds_before_answer = |due_ms| {
            let asked_ms = now_ms - 600_000;
            let work = Work { by: 0, asked_ms, due_ms, accepted, acknowledged: None, status: 0, record: None };
            (accepted - work.earliest_start()).as_secs()
        };
        assert!((590..610).contains(&seconds_before_answer(None)));
        assert!((290..310).contains(&seconds_before_answer(Some(now_ms - 300_000))));
    }

    #[test]
    fn a_fault_excuses_nothing_that_was_late_before() {
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        let hits = [3, 7, 20].map(|second| Hit { victim: 0, fault: Fault::Kill, time: at(second)..at(second + 1) });
        let from = |seen| counted_from(at(0)..at(seen), &hits, &[], Duration::from_secs(5));
        assert_eq!([2, 6, 9, 21].map(from), [0, 3, 7, 7].map(at));
    }

    #[test]
    fn the_time_counts_from_the_end_of_packet_loss_only_if_its_node_led() {
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        let hits = [Hit { victim: 0, fault: Fault::Loss, time: at(1)..at(6) }];
        let from = |lossy_leaders| counted_from(at(0)..at(7), &hits, lossy_leaders, Duration::from_secs(5));
        assert_eq!(from(&[]), at(1));
        assert_eq!(from(&hits), at(6));
    }
}
