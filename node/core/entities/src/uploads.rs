//! Uploads of [large files](protocol::large_file), chunk by chunk.
//!
//! A namespace has a chunk while its unused uploads or one of its versions lists it (`ownership`). The only way into the
//! former is to send the bytes. The transaction that puts a version into service takes its chunks out again (`versions`).

pub mod images;
mod ownership;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

use std::{
    collections::BTreeSet,
    io::{self, Read, Write},
    time::{Duration, Instant},
};

use bytes::Bytes;
use protocol::{
    EntityName, ErrorCode, Revision,
    command::{Condition, MetaTxn},
    document::Document,
    large_file::{CHUNK_SIZE, ChunkHash, LargeFile, MAX_CHUNKS, UnusedChunk, UnusedUploads},
    messages,
};
use whisp_base::{background, clock, task::boxed};
use whisp_cluster::{
    audit::acting,
    blobs::MAX_COPY_AGE,
    entities::references::{decode_uploads, unused_uploads},
};

use crate::{DiskUse, Entities, EntityError};

/// How long an unused chunk stays after it was last sent or asked about.
const RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Ends the refusals that unused uploads contribute to.
pub(crate) const REMEDY: &str = "They expire after a day, and `whisp namespace uploads --discard` removes them now.";
/// Maximum attempts of a transaction that competes with uploads through other nodes.
const COMMIT_ATTEMPTS: usize = 256;
/// Maximum attempts to list a chunk while its copies are recent and the voters unchanged.
const STORE_ATTEMPTS: usize = 5;

/// The uploads of one namespace. Cheap to clone.
#[derive(Clone)]
pub struct Uploads {
    entities: Entities,
    namespace: EntityName,
}

/// A namespace's unused uploads as they were read, and as they will be.
struct Edit {
    key: String,
    revision: Option<Revision>,
    stored: UnusedUploads,
    unused: UnusedUploads,
    /// What else the edit relies on.
    conditions: Vec<Condition>,
}

impl Uploads {
    pub fn new(entities: &Entities, namespace: &EntityName) -> Self {
        Self { entities: entities.clone(), namespace: namespace.clone() }
    }

    /// Those of `chunks` that the namespace must send. Renews the unused ones among the others.
    #[boxed]
    pub async fn missing(&self, mut chunks: Vec<ChunkHash>) -> Result<Vec<ChunkHash>, EntityError> {
        if chunks.len() > MAX_CHUNKS {
            let text = format!("A request can name at most {MAX_CHUNKS} chunks.");
            return Err(EntityError::refused(ErrorCode::TooLarge, text));
        }
        let renewed = chunks.clone();
        acting(None, self.update(move |edit| edit.renew(&renewed))).await?;
        let owned = self.owned(chunks.iter().copied().collect()).await?;
        let mut skipped: BTreeSet<ChunkHash> = owned.iter().map(|(hash, _)| *hash).collect();
        for lost in self.entities.0.blobs.unavailable_chunks(owned).await {
            skipped.remove(&lost);
        }
        chunks.retain(|hash| skipped.insert(*hash));
        Ok(chunks)
    }

    /// Stores `chunk`, which the client says has `hash`, on a majority of the voters.
    ///
    /// # Errors
    /// Wrong content (400), an exceeded quota (403), a low disk or no quorum (503).
    #[boxed]
    pub async fn put(&self, hash: ChunkHash, chunk: Bytes) -> Result<(), EntityError> {
        if !(1..=CHUNK_SIZE).contains(&chunk.len()) {
            return Err(EntityError::bad_request(format!("A chunk must have 1 to {CHUNK_SIZE} bytes.")));
        }
        let content = chunk.clone();
        let actual = background::blocking(move || ChunkHash::of(&content)).await;
        if actual != hash {
            return Err(EntityError::bad_request(format!("The chunk's SHA-256 is {actual}, not {hash}.")));
        }
        self.put_within_quota(hash, chunk).await
    }

    /// Uploads a file that this node has made. Reads on the blocking pool.
    #[boxed]
    pub async fn store(&self, content: Box<dyn Read + Send>) -> Result<LargeFile, EntityError> {
        let (mut file, mut content) = (LargeFile::default(), content);
        loop {
            let next;
            (next, file, content) =
                background::blocking(move || (next_chunk(&mut content, &mut file), file, content)).await;
            match next.map_err(|error| EntityError::Internal(format!("failed to read a large file: {error}")))? {
                Some((hash, chunk)) => self.put_within_quota(hash, chunk).await?,
                None => return Ok(file),
            }
        }
    }

