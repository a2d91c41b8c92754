//! What a project cannot hold. An export fails unless its user accepts each kind of omission.

use clap::ValueEnum;

use crate::{Error, problem::one_line};

/// Further omissions are only counted.
const MAX_SHOWN: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Omission {
    /// Entities that cannot be read, or that refer to something missing
    Entities,
    /// Inputs, variables and annotations that are encrypted, or that a manifest cannot hold
    Values,
    /// The candidates of canaries
    Canaries,
    /// Feeds that cannot be read, or have stopped
    Feeds,
    /// How far feeds have read or counted, and their certificates
    Positions,
    /// APIs that cannot be read
    Apis,
    /// The keys and the sharing of APIs
    ApiKeys,
    /// Host names that lead to no app
    Hosts,
    /// The pauses of schedules
    Pauses,
    /// How many workers run
    Workers,
    /// Secrets that no entity names
    Secrets,
    /// Notification targets
    Notifications,
    /// The key-value store
    State,
    /// Delayed calls and dead letters
    Work,
    /// All of these
    All,
}

/// Refuses an export that has `found` an omission of a kind that is not `accepted`.
pub(super) fn check(found: &[(Omission, String)], accepted: &[Omission]) -> Result<(), Error> {
    let refused: Vec<_> = found.iter().filter(|(kind, _)| !accepted.contains(kind)).collect();
    if refused.is_empty() || accepted.contains(&Omission::All) {
        return Ok(());
    }
    let mut message = "the project would be incomplete, so nothing was exported:".to_owned();
    message.extend(refused.iter().take(MAX_SHOWN).map(|(_, text)| format!("\n{}", one_line(text))));
    if refused.len() > MAX_SHOWN {
        message.push_str(&format!("\nand {} more", refused.len() - MAX_SHOWN));
    }
    let mut kinds: Vec<Omission> = found.iter().map(|(kind, _)| *kind).collect();
    kinds.sort();
    kinds.dedup();
    let names: Vec<String> =
        kinds.iter().filter_map(Omission::to_possible_value).map(|it| it.get_name().to_owned()).collect();
    Err(Error::Failed(format!("{message}\nTo export the rest, add `--omit {}`.", names.join(","))))
}
