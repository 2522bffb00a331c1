//! Background maintenance. It flushes the store (RocksDB) and compacts the Raft logs. It also
//! maintains two files: the *incarnations file*, which lists this data directory's starts, and the
//! *reserve file*, ballast that is deleted when the disk is nearly full.
//!
//! SAFETY: the log is never compacted past the store's flushed index (safety rule 5 in
//! docs/design-safety.md).
//! Claim:   after a crash at any time, the log contains every entry after the store's applied
//!          index.
//! Why:     `compact_logs` uses the minimum of the index that the Raft layer allows and the flushed
//!          index, which is read from RocksDB's files, bypassing its memtables.
//! Assumes: `Store::flushed_index` never runs ahead of the disk.
//! Tested:  tests/engine/crash.rs, which crashes between any two steps.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustc_hash::FxHashSet;

use super::cause::Cause;
use super::core::Core;
use super::error::{EngineError, ErrorCode};
use super::{os_error, reserve};
use crate::store::StoreError;

/// How often maintenance runs without a request. Polling is needed to notice the flushes that
/// RocksDB starts on its own when a memtable is full.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The WAL counts as idle after this long without a write.
const LOG_IDLE_MS: u64 = 10_000;

#[derive(Default)]
pub(crate) struct Maintenance {
    requests: Mutex<Requests>,
    wake: Condvar,
    /// Groups whose logs have not yet been compacted as far as the Raft layer allows.
    groups_to_compact: Mutex<FxHashSet<u32>>,
    /// The log entries that the store has executed since this counter last triggered a flush: their
    /// size, plus their cost divided by `COST_PER_LOG_BYTE`.
    unflushed_log_bytes: AtomicU64,
    /// When to retry a flush that failed on a full disk, on the engine's clock. Zero if no retry is
    /// pending.
    flush_retry_at_ms: AtomicU64,
    pub apply_count: AtomicU64,
    pub flush_count: AtomicU64,
    pub flush_disk_full_count: AtomicU64,
    /// The store's `written_bytes` at the last check of free space.
    written_bytes_at_space_check: AtomicU64,
    /// Serializes writes of the incarnations file, which the JavaScript thread also writes.
    pub incarnations_file_lock: Mutex<()>,
    /// When to retry a failed write of the incarnations file. Zero if no retry is pending.
    incarnations_retry_at_ms: AtomicU64,
    /// The store's size on disk at the last maintenance run.
    pub store_bytes: AtomicU64,
}

#[derive(Default)]
struct Requests {
    flush: bool,
    compact: bool,
    write_incarnations: bool,
    check_space: bool,
}

/// Free space is checked again after this many bytes have been written to the store.
const SPACE_CHECK_BYTES: u64 = 1024 * 1024;

/// This much work (see `store/apply/cost.rs`) takes about as long to replay as one byte of plain
/// puts.
const COST_PER_LOG_BYTE: usize = 16;

impl Maintenance {
    pub fn wake_thread(&self) {
        let _guard = self.requests.lock();
        self.wake.notify_all();
    }

    pub fn request_flush(&self) {
        self.requests.lock().flush = true;
        self.wake.notify_all();
    }

    /// Schedules compaction of the group's log, and cleanup of obsolete snapshots.
    pub fn request_compaction(&self, group: u32) {
        self.groups_to_compact.lock().insert(group);
        self.requests.lock().compact = true;
        self.wake.notify_all();
    }

    /// Schedules a write of the incarnations file.
    pub fn request_incarnations_write(&self) {
        self.requests.lock().write_incarnations = true;
        self.wake.notify_all();
    }

    /// Called after each store write. Requests a flush if the memtables are large, and checks that
    /// the disk still has space for a flush. If not, sets `is_reserve_below_target`, which is
    /// reported as a full disk and makes the node reject new writes.
    pub fn on_store_write(&self, core: &Core) {
        let written = core.store.written_bytes();
        let last_checked = self.written_bytes_at_space_check.load(Ordering::Relaxed);
        let checked_recently = (last_checked..last_checked + SPACE_CHECK_BYTES).contains(&written);
        if checked_recently || core.options.memory_disk.is_some() {
            return;
        }
        self.written_bytes_at_space_check
            .store(written, Ordering::Relaxed);
        let unflushed = core.store.unflushed_bytes();
        if unflushed >= self.jittered_threshold(core, core.options.memtable_bytes as u64) {
            self.request_flush();
        }
        let is_low = reserve::is_space_low(&core.dir, unflushed);
        if is_low {
            core.is_reserve_below_target.store(true, Ordering::Relaxed);
        }
        if is_low || core.reserved_bytes.load(Ordering::Relaxed) < reserve::target_bytes(unflushed)
        {
            self.requests.lock().check_space = true;
            self.wake.notify_all();
        }
    }

