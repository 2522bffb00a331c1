//! Key access during command execution. A key's value is its latest write in the overlay, or else
//! its row in RocksDB.
//!
//! Reads are charged to the cost budget. All replicas must charge the same amounts, because the
//! budget decides which commands are rejected.

use super::cost::CostBudget;
use super::outcome::Entry;
use super::overlay::{self, Overlay, Value, Write};
use super::stored_rows::{StoredRow, StoredRows};
use crate::store::db::keys::{Prefix, data_prefix, group_prefix, timer_prefix};
use crate::store::db::value::StoredValue;
use crate::store::expiry::clock::{Expiry, ExpiryClock};
use crate::store::expiry::timer::Timer;
use crate::store::redis::absent_keys::AbsentKeys;
use crate::store::redis::page_buffer::PageBuffer;
use crate::store::watch::cause;
use crate::store::{KeyRange, StoreError};

/// Where a key's value is after all preceding commands. It does not borrow the overlay, so that the
/// caller can keep writing; the methods that read the value take the overlay as an argument.
pub(in crate::store) enum CurrentValue<'d> {
    Absent,
    /// The position of a write in the overlay.
    InOverlay(usize),
    InDatabase(StoredRow<'d>),
}

impl CurrentValue<'_> {
    /// Returns the value with its revision and expiry time, whether it is in `overlay` or in
    /// RocksDB.
    pub fn stored<'s>(&'s self, overlay: &'s Overlay) -> Option<StoredValue<'s>> {
        match self {
            CurrentValue::Absent => None,
            CurrentValue::InOverlay(position) => overlay.stored_value(&overlay.writes()[*position]),
            // `StagedData::fetch` has already validated the value's header.
            CurrentValue::InDatabase(row) => StoredValue::parse(row).ok(),
        }
    }

    /// Returns the length of the value, which is zero if it is absent.
    pub fn length(&self, overlay: &Overlay) -> usize {
        self.stored(overlay).map_or(0, |stored| stored.bytes.len())
    }

    /// Returns the bytes of a row that `Overlay::put_row` wrote.
    fn row<'s>(&'s self, overlay: &'s Overlay) -> Option<&'s [u8]> {
        match self {
            CurrentValue::Absent => None,
            CurrentValue::InOverlay(position) => {
                overlay.value_bytes(overlay.writes()[*position].value)
            }
            CurrentValue::InDatabase(row) => Some(row),
        }
    }

    pub fn is_collection(&self, overlay: &Overlay) -> bool {
        self.stored(overlay)
            .is_some_and(|stored| stored.is_collection())
    }

    pub fn expiry(&self, overlay: &Overlay) -> Expiry {
        self.stored(overlay)
            .map_or(Expiry::Never, |stored| stored.expiry)
    }
}

#[derive(Clone, Copy)]
pub(in crate::store) struct DataSavepoint {
    data: overlay::Savepoint,
    timers: overlay::Savepoint,
    pub pages: usize,
}

/// A shard's keys, timers and pages, as the commands of one record read and write them.
pub(in crate::store) struct StagedData<'a> {
    pub overlay: &'a mut Overlay,
    pub timers: &'a mut Overlay,
    pub pages: &'a mut PageBuffer,
    /// Writes to the group's own rows. `undo` does not revert them.
    pub group_rows: &'a mut Overlay,
    pub absent_keys: &'a mut AbsentKeys,
    pub stored: StoredRows<'a>,
    pub budget: &'a mut CostBudget,
    pub key_range: &'a KeyRange,
    /// The numeric prefix of the shard's data, timer and page rows in RocksDB.
    pub keyspace: u32,
    pub group_keyspace: u32,
    /// The time at the record, which decides expiry.
    pub clock: ExpiryClock,
    /// The position of the record's first write in `overlay`.
    pub first_write_of_record: usize,
    /// A reusable buffer for building RocksDB keys.
    pub key_buffer: &'a mut Vec<u8>,
}

