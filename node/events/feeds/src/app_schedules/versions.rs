//! Keeps the schedules that a manifest manages together with the app's version in service.
//!
//! A version carries [`DeclaredSchedules`]. Once another deployment's version serves, the `meta` leader switches all
//! schedules in one transaction. Ticks and edits wait for that. Schedules can change without a new version, so the
//! switch also saves those that it replaces, and a rollback prefers them to the declared ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use protocol::{
    FullyQualifiedName, Revision, codec,
    command::{MetaKey, MetaTxn},
    document::{Document, Table},
    entity::{Action, Entity},
    feed::FeedId,
    messages,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;
use whisp_base::task::boxed;
use whisp_cluster::entities::EntityError;
use whisp_cron::{AppSchedule, DeclaredSchedules, MAX_SCHEDULES_PER_APP};

use super::{Stored, begin_creation, changed_subscription, complete_creation, new_subscription, schedule_of};
use crate::{
    Feeds,
    context::{Context, Unavailable},
    subscription::{Subscription, deletion},
};

/// As many as an app can keep versions.
const MAX_SAVED: usize = 50;
const MAX_SAVED_BYTES: usize = 256 << 10;
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SWITCHING: &str = "The app's schedules are changing to those of its new version.";

/// `None` stands for the versions that declare no schedules.
type Deployment = Option<String>;

/// Its key is the app's name.
#[derive(Default, Serialize, Deserialize)]
struct ScheduleSets {
    /// The deployment whose schedules the app has.
    applied: Deployment,
    /// The last schedules of other deployments, as JSON. The newest come first.
    saved: Vec<(Deployment, String)>,
}

impl Document for ScheduleSets {
    const TABLE: Table = Table::APP_SCHEDULE_SETS;
}

impl ScheduleSets {
    fn saved_for(&self, deployment: &Deployment) -> Result<Option<Vec<AppSchedule>>, Unavailable> {
        let saved = self.saved.iter().find(|(other, _)| other == deployment);
        saved.map(|(_, text)| serde_json::from_str(text).map_err(Unavailable::unreadable)).transpose()
    }

    fn switch_to(&mut self, deployment: Deployment, replaced: &[AppSchedule]) {
        self.saved.retain(|(other, _)| *other != deployment);
        let previous = std::mem::replace(&mut self.applied, deployment);
        self.saved.insert(0, (previous, json!(replaced).to_string()));
        self.saved.truncate(MAX_SAVED);
        let mut bytes = 0;
        self.saved.retain(|(_, text)| {
            bytes += text.len();
            bytes <= MAX_SAVED_BYTES
        });
    }
}

/// What the controller of apps' schedules does with feeds.
pub struct VersionedSchedules(Arc<Context>);

impl VersionedSchedules {
    pub fn new(feeds: &Feeds) -> Self {
        Self(Arc::clone(&feeds.context))
    }

    /// The apps that have schedules or may declare some.
    #[boxed]
    pub async fn apps(&self) -> Result<Vec<FullyQualifiedName>, EntityError> {
        let read = |context: &Context| {
            let mut apps = BTreeSet::new();
            for table in [Table::APP_ROLLOUTS, Table::APP_SCHEDULES] {
                context.groups.store().meta().visit_documents(table, "", &mut |key, _| {
                    apps.extend(FullyQualifiedName::parse(&key).ok());
                    ControlFlow::Continue(())
                })?;
            }
            Ok(Vec::from_iter(apps))
        };
        Ok(self.0.read(read).await?)
    }

    /// Gives `app` the schedules of its version in service, and returns all that it then has. Cancel safe.
    #[boxed]
    pub async fn reconcile(&self, app: &FullyQualifiedName) -> Result<Vec<AppSchedule>, EntityError> {
        if let Some(switch) = Switch::pending(&self.0, app).await? {
            switch.commit(&self.0, app).await?;
        }
        let app = app.clone();
        let stored = self.0.read(move |context| Stored::read_blocking(context, app)).await?;
        Ok(stored.map(|stored| stored.schedules()).transpose()?.unwrap_or_default())
    }
}

/// Fails while `app` has the schedules of a version that no longer serves.
pub(crate) async fn check_current(context: &Arc<Context>, app: &FullyQualifiedName) -> Result<(), Unavailable> {
    match Switch::pending(context, app).await? {
        Some(_) => Err(Unavailable(SWITCHING.to_owned())),
        None => Ok(()),
    }
}

