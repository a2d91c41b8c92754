//! Fetches missing code blobs from peers. Requests are hedged, so an unresponsive peer does not stall the fetch.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use protocol::{
    NodeId,
    peer::blobs::{PART, ReadBlobPart},
};
use rand::seq::SliceRandom;
use tokio::sync::oneshot;
use whisp_base::task;

use super::{Cluster, MemoryBudget, ShareError, blocking};
use crate::blobs::{
    files,
    files::{BlobError, hex},
};

const LOG_TARGET: &str = "node::cluster::blobs::fetch";

/// Delay before the request is also sent to the next peer.
const HEDGE_DELAY: Duration = Duration::from_millis(200);
/// Timeout for one part.
const PART_TIMEOUT: Duration = Duration::from_secs(5);

/// A missing blob could not be fetched from any peer.
#[derive(Debug, Clone, thiserror::Error)]
#[error("failed to fetch code blob {} from any node: {causes}", hex(sha256))]
pub struct NotGiven {
    pub sha256: [u8; 32],
    pub causes: String,
    /// A majority of the voters lacks the blob, so retrying will not help.
    pub lost: bool,
}

/// In-flight fetches. Concurrent readers of a blob share one.
#[derive(Default)]
pub(super) struct Flights(Mutex<HashMap<[u8; 32], Flight>>);

type Outcome = Result<Bytes, NotGiven>;
type Flight = Shared<BoxFuture<'static, Outcome>>;

impl Flights {
    /// Joins or registers the fetch of a blob. The caller that registers it also gets the sender for its outcome.
    fn join(&self, sha256: [u8; 32]) -> (Flight, Option<oneshot::Sender<Outcome>>) {
        let mut flights = self.0.lock();
        if let Some(flight) = flights.get(&sha256) {
            return (flight.clone(), None);
        }
        let (sender, outcome) = oneshot::channel::<Outcome>();
        let ended = move |_| Err(NotGiven { sha256, causes: "this node is stopping".to_owned(), lost: false });
        let flight = outcome.map(move |outcome| outcome.unwrap_or_else(ended)).boxed().shared();
        flights.insert(sha256, flight.clone());
        (flight, Some(sender))
    }
}

/// Unregisters an in-flight fetch, however its task ends.
struct FlightGuard {
    cluster: Arc<Cluster>,
    sha256: [u8; 32],
}

impl Drop for FlightGuard {
    fn drop(&mut self) {
        self.cluster.flights.0.lock().remove(&self.sha256);
    }
}

