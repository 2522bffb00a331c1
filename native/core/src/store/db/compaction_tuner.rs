//! Adapts RocksDB's background work to the store's size, its backlog and the free disk space: it
//! pauses or hurries compactions, and decides which newly written files enter the block cache.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rocksdb::properties;

use super::backlog::{CompactionLoad, SmoothedBacklog};
use super::change_log_family::BlobGcSwitch;
use super::compaction_space::largest_compaction_fits;
use super::database::{Database, RECLAIM_BYTES_MIN};
use super::options::{BOTTOMMOST_DELAY_SECONDS, COMPACTION_FILES_MAX};
use crate::store::StoreOptions;

/// A store up to this size may be kept in the block cache.
const SMALL_STORE_BYTES: u64 = 128 * 1024 * 1024;
/// Free space is *ample* if any compactions fit into it. A generous estimate of their need is this
/// many table files, plus `COMPACTION_FILES_MAX` for each compaction thread.
const AMPLE_SPACE_FILES: u64 = 168;
/// Free space is also ample if it is this many times the size of the store.
const AMPLE_SPACE_FACTOR: u64 = 4;

pub(in crate::store) struct CompactionTuner {
    backlog: Mutex<SmoothedBacklog>,
    blob_gc: BlobGcSwitch,
    /// True while RocksDB's own compactions are off, because they might fill the disk.
    is_paused: AtomicBool,
    /// The free space that is ample for a store of any size.
    ample_bytes_max: u64,
    small_store_bytes_max: u64,
    /// The value of RocksDB's option `prepopulate_block_cache`.
    prepopulation: Mutex<&'static str>,
    /// True once a Redis client has written to the store since it was opened.
    pub has_redis_traffic: AtomicBool,
}

impl CompactionTuner {
    pub fn new(options: &StoreOptions) -> Self {
        let ample_files = AMPLE_SPACE_FILES + options.compaction_threads * COMPACTION_FILES_MAX;
        Self {
            backlog: Mutex::default(),
            blob_gc: BlobGcSwitch::default(),
            is_paused: AtomicBool::new(false),
            ample_bytes_max: ample_files * options.table_file_bytes,
            // Half of the cache, because the files are compressed and cached blocks are not.
            small_store_bytes_max: SMALL_STORE_BYTES.min(options.block_cache_bytes() as u64 / 2),
            prepopulation: Mutex::new("kFlushAndCompaction"),
            has_redis_traffic: AtomicBool::new(false),
        }
    }

    /// Returns the compaction backlog as of the last `adjust`.
    pub fn backlog(&self) -> f64 {
        self.backlog.lock().value
    }

    /// Measures the database, and updates its options. May write to disk.
    pub fn adjust(&self, database: &Database, now_ms: u64) {
        let store_bytes = database.int_property(properties::LIVE_SST_FILES_SIZE);
        let ample_bytes = (AMPLE_SPACE_FACTOR * store_bytes).min(self.ample_bytes_max);
        let is_space_short = database.free_bytes() < ample_bytes;
        let should_pause = is_space_short && !largest_compaction_fits(database);
        // Slower writes would not help compactions that do not run.
        let backlog = match should_pause {
            true => 0.0,
            false => compaction_load(database, store_bytes).backlog(),
        };
        self.backlog.lock().update(backlog, now_ms);
        // With little free space, a backlog could become too large to compact.
        database
            .compaction_urgency
            .set(is_space_short || self.backlog() > 0.0);
        let db = &database.db;
        if self.is_paused.swap(should_pause, Ordering::Relaxed) != should_pause {
            // The option changes even if the OPTIONS file cannot be written.
            let _ = db.set_options(&[("disable_auto_compactions", &should_pause.to_string())]);
        }
        self.adjust_to_size(database, store_bytes);
        self.blob_gc.update(db, RECLAIM_BYTES_MIN, |live_bytes| {
            let needed = live_bytes + database.unflushed_bytes() + database.table_file_bytes;
            database.free_bytes() >= needed
        });
    }

    /// A small store caches all new files, and delays the compaction of its bottommost ones. A
    /// large store does not cache the output of compactions, which is mostly old data. It caches
    /// flushed files only for Redis clients, because caching every flush stalls a bulk load.
    fn adjust_to_size(&self, database: &Database, store_bytes: u64) {
        let is_small = store_bytes <= self.small_store_bytes_max;
        let (mode, delay) = match (is_small, self.has_redis_traffic.load(Ordering::Relaxed)) {
            (true, _) => ("kFlushAndCompaction", BOTTOMMOST_DELAY_SECONDS),
            (false, true) => ("kFlushOnly", 0),
            (false, false) => ("kDisable", 0),
        };
        let has_changed = std::mem::replace(&mut *self.prepopulation.lock(), mode) != mode;
        if has_changed && database.memory_disk.is_none() {
            let table_options = format!("{{prepopulate_block_cache={mode}}}");
            // The options change even if the OPTIONS file cannot be written.
            let _ = database.db.set_options(&[
                ("block_based_table_factory", &table_options),
                ("bottommost_file_compaction_delay", &delay.to_string()),
            ]);
        }
    }
}

fn compaction_load(database: &Database, store_bytes: u64) -> CompactionLoad {
    let families = database.families().into_iter();
    let counts = families.filter_map(|family| database.level0_file_count(family));
    CompactionLoad {
        level0_files: counts.max().unwrap_or(0) as u64,
        pending_bytes: database.int_property(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
        store_bytes,
    }
}