    /// # Errors
    /// 404 unless the namespace has the chunk.
    #[boxed]
    pub async fn get(&self, hash: ChunkHash) -> Result<Bytes, EntityError> {
        let (_, size) = self.owned(BTreeSet::from([hash])).await?.pop().ok_or_else(EntityError::missing)?;
        Ok(self.entities.0.blobs.read_once(&hash.blob(size)).await?)
    }

    #[boxed]
    pub async fn unused(&self) -> Result<UnusedUploads, EntityError> {
        self.reading(|uploads| Ok(uploads.edit()?.unused)).await
    }

    #[boxed]
    pub async fn discard_unused(&self) -> Result<(), EntityError> {
        self.update(|edit| edit.unused.0.clear()).await
    }

    /// A chunk that the quota refuses does not reach the disk.
    async fn put_within_quota(&self, hash: ChunkHash, chunk: Bytes) -> Result<(), EntityError> {
        self.entities.check_disk_space()?;
        let mut trial = self.reading(Self::edit).await?;
        trial.add(hash, chunk.len())?;
        drop(self.entities.check_quota(&trial.appended_to(MetaTxn::default())).await?);
        self.replicate(hash, chunk, DiskUse::Grows).await
    }

    /// Stores `chunk` on the voters, and lists it before they can collect it.
    #[boxed]
    async fn replicate(&self, hash: ChunkHash, chunk: Bytes, disk_use: DiskUse) -> Result<(), EntityError> {
        let size = chunk.len();
        for _ in 0..STORE_ATTEMPTS {
            let began = Instant::now();
            let voters = self.entities.0.blobs.store_chunk(hash, chunk.clone()).await?;
            let txn = MetaTxn { conditions: Vec::from_iter(voters.map(Condition::Voters)), ops: Vec::new() };
            let list = move |_: &Self, edit: &mut Edit| {
                if began.elapsed() > MAX_COPY_AGE {
                    return Err(EntityError::Unavailable("the copies of a chunk are too old".to_owned()));
                }
                edit.add(hash, size)
            };
            // The chunks of a few files would displace the whole audit trail.
            match acting(None, self.commit(txn, disk_use, list)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(_other_voters)) => self.entities.up_to_date().await?,
                Err(EntityError::Unavailable(_)) if began.elapsed() > MAX_COPY_AGE => {}
                Err(error) => return Err(error),
            }
        }
        Err(EntityError::Unavailable("the voters kept changing, or were too slow to store a chunk".to_owned()))
    }

    /// Commits a `change` that adds no chunk.
    async fn update(&self, change: impl Fn(&mut Edit) + Clone + Send + 'static) -> Result<(), EntityError> {
        let plan = move |_: &Self, edit: &mut Edit| {
            change(edit);
            Ok(())
        };
        self.commit(MetaTxn::default(), DiskUse::Shrinks, plan).await.map(drop)
    }

    /// Commits `txn` together with the edit that `plan` makes. The inner `Err` is the index of `txn`'s failed condition.
    async fn commit(
        &self,
        txn: MetaTxn,
        disk_use: DiskUse,
        plan: impl Fn(&Self, &mut Edit) -> Result<(), EntityError> + Clone + Send + 'static,
    ) -> Result<Result<(), u32>, EntityError> {
        let _guard = self.entities.0.upload_locks.of(&self.namespace).lock_owned().await;
        for _ in 0..COMMIT_ATTEMPTS {
            self.entities.up_to_date().await?;
            let (plan, base) = (plan.clone(), txn.clone());
            let planned = self.reading(move |uploads| {
                let mut edit = uploads.edit()?;
                plan(uploads, &mut edit)?;
                Ok(edit.appended_to(base))
            });
            let planned = planned.await?;
            if planned.ops.is_empty() {
                return Ok(Ok(()));
            }
            match self.entities.write(planned, disk_use).await? {
                Err(failed) if failed as usize >= txn.conditions.len() => {}
                outcome => return Ok(outcome.map(drop)),
            }
        }
        Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }

    /// Those of `wanted` that the namespace has, with their sizes.
    async fn owned(&self, wanted: BTreeSet<ChunkHash>) -> Result<Vec<(ChunkHash, u64)>, EntityError> {
        self.reading(move |uploads| Ok(Vec::from_iter(uploads.find(&uploads.edit()?.unused, wanted)?.sizes))).await
    }

    /// Blocks on the store.
    fn edit(&self) -> Result<Edit, EntityError> {
        let key = UnusedUploads::key(&self.namespace);
        let (revision, stored) = match self.entities.0.meta.get(&UnusedUploads::meta_key(&key))? {
            Some(stored) => (Some(stored.revision), decode_uploads(&stored.value)?),
            None => (None, UnusedUploads::default()),
        };
        Ok(Edit { key, revision, unused: stored.clone(), stored, conditions: Vec::new() })
    }

    async fn reading<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, EntityError> + Send + 'static,
    ) -> Result<T, EntityError> {
        let uploads = self.clone();
        self.entities.reading(move |_| read(&uploads)).await
    }
}

