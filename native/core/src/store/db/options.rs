//! The options of a store, and the RocksDB configuration derived from them.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DataBlockIndexType, LogLevel,
    Options,
};

use super::backlog::{
    L0_COMPACTION_TRIGGER, L0_SLOWDOWN_TRIGGER, L0_STOP_TRIGGER, PENDING_SLOWDOWN_BYTES,
};
use super::change_log_family;
use super::compaction_throttle::CompactionUrgency;
use crate::command::limits;
use crate::store::{MemoryDisk, StoreError};
use crate::sys::Quota;

const MIB: u64 = 1024 * 1024;

/// RocksDB compacts a large range in parts of at most this many table files, and deletes the input
/// files after each part.
pub(super) const COMPACTION_FILES_MAX: u64 = 25;
const COMPACTION_THREADS_MAX: u64 = 16;
/// Concurrent compactions may take at most `1 / COMPACTION_SPACE_DIVISOR` of the disk.
const COMPACTION_SPACE_DIVISOR: u64 = 16;

/// The size of a sliding window over the entries of a table file. RocksDB compacts the file early
/// if a window has too many tombstones. A scan has to skip each tombstone, which is slow for a
/// queue that is consumed from its head.
pub(in crate::store) const DELETIONS_WINDOW: usize = 8 * 1024;
/// The number of tombstones in one window that triggers the compaction.
const DELETIONS_IN_WINDOW: usize = 6 * 1024;

/// How long RocksDB waits before it rewrites a file that has no older file below it. This applies
/// only to a small store; in a large one, it would just postpone the work.
pub(super) const BOTTOMMOST_DELAY_SECONDS: u32 = 600;

/// The partition size of a table file's index and filter.
const METADATA_BLOCK_BYTES: usize = 16 * 1024;

/// RocksDB's cache of open files has one internal shard for this many files, up to its default
/// number of shards.
const OPEN_FILES_PER_CACHE_SHARD: i32 = 16;
const OPEN_FILE_CACHE_SHARDS_MAX: i32 = 64;
/// The most threads among which RocksDB divides one compaction.
const SUBCOMPACTIONS_MAX: u64 = 4;
/// The target size of the first level below level 0, in table files.
const BASE_LEVEL_FILES: u64 = 8;
/// Fixed, so that an upgrade of RocksDB does not change the format of new table files.
const TABLE_FORMAT_VERSION: i32 = 5;

/// The `RowCache` initializes its whole hash table when it is first used, which pauses reads.
const ROW_CACHE_BYTES_MAX: usize = 128 * MIB as usize;

/// The compression of table blocks. Tests of disk usage turn it off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Lz4,
}

/// Limits for executing commands and for the snapshots of paged scans. `sessions_max` and
/// `delete_range_keys_max` affect the results of commands and must be equal on all replicas, so
/// only tests may change them.
#[derive(Clone, Copy, Debug)]
pub struct StoreLimits {
    /// The most client sessions per Raft group.
    pub sessions_max: usize,
    /// The most keys that one delete-range command may delete.
    pub delete_range_keys_max: usize,
    /// A delete-range command that deletes at least this many keys writes a range tombstone.
    pub range_tombstone_keys_min: usize,
    /// The most RocksDB snapshots that scans may keep open (*pin*) between their pages.
    pub read_snapshots_max: usize,
    /// A snapshot that a scan has pinned is released after this long without use.
    pub read_snapshot_idle_ms: u64,
}

impl Default for StoreLimits {
    fn default() -> StoreLimits {
        StoreLimits {
            sessions_max: limits::SESSIONS_MAX,
            delete_range_keys_max: limits::DELETE_RANGE_KEYS_MAX,
            range_tombstone_keys_min: 8 * 1024,
            read_snapshots_max: 64,
            read_snapshot_idle_ms: 30_000,
        }
    }
}

