//! The states of a rollout, without I/O or a clock. A driver performs the stored state's [`Effect`], and stores the state
//! that the resulting [`Event`] leads to. Every effect may be repeated, so another driver can take over at any time.

use std::time::Duration;

use protocol::{ActivationId, app::processes::AppProcesses};
use serde::{Deserialize, Serialize};
use whisp_public_api::bodies::rollouts::RolloutPhase;

/// How long a release command may wait for a container, in addition to its own time limit.
pub const RELEASE_QUEUE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the end of a cancelled release command may take to be recorded, in addition to its grace period.
const STOP_MARGIN: Duration = Duration::from_secs(60);
/// How long a start is repeated while the platform cannot run it.
const START_RETRY_PERIOD: Duration = Duration::from_secs(30);
const MAX_CAUSE_BYTES: usize = 2 << 10;
const MAX_OUTPUT_BYTES: usize = 8 << 10;
const MAX_OUTPUT_LINES: usize = 100;

/// Stored, so variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutState {
    Releasing {
        task: ActivationId,
        deadline_ms: u64,
        stop_timeout: Duration,
    },
    /// A server starts and is probed.
    Starting {
        retry_until_ms: Option<u64>,
    },
    /// The release command must end before the next rollout can run its own.
    Cancelling {
        task: ActivationId,
        deadline_ms: u64,
        cause: String,
    },
    Succeeded {
        start_ms: Option<u64>,
        probe_status: Option<u16>,
    },
    Failed {
        cause: String,
        output: Vec<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    ReleaseSucceeded,
    /// The release command has ended in any other way, or its outcome is unknown.
    ReleaseFailed(String),
    DeadlinePassed,
    ProbePassed {
        start_ms: u64,
        status: Option<u16>,
    },
    StartFailed {
        cause: String,
        output: Vec<String>,
    },
    /// The platform could not try the version.
    StartUnavailable(String),
    Cancelled(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Submit the task unless it exists, and wait for its end.
    RunRelease {
        task: ActivationId,
        deadline_ms: u64,
    },
    StopRelease {
        task: ActivationId,
        deadline_ms: u64,
    },
    StartAndProbe,
    /// This and the next are part of the transaction that stores the state.
    Promote,
    Undo,
}

impl RolloutState {
    pub const STARTING: Self = Self::Starting { retry_until_ms: None };

    pub fn releasing(task: ActivationId, processes: &AppProcesses, now_ms: u64) -> Self {
        let deadline_ms = after(now_ms, RELEASE_QUEUE_TIMEOUT + processes.task_timeout());
        Self::Releasing { task, deadline_ms, stop_timeout: processes.stop_grace() + STOP_MARGIN }
    }

    /// Keeps the beginning of `cause` and the end of `output`.
    pub fn failed(cause: String, output: Vec<String>) -> Self {
        let (mut kept, mut bytes) = (Vec::new(), 0);
        for line in output.into_iter().rev().take(MAX_OUTPUT_LINES).map(truncated) {
            bytes += line.len();
            if bytes > MAX_OUTPUT_BYTES {
                break;
            }
            kept.insert(0, line);
        }
        Self::Failed { cause: truncated(cause), output: kept }
    }

    /// The state after `event`. `None` if it stays the same.
    pub fn next(&self, event: Event, now_ms: u64) -> Option<Self> {
        Some(match (self, event) {
            (Self::Releasing { .. }, Event::ReleaseSucceeded) => Self::STARTING,
            (Self::Releasing { .. }, Event::ReleaseFailed(cause)) => Self::failed(cause, Vec::new()),
            (Self::Releasing { .. }, Event::DeadlinePassed) => {
                return self.next(Event::Cancelled("The release command did not end in time.".to_owned()), now_ms);
            }
            (&Self::Releasing { task, stop_timeout, .. }, Event::Cancelled(cause)) => {
                Self::Cancelling { task, deadline_ms: after(now_ms, stop_timeout), cause }
            }

            (
                Self::Cancelling { cause, .. },
                Event::ReleaseSucceeded | Event::ReleaseFailed(_) | Event::DeadlinePassed,
            ) => Self::failed(cause.clone(), Vec::new()),

            (Self::Starting { .. }, Event::ProbePassed { start_ms, status }) => {
                Self::Succeeded { start_ms: Some(start_ms), probe_status: status }
            }
            (Self::Starting { .. }, Event::StartFailed { cause, output }) => Self::failed(cause, output),
            (Self::Starting { .. }, Event::Cancelled(cause)) => Self::failed(cause, Vec::new()),
            (Self::Starting { retry_until_ms: None }, Event::StartUnavailable(_)) => {
                Self::Starting { retry_until_ms: Some(after(now_ms, START_RETRY_PERIOD)) }
            }
            (&Self::Starting { retry_until_ms: Some(until_ms) }, Event::StartUnavailable(cause))
                if now_ms >= until_ms =>
            {
                Self::failed(cause, Vec::new())
            }
            _ => return None,
        })
    }

    pub fn effect(&self) -> Effect {
        match *self {
            Self::Releasing { task, deadline_ms, .. } => Effect::RunRelease { task, deadline_ms },
            Self::Starting { .. } => Effect::StartAndProbe,
            Self::Cancelling { task, deadline_ms, .. } => Effect::StopRelease { task, deadline_ms },
            Self::Succeeded { .. } => Effect::Promote,
            Self::Failed { .. } => Effect::Undo,
        }
    }

    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Succeeded { .. } | Self::Failed { .. })
    }

    pub fn has_failed(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }

    pub fn phase(&self) -> RolloutPhase {
        match self {
            Self::Releasing { .. } => RolloutPhase::Releasing,
            Self::Starting { .. } => RolloutPhase::Starting,
            Self::Cancelling { .. } => RolloutPhase::Cancelling,
            Self::Succeeded { .. } => RolloutPhase::Succeeded,
            Self::Failed { .. } => RolloutPhase::Failed,
        }
    }
}