/// Like [`check_current`], and waits for the switch.
pub(super) async fn await_current(context: &Arc<Context>, app: &FullyQualifiedName) -> Result<(), Unavailable> {
    let deadline = Instant::now() + SWITCH_TIMEOUT;
    while Switch::pending(context, app).await?.is_some() {
        if Instant::now() >= deadline {
            return Err(Unavailable(SWITCHING.to_owned()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The change to the schedules of the version in service.
struct Switch {
    sets: ScheduleSets,
    sets_revision: Option<Revision>,
    deployment: Deployment,
    declared: Option<Vec<AppSchedule>>,
}

impl Switch {
    async fn pending(context: &Arc<Context>, app: &FullyQualifiedName) -> Result<Option<Self>, Unavailable> {
        let name = app.clone();
        let read = move |context: &Context| {
            let sets = context.groups.document::<ScheduleSets>(&name.to_string())?;
            Ok((sets.map(|sets| (sets.revision, sets.value)), newest_deployment(context, name)?))
        };
        let (sets, newest) = context.read(read).await?;
        let (sets_revision, sets) = sets.unzip();
        let sets = sets.unwrap_or_default();
        // The usual case, which needs no resolved version.
        if newest == sets.applied {
            return Ok(None);
        }
        let Some(serving) = context.host.serving_version(app).await? else { return Ok(None) };
        let (deployment, declared) = declaration(&serving).unzip();
        Ok((deployment != sets.applied).then_some(Self { sets, sets_revision, deployment, declared }))
    }

    async fn commit(self, context: &Arc<Context>, app: &FullyQualifiedName) -> Result<(), EntityError> {
        let Self { mut sets, sets_revision, deployment, declared } = self;
        let stored = Stored::read(context, app).await?;
        let mut replaced = stored.schedules()?;
        let wanted = sets.saved_for(&deployment)?.or(declared).unwrap_or_else(|| replaced.clone());
        replaced.retain(|old| old.settings.managed || wanted.iter().any(|new| new.name == old.name));
        sets.switch_to(deployment, &replaced);

        let mut txn = stored.replacement(context, &replaced, &wanted).await?;
        txn.conditions.push(ScheduleSets::unchanged(&app.to_string(), sets_revision));
        txn.ops.push(sets.put(&app.to_string()));
        let written = context.write_if(txn.conditions, txn.ops).await?;
        written.map(drop).ok_or_else(|| EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }
}

impl Stored {
    fn schedules(&self) -> Result<Vec<AppSchedule>, Unavailable> {
        self.feeds.values().map(|loaded| schedule_of(&loaded.feed)).collect()
    }

    /// The transaction that puts `wanted` in the place of `replaced`. It omits new schedules above a limit, so that they
    /// do not hold up the others.
    async fn replacement(
        mut self,
        context: &Arc<Context>,
        replaced: &[AppSchedule],
        wanted: &[AppSchedule],
    ) -> Result<MetaTxn, EntityError> {
        let mut txn = MetaTxn::default();
        let unchanged = self.feeds.values().map(|loaded| Subscription::unchanged(&loaded.key(), Some(loaded.revision)));
        txn.conditions.extend(unchanged);

        let dropped = replaced.iter().filter(|old| wanted.iter().all(|new| new.name != old.name));
        let dropped: Vec<_> = dropped.filter_map(|old| self.feeds.remove(&old.name)).collect();
        txn.ops.extend(dropped.iter().flat_map(|loaded| deletion(loaded.spec())));

        let room = self.room_in_namespace(context).await? + dropped.len();
        let room = room.min(MAX_SCHEDULES_PER_APP.saturating_sub(self.feeds.len()));
        // Without a creator, a feed fires as any user of its namespace.
        let subject = context.host.default_subject(&self.app.path.namespace).unwrap_or_default();
        let mut added = BTreeMap::new();
        for schedule in wanted.iter().filter(|new| !replaced.contains(new)) {
            if let Some(loaded) = self.feeds.get(&schedule.name) {
                let changed = changed_subscription(context, loaded, schedule, &loaded.subscription.subject).await?;
                txn.ops.push(changed.put(&loaded.key()));
            } else if added.len() < room {
                let new = new_subscription(context, &self.app, FeedId(rand::random()), schedule, &subject)?;
                let intent = begin_creation(context, &new.spec).await?;
                complete_creation(&mut txn, &new, intent);
                added.insert(schedule.name.clone(), new.spec.id);
            } else {
                tracing::warn!(app = %self.app, schedule = schedule.name, "too many schedules to add one");
            }
        }
        let index = self.index_update(added);
        txn.conditions.extend(index.conditions);
        txn.ops.extend(index.ops);
        Ok(txn)
    }
}

/// That of the version which was stored last, whether or not it serves. Blocking.
fn newest_deployment(context: &Context, app: FullyQualifiedName) -> Result<Deployment, Unavailable> {
    let Some(entity) = context.groups.store().meta().get(&MetaKey::Entity(app))? else { return Ok(None) };
    Ok(match codec::decode(&entity.value).map_err(Unavailable::unreadable)? {
        Entity::Action(action) => declaration(&action).map(|(deployment, _)| deployment),
        _ => None,
    })
}

/// An earlier release may have stored an invalid annotation, which declares nothing.
fn declaration(version: &Action) -> Option<(String, Vec<AppSchedule>)> {
    let DeclaredSchedules { deployment, schedules } = DeclaredSchedules::of(version).ok()??;
    Some((deployment, schedules))
}

#[cfg(test)]
mod tests {
    use whisp_cron::ScheduleSettings;

    use super::*;

    #[test]
    fn the_oldest_saved_schedules_make_room() {
        for (command_bytes, kept) in [(1, MAX_SAVED), (MAX_SAVED_BYTES / 3, 2)] {
            let settings = ScheduleSettings { command: "x".repeat(command_bytes), ..ScheduleSettings::default() };
            let schedules = vec![AppSchedule { name: "job".to_owned(), settings }];
            let mut sets = ScheduleSets::default();
            for deployment in 0..=60 {
                sets.switch_to(Some(deployment.to_string()), &schedules);
            }
            assert_eq!(sets.saved.len(), kept);
            assert_eq!(sets.saved_for(&Some("59".to_owned())), Ok(Some(schedules)));
        }
    }

    #[test]
    fn the_stored_form_is_frozen() {
        whisp_testkit::frozen::assert_sample::<ScheduleSets>("schedule-sets");
    }
}
