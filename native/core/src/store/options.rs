//! How a store is opened.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DataBlockIndexType, LogLevel,
    Options,
};

use super::compactions::{FILES_TO_BEGIN, FILES_TO_SLOW_DOWN, FILES_TO_STOP, Haste};
use super::{MemoryDisk, StoreError};
use crate::command::limits;

const MIB: u64 = 1024 * 1024;

/// A file that has so many deletions among so many neighbours is merged soon, however few files there are: whoever reads the
/// first key behind them passes each, as in a queue that is emptied from its front.
pub(super) const DELETIONS_WINDOW: usize = 8 * 1024;
const DELETIONS_IN_WINDOW: usize = 6 * 1024;

/// Of the index and the filter of a table.
const PIECE_BYTES: usize = 16 * 1024;

/// Of table blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Lz4,
    Zstd,
}

/// Limits of apply and of views. The first two are constants of the format: only tests change them.
#[derive(Clone, Copy, Debug)]
pub struct StoreLimits {
    pub sessions_max: usize,
    pub delete_range_keys_max: usize,
    pub views_max: usize,
    /// A pinned view that was not used for so long is released.
    pub view_idle_ms: u64,
}

impl Default for StoreLimits {
    fn default() -> StoreLimits {
        StoreLimits {
            sessions_max: limits::SESSIONS_MAX,
            delete_range_keys_max: limits::DELETE_RANGE_KEYS_MAX,
            views_max: 64,
            view_idle_ms: 30_000,
        }
    }
}

#[derive(Clone)]
pub struct StoreOptions {
    /// Three quarters for table blocks, indexes and filters, the rest for single values that were read lately.
    pub cache_bytes: usize,
    /// Written to before it is flushed. While that lasts, twice as much may come.
    pub memtable_bytes: usize,
    pub compression: Compression,
    pub max_open_files: i32,
    /// Threads of RocksDB for flushes and compactions, shared by all stores of the process.
    pub background_jobs: i32,
    /// None: real files.
    pub memory: Option<MemoryDisk>,
    /// Begins the ids of pinned views. Random for each opening, so that no id of another replica, or of this one before
    /// it was restarted, names a view here.
    pub view_seed: u64,
    pub limits: StoreLimits,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions {
            cache_bytes: 256 * MIB as usize,
            memtable_bytes: 64 * MIB as usize,
            compression: Compression::Lz4,
            max_open_files: 1024,
            background_jobs: 2,
            memory: None,
            view_seed: 0,
            limits: StoreLimits::default(),
        }
    }
}

impl StoreOptions {
    /// The options of the database. Levels begin late because compaction is what a stream of writes pays for.
    pub(super) fn database(&self, haste: &Haste) -> Result<Options, StoreError> {
        // Not among the setters of the crate. What is not flushed is in the Raft log; blocks of a file that is gone leave
        // the cache with it, which else fills with them where nobody reads.
        let mut options = Options::default().get_options_from_string(
            "avoid_flush_during_shutdown=true;uncache_aggressiveness=230",
        )?;
        options.create_if_missing(true);
        options.set_paranoid_checks(true);
        if let Some(memory) = &self.memory {
            options.set_env(&memory.env);
            // When a compaction ends is chance, and it decides which reads find their blocks in memory. A simulation, which
            // goes the same way each time, has them as a part of flushes (`Database::flush`).
            options.set_disable_auto_compactions(true);
        } else {
            options.set_compaction_filter_factory(haste.factory());
            options.add_compact_on_deletion_collector_factory(
                DELETIONS_WINDOW,
                DELETIONS_IN_WINDOW,
                0.0,
            );
        }
        options.set_max_open_files(self.max_open_files);
        // Starting the usual 16 takes longer than what they do: opening loads few tables.
        options.set_max_file_opening_threads(2);
        options.set_max_background_jobs(self.background_jobs);
        options.set_bytes_per_sync(MIB);
        options.set_avoid_unnecessary_blocking_io(true);
        // There is one writer: the concurrent memtable insert would only cost.
        options.set_allow_concurrent_memtable_write(false);
        self.memtables_and_levels(&mut options);
        options.set_block_based_table_factory(&self.tables());
        // RocksDB's own log file: errors and warnings, two files of at most 4 MiB; no periodic statistics.
        options.set_log_level(LogLevel::Warn);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(4 * MIB as usize);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        Ok(options)
    }

    fn memtables_and_levels(&self, options: &mut Options) {
        // The engine has a memtable flushed when it holds `memtable_bytes`, and looks first whether the disk has space for it.
        // RocksDB does so at twice the size, without looking; and after a flush without space it takes no writes for seconds.
        let (size, count) = match self.memory {
            None => (2 * self.memtable_bytes, 2),
            Some(_) => (self.memtable_bytes, 3),
        };
        options.set_write_buffer_size(size);
        options.set_max_write_buffer_number(count);
        // Spares most misses the search of the skip list, for 1/50 of the memtable.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(0.02 * self.memtable_bytes as f64 / size as f64);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_level_zero_file_num_compaction_trigger(FILES_TO_BEGIN);
        options.set_level_zero_slowdown_writes_trigger(FILES_TO_SLOW_DOWN);
        options.set_level_zero_stop_writes_trigger(FILES_TO_STOP);
        options.set_max_bytes_for_level_base(512 * MIB);
        options.set_target_file_size_base(64 * MIB);
        options.set_compression_type(match self.compression {
            Compression::None => DBCompressionType::None,
            Compression::Lz4 => DBCompressionType::Lz4,
            Compression::Zstd => DBCompressionType::Zstd,
        });
    }

    pub(super) fn recent_bytes(&self) -> usize {
        self.cache_bytes / 4
    }

    fn block_cache(&self) -> Cache {
        let bytes = self.cache_bytes - self.recent_bytes();
        match self.memory {
            // Finding a block takes no lock, and moves nothing in a list. 0: its table grows with what it holds.
            None => Cache::new_hyper_clock_cache(bytes, 0),
            // What the clock cache drops is chance, and a simulation must go the same way each time.
            Some(_) => Cache::new_lru_cache(bytes),
        }
    }

    fn tables(&self) -> BlockBasedOptions {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&self.block_cache());
        tables.set_format_version(5);
        tables.set_bloom_filter(10.0, false);
        tables.set_whole_key_filtering(true);
        // In pieces. The whole filter of a table with millions of small rows is more than a shard of the cache holds, and would be read
        // anew for each key.
        tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        tables.set_metadata_block_size(PIECE_BYTES);
        tables.set_pin_top_level_index_and_filter(true);
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_cache_index_and_filter_blocks_with_high_priority(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        tables.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        tables
    }
}
