//! A cross-shard snapshot is a point-in-time view of several shards. This module holds its parts on
//! this node, under a common id. Each part is a `ReadSnapshot`, a RocksDB snapshot of one shard
//! (Raft group). The caller (`ts/kv/cross-shard-snapshot`) ensures that the parts show the same
//! point in time, limits their number, and closes them.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use crate::store::{ReadSnapshot, Store, StoreError};

/// Keyed by snapshot id, then by the first key of each group's range.
pub(in crate::store) type CrossShardSnapshots = FxHashMap<u64, BTreeMap<Vec<u8>, ReadSnapshot>>;

impl Store {
    /// Adds the current state of `group` to a cross-shard snapshot, which is created if the id is
    /// new. That state stays readable even if the group is split or removed.
    pub fn pin_cross_shard_snapshot(&self, snapshot_id: u64, group: u32) -> Result<(), StoreError> {
        let snapshot = self.read_snapshot(group).ok_or(StoreError::WrongShard)?;
        let start = snapshot.descriptor().key_range.start.clone();
        self.cross_shard_snapshots
            .lock()
            .entry(snapshot_id)
            .or_default()
            .insert(start, snapshot);
        Ok(())
    }

    /// Releases a cross-shard snapshot. Unknown ids are ignored.
    pub fn close_cross_shard_snapshot(&self, snapshot_id: u64) {
        self.cross_shard_snapshots.lock().remove(&snapshot_id);
    }

    /// Returns the only part of the snapshot that can contain `key`: the last one that starts at or
    /// before it. The caller must still check that `key` is before the end of that part's range.
    pub(in crate::store) fn cross_shard_snapshot_for_key(
        &self,
        snapshot_id: u64,
        key: &[u8],
    ) -> Option<ReadSnapshot> {
        let by_id = self.cross_shard_snapshots.lock();
        let (_, snapshot) = by_id
            .get(&snapshot_id)?
            .range(..=key.to_vec())
            .next_back()?;
        Some(snapshot.clone())
    }

    pub(in crate::store) fn cross_shard_snapshot_for_group(
        &self,
        snapshot_id: u64,
        group: u32,
    ) -> Option<ReadSnapshot> {
        let by_id = self.cross_shard_snapshots.lock();
        let mut snapshots = by_id.get(&snapshot_id)?.values();
        snapshots
            .find(|snapshot| snapshot.group() == group)
            .cloned()
    }
}
