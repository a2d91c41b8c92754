//! The schedules of apps: alarms that have an app in place of a trigger, and whose ticks become its tasks.
//!
//! A schedule is a feed that its app's [`ScheduleIndex`] names. `apply` deletes the index with the app, however that is
//! deleted. From then on the feeds have no owner, even if the app is created again, and the supervisor removes them.

mod settings;
pub(crate) mod versions;

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use protocol::{
    ErrorCode, FullyQualifiedName, Revision,
    app::{App, Form},
    codec,
    command::{Condition, MetaKey, MetaTxn},
    document::{Document, Table},
    entity::Entity,
    feed::{FeedId, Progress},
    messages,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use whisp_base::{clock, task::boxed};
use whisp_cluster::{audit::acting, entities::EntityError, raft::PROPOSE_TIMEOUT};
use whisp_cron::MAX_SCHEDULES_PER_APP;
pub use whisp_cron::{AppSchedule, DeclaredSchedules};
use whisp_public_api::bodies::schedules::AppScheduleStatus;

pub(crate) use self::settings::{ScheduleSource, schedule_of};
pub use self::versions::VersionedSchedules;
use crate::{
    Feeds,
    context::{Context, Unavailable},
    owner::Owner,
    source::Source,
    status::{next_fire, statuses},
    subscription::{Loaded, Release, Spec, Stage, Subscription, deletion},
};

/// Separates the app from the feed's id in the key of a subscription. No entity's name contains it.
const SEPARATOR: char = '#';
/// Maximum attempts of a write. Each concurrent change of the app or of its schedules can fail one.
const ATTEMPTS: usize = 128;

/// The feeds of an app's schedules, by schedule name. Its key is the app's name.
#[derive(Default, Serialize, Deserialize)]
struct ScheduleIndex(BTreeMap<String, FeedId>);

impl Document for ScheduleIndex {
    const TABLE: Table = Table::APP_SCHEDULES;
}

/// An app's schedules, as one read found them.
struct Stored {
    app: FullyQualifiedName,
    app_revision: Revision,
    /// `None` for a plain action.
    form: Option<Form>,
    index_revision: Option<Revision>,
    feeds: BTreeMap<String, Loaded>,
}

impl Feeds {
    /// The schedules of `app`, by name.
    ///
    /// # Errors
    /// No such app (404).
    #[boxed]
    pub async fn app_schedules(&self, app: &FullyQualifiedName) -> Result<Vec<AppScheduleStatus>, EntityError> {
        // If this fails, the ticks wait too, and their `problem` says so.
        let _ = versions::await_current(&self.context, app).await;
        let feeds = Stored::read(&self.context, app).await?.feeds;
        let subscriptions = feeds.values().map(|loaded| loaded.subscription.clone()).collect();
        let statuses = statuses(&self.context, &app.path.namespace, subscriptions).await?;
        let describe = |(loaded, status): (&Loaded, Value)| {
            let schedule = schedule_of(&loaded.feed)?;
            let next_run = next_fire(&self.context, &loaded.subscription, clock::unix_ms());
            Ok(AppScheduleStatus {
                schedule,
                next_run,
                problem: problem(&status),
                paused: loaded.subscription.is_paused(),
            })
        };
        feeds.values().zip(statuses).map(describe).collect()
    }

    /// Adds or replaces a schedule on behalf of `subject`. A tick that is already due is kept. Cancel safe.
    ///
    /// # Errors
    /// Invalid or too many (400); no such app (404).
    #[boxed]
    pub async fn put_app_schedule(
        &self,
        app: &FullyQualifiedName,
        schedule: AppSchedule,
        subject: &str,
    ) -> Result<AppScheduleStatus, EntityError> {
        let context = &self.context;
        context.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        if context.groups.store().space().is_short() {
            return Err(EntityError::NoSpace);
        }
        versions::await_current(context, app).await?;
        let new = new_subscription(context, app, FeedId(rand::random()), &schedule, subject)?;
        let mut intent = None;
        for _ in 0..ATTEMPTS {
            let stored = Stored::read(context, app).await?;
            stored.check_runs_commands()?;
            let (written, feed) = if let Some(loaded) = stored.feeds.get(&schedule.name) {
                let changed = changed_subscription(context, loaded, &schedule, subject).await?;
                (context.replace(loaded.revision, &changed).await?, changed)
            } else {
                stored.check_limits(context).await?;
                let intent = match intent {
                    Some(intent) => intent,
                    None => *intent.insert(begin_creation(context, &new.spec).await?),
                };
                let mut txn = stored.index_update([(schedule.name.clone(), new.spec.id)]);
                complete_creation(&mut txn, &new, intent);
                (context.write_if(txn.conditions, txn.ops).await?, new.clone())
            };
            if written.is_some() {
                let next_run = next_fire(context, &feed, feed.changed_ms);
                return Ok(AppScheduleStatus { schedule, next_run, problem: None, paused: feed.is_paused() });
            }
        }
        Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }

    /// Removes a schedule, and returns what it was. No tick follows, but its unfinished task continues.
    ///
    /// # Errors
    /// No such app or schedule (404).
    #[boxed]
    pub async fn delete_app_schedule(&self, app: &FullyQualifiedName, name: &str) -> Result<AppSchedule, EntityError> {
        let context = &self.context;
        context.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        versions::await_current(context, app).await?;
        for _ in 0..ATTEMPTS {
            let mut stored = Stored::read(context, app).await?;
            let Some(loaded) = stored.feeds.remove(name) else {
                return Err(EntityError::refused(ErrorCode::NotFound, format!("The app has no schedule '{name}'.")));
            };
            let mut txn = stored.index_update([]);
            txn.ops.extend(deletion(loaded.spec()));
            if let Some(deleted) = context.write_if(txn.conditions, txn.ops).await? {
                context.remove_state(loaded.spec(), deleted).await?;
                return Ok(schedule_of(&loaded.feed)?);
            }
        }
        Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }
}

/// The feed of the schedule `name` of `app`.
pub(crate) async fn find(
    context: &Arc<Context>,
    app: &FullyQualifiedName,
    name: &str,
) -> Result<Option<Loaded>, Unavailable> {
    versions::await_current(context, app).await?;
    let app = app.clone();
    let stored = context.read(move |context| Stored::read_blocking(context, app)).await?;
    Ok(stored.and_then(|mut stored| stored.feeds.remove(name)))
}

fn new_subscription(
    context: &Context,
    app: &FullyQualifiedName,
    id: FeedId,
    schedule: &AppSchedule,
    subject: &str,
) -> Result<Subscription, EntityError> {
    let now_ms = clock::unix_ms();
    let invalid = |cause| EntityError::bad_request(format!("The schedule is not valid: {cause}."));
    let config = settings::alarm_config(schedule, now_ms).map_err(invalid)?;
    let sealed_config = context.key.seal(&id.to_string(), &config.to_string());
    let spec = Spec { trigger: app.clone(), id, source: ScheduleSource.name().to_owned(), sealed_config };
    let subject = subject.to_owned();
    let ticks_after_ms = crate::schedule::start_at(now_ms);
    Ok(Subscription { spec, subject, changed_ms: now_ms, ticks_after_ms, events_before: 0, disabled: None })
}

/// Keeps the pause of `current`, and a tick that is due.
async fn changed_subscription(
    context: &Context,
    current: &Loaded,
    schedule: &AppSchedule,
    subject: &str,
) -> Result<Subscription, EntityError> {
    let spec = current.spec();
    let new = new_subscription(context, &spec.trigger, spec.id, schedule, subject)?;
    let state = context.state(spec).await?.0.unwrap_or_default();
    let ticks_after_ms = current.ticks_after_change(&state.position, new.ticks_after_ms);
    Ok(Subscription { ticks_after_ms, disabled: current.subscription.pause(), ..new })
}

/// Replaces the release at `intent` by `subscription`.
fn complete_creation(txn: &mut MetaTxn, subscription: &Subscription, intent: Revision) {
    let spec = &subscription.spec;
    txn.conditions.push(Release::unchanged(&spec.release_key(), Some(intent)));
    txn.ops.extend([subscription.put(&spec.key()), Release::delete(&spec.release_key())]);
}

/// Opens the feed's position, under a release that removes it unless the creation completes. Returns the release's
/// revision.
async fn begin_creation(context: &Arc<Context>, spec: &Spec) -> Result<Revision, EntityError> {
    let conflict = || EntityError::conflict(messages::CONCURRENT_MODIFICATION);
    let write = context.write_if(Vec::new(), vec![spec.put_release(Stage::creating())]);
    // Only the write that completes the creation belongs in the audit trail.
    let intent = acting(None, write).await?.ok_or_else(conflict)?;
    let progress = Progress { position: String::new(), remaining: 0, deferred: Vec::new() };
    let is_open = context.open_state(spec, (Release::meta_key(&spec.release_key()), intent), progress, None).await?;
    is_open.then_some(intent).ok_or_else(conflict)
}

/// Why a feed with this `status` does not tick, unless a user has paused it.
pub(crate) fn problem(status: &Value) -> Option<String> {
    let text = match status["state"].as_str()? {
        "paused" => &status["pauseReason"],
        "retrying" => &status["lastError"]["message"],
        _ if status["reason"]["kind"] == "USER" => return None,
        _ => &status["reason"]["message"],
    };
    text.as_str().map(str::to_owned)
}

impl Stored {
    async fn read(context: &Arc<Context>, app: &FullyQualifiedName) -> Result<Self, EntityError> {
        let app = app.clone();
        context.read(move |context| Self::read_blocking(context, app)).await?.ok_or_else(EntityError::missing)
    }

    fn read_blocking(context: &Context, app: FullyQualifiedName) -> Result<Option<Self>, Unavailable> {
        let Some(entity) = context.groups.store().meta().get(&MetaKey::Entity(app.clone()))? else { return Ok(None) };
        let Entity::Action(action) = codec::decode(&entity.value).map_err(Unavailable::unreadable)? else {
            return Ok(None);
        };
        let form = App::of(&action).ok().flatten().map(|app| app.form);
        let index = context.groups.document::<ScheduleIndex>(&app.to_string())?;
        let (index_revision, index) = index.map(|index| (index.revision, index.value)).unzip();
        let mut feeds = BTreeMap::new();
        for (name, id) in index.unwrap_or_default().0 {
            // Feeds end with the namespace's last user, whose deletion does not update the index.
            if let Some(loaded) = context.load(&subscription_key(&app, id))?
                && context.owner_of(&loaded)? != Owner::Deleted
            {
                feeds.insert(name, loaded);
            }
        }
        Ok(Some(Self { app, app_revision: entity.revision, form, index_revision, feeds }))
    }

    fn check_runs_commands(&self) -> Result<(), EntityError> {
        match self.form {
            None => {
                Err(EntityError::bad_request("Only apps run commands. Give a function `schedule` in its manifest."))
            }
            Some(Form::Static) => Err(EntityError::bad_request("A static site has no processes to schedule.")),
            Some(_) => Ok(()),
        }
    }

    async fn check_limits(&self, context: &Arc<Context>) -> Result<(), EntityError> {
        let too_many = |owner, limit| EntityError::bad_request(format!("{owner} may have {limit} schedules."));
        if self.feeds.len() >= MAX_SCHEDULES_PER_APP {
            return Err(too_many("An app", MAX_SCHEDULES_PER_APP));
        }
        if self.room_in_namespace(context).await? == 0 {
            return Err(too_many("A namespace", context.limits.max_per_namespace));
        }
        Ok(())
    }

    /// How many more schedules the app's namespace may have.
    async fn room_in_namespace(&self, context: &Arc<Context>) -> Result<usize, Unavailable> {
        let prefix = format!("{}/", self.app.path.namespace);
        let count = move |context: &Context| {
            let mut count = 0;
            context.groups.store().meta().visit_documents(Table::FEEDS, &prefix, &mut |key, _| {
                count += usize::from(app_of(&key).is_some());
                ControlFlow::Continue(())
            })?;
            Ok(count)
        };
        let count = context.read(count).await?;
        Ok(context.limits.max_per_namespace.saturating_sub(count))
    }

    /// Writes the index of `self.feeds` and `added`, unless the app or its index has changed.
    fn index_update(&self, added: impl IntoIterator<Item = (String, FeedId)>) -> MetaTxn {
        let key = self.app.to_string();
        let kept = self.feeds.iter().map(|(name, loaded)| (name.clone(), loaded.spec().id));
        let conditions = vec![
            Condition::At(MetaKey::Entity(self.app.clone()), self.app_revision),
            ScheduleIndex::unchanged(&key, self.index_revision),
        ];
        MetaTxn { conditions, ops: vec![ScheduleIndex(kept.chain(added).collect()).put(&key)] }
    }
}

impl Context {
    /// Whether `spec` is a schedule whose app has been deleted. Blocking.
    pub fn has_lost_app(&self, spec: &Spec) -> Result<bool, Unavailable> {
        if !spec.is_app_schedule() {
            return Ok(false);
        }
        let index = self.groups.document::<ScheduleIndex>(&spec.trigger.to_string())?;
        Ok(index.is_none_or(|index| index.value.0.values().all(|id| *id != spec.id)))
    }
}

pub(crate) fn subscription_key(app: &FullyQualifiedName, id: FeedId) -> String {
    format!("{app}{SEPARATOR}{id}")
}

/// The app, if the subscription `key` is a schedule's.
pub fn app_of(key: &str) -> Option<&str> {
    key.split_once(SEPARATOR).map(|(app, _)| app)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_frozen() {
        whisp_testkit::frozen::assert_sample::<ScheduleIndex>("schedule-index");
        whisp_testkit::frozen::assert_sample::<AppSchedule>("app-schedule");
    }
}
