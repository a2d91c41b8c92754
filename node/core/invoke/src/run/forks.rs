//! What a function's starts and failures tell its launcher and its developer about forks.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use protocol::{
    ActivationStatus,
    activation::Response,
    messages::{MEMORY_EXHAUSTED, phrases::NOT_FORKED},
};
use serde::Deserialize;
use whisp_containers::{
    Lease,
    runtime::proxy_client::{Answer, AnswerBody, CallOutcome, Observed},
};
use whisp_entities::resolved::ResolvedAction;

/// The variable of `/init` that asks the launcher to prepare for forks. Its value is the memory limit in MB.
pub(super) const VARIABLE: &str = "__WHISP_FORK";

const ADVICE: &str = "With `--fork`, or `fork: true` in its manifest, that runs once per node.";
/// Forks are suggested after this many starts of at least `SLOW_START` within the `WINDOW`.
const FREQUENT_STARTS: usize = 3;
const SLOW_START: Duration = Duration::from_millis(300);
const WINDOW: Duration = Duration::from_secs(600);

/// A template is replaced once this many of its forks have failed without a successful call between them.
const MAX_FAILED_FORKS: u32 = 3;
const COPIED_PAGES: &str = "A fork copies the shared memory that it changes, and Python changes each object that it reads. \
    Those copies count against the limit again, so raise `--memory`, or use `--no-fork`.";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Initialized {
    can_fork: bool,
}

/// Whether the launcher has agreed to fork in its answer to `/init`. Otherwise it has logged its reason.
pub(super) fn can_fork(init: &CallOutcome) -> bool {
    let Observed::Answer(Answer { body: AnswerBody::Whole(body), .. }) = &init.observed else { return false };
    serde_json::from_slice::<Initialized>(body).is_ok_and(|answer| answer.can_fork)
}

pub(super) fn not_forked(reason: impl std::fmt::Display) -> String {
    format!("whisp: {NOT_FORKED} {reason}.")
}

/// The line for the log of a container that has run its top level for `elapsed`, and has not tried to fork.
pub(super) fn advice(lease: &Lease, action: &ResolvedAction, elapsed: Duration) -> Option<String> {
    match lease.container.fork_obstacle() {
        Some(reason) => action.forks.then(|| not_forked(reason)),
        // `fork: false` says that the developer has decided.
        None if elapsed < SLOW_START || action.action.annotations.get(protocol::annotations::FORK).is_some() => None,
        None => is_frequent(&mut action.slow_starts.lock(), Instant::now())
            .then(|| format!("The function's top level took {} ms, and runs often. {ADVICE}", elapsed.as_millis())),
    }
}

/// Replaces the template if the failed container of `lease` is a fork that may have left files or a held lock. Returns
/// the line for the log.
///
/// The fork's destruction checks the files too, but the caller's next call could arrive before that.
pub(super) fn replace_damaged_template(lease: &Lease) -> Option<String> {
    if !lease.may_leave_shared_state() {
        return None;
    }
    lease.replace_template();
    Some("The top level runs again, because the failed fork may have left files or a held lock.".to_owned())
}

/// Replaces the template if its forks keep failing, because they may have inherited the cause. Adds the lines for the log
/// of the call to `notes`.
pub(super) fn end_call(lease: &Lease, response: &Response, is_reusable: bool, notes: &mut Vec<String>) {
    let Some(failed_forks) = lease.failed_forks() else { return };
    if response.status == ActivationStatus::Success {
        failed_forks.store(0, Relaxed);
    }
    if is_reusable || response.status != ActivationStatus::DeveloperError {
        return;
    }
    if response.result.as_ref().is_some_and(|result| result.as_str().contains(MEMORY_EXHAUSTED)) {
        notes.push(COPIED_PAGES.to_owned());
    }
    if failed_forks.fetch_add(1, Relaxed) + 1 == MAX_FAILED_FORKS {
        lease.replace_template();
        notes.push(format!("The top level runs again, because {MAX_FAILED_FORKS} forks in a row have failed."));
    }
}

/// Adds a start. Each series of frequent starts is reported once.
fn is_frequent(starts: &mut Vec<Instant>, now: Instant) -> bool {
    if starts.len() >= FREQUENT_STARTS && starts.last().is_some_and(|reported| now < *reported + WINDOW) {
        return false;
    }
    starts.retain(|start| now < *start + WINDOW);
    starts.push(now);
    starts.len() == FREQUENT_STARTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_starts_in_ten_minutes_are_reported_once() {
        let (began, mut starts) = (Instant::now(), Vec::new());
        let minutes = [0, 11, 22, 23, 24, 25, 26, 27, 35, 36, 37];
        let is_reported = |minute: &u64| is_frequent(&mut starts, began + Duration::from_secs(minute * 60));
        assert_eq!(Vec::from_iter(minutes.into_iter().filter(is_reported)), [24, 37]);
    }
}