#[derive(Clone)]
pub struct StoreOptions {
    /// Three quarters go to RocksDB's block cache (blocks, indexes and filters), and one quarter,
    /// up to a limit, to eraft's own cache of recently read keys and values, the `RowCache`. Redis
    /// collections take up to half of the total from the block cache, for their `PageBuffer`s.
    pub cache_bytes: usize,
    /// The memtable size at which eraft starts a flush. RocksDB's own limit is a fallback at twice
    /// this size, so the next memtable may grow that large during the flush.
    pub memtable_bytes: usize,
    /// The size of the table files that a compaction writes. The levels scale with it.
    pub table_file_bytes: u64,
    /// The file system's quota, which limits the free space for flushes and compactions.
    pub quota: Quota,
    pub compression: Compression,
    pub max_open_files: i32,
    /// The most concurrent compactions. All stores of the process share their threads.
    pub compaction_threads: u64,
    /// The in-memory disk to use, or `None` for real files.
    pub memory_disk: Option<MemoryDisk>,
    /// The seed for the ids of the snapshots that scans pin, and for the `RowCache`. It must be
    /// random for each start, so that no id from another node or an earlier start matches here.
    pub random_seed: u64,
    /// False for a damaged store. See `Store::stop_compactions`.
    pub compacts: bool,
    pub limits: StoreLimits,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions {
            cache_bytes: 256 * MIB as usize,
            memtable_bytes: 64 * MIB as usize,
            table_file_bytes: 64 * MIB,
            quota: Quota::default(),
            compression: Compression::Lz4,
            max_open_files: 1024,
            compaction_threads: 1,
            memory_disk: None,
            random_seed: 0,
            compacts: true,
            limits: StoreLimits::default(),
        }
    }
}

pub(super) struct RocksDbOptions {
    /// The options of the database and of its default column family.
    pub database: Options,
    pub change_log_family: Options,
    pub block_cache: Cache,
}

impl StoreOptions {
    /// Chooses one compaction thread per core, or fewer if the disk is too small for their output.
    pub fn with_compaction_threads_for(self, cores: u64, disk_bytes: u64) -> StoreOptions {
        let compaction_bytes = COMPACTION_FILES_MAX * self.table_file_bytes;
        let fitting = disk_bytes / COMPACTION_SPACE_DIVISOR / compaction_bytes;
        StoreOptions {
            compaction_threads: cores.min(fitting).clamp(1, COMPACTION_THREADS_MAX),
            ..self
        }
    }

    /// Builds the RocksDB options. `urgency` is the flag that turns compaction throttling off.
    pub(super) fn rocksdb_options(
        &self,
        urgency: &CompactionUrgency,
    ) -> Result<RocksDbOptions, StoreError> {
        let block_cache = self.block_cache();
        let table_options = StoreOptions::table_options(&block_cache);
        let mut options = Options::default();
        options.set_block_based_table_factory(&table_options);
        // The `rocksdb` crate has no setters for these options:
        // - A flush at shutdown is unnecessary, because the Raft log has the data.
        // - `uncache_aggressiveness` evicts the cached blocks of a deleted file at once. Otherwise
        //   they would fill the cache of a node that serves no reads. With 230, RocksDB keeps
        //   evicting while at least 10% of the blocks that it tries are in the cache.
        // - Without `bottommost_file_compaction_delay`, a flushed file with no older file below it
        //   is rewritten as soon as any snapshot is released, even if it has nothing to drop.
        // - `prepopulate_block_cache` keeps recently written rows in memory after their flush; see
        //   `compaction_tuner.rs`. The simulator's data would never leave the cache, so
        //   its misses would go untested.
        let prepopulate = match self.memory_disk {
            None => "kFlushAndCompaction",
            Some(_) => "kDisable",
        };
        let mut options = options.get_options_from_string(format!(
            "avoid_flush_during_shutdown=true;uncache_aggressiveness=230;\
             bottommost_file_compaction_delay={BOTTOMMOST_DELAY_SECONDS};\
             block_based_table_factory={{prepopulate_block_cache={prepopulate}}}"
        ))?;
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        // Keeps the column families consistent without a WAL (see `change_log_family.rs`).
        options.set_atomic_flush(true);
        // RocksDB flushes when both column families together approach this size. It is not a cap:
        // during a flush, the next memtables may reach half of it (see ts/storage/options.ts).
        options.set_db_write_buffer_size(3 * self.memtable_bytes);
        options.set_paranoid_checks(true);
        if let Some(memory_disk) = &self.memory_disk {
            options.set_env(&memory_disk.env);
        }
        self.configure_compactions(&mut options, urgency);
        options.set_max_open_files(self.max_open_files);
        // Each shard of the cache of open files rounds its share up, so a small limit holds only
        // with few shards.
        let shards =
            (self.max_open_files / OPEN_FILES_PER_CACHE_SHARD).clamp(1, OPEN_FILE_CACHE_SHARDS_MAX);
        options.set_table_cache_num_shard_bits(shards.ilog2() as i32);
        // A store has few table files to load when it opens, so starting RocksDB's default of 16
        // threads would take longer than the loading itself.
        options.set_max_file_opening_threads(2);
        options.set_bytes_per_sync(MIB);
        options.set_avoid_unnecessary_blocking_io(true);
        // There is only one writer, so concurrent memtable inserts would only add overhead.
        options.set_allow_concurrent_memtable_write(false);
        self.configure_memtables_and_levels(&mut options);
        limit_info_log_and_manifest(&mut options);
        Ok(RocksDbOptions {
            database: options,
            block_cache,
            change_log_family: self.change_log_options(&table_options),
        })
    }

