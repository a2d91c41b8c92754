//! The `status` of feeds, put together from `meta`, the shard and the nodes that run them.

use std::{collections::HashMap, ops::ControlFlow, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use protocol::{EntityName, NodeId, document::Document, feed::FeedState};
use serde_json::{Value, json};
use whisp_base::{clock, task::boxed};
use whisp_public_api::bodies::monitoring::FeedSummary;

use crate::{
    Feeds,
    context::{Context, Unavailable},
    monitor::{GetHealth, Health, State},
    owner::Owner,
    source::Delivery,
    subscription::Subscription,
};

/// How long a status waits for the node that runs the feed.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);

impl Feeds {
    /// Up to `limit` feeds of `namespace` after the first `skip`, by trigger name, each with its source and status.
    ///
    /// # Errors
    /// [`Unavailable`].
    #[boxed]
    pub async fn list(&self, namespace: &EntityName, skip: usize, limit: usize) -> Result<Vec<Value>, Unavailable> {
        self.list_with_prefix(namespace, format!("{namespace}/"), skip, limit).await
    }

    /// The entry of [`Self::list`] for `trigger`, if it has a feed.
    ///
    /// # Errors
    /// [`Unavailable`].
    pub async fn find(&self, namespace: &EntityName, trigger: &str) -> Result<Option<Value>, Unavailable> {
        // A name comes before all that begin with it.
        let first = self.list_with_prefix(namespace, format!("{namespace}/{trigger}"), 0, 1).await?.pop();
        Ok(first.filter(|feed| feed["name"] == trigger))
    }

    async fn list_with_prefix(
        &self,
        namespace: &EntityName,
        prefix: String,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<Value>, Unavailable> {
        let read = move |context: &Context| {
            let (mut page, mut skipped) = (Vec::new(), 0);
            context.groups.visit_documents::<Subscription>(&prefix, |_, stored| {
                if stored.value.spec.is_app_schedule() {
                    return ControlFlow::Continue(());
                }
                if skipped < skip {
                    skipped += 1;
                } else if page.len() < limit {
                    page.push(stored.value);
                }
                if page.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            Ok(page)
        };
        let page = self.context.read(read).await?;
        let statuses = statuses(&self.context, namespace, page.clone()).await?;
        let entry = |(Subscription { spec, .. }, status): (Subscription, Value)| {
            let source = crate::sources::ALL.iter().find(|source| source.name() == spec.source);
            let action = source.map(|source| format!("/whisk.system/{}", source.actions()[0]));
            let (namespace, name) = (namespace.to_string(), spec.trigger.name.to_string());
            json!(FeedSummary { namespace, name, source: spec.source, action, status })
        };
        Ok(page.into_iter().zip(statuses).map(entry).collect())
    }
}

/// One status for each of `feeds`, which are of `namespace`. What a shard or node does not answer is left out.
pub(crate) async fn statuses(
    context: &Arc<Context>,
    namespace: &EntityName,
    feeds: Vec<Subscription>,
) -> Result<Vec<Value>, Unavailable> {
    if feeds.is_empty() {
        return Ok(Vec::new());
    }
    let with_owners = |context: &Context| {
        let with_owner = |feed: Subscription| {
            let owner = match context.revision(&Subscription::meta_key(&feed.spec.key()))? {
                Some(revision) => context.owner(&feed.subject, feed.spec.namespace(), revision)?,
                None => Owner::Deleted,
            };
            Ok((owner, feed))
        };
        feeds.into_iter().map(with_owner).collect::<Result<Vec<_>, Unavailable>>()
    };
    let feeds = context.read(with_owners).await?;
    let placement = context.placement();
    let mut keys: HashMap<NodeId, Vec<String>> = HashMap::new();
    for key in feeds.iter().map(|(_, feed)| feed.spec.key()) {
        if let Some(node) = placement.owner(&key) {
            keys.entry(node).or_default().push(key);
        }
    }
    let states = context.states(namespace, feeds.iter().map(|(_, feed)| feed.spec.id).collect());
    let (states, health) = join(states, join_all(keys.into_iter().map(|(node, keys)| ask(context, node, keys)))).await;
    let mut states = states.map(|(states, _)| states).unwrap_or_default().into_iter();
    let mut health: HashMap<String, Option<Health>> = health.into_iter().flatten().collect();
    // A webhook has no task that could report why it refuses deliveries.
    let mut obstacles: HashMap<String, String> = HashMap::new();
    for (_, feed) in &feeds {
        let is_pushed = feed.spec.source().is_some_and(|source| matches!(source.delivery(), Delivery::Push));
        if is_pushed && let Some(reason) = context.host.obstacle(&feed.spec.trigger).await {
            obstacles.insert(feed.spec.key(), reason);
        }
    }
    let status = |(owner, feed): &(Owner, Subscription)| {
        let key = feed.spec.key();
        let mut status = render(feed, suspension(owner), states.next().flatten(), health.remove(&key));
        if status["state"] == State::Active.name()
            && let Some(reason) = obstacles.remove(&key)
        {
            status["state"] = State::Paused.name().into();
            status["pauseReason"] = reason.into();
        }
        status["node"] = placement.owner(&key).and_then(|node| context.changes.node_name(node)).into();
        if let Owner::Allowed(identity) = owner {
            status["subject"] = identity.subject.as_str().into();
        }
        if status["active"] == true
            && let Some(tick) = next_fire(context, feed, clock::unix_ms())
        {
            status["nextFire"] = iso(tick).into();
        }
        status
    };
    Ok(feeds.iter().map(status).collect())
}

/// Why a feed with this `owner` is suspended, if it is.
fn suspension(owner: &Owner) -> Option<&'static str> {
    match owner {
        Owner::Allowed(_) => None,
        Owner::Blocked => Some("Every user of the namespace is blocked."),
        Owner::Deleted => Some("The feed is being deleted."),
    }
}

/// The first tick after `after_ms`, if `feed` is a schedule that has one.
pub(crate) fn next_fire(context: &Context, feed: &Subscription, after_ms: u64) -> Option<u64> {
    if feed.disabled.is_some() {
        return None;
    }
    let Delivery::Schedule(schedule) = feed.spec.source()?.delivery() else { return None };
    let (_, opened, _) = feed.spec.open(context).ok()?;
    schedule.next(&opened, after_ms).ok()
}

/// The health of the feeds `keys` on `node`. Empty if it does not answer.
pub(crate) async fn ask(context: &Context, node: NodeId, keys: Vec<String>) -> Vec<(String, Option<Health>)> {
    let call = GetHealth(keys);
    let health = if node == context.groups.node() {
        context.monitors.health(&call)
    } else {
        context.groups.peers().call(node, &call, HEALTH_TIMEOUT).await.unwrap_or_default()
    };
    call.0.into_iter().zip(health).collect()
}

/// `health` is `None` if the feed's node did not answer, and `Some(None)` if it has not started the feed yet.
fn render(
    feed: &Subscription,
    suspension: Option<&str>,
    stored: Option<FeedState>,
    health: Option<Option<Health>>,
) -> Value {
    let changed_ms =
        feed.disabled.as_ref().filter(|_| feed.has_ended()).map_or(feed.changed_ms, |disabled| disabled.since_ms);
    let mut status = json!({ "active": true, "dateChanged": changed_ms, "dateChangedISO": iso(changed_ms) });
    let reason = match &feed.disabled {
        Some(pause) if feed.is_paused() => Some((State::Disabled, "USER", pause.reason.as_str())),
        Some(disabled) => Some((State::Disabled, "AUTO", disabled.reason.as_str())),
        None => suspension.map(|message| (State::Suspended, "ADMIN", message)),
    };
    let state = match (reason, &health) {
        (Some((state, kind, message)), _) => {
            status["active"] = false.into();
            status["reason"] = json!({ "kind": kind, "message": message });
            state.name()
        }
        (None, None) => "unknown",
        (None, Some(Some(health))) if !matches!(health.state, State::Disabled | State::Suspended) => {
            health.state.name()
        }
        (None, Some(_)) => State::Connecting.name(),
    };
    status["state"] = state.into();
    let dated = |(ms, message): (u64, String)| json!({ "message": message, "date": iso(ms) });
    if let Some(Health { lag, pause_reason, last_error, .. }) = health.flatten() {
        let members = [("lag", lag.map(Value::from)), ("pauseReason", pause_reason.map(Value::from))];
        for (name, value) in members.into_iter().chain([("lastError", last_error.map(dated))]) {
            value.into_iter().for_each(|value| status[name] = value);
        }
    }
    if let Some(FeedState { events, failures, gaps, last_gap, .. }) = stored {
        for (name, count) in [("events", events), ("failures", failures), ("gaps", gaps)] {
            status[name] = count.into();
        }
        if let Some(gap) = last_gap {
            status["lastGap"] = dated(gap);
        }
    }
    status
}

/// As OpenWhisk's providers write it: `2019-01-01T10:00:00Z`.
fn iso(ms: u64) -> String {
    jiff::Timestamp::from_second((ms / 1000).cast_signed()).map(|time| time.to_string()).unwrap_or_default()
}
