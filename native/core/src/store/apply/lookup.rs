//! Key lookup during command execution. A key's value is its latest write in the *overlay*, the
//! in-memory writes that are not in RocksDB yet, or else its row in RocksDB. Reads are charged to
//! the *cost budget*, a deterministic limit on the work of one record (Raft log entry); see
//! `cost.rs`. A *keyspace* is the number that prefixes a group's RocksDB keys.

use rocksdb::DBPinnableSlice;

use super::executor::Executor;
use super::overlay::{Overlay, Value};
use crate::store::StoreError;
use crate::store::db::keys::{NEVER, Prefix, StoredValue, data_prefix, timer_prefix};

/// The state of a key after all preceding commands.
pub(in crate::store) enum CurrentValue<'d> {
    Absent,
    /// The position of a write in the overlay.
    InOverlay(usize),
    InDatabase(DBPinnableSlice<'d>),
}

impl CurrentValue<'_> {
    /// Returns the value with its revision and expiry time, whether it is in `overlay` or in
    /// RocksDB.
    pub(in crate::store) fn stored<'s>(&'s self, overlay: &'s Overlay) -> Option<StoredValue<'s>> {
        match self {
            CurrentValue::Absent => None,
            CurrentValue::InOverlay(position) => overlay.stored_value(&overlay.writes()[*position]),
            // `Executor::fetch` has already validated the value's header.
            CurrentValue::InDatabase(row) => StoredValue::parse(row).ok(),
        }
    }

    /// Returns the revision and the value, or `None` if the key is absent.
    pub(in crate::store) fn entry<'s>(&'s self, overlay: &'s Overlay) -> Option<(u64, &'s [u8])> {
        let stored = self.stored(overlay)?;
        Some((stored.revision, stored.bytes))
    }

    pub(in crate::store) fn expires_at(&self, overlay: &Overlay) -> u64 {
        self.stored(overlay)
            .map_or(NEVER, |stored| stored.expires_at)
    }
}

impl<'a> Executor<'a> {
    /// Returns the current value of `key`. An expired key is absent. Fails with `Busy`, as `fetch`
    /// does.
    pub(in crate::store) fn current(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.current_including_expired(key)?;
        match current.stored(&self.open_batch.overlay) {
            Some(stored) if stored.expires_at <= self.time => {
                // The expired value was read too, but the caller cannot see its length to charge
                // for it.
                self.budget.charge(stored.bytes.len());
                Ok(CurrentValue::Absent)
            }
            _ => Ok(current),
        }
    }

    pub(in crate::store) fn current_including_expired(
        &mut self,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        let overlay_position = self.open_batch.overlay.find(key);
        self.fetch(
            overlay_position,
            data_prefix(self.context.descriptor.data_keyspace.id()),
            key,
        )
    }

    /// Returns the timer row of `key`, which schedules its expiry. To read the returned
    /// `CurrentValue`, pass `open_batch.timers` as its `overlay` argument.
    pub(in crate::store) fn timer(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let overlay_position = self.open_batch.timers.find(key);
        self.fetch(
            overlay_position,
            timer_prefix(self.context.descriptor.data_keyspace.id()),
            key,
        )
    }

    /// Returns the overlay write at `overlay_position` if there is one, and otherwise reads the row
    /// from RocksDB. Fails with `Busy`, so that the record is retried, if RocksDB is not up to date
    /// or the read cannot be done without blocking in `no_slowdown` mode.
    pub(in crate::store) fn fetch(
        &mut self,
        overlay_position: Option<usize>,
        prefix: Prefix,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        if self.context.mode.no_slowdown {
            // A thread that must not block may do only a small amount of work.
            self.budget.check_inline()?;
        }
        if let Some(position) = overlay_position {
            return Ok(CurrentValue::InOverlay(position));
        }
        // Earlier writes have left the overlay, but have not reached RocksDB yet.
        if self.context.has_unwritten_batch {
            return Err(StoreError::Busy);
        }
        self.key_buffer.clear();
        self.key_buffer.extend_from_slice(&prefix);
        self.key_buffer.extend_from_slice(key);
        let Some(row) = self
            .context
            .database
            .get(&self.key_buffer, self.read_options())?
        else {
            return Ok(CurrentValue::Absent);
        };
        StoredValue::parse(&row)?;
        Ok(CurrentValue::InDatabase(row))
    }

    /// Like `current`, but charges the value's length to the cost budget, unless this record wrote
    /// the value.
    pub(in crate::store) fn read_and_charge(
        &mut self,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.current(key)?;
        if !matches!(current, CurrentValue::InOverlay(position) if position >= self.record_first_write)
        {
            let entry = current.entry(&self.open_batch.overlay);
            self.budget
                .charge(entry.map_or(0, |(_, value)| value.len()));
        }
        Ok(current)
    }

    /// Returns true if an append in this record produced the value. A further append then extends
    /// it without copying.
    pub(in crate::store) fn is_appended_by_this_record(&self, current: &CurrentValue<'a>) -> bool {
        match current {
            CurrentValue::InOverlay(position) => {
                *position >= self.record_first_write
                    && matches!(
                        self.open_batch.overlay.writes()[*position].value,
                        Value::Buffer { .. }
                    )
            }
            _ => false,
        }
    }
}