fn after(now_ms: u64, duration: Duration) -> u64 {
    now_ms + duration.as_millis() as u64
}

fn truncated(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_CAUSE_BYTES));
    text
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

    use super::*;

    const PROBE_PASSED: Event = Event::ProbePassed { start_ms: 1, status: Some(200) };

    /// Any events in any order, as competing drivers and users can cause them, each after a delay.
    fn events() -> impl Strategy<Value = Vec<(Event, u64)>> {
        let all = vec![
            Event::ReleaseSucceeded,
            Event::ReleaseFailed(String::new()),
            Event::DeadlinePassed,
            PROBE_PASSED,
            Event::StartFailed { cause: String::new(), output: Vec::new() },
            Event::StartUnavailable(String::new()),
            Event::Cancelled(String::new()),
        ];
        vec((select(all), 0..40_000_u64), 0..12)
    }

    fn releasing() -> RolloutState {
        RolloutState::releasing(ActivationId::new(0), &AppProcesses::default(), 0)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 5000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_a_released_and_probed_version_is_promoted(events in events()) {
            let (mut state, mut now_ms) = (releasing(), 0);
            let (mut is_released, mut is_rejected) = (false, false);
            for (event, delay_ms) in events {
                now_ms += delay_ms;
                is_released |= event == Event::ReleaseSucceeded;
                is_rejected |= match event {
                    Event::Cancelled(_) => true,
                    Event::ReleaseFailed(_) | Event::DeadlinePassed => !is_released,
                    Event::StartFailed { .. } => is_released,
                    _ => false,
                };
                let Some(next) = state.next(event.clone(), now_ms) else { continue };
                prop_assert!(!state.has_ended(), "an outcome is final");
                match next.effect() {
                    Effect::RunRelease { .. } => prop_assert!(false, "the release runs again"),
                    Effect::StartAndProbe => prop_assert!(is_released && !is_rejected),
                    Effect::Promote => prop_assert!(is_released && !is_rejected && event == PROBE_PASSED),
                    Effect::Undo if state.phase() == RolloutPhase::Releasing => {
                        prop_assert!(matches!(event, Event::ReleaseFailed(_)), "the release may still run");
                    }
                    Effect::Undo | Effect::StopRelease { .. } => {}
                }
                state = next;
            }
        }

        #[test]
        fn every_state_ends_even_if_nothing_answers(events in events()) {
            let (mut state, mut now_ms) = (releasing(), 0);
            for (event, delay_ms) in events {
                now_ms += delay_ms;
                state = state.next(event, now_ms).unwrap_or(state);
            }
            for _ in 0..2 {
                now_ms = after(now_ms, START_RETRY_PERIOD);
                let event = match state.effect() {
                    Effect::StartAndProbe => Event::StartUnavailable(String::new()),
                    _ => Event::DeadlinePassed,
                };
                state = state.next(event, now_ms).unwrap_or(state);
            }
            prop_assert!(state.has_ended());
        }
    }

    #[test]
    fn a_brief_outage_does_not_fail_a_version() {
        let unavailable = || Event::StartUnavailable(String::new());
        let retrying = RolloutState::STARTING.next(unavailable(), 0).unwrap();
        assert_eq!(retrying.next(unavailable(), 29_999), None);
        assert_eq!(retrying.next(PROBE_PASSED, 90_000).unwrap().effect(), Effect::Promote);
    }

    #[test]
    fn a_failure_keeps_a_bounded_end_of_the_output() {
        let mut lines = vec!["€".repeat(5000); 50];
        lines.push("last".to_owned());
        let RolloutState::Failed { cause, output } = RolloutState::failed("€".repeat(5000), lines) else { panic!() };
        assert!(cause.len() <= MAX_CAUSE_BYTES && output.concat().len() <= MAX_OUTPUT_BYTES);
        assert_eq!(output.last().unwrap(), "last");
    }
}
