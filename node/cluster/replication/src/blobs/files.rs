//! Action code that is too large for the log: files named by their SHA-256, under `blobs` in the data directory.
//! [`crate::blobs`] replicates them.
//!
//! Writes are atomic: a temporary file is fsynced and renamed, and the directory fsynced, *before* the action that
//! references it is proposed. Actions can share a file, so deleting an action leaves it. [`Blobs::collect`] removes
//! files that have been unreferenced for 24 hours; each upload restarts that period. Normally,
//! [`super::early`] removes them sooner.

use std::{
    fs::{self, File, FileTimes, Metadata},
    io::{self, Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, FileExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_store::mistakes::{Mistake, makes};
use sha2::{Digest, Sha256};
use whisp_base::mapped;

use super::{early::RetentionGuard, snapshots::Snapshots};
#[doc(inline)]
pub use crate::{blob_error::BlobError, entities::references::NamedCode};

/// Retention of unreferenced files.
pub const UNREFERENCED_FOR: Duration = Duration::from_secs(24 * 3600);
/// Retention of abandoned uploads.
const UNFINISHED_FOR: Duration = Duration::from_secs(3600);
/// File name prefix of incomplete uploads.
const UNFINISHED: &str = "new-";
/// The modification time that marks a file whose checksum was wrong.
pub(super) const DAMAGED: SystemTime = SystemTime::UNIX_EPOCH;

/// The hash that names code.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

/// `bytes` in hexadecimal digits, as in the names of files.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// The code files of this node. Cheap to clone; all methods may wait for the disk.
#[derive(Debug, Clone)]
pub struct Blobs(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    /// False: nothing is fsynced, so a crash may take or tear files.
    durable: bool,
    /// Serializes renewal and removal, so that an upload never relies on a file that is being removed.
    renewing: Mutex<()>,
    retention: RetentionGuard,
    snapshots: Snapshots,
}

/// Metadata of a blob file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    pub modified: SystemTime,
    pub size: u64,
    pub sha256: [u8; 32],
}

/// Creates `dir` with owner-only access, to keep action code private.
fn make_private(dir: &Path) -> Result<(), BlobError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed("create", dir))
}

impl Blobs {
    /// Files under `dir`, which is made if it is not there.
    ///
    /// # Errors
    /// If it cannot be made.
    pub fn open(dir: PathBuf) -> Result<Self, BlobError> {
        make_private(&dir)?;
        if let Some(parent) = dir.parent() {
            sync_dir(parent)?;
        }
        Ok(Self(Arc::new(Inner {
            dir,
            durable: true,
            renewing: Mutex::new(()),
            retention: RetentionGuard::default(),
            snapshots: Snapshots::default(),
        })))
    }

    /// Like [`Self::open`], without fsync: cached blobs need not survive a crash.
    pub(crate) fn open_copies(dir: PathBuf) -> Result<Self, BlobError> {
        make_private(&dir)?;
        Ok(Self(Arc::new(Inner {
            dir,
            durable: false,
            renewing: Mutex::new(()),
            retention: RetentionGuard::default(),
            snapshots: Snapshots::default(),
        })))
    }

    /// Stores `bytes`, whose hash is `sha256`, durably.
    ///
    /// # Errors
    /// On a disk error.
    pub fn store(&self, sha256: &[u8; 32], bytes: &[u8]) -> Result<(), BlobError> {
        if self.renew(sha256)? {
            return Ok(());
        }
        self.recreate_dir()?;
        let unfinished = self.unfinished(uuid::Uuid::new_v4().as_bytes());
        let written = (|| {
            let mut file = File::create_new(&unfinished).map_err(failed("create", &unfinished))?;
            file.write_all(bytes).map_err(failed("write", &unfinished))?;
            self.place(&file, &unfinished, sha256)
        })();
        if written.is_err() {
            // Best effort: a partial file would waste disk space.
            let _ = fs::remove_file(&unfinished);
        }
        written
    }

    /// Like [`Self::store`], for the content of the file `source`, which is verified.
    pub(super) fn import(&self, sha256: &[u8; 32], source: &Path) -> Result<(), BlobError> {
        let mut source = File::open(source).map_err(failed("open", source))?;
        let (upload, path) = self.begin_upload()?;
        if let Err(error) = File::create_new(&path).and_then(|mut copy| io::copy(&mut source, &mut copy)) {
            let _ = fs::remove_file(&path);
            return Err(failed("write", &path)(error));
        }
        self.finish(&upload, sha256)
    }

