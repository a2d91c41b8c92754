//! Lists, runs, pauses and resumes the schedules of a namespace: its alarms, and the schedules of its apps.
//!
//! An alarm has the name of its trigger, and an app's schedule the name `APP:SCHEDULE`.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use protocol::{
    ActivationId, EntityName, ErrorCode, FullyQualifiedName, codec,
    command::{MetaKey, MetaTxn},
    document::Document,
    entity::{Entity, RuleStatus},
    feed::{FeedChange, Guard},
    identity::UserDeletion,
    messages,
    spelling::shown,
};
use raft_store::MetaReader;
use serde_json::Value;
use whisp_base::{clock, task::boxed};
use whisp_cluster::{entities::EntityError, raft::PROPOSE_TIMEOUT};
use whisp_public_api::bodies::schedules::{ScheduleKind, ScheduleState, ScheduleSummary};

use crate::{
    Feeds,
    app_schedules::{self, problem, schedule_of},
    context::{Context, Unavailable},
    host::{NO_RULE, Refusal},
    owner::Owner,
    source::{Event, Schedule, Source},
    sources::alarms::{self, Alarms},
    status::{next_fire, statuses},
    subscription::{Disabled, Loaded, PAUSED, Spec, Subscription},
};

/// No entity's name contains it.
const SEPARATOR: char = ':';
/// Maximum attempts of a write. Each concurrent change of the schedule can fail one.
const ATTEMPTS: usize = 32;
/// How many feeds a list holds in memory. Each can have a payload of a megabyte.
const PAGE: usize = 100;
/// Outlasts an election.
const RUN_TIMEOUT: Duration = Duration::from_secs(10);
pub const NOT_SERVING: &str = "No version of the app is in service.";

pub struct Schedules {
    context: Arc<Context>,
    namespace: EntityName,
}

impl Schedules {
    pub fn new(feeds: &Feeds, namespace: EntityName) -> Self {
        Self { context: Arc::clone(&feeds.context), namespace }
    }

    /// By name.
    #[boxed]
    pub async fn list(&self) -> Result<Vec<ScheduleSummary>, EntityError> {
        let prefix = format!("{}/", self.namespace);
        let keys = self.context.read(move |context| keys_of_schedules(context, &prefix)).await?;
        let mut summaries = Vec::new();
        for page in keys.chunks(PAGE) {
            summaries.extend(self.page(page.to_vec()).await?);
        }
        summaries.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(summaries)
    }

    async fn page(&self, keys: Vec<String>) -> Result<Vec<ScheduleSummary>, Unavailable> {
        let found = self.context.read(move |context| read_page(context, keys)).await?;
        let (mut summaries, feeds): (Vec<ScheduleSummary>, Vec<Subscription>) = found.into_iter().unzip();
        let statuses = statuses(&self.context, &self.namespace, feeds).await?;
        for (summary, status) in summaries.iter_mut().zip(&statuses) {
            let Some(problem) = problem(status) else { continue };
            summary.problem = Some(problem);
            if summary.state == ScheduleState::Active {
                summary.state = ScheduleState::Waiting;
            }
        }
        Ok(summaries)
    }

    /// Does not ask whether the schedule is [waiting](ScheduleState::Waiting).
    #[boxed]
    pub async fn get(&self, name: &str) -> Result<ScheduleSummary, EntityError> {
        let loaded = self.find(name).await?;
        Ok(self.context.read(move |context| summarize(context, &loaded)).await?)
    }

