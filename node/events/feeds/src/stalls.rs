//! Decides whether a feed has stalled, for the namespace's incidents.

use protocol::{
    document::Document,
    incident::{Finding, IncidentKey, IncidentKind},
};
use whisp_base::task::boxed;

use crate::{
    Feeds,
    context::Unavailable,
    monitor::{Health, State},
    sources::incidents::SIGNATURE,
    status::ask,
    subscription::Subscription,
};

impl Feeds {
    /// The feeds on this node that deliver nothing at the moment.
    pub fn stalled_here(&self) -> Vec<IncidentKey> {
        let keys = self.context.monitors.matching(|health| finding(health).is_failure());
        keys.iter().filter_map(|key| IncidentKey::parse(IncidentKind::Feed, key)).collect()
    }

    /// `None` if the feed's node does not tell.
    #[boxed]
    pub async fn assess(&self, feed: &IncidentKey) -> Result<Option<Finding>, Unavailable> {
        let is_about_signatures = feed.process.as_deref() == Some(SIGNATURE);
        let key = if is_about_signatures { format!("{}/{}", feed.namespace, feed.name) } else { feed.to_string() };
        let context = &self.context;
        let document = Subscription::meta_key(&key);
        if context.read(move |context| context.revision(&document)).await?.is_none() {
            return Ok(Some(Finding::Dismissed));
        }
        // Only a delivery can show that the sender and the webhook agree again.
        if is_about_signatures {
            return Ok(None);
        }
        let Some(node) = context.placement().owner(&key) else { return Ok(None) };
        Ok(ask(context, node, vec![key]).await.pop().and_then(|(_, health)| health).as_ref().map(finding))
    }
}

fn finding(health: &Health) -> Finding {
    let cause = match health.state {
        State::Active => return Finding::Healthy,
        State::Disabled | State::Suspended => return Finding::Dismissed,
        State::Paused => health.pause_reason.as_deref(),
        State::Retrying => health.last_error.as_ref().map(|(_, error)| error.as_str()),
        State::Connecting => None,
    };
    Finding::Down { message: cause.unwrap_or("It is not connected.").to_owned(), count: 1 }
}
