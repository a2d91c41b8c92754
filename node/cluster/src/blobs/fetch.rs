//! Code that is not here comes from a node that has it: from one that answers soon, whatever the others do.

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

use super::{Cluster, Room, ShareError, blocking};
use crate::blobs::{
    files,
    files::{BlobError, hex},
};

const LOG_TARGET: &str = "node::cluster::blobs::fetch";

/// Who has not answered by then is not the only one asked any more.
const PATIENCE: Duration = Duration::from_millis(200);
/// For one part.
const WITHIN: Duration = Duration::from_secs(5);

/// No other node gave code that is not here.
#[derive(Debug, Clone, thiserror::Error)]
#[error("failed to fetch code blob {} from any node: {causes}", hex(sha256))]
pub struct NotGiven {
    pub sha256: [u8; 32],
    pub causes: String,
    /// A majority of the voters does not have it: time does not mend that.
    pub lost: bool,
}

/// What is being fetched for readers: one who comes later waits for the same bytes.
#[derive(Default)]
pub(super) struct Flights(Mutex<HashMap<[u8; 32], Flight>>);

type Outcome = Result<Bytes, NotGiven>;
type Flight = Shared<BoxFuture<'static, Outcome>>;

impl Flights {
    /// The flight that brings this code. One that begins with this also has where its outcome goes.
    fn join(&self, sha256: [u8; 32]) -> (Flight, Option<oneshot::Sender<Outcome>>) {
        let mut flights = self.0.lock();
        if let Some(flight) = flights.get(&sha256) {
            return (flight.clone(), None);
        }
        let (landed, outcome) = oneshot::channel::<Outcome>();
        let ended = move |_| Err(NotGiven { sha256, causes: "this node is stopping".to_owned(), lost: false });
        let flight = outcome.map(move |outcome| outcome.unwrap_or_else(ended)).boxed().shared();
        flights.insert(sha256, flight.clone());
        (flight, Some(landed))
    }
}

/// Ends a flight, however its task ends.
struct Landing {
    cluster: Arc<Cluster>,
    sha256: [u8; 32],
}

impl Drop for Landing {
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

    /// The same without a trace among the copies.
    pub(super) async fn read_once(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, ShareError> {
        let cluster = Arc::clone(self);
        let here = blocking(move || cluster.local.read(&sha256).or_else(|_| cluster.cache.look_into(&sha256)));
        match here.await? {
            Ok(code) => Ok(code.into()),
            Err(_) => Ok(self.download(sha256, size, &self.fetches).await?),
        }
    }

    /// `Err` inside: what the disk says.
    async fn read_here(self: &Arc<Self>, sha256: [u8; 32]) -> Result<Result<Bytes, BlobError>, ShareError> {
        let cluster = Arc::clone(self);
        let read = blocking(move || {
            cluster.local.read(&sha256).or_else(|error| cluster.cache.read(&sha256).ok_or(error)).map(Bytes::from)
        });
        read.await
    }

    /// Gets code once for all who want it at the time.
    async fn fetch(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
        let (flight, begun) = self.flights.join(sha256);
        if let Some(landed) = begun {
            let landing = Landing { cluster: Arc::clone(self), sha256 };
            // A task of its own: the reader who began it may go away.
            self.on.spawn(async move {
                let code = landing.cluster.fetch_and_keep(sha256, size).await;
                drop(landing);
                // Nobody may want it any more.
                let _ = landed.send(code);
            });
        }
        flight.await
    }

    async fn fetch_and_keep(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
        // An earlier flight may have landed since the reader looked.
        if let Ok(Ok(code)) = self.read_here(sha256).await {
            return Ok(code);
        }
        let code = self.download(sha256, size, &self.fetches).await?;
        let (cluster, bytes) = (Arc::clone(self), code.clone());
        let kept = blocking(move || {
            if cluster.catalog.is_short() {
                // What room is left is for what was promised.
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

    /// Gets `size` bytes from one of the other nodes and checks them. `room` bounds the memory for them.
    pub(super) async fn download(&self, sha256: [u8; 32], size: u64, room: &Room) -> Result<Bytes, NotGiven> {
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let _room = room.reserve(size.saturating_add(2 * PART)).await;
        let first = ReadBlobPart { sha256, offset: 0 };
        let mut sources = self.sources().into_iter();
        let mut asked = FuturesUnordered::new();
        let mut causes = Vec::new();
        let voters = self.voters();
        // This node would not ask if it had it.
        let mut without = usize::from(voters.contains(&self.voters.here()));
        loop {
            // One more at each turn: the last one has failed, or lets us wait.
            match sources.next() {
                Some(source) => asked.push(async move { (source, self.peers.call(source, &first, WITHIN).await) }),
                None if asked.is_empty() => {
                    let lost = without > voters.len() / 2;
                    return Err(NotGiven { sha256, causes: causes.join("; "), lost });
                }
                None => {}
            }
            let (source, answer) = tokio::select! {
                Some(answered) = asked.next() => answered,
                () = tokio::time::sleep(PATIENCE), if sources.len() > 0 => continue,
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
                        tracing::warn!(target: LOG_TARGET, node = %source, code = hex(&sha256), cause, "failed to download code blob from peer");
                        refused
                    }
                },
                Err(error) => Refused::for_now(&error),
            };
            without += usize::from(refused.is_without && voters.contains(&source));
            causes.push(format!("node {source}: {}", refused.cause));
        }
    }

    /// Who may have code: the voters, then all others, each in a random order, so that they share the load.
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
            match self.peers.call(source, &next, WITHIN).await.map_err(|error| Refused::for_now(&error))? {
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

/// Why a node did not give code.
struct Refused {
    cause: String,
    /// It does not have it, or not whole.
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
