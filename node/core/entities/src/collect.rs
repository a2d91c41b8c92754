//! Garbage collection of unreferenced code blobs.

mod counts;
mod index;

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use protocol::command::MetaTxn;
use whisp_base::{
    background::{self, loops},
    clock,
    task::boxed,
};
use whisp_cluster::{
    blobs::{
        early::{EarlyCollector, Expired},
        files::NamedCode,
    },
    entities::named_code,
};

pub use self::{
    counts::CodeReferences,
    index::{KeptToolchains, ReferenceIndex},
};
use super::{DiskUse, Entities, EntityError, uploads};

const PERIOD: Duration = Duration::from_secs(3600);
/// How often a low disk gets a full pass. It also finds the blobs of failed writes, which change no entity.
pub const LOW_DISK_RESCAN: Duration = Duration::from_secs(60);

/// Removes the blobs that this process has seen unreferenced for a while. The index starts their grace periods, but only
/// a full pass over the stored versions removes one.
pub struct BlobCollector {
    entities: Entities,
    index: ReferenceIndex,
    tracked: EarlyCollector,
    /// The count of entity changes before the files were last listed, and the time.
    listed: Option<(u64, Instant)>,
    full_pass_at: Option<Instant>,
}

impl BlobCollector {
    pub fn new(entities: Entities, index: ReferenceIndex) -> Self {
        Self { entities, index, tracked: EarlyCollector::default(), listed: None, full_pass_at: None }
    }

    /// Removes the blobs that have been unreferenced for `retention`, unless this node is taking a backup. It makes at
    /// most one full pass in that time, however many versions are replaced.
    #[boxed]
    pub async fn collect(&mut self, retention: Duration) {
        let is_due = self.full_pass_at.is_none_or(|at| at.elapsed() >= retention);
        let grace = if is_due { retention.max(EarlyCollector::GRACE) } else { Duration::MAX };
        self.pass_unless_retained(grace).await;
    }

    /// Removes all blobs that can be removed safely. A backup protects them only until the node refuses writes.
    #[boxed]
    pub async fn collect_now(&mut self) {
        self.listed.take_if(|(_, at)| at.elapsed() >= LOW_DISK_RESCAN);
        if self.entities.0.groups.store().space().is_short() {
            self.pass(EarlyCollector::GRACE).await;
        } else {
            self.collect(Duration::ZERO).await;
        }
    }

    async fn pass_unless_retained(&mut self, grace: Duration) {
        let is_retained = self.entities.0.blobs.is_retained();
        self.pass(if is_retained { Duration::MAX } else { grace }).await;
    }

    async fn pass(&mut self, grace: Duration) {
        let changes = self.entities.0.caches.entity_changes.load(Ordering::SeqCst);
        let expired = self.tracked.expired(grace);
        if expired.is_empty() && self.listed.is_some_and(|(seen, _)| seen == changes) {
            return;
        }
        // After a failure, the next pass needs no barrier, and starts the grace periods again.
        self.listed = None;
        match self.remove_and_track(expired).await {
            Ok(removed) => {
                self.listed = Some((changes, Instant::now()));
                if removed > 0 {
                    tracing::info!(removed, "removed unreferenced code blobs");
                }
            }
            Err(error) => tracing::warn!(%error, "failed to remove unreferenced code blobs"),
        }
    }

    async fn remove_and_track(&mut self, expired: Expired) -> Result<u64, EntityError> {
        let mut tracked = std::mem::take(&mut self.tracked);
        let named = if expired.is_empty() { self.index.references().await?.blobs() } else { self.full_pass().await? };
        let blobs = self.entities.0.blobs.clone();
        let collect = move || tracked.collect(&blobs, &named, &expired).map(|removed| (tracked, removed));
        let (tracked, removed) = background::blocking(collect).await?;
        self.tracked = tracked;
        Ok(removed)
    }

    async fn full_pass(&mut self) -> Result<NamedCode, EntityError> {
        // A read index does not cover entries that are appended but uncommitted, which they stay while followers'
        // disks are full. Once this empty transaction commits, every earlier entry is committed or discarded.
        let barrier = self.entities.write(MetaTxn::default(), DiskUse::Shrinks).await?;
        barrier.map_err(|_| EntityError::Internal("a transaction without conditions was rejected".to_owned()))?;
        self.entities.up_to_date().await?;
        self.full_pass_at = Some(Instant::now());
        loops::GARBAGE.count_full_pass();
        self.entities.reading(|entities| named_code(&entities.0.meta)).await
    }
}

