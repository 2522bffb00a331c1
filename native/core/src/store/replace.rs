//! One group's state replaced by another, entirely: what installing a snapshot does to the store.
//!
//! SAFETY: nobody ever sees a mixture of two states.
//! Claim:   a read, an evaluation or an opened store finds the old state or the new one.
//! Why:     the new one is written into a space of its own, where nobody looks. Then one row says that the group is there, and how
//!          far it is applied. RocksDB's memtables reach the disk in order, so a crash leaves the old row, or the new one and
//!          all of its state. Who reads goes on in the space where it began, which stays as long as that.
//! Rests:   nobody evaluates or writes the group's records while it changes over (the engine's exclusion).
//! Checked: `tests/store/replace.rs`; `tests/snapshot/crash.rs`, which crashes between any two steps.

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

/// A state in the making, for a group that has another one.
#[derive(Clone)]
pub struct Successor {
    pub(super) data: Space,
    /// Of the sessions.
    pub(super) home: Space,
}

impl Store {
    /// An empty one. It is to be completed, or given up; what a crash leaves of it goes at the next opening.
    pub fn successor(&self) -> Successor {
        let space = self.published.lock().spaces.draw();
        Successor {
            data: space.clone(),
            home: space,
        }
    }

    /// Adds rows that `is_row` has found good. After an error, call it again with the same ones.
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

    /// Nobody needs it.
    pub fn give_up(&self, successor: Successor) {
        self.published.lock().spaces.leave(Left {
            space: successor.data,
            rows: None,
            is_settled: true,
        });
    }

    /// The rows are complete: from here on they are the group's, which has the keys of `scope`, as of `applied`, and that is on disk. What was evaluated and not
    /// written goes as well. `note` is kept until `forget_note`. After an error, call it again: the old state may be lost.
    pub fn succeed(
        &self,
        group: u32,
        successor: &Successor,
        scope: Scope,
        applied: Applied,
        note: &[u8],
    ) -> Result<(), StoreError> {
        let writing = &mut *self.writing.lock();
        // A split may make this very group, or this group another one.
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

    /// The group's state counts as of `applied` from here on, with a `note` as of `succeed`, and that is on disk. Close the
    /// store then: in memory it counts as before.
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
        self.read_flushed() // with it, all other groups are on disk as they are
    }

    /// What `succeed` has noted, with the groups: after a crash, this is still to be done.
    pub fn notes(&self) -> Result<Vec<(u32, Vec<u8>)>, StoreError> {
        let rows = metadata_of(&self.database.db)?.into_iter();
        Ok(rows
            .filter_map(|(key, value)| Some((group_of_note(&key)?, value)))
            .collect())
    }

    /// It is done. What a crash brings back may be done again.
    pub fn forget_note(&self, group: u32) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let mut batch = Representation::default();
        batch.clear();
        batch.delete(&METADATA, &installed_key(group));
        self.database.write(batch.finish(), false)
    }

    /// Removes what no group has any more, as soon as nobody reads it. Cheap when there is nothing.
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
        // Files go at once, whatever a crash brings back.
        if !left.is_settled {
            self.flush_tables()?;
        }
        self.database.clear_space(left.space.number())
    }

    /// Could this row, without its space, stand in a store? For whoever reads rows of strangers.
    pub fn is_row(key: &[u8], value: &[u8]) -> bool {
        check_row(key, value)
    }
}
