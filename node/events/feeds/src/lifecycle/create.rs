//! CREATE. It first writes a release for the new feed and replaces that by the subscription last, so whatever the steps
//! in between create is cleaned up if they fail or the node dies.

use std::{ops::ControlFlow, time::Duration};

use protocol::{
    EntityName, Revision, codec,
    command::{Condition, MetaKey},
    document::Document,
    entity::Collection,
    feed::{FeedId, Progress},
};
use serde_json::Value;
use whisp_base::clock;

use super::{ATTEMPTS, Call, Failure, with_warnings};
use crate::{
    changes::PendingRelease,
    context::{Context, Unavailable},
    ordered_rules::conflict_with_rules,
    source::{Connector, Delivery, Dialect, Event, Feed},
    subscription::{Release, Spec, Stage, Subscription, deadline},
};

/// How long the release is retried after the source refused the feed. Usually there is nothing to release, and the
/// same wrong address or password makes every attempt fail.
const REFUSED_RETRY_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of deleted feeds of a namespace that wait for their servers.
const MAX_REMOTE_RELEASES: usize = 100;
const RESTARTED: &str =
    "The feed was created again and lost its position. Events that were waiting at the source may not fire.";

impl Call<'_> {
    /// Replaces the trigger's feed, if it has one. A stream's lost position is a gap of the new feed.
    pub(super) async fn create(&self) -> Result<Value, Failure> {
        let now_ms = clock::unix_ms();
        let (spec, feed) = self.configure(FeedId(rand::random()), self.parameters, None, now_ms).await?;
        let (trigger, previous) = self.documents().await?;
        trigger.ok_or_else(|| self.no_trigger())?;
        self.check_rules().await?;
        let previous = previous.map(|previous| previous.value.spec);
        let was_stream = previous
            .as_ref()
            .and_then(Spec::source)
            .is_some_and(|source| matches!(source.delivery(), Delivery::Stream));
        let gap = was_stream.then(|| RESTARTED.to_owned());
        let intent = spec.put_release(Stage::creating());
        let intent = self.context.write_if(Vec::new(), vec![intent]).await?.ok_or(Failure::Conflict)?;

        if let Err((failure, release)) = self.establish(&spec, &feed, intent, gap.clone(), now_ms).await {
            let key = spec.release_key();
            let op = release.map_or_else(|| Release::delete(&key), |stage| spec.put_release(stage));
            // If this write fails too, the release starts at its deadline.
            let _ = self.context.write_if(vec![Release::unchanged(&key, Some(intent))], vec![op]).await;
            return Err(failure);
        }
        let mut result = self.success();
        if self.source.dialect() == Dialect::Kafka {
            result.insert("uuid".to_owned(), feed.id.clone().into());
        }
        result.extend(self.source.created(&feed, &self.context.public_url));
        let unreleased = match &previous {
            Some(previous) => self.await_release(previous).await,
            None => None,
        };
        Ok(with_warnings(result, gap.into_iter().chain(unreleased)))
    }

    /// On failure, also returns the stage of the release that is needed, if any.
    async fn establish(
        &self,
        spec: &Spec,
        feed: &Feed,
        intent: Revision,
        gap: Option<String>,
        now_ms: u64,
    ) -> Result<(), (Failure, Option<Stage>)> {
        self.check_limits().await.map_err(|failure| (failure, None))?;
        let prepared = self.context.first_position(self.source, feed).await;
        let refused = Stage::Deleted { deadline_ms: deadline(REFUSED_RETRY_PERIOD) };
        let position = prepared.map_err(|error| (error.into(), Some(refused)))?;
        let subscription = Subscription {
            spec: spec.clone(),
            subject: self.subject.clone(),
            changed_ms: now_ms,
            ticks_after_ms: crate::schedule::start_at(now_ms),
            events_before: 0,
            disabled: None,
        };
        // A webhook has no cursor that would commit a deferred event.
        let progress = match gap.filter(|_| !matches!(self.source.delivery(), Delivery::Push)) {
            Some(gap) => Progress { position, remaining: 1, deferred: codec::encode(&[Event::Gap(gap)][..]) },
            None => Progress { position, remaining: 0, deferred: Vec::new() },
        };
        self.store(&subscription, feed, intent, progress).await.map_err(|failure| (failure, Some(Stage::deleted())))
    }

    async fn store(
        &self,
        subscription: &Subscription,
        feed: &Feed,
        intent: Revision,
        progress: Progress,
    ) -> Result<(), Failure> {
        let (key, intent_key) = (self.trigger.to_string(), subscription.spec.release_key());
        let (document, watch) = ((Release::meta_key(&intent_key), intent), self.source.watch(&feed.config));
        if !self.context.open_state(&subscription.spec, document, progress, watch).await? {
            return Err(Failure::Conflict);
        }
        for _ in 0..ATTEMPTS {
            let (trigger, replaced) = self.documents().await?;
            self.check_rules().await?;
            let conditions = vec![
                Condition::At(MetaKey::Entity(self.trigger.clone()), trigger.ok_or_else(|| self.no_trigger())?),
                Subscription::unchanged(&key, replaced.as_ref().map(|replaced| replaced.revision)),
                Release::unchanged(&intent_key, Some(intent)),
            ];
            let is_same_source = |old: &&Subscription| old.spec.source == subscription.spec.source;
            let disabled = replaced.as_ref().map(|old| &old.value).filter(is_same_source).and_then(Subscription::pause);
            let subscription = Subscription { disabled, ..subscription.clone() };
            let mut ops = vec![subscription.put(&key), Release::delete(&intent_key)];
            ops.extend(replaced.as_ref().map(|replaced| replaced.value.spec.put_release(Stage::deleted())));
            let Some(revision) = self.context.write_if(conditions, ops).await? else { continue };
            if let Some(replaced) = replaced {
                // The new feed exists, and the release of the old one repeats this if it fails.
                let _ = self.context.remove_state(&replaced.value.spec, revision).await;
            }
            return Ok(());
        }
        Err(Failure::Conflict)
    }

    async fn check_rules(&self) -> Result<(), Failure> {
        let (trigger, source) = (self.trigger.clone(), self.source.name());
        let read = move |context: &Context| conflict_with_rules(&context.groups.store().meta(), &trigger, source);
        self.context.read(read).await?.map_or(Ok(()), |conflict| Err(Failure::Refused(conflict)))
    }

    /// Counts the CREATEs in progress too, this one included, so that concurrent ones cannot exceed a limit together.
    async fn check_limits(&self) -> Result<(), Failure> {
        let (limits, namespace) = (*self.context.limits, self.trigger.path.namespace.clone());
        let (creating, deleted): (Vec<PendingRelease>, Vec<_>) = (self.context.changes.releases_of(&namespace))
            .into_iter()
            .partition(|release| matches!(release.stage, Stage::Creating { .. }));
        if self.source.connector().is_some_and(Connector::needs_release)
            && deleted.iter().filter(|release| release.is_remote).count() >= MAX_REMOTE_RELEASES
        {
            let text = format!("{MAX_REMOTE_RELEASES} deleted feeds of the namespace still wait for their servers");
            return Err(Failure::Refused(text));
        }
        let (key, is_stream) = (self.trigger.to_string(), matches!(self.source.delivery(), Delivery::Stream));
        let count = move |context: &Context| {
            // Each feed has a trigger, so their number is a cheap upper bound.
            let triggers = context.groups.store().meta().count(&namespace, Collection::Triggers, None)?;
            if !is_stream && triggers <= limits.max_per_namespace as u64 {
                return Ok(None);
            }
            count_others(context, &namespace, &key).map(Some)
        };
        let Some((feeds, streams)) = self.context.read(count).await? else { return Ok(()) };
        let too_many = |what, limit| Failure::Refused(format!("the namespace has reached its limit of {limit} {what}"));
        if feeds + creating.len() > limits.max_per_namespace {
            return Err(too_many("feeds", limits.max_per_namespace));
        }
        let streams = streams + creating.iter().filter(|release| release.is_stream).count();
        if is_stream && streams > limits.max_streams_per_namespace {
            return Err(too_many("feeds that connect to a server or watch state", limits.max_streams_per_namespace));
        }
        Ok(())
    }

    fn no_trigger(&self) -> Failure {
        Failure::Refused(format!(
            "Trigger authentication request failed. The trigger /{} does not exist.",
            self.trigger
        ))
    }
}

/// The number of feeds in `namespace` other than `key`, and how many of them are streams. Blocking.
fn count_others(context: &Context, namespace: &EntityName, key: &str) -> Result<(usize, usize), Unavailable> {
    let (mut feeds, mut streams) = (0, 0);
    context.groups.visit_documents::<Subscription>(&format!("{namespace}/"), |other, stored| {
        if other != key && !stored.value.spec.is_app_schedule() {
            let source = stored.value.spec.source();
            feeds += 1;
            streams += usize::from(source.is_some_and(|source| matches!(source.delivery(), Delivery::Stream)));
        }
        ControlFlow::Continue(())
    })?;
    Ok((feeds, streams))
}
