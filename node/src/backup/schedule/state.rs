//! The replicated state of scheduled backups, and what follows from it. Times are milliseconds since the epoch.

use std::time::Duration;

use protocol::{
    NodeId, Revision, SessionId,
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};
use whisp_admin_api::BackupStatus;
use whisp_base::{backoff::Backoff, clock};
use whisp_cluster::{documents::DocumentError, raft::Groups};

use crate::config::{NodeConfig, backups::Backups};

pub(super) const KEY: &str = "schedule";
/// The delay after a failure, unless the interval is shorter.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));
/// How long the node that failed lets the others go first, because the cause may be its own disk or network.
const YIELD: Duration = Duration::from_secs(3);
/// A time further in the future came from a wrong clock, and must not postpone backups.
const MAX_CLOCK_SKEW_MS: u64 = 600_000;
/// The stored cause of a failure is cut to this many characters.
const MAX_FAILURE: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// A restored cluster does not inherit the backups of the old one.
    cluster_id: String,
    pub last: Option<Taken>,
    /// The latest attempt, unless it succeeded.
    attempt: Option<Attempt>,
    /// What went wrong last, as a clause. Only a success clears it.
    failure: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Taken {
    pub began_ms: u64,
    pub bytes: u64,
    /// [`Backups::fingerprint`].
    pub fingerprint: [u8; 32],
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Attempt {
    /// From 1 after each success.
    number: u32,
    /// No other node begins a backup while this session is open and the attempt has not failed.
    session: SessionId,
    has_failed: bool,
    /// When it failed, or else began.
    at_ms: u64,
}

impl Document for State {
    const TABLE: Table = Table::BACKUPS;
}

/// The node that asks whether a backup is due. It is not taking one.
pub(super) struct Candidate<'a> {
    pub node: NodeId,
    pub config: &'a Backups,
    /// The process has just started, so its configuration may have changed.
    pub is_new: bool,
    pub open_sessions: &'a [SessionId],
}

/// Why the cluster lacks a recent backup, or soon will.
#[derive(Debug, PartialEq, Eq)]
pub struct Problem {
    pub summary: String,
    pub next_step: String,
}

/// What is wrong with scheduled backups, if this node has them configured. Reads one local value.
pub fn problem(groups: &Groups, config: &NodeConfig) -> Option<Problem> {
    let config = config.backups.as_ref()?;
    let problem = |summary, next_step: &str| Some(Problem { summary, next_step: next_step.to_owned() });
    match State::read(groups) {
        Ok((_, state)) => state.problem(config, clock::unix_ms()),
        Err(error) => problem(format!("no backups are taken: {error}"), "check this node's disk"),
    }
}

/// The last successful backup, whichever node took it. [`problem`] reports a state that cannot be read.
pub fn status(groups: &Groups) -> Option<BackupStatus> {
    let (_, state) = State::read(groups).ok()?;
    state.last.map(|last| BackupStatus { last_success_ms: last.began_ms, size_bytes: last.bytes })
}

impl State {
    /// The state as applied on this node, and the revision of its document.
    pub fn read(groups: &Groups) -> Result<(Option<Revision>, Self), DocumentError> {
        let (stored, cluster_id) = (groups.document::<Self>(KEY)?, &groups.settings().cluster_id);
        let revision = stored.as_ref().map(|stored| stored.revision);
        let state = stored.map(|stored| stored.value).filter(|state| state.cluster_id == *cluster_id);
        Ok((revision, state.unwrap_or_else(|| Self { cluster_id: cluster_id.clone(), ..Self::default() })))
    }

    pub fn is_due(&self, candidate: &Candidate<'_>, now_ms: u64) -> bool {
        let Candidate { node, config, is_new, open_sessions } = *candidate;
        let has_passed = |since_ms, delay| age(since_ms, now_ms).is_none_or(|age| age >= delay);
        let backoff = |failures: u32| BACKOFF.delay_after(failures).min(config.interval);
        match (&self.attempt, &self.last) {
            (Some(Attempt { has_failed: true, session, number, at_ms }), _) => {
                let courtesy = if session.node == node { YIELD } else { Duration::ZERO };
                is_new || has_passed(*at_ms, backoff(*number) + courtesy)
            }
            (Some(Attempt { session, .. }), _) if session.node != node && open_sessions.contains(session) => false,
            // It was interrupted. Repeated interruptions back off, because the backup may be what kills its node.
            (Some(Attempt { number, at_ms, .. }), _) => has_passed(*at_ms, backoff(number - 1)),
            (None, Some(last)) => {
                has_passed(last.began_ms, config.interval) || (is_new && last.fingerprint != config.fingerprint())
            }
            (None, None) => true,
        }
    }

