//! Sends a snapshot to one follower, a part at a time.

use std::time::{Duration, Instant};

use openraft::raft::SnapshotResponse;
use protocol::peer::{PeerCall, raft::SnapshotPart};
use raft_store::{
    Snapshot, SnapshotData, TypeConfig, Vote,
    wire::{Install, Wire},
};
use whisp_base::task;
use whisp_transport::peers::{PeerError, Stage};

use super::Link;
use crate::raft::server::PARTS_MISSING;

/// The link is idle for a round trip after each part, so a part must take much longer than that.
const PART_BYTES: usize = 1 << 20;
/// A snapshot fails after this long without progress. That includes its installation.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The installation counts as progress for this long.
const INSTALL_ALLOWANCE: Duration = Duration::from_secs(5);
/// Rate limit in bytes per second, so that a joining node does not saturate disks or the network.
const RATE: f64 = (64 << 20) as f64;
/// Between two tries to send a snapshot or a part.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

type PartAnswer = Result<<SnapshotPart as PeerCall>::Answer, PeerError>;

impl Link {
    pub(super) async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, String> {
        let Snapshot { meta, snapshot: data } = snapshot;
        let install = Install { vote, meta };
        let (transfer, began, mut bytes) = (rand::random(), Instant::now(), 0.0);
        let mut next = read_chunk(data).await?;
        for number in 0.. {
            let (data, Some(chunk)) = next else { break };
            bytes += chunk.len() as f64;
            let install = data.is_exhausted().then(|| install.to_bytes());
            let part = SnapshotPart { group: self.group.number(), transfer, number, chunk, install };
            let (answer, read) = tokio::join!(self.deliver_part(&part), read_chunk(data));
            if let Some(answer) = answer.map_err(|error| error.to_string())?? {
                return SnapshotResponse::from_bytes(&answer).map_err(|error| error.to_string());
            }
            next = read?;
            let ahead = Duration::from_secs_f64(bytes / RATE).saturating_sub(began.elapsed());
            tokio::time::sleep(ahead).await;
        }
        Err("follower did not acknowledge the final snapshot part".to_owned())
    }

    /// Repeats a part whose connection fails, so that a short outage does not cost the parts before it.
    async fn deliver_part(&mut self, part: &SnapshotPart) -> PartAnswer {
        let mut first_failure = None;
        loop {
            let answer = self.send_part(part).await;
            let may_resume = part.number > 0 && matches!(answer, Err(PeerError::Lost(_) | PeerError::Unreachable(_)));
            if !may_resume || first_failure.get_or_insert_with(Instant::now).elapsed() > STALL_TIMEOUT {
                return answer;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn send_part(&mut self, part: &SnapshotPart) -> PartAnswer {
        // A follower without space for the whole snapshot accepts its beginning again and again.
        let is_new = part.number >= self.refused_part;
        let attempt = self.acknowledgements.transfers.begin(self.to);
        let observer = |stage| {
            let has_moved = match stage {
                Stage::Moving => true,
                Stage::Delivered(since) => part.install.is_some() && since < INSTALL_ALLOWANCE,
            };
            if has_moved && is_new {
                attempt.moved(Instant::now());
            }
        };
        let delivery = self.transfer(STALL_TIMEOUT, &observer);
        let answer = self.call_follower(part.clone(), delivery).await;
        match &answer {
            Ok(Ok(_)) if is_new => attempt.accepted(Instant::now()),
            Ok(Ok(_)) => {}
            Ok(Err(cause)) if cause != PARTS_MISSING => {
                self.refused_part = self.refused_part.max(part.number);
                attempt.failed();
            }
            Ok(Err(_)) | Err(_) => attempt.failed(),
        }
        answer
    }
}

async fn read_chunk(mut data: SnapshotData) -> Result<(SnapshotData, Option<Vec<u8>>), String> {
    let read = task::blocking(move || data.next_chunk_up_to(PART_BYTES).map(|chunk| (data, chunk)));
    read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
