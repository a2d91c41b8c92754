//! The time for which a run of a schedule was planned. It travels in the task's transaction ID, which retries and
//! redrives keep, and which nodes of every release store.

use protocol::ActivationId;

use crate::call_chain::plain_id;

const SEPARATOR: char = '@';

pub(crate) fn transaction_id(task: ActivationId, time: &str) -> String {
    format!("{task}{SEPARATOR}{time}")
}

/// The environment variable of the task with this transaction ID, if that is a run of a schedule.
pub(super) fn variable(transaction_id: &str) -> Option<(String, String)> {
    let (_, time) = plain_id(transaction_id).split_once(SEPARATOR)?;
    Some(("WHISP_SCHEDULED_TIME".to_owned(), time.to_owned()))
}
