//! Postpones the flushes that tombstones cause while many keys expire.
//!
//! Tombstones are normally flushed and compacted early, because scans have to skip them. While a
//! backlog of expired keys is deleted, that would rewrite the remaining keys again and again, and
//! scans would still have to skip the expired keys that remain. One flush at the end is enough.

/// Each expired key leaves a tombstone for its value and one for its timer row.
const TOMBSTONES_PER_KEY: u32 = 2;
/// A mass expiry lasts while the number of timers falls by this much per interval.
const KEYS_PER_INTERVAL_MIN: u32 = 4 * 1024;
const INTERVAL_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct MassExpiry {
    /// By how much the number of timers has fallen. It stays small if writers replace the keys.
    keys: u32,
    keys_at_last_check: u32,
    check_at_ms: u64,
}

impl MassExpiry {
    pub fn count_timers(&mut self, set: u32, deleted: u32) {
        self.keys = self.keys.saturating_add(deleted).saturating_sub(set);
    }

    /// Returns the number of tombstones that must not cause a flush yet.
    pub fn tombstones(&self) -> u32 {
        self.keys.saturating_mul(TOMBSTONES_PER_KEY)
    }

    /// Flushed tombstones must not postpone the flush that later deletions need.
    pub fn on_flush(&mut self) {
        (self.keys, self.keys_at_last_check) = (0, 0);
    }

    /// Once per interval, ends the mass expiry if too few keys have expired since the last check.
    pub fn end_if_slow(&mut self, now_ms: u64) {
        if now_ms < self.check_at_ms {
            return;
        }
        if self.keys.saturating_sub(self.keys_at_last_check) < KEYS_PER_INTERVAL_MIN {
            self.keys = 0;
        }
        self.keys_at_last_check = self.keys;
        self.check_at_ms = now_ms + INTERVAL_MS;
    }
}
