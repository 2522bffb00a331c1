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
use super::published::PublishedGroups;
use crate::store::StoreError;
use crate::store::apply::apply_state::ApplyStates;
use crate::store::apply::writer::Writer;
use crate::store::db::keys::{METADATA_PREFIX, log_base_key, state_key, tombstone_key};
use crate::store::db::write_batch::WriteBatchBuilder;

/// Implements `Store::remove`.
pub(in crate::store) fn remove(
    writer: &mut Writer,
    apply_states: &ApplyStates,
    published: &PublishedGroups,
    group: u32,
    replica_id: u64,
) -> Result<(), StoreError> {
    // First write the batches of changes that are already queued for RocksDB. If they were
    // written after the removal, they could recreate the group.
    writer.write_closed_batches(/* no_slowdown */ false)?;
    let previous = published.lock().tombstones.get(&group).copied();
    let tombstone = Tombstone {
        replica_id: replica_id.max(previous.map_or(0, |tombstone| tombstone.replica_id)),
        is_removal_in_progress: true,
    };
    let mut batch = WriteBatchBuilder::started();
    batch.delete(&METADATA_PREFIX, &state_key(group));
    // This row, if any, records where the log must begin after a Raft snapshot was installed.
    batch.delete(&METADATA_PREFIX, &log_base_key(group));
    batch.put_metadata(&tombstone_key(group), &tombstone.encode());
    writer.write_durably(batch)?;
    // Forget the group in memory too: in `apply_states`, which applying the log uses, and in
    // `published`, which readers use. Then schedule the deletion of its data.
    apply_states.remove(group);
    published.lock().remove(group, tombstone);
    Ok(())
}

/// Implements `Store::finish_removal`.
pub(in crate::store) fn finish_removal(
    writer: &mut Writer,
    published: &PublishedGroups,
    group: u32,
) -> Result<(), StoreError> {
    let tombstone = published.lock().tombstones.get(&group).copied();
    let Some(tombstone) = tombstone.filter(|tombstone| tombstone.is_removal_in_progress) else {
        return Ok(());
    };
    let finished = Tombstone {
        is_removal_in_progress: false,
        ..tombstone
    };
    let mut batch = WriteBatchBuilder::started();
    batch.put_metadata(&tombstone_key(group), &finished.encode());
    writer.write_durably(batch)?;
    published.lock().tombstones.insert(group, finished);
    Ok(())
}
