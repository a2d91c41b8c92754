//! Posts notices from the leader of their shard. A target's position moves only after a post has succeeded, so a failover
//! may repeat a message but loses none.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::{
    command::MetaOp,
    document::Document,
    incident::{IncidentKey, NoticePage},
};
use tokio::time::sleep;
use whisp_base::{
    background::{self, PassError, loops::NOTIFICATIONS},
    backoff::Backoff,
    clock,
};
use whisp_cluster::raft::{Groups, PROPOSE_TIMEOUT};

use super::{DeliveryFailure, Notifier, StoredTarget, Target, message::Message, read_targets};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Between two messages to one target. Slack accepts about one a second.
const MIN_GAP: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// A longer `Retry-After` is cut to this, so that one wrong header does not silence a target for good.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// Each post takes an egress worker.
const MAX_IN_FLIGHT: usize = 4;

pub(super) async fn run(notifier: Notifier) {
    let (mut in_flight, mut posts) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            Some(id) = posts.next() => {
                in_flight.remove(&id);
            }
            () = sleep(POLL_INTERVAL) => {}
        }
        let find = || {
            let groups = notifier.groups.clone();
            background::blocking(move || due_targets(&groups))
        };
        for target in NOTIFICATIONS.retry(find).await {
            if in_flight.len() < MAX_IN_FLIGHT && in_flight.insert(target.id.clone()) {
                posts.push(attempt(&notifier, target.id));
            }
        }
    }
}

/// Those that have been failing come last, and otherwise those that were served last. Blocking.
fn due_targets(groups: &Groups) -> Result<Vec<Target>, PassError> {
    let mut due = Vec::new();
    for target in read_targets(groups, "")? {
        let shard = groups.shard_of(&target.id.namespace);
        if !groups.leads(shard) || is_backing_off(&target) {
            continue;
        }
        let newest = groups.store().shard(shard).notices(&target.id.namespace, u64::MAX)?.newest;
        if target.is_orphan || newest != target.stored.position {
            due.push(target);
        }
    }
    due.sort_by_key(|Target { stored, .. }| (stored.failure.as_ref().map(|it| it.last_ms), stored.delivered_ms));
    Ok(due)
}

async fn attempt(notifier: &Notifier, id: IncidentKey) -> IncidentKey {
    if let Some(Err(error)) = NOTIFICATIONS.isolate(&id, deliver(notifier, &id)).await {
        tracing::warn!(notification = %id, %error, "failed to read the notices to deliver; retrying");
    }
    sleep(MIN_GAP).await;
    id
}

async fn deliver(notifier: &Notifier, id: &IncidentKey) -> Result<(), PassError> {
    // The replica that made it look due may not have had its last failure yet.
    let Some(target) = latest(notifier, id).await?.filter(|target| !is_backing_off(target)) else { return Ok(()) };
    let key = id.to_string();
    if target.is_orphan {
        tracing::warn!(notification = %id, "deleting a notification target: the namespace's last user was deleted");
        return store(notifier, &target, StoredTarget::delete(&key)).await;
    }
    let page = notifier.groups.notices(&id.namespace, target.stored.position).await?;
    let updated = post(notifier, &target, page).await;
    // Giving up here would post the message again.
    NOTIFICATIONS.retry(|| store(notifier, &target, updated.put(&key))).await;
    Ok(())
}

/// Returns what the target is afterwards.
async fn post(notifier: &Notifier, target: &Target, page: NoticePage) -> StoredTarget {
    let stored = target.stored.clone();
    let Some((message, position)) = Message::of_first(&page, &notifier.public_url) else {
        // A restored log can end before the position.
        return StoredTarget { position: page.newest, ..stored };
    };
    match notifier.post(target, &message).await {
        Ok(()) => StoredTarget { position, delivered_ms: Some(clock::unix_ms()), failure: None, ..stored },
        Err(error) => {
            let cause = error.to_string();
            let attempts = stored.failure.as_ref().map_or(1, |failure| failure.attempts.saturating_add(1));
            tracing::warn!(notification = %target.id, attempts, ?cause, "failed to post a notification; retrying");
            let failure = DeliveryFailure { attempts, last_ms: clock::unix_ms(), cause };
            StoredTarget { failure: Some(failure.waiting_at_least(error.retry_after().unwrap_or_default())), ..stored }
        }
    }
}

async fn latest(notifier: &Notifier, id: &IncidentKey) -> Result<Option<Target>, PassError> {
    notifier.groups.up_to_date(PROPOSE_TIMEOUT).await?;
    Ok(notifier.read(id.to_string()).await?.into_iter().find(|target| target.id == *id))
}

/// Does nothing if the target or its namespace's users have changed, because a new revision would revive an orphan.
async fn store(notifier: &Notifier, target: &Target, op: MetaOp) -> Result<(), PassError> {
    notifier.groups.write_if(target.unchanged.clone(), vec![op]).await?;
    Ok(())
}

fn is_backing_off(target: &Target) -> bool {
    target.stored.failure.as_ref().is_some_and(|failure| !failure.may_retry(clock::unix_ms()))
}

impl DeliveryFailure {
    fn waiting_at_least(self, delay: Duration) -> Self {
        let beyond_backoff = delay.min(MAX_RETRY_AFTER).saturating_sub(BACKOFF.delay_after(self.attempts));
        Self { last_ms: self.last_ms + beyond_backoff.as_millis() as u64, ..self }
    }

    fn may_retry(&self, now_ms: u64) -> bool {
        let due_ms = self.last_ms + BACKOFF.delay_after(self.attempts).as_millis() as u64;
        // A time from a clock that was far ahead must not postpone a notice.
        now_ms >= due_ms || due_ms - now_ms > MAX_RETRY_AFTER.as_millis() as u64 + clock::MAX_OFFSET_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_waits_for_the_backoff_and_for_up_to_an_hour_of_retry_after() {
        const FAILED_MS: u64 = 86_400_000;
        for (attempts, asked, waited) in [(1, 0, 2), (1, 30, 30), (20, 30, 300), (1, u64::MAX, 3600)] {
            let failure = DeliveryFailure { attempts, last_ms: FAILED_MS, cause: String::new() };
            let failure = failure.waiting_at_least(Duration::from_secs(asked));
            assert_eq!((0..7200).find(|second| failure.may_retry(FAILED_MS + second * 1000)), Some(waited));
            assert!(failure.may_retry(0), "the clock was set back by a day");
        }
    }
}
