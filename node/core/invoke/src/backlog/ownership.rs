//! Which accepted work belongs to this process: its session, work that it takes over, and work that it releases.

use std::{convert::Infallible, sync::Arc};

use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::{
    command::ShardOp,
    envelope::{Envelope, Input},
};
use tokio_util::sync::CancellationToken;
use whisp_base::background::loops;
use whisp_cluster::sessions::{lifecycle::Waiting, recovery::Inbox};
use whisp_containers::queue::Lane;

use super::{Backlog, OwnedActivation, Session};
use crate::{FULL_PAUSE, job::Job};
use whisp_records::activations::store::LAST_PATIENCE;

impl Backlog {
    /// Schedules work from `inbox`: what ended sessions left behind, retries that are due, unblocked ordered work and
    /// the items of maps. Returns when scheduling stops.
    pub async fn take_over(self: Arc<Self>, inbox: Inbox) {
        *self.inbox.lock() = inbox.clone();
        loop {
            let assigned = tokio::select! {
                biased;
                () = self.context.stopping.cancelled() => return,
                assigned = inbox.next() => assigned,
            };
            // Use a separate task, so that a leaderless shard does not block later batches.
            self.context.spawn(Arc::clone(&self).place_all(assigned));
        }
    }

    /// Payloads are read one by one, and only to learn which action each is for. Work that panics loses its claim, and
    /// recovery's next full pass delivers it again.
    async fn place_all(self: Arc<Self>, assigned: Vec<Waiting>) {
        for waiting in assigned {
            loops::ASSIGNED_WORK.isolate(&waiting.id, self.place_assigned(waiting)).await;
        }
    }

    async fn place_assigned(self: &Arc<Self>, waiting: Waiting) {
        let Some(claim) = self.in_flight.take(waiting) else { return };
        if self.context.is_stopping() {
            // The claim above is enough for `release_waiting` to release the work.
            return;
        }
        let Some(Envelope { ordering, work: Some(work), .. }) = self.read(waiting).await else { return };
        // Ordered work and delayed calls are delivered when their turn has come, and have not waited for another owner.
        let has_become_due =
            matches!(work.input, Input::Delayed { .. }) && waiting.id == work.id && waiting.attempt == 0;
        let lane = if ordering.is_some() || has_become_due { Lane::Accepted } else { Lane::Recovered };
        let owned = OwnedActivation { lane, ..OwnedActivation::new(waiting, claim) };
        self.start_or_enqueue(&Job::new(work.call(), work.flow), owned).await;
    }

    /// Releases this node's unstarted activations to their shards for other nodes to run. Never returns, as more may
    /// arrive.
    pub async fn release_waiting(&self) -> Infallible {
        tokio::select! {
            never = self.release_waiting_while(|| async { true }) => never,
            never = self.claim_late_deliveries() => never,
        }
    }

    /// Claims the work that arrives after scheduling has stopped, so that it is released too. A stopping node is
    /// assigned the successor of each ordered activation that it finishes.
    async fn claim_late_deliveries(&self) -> Infallible {
        self.context.stopping.cancelled().await;
        let inbox = self.inbox.lock().clone();
        loop {
            for waiting in inbox.next().await {
                // During shutdown, a claim outlives its guard.
                drop(self.in_flight.take(waiting));
            }
        }
    }

    /// Does the same whenever this node is short of disk space and a peer takes work. Forwarding would not do, because
    /// a node that has stopped replicating cannot look up the action. Released work stays in the local queue, and its
    /// start is denied if its turn comes.
    pub async fn release_on_low_disk_space(&self) {
        let has_taker = || self.context.members.live().iter().any(|member| member.load.takes_work());
        let release = self.release_waiting_while(|| async {
            self.context.space().shortage().await;
            has_taker()
        });
        self.context.stopping.run_until_cancelled(release).await;
    }

    async fn release_waiting_while<F: Future<Output = bool>>(&self, should_release: impl Fn() -> F) -> Infallible {
        let groups = &self.context.groups;
        let release = |Waiting { id, shard, attempt }| async move {
            let Some(session) = groups.session() else { return };
            if let Err(error) = groups.insist_shard(shard, ShardOp::Release { id, session, attempt }).await {
                tracing::warn!(activation_id = %id,
                    %error,
                    "failed to release activation; it stays queued until this node's session ends"
                );
            }
        };
        // Release concurrently, so that a leaderless shard does not block the others.
        let mut releasing = FuturesUnordered::new();
        let mut poll = tokio::time::interval(FULL_PAUSE);
        poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let check = async {
                poll.tick().await;
                should_release().await
            };
            tokio::select! {
                is_due = check => {
                    if is_due {
                        releasing.extend(self.in_flight.release().into_iter().map(release));
                    }
                }
                Some(()) = releasing.next() => {}
            }
        }
    }

    /// Handles session expiry: aborts accepted work, which this node no longer owns. None starts until a new session
    /// opens.
    pub fn end_session(&self) {
        self.session_end.lock().cancel();
        // Queued work would acquire containers only to have its start denied.
        self.context.pools.remove_stored();
    }

    /// Another session was opened.
    pub fn begin_session(&self) {
        *self.session_end.lock() = CancellationToken::new();
    }

    /// `None` while there is none.
    pub fn session(&self) -> Option<Session> {
        // Read the token first: if it belongs to an earlier session, it is cancelled by the time of the check.
        let end = self.session_end.lock().clone();
        let id = self.context.groups.session()?;
        (!end.is_cancelled()).then_some(Session { id, end })
    }

    /// Waits until this process has a session.
    pub(super) async fn next_session(&self) -> Session {
        loop {
            match self.session() {
                Some(session) => return session,
                None => tokio::time::sleep(FULL_PAUSE).await,
            }
        }
    }

    /// Awaits `commit`, unless `session` ends or shutdown gives up. Its shard then reassigns whatever it accepted.
    pub async fn while_in<T>(&self, session: &Session, commit: impl Future<Output = T>) -> Option<T> {
        session.end.run_until_cancelled(self.unless_given_up(commit)).await.flatten()
    }

    /// Awaits `commit`. Returns `None` if shutdown has begun and the timeout for finding a leader has expired.
    pub(super) async fn unless_given_up<T>(&self, commit: impl Future<Output = T>) -> Option<T> {
        let given_up = async {
            self.context.stopping.cancelled().await;
            tokio::time::sleep(LAST_PATIENCE).await;
        };
        tokio::select! {
            outcome = commit => Some(outcome),
            () = given_up => None,
        }
    }
}
