//! Store statistics, for status and metrics.

use rocksdb::properties;

use super::compaction_space::top_level_bytes;
use super::database::Database;
use super::unlisted_tables::tables_in;

/// Sizes are in bytes. Estimates come from RocksDB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// The size of RocksDB's live SST and blob files.
    pub bytes: u64,
    pub memtable_bytes: u64,
    /// The memory that the block cache uses.
    pub cache_bytes: u64,
    pub keys_estimate: u64,
    pub compactions_running: u64,
    pub compaction_pending_bytes: u64,
    /// True if RocksDB has slowed down or stopped writes.
    pub stalled: bool,
    /// The number of RocksDB snapshots held open for paged scans and for reads across shards.
    pub read_snapshots: u64,
    /// The number of client sessions. `None` if they could not be counted without waiting for a
    /// Raft group that was executing log entries.
    pub sessions: Option<u64>,
    /// The size of the idempotency table.
    pub idempotency_bytes: u64,
}

/// The temporary disk space of compactions.
#[derive(Clone, Copy, Default)]
pub struct CompactionSpace {
    /// The size of the table files that are still being written, or are about to be deleted.
    pub used_bytes: u64,
    /// What the next compaction of level 0 may write. It grows while compactions fall behind.
    pub needed_bytes: u64,
    /// True while a compaction runs. `used_bytes` may be above zero without one.
    pub is_running: bool,
}

/// Returns the statistics that come from RocksDB.
pub(in crate::store) fn status(database: &Database) -> StoreStatus {
    let read_property = |name: &rocksdb::properties::PropName| database.int_property(name);
    StoreStatus {
        bytes: database.file_bytes(),
        memtable_bytes: database.summed_property(properties::CUR_SIZE_ALL_MEM_TABLES),
        cache_bytes: read_property(properties::BLOCK_CACHE_USAGE),
        keys_estimate: read_property(properties::ESTIMATE_NUM_KEYS),
        compactions_running: read_property(properties::NUM_RUNNING_COMPACTIONS),
        compaction_pending_bytes: read_property(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
        stalled: read_property(properties::IS_WRITE_STOPPED) != 0
            || read_property(properties::ACTUAL_DELAYED_WRITE_RATE) != 0,
        ..StoreStatus::default()
    }
}

pub(in crate::store) fn compaction_space(database: &Database) -> CompactionSpace {
    let bytes: u64 = tables_in(database.db.path())
        .filter_map(|entry| Some(entry.metadata().ok()?.len()))
        .sum();
    CompactionSpace {
        used_bytes: bytes.saturating_sub(database.summed_property(properties::LIVE_SST_FILES_SIZE)),
        needed_bytes: top_level_bytes(database),
        is_running: database.int_property(properties::NUM_RUNNING_COMPACTIONS) > 0,
    }
}
