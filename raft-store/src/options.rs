//! RocksDB options, chosen for a small footprint when empty, bounded resources under load and no needless writes.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode, LogLevel,
    LruCacheOptions, Options as DbOptions,
};

use crate::key_spaces::{CF_DEFAULT, CF_LOG, CF_STATE};

/// Settings of a [`crate::Store`].
#[derive(Debug, Clone)]
pub struct Options {
    /// Bytes of data, index and filter blocks kept in memory.
    pub block_cache: usize,
    /// Bytes of unflushed writes of one column family; a full buffer is written out while the next one fills.
    pub write_buffer: usize,
    /// Bytes of write-ahead log after which the oldest data in it is flushed. Also bounds the time of a restart.
    pub max_wal: u64,
    /// Free bytes below which the disk is short (see [`crate::Space`]). 0 disables monitoring.
    pub min_free: u64,
    /// Capacity of the outbox in bytes (see [`crate::Store::keep_for_later`]).
    pub outbox: u64,
    /// Faults for tests.
    pub faults: Faults,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            block_cache: 16 << 20,
            write_buffer: 16 << 20,
            max_wal: 64 << 20,
            min_free: 0,
            outbox: 1 << 30,
            faults: Faults::default(),
        }
    }
}

/// Fault injection, for tests only.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// Delay added to every flush, which simulates a slow disk.
    pub flush_delay: Duration,
    /// While true, no flush completes, which simulates an unresponsive disk.
    pub stalled: Arc<AtomicBool>,
    /// Flushes write the WAL to the operating system without an fsync, so a power loss loses acknowledged writes.
    pub no_sync: bool,
    /// The flush with this number (from 1) fails; those after it would succeed.
    pub fail_flush: Option<u64>,
    /// Installing a snapshot fails at this stage, as if the process had died there.
    pub die_at: Option<InstallStage>,
}

/// The stages of installing a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstallStage {
    /// Some of the data is in the new generation.
    Half,
    /// All data is in the new generation, but the old one is still current.
    BeforeSwitch,
    /// The new generation is current, and the old one is not deleted yet.
    AfterSwitch,
}

/// Threads for flushes and compactions, unless [`crate::Store::open_with_jobs`] sets their number.
pub(crate) const DEFAULT_BACKGROUND_JOBS: u16 = 2;

/// Size limit of the state's first level below L0. Records are appended at many points of the key space, so every L0
/// compaction rewrites this whole level. Four flushed memtables compress to about 12 MiB, and RocksDB's default of
/// 256 MiB would about double the write amplification.
const STATE_BASE_LEVEL_BYTES: u64 = 32 << 20;
/// File size in that level. Small files let older records move down without being rewritten. The size doubles with
/// each level, which keeps the number of files low.
const STATE_BASE_FILE_BYTES: u64 = 8 << 20;

/// A compaction reads about this much at most, which bounds the free space that it needs.
pub(crate) const MAX_COMPACTION_BYTES: u64 = 160 << 20;

/// Options of the database as a whole.
pub(crate) fn database(options: &Options, background_jobs: u16) -> DbOptions {
    let mut db = DbOptions::default();
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    // Appends and applies go to a WAL buffer in the process, which the flusher writes once for all waiters. Data that a
    // killed process had in the buffer was not acknowledged.
    db.set_manual_wal_flush(true);
    // A truncated tail is dropped, and other corruption is rejected. `wal/` checks the log first, because this mode
    // also treats a truncated file before a newer one, and a corrupt length in the last block, as a torn tail.
    db.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // The manifest records each closed WAL file with its synced size, so a missing or truncated file is detected.
    db.set_track_and_verify_wals_in_manifest(true);
    db.set_max_total_wal_size(options.max_wal);
    db.set_db_write_buffer_size(4 * options.write_buffer);
    db.set_max_background_jobs(background_jobs.into());
    db.set_bytes_per_sync(1 << 20);
    db.set_max_open_files(512);
    db.set_max_file_opening_threads(2);
    db.set_skip_stats_update_on_db_open(true);
    db.set_max_manifest_file_size(4 << 20);
    // RocksDB's own text log: warnings only, at most 3 files of 1 MiB.
    db.set_log_level(LogLevel::Warn);
    db.set_max_log_file_size(1 << 20);
    db.set_keep_log_file_num(3);
    // Statistics would be written to that text log every 10 minutes.
    db.set_stats_dump_period_sec(0);
    db.set_stats_persist_period_sec(0);
    db
}

/// Has 4 to 64 shards, each with its own lock. They stay large, because a block that exceeds its shard is not cached.
fn block_cache(capacity: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(capacity);
    options.set_num_shard_bits((capacity / (8 << 20)).clamp(4, 64).ilog2().cast_signed());
    Cache::new_lru_cache_opts(&options)
}

/// The column families with their options; see `key_spaces/` for their contents.
pub(crate) fn families(options: &Options) -> Vec<ColumnFamilyDescriptor> {
    let cache = block_cache(options.block_cache);
    let family = |write_buffer: usize, bloom: bool, compression: DBCompressionType| {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&cache);
        // The index is partitioned into blocks. The whole index of a large file would exceed the cache, and would be
        // read and decompressed again for every lookup.
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        table.set_metadata_block_size(16 << 10);
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_top_level_index_and_filter(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table.set_format_version(6);
        if bloom {
            // Most lookups before an `Accept` or a `Finish` are for absent keys.
            table.set_bloom_filter(10.0, false);
        }
        let mut family = DbOptions::default();
        if bloom {
            // A memtable filter, of at least 10 bits per key, saves such lookups a search of the skip list.
            family.set_memtable_whole_key_filtering(true);
            family.set_memtable_prefix_bloom_ratio(0.01);
        }
        family.set_block_based_table_factory(&table);
        family.set_write_buffer_size(write_buffer);
        family.set_max_write_buffer_number(3);
        family.set_max_compaction_bytes(MAX_COMPACTION_BYTES);
        family.set_compression_type(compression);
        family.set_level_compaction_dynamic_level_bytes(true);
        family
    };
    let mut state = family(options.write_buffer, true, DBCompressionType::Lz4);
    state.set_max_bytes_for_level_base(STATE_BASE_LEVEL_BYTES);
    state.set_target_file_size_base(STATE_BASE_FILE_BYTES);
    state.set_target_file_size_multiplier(2);
    vec![
        ColumnFamilyDescriptor::new(CF_DEFAULT, family(1 << 20, false, DBCompressionType::None)),
        ColumnFamilyDescriptor::new(CF_LOG, family(options.write_buffer, false, DBCompressionType::None)),
        ColumnFamilyDescriptor::new(CF_STATE, state),
    ]
}
