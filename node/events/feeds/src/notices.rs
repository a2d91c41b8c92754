//! Runs a feed of incidents. Its position is the number of the last notice that it has read.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use protocol::{
    EntityName, codec,
    command::MetaKey,
    entity::Entity,
    incident::{IncidentKind, Notice, NoticePage},
};

use crate::{
    context::{Context, Unavailable},
    cursor::{Cursor, Halt},
    monitor::Monitor,
    source::{Batch, Event, Feed, Position, Source, SourceError},
    sources::incidents::{IncidentSource, describe_missed, notice_json},
    stream::flush,
    subscription::Subscription,
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Context {
    /// The position after which a new feed fires.
    pub async fn first_position(&self, source: &dyn Source, feed: &Feed) -> Result<Position, SourceError> {
        if source.name() != IncidentSource.name() {
            return self.connectors.prepare(source, feed).await;
        }
        let page = self.groups.notices(&feed.trigger.path.namespace, u64::MAX).await;
        Ok(page.map_err(|error| SourceError(error.text().to_owned()))?.newest.to_string())
    }
}

pub(crate) async fn follow(
    context: &Arc<Context>,
    namespace: &EntityName,
    mut cursor: Cursor<'_>,
    monitor: &Monitor,
) -> Result<Infallible, Halt> {
    loop {
        let after = cursor.position().parse().unwrap_or(0);
        let NoticePage { notices, missed, newest } =
            context.groups.notices(namespace, after).await.map_err(Unavailable::from)?;
        monitor.active();
        monitor.connected(Some(newest.saturating_sub(after)));
        let Some(position) = notices.last().map(|notice| notice.number.to_string()) else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let namespace = namespace.clone();
        let handlers = context.read(move |context| handlers(context, &namespace)).await?;
        // Telling a handler of a handler's failure could go on forever.
        let is_fired = |notice: &&Notice| !handlers.have_caused(notice);
        let mut events = Vec::from_iter((missed > 0).then(|| Event::Gap(describe_missed(missed))));
        events.extend(notices.iter().filter(is_fired).map(|notice| Event::Fire(notice_json(notice).into())));
        cursor.offer(Batch { events, position })?;
        flush(&mut cursor, monitor).await?;
    }
}

/// The rules and actions that a namespace's feeds of incidents run, named as in incidents.
#[derive(Default)]
struct Handlers {
    rules: BTreeSet<String>,
    actions: BTreeSet<String>,
}

impl Handlers {
    fn have_caused(&self, Notice { key, incident, .. }: &Notice) -> bool {
        match key.kind {
            IncidentKind::Rule => !incident.is_outage() && self.rules.contains(&key.name),
            kind => kind.is_about_activations() && self.actions.contains(&key.name),
        }
    }
}

/// Blocking.
fn handlers(context: &Context, namespace: &EntityName) -> Result<Handlers, Unavailable> {
    let (prefix, mut handlers) = (format!("{namespace}/"), Handlers::default());
    let feeds = context.groups.documents::<Subscription>(&prefix)?.into_iter().map(|(_, feed)| feed.value.spec);
    for spec in feeds.filter(|spec| spec.source == IncidentSource.name()) {
        let stored = context.groups.store().meta().get(&MetaKey::Entity(spec.trigger))?;
        let Some(Ok(Entity::Trigger(trigger))) = stored.map(|stored| codec::decode(&stored.value)) else { continue };
        for link in trigger.links() {
            let action = link.action.to_string();
            handlers.rules.insert(link.rule.name.to_string());
            handlers.actions.insert(action.strip_prefix(&prefix).map_or_else(|| format!("/{action}"), str::to_owned));
        }
    }
    Ok(handlers)
}