impl Edit {
    fn add(&mut self, hash: ChunkHash, size: usize) -> Result<(), EntityError> {
        self.unused.0.insert(hash, UnusedChunk { size: size as u64, expires_ms: next_expiry_ms() });
        if self.unused.0.len() <= MAX_CHUNKS {
            return Ok(());
        }
        let text = format!("A namespace can have at most {MAX_CHUNKS} chunks of unused uploads. {REMEDY}");
        Err(EntityError::refused(ErrorCode::Forbidden, text))
    }

    fn renew(&mut self, chunks: &[ChunkHash]) {
        let expires_ms = next_expiry_ms();
        for hash in chunks {
            self.unused.0.entry(*hash).and_modify(|chunk| chunk.expires_ms = expires_ms);
        }
    }

    fn remove(&mut self, chunks: &[(ChunkHash, u64)]) {
        for (hash, _) in chunks {
            self.unused.0.remove(hash);
        }
    }

    fn appended_to(self, mut txn: MetaTxn) -> MetaTxn {
        let Self { key, revision, stored, unused, conditions } = self;
        txn.conditions.push(UnusedUploads::unchanged(&key, revision));
        txn.conditions.extend(conditions);
        if unused != stored {
            txn.ops.push(if unused.0.is_empty() { UnusedUploads::delete(&key) } else { unused.put(&key) });
        }
        txn
    }
}

/// Writes `file` to `to`, on the blocking pool. It must belong to a stored or planned version, because this function
/// does not check who has the chunks.
#[boxed]
pub async fn copy(entities: &Entities, file: &LargeFile, to: Box<dyn Write + Send>) -> Result<(), EntityError> {
    Ok(entities.0.blobs.copy_large(file, to).await.map(drop)?)
}

/// Like [`copy`], into a mapped temporary file.
#[boxed]
pub async fn mapped(entities: &Entities, file: &LargeFile) -> Result<Bytes, EntityError> {
    Ok(entities.0.blobs.read_large(file).await?)
}

/// Discards the unused chunks of all namespaces that have expired by `now_ms`.
#[boxed]
pub(crate) async fn expire(entities: &Entities, now_ms: u64) -> Result<(), EntityError> {
    for (namespace, unused) in entities.reading(|entities| unused_uploads(&entities.0.meta)).await? {
        if unused.0.values().any(|chunk| chunk.expires_ms <= now_ms) {
            let namespace = EntityName::new(&namespace).map_err(|error| EntityError::Corrupted(error.to_string()))?;
            let uploads = Uploads::new(entities, &namespace);
            uploads.update(move |edit| edit.unused.0.retain(|_, chunk| chunk.expires_ms > now_ms)).await?;
        }
    }
    Ok(())
}

fn next_expiry_ms() -> u64 {
    clock::latest_ms() + RETENTION.as_millis() as u64
}

/// Reads a chunk and appends it to `file`. `None` at the end of `content`.
fn next_chunk(content: impl Read, file: &mut LargeFile) -> io::Result<Option<(ChunkHash, Bytes)>> {
    let mut chunk = Vec::with_capacity(CHUNK_SIZE);
    content.take(CHUNK_SIZE as u64).read_to_end(&mut chunk)?;
    Ok((!chunk.is_empty()).then(|| (file.push(&chunk), chunk.into())))
}