impl<'a> StagedData<'a> {
    /// Looks up `key` in the overlay and then in RocksDB. An expired key is absent. The caller
    /// charges the budget for the returned value. Fails with `Busy` as `StoredRows` does, and if
    /// the call has exceeded its `CallLimits`.
    pub fn current(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.current_including_expired(key)?;
        match current.stored(self.overlay) {
            Some(stored) if self.clock.has_passed(stored.expiry) => {
                // The caller will not see the expired value, so charge for reading it here.
                self.budget.charge(stored.bytes.len());
                Ok(CurrentValue::Absent)
            }
            _ => Ok(current),
        }
    }

    pub fn current_including_expired(
        &mut self,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        let overlay_position = self.overlay.find(key);
        self.fetch(overlay_position, data_prefix(self.keyspace), key)
    }

    /// Returns the lock state in the timer of `key`. It is empty if the key is not a lock.
    pub fn lock_state(&mut self, key: &[u8]) -> Result<Vec<u8>, StoreError> {
        let overlay_position = self.timers.find(key);
        let current = self.locate(overlay_position, timer_prefix(self.keyspace), key)?;
        let timer = current.row(self.timers).map(Timer::parse).transpose()?;
        Ok(timer.map_or(Vec::new(), |timer| timer.lock_state.to_vec()))
    }

    #[inline]
    pub fn set_timer(&mut self, key: &[u8], timer: Timer<'_>) {
        timer.encode(|parts| self.timers.put_row(key, parts));
    }

    /// Reads one of the group's own rows.
    pub fn group_row(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let overlay_position = self.group_rows.find(key);
        let current = self.locate(overlay_position, group_prefix(self.group_keyspace), key)?;
        Ok(current.row(self.group_rows).map(<[u8]>::to_vec))
    }

    /// Looks up one of the group's own rows that holds a `StoredValue`.
    pub fn group_value(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let overlay_position = self.group_rows.find(key);
        self.fetch(overlay_position, group_prefix(self.group_keyspace), key)
    }

    /// Like `locate`, for a row that holds a `StoredValue`.
    fn fetch(
        &mut self,
        overlay_position: Option<usize>,
        prefix: Prefix,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.locate(overlay_position, prefix, key)?;
        if let CurrentValue::InDatabase(row) = &current {
            // Report a corrupt row here, so that `CurrentValue::stored` cannot fail.
            StoredValue::parse(row)?;
        }
        Ok(current)
    }

