//! The node's directory of toolchains. Functions that touch the disk block.
//!
//! | path | contents |
//! | --- | --- |
//! | `installed/ID/` | a complete installation; sandboxes mount `installed` |
//! | `packages/`, `index/` | package files, and the extracts of the channel's index |
//! | `kept/ID` | marks what the operator installed |
//! | `kinds/KIND` | marks a kind whose interpreter this node has had |
//! | `tmp/` | unfinished and discarded work |

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    ByteSize,
    toolchain::{CondaPackage, PinnedToolchain, TOOLCHAINS_DIR, Tool, worker::SUBDIR},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;

use super::{
    ToolchainOptions, activation,
    packages::{self, PackageStore},
};

/// The entry of `installed` that describes the host, and is rewritten at every start.
pub(super) const HOST_DIR: &str = "host";
const RECEIPT: &str = ".whisp-toolchain.json";
const MAX_PACKAGES: usize = 512;

pub(super) struct Store {
    root: PathBuf,
    pub packages: PackageStore,
    pub capacity: u64,
    /// Free disk space that is left to the database.
    pub reserve: u64,
    pub keep_unused: Duration,
    /// By ID. A clone of an `Arc` protects the installation from removal.
    installed: Mutex<BTreeMap<String, Arc<Installation>>>,
    /// The downloaded toolchains of the cluster's versions, by ID. `None` until they are known.
    in_use: Mutex<Option<BTreeMap<String, PinnedToolchain>>>,
    /// The packages of the installations and downloads that are running.
    claims: Mutex<Vec<Weak<[CondaPackage]>>>,
    /// Held from the check of an installation's size until it counts.
    committing: Mutex<()>,
    pub runtime: Handle,
}

/// Its serialized form is the receipt.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Installation {
    pub id: String,
    pub pin: PinnedToolchain,
    pub bytes: u64,
    #[serde(skip)]
    pub directory: PathBuf,
    /// Of the containers that use its programs.
    #[serde(skip)]
    pub variables: BTreeMap<String, String>,
    /// When a collection first found it unused.
    #[serde(skip)]
    unused_since: Mutex<Option<Instant>>,
}

/// A directory in `tmp`, which is removed in the background when this is dropped.
pub(super) struct Staging {
    pub path: PathBuf,
    runtime: Handle,
}

/// The name of a toolchain's directory, which is the same on every node. Stored builds contain it.
pub(super) fn id_of(pin: &PinnedToolchain) -> String {
    let hashes: String = pin.packages.iter().map(|package| package.sha256.as_str()).collect();
    format!("{}-{}-{}", pin.tool.as_str(), pin.version, hex::encode(&Sha256::digest(hashes)[..8]))
}

/// Says why this node cannot install `pin`.
pub(super) fn check_pin(pin: &PinnedToolchain) -> Result<(), String> {
    if !packages::is_name(&pin.version) || !(1..=MAX_PACKAGES).contains(&pin.packages.len()) {
        return Err(format!("it must have a plain version and 1 to {MAX_PACKAGES} packages"));
    }
    pin.packages.iter().try_for_each(packages::check)?;
    let mut subdirs = pin.packages.iter().filter_map(|package| package.path.split('/').next());
    match subdirs.find(|subdir| ![SUBDIR, "noarch"].contains(subdir)) {
        Some(other) => Err(format!("it was chosen for {other}, and this node is {SUBDIR}")),
        None => Ok(()),
    }
}

/// The tools that are installed in the store at `root`, which a running node may own.
pub fn installed_tools(root: &Path) -> Vec<Tool> {
    let entries = root.join("installed").read_dir().into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(read_receipt(&entry.path())?.pin.tool)).collect()
}

fn read_receipt(directory: &Path) -> Option<Installation> {
    serde_json::from_slice(&fs::read(directory.join(RECEIPT)).ok()?).ok()
}

impl Store {
    pub fn open(root: &Path, options: &ToolchainOptions, reserve: ByteSize) -> io::Result<Self> {
        for name in ["installed", "packages", "index", "kept", "kinds", "tmp"] {
            create_readable(&root.join(name))?;
        }
        let root = root.canonicalize()?;
        let store = Self {
            packages: PackageStore { directory: root.join("packages") },
            root,
            capacity: options.max_size.bytes(),
            reserve: reserve.bytes(),
            keep_unused: options.keep_unused,
            installed: Mutex::default(),
            in_use: Mutex::default(),
            claims: Mutex::default(),
            committing: Mutex::default(),
            runtime: Handle::current(),
        };
        for entry in fs::read_dir(store.mounted())? {
            store.load(entry?.path())?;
        }
        for entry in fs::read_dir(store.root.join("tmp"))? {
            let leftover = entry?.path();
            store.runtime.spawn_blocking(move || remove_tree(&leftover));
        }
        Ok(store)
    }

    fn load(&self, directory: PathBuf) -> io::Result<()> {
        match read_receipt(&directory) {
            Some(found) if directory.ends_with(&found.id) => drop(self.insert(Installation { directory, ..found })),
            _ => fs::rename(directory, self.temporary_path())?,
        }
        Ok(())
    }