    fn configure_compactions(&self, options: &mut Options, urgency: &CompactionUrgency) {
        if self.memory_disk.is_some() {
            // The timing of background compactions is nondeterministic, and affects which reads hit
            // the cache. The simulator must be deterministic, so `Database::flush` compacts
            // synchronously instead.
            options.set_disable_auto_compactions(true);
        } else {
            options.set_disable_auto_compactions(!self.compacts);
            super::compaction_errors::ignore_lack_of_space(options);
            // This filter drops nothing. It throttles compactions by sleeping.
            options.set_compaction_filter_factory(urgency.clone());
            options.add_compact_on_deletion_collector_factory(
                DELETIONS_WINDOW,
                DELETIONS_IN_WINDOW,
                /* deletion_ratio (disabled) */ 0.0,
            );
        }
        // RocksDB gives a quarter of the jobs to flushes, and at least one. Adding `flush_jobs`
        // leaves exactly `threads` jobs for compactions.
        let threads = self.compaction_threads;
        let flush_jobs = ((threads - 1) / 3).max(1);
        options.set_max_background_jobs((threads + flush_jobs) as i32);
        // Level 0 is compacted by one job at a time, which only subcompactions can speed up.
        options.set_max_subcompactions(threads.div_ceil(2).min(SUBCOMPACTIONS_MAX) as u32);
    }

    fn change_log_options(&self, table_options: &BlockBasedOptions) -> Options {
        let mut options = Options::default();
        self.configure_write_buffers(&mut options);
        options.set_disable_auto_compactions(self.memory_disk.is_some() || !self.compacts);
        // Level-0 files accumulate here too while the default family occupies all compaction
        // threads.
        options.set_level_zero_slowdown_writes_trigger(L0_SLOWDOWN_TRIGGER);
        options.set_level_zero_stop_writes_trigger(L0_STOP_TRIGGER);
        options.set_block_based_table_factory(table_options);
        options.set_compression_type(self.compression_type());
        options.set_blob_compression_type(self.compression_type());
        change_log_family::configure(&mut options);
        options
    }

    /// Returns the size at which RocksDB flushes a memtable by itself.
    fn configure_write_buffers(&self, options: &mut Options) -> usize {
        // `crate::engine` starts a flush at `memtable_bytes`, after checking the free disk space.
        // RocksDB's own limit is twice that, and is only a fallback: RocksDB does not check the
        // space, and rejects writes for seconds after a flush finds the disk full.
        let (write_buffer_bytes, write_buffer_count) = match self.memory_disk {
            None => (2 * self.memtable_bytes, 2),
            // An in-memory disk (tests and the simulator) has no real free space to check, so
            // RocksDB's own limit is `memtable_bytes`.
            Some(_) => (self.memtable_bytes, 3),
        };
        options.set_write_buffer_size(write_buffer_bytes);
        options.set_max_write_buffer_number(write_buffer_count);
        write_buffer_bytes
    }

