//! Background maintenance: flushes the store, compacts the log, and manages the reserve file.
//!
//! SAFETY: the log is never compacted past the store's flushed index (safety rule 5).
//! Claim:   after a crash at any time, the log contains every entry after the store's applied
//!          index.
//! Why:     `compact_logs` uses the minimum of the index that the caller allows and the flushed
//!          index, which is read from RocksDB's persisted tier.
//! Assumes: `Store::flushed` never runs ahead of the disk.
//! Tested:  tests/engine/crash.rs, which crashes between any two steps.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustc_hash::FxHashSet;

use super::cause::Cause;
use super::core::Core;
use super::error::{EngineError, ErrorCode};
use super::reserve;
use crate::store::StoreError;

/// How often maintenance runs without a request. Polling is needed because RocksDB also flushes on
/// its own when a memtable is full.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Upkeep {
    asked: Mutex<Asked>,
    wake: Condvar,
    /// Groups whose logs have not yet been compacted as far as the caller allows.
    truncating: Mutex<FxHashSet<u32>>,
    /// Log bytes executed since this counter last triggered a flush.
    unflushed_bytes: AtomicU64,
    /// When to retry a flush that failed on a full disk, on the engine's clock. Zero if no retry is
    /// pending.
    again_ms: AtomicU64,
    pub apply_runs: AtomicU64,
    pub flush_runs: AtomicU64,
    pub flush_refusals: AtomicU64,
    /// The store's `written_bytes` at the last check of free space.
    looked_bytes: AtomicU64,
    /// Serializes writes of the incarnations file, which the JavaScript thread also writes.
    pub openings_file: Mutex<()>,
    /// The store's size on disk at the last maintenance run.
    pub store_bytes: AtomicU64,
}

#[derive(Default)]
struct Asked {
    flush: bool,
    truncate: bool,
    openings: bool,
    space: bool,
}

/// Free space is checked again after this many bytes have been written to the store.
const SPACE_LOOK_BYTES: u64 = 1024 * 1024;

impl Upkeep {
    pub fn interrupt(&self) {
        let _held = self.asked.lock();
        self.wake.notify_all();
    }

    pub fn ask_flush(&self) {
        self.asked.lock().flush = true;
        self.wake.notify_all();
    }

    /// Schedules compaction of the group's log, and cleanup of obsolete snapshots.
    pub fn ask_truncate(&self, group: u32) {
        self.truncating.lock().insert(group);
        self.asked.lock().truncate = true;
        self.wake.notify_all();
    }

    /// Schedules a write of the incarnations file.
    pub fn ask_openings(&self) {
        self.asked.lock().openings = true;
        self.wake.notify_all();
    }

    /// Called after each store write. Checks that the disk still has space to flush the memtables;
    /// if not, new writes are rejected.
    pub fn stored(&self, core: &Core) {
        let written = core.store.written_bytes();
        let looked = self.looked_bytes.load(Ordering::Relaxed);
        let is_near = (looked..looked + SPACE_LOOK_BYTES).contains(&written);
        if is_near || core.options.memory.is_some() {
            return;
        }
        self.looked_bytes.store(written, Ordering::Relaxed);
        let in_memory = core.store.unflushed_bytes();
        if in_memory >= self.drawn(core, core.options.memtable_bytes as u64) {
            self.ask_flush();
        }
        let low = reserve::is_low(&core.dir, in_memory);
        if low {
            core.reserve_short.store(true, Ordering::Relaxed);
        }
        if low || core.reserved.load(Ordering::Relaxed) < reserve::wanted_bytes(in_memory) {
            self.asked.lock().space = true;
            self.wake.notify_all();
        }
    }

    /// Returns a flush threshold between `max / 2` and `max` that changes with each flush. Replicas
    /// receive the same writes, so with a fixed threshold they would all flush at once and no fast
    /// quorum would remain. In-memory disks use `max`, because their flushes take no time.
    fn drawn(&self, core: &Core, most: u64) -> u64 {
        if core.options.memory.is_some() {
            return most;
        }
        let mut hasher = DefaultHasher::new();
        let runs = self.flush_runs.load(Ordering::Relaxed);
        (core.options.drawn(), runs).hash(&mut hasher);
        most - hasher.finish() % (most / 2).max(1)
    }

