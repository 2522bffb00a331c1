//! Key lookup during command execution. A key's value is its latest write in the *overlay*, or else
//! its row in RocksDB. The overlay is the in-memory list of writes that executed *records* (Raft
//! log entries) have made, and that are not in RocksDB yet.
//!
//! Reads are charged to the *cost budget*, a limit on the work of one record (see `cost.rs`). All
//! replicas must charge the same amounts, because the budget decides which commands are rejected.

use rocksdb::DBPinnableSlice;

use super::executor::Executor;
use super::overlay::{Overlay, Value};
use crate::store::StoreError;
use crate::store::db::keys::{NEVER, Prefix, StoredValue, data_prefix, timer_prefix};

/// Where a key's value is after all preceding commands. It does not borrow the overlay, so that the
/// caller can keep writing; the methods that read the value take the overlay as an argument.
pub(in crate::store) enum CurrentValue<'d> {
    Absent,
    /// The position of a write in the overlay.
    InOverlay(usize),
    InDatabase(DBPinnableSlice<'d>),
}

impl CurrentValue<'_> {
    /// Returns the value with its revision (version number) and expiry time, whether it is in
    /// `overlay` or in RocksDB.
    pub(in crate::store) fn stored<'s>(&'s self, overlay: &'s Overlay) -> Option<StoredValue<'s>> {
        match self {
            CurrentValue::Absent => None,
            CurrentValue::InOverlay(position) => overlay.stored_value(&overlay.writes()[*position]),
            // `Executor::fetch` has already validated the value's header.
            CurrentValue::InDatabase(row) => StoredValue::parse(row).ok(),
        }
    }

    /// Like `stored`, but returns only the revision and the value.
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
    /// Looks up `key` in the overlay and then in RocksDB. An expired key is absent. The caller
    /// charges the budget for the returned value. Fails with `Busy`, as `fetch` does.
    pub(in crate::store) fn current(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.current_including_expired(key)?;
        match current.stored(&self.apply_batch.overlay) {
            Some(stored) if self.clock.has_passed(stored.expires_at) => {
                // The caller will not see the expired value, so charge for reading it here.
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
        let overlay_position = self.apply_batch.overlay.find(key);
        self.fetch(
            overlay_position,
            data_prefix(self.context.descriptor.data_keyspace.id()),
            key,
        )
    }

    /// Returns the timer row of `key`, which schedules its expiry. Timer rows have their own
    /// overlay, `apply_batch.timers`; pass that one to the methods of the returned value.
    pub(in crate::store) fn timer(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let overlay_position = self.apply_batch.timers.find(key);
        self.fetch(
            overlay_position,
            timer_prefix(self.context.descriptor.data_keyspace.id()),
            key,
        )
    }

    /// Returns the overlay write at `overlay_position` if there is one, and otherwise reads the row
    /// from RocksDB. `prefix` selects the Raft group's data rows or timer rows.
    ///
    /// Fails with `Busy` if RocksDB is not up to date, or if the read would block a thread that
    /// must not block (`no_slowdown`). The record is then executed again later.
    pub(in crate::store) fn fetch(
        &mut self,
        overlay_position: Option<usize>,
        prefix: Prefix,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        self.budget.check_call_limit()?;
        if let Some(position) = overlay_position {
            return Ok(CurrentValue::InOverlay(position));
        }
        // The previous overlay is still being written to RocksDB, so its writes are visible in
        // neither place.
        if self.context.has_unwritten_closed_batch {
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
        // Report a corrupt row here, so that `CurrentValue::stored` cannot fail.
        StoredValue::parse(&row)?;
        Ok(CurrentValue::InDatabase(row))
    }

    /// Like `current`, but charges the value's length to the cost budget, unless the current record
    /// wrote the value. Older writes are charged even if they are still in the overlay, because
    /// another replica may have to read them from RocksDB.
    pub(in crate::store) fn read_and_charge(
        &mut self,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.current(key)?;
        let is_written_by_this_record = match &current {
            CurrentValue::InOverlay(position) => *position >= self.first_write_of_record,
            _ => false,
        };
        if !is_written_by_this_record {
            let entry = current.entry(&self.apply_batch.overlay);
            self.budget
                .charge(entry.map_or(0, |(_, value)| value.len()));
        }
        Ok(current)
    }

    /// Returns true if an append in the current record produced the value. Appends produce a
    /// `Value::Buffer`, which a further append extends without copying.
    pub(in crate::store) fn is_appended_by_this_record(&self, current: &CurrentValue<'a>) -> bool {
        match current {
            CurrentValue::InOverlay(position) => {
                *position >= self.first_write_of_record
                    && matches!(
                        self.apply_batch.overlay.writes()[*position].value,
                        Value::Buffer { .. }
                    )
            }
            _ => false,
        }
    }
}
