//! Throttles RocksDB compactions while they keep up with the writes, so that they do not add to
//! request latency.
//!
//! An unthrottled compaction occupies a CPU for 20 ms at a time and fills the disk's queue. A
//! throttled one works in *steps* of `STEP_BYTES`, and sleeps after each step for three times as
//! long as the step took. Throttling stops as soon as there is a backlog (see `backlog.rs`),
//! which slows writes down. The sleep is in a compaction filter, which RocksDB calls for each row
//! that it keeps.

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rocksdb::CompactionDecision;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};

/// The bytes of keys and values in one step, about half a millisecond of work.
const STEP_BYTES: usize = 512 * 1024;
/// The fixed CPU cost of a row, as the number of bytes that would take equally long to process.
const ROW_OVERHEAD_BYTES: usize = 256;
/// The ratio of sleep time to work time.
const SLEEP_FACTOR: u32 = 3;
/// Limits one sleep, because closing the database waits for running compactions.
const SLEEP_MAX: Duration = Duration::from_millis(10);

/// A flag that is true while compactions must run at full speed. Its clones share the value.
#[derive(Clone, Default)]
pub(in crate::store) struct CompactionUrgency(Arc<AtomicBool>);

impl CompactionUrgency {
    pub fn set(&self, is_urgent: bool) {
        self.0.store(is_urgent, Ordering::Relaxed);
    }
}

impl CompactionFilterFactory for CompactionUrgency {
    type Filter = ThrottleFilter;

    fn create(&mut self, _context: CompactionFilterContext) -> ThrottleFilter {
        ThrottleFilter {
            urgency: self.clone(),
            bytes_in_step: 0,
            step_started: Instant::now(),
        }
    }

    fn name(&self) -> &CStr {
        c"eraft"
    }
}

/// The filter of one compaction thread. It keeps every row, and sleeps between steps.
pub(in crate::store) struct ThrottleFilter {
    urgency: CompactionUrgency,
    bytes_in_step: usize,
    step_started: Instant,
}

impl CompactionFilter for ThrottleFilter {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        self.bytes_in_step += ROW_OVERHEAD_BYTES + key.len() + value.len();
        if self.bytes_in_step >= STEP_BYTES {
            self.bytes_in_step = 0;
            if !self.urgency.0.load(Ordering::Relaxed) {
                thread::sleep((self.step_started.elapsed() * SLEEP_FACTOR).min(SLEEP_MAX));
            }
            self.step_started = Instant::now();
        }
        CompactionDecision::Keep
    }

    fn name(&self) -> &CStr {
        c"eraft"
    }
}
