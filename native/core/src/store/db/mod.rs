//! RocksDB itself: its configuration, the layout of keys and values, write batches, flushes and
//! compactions. Start reading at `keys.rs`.

mod backlog;
pub(super) mod change_log_family;
mod checksums;
mod compaction_errors;
mod compaction_space;
pub(super) mod compaction_throttle;
pub(super) mod compaction_tuner;
pub(super) mod database;
pub(super) mod flush;
pub(super) mod inspect;
pub(super) mod keys;
pub(super) mod keyspace;
pub(super) mod large_rows;
mod mass_expiry;
pub(super) mod memory_disk;
pub(super) mod options;
pub(super) mod orphans;
pub(super) mod reclaim;
pub(super) mod row_cache;
pub(super) mod rows;
pub(super) mod status;
pub(crate) mod unlisted_tables;
pub(super) mod value;
pub(super) mod write_batch;
