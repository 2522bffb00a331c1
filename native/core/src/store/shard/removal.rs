//! Permanently removes a Raft group's replica from this node. The RocksDB row with its key range
//! and applied index (the *metadata row*) is deleted at once, and its data in the background. A
//! *tombstone* remains, so that the replica is not created again.
//!
//! SAFETY: a removed replica does not come back.
//! Claim:   after a crash, the group is either unchanged, or deleted and covered by a tombstone.
//! Why:     one flushed write deletes the metadata row and stores the tombstone. The group's Raft
//!          log is deleted only afterwards; until then the tombstone is marked as in progress.
//!          A group that was split off from this one does not need the deleted log to be created
//!          again after a crash, because the same flush makes its state durable too.
//! Assumes: the group's log is not applied concurrently (`ApplyQueue::suspend`).
//! Tested:  tests/store/removal.rs; tests/engine/remove.rs, which simulates a power failure at
//!          every file operation.

use super::group_state::Tombstone;
use crate::store::db::keys::{METADATA_PREFIX, log_base_key, state_key, tombstone_key};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::{Store, StoreError};

impl Store {
    /// Deletes the group's state, and writes a tombstone that bans `replica_id` and all lower ids
    /// from this node. The node can still rejoin the group, because it then gets a higher replica
    /// id. Both changes are durable on return. Call `finish_removal` after deleting the log. After
    /// an error, call `remove` again.
    pub fn remove(&self, group: u32, replica_id: u64) -> Result<(), StoreError> {
        let writer = &mut *self.writer.lock();
        // First write the batches of changes that are already queued for RocksDB. If they were
        // written after the removal, they could recreate the group.
        self.write_closed_batches(writer, /* no_slowdown */ false)?;
        let previous = self.published.lock().tombstones.get(&group).copied();
        let tombstone = Tombstone {
            replica_id: replica_id.max(previous.map_or(0, |tombstone| tombstone.replica_id)),
            is_removal_in_progress: true,
        };
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        batch.delete(&METADATA_PREFIX, &state_key(group));
        // This row, if any, records where the log must begin after a Raft snapshot was installed.
        batch.delete(&METADATA_PREFIX, &log_base_key(group));
        batch.put(
            &METADATA_PREFIX,
            &tombstone_key(group),
            /* value_header */ &[],
            &tombstone.encode(),
        );
        self.database
            .write(batch.finish(), /* no_slowdown */ false)?;
        // RocksDB's WAL is off, so only a flush makes the write durable.
        self.flush_memtables()?;
        // Forget the group in memory too: in `apply_states`, which applying the log uses, and in
        // `published`, which readers use. Then schedule the deletion of its data.
        self.apply_states.remove(group);
        let mut published = self.published.lock();
        published.tombstones.insert(group, tombstone);
        published.unflushed_groups.remove(&group);
        // If a split has just created this group, it must no longer be reported as new.
        published
            .split_children
            .retain(|child| child.group != group);
        if let Some(published_group) = published.groups.remove(&group) {
            published.discard_group_rows(&published_group.descriptor);
        }
        Ok(())
    }

    /// Durably records that the group's log is deleted. From then on, a new replica of the group
    /// may be created.
    pub fn finish_removal(&self, group: u32) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let tombstone = self.published.lock().tombstones.get(&group).copied();
        let Some(tombstone) = tombstone.filter(|tombstone| tombstone.is_removal_in_progress) else {
            return Ok(());
        };
        let finished = Tombstone {
            is_removal_in_progress: false,
            ..tombstone
        };
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        batch.put(
            &METADATA_PREFIX,
            &tombstone_key(group),
            /* value_header */ &[],
            &finished.encode(),
        );
        self.database
            .write(batch.finish(), /* no_slowdown */ false)?;
        self.flush_memtables()?;
        self.published.lock().tombstones.insert(group, finished);
        Ok(())
    }

    /// Returns each group that has a tombstone, with the highest removed replica id.
    pub fn removed_replicas(&self) -> Vec<(u32, u64)> {
        let published = self.published.lock();
        let tombstones = published.tombstones.iter();
        let mut removed_replicas: Vec<_> = tombstones
            .map(|(group, tombstone)| (*group, tombstone.replica_id))
            .collect();
        removed_replicas.sort_unstable();
        removed_replicas
    }

    /// Returns the removed groups whose log is not deleted yet.
    pub fn unfinished_removals(&self) -> Vec<u32> {
        let published = self.published.lock();
        let tombstones = published.tombstones.iter();
        let unfinished = tombstones.filter(|(_, tombstone)| tombstone.is_removal_in_progress);
        unfinished.map(|(group, _)| *group).collect()
    }
}