    /// Fires an additional tick, even of a schedule that is paused or has ended. Returns the id of the app's task, or of
    /// the trigger's record.
    #[boxed]
    pub async fn run(&self, name: &str) -> Result<ActivationId, EntityError> {
        let context = &self.context;
        let loaded = self.find(name).await?;
        let (owner, loaded) = context.read(move |context| Ok((context.owner_of(&loaded)?, loaded))).await?;
        let Owner::Allowed(owner) = owner else { return Err(EntityError::conflict("The schedule is suspended.")) };

        let spec = loaded.spec();
        let events = [Event::Fire(alarms::payload_at(&loaded.feed.config, clock::unix_ms()))];
        let (admitted, idle_reason) = if spec.is_app_schedule() {
            let schedule = schedule_of(&loaded.feed)?;
            (context.host.admit_ticks(&owner, &spec.trigger, &schedule, &events, 0).await, NOT_SERVING)
        } else {
            (context.host.admit(loaded.terms(), &owner, &spec.trigger, &events, 0).await, NO_RULE)
        };
        let admitted = admitted.map_err(refused)?;
        if admitted.counts().without_rules > 0 {
            return Err(EntityError::conflict(idle_reason));
        }
        context.groups.audit(format!("run schedule {name}")).await?;
        // It neither moves the position nor counts toward `maxTriggers`.
        let change = FeedChange { feed: spec.id, guard: Guard::Delivery(None), events: 0, gaps: 0, last_gap: None };
        let unconfirmed = || EntityError::refused(ErrorCode::Unavailable, messages::NOT_CONFIRMED);
        let committed = tokio::time::timeout(RUN_TIMEOUT, admitted.commit(change)).await.map_err(|_| unconfirmed())?;
        committed.map_err(refused)?.first.ok_or_else(unconfirmed)
    }

    /// Stops the ticks. An unfinished run continues.
    #[boxed]
    pub async fn pause(&self, name: &str) -> Result<ScheduleSummary, EntityError> {
        self.update(name, paused).await
    }

    #[boxed]
    pub async fn resume(&self, name: &str) -> Result<ScheduleSummary, EntityError> {
        self.update(name, resumed).await
    }

    async fn update(&self, name: &str, change: fn(&Loaded) -> Subscription) -> Result<ScheduleSummary, EntityError> {
        for _ in 0..ATTEMPTS {
            let loaded = self.find(name).await?;
            if loaded.subscription.has_ended() {
                return Err(EntityError::conflict("The schedule has ended. `whisp trigger update` starts it again."));
            }
            let changed = change(&loaded);
            if changed == loaded.subscription || self.context.replace(loaded.revision, &changed).await?.is_some() {
                return self.get(name).await;
            }
        }
        Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }

    async fn find(&self, name: &str) -> Result<Loaded, EntityError> {
        let missing = || EntityError::refused(ErrorCode::NotFound, format!("There is no schedule '{}'.", shown(name)));
        let (entity, schedule) = name.split_once(SEPARATOR).map_or((name, None), |(app, name)| (app, Some(name)));
        let entity = FullyQualifiedName::parse(&format!("{}/{entity}", self.namespace)).map_err(|_| missing())?;
        self.context.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let found = match schedule {
            Some(schedule) => app_schedules::find(&self.context, &entity, schedule).await?,
            None => self.context.read(move |context| context.load(&entity.to_string())).await?,
        };
        found.filter(|loaded| is_schedule(loaded.spec())).ok_or_else(missing)
    }
}

fn paused(loaded: &Loaded) -> Subscription {
    let mut feed = loaded.subscription.clone();
    feed.disabled.get_or_insert_with(|| Disabled { since_ms: clock::unix_ms(), reason: PAUSED.to_owned() });
    feed
}

/// Drops the ticks of the pause, except that of a `once`.
fn resumed(loaded: &Loaded) -> Subscription {
    let mut feed = loaded.subscription.clone();
    if feed.disabled.take().is_some() && Alarms.repeats(&loaded.feed) {
        feed.ticks_after_ms = crate::schedule::start_at(clock::unix_ms());
    }
    feed
}

/// Makes `txn`, which gives `trigger` its only active rule, drop the ticks that its alarm has missed until now. The alarm
/// passes over them by itself, but after an outage it may not have run yet. Blocking.
///
/// # Errors
/// [`EntityError`] if the feed cannot be read.
pub fn drop_missed_ticks(
    meta: &MetaReader,
    trigger: &FullyQualifiedName,
    txn: &mut MetaTxn,
) -> Result<(), EntityError> {
    let feed = Subscription::read_in(meta, trigger, txn)?;
    let Some(mut feed) = feed.filter(|feed| is_schedule(&feed.spec) && feed.disabled.is_none()) else { return Ok(()) };
    let (key, last_user) = (feed.spec.key(), UserDeletion::last_user_key(feed.spec.namespace()));
    let revision = |key: MetaKey| meta.get(&key).map(|stored| stored.map(|stored| stored.revision));
    // A new revision would revive a feed that is about to be deleted with its user.
    if revision(UserDeletion::meta_key(&last_user))? < revision(Subscription::meta_key(&key))? {
        feed.ticks_after_ms = feed.ticks_after_ms.max(clock::unix_ms());
        txn.ops.push(feed.put(&key));
    }
    Ok(())
}

