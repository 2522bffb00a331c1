//! Point reads and range scans, and the RocksDB snapshots that serve them. Start reading at
//! `read_snapshot.rs`.

pub(super) mod cross_shard_snapshots;
pub(super) mod point;
pub(super) mod prefetch;
pub(super) mod read_snapshot;
pub(super) mod scan;
pub(super) mod scan_snapshots;
