//! One case: the fault, the checks during it, the operator's step, the repair, and the checks after that.

use std::{
    sync::atomic::Ordering,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{
    Case, DEADLINE, Kind, Pace, Step,
    fault::Fault,
    load::Load,
    poll,
    queue::Queue,
    steps::Maintenance,
    tenant::Workload,
    testbed::{Group, Testbed},
    truth::Truth,
};
use crate::chaos::Findings;

/// The longest stall, and the time in which the status must become true.
const LIMIT: Duration = Duration::from_secs(15);
/// A link that has flapped is trusted again only after a longer time.
const LIMIT_AFTER_FLAPPING: Duration = Duration::from_secs(30);
/// Three attempts of a call take about 50 s, because their commits follow each other and each takes several fsyncs.
const LIMIT_ON_SLOW_DISKS: Duration = Duration::from_secs(90);
/// The time in which a lossy node's queued work must start.
const QUEUE_LIMIT: Duration = Duration::from_secs(8);
/// Each start of a container is logged.
const COLD_CALLS: usize = 8;
/// Each check of the status starts two processes per node.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// More elections of one group, once the cluster has had [`LIMIT`] to adapt to a fault, are churn.
const MAX_ELECTIONS: u64 = 2;

pub(super) struct Round<'r> {
    testbed: &'r mut Testbed,
    load: &'r Load,
    pace: Pace,
    fault: Fault,
    step: Option<Step>,
    rng: StdRng,
    /// What happened, for the round's line of output.
    events: Vec<String>,
    wrong: Findings,
}

impl<'r> Round<'r> {
    pub fn new(testbed: &'r mut Testbed, load: &'r Load, pace: Pace, case: Case, rng: &mut StdRng) -> Result<Self> {
        let mut rng = StdRng::from_rng(rng);
        if matches!(pace, Pace::UntilSeen) {
            // A fixed case needs its victims to have their roles, and the previous fault has moved the leaders.
            testbed.cluster.settle();
        }
        let fault = Fault::aim(case, testbed, &mut rng)?;
        Ok(Self { testbed, load, pace, fault, step: case.step, rng, events: Vec::new(), wrong: Findings::default() })
    }

    /// Adds its findings to `wrong`. Fails if the cluster does not recover, because the next round needs a healthy one.
    pub fn play(mut self, wrong: &mut Findings) -> Result<()> {
        let title = format!("{} {}", time_of_day(), self.fault);
        let outcome = self.endure().and_then(|()| self.recover());
        self.judge_stalls();
        self.wrong.extend(self.load.take_findings());
        println!("    {title}: {}", self.events.join("; "));
        let Findings { violations, misses, timing } = &mut self.wrong;
        for finding in violations.iter_mut().chain(misses).chain(timing) {
            println!("      WRONG: {finding}");
            *finding = format!("{title}: {finding}");
        }
        wrong.extend(self.wrong);
        outcome.context(title)
    }

    /// From the injection to the repair. The operator's step takes the last third of a timed fault.
    fn endure(&mut self) -> Result<()> {
        let kind = self.fault.kind;
        self.fault.prepare(self.testbed, self.load)?;
        let queue = (kind == Kind::PacketLoss)
            .then(|| Queue::fill(self.fault.nodes[0], self.testbed, self.load))
            .transpose()?;
        let leaders = kind.is_uniform().then(|| self.groups()).transpose()?;
        self.load.occupy(&self.fault.nodes);
        self.load.avoid(&self.fault.nodes);
        self.load.excuse(if kind.victim_must_serve() { &[] } else { &self.fault.nodes });
        self.load.control.is_patient.store(kind == Kind::SlowDisks, Ordering::SeqCst);
        let injection = self.fault.inject(self.testbed, self.load, &mut self.rng)?;
        let began = Instant::now();
        self.load.avoid(self.fault.impaired());
        let truth = Truth::during(&self.fault, self.testbed);
        if kind.is_narrow() {
            self.check(Self::await_catch_up);
        }
        if let Some(queue) = queue {
            self.check(|round| round.await_starts(&queue));
        }
        if kind == Kind::StalledLog {
            self.check(|round| round.load.start_functions(&round.fault.nodes, COLD_CALLS));
        }
        let maintenance = match self.pace {
            Pace::Timed(length) => {
                let undisturbed = if self.step.is_some() { length * 2 / 3 } else { length };
                self.watch_status(&truth, began, began + undisturbed);
                self.check(|round| round.judge_leaders(leaders));
                let maintenance = self.check(Self::take_step).flatten();
                sleep(length.saturating_sub(began.elapsed()));
                self.check(|round| round.await_progress(LIMIT));
                maintenance
            }
            Pace::UntilSeen => {
                if kind == Kind::Fragments {
                    // A restarted node gets its peers' values over TCP at first, which hides the fault.
                    sleep(LIMIT);
                }
                self.check(|round| round.await_status(&truth, "named", LIMIT));
                let maintenance = self.check(Self::take_step).flatten();
                self.check(|round| round.await_progress(DEADLINE));
                if maintenance.is_none() {
                    self.check(|round| round.judge_leaders(leaders));
                }
                maintenance
            }
        };
        injection.repair(self.testbed);
        self.events.push(format!("repaired at {}", time_of_day()));
        match maintenance {
            Some(maintenance) => poll(DEADLINE, || maintenance.end(self.testbed)),
            None => Ok(()),
        }
    }

