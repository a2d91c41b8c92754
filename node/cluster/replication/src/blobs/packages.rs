//! The packages of downloaded toolchains. They are blobs, with three differences from code:
//!
//! - They are never read into memory, because one can have hundreds of megabytes.
//! - If `meta` has a single voter, the other nodes keep them too, so that a cluster of two has two copies.
//! - If no node has one, as after a restore, it is fetched from its [`PackageOrigin`] again.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, Weak},
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::{
    NodeId,
    entity::CodeRef,
    toolchain::{CondaPackage, PinnedToolchain},
};
use whisp_base::task::boxed;

use super::{
    Cluster, NotGiven, ShareError, SharedBlobs, blocking,
    files::{BlobError, open_verified},
    missing::Hashes,
    repair::Check,
    upload::Content,
};
use crate::entities::{EntityError, references::package_blob};

/// This node's own downloads.
pub trait PackageOrigin: Send + Sync {
    /// The file of `package`, which is downloaded from the channel if necessary.
    fn file<'a>(&'a self, package: &'a CondaPackage) -> BoxFuture<'a, Result<PathBuf, String>>;
}

/// Toolchains that containers need, and that this node could get neither from a peer nor from the channel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingToolchains {
    /// Such as `nodejs 24.9.0`.
    pub names: BTreeSet<String>,
    /// The versions of actions and apps that use them.
    pub versions: BTreeSet<String>,
    /// Why one of the packages could not be fetched.
    pub cause: String,
}

#[derive(Default)]
pub(super) struct PackageState {
    origin: OnceLock<Box<dyn PackageOrigin>>,
    missing: Mutex<Option<MissingToolchains>>,
}

/// Reads packages for this node's installations. It is weak, because the [`PackageOrigin`] holds it.
pub struct PackageReader(Weak<Cluster>);

impl PackageReader {
    /// Writes `package` to the file `into`, from this node's blobs or a peer's, and checks its hash.
    ///
    /// # Errors
    /// If no reachable node has it.
    #[boxed]
    pub async fn copy(&self, package: &CondaPackage, into: &Path) -> Result<(), ShareError> {
        let cluster = self.0.upgrade().ok_or(ShareError::Stopping)?;
        let CodeRef { sha256, size, .. } = blob_of(package)?;
        let sources = [cluster.local.path(&sha256), cluster.cache.files().path(&sha256)];
        let path = into.to_owned();
        let copy_local = move || {
            let mut source = sources.iter().find_map(|source| open_verified(source, &sha256).ok()?)?;
            let copied = File::create(&path).and_then(|mut copy| io::copy(&mut source, &mut copy));
            Some(copied.map(drop).map_err(|source| BlobError::Io { doing: "write", path, source }))
        };
        match blocking(copy_local).await? {
            Some(copied) => Ok(copied?),
            None if cluster.has_others() => Ok(cluster.download_file(sha256, size, into).await?),
            None => Err(not_given(sha256, "the cluster has no other node".to_owned())),
        }
    }
}

impl SharedBlobs {
    /// Only the first call sets the origin.
    pub fn share_packages(&self, origin: Box<dyn PackageOrigin>) -> PackageReader {
        let Some(cluster) = &self.cluster else { return PackageReader(Weak::new()) };
        cluster.packages.origin.get_or_init(|| origin);
        PackageReader(Arc::downgrade(cluster))
    }

    /// Fetches the packages of `toolchains` that this node must keep and lacks, and updates
    /// [`Self::missing_toolchains`]. Returns whether it has them all. Idempotent; may take long.
    ///
    /// # Errors
    /// If the store cannot be read.
    #[boxed]
    pub async fn keep_toolchains(&self, toolchains: &[PinnedToolchain]) -> Result<bool, EntityError> {
        let Some(cluster) = &self.cluster else { return Ok(true) };
        let is_voter = cluster.is_voter();
        let toolchains = if is_voter || cluster.voters().len() == 1 { toolchains } else { &[] };
        // A node that does not vote gives up the blobs that it has not renewed.
        let check = if is_voter { Check::Length } else { Check::Whole };
        let (mut missing, mut blobs, mut is_complete) = (MissingToolchains::default(), Hashes::new(), true);
        for pin in toolchains {
            for package in &pin.packages {
                let blob = blob_of(package)?;
                let kept = match cluster.have(blob.sha256, blob.size, check).await {
                    // The next build downloads the tools that only builds need.
                    Err(ShareError::NotGiven(_)) if pin.at_runtime => cluster.import_package(package).await,
                    kept => kept.map(drop),
                };
                let Err(error) = kept else { continue };
                is_complete = false;
                if pin.at_runtime {
                    blobs.insert(blob.sha256);
                    missing.names.insert(format!("{} {}", pin.tool.as_str(), pin.version));
                    missing.cause = match error {
                        ShareError::NotGiven(error) => error.causes,
                        other => other.to_string(),
                    };
                }
                // An unreachable channel would time out for each of the other packages too.
                break;
            }
        }
        cluster.report_toolchains(missing, blobs).await?;
        Ok(is_complete)
    }

