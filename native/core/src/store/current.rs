//! Key lookup during execution: the latest write in the overlay, or else the row in RocksDB.

use rocksdb::DBPinnableSlice;

use super::StoreError;
use super::burst::Burst;
use super::keys::{NEVER, Prefix, Stored, data_prefix, timer_prefix};
use super::overlay::{Overlay, Value};

/// The state of a key after all preceding commands.
pub(super) enum Current<'d> {
    Absent,
    /// The position of a write in the overlay.
    Written(usize),
    Stored(DBPinnableSlice<'d>),
}

impl Current<'_> {
    pub(super) fn stored<'s>(&'s self, overlay: &'s Overlay) -> Option<Stored<'s>> {
        match self {
            Current::Absent => None,
            Current::Written(at) => overlay.left_by(&overlay.writes()[*at]),
            // `Executor::fetch` has already validated the value's header.
            Current::Stored(row) => Stored::open(row).ok(),
        }
    }

    /// Returns the revision and the value, or `None` if the key is absent.
    pub(super) fn entry<'s>(&'s self, overlay: &'s Overlay) -> Option<(u64, &'s [u8])> {
        let stored = self.stored(overlay)?;
        Some((stored.revision, stored.bytes))
    }

    pub(super) fn expires(&self, overlay: &Overlay) -> u64 {
        self.stored(overlay).map_or(NEVER, |stored| stored.expires)
    }
}

impl<'a> Burst<'a> {
    /// Returns the current value of `key`. An expired key is absent. Fails with `Busy` if the
    /// lookup would have to wait for the disk or for an unwritten apply batch.
    pub(super) fn current(&mut self, key: &[u8]) -> Result<Current<'a>, StoreError> {
        let current = self.remains(key)?;
        match current.stored(&self.open.overlay) {
            Some(stored) if stored.expires <= self.time => {
                self.work.found(stored.bytes.len());
                Ok(Current::Absent)
            }
            _ => Ok(current),
        }
    }

    pub(super) fn remains(&mut self, key: &[u8]) -> Result<Current<'a>, StoreError> {
        let written = self.open.overlay.find(key);
        self.fetch(written, data_prefix(self.context.place.data.number()), key)
    }

    /// Returns the timer row of `key`. Resolve the result against `open_batch.timers`.
    pub(super) fn timer(&mut self, key: &[u8]) -> Result<Current<'a>, StoreError> {
        let written = self.open.timers.find(key);
        self.fetch(written, timer_prefix(self.context.place.data.number()), key)
    }

    pub(super) fn fetch(
        &mut self,
        written: Option<usize>,
        prefix: Prefix,
        key: &[u8],
    ) -> Result<Current<'a>, StoreError> {
        if self.context.mode.no_slowdown {
            self.work.check_inline()?;
        }
        if let Some(at) = written {
            return Ok(Current::Written(at));
        }
        if self.context.is_behind {
            return Err(StoreError::Busy);
        }
        self.key.clear();
        self.key.extend_from_slice(&prefix);
        self.key.extend_from_slice(key);
        let Some(row) = self.context.database.get(&self.key, self.options())? else {
            return Ok(Current::Absent);
        };
        Stored::open(&row)?;
        Ok(Current::Stored(row))
    }

    /// Like `current`, but charges the value's length to the cost budget, unless this record wrote
    /// the value.
    pub(super) fn look(&mut self, key: &[u8]) -> Result<Current<'a>, StoreError> {
        let current = self.current(key)?;
        if !matches!(current, Current::Written(at) if at >= self.record_from) {
            let entry = current.entry(&self.open.overlay);
            self.work.found(entry.map_or(0, |(_, value)| value.len()));
        }
        Ok(current)
    }

    /// Returns true if an append in this record produced the value. A further append then extends
    /// it without copying.
    pub(super) fn made_here(&self, current: &Current<'a>) -> bool {
        match current {
            Current::Written(at) => {
                *at >= self.record_from
                    && matches!(self.open.overlay.writes()[*at].value, Value::Buffer { .. })
            }
            _ => false,
        }
    }
}