    /// The ID of a new upload, and the file to write before [`Self::finish`].
    pub(super) fn begin_upload(&self) -> Result<([u8; 16], PathBuf), BlobError> {
        self.recreate_dir()?;
        let upload = *uuid::Uuid::new_v4().as_bytes();
        Ok((upload, self.unfinished(&upload)))
    }

    /// Writes a part of an upload, at `offset` bytes from its beginning.
    ///
    /// # Errors
    /// On a disk error.
    pub fn write_part(&self, upload: &[u8; 16], offset: u64, chunk: &[u8]) -> Result<(), BlobError> {
        self.recreate_dir()?;
        let path = self.unfinished(upload);
        let file = File::options().write(true).create(true).truncate(false).open(&path);
        file.and_then(|file| file.write_all_at(chunk, offset)).map_err(failed("write", &path))
    }

    /// Ends an upload: its parts are the code `sha256`, which is stored durably when this returns.
    ///
    /// # Errors
    /// On a checksum mismatch or an I/O error. The upload is then discarded.
    pub fn finish(&self, upload: &[u8; 16], sha256: &[u8; 32]) -> Result<(), BlobError> {
        let path = self.unfinished(upload);
        let finished = (|| {
            let mut file = File::open(&path).map_err(failed("open", &path))?;
            if hash_of_file(&mut file).map_err(failed("read", &path))? != *sha256 {
                return Err(BlobError::Mistaken(*sha256));
            }
            self.place(&file, &path, sha256)
        })();
        if finished.is_err() {
            let _ = fs::remove_file(&path);
        }
        finished
    }

    /// The bytes named `sha256`.
    ///
    /// # Errors
    /// If the file is missing, unreadable or corrupted.
    pub fn read(&self, sha256: &[u8; 32]) -> Result<Vec<u8>, BlobError> {
        let path = self.path(sha256);
        let bytes = fs::read(&path).map_err(failed("read", &path))?;
        if self::sha256(&bytes) == *sha256 { Ok(bytes) } else { Err(BlobError::Corrupted(path)) }
    }

    /// Like [`Self::read`], but a large blob stays on disk if a copy of it fits into `room` bytes.
    pub(super) fn load(&self, sha256: &[u8; 32], room: u64) -> Result<Bytes, BlobError> {
        let in_memory = || self.read(sha256).map(Bytes::from);
        match self.look(sha256).filter(|file| file.size > mapped::MAX_IN_MEMORY) {
            None => in_memory(),
            Some(file) if file.size > room => self.0.snapshots.get(*sha256, in_memory),
            Some(_) => self.0.snapshots.get(*sha256, || match self.map_copy(sha256) {
                Ok(copy) => copy.ok_or_else(|| BlobError::Corrupted(self.path(sha256))),
                // The blob itself may be intact.
                Err(error) => {
                    tracing::warn!(%error, "failed to copy code blob; reading it into memory");
                    in_memory()
                }
            }),
        }
    }

    /// Maps a private copy of the blob. `None` if its checksum is wrong.
    fn map_copy(&self, sha256: &[u8; 32]) -> io::Result<Option<Bytes>> {
        let mut copy = mapped::create_unnamed(&self.unfinished(uuid::Uuid::new_v4().as_bytes()))?;
        io::copy(&mut File::open(self.path(sha256))?, &mut copy)?;
        copy.rewind()?;
        // Verified by reading, because a disk error in a mapping is a signal.
        if hash_of_file(&mut copy)? != *sha256 {
            return Ok(None);
        }
        // SAFETY: the file has no name and no other descriptor.
        unsafe { mapped::map(&copy) }.map(Some)
    }

