//! Whether a feed has events that would be lost with its position.

use protocol::{FullyQualifiedName, document::Document, feed::FeedState};
use whisp_base::task::boxed;

use crate::{
    Feeds,
    context::{Context, Unavailable},
    monitor::{Health, State},
    source::Delivery,
    status,
    subscription::Subscription,
};

/// How far a feed has read its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// As far as it knows, or it has never read anything.
    CaughtUp,
    Behind,
    /// It has a position, but no connection to its source, so events may have arrived since.
    Interrupted,
}

impl Reading {
    /// `None` unless `trigger` has a feed that follows a source by position. Alarms and webhooks have no backlog.
    ///
    /// # Errors
    /// [`Unavailable`].
    #[boxed]
    pub async fn of(feeds: &Feeds, trigger: &FullyQualifiedName) -> Result<Option<Self>, Unavailable> {
        let (context, key) = (&feeds.context, trigger.to_string());
        let meta_key = Subscription::meta_key(&key);
        let read = move |context: &Context| {
            let stored = context.groups.store().meta().get(&meta_key)?;
            // An unreadable feed does not run, and must stay deletable.
            Ok(stored.and_then(|stored| protocol::codec::decode::<Subscription>(&stored.value).ok()))
        };
        let Some(feed) = context.read(read).await? else { return Ok(None) };
        if feed.has_ended() || !matches!(feed.spec.source().map(|source| source.delivery()), Some(Delivery::Stream)) {
            return Ok(None);
        }
        let (mut states, _) = context.states(feed.spec.namespace(), vec![feed.spec.id]).await?;
        let health = match context.placement().owner(&key) {
            Some(node) if feed.disabled.is_none() => status::ask(context, node, vec![key]).await.pop(),
            _ => None,
        };
        let health = health.and_then(|(_, health)| health);
        Ok(Some(Self::new(&states.pop().flatten().unwrap_or_default(), health.as_ref())))
    }

    fn new(stored: &FeedState, health: Option<&Health>) -> Self {
        match health {
            _ if stored.remaining > 0 => Self::Behind,
            Some(Health { state: State::Paused, .. } | Health { lag: Some(1..), .. }) => Self::Behind,
            Some(Health { state: State::Active, .. }) => Self::CaughtUp,
            _ if stored.sequence == 0 => Self::CaughtUp,
            _ => Self::Interrupted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_feed_that_keeps_up_or_has_never_read_is_caught_up() {
        use Reading::{Behind, CaughtUp, Interrupted};
        for (sequence, remaining, health, expected) in [
            (3, 0, Some((State::Active, Some(0))), CaughtUp),
            (3, 0, Some((State::Active, None)), CaughtUp),
            (3, 0, Some((State::Active, Some(2))), Behind),
            (3, 1, Some((State::Active, Some(0))), Behind),
            (0, 0, Some((State::Paused, None)), Behind),
            (3, 0, Some((State::Retrying, Some(0))), Interrupted),
            (3, 0, None, Interrupted),
            (0, 0, Some((State::Retrying, None)), CaughtUp),
        ] {
            let health = health.map(|(state, lag)| Health { state, lag, pause_reason: None, last_error: None });
            let stored = FeedState { sequence, remaining, ..FeedState::default() };
            assert_eq!(Reading::new(&stored, health.as_ref()), expected, "{stored:?} {health:?}");
        }
    }
}
