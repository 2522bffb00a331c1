//! A replica goes from this node for ever: its state at once, its rows in the background.
//!
//! SAFETY: a removed replica does not come back.
//! Claim:   after a crash the group is here as it was, or it is gone and its tombstone says so.
//! Why:     one write deletes the state and keeps the tombstone, and is flushed. All that the group has applied is flushed with it,
//!          or before: a group that it has split off has its state by then, and needs this log no more. So the log
//!          is forgotten only afterwards; until that is done, the tombstone says that it is still under way.
//! Rests:   nobody evaluates or writes the group's records meanwhile (the engine's exclusion).
//! Checked: tests/store/removal.rs; tests/engine/remove.rs, where the power fails at every file operation.

use super::keys::{METADATA, installed_key, state_key, tombstone_key};
use super::representation::Representation;
use super::state::Tombstone;
use super::{Store, StoreError};

impl Store {
    /// Replica `replica` of the group is gone, and all with lower ids: on disk when this returns. `finish_removal` when its log
    /// is gone, too. After an error, call it again.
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

    /// The group's log is gone: it may come back from here on, and that is on disk.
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

    /// Groups whose replica was removed, with its id: the highest, if there were several.
    pub fn removed(&self) -> Vec<(u32, u64)> {
        let published = self.published.lock();
        let stones = published.tombstones.iter();
        let mut removed: Vec<_> = stones
            .map(|(group, stone)| (*group, stone.replica))
            .collect();
        removed.sort_unstable();
        removed
    }

    /// Those whose log is still to go.
    pub fn removals_underway(&self) -> Vec<u32> {
        let published = self.published.lock();
        let stones = published.tombstones.iter();
        let underway = stones.filter(|(_, stone)| stone.is_underway);
        underway.map(|(group, _)| *group).collect()
    }
}