    /// Up to `most` bytes starting at `offset`, unverified. `None`: there is no such file.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read_part(&self, sha256: &[u8; 32], offset: u64, most: usize) -> Result<Option<Vec<u8>>, BlobError> {
        let path = self.path(sha256);
        let read: io::Result<Vec<u8>> = (|| {
            let file = File::open(&path)?;
            let left = file.metadata()?.len().saturating_sub(offset);
            let mut chunk = vec![0; usize::try_from(left).map_or(most, |left| left.min(most))];
            file.read_exact_at(&mut chunk, offset)?;
            Ok(chunk)
        })();
        match read {
            Ok(chunk) => Ok(Some(chunk)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &path)(error)),
        }
    }

    /// Length and time of the file, if it is there.
    pub(crate) fn look(&self, sha256: &[u8; 32]) -> Option<Listed> {
        let file = fs::metadata(self.path(sha256)).ok()?;
        Some(Listed { modified: file.modified().ok()?, size: file.len(), sha256: *sha256 })
    }

    /// Verifies the file and restarts its retention period. False if it is missing or damaged.
    ///
    /// # Errors
    /// If it cannot be opened or synced.
    pub fn renew(&self, sha256: &[u8; 32]) -> Result<bool, BlobError> {
        // Touch first, so that the file is not collected while it is verified.
        let Some(mut file) = self.touch(sha256)? else { return Ok(false) };
        let path = self.path(sha256);
        // Some file systems report corruption as a read error.
        let unreadable = |error: &io::Error| {
            tracing::warn!(file = %path.display(), %error, "failed to read code blob");
        };
        if !hash_of_file(&mut file).inspect_err(unreadable).is_ok_and(|found| found == *sha256) {
            // A recent modification time would mark the file as verified.
            file.set_modified(DAMAGED).map_err(failed("renew", &path))?;
            return Ok(false);
        }
        // The new time must survive a crash, and the rename that created the file may not be synced yet.
        self.sync(&file, &path)?;
        Ok(true)
    }

    /// Sets the file's modification time to now. `None`: there is no such file.
    pub(crate) fn touch(&self, sha256: &[u8; 32]) -> Result<Option<File>, BlobError> {
        let path = self.path(sha256);
        let _renewing = self.0.renewing.lock();
        let file = match File::options().read(true).write(true).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed("open", &path)(error)),
        };
        file.set_modified(whisp_base::clock::system_now()).map_err(failed("renew", &path))?;
        Ok(Some(file))
    }

    /// Removes files that were neither stored nor seen in `named` during the [`UNREFERENCED_FOR`] before `now`, and
    /// returns their number. Idempotent. `named`: all referenced blobs, read after this node applied every write it
    /// acknowledged.
    ///
    /// # Errors
    /// If the directory cannot be read. A file that cannot be removed is logged and left for the next time.
    pub fn collect(&self, named: &NamedCode, now: SystemTime) -> Result<u64, BlobError> {
        self.each(|path, hash, file| {
            let Some(hash) = hash else { return remove_if(is_older(file.modified()?, now, UNFINISHED_FOR), path) };
            if named.contains_key(hash) && !makes(Mistake::CollectsNamedCode) {
                // The access time records when the file was last seen referenced.
                File::open(path)?.set_times(FileTimes::new().set_accessed(now))?;
                return Ok(false);
            }
            remove_if(is_older(file.modified()?.max(file.accessed()?), now, UNREFERENCED_FOR), path)
        })
    }

    /// Moves all files that were last stored more than [`UNREFERENCED_FOR`] before `now` to `other`, on the same disk, and
    /// returns their number.
    ///
    /// # Errors
    /// As for [`Blobs::collect`].
    pub(crate) fn hand_over(&self, other: &Self, now: SystemTime) -> Result<u64, BlobError> {
        self.each(|path, hash, file| match hash {
            Some(hash) if is_older(file.modified()?, now, UNREFERENCED_FOR) => {
                fs::rename(path, other.path(hash)).map(|()| true)
            }
            _ => Ok(false),
        })
    }

    /// Does `act` to every file, those of unfinished uploads included, and counts those for which it answers true.
    fn each(
        &self,
        mut act: impl FnMut(&Path, Option<&[u8; 32]>, &Metadata) -> io::Result<bool>,
    ) -> Result<u64, BlobError> {
        let dir = &self.0.dir;
        let mut done = 0;
        for entry in fs::read_dir(dir).map_err(failed("list", dir))? {
            let entry = entry.map_err(failed("list", dir))?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            let hash = hash_of(name);
            if hash.is_none() && !name.starts_with(UNFINISHED) {
                // Not ours.
                continue;
            }
            let _renewing = self.0.renewing.lock();
            match entry.metadata().and_then(|file| act(&entry.path(), hash.as_ref(), &file)) {
                Ok(acted) => done += u64::from(acted),
                // It was renamed or removed meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(file = name, %error, "failed to remove expired code blob")
                }
            }
        }
        Ok(done)
    }

    /// All complete files, in no order.
    pub(crate) fn list(&self) -> Result<Vec<Listed>, BlobError> {
        let dir = &self.0.dir;
        let mut files = Vec::new();
        for entry in fs::read_dir(dir).map_err(failed("list", dir))? {
            let entry = entry.map_err(failed("list", dir))?;
            let Some(sha256) = entry.file_name().to_str().and_then(hash_of) else { continue };
            // The file may have been removed since the listing.
            let Ok(file) = entry.metadata() else { continue };
            files.push(Listed { modified: file.modified().map_err(failed("list", dir))?, size: file.len(), sha256 });
        }
        Ok(files)
    }

    pub(crate) fn remove(&self, sha256: &[u8; 32]) -> Result<(), BlobError> {
        let path = self.path(sha256);
        fs::remove_file(&path).map_err(failed("remove", &path))
    }

    /// Removes the file unless it was stored or renewed after it was listed as `file`. Returns whether it was removed.
    pub(crate) fn remove_unmodified(&self, file: &Listed) -> Result<bool, BlobError> {
        let _renewing = self.0.renewing.lock();
        if self.look(&file.sha256) != Some(*file) {
            return Ok(false);
        }
        match self.remove(&file.sha256) {
            // The cache may have evicted it.
            Err(error) if error.is_missing() => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// Lets uploads and repairs succeed after someone has deleted the directory.
    fn recreate_dir(&self) -> Result<(), BlobError> {
        if self.0.dir.is_dir() {
            return Ok(());
        }
        make_private(&self.0.dir)?;
        self.0.dir.parent().map_or(Ok(()), sync_dir)
    }

    /// Renames the completed temporary file to its final name.
    fn place(&self, file: &File, unfinished: &Path, sha256: &[u8; 32]) -> Result<(), BlobError> {
        if self.0.durable {
            file.sync_all().map_err(failed("sync", unfinished))?;
        }
        let path = self.path(sha256);
        {
            // The collector may be about to remove an old, damaged file of that name.
            let _renewing = self.0.renewing.lock();
            fs::rename(unfinished, &path).map_err(failed("rename to", &path))?;
        }
        if self.0.durable { sync_dir(&self.0.dir) } else { Ok(()) }
    }

    fn sync(&self, file: &File, path: &Path) -> Result<(), BlobError> {
        if self.0.durable {
            file.sync_all().map_err(failed("sync", path))?;
            sync_dir(&self.0.dir)?;
        }
        Ok(())
    }

    pub(super) fn snapshots(&self) -> &Snapshots {
        &self.0.snapshots
    }

    pub(super) fn retention(&self) -> &RetentionGuard {
        &self.0.retention
    }

    pub(crate) fn path(&self, sha256: &[u8; 32]) -> PathBuf {
        self.0.dir.join(hex(sha256))
    }

    fn unfinished(&self, upload: &[u8; 16]) -> PathBuf {
        self.0.dir.join(format!("{UNFINISHED}{}", hex(upload)))
    }
}

/// Opens `path` if its content has the hash `sha256`.
///
/// # Errors
/// If it cannot be read.
pub fn open_verified(path: &Path, sha256: &[u8; 32]) -> io::Result<Option<File>> {
    let mut file = File::open(path)?;
    let is_intact = hash_of_file(&mut file)? == *sha256;
    file.rewind()?;
    Ok(is_intact.then_some(file))
}

fn hash_of_file(file: &mut File) -> io::Result<[u8; 32]> {
    let mut hasher = Sha256::new();
    let mut chunk = vec![0; 64 << 10];
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hasher.finalize().into()),
            n => hasher.update(&chunk[..n]),
        }
    }
}