fn is_schedule(spec: &Spec) -> bool {
    spec.is_app_schedule() || spec.source == Alarms.name()
}

/// Blocking.
fn keys_of_schedules(context: &Context, prefix: &str) -> Result<Vec<String>, Unavailable> {
    let mut keys = Vec::new();
    context.groups.visit_documents::<Subscription>(prefix, |key, stored| {
        keys.extend(is_schedule(&stored.value.spec).then_some(key));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}

/// Blocking.
fn read_page(context: &Context, keys: Vec<String>) -> Result<Vec<(ScheduleSummary, Subscription)>, Unavailable> {
    let mut found = Vec::new();
    for key in keys {
        if let Some(loaded) = context.load(&key)?
            && context.owner_of(&loaded)? != Owner::Deleted
        {
            found.push((summarize(context, &loaded)?, loaded.subscription));
        }
    }
    Ok(found)
}

/// Blocking.
fn summarize(context: &Context, loaded: &Loaded) -> Result<ScheduleSummary, Unavailable> {
    let (spec, feed) = (loaded.spec(), &loaded.subscription);
    let entity = relative_name(&spec.trigger, spec.namespace());
    let mut timing = Value::from(Alarms.describe(&loaded.feed, &context.public_url));
    let (name, kind, targets, command) = if spec.is_app_schedule() {
        let schedule = schedule_of(&loaded.feed)?;
        let kind = ScheduleKind::App { app: entity.clone(), process: schedule.process() };
        timing["cron"] = schedule.settings.cron.into();
        (format!("{entity}{SEPARATOR}{}", schedule.name), kind, vec![entity], Some(schedule.settings.command))
    } else {
        (entity, ScheduleKind::Function, actions_of(context, &spec.trigger)?, None)
    };
    let state = match feed.disabled {
        None => ScheduleState::Active,
        Some(_) if feed.is_paused() => ScheduleState::Paused,
        Some(_) => ScheduleState::Ended,
    };
    let [cron, timezone] = ["cron", "timezone"].map(|member| timing[member].as_str().map(str::to_owned));
    let when = match (&cron, timing["minutes"].as_u64()) {
        (Some(cron), _) => format!("{cron} {}", timezone.as_deref().unwrap_or("UTC")),
        (None, Some(1)) => "every minute".to_owned(),
        (None, Some(minutes)) => format!("every {minutes} minutes"),
        (None, None) => "once".to_owned(),
    };
    let problem = targets.is_empty().then(|| NO_RULE.to_owned());
    let next_run = next_fire(context, feed, clock::unix_ms());
    Ok(ScheduleSummary { name, kind, targets, when, cron, timezone, command, state, problem, next_run })
}

/// The actions of the active rules of the trigger `name`. Blocking.
fn actions_of(context: &Context, name: &FullyQualifiedName) -> Result<Vec<String>, Unavailable> {
    let Some(stored) = context.groups.store().meta().get(&MetaKey::Entity(name.clone()))? else {
        return Ok(Vec::new());
    };
    let Entity::Trigger(trigger) = codec::decode(&stored.value).map_err(Unavailable::unreadable)? else {
        return Ok(Vec::new());
    };
    let active = trigger.links().iter().filter(|link| link.status == RuleStatus::Active);
    Ok(active.map(|link| relative_name(&link.action, &name.path.namespace)).collect())
}

/// `name` as a user of `namespace` writes it.
fn relative_name(name: &FullyQualifiedName, namespace: &EntityName) -> String {
    let full = name.to_string();
    full.strip_prefix(&format!("{namespace}/")).map_or_else(|| format!("/{full}"), str::to_owned)
}

fn refused(refusal: Refusal) -> EntityError {
    let code = match refusal {
        Refusal::Throttled { .. } | Refusal::BacklogFull { .. } => ErrorCode::TooManyRequests,
        Refusal::TooLarge => ErrorCode::TooLarge,
        Refusal::Overrides(_) => ErrorCode::BadRequest,
        Refusal::Gone => ErrorCode::NotFound,
        Refusal::Unhandled(_) => ErrorCode::Conflict,
        Refusal::Unavailable(_) | Refusal::Conflict | Refusal::Redelivered => ErrorCode::Unavailable,
    };
    EntityError::refused(code, refusal.to_string())
}
