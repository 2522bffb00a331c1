//! The row of a *timer*, which schedules the next expiry check of a key.
//!
//! ```text
//! | due time u64 LE | lock state … |
//! ```

use crate::bytes::split_u64;
use crate::store::StoreError;

/// The earliest due time of an empty set of timers. It is used only in memory.
pub(in crate::store) const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy)]
pub(in crate::store) struct Timer<'r> {
    pub due: u64,
    /// The holder and the waiters if the key is a distributed lock (see `apply/locks.rs`).
    pub lock_state: &'r [u8],
}

impl<'r> Timer<'r> {
    /// Returns the timer of a key that is not a lock.
    pub fn at(due: u64) -> Timer<'r> {
        let lock_state = &[];
        Timer { due, lock_state }
    }

    pub fn parse(row: &'r [u8]) -> Result<Timer<'r>, StoreError> {
        let (due, lock_state) =
            split_u64(row).ok_or_else(|| StoreError::corrupted("a timer has no due time"))?;
        Ok(Timer { due, lock_state })
    }

    /// Passes the parts of the encoded row to `write`.
    #[inline]
    pub fn encode<T>(self, write: impl FnOnce([&[u8]; 2]) -> T) -> T {
        write([&self.due.to_le_bytes(), self.lock_state])
    }
}
