//! The objects that a feed has reported, in bounded memory. No I/O or clock.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use sha2::{Digest, Sha256};
use whisp_s3::Object;

use super::{
    config::Change,
    sketch::{Difference, Item},
    summary::{Seconds, Summary, seconds},
};
use crate::source::SourceError;

/// Together about 300 MB, of the 512 MB that a connector has by default.
const MAX_OBJECTS: usize = 2_000_000;
const MAX_KEY_BYTES: usize = 128 << 20;

/// Shared by the feeds of this process.
pub(super) static BUDGET: Budget = Budget::new(MAX_OBJECTS, MAX_KEY_BYTES);

/// What indexes may still take.
pub(super) struct Budget {
    objects: AtomicUsize,
    key_bytes: AtomicUsize,
}

/// It does not depend on the order of listings, which is not lexicographic on all servers.
pub(super) struct Index {
    /// By [`Item::key`]. Unlike a hash table, a tree never holds two copies of itself while it grows.
    entries: BTreeMap<u64, Entry>,
    /// Always that of `entries`.
    summary: Summary,
    /// The number of the current listing.
    listing: u32,
    /// The latest time of modification after the previous listing.
    newest: Seconds,
    /// Random, so that nobody can choose keys whose hashes collide.
    salt: String,
    budget: &'static Budget,
}

struct Entry {
    version: u64,
    /// Only a deletion needs it. `None` if it exceeded the budget or is not UTF-8.
    key: Option<Box<str>>,
    modified: Seconds,
    /// The last listing that had the object.
    listing: u32,
}

/// The budget has no room for another object.
pub(super) struct Full;

/// What [`Index::rewind`] could not recover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// The keys of this many deleted objects, often none.
    Keys(usize),
    /// Which of the objects after the watermark were reported.
    Recent,
    /// Which objects were reported.
    All,
    /// What happened between CREATE and this listing, except to objects with a later time of modification.
    Start,
}

impl Index {
    pub fn new(salt: &str, watermark: Seconds, budget: &'static Budget) -> Self {
        let summary = Summary { watermark, ..Summary::default() };
        Self { entries: BTreeMap::new(), summary, listing: 0, newest: watermark, salt: salt.to_owned(), budget }
    }

    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    pub fn begin_listing(&mut self) {
        self.listing = self.listing.wrapping_add(1);
    }

    /// Records an object of the current listing, and returns how it differs from the reported one.
    pub fn observe(&mut self, object: &Object) -> Result<Option<Change>, Full> {
        let (item, modified, listing) = (self.item(object), seconds(object.modified), self.listing);
        let Some(entry) = self.entries.get_mut(&item.key) else {
            take(&self.budget.objects, 1).ok_or(Full)?;
            let key = self.budget.copy_key(object);
            self.entries.insert(item.key, Entry { version: item.version, key, modified, listing });
            self.summary.insert(item, modified);
            return Ok(Some(Change::Created));
        };
        entry.listing = listing;
        if entry.key.is_none() {
            entry.key = self.budget.copy_key(object);
        }
        if entry.version == item.version {
            return Ok(None);
        }
        self.summary.remove(Item { version: entry.version, ..item }, entry.modified);
        self.summary.insert(item, modified);
        (entry.version, entry.modified) = (item.version, modified);
        Ok(Some(Change::Changed))
    }

    /// Removes the first object from `cursor` on that the current listing lacked, and returns its key if that is known.
    /// Call it only after a complete listing.
    pub fn remove_unlisted(&mut self, cursor: &mut u64) -> Option<Option<Box<str>>> {
        *cursor = *self.entries.range(*cursor..).find(|(_, entry)| entry.listing != self.listing)?.0;
        let entry = self.entries.remove(cursor)?;
        self.summary.remove(Item { key: *cursor, version: entry.version }, entry.modified);
        self.budget.release(&entry);
        Some(entry.key)
    }

    /// Call it once every difference of a complete listing is reported. The watermark moves to the newest object of the
    /// listing before: this one may have missed objects that were written while it ran, but hardly any as old as that.
    pub fn end_listing(&mut self) {
        self.summary.has_forgotten = false;
        let newest = self.entries.values().map(|entry| entry.modified).max().unwrap_or(0);
        let watermark = std::mem::replace(&mut self.newest, newest);
        if watermark != self.summary.watermark {
            self.summarize(watermark, false);
        }
    }