    /// Counts executed log bytes, and requests a flush when they reach the threshold.
    pub fn evaluated(&self, core: &Core, bytes: usize) {
        let unflushed = self
            .unflushed_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed)
            + bytes as u64;
        if unflushed >= self.drawn(core, core.options.flush_log_bytes) {
            self.unflushed_bytes.store(0, Ordering::Relaxed);
            self.ask_flush();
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
/// Tested:  tests/engine/disks.rs, a_store_that_was_full_finds_out_by_itself.
fn is_due(core: &Core) -> bool {
    let again = core.upkeep.again_ms.load(Ordering::Relaxed);
    again != 0 && core.clock.ms() >= again
}

/// Body of the maintenance thread. Returns when the engine stops.
pub(crate) fn run(core: &Core) {
    while !core.stopped() {
        let asked = {
            let mut asked = core.upkeep.asked.lock();
            let idle = !asked.flush && !asked.truncate && !asked.openings && !asked.space;
            if idle && !core.stopped() {
                core.upkeep.wake.wait_for(&mut asked, LOOK_AGAIN);
            }
            std::mem::take(&mut *asked)
        };
        if !core.stopped() {
            if asked.openings {
                write_openings(core);
            }
            let last = use_reserve(core);
            work(core, asked.flush || last || is_due(core));
            keep_reserve(core);
        }
    }
}

/// Writes any pending change of the incarnations file when the engine closes.
pub(super) fn finish(core: &Core) {
    if std::mem::take(&mut core.upkeep.asked.lock().openings) {
        write_openings(core);
    }
}

/// Writes the incarnations file. Errors are ignored, because peers send their incarnations again
/// when they reconnect.
fn write_openings(core: &Core) {
    let _writing = core.upkeep.openings_file.lock();
    let openings = core.openings.lock().clone();
    let _ = openings.write(&*core.fs, &core.dir);
}

/// Releases the reserve if the disk is running out of space. Returns true if it did, in which case
/// the store must be flushed now.
fn use_reserve(core: &Core) -> bool {
    let low = core.reserved.load(Ordering::Relaxed) > reserve::RESERVE_BYTES
        && reserve::is_low(&core.dir, core.store.unflushed_bytes());
    if low {
        reserve::release(&*core.fs, &core.dir);
        core.reserved.store(0, Ordering::Relaxed);
        core.reserve_short.store(true, Ordering::Relaxed);
    }
    low
}

/// Grows the reserve file to its target size, as far as free space allows.
fn keep_reserve(core: &Core) {
    let wanted = match &core.options.memory {
        None => reserve::wanted_bytes(core.store.unflushed_bytes()),
        Some(_) => reserve::RESERVE_BYTES,
    };
    if core.reserved.load(Ordering::Relaxed) < wanted {
        let reserved = reserve::keep(&*core.fs, &core.dir, wanted);
        core.reserved.store(reserved, Ordering::Relaxed);
        let short = reserved < wanted;
        if core.reserve_short.swap(short, Ordering::Relaxed) != short {
            core.listeners.wake_all();
        }
    }
}

/// Runs the requested maintenance in stepped mode. Returns false if none was requested.
pub(crate) fn step(core: &Core) -> bool {
    let asked = std::mem::take(&mut *core.upkeep.asked.lock());
    let flush = asked.flush || is_due(core);
    if asked.openings {
        write_openings(core);
    }
    if flush || asked.truncate || asked.openings {
        work(core, flush);
        return true;
    }
    false
}

fn work(core: &Core, flush: bool) {
    if let Err(error) = core.place.check(&*core.fs) {
        return core.fail(error);
    }
    let outcome = if flush {
        core.store.flush()
    } else {
        core.store.refresh_flushed()
    };
    match outcome {
        Ok(()) if flush => {
            core.upkeep.again_ms.store(0, Ordering::Relaxed);
            core.set_store_full(false);
            core.upkeep.flush_runs.fetch_add(1, Ordering::Relaxed);
        }
        Ok(()) => {}
        Err(StoreError::DiskFull { .. }) => {
            let again = core.clock.ms() + LOOK_AGAIN.as_millis() as u64;
            core.upkeep.again_ms.store(again, Ordering::Relaxed);
            core.set_store_full(true);
            core.upkeep.flush_refusals.fetch_add(1, Ordering::Relaxed);
        }
        Err(error) => {
            return core.fail(
                EngineError::told(
                    ErrorCode::Failed,
                    "cannot flush the store; this node has stopped",
                    &error.to_string(),
                    "check the disk, then restart the node",
                    "no acknowledged write was lost",
                )
                .with_cause(Cause::StoreFlushFailed),
            );
        }
    };
    truncate(core);
    core.store.expire_views(core.clock.ms());
    let flushed = |group| core.store.flushed(group);
    core.snapshots.expire(core.clock.ms(), &flushed);
    let _ = core.store.clear_left(); // retried in the next run
    core.store.pace_compactions();
    core.upkeep
        .store_bytes
        .store(core.store.status().bytes, Ordering::Relaxed);
    if flush {
        core.listeners.wake_all();
    }
}

/// Compacts the logs of the groups with a pending request, without visiting the other groups, and
/// drops obsolete snapshots.
fn truncate(core: &Core) {
    let waiting = std::mem::take(&mut *core.upkeep.truncating.lock());
    for id in waiting {
        let Some(group) = core.groups.read().get(&id).cloned() else {
            continue;
        };
        let wanted = group.truncatable.load(Ordering::Relaxed);
        let to = wanted.min(core.store.flushed(id));
        if to > 0 {
            core.wal.truncate(id, to);
        }
        if to < wanted {
            core.upkeep.truncating.lock().insert(id);
        }
    }
    let applied = |group| core.store.applied(group).index;
    core.snapshots.outgrow(&applied);
    let first_index = |group| core.wal.group(group).map_or(0, |log| log.first_index);
    core.snapshots
        .cut(&|group| first_index(group).saturating_sub(1));
}
