//! Throttles RocksDB compactions while there are few level-0 files, so that they do not add to
//! request latency.
//!
//! An unthrottled compaction occupies a CPU for 20 ms at a time and fills the disk's queue. A
//! throttled one sleeps after each step, for three times as long as the step took. Throttling stops
//! when level-0 files accumulate, because RocksDB would eventually stall writes. The sleep is in a
//! compaction filter, which RocksDB calls for each row that it keeps.

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rocksdb::CompactionDecision;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::properties::num_files_at_level;

use super::database::Database;

/// The numbers of level-0 files at which RocksDB starts a compaction, slows writes down, and stops
/// writes.
pub(super) const FILES_TO_BEGIN: i32 = 12;
pub(super) const FILES_TO_SLOW_DOWN: i32 = 24;
pub(super) const FILES_TO_STOP: i32 = 40;
/// Throttling stops at this number of level-0 files: two more have arrived since the compaction
/// started, so it is falling behind.
const FILES_TO_HASTEN: i32 = 14;

/// The bytes of keys and values in one step, about half a millisecond of work.
const PIECE_BYTES: usize = 512 * 1024;
/// The fixed cost of a row, expressed in bytes.
const ROW_BYTES: usize = 256;
/// The ratio of sleep time to work time.
const RESTS: u32 = 3;
/// Bounds one sleep, because closing the store waits for it.
const REST_LONGEST: Duration = Duration::from_millis(10);

/// A flag that lets compactions run at full speed. The store shares it with all running
/// compactions.
#[derive(Clone, Default)]
pub(super) struct Haste(Arc<AtomicBool>);

impl Haste {
    /// Recomputes the flag from the number of level-0 files. Takes a few microseconds.
    pub(super) fn judge(&self, database: &Database) {
        let files = database.db.property_value(num_files_at_level(0));
        let files = files.ok().flatten().and_then(|text| text.parse().ok());
        let haste = files.is_none_or(|files: i32| files >= FILES_TO_HASTEN);
        self.0.store(haste, Ordering::Relaxed);
    }

    pub(super) fn factory(&self) -> Factory {
        Factory(self.clone())
    }
}

pub(super) struct Factory(Haste);

impl CompactionFilterFactory for Factory {
    type Filter = Unhurried;

    fn create(&mut self, _context: CompactionFilterContext) -> Unhurried {
        Unhurried {
            haste: self.0.clone(),
            bytes: 0,
            since: Instant::now(),
        }
    }

    fn name(&self) -> &CStr {
        c"eraft"
    }
}

/// The filter of one compaction thread. It keeps every row, and sleeps between steps.
pub(super) struct Unhurried {
    haste: Haste,
    bytes: usize,
    since: Instant,
}

impl CompactionFilter for Unhurried {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        self.bytes += ROW_BYTES + key.len() + value.len();
        if self.bytes >= PIECE_BYTES {
            self.bytes = 0;
            if !self.haste.0.load(Ordering::Relaxed) {
                thread::sleep((self.since.elapsed() * RESTS).min(REST_LONGEST));
            }
            self.since = Instant::now();
        }
        CompactionDecision::Keep
    }

    fn name(&self) -> &CStr {
        c"eraft"
    }
}
