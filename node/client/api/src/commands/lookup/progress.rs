//! The state of a job in words.

use whisp_public_api::bodies::lookup::{JobProgress, JobState, LookupKind};

use super::job::Job;
use crate::commands::activation::{record::Activation, time};

/// What follows the job's name in a sentence, such as "is running".
pub(crate) fn describe(job: &Job) -> String {
    let Some(progress) = &job.progress else {
        return if job.kind == LookupKind::Map { "is a map" } else { "is an item of a map" }.to_owned();
    };
    let JobProgress { state, due, start, attempt, current, waits_for, wait_reason } = progress;
    let at = |unix_ms: &Option<u64>| unix_ms.map(time::with_zone).unwrap_or_default();
    let number: String = attempt.map_or_else(|| "its next attempt".to_owned(), |number| format!("attempt {number}"));
    let step = current.as_ref().filter(|current| current.name != job.name);
    let of_step: String = step.map(|step| format!(" of its step {}", step.name)).unwrap_or_default();
    let place: String = match (attempt, step) {
        (Some(2..), _) => format!(" in {number}{of_step}"),
        (_, Some(step)) => format!(" at its step {}", step.name),
        _ => String::new(),
    };
    let text: String = match state {
        JobState::Delayed => format!("is delayed until {}", at(due)),
        JobState::Queued => match waits_for {
            Some(ahead) => format!("is queued{place}, behind {} with the key '{}'", ahead.activation_id, ahead.key),
            None if wait_reason.is_none() => format!("is queued{place}, and waits for a container"),
            None => format!("is queued{place}"),
        },
        JobState::Running if start.is_some() => format!("is running{place}, since {}", at(start)),
        JobState::Running => format!("is running{place}"),
        JobState::Backoff => format!("is waiting for {number}{of_step}, which starts at {}", at(due)),
        JobState::Ended => job.outcome().map_or_else(|| "has ended".to_owned(), |last| ending(job, last)),
        JobState::Unrecorded => "has ended in an attempt that has no record".to_owned(),
    };
    wait_reason.as_ref().map_or_else(|| format!("{text}."), |reason| format!("{text}. {reason}"))
}

fn ending(job: &Job, last: &Activation) -> String {
    let in_attempt: String =
        last.attempt().filter(|it| *it > 1).map(|it| format!(" in attempt {it}")).unwrap_or_default();
    match last.status_code {
        _ if job.kind == LookupKind::Fire => "has fired".to_owned(),
        _ if last.annotation(protocol::cancel::ANNOTATION).is_some() => "was cancelled".to_owned(),
        0 if last.http_status() >= Some(400) => format!("answered with {}", last.http_status().unwrap_or_default()),
        0 => format!("succeeded{in_attempt}"),
        _ => format!("failed{in_attempt} ({})", last.short_status()),
    }
}
