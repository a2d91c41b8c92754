//! Turns the ticks of an app's schedule into tasks. Like the activations of an alarm, they are committed together with
//! the feed's position. The shard records a task as skipped if the schedule's previous one is unfinished.

use std::{sync::Arc, time::Duration};

use protocol::{
    Activation, ActivationId, FullyQualifiedName, RawJson, SessionId,
    call::{Caller, TaskStart},
    command::Finish,
    entity::Parameters,
    feed::FeedChange,
    identity::Identity,
    task,
    work::{Fire, NewWork},
};
use whisp_base::{clock, task::boxed};
use whisp_entities::{incarnation::Incarnation, resolved::ResolvedAction};
use whisp_feeds::{
    app_schedules::AppSchedule,
    host::{Admitted, Committed, Counts, Refusal},
    schedule_control::NOT_SERVING,
    source::Event,
    sources::alarms,
};

use super::{
    Invoker,
    feed_admission::{refusal, share_used, throttled},
    feed_commit::{FeedDraft, ordered_ids, unavailable},
};
use crate::throttle::FeedTurn;
use crate::{
    task_spec::{TaskSpec, retry_policy},
    throttle::Permit,
};

/// Keeps a log entry small, in which each tick repeats the command.
const MAX_TICKS_PER_COMMIT: usize = 16;

pub(super) struct TickBatch {
    invoker: Invoker,
    caller: Caller,
    app: Arc<ResolvedAction>,
    incarnation: Incarnation,
    task: TaskSpec,
    ticks: Vec<Tick>,
    counts: Counts,
    turn: FeedTurn,
    _permits: Vec<Permit>,
}

enum Tick {
    Run { scheduled_time: Option<String> },
    Skip { reason: String },
}

impl Invoker {
    /// A tick counts toward the throttles like a fire with one rule, and waits for them and for the backlog.
    pub(super) async fn admit_ticks(
        &self,
        owner: &Identity,
        name: &FullyQualifiedName,
        schedule: &AppSchedule,
        events: &[Event],
        backlog: u32,
    ) -> Result<TickBatch, Refusal> {
        let context = &self.0.context;
        context.check_space(&owner.namespace).map_err(unavailable)?;
        let serving = context.entities.serving_app(name).await.map_err(refusal)?;
        let is_serving = serving.is_some();
        let app = match serving {
            Some(app) => app,
            None => context.entities.action(name, None).await.map_err(refusal)?.ok_or(Refusal::Gone)?,
        };
        let incarnation = Incarnation::read(&context.entities, name).await.map_err(refusal)?;
        let task = TaskSpec {
            is_interactive: false,
            process: schedule.process(),
            command: schedule.settings.command.clone(),
            timeout: schedule.settings.timeout_ms.map(Duration::from_millis),
            retries: retry_policy(schedule.settings.retries).map_err(Refusal::Unavailable)?,
        };

        let allowed = context.config.backlog_limit;
        let room = allowed.saturating_sub(backlog) as usize;
        let wanted = if is_serving { events.len().min(MAX_TICKS_PER_COMMIT).min(room) } else { 0 };
        let feed = || format!("{name} {}", task.process);
        let (turn, no_room) = match self.throttle().feed_turn(owner, feed, wanted, 1).await {
            Ok(turn) => (turn, Refusal::BacklogFull { count: backlog, allowed }),
            Err(used) => (FeedTurn::unshared(0), share_used(&used)),
        };
        let (mut counts, mut ticks, mut permits) = (Counts::default(), Vec::new(), Vec::new());
        for event in events.iter().take(MAX_TICKS_PER_COMMIT) {
            match event {
                Event::Gap(reason) | Event::Failed(reason) => {
                    counts.gaps += 1;
                    ticks.push(Tick::Skip { reason: reason.clone() });
                }
                Event::Fire(_) | Event::KeyedFire(..) if !is_serving => {
                    counts.without_rules += 1;
                    ticks.push(Tick::Skip { reason: NOT_SERVING.to_owned() });
                }
                Event::Fire(payload) | Event::KeyedFire(payload, _) => {
                    let admitted = if (counts.fired as usize) < turn.events {
                        self.throttle().admit_event(owner, 1).await.map_err(throttled)
                    } else {
                        Err(no_room.clone())
                    };
                    match admitted {
                        Ok(admitted) => permits.extend(admitted),
                        Err(refusal) if counts.fired == 0 => return Err(refusal),
                        Err(_) => break,
                    }
                    counts.fired += 1;
                    ticks.push(Tick::Run { scheduled_time: alarms::scheduled_time(payload) });
                }
            }
        }
        let caller = self.namespace_caller(owner);
        Ok(TickBatch { invoker: self.clone(), caller, app, incarnation, task, ticks, counts, turn, _permits: permits })
    }
}

#[boxed]
impl Admitted for TickBatch {
    fn counts(&self) -> Counts {
        self.counts
    }

    async fn commit(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal> {
        let (invoker, namespace) = (self.invoker.clone(), self.caller.namespace.clone());
        let bytes = self.ticks.len() * self.task.command.len();
        let ids = ordered_ids(self.ticks.len());
        let first = ids.first().copied();
        let turn = self.turn.clone();
        let committed =
            invoker.commit_feed(namespace, change, bytes, turn, Box::new(move |session| self.draft(session, &ids)));
        // The records are those of the tasks, not of their fires.
        Ok(Committed { first, ..committed.await? })
    }
}

impl TickBatch {
    fn draft(&self, session: SessionId, ids: &[ActivationId]) -> FeedDraft {
        let mut draft = FeedDraft::default();
        for (&id, tick) in ids.iter().zip(&self.ticks) {
            let start = match tick {
                Tick::Run { scheduled_time: Some(time) } => TaskStart::Scheduled(time.as_str().into()),
                _ => TaskStart::Other,
            };
            let (work, mut stored) = self.invoker.draft_task(&self.caller, &self.app, id, self.task.clone(), &start);
            match tick {
                Tick::Run { .. } => {
                    if let Incarnation::CreatedAt(revision) = self.incarnation {
                        stored.if_lost.annotations.set(task::annotation::INCARNATION, revision.0);
                    }
                    draft.fires.push(self.fire(session, stored));
                    draft.work.push(work);
                }
                Tick::Skip { reason } => {
                    let record = Arc::new(task::skipped(stored.if_lost, reason));
                    draft.failures.push(Finish { session, record, log_parts: 0, store: true });
                }
            }
        }
        draft
    }

    /// The fire's own record is not stored. Its id only lets the shard recognize a repeated commit.
    fn fire(&self, session: SessionId, task: NewWork) -> Fire {
        let activation_id = ActivationId::new(clock::unix_ms());
        let record = Arc::new(Activation { activation_id, annotations: Parameters::default(), ..task.if_lost.clone() });
        Fire {
            trigger: Finish { session, record, log_parts: 0, store: false },
            parameters: RawJson::empty_object(),
            sealed_headers: Vec::new(),
            activations: vec![task],
            backlog_limit: self.invoker.0.context.config.backlog_limit,
        }
    }
}