    /// What the last [`Self::keep_toolchains`] left missing.
    pub fn missing_toolchains(&self) -> Option<MissingToolchains> {
        self.cluster.as_ref()?.packages.missing.lock().clone()
    }

    /// The verified file of `package`, which is fetched first if necessary.
    ///
    /// # Errors
    /// If neither a node nor the channel has it.
    #[boxed]
    pub async fn open_package(&self, package: &CondaPackage) -> Result<File, ShareError> {
        let blob = blob_of(package)?;
        if let Some(cluster) = &self.cluster {
            match cluster.have(blob.sha256, blob.size, Check::Checksum).await {
                Err(ShareError::NotGiven(_)) => cluster.import_package(package).await,
                kept => kept.map(drop),
            }?;
        }
        let path = self.local.path(&blob.sha256);
        let open = move || File::open(&path).map_err(|source| BlobError::Io { doing: "open", path, source });
        Ok(blocking(open).await??)
    }
}

impl Cluster {
    /// The downloaded toolchains of all versions.
    pub(super) async fn toolchains(&self) -> Result<Vec<PinnedToolchain>, EntityError> {
        let catalog = Arc::clone(&self.catalog);
        blocking(move || catalog.toolchains()).await?
    }

    /// Returns once this node and a majority of `voters` have `package`. If containers need it, and the cluster has a
    /// second node, two nodes have it.
    pub(super) async fn store_package(
        self: &Arc<Self>,
        package: &CondaPackage,
        at_runtime: bool,
        voters: &[NodeId],
    ) -> Result<(), ShareError> {
        let CodeRef { sha256, size, .. } = blob_of(package)?;
        let local = self.local.clone();
        if !blocking(move || local.renew(&sha256)).await?? {
            self.import_package(package).await?;
        }
        let content = Content::Stored { size: usize::try_from(size).unwrap_or(usize::MAX) };
        if at_runtime && voters == [self.voters.here()] {
            self.send_second_copy(sha256, &content).await?;
        }
        self.store(sha256, content, voters).await
    }

    async fn send_second_copy(&self, sha256: [u8; 32], content: &Content) -> Result<(), ShareError> {
        let mut others = self.voters.nodes();
        others.retain(|node| *node != self.voters.here());
        let mut causes = Vec::new();
        for node in others {
            let Err(cause) = self.send(sha256, content, node).await else { return Ok(()) };
            causes.push(format!("node {node}: {cause}"));
        }
        if causes.is_empty() {
            return Ok(());
        }
        let causes = format!("a new toolchain needs a copy on a second node; {}", causes.join("; "));
        Err(ShareError::NoMajority { have: 1, of: 2, causes })
    }

    async fn import_package(&self, package: &CondaPackage) -> Result<(), ShareError> {
        let sha256 = blob_of(package)?.sha256;
        let Some(origin) = self.packages.origin.get() else {
            return Err(not_given(sha256, format!("this node's backend cannot download {}", package.path)));
        };
        let file = origin.file(package).await.map_err(|cause| not_given(sha256, cause))?;
        let local = self.local.clone();
        Ok(blocking(move || local.import(&sha256, &file)).await??)
    }

    async fn report_toolchains(&self, mut missing: MissingToolchains, blobs: Hashes) -> Result<(), EntityError> {
        if blobs.is_empty() {
            *self.packages.missing.lock() = None;
            return Ok(());
        }
        let catalog = Arc::clone(&self.catalog);
        missing.versions = blocking(move || catalog.versions_using(&blobs)).await??;
        let known = self.packages.missing.lock().replace(missing.clone());
        if known.is_none_or(|known| known.names != missing.names) {
            tracing::warn!(toolchains = ?missing.names, cause = missing.cause, "toolchains are missing");
        }
        Ok(())
    }
}

fn blob_of(package: &CondaPackage) -> Result<CodeRef, ShareError> {
    package_blob(package).ok_or_else(|| not_given([0; 32], format!("the hash of {} is malformed", package.path)))
}

fn not_given(sha256: [u8; 32], causes: String) -> ShareError {
    NotGiven { sha256, causes, lost: false }.into()
}
