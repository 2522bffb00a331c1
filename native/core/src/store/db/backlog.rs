//! Measures how far RocksDB's compactions are behind, as a number from 0 to 1: the *backlog*.
//!
//! RocksDB's own remedy is to stall writes, which stops applying and with it every linearizable
//! read. Leaders instead admit writes more slowly as the backlog grows
//! (`ts/multiraft/log/write-pacer.ts`), and RocksDB's limits lie beyond a backlog of 1.

use std::ops::Range;

const GIB: u64 = 1 << 30;

/// The numbers of level-0 files at which RocksDB starts a compaction, slows writes down, and stops
/// writes.
pub(super) const L0_COMPACTION_TRIGGER: i32 = 12;
pub(super) const L0_SLOWDOWN_TRIGGER: i32 = 40;
pub(super) const L0_STOP_TRIGGER: i32 = 56;
/// The numbers of level-0 files at a backlog of 0 and of 1.
const L0_FILES: Range<u64> = L0_COMPACTION_TRIGGER as u64 + 1..36;

/// The backlog starts to grow when the bytes that await compaction reach half of the store's size,
/// clamped to this range. A large store has more levels, and so normally has more pending bytes.
const PENDING_START_BYTES: Range<u64> = 2 * GIB..32 * GIB;
/// The backlog is 1 at this multiple of the pending bytes at which it starts to grow.
const PENDING_FACTOR: u64 = 4;
/// The pending bytes at which RocksDB slows writes down. It stops them at twice as many.
pub(super) const PENDING_SLOWDOWN_BYTES: u64 = (PENDING_FACTOR + 2) * PENDING_START_BYTES.end;

/// The time constant of the moving average. RocksDB's figures jump with each flush and compaction.
const SMOOTHING_MS: f64 = 10_000.0;
const NEGLIGIBLE_BACKLOG: f64 = 0.01;

/// RocksDB's figures at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct CompactionLoad {
    pub level0_files: u64,
    pub pending_bytes: u64,
    pub store_bytes: u64,
}

impl CompactionLoad {
    pub fn backlog(self) -> f64 {
        let start =
            (self.store_bytes / 2).clamp(PENDING_START_BYTES.start, PENDING_START_BYTES.end);
        let pending = position_in(start..PENDING_FACTOR * start, self.pending_bytes);
        pending.max(position_in(L0_FILES, self.level0_files))
    }
}

fn position_in(range: Range<u64>, value: u64) -> f64 {
    let fraction = value.saturating_sub(range.start) as f64 / (range.end - range.start) as f64;
    fraction.min(1.0)
}

/// The exponential moving average of the backlog.
#[derive(Default)]
pub(super) struct SmoothedBacklog {
    pub value: f64,
    updated_at_ms: u64,
}

impl SmoothedBacklog {
    pub fn update(&mut self, backlog: f64, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.updated_at_ms, now_ms));
        let weight = 1.0 - (-(elapsed_ms as f64) / SMOOTHING_MS).exp();
        self.value += weight * (backlog - self.value);
        // The average alone would never reach zero, and writes would stay paced.
        if backlog == 0.0 && self.value < NEGLIGIBLE_BACKLOG {
            self.value = 0.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CompactionLoad, GIB, SmoothedBacklog};

    #[test]
    fn the_backlog_grows_with_level_0_and_with_the_pending_bytes() {
        for (level0_files, pending_gib, store_gib, expected) in [
            (12, 2, 1, 0.0),
            (36, 0, 1, 1.0),
            (0, 5, 1, 0.5),
            (0, 5, 10, 0.0),
            (0, 80, 1_000, 0.5),
            (99, 999, 1_000, 1.0),
        ] {
            let load = CompactionLoad {
                level0_files,
                pending_bytes: pending_gib * GIB,
                store_bytes: store_gib * GIB,
            };
            assert_eq!(load.backlog(), expected);
        }
    }

    #[test]
    fn the_average_follows_a_jump_gradually_and_returns_to_zero() {
        let mut smoothed = SmoothedBacklog::default();
        smoothed.update(1.0, 1_000);
        assert!((0.05..0.15).contains(&smoothed.value));
        smoothed.update(1.0, 60_000);
        assert!(smoothed.value > 0.99);
        smoothed.update(0.0, 120_000);
        assert_eq!(smoothed.value, 0.0);
    }
}
