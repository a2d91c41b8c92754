//! Prints the calls that a job has made.

use protocol::ActivationStatus;
use whisp_public_api::bodies::lookup::{MadeCall, MadeCalls};

use crate::{
    Error,
    commands::table,
    output::{self, advice, clean},
};

const MAX_ROWS: usize = 20;

/// Those that have failed come first, and then the unfinished ones. `caller` is the ID of the job's last attempt.
pub(super) fn print(calls: &MadeCalls, caller: &str) -> Result<(), Error> {
    let mut items: Vec<&MadeCall> = calls.items.iter().collect();
    items.sort_by_key(|call| match call.status.as_deref() {
        Some(status) if status == ActivationStatus::Success.as_str() || status == "cancelled" => 2,
        Some(_) => 0,
        None => 1,
    });
    let row = |call: &&MadeCall| {
        let texts: [&str; 3] =
            [&call.name, &call.activation_id, call.status.as_deref().unwrap_or(call.state.in_words())];
        Vec::from(texts.map(|text| clean(text).into_owned()))
    };
    output::line("")?;
    if !items.is_empty() {
        table::print_table(&["CALLED", "ID", "STATUS"], items.iter().take(MAX_ROWS).map(row))?;
    }
    let rest: String = match (items.len().saturating_sub(MAX_ROWS), calls.complete) {
        (0, true) => return Ok(()),
        (0, false) => "It may have made further calls".to_owned(),
        (count, true) => format!("It has made {count} more"),
        (count, false) => format!("It has made at least {count} more"),
    };
    let listing = format!("`whisp activation list --cause {}`", clean(caller));
    output::line(&advice(format!("{rest}; {listing} lists those that have ended.")))
}