    fn recover(&mut self) -> Result<()> {
        let limit = if self.fault.kind == Kind::Flapping { LIMIT_AFTER_FLAPPING } else { LIMIT };
        self.await_status(&Truth::default(), "cleared", limit).context("after the repair")?;
        self.load.avoid(&[]);
        self.load.excuse(&[]);
        self.load.await_progress(DEADLINE).context("after the repair")
    }

    /// On slow disks, the long jobs are not awaited. Their stalls still count, and they must end after the repair.
    fn await_progress(&self, within: Duration) -> Result<()> {
        match self.fault.kind {
            Kind::SlowDisks => self.load.await_progress_of(Workload::is_short, LIMIT_ON_SLOW_DISKS),
            _ => self.load.await_progress(within),
        }
    }

    fn stall_limit(&self) -> Duration {
        if self.fault.kind == Kind::SlowDisks { LIMIT_ON_SLOW_DISKS } else { LIMIT }
    }

    fn groups(&self) -> Result<Vec<Group>> {
        Ok(self.testbed.groups(&self.testbed.statuses(&self.testbed.nodes_except(self.fault.impaired()))?))
    }

    /// Records a failure of `check`, after which the round continues.
    fn check<T>(&mut self, check: impl FnOnce(&mut Self) -> Result<T>) -> Option<T> {
        check(self).map_err(|error| self.wrong.misses.push(format!("{error:#}"))).ok()
    }

    /// Waits until the status is true. It is late if a check that began after `limit` has failed.
    fn await_status(&mut self, truth: &Truth, event: &str, limit: Duration) -> Result<()> {
        let began = Instant::now();
        let mut late = None;
        let took = poll(DEADLINE, || {
            let asked = began.elapsed();
            let outcome = truth.check(self.testbed, self.rng.random::<u8>().into());
            if let Some(error) = outcome.as_ref().err().filter(|_| asked > limit) {
                late = Some(format!("the fault was not {event} after {asked:.1?}: {error:#}"));
            }
            outcome.map(|_| asked)
        })?;
        self.events.push(format!("{event} in {:.1} s", took.as_secs_f64()));
        self.wrong.timing.extend(late);
        Ok(())
    }

    /// From [`LIMIT`] after the fault `began` until `end`, the status must be true and the leaders stable.
    fn watch_status(&mut self, truth: &Truth, began: Instant, end: Instant) {
        sleep(LIMIT.saturating_sub(began.elapsed()));
        let (mut samples, mut errors) = (Vec::new(), Vec::<(String, Vec<u64>)>::new());
        for turn in 0.. {
            let second = began.elapsed().as_secs();
            match truth.check(self.testbed, turn).map_err(|error| format!("{error:#}")) {
                Ok(groups) => samples.push(groups),
                Err(error) => match errors.iter_mut().find(|(known, _)| *known == error) {
                    Some((_, seconds)) => seconds.push(second),
                    None => errors.push((error, vec![second])),
                },
            }
            if Instant::now() + CHECK_INTERVAL > end {
                break;
            }
            sleep(CHECK_INTERVAL);
        }
        self.wrong.misses.extend(errors.iter().map(|(error, seconds)| format!("at {seconds:?} s: {error}")));
        if let [first, .., last] = samples.as_slice() {
            self.wrong.timing.extend(churn(first, last));
        }
    }