    /// When the latest attempt began, if it has neither succeeded nor failed.
    pub fn unfinished_ms(&self) -> Option<u64> {
        self.attempt.as_ref().filter(|attempt| !attempt.has_failed).map(|attempt| attempt.at_ms)
    }

    pub fn begun(mut self, session: SessionId, now_ms: u64) -> Self {
        let earlier = self.attempt.take();
        if earlier.as_ref().is_some_and(|attempt| !attempt.has_failed && attempt.number > 1) {
            self.failure = Some("the last attempt was interrupted by a node's restart or failure".to_owned());
        }
        let number = earlier.map_or(1, |attempt| attempt.number.saturating_add(1));
        Self { attempt: Some(Attempt { number, session, has_failed: false, at_ms: now_ms }), ..self }
    }

    pub fn succeeded(self, taken: Taken, failure: Option<&str>) -> Self {
        Self { last: Some(taken), attempt: None, failure: failure.map(one_line), ..self }
    }

    pub fn failed(self, failure: &str, now_ms: u64) -> Self {
        let attempt = self.attempt.map(|attempt| Attempt { has_failed: true, at_ms: now_ms, ..attempt });
        Self { attempt, failure: Some(one_line(failure)), ..self }
    }

    fn problem(&self, config: &Backups, now_ms: u64) -> Option<Problem> {
        let is_old = |since_ms| age(since_ms, now_ms).is_none_or(|age| age > config.max_age());
        let (standing, is_too_old) = match &self.last {
            None => {
                ("there is no backup yet".to_owned(), self.attempt.as_ref().is_some_and(|first| is_old(first.at_ms)))
            }
            Some(last) => {
                let (time, is_too_old) = (super::time(last.began_ms), is_old(last.began_ms));
                let verdict = if is_too_old { "is too old" } else { "is recent" };
                (format!("the last backup, of {time:.0}, {verdict}"), is_too_old)
            }
        };
        let (cause, next_step) = match (&self.failure, &self.attempt) {
            (Some(failure), Some(_)) => (
                failure.clone(),
                "remove the cause; the backup is retried within an hour, or at once when a node restarts",
            ),
            _ if is_too_old => match &self.attempt {
                Some(Attempt { session, at_ms, .. }) => (
                    format!("node {} began one at {:.0} and has not finished", session.node, super::time(*at_ms)),
                    "read that node's log, and check the destination's speed against backups.interval",
                ),
                None => ("none has begun since".to_owned(), "check that the cluster has a quorum"),
            },
            (Some(failure), None) => {
                (failure.clone(), "allow the nodes to list and delete backups, or set backups.keep = 0")
            }
            (None, _) => return None,
        };
        Some(Problem { summary: format!("{standing}: {cause}"), next_step: next_step.to_owned() })
    }
}

/// `None` if `since_ms` is implausibly far in the future.
fn age(since_ms: u64, now_ms: u64) -> Option<Duration> {
    (since_ms <= now_ms + MAX_CLOCK_SKEW_MS).then(|| Duration::from_millis(now_ms.saturating_sub(since_ms)))
}