    /// Returns a flush threshold between `max / 2` and `max` that differs by node and changes with
    /// each flush. Replicas receive the same writes, so with a fixed threshold they would all
    /// flush, and be slow, at the same time. With the simulator's in-memory disk it returns `max`,
    /// because flushes there take no time.
    fn jittered_threshold(&self, core: &Core, max: u64) -> u64 {
        if core.options.memory_disk.is_some() {
            return max;
        }
        let mut hasher = DefaultHasher::new();
        let flush_count = self.flush_count.load(Ordering::Relaxed);
        (core.options.random_id(), flush_count).hash(&mut hasher);
        max - hasher.finish() % (max / 2).max(1)
    }

    /// Counts the log entries that the store has executed (applied in memory), and requests a flush
    /// when they reach the threshold. All entries since the last flush are replayed after a crash,
    /// and a small entry can be expensive, so their cost counts as well as their size.
    pub fn on_executed(&self, core: &Core, log_bytes: usize, cost: usize) {
        let bytes = log_bytes + cost / COST_PER_LOG_BYTE;
        let unflushed = self
            .unflushed_log_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed)
            + bytes as u64;
        if unflushed >= self.jittered_threshold(core, core.options.flush_log_bytes) {
            self.unflushed_log_bytes.store(0, Ordering::Relaxed);
            self.request_flush();
        }
    }
}

/// Returns true if it is time to retry a flush that failed on a full disk.
///
/// SAFETY: the disk-full state ends when space is available again.
/// Claim:   the store does not keep reporting a full disk after space has been freed.
/// Why:     callers reject writes while the disk is reported full, so no write would discover the
///          free space. The failed flush is therefore retried on a timer, and a successful flush
///          clears the state.
/// Tested:  tests/engine/memory_disk.rs, a_full_store_detects_free_space_without_a_new_write.
fn is_flush_retry_due(core: &Core) -> bool {
    let retry_at = core.maintenance.flush_retry_at_ms.load(Ordering::Relaxed);
    retry_at != 0 && core.clock.ms() >= retry_at
}

/// Body of the maintenance thread. Returns when the engine stops.
pub(crate) fn run(core: &Core) {
    let mut last_log_write = LastLogWrite::default();
    while !core.stopped() {
        let requests = {
            let mut requests = core.maintenance.requests.lock();
            let idle = !requests.flush
                && !requests.compact
                && !requests.write_incarnations
                && !requests.check_space;
            if idle && !core.stopped() {
                core.maintenance.wake.wait_for(&mut requests, POLL_INTERVAL);
            }
            std::mem::take(&mut *requests)
        };
        if !core.stopped() {
            if requests.write_incarnations || is_incarnations_retry_due(core) {
                write_incarnations(core);
            }
            let is_emergency_flush = release_reserve_if_low(core);
            let flush = requests.flush || is_emergency_flush || is_flush_retry_due(core);
            let reclaim = core.store.is_reclaim_due(core.clock.ms(), flush);
            run_once(core, flush || reclaim);
            if reclaim && !core.stopped() {
                core.store.start_reclaim();
            }
            if last_log_write.is_log_idle(core) {
                core.wal.delete_extra_spare();
            }
            refill_reserve(core);
        }
    }
}

/// The WAL's durable sequence number, and the time at which maintenance first saw it.
#[derive(Default)]
struct LastLogWrite {
    sequence: u64,
    seen_at_ms: u64,
}

impl LastLogWrite {
    fn is_log_idle(&mut self, core: &Core) -> bool {
        let (sequence, now_ms) = (core.wal.durable_seq(), core.clock.ms());
        if sequence != self.sequence {
            (self.sequence, self.seen_at_ms) = (sequence, now_ms);
        }
        now_ms >= self.seen_at_ms + LOG_IDLE_MS
    }
}

/// Writes any pending change of the incarnations file when the engine closes.
pub(super) fn on_close(core: &Core) {
    let retry_at = &core.maintenance.incarnations_retry_at_ms;
    let is_requested = std::mem::take(&mut core.maintenance.requests.lock().write_incarnations);
    if is_requested || retry_at.load(Ordering::Relaxed) != 0 {
        write_incarnations(core);
    }
}

/// Writes the incarnations file. Besides the random ids of this directory's starts, it holds the
/// ids that peers have reported for their starts. It also holds any suspicion of a rollback, which
/// a restart must not forget: the peer that reported the rollback may be down by then. A failed
/// write is therefore retried until it succeeds. Stopping the node instead would lose the
/// suspicion.
fn write_incarnations(core: &Core) {
    let _file_lock = core.maintenance.incarnations_file_lock.lock();
    let incarnations = core.incarnations.lock().clone();
    let retry_at = match incarnations.write(&*core.fs, &core.dir) {
        Ok(()) => 0,
        Err(_) => core.clock.ms() + POLL_INTERVAL.as_millis() as u64,
    };
    core.maintenance
        .incarnations_retry_at_ms
        .store(retry_at, Ordering::Relaxed);
}

fn is_incarnations_retry_due(core: &Core) -> bool {
    let retry_at = &core.maintenance.incarnations_retry_at_ms;
    (1..=core.clock.ms()).contains(&retry_at.load(Ordering::Relaxed))
}