    fn configure_memtables_and_levels(&self, options: &mut Options) {
        let write_buffer_bytes = self.configure_write_buffers(options);
        // With a Bloom filter of 2% of `memtable_bytes`, most lookups of absent keys avoid
        // searching the memtable.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(
            0.02 * self.memtable_bytes as f64 / write_buffer_bytes as f64,
        );
        options.set_level_compaction_dynamic_level_bytes(true);
        // These triggers are higher than RocksDB's defaults, because compaction is the main cost of
        // sustained writes.
        options.set_level_zero_file_num_compaction_trigger(L0_COMPACTION_TRIGGER);
        options.set_level_zero_slowdown_writes_trigger(L0_SLOWDOWN_TRIGGER);
        options.set_level_zero_stop_writes_trigger(L0_STOP_TRIGGER);
        options.set_soft_pending_compaction_bytes_limit(PENDING_SLOWDOWN_BYTES as usize);
        options.set_hard_pending_compaction_bytes_limit(2 * PENDING_SLOWDOWN_BYTES as usize);
        options.set_max_bytes_for_level_base(BASE_LEVEL_FILES * self.table_file_bytes);
        options.set_target_file_size_base(self.table_file_bytes);
        options.set_compression_type(self.compression_type());
    }

    fn compression_type(&self) -> DBCompressionType {
        match self.compression {
            Compression::None => DBCompressionType::None,
            Compression::Lz4 => DBCompressionType::Lz4,
        }
    }

    pub(in crate::store) fn row_cache_bytes(&self) -> usize {
        (self.cache_bytes / 4).min(ROW_CACHE_BYTES_MAX)
    }

    pub(super) fn block_cache_bytes(&self) -> usize {
        self.cache_bytes - self.row_cache_bytes()
    }

    fn block_cache(&self) -> Cache {
        let bytes = self.block_cache_bytes();
        match self.memory_disk {
            // Lookups in this cache are lock-free. Without an estimate of the entry size, its hash
            // table grows automatically.
            None => Cache::new_hyper_clock_cache(bytes, /* estimated_entry_charge */ 0),
            // The clock cache evicts nondeterministically, and the simulator must be deterministic.
            Some(_) => Cache::new_lru_cache(bytes),
        }
    }

    fn table_options(block_cache: &Cache) -> BlockBasedOptions {
        let mut table_options = BlockBasedOptions::default();
        table_options.set_block_cache(block_cache);
        table_options.set_format_version(TABLE_FORMAT_VERSION);
        table_options.set_bloom_filter(/* bits_per_key */ 10.0, /* block_based */ false);
        table_options.set_whole_key_filtering(true);
        // Partition indexes and filters. The whole filter of a table file with millions of small
        // rows would not fit into one of the block cache's internal shards, and would be read again
        // for each key.
        table_options.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table_options.set_partition_filters(true);
        table_options.set_metadata_block_size(METADATA_BLOCK_BYTES);
        table_options.set_pin_top_level_index_and_filter(true);
        table_options.set_cache_index_and_filter_blocks(true);
        table_options.set_cache_index_and_filter_blocks_with_high_priority(true);
        table_options.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table_options.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        table_options
    }
}

fn limit_info_log_and_manifest(options: &mut Options) {
    // RocksDB's own log file: errors and warnings, two files of at most 4 MiB; no periodic
    // statistics.
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(4 * MIB as usize);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    // Each flush and compaction extends the manifest, by default to 1 GiB, which a start must
    // replay. RocksDB raises this limit to six times the size of a rewritten manifest.
    options.set_max_manifest_file_size(4 * MIB as usize);
}
