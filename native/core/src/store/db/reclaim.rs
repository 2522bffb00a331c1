//! Reclaims the disk space of deleted rows.
//!
//! RocksDB drops a deleted row only in a compaction, and schedules compactions by the amount of new
//! data. A tombstone is small however large its row is, so a store that receives few writes would
//! keep the space forever. This module estimates the size of the deleted rows, the *garbage*, and
//! compacts their key range once the garbage is a large part of it.
//!
//! A deletion does not read its row. The writer therefore keeps a sample of the deleted keys, and
//! the maintenance thread looks them up in the table files before their tombstones are flushed.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::database::{Database, RECLAIM_BYTES_MIN};
use crate::store::Store;

/// The most keys in a sample.
const SAMPLE_KEYS_MAX: usize = 64;
/// The time between two lookups of a sample, unless a flush comes first.
const MEASURE_INTERVAL_MS: u64 = 1_000;
/// A key range is compacted once its garbage is at least its size divided by this.
const GARBAGE_DIVISOR: u64 = 4;
/// The delay before a compaction, so that one compaction covers a series of deletions.
const START_DELAY_MS: u64 = 5_000;
/// The pause after a compaction, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;

/// An evenly spaced sample of the RocksDB keys that were deleted since the last lookup.
#[derive(Default)]
pub(in crate::store) struct DeletionSample {
    keys: Vec<Vec<u8>>,
    /// The number of deletions, including those that are not in `keys`.
    count: u64,
    /// One in `2^halvings` deletions is in `keys`.
    halvings: u32,
}

impl DeletionSample {
    pub(in crate::store) fn add(&mut self, key: &[u8]) {
        if self.count.trailing_zeros() >= self.halvings {
            if self.keys.len() == SAMPLE_KEYS_MAX {
                let keys = std::mem::take(&mut self.keys);
                self.keys = keys.into_iter().step_by(2).collect();
                self.halvings += 1;
            }
            self.keys.push(key.to_vec());
        }
        self.count += 1;
    }
}

/// The estimated size of the deleted rows in the table files, and their lowest and highest key.
struct Garbage {
    bytes: u64,
    first: Vec<u8>,
    last: Vec<u8>,
    /// When to compact. `None` while there is too little garbage.
    due_at_ms: Option<u64>,
}

pub(in crate::store) struct Reclaimer {
    database: Arc<Database>,
    garbage: Option<Garbage>,
    measure_at_ms: u64,
    /// The thread of the running compaction. It returns the compaction's duration.
    compaction: Option<JoinHandle<Duration>>,
    paused_until_ms: u64,
}

impl Reclaimer {
    pub(in crate::store) fn new(database: Arc<Database>) -> Reclaimer {
        Reclaimer {
            database,
            garbage: None,
            measure_at_ms: 0,
            compaction: None,
            paused_until_ms: 0,
        }
    }

    /// Adds the rows that the sampled deletions hide to `garbage`.
    fn measure(&mut self, sample: &DeletionSample) {
        for key in &sample.keys {
            let Some(row_bytes) = self.database.flushed_row_bytes(key) else {
                continue;
            };
            let garbage = self.garbage.get_or_insert_with(|| Garbage {
                bytes: 0,
                first: key.clone(),
                last: key.clone(),
                due_at_ms: None,
            });
            garbage.bytes += row_bytes * sample.count / sample.keys.len() as u64;
            if *key < garbage.first {
                garbage.first.clone_from(key);
            } else if *key > garbage.last {
                garbage.last.clone_from(key);
            }
        }
    }

    fn is_due(&mut self, now_ms: u64) -> bool {
        if let Some(finished) = self.compaction.take_if(|thread| thread.is_finished()) {
            let pause = finished.join().unwrap_or_default() * PAUSE_FACTOR;
            self.paused_until_ms = now_ms + pause.as_millis() as u64;
        }
        let Some(garbage) = &mut self.garbage else {
            return false;
        };
        if garbage.bytes < RECLAIM_BYTES_MIN || self.compaction.is_some() {
            return false;
        }
        let database = &self.database;
        let range_bytes = database.disk_bytes_in_range(&garbage.first, &garbage.last);
        garbage.bytes >= range_bytes / GARBAGE_DIVISOR
            && now_ms >= *garbage.due_at_ms.get_or_insert(now_ms + START_DELAY_MS)
            && now_ms >= self.paused_until_ms
            && database.has_disk_space_to_compact(range_bytes.saturating_sub(garbage.bytes))
    }

    fn start(&mut self) {
        let Some(Garbage { first, last, .. }) = self.garbage.take() else {
            return;
        };
        let database = self.database.clone();
        // The call blocks until RocksDB has finished, and the maintenance thread must not wait.
        let compact = move || {
            let started = Instant::now();
            database.db.compact_range(Some(first), Some(last));
            started.elapsed()
        };
        // If no thread can be started, the space is left to the next compaction.
        let builder = thread::Builder::new().name("eraft-reclaim".to_owned());
        self.compaction = builder.spawn(compact).ok();
    }
}

impl Drop for Reclaimer {
    /// Aborts a running compaction, whose thread would keep the database open.
    fn drop(&mut self) {
        if let Some(compaction) = self.compaction.take() {
            self.database.db.cancel_all_background_work(/* wait */ true);
            let _ = compaction.join();
        }
    }
}

impl Store {
    /// Updates the estimate of the garbage, and returns true if the caller should flush and then
    /// call `start_reclaim`. Call it about once a second, and with `will_flush` before each flush.
    /// May read from disk.
    pub fn is_reclaim_due(&self, now_ms: u64, will_flush: bool) -> bool {
        let mut reclaimer = self.reclaimer.lock();
        if !will_flush && now_ms < reclaimer.measure_at_ms {
            return false;
        }
        reclaimer.measure_at_ms = now_ms + MEASURE_INTERVAL_MS;
        let sample = std::mem::take(&mut *self.deletion_sample.lock());
        reclaimer.measure(&sample);
        reclaimer.is_due(now_ms)
    }

    /// Starts to compact the key range of the garbage in the background.
    pub fn start_reclaim(&self) {
        self.reclaimer.lock().start();
    }
}
