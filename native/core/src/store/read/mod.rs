//! Point reads and range scans, and the RocksDB snapshots that serve them. Start reading at
//! `read_snapshot.rs`.

pub(super) mod cross_shard_snapshots;
pub(super) mod point;
pub(super) mod prefetch;
mod query;
pub(super) mod read_snapshot;
mod redis;
pub(super) mod scan;
pub(super) mod scan_snapshots;
mod snapshot_keys;
