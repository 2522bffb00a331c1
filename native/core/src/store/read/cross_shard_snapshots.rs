//! The parts of cross-shard snapshots on this node, under a common id. Each part is the
//! `ReadSnapshot` of one shard. The caller (`ts/kv/cross-shard-snapshot`) ensures that the parts
//! show the same point in time, limits their number, and closes them.
//!
//! A part may have keys that a cross-shard transaction has locked. Before such a part is read, the
//! caller must pass it each lock's write set from the part of the lock's coordinator.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use crate::command::ReadRequest;
use crate::store::shard::published::PublishedGroups;
use crate::store::txn::payload::LockId;
use crate::store::{Export, IndexedConf, ReadSnapshot, StoreError, TxnLockInfo};

#[derive(Clone)]
struct Part {
    snapshot: ReadSnapshot,
    /// Kept for a backup, because the group forgets a configuration once it has been replaced.
    conf: Option<IndexedConf>,
}

/// Keyed by whether a group holds system keys, and the start of its range.
type Parts = BTreeMap<(bool, Vec<u8>), Part>;

pub struct CrossShardSnapshots {
    published: Arc<PublishedGroups>,
    by_id: Mutex<FxHashMap<u64, Parts>>,
}

impl CrossShardSnapshots {
    pub(in crate::store) fn new(published: Arc<PublishedGroups>) -> Self {
        let by_id = Mutex::default();
        Self { published, by_id }
    }

    /// Adds the current state of `group` to a cross-shard snapshot, which is created if the id is
    /// new. That state stays readable even if the group is split or removed. Returns the locks on
    /// its keys. `conf_at` returns the group's configuration at a log index.
    ///
    /// Fails with `WrongShard` while a split is written but not yet published, because the caller
    /// detects splits by the published key range.
    pub fn pin(
        &self,
        snapshot_id: u64,
        group: u32,
        conf_at: impl FnOnce(u64) -> Option<IndexedConf>,
    ) -> Result<Vec<TxnLockInfo>, StoreError> {
        let snapshot = self.published.snapshot(group)?;
        let descriptor = snapshot.descriptor();
        let locks = descriptor.txn_locks.prepared_infos();
        let key_range = &descriptor.key_range;
        let published = self.published.descriptor(group);
        if published.is_none_or(|published| published.key_range != *key_range) {
            return Err(StoreError::WrongShard);
        }
        let position = (key_range.system, key_range.start.clone());
        let conf = conf_at(snapshot.applied().index);
        self.by_id
            .lock()
            .entry(snapshot_id)
            .or_default()
            .insert(position, Part { snapshot, conf });
        Ok(locks)
    }

    /// Makes the snapshot's part of `group` show the writes in `chunk`, a result of
    /// `pinned_write_set`. The chunks of a lock must be passed in order.
    pub fn resolve_lock(
        &self,
        snapshot_id: u64,
        group: u32,
        chunk: &[u8],
    ) -> Result<(), StoreError> {
        let mut by_id = self.by_id.lock();
        let parts = by_id.get_mut(&snapshot_id);
        parts
            .and_then(|parts| {
                parts
                    .values_mut()
                    .find(|part| part.snapshot.group() == group)
            })
            .and_then(|part| part.snapshot.add_write_set_chunk(chunk))
            .ok_or(StoreError::SnapshotLost)
    }

    /// Releases a cross-shard snapshot. Unknown ids are ignored.
    pub fn close(&self, snapshot_id: u64) {
        self.by_id.lock().remove(&snapshot_id);
    }

    /// Returns the only part of the snapshot that can contain `key`: the last one that starts at or
    /// before it. The caller must still check that `key` is before the end of that part's range.
    pub(in crate::store) fn part_for_key(
        &self,
        snapshot_id: u64,
        key: &[u8],
    ) -> Option<ReadSnapshot> {
        let by_id = self.by_id.lock();
        let (_, part) = by_id
            .get(&snapshot_id)?
            .range(..=(/* system */ false, key.to_vec()))
            .next_back()?;
        Some(part.snapshot.clone())
    }

    fn part_for_group(&self, snapshot_id: u64, group: u32) -> Option<Part> {
        let by_id = self.by_id.lock();
        let mut parts = by_id.get(&snapshot_id)?.values();
        parts.find(|part| part.snapshot.group() == group).cloned()
    }

    /// Returns the cross-shard snapshot that the request specifies, or else `current`.
    pub(super) fn select<'v>(
        &self,
        request: &ReadRequest<'_>,
        current: &'v ReadSnapshot,
    ) -> Result<Cow<'v, ReadSnapshot>, StoreError> {
        let Some(snapshot_id) = request.cross_shard_snapshot_id else {
            return Ok(Cow::Borrowed(current));
        };
        // All keys of a request belong to one shard, so the first key selects it.
        let first_key = request.keys().next().unwrap_or_default();
        let snapshot = self.part_for_key(snapshot_id, first_key);
        snapshot.map(Cow::Owned).ok_or(StoreError::SnapshotLost)
    }

    pub(in crate::store) fn len(&self) -> usize {
        self.by_id.lock().len()
    }

    /// Returns one chunk of a lock's write set, as the snapshot's part of `coordinator` has it.
    pub fn pinned_write_set(
        &self,
        snapshot_id: u64,
        coordinator: u32,
        lock_id: &[u8],
        chunk_index: usize,
    ) -> Result<Vec<u8>, StoreError> {
        let lock_id = lock_id.try_into().map_err(|_| StoreError::SnapshotLost)?;
        let part = self.part_for_group(snapshot_id, coordinator);
        let snapshot = part.ok_or(StoreError::SnapshotLost)?.snapshot;
        let txn_locks = &snapshot.descriptor().txn_locks;
        Ok(txn_locks
            .write_set_chunk(LockId(lock_id), chunk_index as u32)
            .encode())
    }

    /// Starts an export of the snapshot's part of `group`, if this node holds it.
    pub fn export(&self, snapshot_id: u64, group: u32) -> Option<(Export, Option<IndexedConf>)> {
        let part = self.part_for_group(snapshot_id, group)?;
        Some((Export::new(part.snapshot), part.conf))
    }
}
