//! Activations answered with 202. Each is persisted, scheduled by its owner, started at most once and finished with
//! exactly one record.
//!
//! | module | job |
//! | --- | --- |
//! | `acceptance` | persists a non-blocking call before the response |
//! | `sealed_arguments` | encrypts its arguments if they hold credentials |
//! | `fire`, `rules` | persist a trigger fire and the activations of its rules |
//! | `feed_admission`, `feed_commit` | do the same for a batch of a feed's events, together with its position |
//! | `ownership` | sessions, and taking over or releasing unstarted work |
//! | `reservation` | requests containers for an action's queue, and shares them between actions |
//! | `dispatch` | the state machine from a queued id to a granted start |
//! | `execution` | runs started work and writes its record |
//! | `advance` | finishes a step of a flow and accepts the next |
//! | `retries`, `redrive` | store and load work that has a retry policy, and accept a dead letter again |
//!
//! The owner queues only ids and reads the payload back from the shard when it schedules the activation.

mod acceptance;
mod advance;
mod dispatch;
mod execution;
mod feed_admission;
mod feed_commit;
mod fire;
mod ownership;
mod redrive;
mod reservation;
mod retries;
mod rules;
mod sealed_arguments;

use tokio_util::sync::CancellationToken;
use whisp_base::task;
use whisp_cluster::sessions::lifecycle::Waiting;

pub(crate) use self::{
    feed_admission::FeedHost,
    fire::{FireError, Firing},
    redrive::RedriveError,
    rules::{RuleOutcome, has_active_rule, parameters_json},
};
use super::{Invoker, in_flight::ClaimGuard};

/// Accepted work that this process is to run.
pub(super) struct OwnedActivation {
    waiting: Waiting,
    claim: ClaimGuard,
}

/// The session in which accepted work starts, and the token that cancels the work when the session ends.
#[derive(Clone)]
struct Session {
    id: protocol::SessionId,
    end: CancellationToken,
}

impl Invoker {
    fn background(&self, work: impl Future<Output = ()> + Send + 'static) {
        task::spawn_on(&self.0.parts.background, self.0.tasks.track_future(work));
    }
}
