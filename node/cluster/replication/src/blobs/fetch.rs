//! Fetches missing code blobs from peers. Requests are hedged, so an unresponsive peer does not stall the fetch.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, Write},
    path::Path,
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
    peer::blobs::{BlobPart, PART, ReadBlobPart},
};
use rand::seq::SliceRandom;
use sha2::{Digest, Sha256};
use tokio::sync::oneshot;
use whisp_base::{mapped, task};
use whisp_transport::peers::{PeerError, Transfer};

use super::{Cluster, NotGiven, ShareError, blocking};
use crate::blobs::files::{BlobError, hex};

/// Delay before the request is also sent to the next peer.
const HEDGE_DELAY: Duration = Duration::from_millis(200);
/// Of a larger blob, the hedged request asks for no bytes. On a slow link, every peer would send the first part.
const MAX_HEDGED_BYTES: u64 = 64 << 10;
/// A part fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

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
            tracing::warn!(%error, "failed to read local code blob; fetching it from a peer");
        }
        Ok(self.fetch(sha256, size).await?)
    }

    /// Like [`Self::read`], but leaves the cache unchanged.
    pub(super) async fn read_once(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, ShareError> {
        let cluster = Arc::clone(self);
        let here = blocking(move || {
            let room = cluster.catalog.spare_bytes();
            cluster.local.load(&sha256, room).or_else(|_| cluster.cache.peek(&sha256, room))
        });
        match here.await? {
            Ok(code) => Ok(code),
            Err(_) => Ok(self.download(sha256, size).await?),
        }
    }

    /// Reads from the local store or the cache. The inner error is the local store's.
    async fn read_here(self: &Arc<Self>, sha256: [u8; 32]) -> Result<Result<Bytes, BlobError>, ShareError> {
        let cluster = Arc::clone(self);
        let read = blocking(move || {
            let room = cluster.catalog.spare_bytes();
            cluster.local.load(&sha256, room).or_else(|error| cluster.cache.read(&sha256, room).ok_or(error))
        });
        read.await
    }

    /// Fetches a blob once for all concurrent readers.
    pub(super) async fn fetch(self: &Arc<Self>, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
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
        let code = self.download(sha256, size).await?;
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
            tracing::warn!(%error, "failed to store fetched code blob; using a temporary copy");
        }
        Ok(code)
    }

    /// Gets `size` bytes from one of the other nodes and checks them.
    async fn download(&self, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
        let capacity = usize::try_from(size).unwrap_or(usize::MAX);
        let _permit = self.fetches.reserve(capacity.saturating_add(2 * PART)).await;
        // A node whose disk is short must still start containers.
        if size > mapped::MAX_IN_MEMORY && !self.catalog.is_short() {
            return self.download_mapped(sha256, size).await;
        }
        let code = self.download_into(sha256, size, move || Ok(Vec::<u8>::with_capacity(capacity))).await?;
        Ok(code.into())
    }

    async fn download_mapped(&self, sha256: [u8; 32], size: u64) -> Result<Bytes, NotGiven> {
        let local = self.local.clone();
        let create = move || mapped::create_unnamed(&local.begin_upload().map_err(io::Error::other)?.1);
        let file = self.download_into(sha256, size, create).await?;
        // SAFETY: the file has no name and no other descriptor.
        let code = unsafe { mapped::map(&file) };
        code.map_err(|error| NotGiven {
            sha256,
            causes: format!("this node cannot map the copy: {error}"),
            lost: false,
        })
    }

    /// Like [`Self::download`], with only one part in memory. A failure may leave an incomplete file.
    pub(super) async fn download_file(&self, sha256: [u8; 32], size: u64, path: &Path) -> Result<(), NotGiven> {
        let path = path.to_owned();
        self.download_into(sha256, size, move || File::create(&path)).await.map(drop)
    }

    /// `create` returns an empty destination for each peer that is tried.
    async fn download_into<W: Write + Send + 'static>(
        &self,
        sha256: [u8; 32],
        size: u64,
        create: impl FnOnce() -> io::Result<W> + Clone + Send + 'static,
    ) -> Result<W, NotGiven> {
        let first = ReadBlobPart { sha256, offset: if size > MAX_HEDGED_BYTES { size } else { 0 } };
        let mut sources = self.sources().into_iter();
        let mut asked = FuturesUnordered::new();
        let mut causes = Vec::new();
        let voters = self.voters();
        // This node would not ask if it had it.
        let mut without = usize::from(voters.contains(&self.voters.here()));
        loop {
            // Add one source per iteration: the previous one has failed or is slow.
            match sources.next() {
                Some(source) => asked.push(async move { (source, self.read_part(source, first).await) }),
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
                Ok(Some(part)) => match self.rest(source, sha256, size, part.chunk, create.clone()).await {
                    Ok(code) => {
                        self.fetched.fetch_add(1, Ordering::Relaxed);
                        return Ok(code);
                    }
                    Err(refused) => {
                        let cause = &refused.cause;
                        tracing::warn!(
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

    async fn read_part(&self, source: NodeId, part: ReadBlobPart) -> Result<Option<BlobPart>, PeerError> {
        self.peers.transfer(source, &part, Transfer::new(STALL_TIMEOUT)).await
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
    async fn rest<W: Write + Send + 'static>(
        &self,
        source: NodeId,
        sha256: [u8; 32],
        size: u64,
        first: Vec<u8>,
        create: impl FnOnce() -> io::Result<W> + Send + 'static,
    ) -> Result<W, Refused> {
        let mut output = locally(create).await?;
        let (mut hasher, mut chunk, mut offset) = (Sha256::new(), first, 0);
        loop {
            offset += chunk.len() as u64;
            let append = move || output.write_all(&chunk).map(|()| (output, hasher.chain_update(&chunk)));
            (output, hasher) = locally(append).await?;
            if offset >= size {
                break;
            }
            let next = self.read_part(source, ReadBlobPart { sha256, offset }).await;
            chunk = match next.map_err(|error| Refused::for_now(&error))? {
                Some(part) if !part.chunk.is_empty() => part.chunk,
                _ => return Err(Refused::without(&format!("blob is truncated: {offset} of {size} bytes"))),
            };
        }
        if <[u8; 32]>::from(hasher.finalize()) != sha256 {
            return Err(Refused::without("blob is damaged: checksum mismatch"));
        }
        Ok(output)
    }
}

/// Runs this node's part of a download on the blocking thread pool.
async fn locally<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Refused> {
    let written = blocking(work).await.map_err(|error| Refused::for_now(&error))?;
    written.map_err(|error| Refused { cause: format!("this node cannot write the copy: {error}"), is_without: false })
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