impl Cluster {
    /// Reads code from this node, else from another.
    pub(super) async fn read(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, ShareError> {
        let error = match self.read_here(sha256).await? {
            Ok(code) => return Ok(code),
            Err(error) if !self.has_others() => return Err(error.into()),
            Err(error) => error,
        };
        if !error.is_missing() {
            tracing::warn!(target: LOG_TARGET, %error, "failed to read local code blob; fetching it from a peer");
        }
        Ok(self.fetch(sha256, size).await?)
    }

    /// Like [`Self::read`], but leaves the cache unchanged.
    pub(super) async fn read_once(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, ShareError> {
        let cluster = Arc::clone(self);
        let here = blocking(move || cluster.local.read(&sha256).or_else(|_| cluster.cache.peek(&sha256)));
        match here.await? {
            Ok(code) => Ok(code.into()),
            Err(_) => Ok(self.download(sha256, size, &self.fetches).await?),
        }
    }

    /// Reads from the local store or the cache. The inner error is the local store's.
    async fn read_here(self: &Arc<Self>, sha256: [u8; 32]) -> Result<Result<Bytes, BlobError>, ShareError> {
        let cluster = Arc::clone(self);
        let read = blocking(move || {
            cluster.local.read(&sha256).or_else(|error| cluster.cache.read(&sha256).ok_or(error)).map(Bytes::from)
        });
        read.await
    }

    /// Fetches a blob once for all concurrent readers.
    async fn fetch(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
        let (flight, begun) = self.flights.join(sha256);
        if let Some(sender) = begun {
            let guard = FlightGuard { cluster: Arc::clone(self), sha256 };
            // Spawned, because the first reader may be cancelled.
            task::spawn_on(&self.on, async move {
                let code = guard.cluster.fetch_and_keep(sha256, size).await;
                drop(guard);
                // All readers may be gone.
                let _ = sender.send(code);
            });
        }
        flight.await
    }

    async fn fetch_and_keep(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
        // An earlier fetch may have completed since the reader's miss.
        if let Ok(Ok(code)) = self.read_here(sha256).await {
            return Ok(code);
        }
        let code = self.download(sha256, size, &self.fetches).await?;
        let (cluster, bytes) = (Arc::clone(self), code.clone());
        let kept = blocking(move || {
            if cluster.catalog.is_short() {
                // The remaining disk space is reserved for accepted work.
                Ok(())
            } else if cluster.is_voter() {
                cluster.local.store(&sha256, &bytes)
            } else {
                cluster.cache.store(&sha256, &bytes)
            }
        });
        if let Ok(Err(error)) = kept.await {
            tracing::warn!(target: LOG_TARGET, %error, "failed to store fetched code blob; using it from memory");
        }
        Ok(code)
    }

    /// Gets `size` bytes from one of the other nodes and checks them. `budget` bounds the memory for them.
    pub(super) async fn download(&self, sha256: [u8; 32], size: u64, budget: &MemoryBudget) -> Result<Bytes, NotGiven> {
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let _permit = budget.reserve(size.saturating_add(2 * PART)).await;
        let first = ReadBlobPart { sha256, offset: 0 };
        let mut sources = self.sources().into_iter();
        let mut asked = FuturesUnordered::new();
        let mut causes = Vec::new();
        let voters = self.voters();
        // This node would not ask if it had it.
        let mut without = usize::from(voters.contains(&self.voters.here()));
        loop {
            // Add one source per iteration: the previous one has failed or is slow.
            match sources.next() {
                Some(source) => {
                    asked.push(async move { (source, self.peers.call(source, &first, PART_TIMEOUT).await) })
                }
                None if asked.is_empty() => {
                    let lost = without > voters.len() / 2;
                    return Err(NotGiven { sha256, causes: causes.join("; "), lost });
                }
                None => {}
            }
            let (source, answer) = tokio::select! {
                Some(answered) = asked.next() => answered,
                () = tokio::time::sleep(HEDGE_DELAY), if sources.len() > 0 => continue,
            };
            let refused = match answer {
                Ok(None) => Refused::without("blob not found"),
                Ok(Some(part)) => match self.rest(source, sha256, size, part.chunk).await {
                    Ok(code) => {
                        self.fetched.fetch_add(1, Ordering::Relaxed);
                        return Ok(code);
                    }
                    Err(refused) => {
                        let cause = &refused.cause;
                        tracing::warn!(
                            target: LOG_TARGET,
                            node = %source,
                            code = hex(&sha256),
                            cause,
                            "failed to download code blob from peer"
                        );
                        refused
                    }
                },
                Err(error) => Refused::for_now(&error),
            };
            without += usize::from(refused.is_without && voters.contains(&source));
            causes.push(format!("node {source}: {}", refused.cause));
        }
    }

    /// Peers to try: voters, then learners, each shuffled to spread the load.
    fn sources(&self) -> Vec<NodeId> {
        let (here, voters) = (self.voters.here(), self.voters.voters());
        let others = self.voters.nodes().into_iter().filter(|node| *node != here);
        let (mut sources, mut learners): (Vec<_>, Vec<_>) = others.partition(|node| voters.contains(node));
        sources.shuffle(&mut rand::rng());
        learners.shuffle(&mut rand::rng());
        sources.append(&mut learners);
        sources
    }

    /// The whole code from `source`, which has given the `first` bytes.
    async fn rest(&self, source: NodeId, sha256: [u8; 32], size: usize, first: Vec<u8>) -> Result<Bytes, Refused> {
        let mut code = first;
        code.reserve_exact(size.saturating_sub(code.len()));
        while code.len() < size {
            let next = ReadBlobPart { sha256, offset: code.len() as u64 };
            match self.peers.call(source, &next, PART_TIMEOUT).await.map_err(|error| Refused::for_now(&error))? {
                Some(part) if !part.chunk.is_empty() => code.extend_from_slice(&part.chunk),
                _ => return Err(Refused::without(&format!("blob is truncated: {} of {size} bytes", code.len()))),
            }
        }
        match blocking(move || (files::sha256(&code) == sha256).then_some(code)).await {
            Ok(Some(code)) => Ok(code.into()),
            Ok(None) => Err(Refused::without("blob is damaged: checksum mismatch")),
            Err(error) => Err(Refused::for_now(&error)),
        }
    }
}

/// Why a download from one peer failed.
struct Refused {
    cause: String,
    /// The peer's blob is missing or damaged.
    is_without: bool,
}

impl Refused {
    fn without(cause: &str) -> Self {
        Self { cause: cause.to_owned(), is_without: true }
    }

    fn for_now(error: &impl std::error::Error) -> Self {
        Self { cause: error.to_string(), is_without: false }
    }
}