/// Removes abandoned uploads and blobs that have been unreferenced for a day, at startup and then hourly. Only the
/// expiry of unused chunks needs a quorum, and the periods survive restarts. Never returns.
pub async fn run(entities: Entities) {
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        ticks.tick().await;
        match entities.collect_code().await {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "removed unreferenced code blobs"),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to remove unreferenced code blobs; retrying in an hour"
                )
            }
        }
        if let Err(error) = uploads::expire(&entities, clock::unix_ms()).await {
            tracing::warn!(%error, "failed to discard expired uploads; retrying in an hour");
        }
    }
}

impl Entities {
    /// Removes code blobs that have been unreferenced for 24 hours and returns their count. Idempotent; may be slow.
    ///
    /// # Errors
    /// If entities or files cannot be read; then no file is removed that an action might name.
    pub async fn collect_code(&self) -> Result<u64, EntityError> {
        let Some(now) = clock::trusted_system_now() else { return Ok(0) };
        self.reading(move |entities| {
            let named = named_code(&entities.0.meta)?;
            Ok(entities.0.blobs.collect(&named, now)?)
        })
        .await
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::{
        fs::{File, FileTimes},
        path::Path,
        sync::Arc,
    };

    use protocol::{
        EntityName, FullyQualifiedName, ShardId,
        entity::{ExecBody, action::ActionContent, exec::CodeBody},
        limits::SystemLimits,
    };
    use raft_store::{MetaChange, Observer, Options, ShardChange, Store, Timers};
    use tokio::runtime::Handle;
    use whisp_cluster::{
        blobs::{
            CodeCache, DEFAULT_CACHE, Parts, SharedBlobs, Voters,
            files::{Blobs, UNREFERENCED_FOR, sha256},
        },
        raft::{GroupTimers, Groups},
    };
    use whisp_containers::{kinds::Kinds, manifest::Manifest};
    use whisp_transport::liveness::Members;

    use super::*;
    use crate::{EntityCaches, Setup, actions::PutAction, encryption::Keyring};

    struct Caches(Arc<EntityCaches>);

    impl Observer for Caches {
        fn meta_applied(&self, changes: &[MetaChange]) {
            self.0.meta_applied(changes);
        }

        fn shard_applied(&self, _: ShardId, _: &[ShardChange]) {}
    }

    /// Those of a node without peers. `voters`: who it is told they are; else itself.
    pub(crate) async fn entities(dir: &Path, voters: Option<Arc<dyn Voters>>) -> (Entities, Groups) {
        entities_with(dir, voters, Some(1)).await
    }

    /// `keep` is the setting `versions.keep`.
    pub(crate) async fn entities_with(
        dir: &Path,
        voters: Option<Arc<dyn Voters>>,
        keep: Option<u8>,
    ) -> (Entities, Groups) {
        let store = Store::open(&dir.join("store"), Options::default()).expect("a fresh store");
        let caches = Arc::new(EntityCaches::default());
        let timers = GroupTimers { meta: Timers::META, shards: Timers::SHARD };
        let groups = Groups::alone(store, 1, timers, Arc::new(Caches(Arc::clone(&caches)))).await;
        let groups = groups.expect("the groups start");
        let kinds = Kinds::new(&Manifest::upstream(), &["nodejs:20".to_owned()]);
        let parts = Parts {
            blobs: Blobs::open(dir.join("blobs")).expect("a folder for code"),
            cache: CodeCache::open(dir.join("copies"), DEFAULT_CACHE).expect("a folder for copies"),
            peers: groups.peers().clone(),
            voters: voters.unwrap_or_else(|| Arc::new(groups.clone())),
            catalog: Arc::new(groups.store().clone()),
        };
        let blobs = SharedBlobs::start(parts, &Handle::current());
        let (limits, keyring, members) = (SystemLimits::default().into(), Keyring::default().into(), Members::alone());
        let setup = Setup {
            groups: groups.clone(),
            caches,
            kinds,
            members,
            limits,
            blobs,
            keyring,
            data_key: None,
            kept_versions: keep.into(),
        };
        (Entities::open(setup), groups)
    }

    /// Removes all unreferenced blobs without a grace period, and counts them.
    pub(crate) fn collect(entities: &Entities) -> u64 {
        let (mut collector, named) = (EarlyCollector::default(), named_code(&entities.0.meta).unwrap());
        let mut pass = || {
            let expired = collector.expired(Duration::ZERO);
            collector.collect(&entities.0.blobs, &named, &expired).unwrap()
        };
        pass() + pass()
    }

    pub(crate) async fn put(entities: &Entities, name: &str, code: &str) {
        let code = CodeBody { bytes: code.into(), binary: false, sent: code.len() as u64 };
        let exec = ExecBody::Managed { kind: "nodejs:20".into(), main: None, code };
        let content = ActionContent { exec: Some(exec), ..ActionContent::default() };
        let put = PutAction { overwrite: true, content, settings: Default::default() };
        let name = FullyQualifiedName::parse(&format!("guest/{name}")).expect("a name");
        entities.put_action(name, put).await.expect("it is written");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn code_goes_a_day_after_the_last_action_that_names_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let (entities, groups) = entities(dir.path(), None).await;
        let [shared, replaced, earlier] = ["a", "b", "c"].map(|text| text.repeat(100 << 10));
        put(&entities, "one", &shared).await;
        put(&entities, "two", &shared).await;
        put(&entities, "three", &replaced).await;
        put(&entities, "three", &earlier).await;
        put(&entities, "three", "short").await;
        put(&entities, "one", "short").await;
        put(&entities, "one", "shorter").await;
        let files = || std::fs::read_dir(dir.path().join("blobs")).expect("the folder").flatten().collect::<Vec<_>>();
        assert_eq!(files().len(), 3);
        assert_eq!(entities.collect_code().await.expect("it can be read"), 0, "their day is not over");
        for file in files() {
            let file = File::options().write(true).open(file.path()).expect("a file");
            let then = clock::now() - 2 * UNREFERENCED_FOR;
            file.set_times(FileTimes::new().set_modified(then).set_accessed(then)).expect("its times are set");
        }
        assert_eq!(entities.collect_code().await.expect("it can be read"), 1);
        assert_eq!(entities.collect_code().await.expect("it can be read"), 0);

        let guest = EntityName::new("guest").expect("a name");
        let two = FullyQualifiedName::parse("guest/two").expect("a name");
        let kept = entities.resolve(&guest, &two).await.expect("it is there");
        let code = entities.code(&kept).await.expect("it can be read");
        assert_eq!(code.expect("it has code"), shared.as_bytes(), "another action names it still");
        let three = FullyQualifiedName::parse("guest/three").expect("a name");
        let kept = entities.resolve_version(&guest, &three, "0.0.2".parse().ok()).await.expect("the history has it");
        let code = entities.code(&kept).await.expect("it can be read");
        assert_eq!(code.expect("it has code"), earlier.as_bytes(), "an earlier version references it");
        groups.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_collector_waits_for_the_safe_grace_period_and_for_a_backup() {
        let dir = tempfile::tempdir().expect("a folder");
        let (entities, groups) = entities(dir.path(), None).await;
        let files = || std::fs::read_dir(dir.path().join("blobs")).expect("the folder").count();
        let mut collector = BlobCollector::new(entities.clone(), ReferenceIndex::observe(&groups));
        for text in ["a", "b", "c"] {
            put(&entities, "one", &text.repeat(100 << 10)).await;
            collector.collect(Duration::ZERO).await;
        }
        collector.collect(Duration::ZERO).await;
        collector.collect_now().await;
        assert_eq!(files(), 3);
        let backup = entities.0.blobs.retain();
        collector.pass_unless_retained(Duration::ZERO).await;
        assert_eq!(files(), 3, "a backup may still need the blob");
        drop(backup);
        collector.pass_unless_retained(Duration::ZERO).await;
        assert_eq!(files(), 2);
        groups.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn early_collection_keeps_the_code_of_all_versions_even_if_the_index_is_wrong() {
        let dir = tempfile::tempdir().expect("a folder");
        let (entities, groups) = entities(dir.path(), None).await;
        let versions = ["a", "b", "c"].map(|text| text.repeat(100 << 10));
        for code in &versions {
            put(&entities, "one", code).await;
        }
        let is_stored = |code: &String| dir.path().join("blobs").join(hex::encode(sha256(code.as_bytes()))).exists();
        // The index of another store stands for one that has lost all references.
        let other_dir = tempfile::tempdir().expect("a folder");
        let (_, other) = self::entities(other_dir.path(), None).await;
        let mut collector = BlobCollector::new(entities, ReferenceIndex::observe(&other));
        collector.pass(Duration::ZERO).await;
        collector.pass(EarlyCollector::GRACE).await;
        assert_eq!((versions.each_ref().map(is_stored), collector.full_pass_at), ([true; 3], None));
        collector.pass(Duration::ZERO).await;
        assert_eq!(versions.each_ref().map(is_stored), [false, true, true]);
        other.shutdown().await;
        groups.shutdown().await;
    }
}