    /// Returns the overlay write at `overlay_position` if there is one, and otherwise reads the row
    /// from RocksDB. `prefix` selects the Raft group's data, timer or internal rows.
    fn locate(
        &mut self,
        overlay_position: Option<usize>,
        prefix: Prefix,
        key: &[u8],
    ) -> Result<CurrentValue<'a>, StoreError> {
        self.budget.check_call_limit()?;
        if let Some(position) = overlay_position {
            return Ok(CurrentValue::InOverlay(position));
        }
        self.key_buffer.clear();
        self.key_buffer.extend_from_slice(&prefix);
        self.key_buffer.extend_from_slice(key);
        let row = self.stored.get(self.key_buffer)?;
        Ok(row.map_or(CurrentValue::Absent, CurrentValue::InDatabase))
    }

    /// Like `current`, but charges the value's length to the cost budget, unless the current record
    /// wrote the value. Older writes are charged even if they are still in the overlay, because
    /// another replica may have to read them from RocksDB.
    pub fn read_and_charge(&mut self, key: &[u8]) -> Result<CurrentValue<'a>, StoreError> {
        let current = self.current(key)?;
        if self.write_of_this_record(&current).is_none() {
            self.budget.charge(current.length(self.overlay));
        }
        Ok(current)
    }

    /// Returns whether `key` is live, or `None` if the command may check no more keys. RocksDB
    /// loads the value to find out, so its length is charged.
    pub fn exists(&mut self, key: &[u8]) -> Result<Option<bool>, StoreError> {
        if !self.budget.allows_existence_check() {
            return Ok(None);
        }
        let current = self.current_including_expired(key)?;
        let Some(stored) = current.stored(self.overlay) else {
            return Ok(Some(false));
        };
        self.budget.charge_existence_check(stored.bytes.len());
        Ok(Some(!self.clock.has_passed(stored.expiry)))
    }

    /// Returns the entry of a key as a result reports it.
    pub fn entry<'v>(&'v self, current: &'v CurrentValue<'_>) -> Option<Entry<'v>> {
        let stored = current.stored(self.overlay)?;
        let ttl_ms = self.clock.remaining_ms(stored.expiry);
        Some(Entry { stored, ttl_ms })
    }

    /// Returns true if an append in the current record produced the value. Appends produce a
    /// `Value::Buffer`, which a further append extends without copying.
    pub fn is_appended_by_this_record(&self, current: &CurrentValue<'a>) -> bool {
        let write = self.write_of_this_record(current);
        write.is_some_and(|write| matches!(write.value, Value::Buffer { .. }))
    }

    fn write_of_this_record(&self, current: &CurrentValue<'a>) -> Option<&Write> {
        match *current {
            CurrentValue::InOverlay(position) if position >= self.first_write_of_record => {
                Some(&self.overlay.writes()[position])
            }
            _ => None,
        }
    }

    /// Returns the expiry time of a key that is written now with this TTL.
    #[inline]
    pub fn expiry_after(&self, ttl_ms: Option<u64>) -> Expiry {
        Expiry::from_ttl_time(ttl_ms.map(|ttl_ms| self.clock.ttl_time() + ttl_ms))
    }

    /// Sets the expiry time and the timer of `key`. The most recent write must be a put of `key`.
    #[inline]
    pub fn set_expiry_of_last_write(&mut self, key: &[u8], expiry: Expiry) {
        if let Some(due) = self.clock.deadline(expiry) {
            self.overlay.last_write().expiry = expiry;
            self.set_timer(key, Timer::at(due));
        }
    }

    /// Changes a key's expiry time, and keeps its value and revision. Returns true if it exists.
    pub fn update_expiry(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, StoreError> {
        let current = self.current(key)?;
        let Some(stored) = current.stored(self.overlay) else {
            return Ok(false);
        };
        let (revision, value_type, value) =
            (stored.revision, stored.value_type, stored.bytes.to_vec());
        self.budget.charge(value.len());
        self.budget.retain(value.len());
        self.overlay.put(key, revision, &value);
        self.overlay.last_write().value_type = value_type;
        // Watches report such a write as a change of the TTL, not as a put.
        self.overlay.last_write().is_ttl_only = true;
        match expiry {
            Expiry::Never => self.timers.delete_row(key),
            _ => self.set_expiry_of_last_write(key, expiry),
        }
        Ok(true)
    }

    /// Deletes the key if it has expired. The deletion gets `revision`. Returns `None` if the key
    /// is now absent. Otherwise, returns the revision and the expiry time of the live key.
    pub fn delete_if_expired(
        &mut self,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<(u64, Expiry)>, StoreError> {
        let current = self.current_including_expired(key)?;
        let Some(stored) = current.stored(self.overlay) else {
            return Ok(None);
        };
        self.budget.charge(stored.bytes.len());
        if !self.clock.has_passed(stored.expiry) {
            return Ok(Some((stored.revision, stored.expiry)));
        }
        self.overlay.delete(key, revision);
        self.overlay.last_write().cause = cause::EXPIRED;
        Ok(None)
    }

    /// Returns a savepoint for a command that may have to be rolled back.
    pub fn savepoint(&self) -> DataSavepoint {
        DataSavepoint {
            data: self.overlay.savepoint(),
            timers: self.timers.savepoint(),
            pages: self.pages.savepoint(),
        }
    }

    pub fn undo(&mut self, savepoint: DataSavepoint) {
        self.pages.undo(savepoint.pages);
        self.overlay.undo(savepoint.data);
        self.timers.undo(savepoint.timers);
    }
}
