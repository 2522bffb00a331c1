//! The state that the WAL's threads and callers share, and the WAL's file names.
//!
//! The *writer* thread appends to *segments*, the files that hold the WAL's data. The
//! *preallocator* thread prepares *spares*, the files that become the next segments, and recycles
//! or deletes old segments.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};

use super::WalError;
use super::repair_state::RepairState;
use super::state::{Segment, Spare, State};
use super::types::{SYNC_BUCKET_MICROS, WalOptions, WalProgress, WalStatus};
use crate::sys::FileSystem;

/// Lock order: `repair_state`, then one of the `Workers`, then `state`. No thread does disk I/O
/// while it holds `state`.
pub struct Shared {
    pub fs: Arc<dyn FileSystem>,
    pub dir: PathBuf,
    pub options: WalOptions,
    /// Called when a write becomes durable, on a fatal error, and when the disk fills or has space
    /// again.
    pub notify: Arc<dyn Fn() + Send + Sync>,
    pub state: Mutex<State>,
    /// True if `state.failure` is set. Callers check it very often, so it must be readable without
    /// the lock.
    pub has_failed: AtomicBool,
    /// A busy-polling writer watches this flag, whereas a sleeping one waits on `wake_writer`. The
    /// flag is only a hint; the writer checks the queue of writes itself.
    pub write_requested: AtomicBool,
    pub wake_writer: Condvar,
    pub wake_preallocator: Condvar,
    pub sync_stats: SyncStats,
    /// Set after a corruption of the WAL, while some group has not yet recovered its lost entries.
    pub repair_state: Mutex<Option<RepairState>>,
}

impl Shared {
    /// Takes a spare that is large enough for the next queued write. Smaller spares found on the
    /// way are queued for deletion.
    pub fn take_spare(&self) -> Option<Spare> {
        let mut state = self.state.lock();
        let min_bytes = state.min_segment_bytes().min(self.options.segment_bytes);
        while let Some(spare) = state.spares.pop() {
            if spare.bytes >= min_bytes {
                return Some(spare);
            }
            // `retired`, the deletion queue, holds segments. A spare has no segment number, so it
            // gets zero.
            state.retired.push_back(Arc::new(Segment {
                number: 0,
                path: spare.path,
                file: spare.file,
                bytes: AtomicU64::new(spare.bytes),
            }));
        }
        None
    }

    /// Records whether writes are failing for lack of disk space, quota, file descriptors or
    /// memory, and calls `notify`.
    pub fn set_write_blocked(&self, is_blocked: bool) {
        self.state.lock().last_write_failed = is_blocked;
        (self.notify)();
    }

    /// Stores the first fatal error and stops all writing. A failed write is never retried, because
    /// after a failed fsync the kernel may mark the lost pages clean and let the next fsync
    /// succeed.
    pub fn fail(&self, error: WalError) {
        {
            let mut state = self.state.lock();
            state.failure.get_or_insert(error);
            self.has_failed.store(true, Ordering::Release);
            self.wake_writer.notify_all();
            self.wake_preallocator.notify_all();
        }
        (self.notify)();
    }

    /// Runs `sync` and records its duration. The stored start time is at least 1, because zero
    /// means that no fsync is in progress.
    pub fn measure_sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let start = (self.options.clock_micros)();
        self.sync_stats
            .pending_since_micros
            .store(start.max(1), Ordering::Relaxed);
        let result = sync();
        self.sync_stats
            .pending_since_micros
            .store(0, Ordering::Relaxed);
        self.sync_stats
            .record((self.options.clock_micros)().saturating_sub(start));
        result
    }

    pub fn progress(&self) -> WalProgress {
        let sync_pending_micros = self.sync_pending_micros();
        let state = self.state.lock();
        WalProgress {
            durable_seq: state.durable_seq,
            // Terms and votes are written ahead of queued log entries, so their durable sequence
            // number can be higher than `durable_seq`.
            durable_votes_seq: state.durable_votes_seq.max(state.durable_seq),
            bytes: state.bytes(),
            queued_bytes: state.queued_bytes,
            sync_pending_micros,
            disk_full: state.disk_full || state.last_write_failed,
        }
    }

    /// Returns the age of the fsync in progress, at least 1. Returns zero if there is none.
    fn sync_pending_micros(&self) -> u64 {
        match self.sync_stats.pending_since_micros.load(Ordering::Relaxed) {
            0 => 0,
            since => (self.options.clock_micros)().saturating_sub(since).max(1),
        }
    }

    pub fn status(&self) -> WalStatus {
        let sync_pending_micros = self.sync_pending_micros();
        let state = self.state.lock();
        WalStatus {
            bytes: state.bytes(),
            segments: state.segments.len(),
            groups: state
                .groups
                .iter()
                .map(|(group_id, group)| group.status(*group_id))
                .collect(),
            queued_bytes: state.queued_bytes,
            // The "tail" is the in-memory cache of recent log entries.
            tail_bytes: state.cached_bytes,
            sync_count: self.sync_stats.count.load(Ordering::Relaxed),
            sync_micros: self.sync_stats.total_micros.load(Ordering::Relaxed),
            sync_buckets: self
                .sync_stats
                .buckets
                .each_ref()
                .map(|bucket| bucket.load(Ordering::Relaxed)),
            sync_pending_micros,
            disk_full: state.disk_full || state.last_write_failed,
        }
    }
}

/// Fsync latency statistics. One thread writes them at a time. Readers may see fields from
/// different updates.
#[derive(Default)]
pub struct SyncStats {
    /// Start time of the fsync in progress. Zero if there is none.
    pending_since_micros: AtomicU64,
    count: AtomicU64,
    total_micros: AtomicU64,
    /// A histogram with the upper bounds `SYNC_BUCKET_MICROS`, and a last bucket for longer fsyncs.
    buckets: [AtomicU64; SYNC_BUCKET_MICROS.len() + 1],
}

impl SyncStats {
    fn record(&self, micros: u64) {
        let bucket = SYNC_BUCKET_MICROS.partition_point(|bound| *bound < micros);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.total_micros.fetch_add(micros, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }
}

/// `<number>.log`: a segment.
pub fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.log"))
}

/// Returns the numbers of the segment files in `names`, in ascending order.
pub fn segment_numbers(names: &[String]) -> Vec<u64> {
    let segments = names.iter().filter_map(|name| file_number(name, ".log"));
    let mut numbers: Vec<u64> = segments.collect();
    numbers.sort_unstable();
    numbers
}

/// `<number>.spare`: a preallocated file that is ready to become a segment.
pub fn spare_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.spare"))
}

/// `<number>.tmp`: a spare file that is still being preallocated.
pub fn temporary_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.tmp"))
}

/// Returns the number in a WAL file name with the given suffix, or `None` for any other name.
pub fn file_number(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    (digits.len() == 16)
        .then(|| u64::from_str_radix(digits, 16).ok())
        .flatten()
}