fn hash_of(name: &str) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(name).ok()
}

/// A name is durable once its directory is.
fn sync_dir(dir: &Path) -> Result<(), BlobError> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed("sync", dir))
}

fn is_older(time: SystemTime, now: SystemTime, than: Duration) -> bool {
    // A time in the future counts as recent.
    now.duration_since(time).is_ok_and(|age| age > than)
}

fn remove_if(is_over: bool, path: &Path) -> io::Result<bool> {
    if is_over {
        fs::remove_file(path)?;
    }
    Ok(is_over)
}

fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BlobError + use<> {
    let path = path.to_owned();
    move |source| BlobError::Io { doing, path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blobs() -> (tempfile::TempDir, Blobs) {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(dir.path().join("blobs")).unwrap();
        (dir, blobs)
    }

    fn store(blobs: &Blobs, code: &[u8]) -> [u8; 32] {
        let hash = sha256(code);
        blobs.store(&hash, code).unwrap();
        hash
    }

    fn age(blobs: &Blobs, hash: &[u8; 32], by: Duration) {
        let file = File::options().write(true).open(blobs.path(hash)).unwrap();
        let then = whisp_base::clock::now() - by;
        file.set_times(FileTimes::new().set_modified(then).set_accessed(then)).unwrap();
    }

    const LONG: Duration = Duration::from_secs(25 * 3600);

    #[test]
    fn stored_code_reads_back_and_leaves_nothing_else() {
        let (_dir, blobs) = blobs();
        let hash = store(&blobs, b"code");
        assert_eq!(store(&blobs, b"code"), hash);
        assert_eq!(blobs.read(&hash).unwrap(), b"code");
        assert_eq!(fs::read_dir(&blobs.0.dir).unwrap().count(), 1);
        assert!(matches!(blobs.read(&[0; 32]), Err(BlobError::Io { .. })));
    }

    #[test]
    fn code_comes_and_goes_in_parts() {
        let (_dir, blobs) = blobs();
        let hash = sha256(b"a long text");
        let upload = [7; 16];
        blobs.write_part(&upload, 0, b"a long").unwrap();
        assert_eq!(blobs.read_part(&hash, 0, 100).unwrap(), None, "it is not there before its end");
        blobs.write_part(&upload, 6, b" text").unwrap();
        blobs.finish(&upload, &hash).unwrap();
        assert_eq!(blobs.read(&hash).unwrap(), b"a long text");
        for (offset, part) in [(0, "a lo"), (4, "ng t"), (8, "ext"), (11, ""), (12, "")] {
            assert_eq!(blobs.read_part(&hash, offset, 4).unwrap().unwrap(), part.as_bytes(), "behind {offset}");
        }
        blobs.write_part(&upload, 0, b"another text").unwrap();
        assert!(matches!(blobs.finish(&upload, &hash), Err(BlobError::Mistaken(named)) if named == hash));
        assert!(matches!(blobs.finish(&[8; 16], &hash), Err(error) if error.is_missing()));
        assert_eq!(fs::read_dir(&blobs.0.dir).unwrap().count(), 1, "nothing is left of what was refused");
    }

    #[test]
    fn damage_is_noticed_and_repaired_by_an_upload() {
        let (_dir, blobs) = blobs();
        let hash = store(&blobs, b"code");
        fs::write(blobs.path(&hash), b"c0de").unwrap();
        assert!(matches!(blobs.read(&hash), Err(BlobError::Corrupted(_))));
        store(&blobs, b"code");
        assert_eq!(blobs.read(&hash).unwrap(), b"code");
    }

    #[test]
    fn only_what_nobody_has_named_for_a_day_is_collected() {
        let (_dir, blobs) = blobs();
        let [named, young, old, renewed] = ["named", "young", "old", "renewed"].map(|code| {
            let hash = store(&blobs, code.as_bytes());
            if code != "young" {
                age(&blobs, &hash, LONG);
            }
            hash
        });
        store(&blobs, b"renewed");
        let torn = blobs.0.dir.join("new-torn");
        File::create(&torn).unwrap().set_modified(whisp_base::clock::now() - LONG).unwrap();
        let foreign = blobs.0.dir.join("README");
        File::create(&foreign).unwrap().set_modified(whisp_base::clock::now() - LONG).unwrap();

        let referenced = NamedCode::from([(named, 5)]);
        assert_eq!(blobs.collect(&referenced, whisp_base::clock::now()).unwrap(), 2, "the old one and the torn one");
        assert_eq!(blobs.collect(&referenced, whisp_base::clock::now()).unwrap(), 0);
        assert!([named, young, renewed].iter().all(|hash| blobs.read(hash).is_ok()));
        assert!(blobs.read(&old).is_err() && !torn.exists() && foreign.exists());

        // However long ago it was stored, its day begins when nobody names it any more.
        let later = |hours: u64| whisp_base::clock::now() + Duration::from_secs(hours * 3600);
        assert_eq!(blobs.collect(&NamedCode::new(), later(23)).unwrap(), 0);
        assert!(blobs.read(&named).is_ok());
        assert_eq!(blobs.collect(&NamedCode::new(), later(25)).unwrap(), 3);
    }
}
