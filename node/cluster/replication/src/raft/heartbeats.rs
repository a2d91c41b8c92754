//! Acknowledges heartbeats without waiting for the disk.
//!
//! openraft answers a heartbeat only after all earlier entries are durable, and the leader discards an answer that
//! takes longer than the heartbeat interval. A slow disk would then cost the leader its quorum and all nodes their
//! leases, although a heartbeat writes nothing.

use std::{collections::HashMap, sync::Arc, time::Duration};

use openraft::{
    errors::RaftError,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
    type_config::TypeConfigExt,
};
use parking_lot::Mutex;
use raft_store::{GroupId, Raft, TypeConfig};
use tokio::sync::Semaphore;
use whisp_base::task;

/// How long a heartbeat waits for openraft's own answer. A fast disk thus adds no work.
const ANSWER_WAIT: Duration = Duration::from_millis(5);
/// Heartbeats per group that are acknowledged ahead of the disk. A node whose disk hangs then falls silent, so that
/// the leader can replace it.
const MAX_AHEAD: usize = 32;

#[derive(Default)]
pub(super) struct Heartbeats {
    permits: Mutex<HashMap<GroupId, Arc<Semaphore>>>,
}

impl Heartbeats {
    /// Handles an append without entries.
    pub async fn answer(
        &self,
        group: GroupId,
        raft: &Raft,
        call: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
        let (received, vote, previous) = (TypeConfig::now(), call.vote, call.prev_log_id);
        let mut append = Box::pin({
            let raft = raft.clone();
            async move { raft.append_entries(call).await }
        });
        if let Ok(answer) = tokio::time::timeout(ANSWER_WAIT, &mut append).await {
            return answer;
        }
        // Success makes two claims. First, the leader's vote and its log up to `previous` are durable here.
        let flushed = raft.watch_log_progress().get();
        let is_durable = flushed.is_some_and(|flushed| flushed.vote == vote && flushed.last_log_id >= previous);
        // Second, this node still follows that leader, and has renewed its promise since the heartbeat arrived.
        let has_promised = || {
            raft.with_raft_state(move |state| *state.vote_ref() == vote && state.vote_last_modified() >= Some(received))
        };
        if is_durable
            && let Ok(permit) = self.permits_of(group).try_acquire_owned()
            && has_promised().await?
        {
            task::spawn(async move {
                // The answer was given already, and a failure of the group is reported elsewhere.
                let _ = append.await;
                drop(permit);
            });
            return Ok(AppendEntriesResponse::Success);
        }
        append.await
    }

    fn permits_of(&self, group: GroupId) -> Arc<Semaphore> {
        Arc::clone(self.permits.lock().entry(group).or_insert_with(|| Arc::new(Semaphore::new(MAX_AHEAD))))
    }
}