fn one_line(text: &str) -> String {
    text.chars().take(MAX_FAILURE).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::backups::tests::in_directory;

    const MINUTE: u64 = 60_000;
    const DAY: u64 = 1440 * MINUTE;
    const OWNER: SessionId = SessionId { node: NodeId(1), incarnation: 4 };

    /// The first second from `now_ms` on at which `node` begins a backup, within two days.
    fn due(state: &State, node: u64, open_sessions: &[SessionId], now_ms: u64) -> Option<u64> {
        let candidate = Candidate { node: NodeId(node), config: &in_directory("/a"), is_new: false, open_sessions };
        (now_ms..now_ms + 2 * DAY).step_by(1000).find(|now_ms| state.is_due(&candidate, *now_ms))
    }

    fn taken_at(began_ms: u64) -> State {
        State::default().succeeded(Taken { began_ms, bytes: 1, fingerprint: in_directory("/a").fingerprint() }, None)
    }

    #[test]
    fn one_backup_is_due_per_interval_whatever_a_wrong_clock_has_stored() {
        assert_eq!(due(&State::default(), 1, &[], 0), Some(0));
        assert_eq!(due(&taken_at(MINUTE), 2, &[], 0), Some(MINUTE + DAY));
        assert_eq!(due(&taken_at(400 * DAY), 2, &[], 0), Some(0));
    }

    #[test]
    fn another_node_takes_over_only_when_the_owners_session_ends() {
        let running = State::default().begun(OWNER, 0);
        assert_eq!(due(&running, 2, &[OWNER], 0), None);
        assert_eq!(due(&running, 2, &[SessionId { incarnation: 5, ..OWNER }], 0), Some(0));
        // The owner never learned that its claim had committed.
        assert_eq!(due(&running, 1, &[OWNER], 0), Some(0));
        let again = running.begun(OWNER, 0);
        assert_eq!((due(&again, 2, &[], 0), again.problem(&in_directory("/a"), 0)), (Some(MINUTE), None));
        assert!(again.begun(OWNER, 0).problem(&in_directory("/a"), 0).unwrap().summary.contains("interrupted"));
    }

    #[test]
    fn failures_back_off_and_other_nodes_go_first() {
        let (mut state, mut minutes) = (taken_at(0), Vec::new());
        for _ in 0..40 {
            state = state.begun(OWNER, 0).failed("no", 0);
            minutes.extend(due(&state, 2, &[OWNER], 0).map(|ms| ms / MINUTE));
        }
        assert_eq!((&minutes[..8], minutes[39]), (&[1, 2, 4, 8, 16, 32, 60, 60][..], 60));
        assert_eq!(due(&state, 1, &[OWNER], 0), Some(60 * MINUTE + 3000));
    }

    #[test]
    fn a_restart_retries_a_failure_and_tries_a_new_destination() {
        let is_due = |state: &State, directory| {
            let config = &in_directory(directory);
            state.is_due(&Candidate { node: NodeId(2), config, is_new: true, open_sessions: &[OWNER] }, 0)
        };
        assert!(!is_due(&taken_at(0), "/a") && is_due(&taken_at(0), "/b"));
        let running = taken_at(0).begun(OWNER, 0);
        assert!(!is_due(&running, "/b") && is_due(&running.failed("no", 0), "/a"));
    }

    #[test]
    fn a_problem_gives_the_age_and_the_cause() {
        let summary = |state: &State, now_ms| state.problem(&in_directory("/a"), now_ms).map(|problem| problem.summary);
        let first = State::default().begun(OWNER, 0);
        assert_eq!([summary(&first, 0), summary(&taken_at(0), 2 * DAY)], [None, None]);
        assert!(summary(&first, 3 * DAY).unwrap().ends_with("at 1970-01-01T00:00:00Z and has not finished"));
        let failed = first.failed("disk\nfull", 0);
        assert_eq!(summary(&failed, 0).unwrap(), "there is no backup yet: disk full");
        assert_eq!(summary(&failed.clone().begun(OWNER, 0), 0), summary(&failed, 0));
        let expected = "the last backup, of 1970-01-01T00:00:00Z, is too old: none has begun since";
        assert_eq!(summary(&taken_at(0), 2 * DAY + 1).unwrap(), expected);
        let taken = taken_at(0).last.unwrap();
        assert_eq!(summary(&failed.clone().succeeded(taken.clone(), None), 0), None);
        assert!(summary(&failed.succeeded(taken, Some("no deletion")), 0).unwrap().ends_with("is recent: no deletion"));
    }

    #[test]
    fn the_stored_bytes_are_frozen() {
        let state = State { cluster_id: "c".to_owned(), ..State::default() };
        let state = state.succeeded(Taken { began_ms: 2, bytes: 3, fingerprint: [7; 32] }, None);
        let fields = format!(
            "01 010000000000000063 01 0200000000000000 0300000000000000 {} \
             01 01000000 0100000000000000 0400000000000000 01 0500000000000000 01 010000000000000065",
            "07".repeat(32)
        );
        assert_eq!(
            hex::encode(protocol::codec::encode(&state.begun(OWNER, 0).failed("e", 5))),
            fields.replace(' ', "")
        );
    }
}