    fn insert(&self, mut installation: Installation) -> Arc<Installation> {
        let prefix = format!("{TOOLCHAINS_DIR}/{}", installation.id);
        installation.variables = activation::variables(&installation.directory, &prefix);
        let installation = Arc::new(installation);
        self.installed.lock().insert(installation.id.clone(), Arc::clone(&installation));
        installation
    }

    pub fn mounted(&self) -> PathBuf {
        self.root.join("installed")
    }

    /// The path, without an extension, for the indexes called `name`. Those of other channels are deleted.
    pub fn index_stem(&self, name: &str) -> PathBuf {
        let directory = self.root.join("index");
        let entries = directory.read_dir().into_iter().flatten().flatten();
        entries
            .filter(|entry| !entry.path().with_extension("").ends_with(name))
            .for_each(|entry| remove_tree(&entry.path()));
        directory.join(name)
    }

    pub fn get(&self, id: &str) -> Option<Arc<Installation>> {
        let installation = self.installed.lock().get(id).cloned()?;
        *installation.unused_since.lock() = None;
        Some(installation)
    }

    pub fn installations(&self) -> Vec<Arc<Installation>> {
        self.installed.lock().values().cloned().collect()
    }

    pub fn used_bytes(&self) -> u64 {
        let installed: u64 = self.installed.lock().values().map(|installation| installation.bytes).sum();
        installed + self.packages.list().iter().map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// The bytes that `toolchains.max_size` still allows.
    pub fn room(&self) -> u64 {
        self.capacity.saturating_sub(self.used_bytes())
    }

    /// The part of [`Self::room`] that `pin` may take. Programs leave the last quarter to interpreters and compilers.
    pub fn room_for(&self, pin: &PinnedToolchain) -> u64 {
        self.room().saturating_sub(if pin.programs.is_empty() { 0 } else { self.capacity / 4 })
    }

    /// Protects the files of `packages` from collection until the result is dropped.
    pub fn claim(&self, packages: Vec<CondaPackage>) -> Arc<[CondaPackage]> {
        let claim: Arc<[CondaPackage]> = packages.into();
        self.claims.lock().push(Arc::downgrade(&claim));
        claim
    }

    /// The bytes that the disk has free above the reserve.
    pub fn room_on_disk(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.root)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(self.reserve))
    }

    fn temporary_path(&self) -> PathBuf {
        self.root.join(format!("tmp/{:016x}", rand::random::<u64>()))
    }

    pub fn staging(&self) -> Result<Staging, String> {
        let path = self.temporary_path();
        create_readable(&path).map_err(|error| format!("cannot create a directory: {error}"))?;
        Ok(Staging { path, runtime: self.runtime.clone() })
    }

    /// Publishes the installation in `staging` in one step.
    pub fn commit(&self, staging: &Staging, pin: PinnedToolchain, bytes: u64) -> io::Result<Arc<Installation>> {
        let id = id_of(&pin);
        let directory = self.mounted().join(&id);
        let installation =
            Installation { id, pin, bytes, directory, variables: BTreeMap::new(), unused_since: Mutex::default() };
        // `create_new` does not follow a link that a package has put there.
        let mut receipt = File::create_new(staging.path.join(RECEIPT))?;
        io::Write::write_all(&mut receipt, &serde_json::to_vec(&installation)?)?;
        // Without this, a power loss could leave a valid receipt beside empty files.
        rustix::fs::syncfs(receipt)?;
        let _committing = self.committing.lock();
        if bytes > self.room_for(&installation.pin) {
            return Err(io::Error::other("other installations have taken its room (toolchains.max_size)"));
        }
        fs::rename(&staging.path, &installation.directory)?;
        Ok(self.insert(installation))
    }

    pub fn is_kept(&self, id: &str) -> bool {
        self.root.join("kept").join(id).exists()
    }

    pub fn keep(&self, id: &str) -> io::Result<()> {
        File::create(self.root.join("kept").join(id))?.sync_all()
    }

    pub fn release(&self, id: &str) {
        remove_tree(&self.root.join("kept").join(id));
    }

    pub fn remember_kind(&self, kind: &str) -> io::Result<()> {
        File::create(self.root.join("kinds").join(kind)).map(drop)
    }

    pub fn remembered_kinds(&self) -> io::Result<BTreeSet<String>> {
        let entries = fs::read_dir(self.root.join("kinds"))?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    pub fn set_in_use(&self, pins: &[PinnedToolchain]) {
        let downloaded = pins.iter().filter(|pin| !pin.packages.is_empty());
        *self.in_use.lock() = Some(downloaded.map(|pin| (id_of(pin), pin.clone())).collect());
    }

    pub fn in_use(&self) -> Vec<PinnedToolchain> {
        self.in_use.lock().iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Whether a version may use it.
    pub fn is_in_use(&self, id: &str) -> bool {
        self.in_use.lock().as_ref().is_none_or(|in_use| in_use.contains_key(id))
    }

    /// Removes what has been unused for `grace`.
    pub fn collect(&self, grace: Duration) -> io::Result<()> {
        let ids: Vec<_> = self.installed.lock().keys().cloned().collect();
        for id in ids {
            self.remove_if_unused(&id, grace)?;
        }
        self.collect_packages(grace);
        Ok(())
    }

    /// Returns whether the installation is gone.
    pub fn remove_if_unused(&self, id: &str, grace: Duration) -> io::Result<bool> {
        let is_wanted = self.is_kept(id) || self.is_in_use(id);
        let mut installed = self.installed.lock();
        let Some(installation) = installed.get(id) else { return Ok(true) };
        if is_wanted || Arc::strong_count(installation) > 1 {
            *installation.unused_since.lock() = None;
            return Ok(false);
        }
        if installation.unused_since.lock().get_or_insert_with(Instant::now).elapsed() < grace {
            return Ok(false);
        }
        let discarded = self.temporary_path();
        if installation.directory.exists() {
            fs::rename(&installation.directory, &discarded)?;
        }
        installed.remove(id);
        drop(installed);
        // The rename must be durable before the first file is deleted.
        File::open(self.mounted())?.sync_all()?;
        remove_tree(&discarded);
        tracing::info!(id, "unused toolchain removed");
        Ok(true)
    }

    pub fn collect_packages(&self, grace: Duration) {
        // Read first, because a claim ends only after its installation is listed. The lock delays new claims.
        let mut claims = self.claims.lock();
        claims.retain(|claim| claim.strong_count() > 0);
        let claimed: Vec<_> = claims.iter().filter_map(Weak::upgrade).collect();
        let spared = claimed.iter().flat_map(|packages| packages.iter());
        let (installations, in_use) = (self.installations(), self.in_use());
        let pins = installations.iter().map(|installation| &installation.pin).chain(&in_use);
        let needed: BTreeSet<_> = pins.flat_map(|pin| &pin.packages).chain(spared).map(|it| &it.sha256).collect();
        for (hash, _) in self.packages.list() {
            let path = self.packages.directory.join(&hash);
            if !needed.contains(&hash) && age(&path).unwrap_or_default() >= grace {
                remove_tree(&path);
            }
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        self.runtime.spawn_blocking(move || remove_tree(&path));
    }
}

/// The time since the file was written. `None` if it is absent or dated in the future.
pub(super) fn age(path: &Path) -> Option<Duration> {
    whisp_base::clock::system_now().duration_since(path.metadata().ok()?.modified().ok()?).ok()
}

/// Creates a directory whose mode does not depend on the umask.
pub(super) fn create_readable(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

/// Removes a file or a directory, if it exists.
pub(super) fn remove_tree(path: &Path) {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(path = %path.display(), %error, "failed to remove toolchain files");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(version: &str, path: &str) -> PinnedToolchain {
        let packages = vec![CondaPackage { path: path.to_owned(), sha256: "a".repeat(64), size: 1 }];
        PinnedToolchain {
            tool: Tool::Go,
            version: version.to_owned(),
            at_runtime: false,
            packages,
            programs: Vec::new(),
        }
    }

    #[test]
    fn the_stored_form_is_frozen() {
        whisp_testkit::frozen::assert_sample::<Installation>("toolchain-installation");
        whisp_testkit::frozen::assert_sample::<Vec<protocol::toolchain::Tool>>("tools");
    }

    #[test]
    fn an_id_is_stable_and_a_pin_names_nothing_outside_the_store_or_the_channel() {
        assert_eq!(id_of(&pin("1.2", "noarch/a.conda")), "go-1.2-ffe054fe7ae0cb6d");
        assert_eq!(check_pin(&pin("1.2", "noarch/a.conda")), Ok(()));
        for wrong in [pin("1/../..", "noarch/a"), pin("1", "noarch/../../a"), pin("1", "../a"), pin("1", "osx-64/a")] {
            assert!(check_pin(&wrong).is_err(), "{wrong:?}");
        }
    }

    #[tokio::test]
    async fn only_what_nobody_holds_keeps_or_uses_is_collected() {
        let root = tempfile::tempdir().unwrap();
        let open = || Store::open(root.path(), &ToolchainOptions::default(), ByteSize(0)).unwrap();
        let versions =
            |store: &Store| store.installations().iter().map(|it| it.pin.version.clone()).collect::<String>();
        let store = open();
        let add = |version| store.commit(&store.staging().unwrap(), pin(version, "noarch/a"), 1).unwrap();
        let _held = add("1");
        store.keep(&add("2").id).unwrap();
        let used = add("3").pin.clone();
        add("4");
        store.collect(Duration::ZERO).unwrap();
        assert_eq!(versions(&store), "1234", "the versions in use are not known yet");
        store.set_in_use(&[used]);
        store.collect(Duration::from_secs(3600)).unwrap();
        assert_eq!(versions(&store), "1234");
        store.collect(Duration::ZERO).unwrap();
        assert_eq!([versions(&store), versions(&open())], ["123", "123"]);
    }
}