    /// Waits until the victim has applied what the other nodes have applied by now.
    fn await_catch_up(&mut self) -> Result<()> {
        let (testbed, began) = (&*self.testbed, Instant::now());
        let victim = self.fault.nodes[0];
        let targets = testbed.groups(&testbed.statuses(&testbed.nodes_except(&[victim]))?);
        poll(DEADLINE, || {
            let replicas = testbed.groups(&[testbed.status(victim)?]);
            for target in targets.iter().filter(|group| group.voters.contains(&victim)) {
                let applied =
                    replicas.iter().find(|replica| replica.name == target.name).map_or(0, |replica| replica.applied);
                ensure!(
                    applied >= target.applied,
                    "the victim has applied {applied} of {} entries of {}",
                    target.applied,
                    target.name
                );
            }
            Ok(())
        })?;
        self.events.push(format!("caught up in {:.1} s", began.elapsed().as_secs_f64()));
        Ok(())
    }

    fn await_starts(&mut self, queue: &Queue<'_>) -> Result<()> {
        let took = queue.release()?;
        self.events.push(format!("queued work started in {:.1} s", took.as_secs_f64()));
        if took > QUEUE_LIMIT {
            self.wrong.timing.push(format!("the victim's queued work started after {took:.1?}"));
        }
        Ok(())
    }

    /// The groups must have kept the leaders that they had `before` a uniform fault.
    fn judge_leaders(&mut self, before: Option<Vec<Group>>) -> Result<()> {
        let Some(before) = before else { return Ok(()) };
        let after = self.groups()?;
        self.wrong.timing.extend(moved_leaders(&before, &after));
        Ok(())
    }

    fn take_step(&mut self) -> Result<Option<Maintenance>> {
        let Some(step) = self.step else { return Ok(None) };
        let witnesses = self.testbed.nodes_except(self.fault.impaired());
        let Some(maintenance) = Maintenance::choose(step, self.testbed, &self.fault, &mut self.rng)? else {
            self.events.push(format!("{step:?} was not approved"));
            return Ok(None);
        };
        self.load.occupy(&witnesses);
        self.load.avoid(&[self.fault.impaired(), &maintenance.nodes].concat());
        self.events.push(format!("{maintenance} at {}", time_of_day()));
        self.check(|round| maintenance.begin(round.testbed));
        Ok(Some(maintenance))
    }

    fn judge_stalls(&mut self) {
        let mut times = Vec::new();
        for (workload, (stall, shard)) in self.load.take_stalls() {
            times.push(format!("{workload} {:.1}", stall.time.as_secs_f64()));
            if stall.time > self.stall_limit() {
                self.wrong
                    .timing
                    .push(format!("{workload} in shard {shard} stalled for {:.1?} ({})", stall.time, stall.cause));
            }
        }
        self.events.push(format!("longest stalls in s: {}", times.join(", ")));
    }
}

fn churn(before: &[Group], after: &[Group]) -> impl Iterator<Item = String> {
    before.iter().filter_map(move |before| {
        let elections = after.iter().find(|after| after.name == before.name)?.term.saturating_sub(before.term);
        (elections > MAX_ELECTIONS).then(|| format!("{} had {elections} elections during the fault", before.name))
    })
}

/// A shard may still return to its preferred leader after the previous fault.
fn moved_leaders(before: &[Group], after: &[Group]) -> impl Iterator<Item = String> {
    before.iter().filter_map(move |before| {
        let after = after.iter().find(|after| after.name == before.name)?;
        let has_returned = after.leader != before.leader && after.leader.is_some() && after.leader == after.preferred;
        let elections = after.term.saturating_sub(before.term);
        (elections > u64::from(has_returned))
            .then(|| format!("{} had {elections} elections, although all nodes were equally slow", before.name))
    })
}

/// In UTC, as in the nodes' logs.
fn time_of_day() -> String {
    jiff::Timestamp::now().strftime("%T").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_return_to_the_preferred_leader_is_no_move() {
        let group = |(leader, term)| [Group { leader: Some(leader), preferred: Some(0), term, ..Group::default() }];
        let has_moved = |before, after| moved_leaders(&group(before), &group(after)).count() == 1;
        assert!(!has_moved((1, 5), (1, 5)));
        assert!(!has_moved((1, 5), (0, 6)));
        assert!(has_moved((0, 5), (1, 6)));
        assert!(has_moved((0, 5), (0, 6)));
        assert!(has_moved((1, 5), (0, 7)));
    }
}
