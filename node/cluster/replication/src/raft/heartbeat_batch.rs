//! Carries the heartbeats of all quiescent shards in one call per peer.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use protocol::{
    NodeId,
    peer::{Call, PeerCall, raft::RaftCall, timers::Timed},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use whisp_base::task;
use whisp_transport::peers::{PeerError, Peers};

/// How long the first heartbeat of a batch waits for the others, which are triggered at the same instant.
const LINGER: Duration = Duration::from_millis(1);

/// Appends without entries.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct HeartbeatBatch(pub Vec<RaftCall>);

/// What the heartbeat would have got as a call of its own.
pub(super) type Answer = <Timed<RaftCall> as PeerCall>::Answer;

impl PeerCall for HeartbeatBatch {
    const CALL: Call = Call::HEARTBEAT_BATCH;
    /// In the order of the heartbeats. `None`: its group did not answer in time.
    type Answer = Vec<Option<Answer>>;
}

type Reply = oneshot::Sender<Result<Answer, PeerError>>;

/// The sending side.
pub(crate) struct HeartbeatBatches {
    peers: Peers,
    /// The batch that is being filled for each peer.
    open: Mutex<HashMap<NodeId, Vec<(RaftCall, Reply)>>>,
    /// Batches that peers have answered.
    pub answered: AtomicU64,
    /// The heartbeats in those batches.
    pub heartbeats: AtomicU64,
}

impl HeartbeatBatches {
    pub fn new(peers: Peers) -> Self {
        Self { peers, open: Mutex::default(), answered: AtomicU64::new(0), heartbeats: AtomicU64::new(0) }
    }

    /// Sends `heartbeat` in the next batch for `to`.
    pub(super) async fn send(
        self: &Arc<Self>,
        to: NodeId,
        heartbeat: RaftCall,
        within: Duration,
    ) -> Result<Answer, PeerError> {
        let (reply, answer) = oneshot::channel();
        let is_first = {
            let mut open = self.open.lock();
            let batch = open.entry(to).or_default();
            batch.push((heartbeat, reply));
            batch.len() == 1
        };
        if is_first {
            // A task of its own, because openraft may cancel this heartbeat without the others.
            task::spawn(Arc::clone(self).flush(to, within));
        }
        answer.await.unwrap_or(Err(PeerError::Timeout(within)))
    }

    async fn flush(self: Arc<Self>, to: NodeId, within: Duration) {
        tokio::time::sleep(LINGER).await;
        let batch = self.open.lock().remove(&to).unwrap_or_default();
        let (heartbeats, replies): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        // A send fails only if openraft has stopped waiting.
        match self.peers.call(to, &HeartbeatBatch(heartbeats), within).await {
            Ok(answers) => {
                self.answered.fetch_add(1, Ordering::Relaxed);
                self.heartbeats.fetch_add(replies.len() as u64, Ordering::Relaxed);
                for (reply, answer) in replies.into_iter().zip(answers) {
                    drop(reply.send(answer.ok_or(PeerError::Timeout(within))));
                }
            }
            Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
        }
    }
}

/// Awaits the answers to a batch. After the first acknowledgement the others have `grace`, so that a group that waits
/// for its disk does not make the rest miss their heartbeats.
pub(super) async fn gather<F: Future<Output = Answer>>(
    answers: impl Iterator<Item = F>,
    grace: Duration,
) -> Vec<Option<Answer>> {
    let mut pending: FuturesUnordered<_> =
        answers.enumerate().map(|(index, answer)| async move { (index, answer.await) }).collect();
    let mut gathered = vec![None; pending.len()];
    let mut deadline = None;
    loop {
        let next = match deadline {
            None => pending.next().await,
            Some(deadline) => timeout_at(deadline, pending.next()).await.unwrap_or(None),
        };
        let Some((index, answer)) = next else { return gathered };
        if answer.1.is_ok() {
            deadline.get_or_insert_with(|| Instant::now() + grace);
        }
        gathered[index] = Some(answer);
    }
}

#[cfg(test)]
mod tests {
    use raft_store::Timers;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_group_does_not_hold_up_the_others() {
        let answer = |(delay_ms, result): (u64, Result<Vec<u8>, String>)| async move {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            (Timers::DEFAULT.into(), result)
        };
        let refused = Err("not on this node".to_owned());
        let groups = [(240, Ok(vec![1])), (0, refused.clone()), (60_000, Ok(vec![2])), (150, Ok(vec![3]))];
        let gathered = gather(groups.into_iter().map(answer), Duration::from_millis(100)).await;
        let results: Vec<_> = gathered.into_iter().map(|answer| answer.map(|(_, result)| result)).collect();
        assert_eq!(results, [Some(Ok(vec![1])), Some(refused), None, Some(Ok(vec![3]))]);
    }
}