    /// Takes all objects for settled, as at CREATE.
    pub fn settle(&mut self) {
        self.newest = self.entries.values().map(|entry| entry.modified).max().unwrap_or(0);
        self.summarize(self.newest, false);
    }

    /// Turns the index of the bucket's present objects into that of the `reported` ones, whose watermark it must have.
    /// An object stays only if it certainly was reported, so the next listing finds every creation and change.
    pub fn rewind(&mut self, reported: &Summary) -> Loss {
        let (present, watermark) = (&self.summary, reported.watermark);
        let loss = if let Some(starts_at) = reported.starts_at {
            self.undo(Difference::default(), starts_at.saturating_sub(1));
            Loss::Start
        } else if let Some(difference) = reported.all().difference(&present.all()) {
            Loss::Keys(self.undo(difference, Seconds::MAX))
        } else if let Some(difference) = reported.all().difference(&present.settled) {
            Loss::Keys(self.undo(difference, watermark))
        } else if let Some(difference) = reported.settled.difference(&present.settled) {
            self.undo(difference, watermark);
            Loss::Recent
        } else {
            self.undo(Difference::default(), 0);
            Loss::All
        };
        // Objects that fire again are as old as any other, so none is settled until a listing has ended.
        self.newest =
            if loss == Loss::All { 0 } else { reported.starts_at.map_or(watermark, |at| at.saturating_sub(1)) };
        self.summarize(self.newest, reported.has_forgotten || !matches!(loss, Loss::Keys(_)));
        loss
    }

    /// `difference` is between reported objects and the present ones up to `until`. Returns how many of the reported
    /// ones no longer exist.
    fn undo(&mut self, difference: Difference, until: Seconds) -> usize {
        let mut reported: HashMap<u64, u64> =
            difference.only_here.iter().map(|item| (item.key, item.version)).collect();
        let unreported: HashSet<u64> = difference.only_there.iter().map(|item| item.key).collect();
        self.entries.retain(|key, entry| {
            if let Some(version) = reported.remove(key) {
                entry.version = version;
            } else if entry.modified > until || unreported.contains(key) {
                self.budget.release(entry);
                return false;
            }
            true
        });
        reported.len()
    }

    fn summarize(&mut self, watermark: Seconds, has_forgotten: bool) {
        self.summary = Summary { watermark, has_forgotten, ..Summary::default() };
        for (&key, entry) in &self.entries {
            self.summary.insert(Item { key, version: entry.version }, entry.modified);
        }
    }

    /// Stored positions depend on these hashes.
    fn item(&self, object: &Object) -> Item {
        let finish = |hash: Sha256| u64::from_le_bytes(hash.finalize()[..8].try_into().expect("8 bytes"));
        let salted = Sha256::new_with_prefix(&self.salt);
        let key = finish(salted.clone().chain_update([u8::from(object.is_encoded)]).chain_update(&object.key));
        // Servers that list from several replicas may differ in the fractions of a second.
        let version =
            salted.chain_update(object.size.to_le_bytes()).chain_update(seconds(object.modified).to_le_bytes());
        Item { key, version: finish(version.chain_update(&object.etag)) }
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        self.entries.values().for_each(|entry| self.budget.release(entry));
    }
}

impl Budget {
    pub const fn new(objects: usize, key_bytes: usize) -> Self {
        Self { objects: AtomicUsize::new(objects), key_bytes: AtomicUsize::new(key_bytes) }
    }

    fn copy_key(&self, object: &Object) -> Option<Box<str>> {
        let fits = !object.is_encoded && take(&self.key_bytes, allocation(&object.key)).is_some();
        fits.then(|| object.key.as_str().into())
    }

    fn release(&self, entry: &Entry) {
        self.objects.fetch_add(1, Relaxed);
        self.key_bytes.fetch_add(entry.key.as_deref().map_or(0, allocation), Relaxed);
    }
}

impl From<Full> for SourceError {
    fn from(Full: Full) -> Self {
        Self(format!(
            "the namespace's S3 feeds on this node watch more than {MAX_OBJECTS} objects; delete some, or use a \
             narrower prefix"
        ))
    }
}

fn take(available: &AtomicUsize, amount: usize) -> Option<()> {
    // Only the connector's one thread uses a budget.
    available.store(available.load(Relaxed).checked_sub(amount)?, Relaxed);
    Some(())
}

fn allocation(key: &str) -> usize {
    key.len().next_multiple_of(16)
}
