//! What is done beside the work: flushing the store, and forgetting the log behind what is flushed.
//!
//! SAFETY: the log is never truncated past what the store has flushed (rule 5).
//! Claim:   a crash right after any truncation finds every record behind the store's index in the log.
//! Why:     `truncate` is asked for min(what the owner allows, flushed index as read from the persisted tier).
//! Rests:   `Store::flushed` never runs ahead of the disk.
//! Checked: tests/engine/crash.rs, which crashes between any two steps.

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

/// RocksDB also flushes by itself when a memtable is full: how often to look.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Upkeep {
    asked: Mutex<Asked>,
    wake: Condvar,
    /// Groups whose owners allow more to be forgotten than the store has flushed, or than was looked at.
    truncating: Mutex<FxHashSet<u32>>,
    /// Log bytes evaluated since the last flush was asked for.
    unflushed_bytes: AtomicU64,
    /// When a flush that found no space is tried again, on the engine's clock, ms; 0: there was none.
    again_ms: AtomicU64,
    pub apply_runs: AtomicU64,
    pub flush_runs: AtomicU64,
    pub flush_refusals: AtomicU64,
    /// What the store had taken since its last flush when the space was last looked at.
    looked_bytes: AtomicU64,
    /// Held by whoever writes the file of openings: the JavaScript thread does, too.
    pub openings_file: Mutex<()>,
    /// Bytes of the store on disk, as last looked at.
    pub store_bytes: AtomicU64,
}

#[derive(Default)]
struct Asked {
    flush: bool,
    truncate: bool,
    openings: bool,
    space: bool,
}

/// The space on the disk is looked at again when so much more is in memory.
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

    /// More of the group's log may go, or all of it has.
    pub fn ask_truncate(&self, group: u32) {
        self.truncating.lock().insert(group);
        self.asked.lock().truncate = true;
        self.wake.notify_all();
    }

    /// What is noted of openings has changed.
    pub fn ask_openings(&self) {
        self.asked.lock().openings = true;
        self.wake.notify_all();
    }

    /// The store has taken a write: is there still space for what it has in memory? New writes are refused as soon as there is not.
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

    /// Between half of `most` and all of it, drawn for each flush. Replicas get the same writes: with one size they would all flush
    /// in the same moment, and no majority would be left that has time.
    /// A simulation has no use for that: its flushes take no time.
    fn drawn(&self, core: &Core, most: u64) -> u64 {
        if core.options.memory.is_some() {
            return most;
        }
        let mut hasher = DefaultHasher::new();
        let runs = self.flush_runs.load(Ordering::Relaxed);
        (core.options.drawn(), runs).hash(&mut hasher);
        most - hasher.finish() % (most / 2).max(1)
    }

    /// Counts evaluated log bytes; asks for a flush when there are enough since the last one.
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

/// SAFETY: a store that had no space once.
/// Claim:   it says that it is full only as long as it is.
/// Why:     whoever hears so refuses writes, so that no write comes which would find the space that there is again. So a
///          flush that found none is tried again by itself, and one that succeeds takes the word back.
/// Checked: tests/engine/disks.rs, a_store_that_was_full_finds_out_by_itself.
fn is_due(core: &Core) -> bool {
    let again = core.upkeep.again_ms.load(Ordering::Relaxed);
    again != 0 && core.clock.ms() >= again
}

/// Body of the upkeep thread. Returns when the engine stops.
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

/// The last thing that upkeep does: what was noted must not wait for another opening.
pub(super) fn finish(core: &Core) {
    if std::mem::take(&mut core.upkeep.asked.lock().openings) {
        write_openings(core);
    }
}

/// What cannot be noted now is told again when the other replica connects again.
fn write_openings(core: &Core) {
    let _writing = core.upkeep.openings_file.lock();
    let openings = core.openings.lock().clone();
    let _ = openings.write(&*core.fs, &core.dir);
}

/// When the disk runs out, what is in memory is written while there is space for it. True: it is to be flushed now.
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

/// Keeps as much space as what is in memory needs; or what opening the folder needs, when there is space again.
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

/// Stepped mode: does what was asked for. False when nothing was.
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
                    "the store cannot be flushed, and this replica has stopped",
                    &error.to_string(),
                    "check the disk, then start the replica again",
                    "no confirmed write was lost",
                )
                .with_cause(Cause::StoreFlushFailed),
            );
        }
    };
    truncate(core);
    core.store.expire_views(core.clock.ms());
    let flushed = |group| core.store.flushed(group);
    core.snapshots.expire(core.clock.ms(), &flushed);
    let _ = core.store.clear_left(); // what cannot go now is tried again
    core.store.pace_compactions();
    core.upkeep
        .store_bytes
        .store(core.store.status().bytes, Ordering::Relaxed);
    if flush {
        core.listeners.wake_all();
    }
}

/// Costs what there is to be done, however many groups there are.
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
