//! Permanently removes a replica from this node. Its group state is deleted at once, and its rows
//! in the background.
//!
//! SAFETY: a removed replica does not come back.
//! Claim:   after a crash, the group is either unchanged, or deleted and covered by a tombstone.
//! Why:     one flushed write deletes the group state and stores the tombstone. That flush also
//!          persists everything that the group applied, so its split children have their own state
//!          and no longer need its log. The log is deleted only afterwards; until then the
//!          tombstone is marked as in progress.
//! Assumes: the group's records are not executed or written concurrently (`ApplyQueue::exclude`).
//! Tested:  tests/store/removal.rs; tests/engine/remove.rs, which simulates a power failure at
//!          every file operation.

use super::keys::{METADATA, installed_key, state_key, tombstone_key};
use super::representation::Representation;
use super::state::Tombstone;
use super::{Store, StoreError};

impl Store {
    /// Deletes the group's state, and writes a tombstone for `replica_id` and all lower ids. Both
    /// are durable on return. Call `finish_removal` after deleting the log. After an error, call
    /// this again.
    pub fn remove(&self, group: u32, replica: u64) -> Result<(), StoreError> {
        let writing = &mut *self.writing.lock();
        self.write_closed(writing, false)?;
        let before = self.published.lock().tombstones.get(&group).copied();
        let stone = Tombstone {
            replica: replica.max(before.map_or(0, |stone| stone.replica)),
            is_underway: true,
        };
        let mut batch = Representation::default();
        batch.clear();
        batch.delete(&METADATA, &state_key(group));
        batch.delete(&METADATA, &installed_key(group));
        batch.put(&METADATA, &tombstone_key(group), &stone.encode(), &[]);
        self.database.write(batch.finish(), false)?;
        self.flush_tables()?;
        self.fronts.remove(group);
        let mut published = self.published.lock();
        published.tombstones.insert(group, stone);
        published.unflushed.remove(&group);
        published.births.retain(|birth| birth.group != group);
        if let Some(progress) = published.groups.remove(&group) {
            published.leave_place(&progress.place);
        }
        Ok(())
    }

    /// Durably records that the group's log is deleted. From then on, a new replica of the group
    /// may be created.
    pub fn finish_removal(&self, group: u32) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let stone = self.published.lock().tombstones.get(&group).copied();
        let Some(stone) = stone.filter(|stone| stone.is_underway) else {
            return Ok(());
        };
        let done = Tombstone {
            is_underway: false,
            ..stone
        };
        let mut batch = Representation::default();
        batch.clear();
        batch.put(&METADATA, &tombstone_key(group), &done.encode(), &[]);
        self.database.write(batch.finish(), false)?;
        self.flush_tables()?;
        self.published.lock().tombstones.insert(group, done);
        Ok(())
    }

    /// Returns each group that has a tombstone, with the highest removed replica id.
    pub fn removed(&self) -> Vec<(u32, u64)> {
        let published = self.published.lock();
        let stones = published.tombstones.iter();
        let mut removed: Vec<_> = stones
            .map(|(group, stone)| (*group, stone.replica))
            .collect();
        removed.sort_unstable();
        removed
    }

    /// Returns the removed groups whose log is not deleted yet.
    pub fn removals_underway(&self) -> Vec<u32> {
        let published = self.published.lock();
        let stones = published.tombstones.iter();
        let underway = stones.filter(|(_, stone)| stone.is_underway);
        underway.map(|(group, _)| *group).collect()
    }
}
