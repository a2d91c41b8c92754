//! Finds what depends on a thing that is about to be deleted, replaced or taken over. It only reads.
//!
//! | File | Job |
//! | --- | --- |
//! | `inventory` | A namespace's entities, and the names by which they refer to each other |
//! | `work` | Reads the work that has not ended |
//! | `assessment` | Decides what the changes do to both, without I/O |
//! | `changes` | Reads what the changes of one request need, and adds feeds, versions and secrets |
//! | `departure` | The same check for a user |

mod assessment;
mod changes;
mod departure;
mod inventory;
#[cfg(test)]
mod tests;
mod work;

use std::time::Duration;

use protocol::FullyQualifiedName;
use whisp_entities::EntityError;
use whisp_feeds::{Feeds, Reading};
use whisp_public_api::bodies::dependents::{Dependent, Effect, Kind, Reason};

pub(crate) use self::{changes::ChangeCheck, departure::DepartureCheck, work::WorkReader};

/// A check that takes longer has no answer.
const TIME_LIMIT: Duration = Duration::from_secs(20);

async fn in_time<T>(check: impl Future<Output = Result<T, EntityError>>) -> Result<T, EntityError> {
    let too_slow = |_| Err(EntityError::Unavailable(format!("the check did not end within {TIME_LIMIT:?}")));
    tokio::time::timeout(TIME_LIMIT, check).await.unwrap_or_else(too_slow)
}

/// What the feed of `trigger` loses if it is deleted, or started anew.
async fn of_feed(
    feeds: &Feeds,
    trigger: &FullyQualifiedName,
    effect: Effect,
) -> Result<Option<Dependent>, EntityError> {
    let name = trigger.name.as_str();
    let loss = |text: &str, remedy: String| {
        Some(Dependent::loss(Kind::Trigger, name, Reason::FeedPosition, text).with_remedy(remedy))
    };
    let reading = Reading::of(feeds, trigger).await?;
    if reading.is_some()
        && let Some(slot) = feeds.undroppable_slot(trigger).await?
    {
        return Ok(loss(
            &format!(
                "its feed cannot connect, so unread events would not fire, and the replication slot {slot} would stay and \
                 retain the server's log"
            ),
            format!("start the server, or give `whisp trigger update {name}` the current password"),
        ));
    }
    Ok(match reading {
        Some(Reading::Behind) => loss(
            "its feed has unread events, which would not fire",
            format!("wait until `whisp trigger get {name}` shows an active feed without lag"),
        ),
        Some(Reading::Interrupted) => loss(
            "its feed is not connected, so it may have unread events, which would not fire",
            format!("`whisp trigger get {name}` shows why"),
        ),
        Some(Reading::CaughtUp) if effect == Effect::Recreate => Some(Dependent::note(
            Kind::Trigger,
            name,
            Reason::FeedPosition,
            "its feed starts anew, without its position",
        )),
        Some(Reading::CaughtUp) | None => None,
    })
}

/// Such as `1 map` or `2 maps`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
