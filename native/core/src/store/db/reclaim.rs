//! Reclaims the disk space of deleted rows.
//!
//! RocksDB drops a deleted row only in a compaction, and schedules compactions by the amount of new
//! data. A tombstone is small however large its row is, so a store that receives few writes would
//! keep the space forever. This module estimates the size of the deleted rows, the *garbage*, and
//! compacts their key range once the garbage is a large fraction of it.
//!
//! A deletion does not read its row. The writer therefore keeps a sample of the deleted keys, and
//! the maintenance thread looks them up in the table files before their tombstones are flushed.
//!
//! While the disk has no room, reclaiming is *urgent*: much less garbage is worth a compaction. The
//! whole store is also *swept* once, in parts, for the garbage that no sample shows: overwritten
//! values, and deletions from before a restart.

use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::properties::BACKGROUND_ERRORS;

use super::compaction_space::{
    compaction_fits, end_of_compaction, largest_compaction_fits, live_rows_fit,
};
use super::database::{Database, RECLAIM_BYTES_MIN};

/// The most keys in a sample.
const SAMPLE_KEYS_MAX: usize = 64;
/// The most sampled keys that are remembered. Beyond that, neighbours are merged.
const GARBAGE_KEYS_MAX: usize = 256;
/// How often the sample is looked up and a new one is started, unless a flush comes first.
const MEASURE_INTERVAL_MS: u64 = 1_000;
/// A key range is compacted once at least `1 / GARBAGE_DIVISOR` of its disk space is garbage.
const GARBAGE_DIVISOR: u64 = 4;
const URGENT_GARBAGE_DIVISOR: u64 = 128;
/// The delay before a compaction, so that one compaction covers a series of deletions.
const START_DELAY_MS: u64 = 5_000;
/// The pause after a compaction, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
/// The key at which a sweep begins.
const SMALLEST_KEY: Vec<u8> = Vec::new();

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
    pub fn add(&mut self, key: &[u8]) {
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

/// A sampled key, and the estimated size of the deleted rows around it in the table files.
struct SampledGarbage {
    key: Vec<u8>,
    bytes: u64,
}

/// A compaction of the key range that some of the sampled garbage spans.
struct PlannedCompaction {
    /// Indexes into `Reclaimer::garbage`.
    samples: Range<usize>,
    due_at_ms: u64,
}

/// What a compaction covers, in order of preference.
enum Target {
    /// The key range of these indexes into `Reclaimer::garbage`.
    Garbage(Range<usize>),
    /// The part of the sweep that begins at this key.
    SweepPart(Vec<u8>),
    /// Without the space to sweep, this can still succeed if nearly all rows are deleted.
    WholeStore,
}

pub struct Reclaimer {
    database: Arc<Database>,
    sample: Arc<Mutex<DeletionSample>>,
    /// Sorted by key.
    garbage: Vec<SampledGarbage>,
    /// `None` while no key range has enough garbage.
    planned: Option<PlannedCompaction>,
    measure_at_ms: u64,
    /// The thread of the running compaction. It returns the compaction's duration.
    compaction: Option<JoinHandle<Duration>>,
    paused_until_ms: u64,
    is_urgent: bool,
    /// The key at which the sweep continues. `None` once it is complete.
    sweep_from: Option<Vec<u8>>,
    /// The number of RocksDB's failed compactions and flushes, as last seen.
    failure_count: u64,
}

impl Reclaimer {
    pub(in crate::store) fn new(
        database: Arc<Database>,
        sample: Arc<Mutex<DeletionSample>>,
    ) -> Reclaimer {
        Reclaimer {
            database,
            sample,
            garbage: Vec::new(),
            planned: None,
            measure_at_ms: 0,
            compaction: None,
            paused_until_ms: 0,
            is_urgent: false,
            sweep_from: None,
            failure_count: 0,
        }
    }

    pub fn set_urgent(&mut self, is_urgent: bool) {
        if is_urgent && !self.is_urgent {
            self.sweep_from.get_or_insert(SMALLEST_KEY);
        }
        self.is_urgent = is_urgent;
    }

    pub fn has_garbage(&self) -> bool {
        total_bytes(&self.garbage) >= RECLAIM_BYTES_MIN
    }

    /// Adds the rows that the sampled deletions hide to `garbage`.
    fn measure(&mut self, sample: &DeletionSample) {
        for key in &sample.keys {
            let Some((key, row_bytes)) = self.database.locate_flushed_row(key) else {
                continue;
            };
            let bytes = row_bytes * sample.count / sample.keys.len() as u64;
            self.garbage.push(SampledGarbage { key, bytes });
        }
        self.garbage.sort_by(|a, b| a.key.cmp(&b.key));
        if self.garbage.len() > GARBAGE_KEYS_MAX {
            self.garbage = self.garbage.chunks(2).filter_map(merge).collect();
        }
    }

    /// Returns a subrange of `samples`, which are indexes into `garbage`, whose key range is worth
    /// a compaction. It bisects, so that a few distant deletions do not hide a dense range.
    fn find_samples_to_compact(&self, samples: Range<usize>) -> Option<Range<usize>> {
        let garbage = &self.garbage[samples.clone()];
        let bytes = total_bytes(garbage);
        let [first, .., last] = garbage else {
            return None;
        };
        if bytes < RECLAIM_BYTES_MIN {
            return None;
        }
        let range_bytes = self.database.disk_bytes_in_range(&first.key, &last.key);
        let live_bytes = range_bytes.saturating_sub(bytes);
        let divisor = match self.is_urgent {
            true => URGENT_GARBAGE_DIVISOR,
            false => GARBAGE_DIVISOR,
        };
        if bytes >= range_bytes / divisor
            && compaction_fits(&self.database, live_bytes, bytes.min(range_bytes))
        {
            return Some(samples);
        }
        let middle = samples.start + samples.len() / 2;
        self.find_samples_to_compact(samples.start..middle)
            .or_else(|| self.find_samples_to_compact(middle..samples.end))
    }

    /// Updates the estimate of the garbage, and returns true if the caller should flush and then
    /// call `start`. Call it about once a second. Also call it with `will_flush` before a
    /// flush for any other reason, after which the deleted rows could no longer be looked up. May
    /// read from disk. A compaction that needs no flush starts at once.
    pub fn poll(&mut self, now_ms: u64, will_flush: bool) -> bool {
        if !will_flush && now_ms < self.measure_at_ms {
            return false;
        }
        self.measure_at_ms = now_ms + MEASURE_INTERVAL_MS;
        let sample = std::mem::take(&mut *self.sample.lock());
        self.measure(&sample);
        // The garbage of a failed compaction is no longer listed, so only a sweep can find it.
        let failure_count = self.database.int_property(BACKGROUND_ERRORS);
        if std::mem::replace(&mut self.failure_count, failure_count) != failure_count {
            self.sweep_from = Some(SMALLEST_KEY);
        }
        if let Some(finished) = self.compaction.take_if(|thread| thread.is_finished()) {
            let pause = finished.join().unwrap_or_default() * PAUSE_FACTOR;
            self.paused_until_ms = now_ms + pause.as_millis() as u64;
        }
        if self.compaction.is_some() {
            return false;
        }
        self.plan(now_ms);
        if !self.is_due(now_ms) {
            return false;
        }
        match self.next_target() {
            Some(Target::Garbage(_) | Target::SweepPart(_)) => true,
            // This is retried while the disk is full, and each flush would add a table file.
            Some(Target::WholeStore) => {
                self.compact(Target::WholeStore);
                false
            }
            None => false,
        }
    }

    /// Starts a compaction. The target is chosen again, because the flush has used disk space.
    pub fn start(&mut self) {
        if let Some(target) = self.next_target() {
            self.compact(target);
        }
    }

    /// Updates the key range of the planned compaction, without postponing it.
    fn plan(&mut self, now_ms: u64) {
        let due_at_ms = match &self.planned {
            Some(planned) => planned.due_at_ms,
            None => now_ms + START_DELAY_MS,
        };
        let samples = self.find_samples_to_compact(0..self.garbage.len());
        self.planned = samples.map(|samples| PlannedCompaction { samples, due_at_ms });
    }

    /// While reclaiming is urgent, known garbage does not wait. The other targets are compacted
    /// only then, and always observe the pause.
    fn is_due(&self, now_ms: u64) -> bool {
        let has_pause_ended = now_ms >= self.paused_until_ms;
        match &self.planned {
            Some(planned) => self.is_urgent || (has_pause_ended && now_ms >= planned.due_at_ms),
            None => self.is_urgent && has_pause_ended,
        }
    }

    fn next_target(&self) -> Option<Target> {
        if let Some(planned) = &self.planned {
            Some(Target::Garbage(planned.samples.clone()))
        } else if largest_compaction_fits(&self.database) {
            self.sweep_from.clone().map(Target::SweepPart)
        } else {
            Some(Target::WholeStore)
        }
    }

    fn compact(&mut self, target: Target) {
        if self.database.check_not_stopped().is_err() {
            return;
        }
        match target {
            Target::Garbage(samples) => {
                self.planned = None;
                let mut keys = self.garbage.drain(samples).map(|garbage| garbage.key);
                let (first, last) = (keys.next(), keys.next_back());
                drop(keys);
                self.spawn(move |database| database.db.compact_range(first, last));
            }
            Target::SweepPart(first) => {
                let last = end_of_compaction(&self.database, &first);
                self.sweep_from = last.clone();
                self.spawn(move |database| database.db.compact_range(Some(first), last));
            }
            Target::WholeStore => self.spawn(|database| {
                if live_rows_fit(database) {
                    database.db.compact_range(None::<&[u8]>, None::<&[u8]>);
                }
            }),
        }
    }

    /// Runs `compact` on its own thread, because `compact` blocks until RocksDB has finished, and
    /// the maintenance thread must not wait.
    fn spawn(&mut self, compact: impl FnOnce(&Database) + Send + 'static) {
        let database = self.database.clone();
        let timed = move || {
            let started = Instant::now();
            compact(&database);
            started.elapsed()
        };
        // If no thread can be started, the space is left to the next compaction.
        let builder = thread::Builder::new().name("eraft-reclaim".to_owned());
        self.compaction = builder.spawn(timed).ok();
    }
}

fn total_bytes(garbage: &[SampledGarbage]) -> u64 {
    garbage.iter().map(|each| each.bytes).sum()
}

/// Attributes all bytes of `neighbours` to the key that has the most.
fn merge(neighbours: &[SampledGarbage]) -> Option<SampledGarbage> {
    let largest = neighbours.iter().max_by_key(|each| each.bytes)?;
    Some(SampledGarbage {
        key: largest.key.clone(),
        bytes: total_bytes(neighbours),
    })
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