/// Deletes the reserve file if the disk is running out of space. Returns true if it did, in which
/// case the store must be flushed now.
fn release_reserve_if_low(core: &Core) -> bool {
    // A reserve file of only the base size is never deleted here, because the next start needs that
    // space.
    let is_low = core.reserved_bytes.load(Ordering::Relaxed) > reserve::BASE_RESERVE_BYTES
        && reserve::is_space_low(&core.dir, core.store.unflushed_bytes());
    if is_low {
        reserve::release(&*core.fs, &core.dir);
        core.reserved_bytes.store(0, Ordering::Relaxed);
        core.is_reserve_below_target.store(true, Ordering::Relaxed);
    }
    is_low
}

/// Grows the reserve file to its target size, as far as free space allows.
fn refill_reserve(core: &Core) {
    let target = match &core.options.memory_disk {
        None => reserve::target_bytes(core.store.unflushed_bytes()),
        Some(_) => reserve::BASE_RESERVE_BYTES,
    };
    if core.reserved_bytes.load(Ordering::Relaxed) < target {
        let reserved = reserve::reserve_up_to(&*core.fs, &core.dir, target);
        core.reserved_bytes.store(reserved, Ordering::Relaxed);
        // If the flag changes, wake the JavaScript threads (`subscribers`), so that they notice.
        let is_short = reserved < target;
        if core
            .is_reserve_below_target
            .swap(is_short, Ordering::Relaxed)
            != is_short
        {
            core.subscribers.wake_all();
        }
    }
}

/// Runs the requested maintenance in stepped mode (the simulator's mode, without threads). Returns
/// false if none was requested.
pub(crate) fn step(core: &Core) -> bool {
    let requests = std::mem::take(&mut *core.maintenance.requests.lock());
    let flush = requests.flush || is_flush_retry_due(core);
    let must_write_incarnations = requests.write_incarnations || is_incarnations_retry_due(core);
    if must_write_incarnations {
        write_incarnations(core);
    }
    if flush || requests.compact || must_write_incarnations {
        run_once(core, flush);
        return true;
    }
    false
}

fn run_once(core: &Core, flush: bool) {
    // Stops the node if the data directory was deleted or replaced.
    if let Err(error) = core.dir_watch.check(&*core.fs) {
        return core.fail(error);
    }
    let outcome = if flush {
        core.store.flush()
    } else {
        // Picks up the flushes that RocksDB has started on its own.
        core.store.reload_flushed_indexes_if_stale()
    };
    match outcome {
        Ok(()) if flush => {
            core.maintenance
                .flush_retry_at_ms
                .store(0, Ordering::Relaxed);
            core.set_store_full(false);
            core.maintenance.flush_count.fetch_add(1, Ordering::Relaxed);
        }
        Ok(()) => {}
        Err(StoreError::DiskFull { .. }) => {
            let retry_at = core.clock.ms() + POLL_INTERVAL.as_millis() as u64;
            core.maintenance
                .flush_retry_at_ms
                .store(retry_at, Ordering::Relaxed);
            core.set_store_full(true);
            core.maintenance
                .flush_disk_full_count
                .fetch_add(1, Ordering::Relaxed);
        }
        Err(error) => {
            return core.fail(
                EngineError::detailed(
                    ErrorCode::Failed,
                    "cannot flush the store; this node has stopped",
                    &error.to_string(),
                    &os_error::restart_remedy(&error.to_string()),
                    "no acknowledged write was lost",
                )
                .with_cause(Cause::StoreFlushFailed),
            );
        }
    };
    compact_logs(core);
    core.store.expire_scan_snapshots(core.clock.ms());
    let flushed = |group| core.store.flushed_index(group);
    // Deletes Raft snapshots that have long been unused, if their index is at most the group's
    // flushed index.
    core.snapshots.drop_idle(core.clock.ms(), &flushed);
    // deletes rows that no group owns; a failure is retried next run
    let _ = core.store.collect_garbage();
    // Adjusts the throttling of RocksDB's own compactions, which are unrelated to log compaction.
    core.store.update_compaction_throttle();
    core.maintenance
        .store_bytes
        .store(core.store.status().bytes, Ordering::Relaxed);
    if flush {
        core.subscribers.wake_all();
    }
}

/// Compacts the logs of the groups with a pending request, without visiting the other groups, and
/// drops obsolete snapshots.
fn compact_logs(core: &Core) {
    let groups = std::mem::take(&mut *core.maintenance.groups_to_compact.lock());
    for id in groups {
        let Some(group) = core.groups.read().get(&id).cloned() else {
            continue;
        };
        let target = group.compactable_index.load(Ordering::Relaxed);
        let to = target.min(core.store.flushed_index(id));
        if to > 0 {
            core.wal.compact(id, to);
        }
        if to < target {
            core.maintenance.groups_to_compact.lock().insert(id);
        }
    }
    // Stops receiving Raft snapshots that the applied state already covers.
    let applied = |group| core.store.applied(group).index;
    core.snapshots.cancel_obsolete_receives(&applied);
    // Deletes unused snapshots that are older than the start of their group's log.
    let first_index = |group| core.wal.group(group).map_or(0, |log| log.first_index);
    core.snapshots
        .drop_compacted(&|group| first_index(group).saturating_sub(1));
}
