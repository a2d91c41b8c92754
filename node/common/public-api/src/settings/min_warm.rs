//! The annotation `min-warm`.

use protocol::{
    RawJson,
    app::processes::{self, AppProcesses},
    entity::{Action, Exec},
};

use super::{Annotated, Flaw, Subject};

/// The annotation's key. Its value is the number of initialized containers in the whole cluster.
pub const ANNOTATION: &str = protocol::annotations::MIN_WARM;
/// The largest value.
pub const MAX: usize = 100;

/// Why an action's annotation is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMinWarm {
    #[error("The annotation '{ANNOTATION}' must be an integer from 0 to {MAX}.")]
    OutOfRange,
    #[error("The annotation '{ANNOTATION}' does not apply to a sequence; set it on the components.")]
    Sequence,
    #[error("The annotation '{ANNOTATION}' must not exceed the action's limit of {0} instances.")]
    AboveInstances(u32),
}

/// The minimum that `action` asks for. An app that is always on asks for at least 1.
///
/// # Errors
/// [`InvalidMinWarm`]
pub fn of(action: &Action) -> Result<usize, InvalidMinWarm> {
    let processes = action.annotations.get(processes::ANNOTATION).and_then(|value| value.read::<AppProcesses>().ok());
    let least = usize::from(processes.is_some_and(|processes| processes.always_on));
    let Some(value) = action.annotations.get(ANNOTATION) else { return Ok(least) };
    let is_sequence = matches!(action.exec, Exec::Sequence { .. });
    Ok(parse(value, is_sequence, action.limits.instances)?.max(least))
}

pub(super) fn check(value: &RawJson, subject: &Subject<'_>) -> Result<(), Flaw> {
    let count = parse(value, subject.entity == Annotated::Sequence, subject.instances);
    count.map(drop).map_err(|error| Flaw::Refused(error.to_string()))
}

fn parse(value: &RawJson, is_sequence: bool, instances: Option<u32>) -> Result<usize, InvalidMinWarm> {
    let count = value.read::<usize>().ok().filter(|count| *count <= MAX).ok_or(InvalidMinWarm::OutOfRange)?;
    match instances {
        _ if count > 0 && is_sequence => Err(InvalidMinWarm::Sequence),
        Some(instances @ 1..) if count > instances as usize => Err(InvalidMinWarm::AboveInstances(instances)),
        _ => Ok(count),
    }
}
