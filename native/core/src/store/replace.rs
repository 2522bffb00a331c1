//! Replaces the whole state of a group, which is how a Raft snapshot is installed.
//!
//! SAFETY: a mixture of the two states is never visible.
//! Claim:   reads, execution and a reopened store see either the old state or the new one.
//! Why:     the new state is written into a fresh keyspace that has no readers. Then a single
//!          metadata row switches the group's keyspace and applied position. RocksDB flushes
//!          memtables in order, so a crash leaves either the old row, or the new row with all of
//!          the new state. Existing readers continue in the old keyspace, which is kept until they
//!          finish.
//! Assumes: the group's records are not executed or written during the switch
//!          (`ApplyQueue::exclude`).
//! Tested:  `tests/store/replace.rs`; `tests/snapshot/crash.rs`, which crashes between any two
//!          steps.

use std::sync::atomic::Ordering;

use super::database::metadata_of;
use super::fronts::Front;
use super::keys::{METADATA, check_row, group_of_note, installed_key, standing};
use super::loans::Loans;
use super::place::Place;
use super::published::Progress;
use super::representation::Representation;
use super::spaces::{Left, Space};
use super::split::put_state;
use super::writing::Closed;
use super::{Applied, Scope, Store, StoreError};

/// The keyspaces of a replacement state that is being written.
#[derive(Clone)]
pub struct Successor {
    pub(super) data: Space,
    pub(super) home: Space,
}

impl Store {
    /// Creates an empty staged state. Pass it to `install_state` or `discard_staged_state`. After a
    /// crash, its rows are deleted when the store is reopened.
    pub fn successor(&self) -> Successor {
        let space = self.published.lock().spaces.draw();
        Successor {
            data: space.clone(),
            home: space,
        }
    }

    /// Adds rows that have passed `is_valid_row`. After an error, call this again with the same
    /// rows.
    pub fn add_rows<'r>(
        &self,
        successor: &Successor,
        rows: &mut dyn Iterator<Item = (&'r [u8], &'r [u8])>,
    ) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let mut batch = Representation::default();
        batch.clear();
        let (data, home) = (successor.data.number(), successor.home.number());
        for (key, value) in rows {
            let (prefix, rest) = standing(key, data, home);
            batch.put(&prefix, rest, value, &[]);
        }
        self.written
            .fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        self.database.write(batch.finish(), false)
    }

    /// Schedules the deletion of a staged state that will not be installed.
    pub fn give_up(&self, successor: Successor) {
        self.published.lock().spaces.leave(Left {
            space: successor.data,
            rows: None,
            is_settled: true,
        });
    }

    /// Durably makes the staged rows the state of `group`, with the given key range and applied
    /// position. Discards the group's executed but unwritten records. `log_base` is stored until
    /// `delete_log_base`.
    ///
    /// After an error, call this again, because the old state may already be lost.
    pub fn succeed(
        &self,
        group: u32,
        successor: &Successor,
        scope: Scope,
        applied: Applied,
        note: &[u8],
    ) -> Result<(), StoreError> {
        let writing = &mut *self.writing.lock();
        // A closed apply batch may contain a split that creates this group, or a split of this
        // group. Write it first.
        let is_split = |closed: &Closed| closed.group != group || closed.off.is_some();
        if writing.closed.iter().any(is_split) {
            self.write_closed(writing, false)?;
        }
        let Successor { data, home } = successor.clone();
        let loans = Loans::load(&self.database, home.number())?;
        let place = Place::new(data, home, scope).with(loans);
        self.write_state(group, &place, applied, note)?;
        let front = Front::load(&self.database, place.clone(), applied)?;
        writing.closed.clear();
        self.fronts.insert(group, front);
        let mut published = self.published.lock();
        published.births.retain(|birth| birth.group != group);
        let progress = Progress {
            place,
            applied,
            flushed: applied.index,
        };
        if let Some(before) = published.groups.insert(group, progress) {
            published.leave_place(&before.place);
        }
        Ok(())
    }

    /// Durably overwrites the group's stored applied position, and stores `log_base` as
    /// `install_state` does. The state in memory is not updated, so close the store afterwards.
    pub fn count_as(&self, group: u32, applied: Applied, note: &[u8]) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let state = self.published.lock().state(group).cloned();
        let Progress { place, .. } = state.ok_or(StoreError::NotHere)?;
        self.write_state(group, &place, applied, note)
    }

    fn write_state(
        &self,
        group: u32,
        place: &Place,
        applied: Applied,
        note: &[u8],
    ) -> Result<(), StoreError> {
        let mut batch = Representation::default();
        batch.clear();
        put_state(&mut batch, group, place, applied);
        batch.put(&METADATA, &installed_key(group), note, &[]);
        self.database.write(batch.finish(), false)?;
        self.flush_tables()?;
        self.read_flushed() // the flush also persisted all other groups
    }

    /// Returns the stored log bases with their groups. After a crash, the WAL may not reflect them
    /// yet.
    pub fn notes(&self) -> Result<Vec<(u32, Vec<u8>)>, StoreError> {
        let rows = metadata_of(&self.database.db)?.into_iter();
        Ok(rows
            .filter_map(|(key, value)| Some((group_of_note(&key)?, value)))
            .collect())
    }

    /// Deletes a log base once the WAL reflects it. The deletion is not flushed, because handling a
    /// log base twice is harmless.
    pub fn forget_note(&self, group: u32) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let mut batch = Representation::default();
        batch.clear();
        batch.delete(&METADATA, &installed_key(group));
        self.database.write(batch.finish(), false)
    }

    /// Deletes rows that no group owns any more, unless readers still need them. Cheap if there are
    /// none.
    pub fn clear_left(&self) -> Result<(), StoreError> {
        let mut wants_flush = false;
        loop {
            let idle = self.published.lock().spaces.take_idle();
            let Some(left) = idle else { break };
            match self.clear(&left) {
                Ok(is_large) => wants_flush |= is_large,
                Err(error) => {
                    self.published.lock().spaces.leave(left);
                    return Err(error);
                }
            }
        }
        if wants_flush {
            self.flush_tables()?;
        }
        Ok(())
    }

    fn clear(&self, left: &Left) -> Result<bool, StoreError> {
        let _writing = self.writing.lock();
        if let Some((from, end)) = &left.rows {
            return self.database.clear_rows(from, end);
        }
        // Deleting files takes effect immediately. Flush first, so that a crash cannot restore a
        // group state that refers to them.
        if !left.is_settled {
            self.flush_tables()?;
        }
        self.database.clear_space(left.space.number())
    }

    /// Returns true if a row from an untrusted source, such as a received snapshot, is well-formed.
    /// `key` excludes the keyspace id.
    pub fn is_row(key: &[u8], value: &[u8]) -> bool {
        check_row(key, value)
    }
}
