//! The write-ahead log (WAL), which stores the Raft logs of all groups of a node.
//!
//! The caller submits batches of records, hard states and configurations, and receives a WAL
//! sequence number for each batch. The WAL reports which sequence numbers are durable, and serves
//! reads by group and index from memory or disk. Opening it returns the state of every group, or
//! the exact location of a corruption.
//!
//! This module does not interpret records, and does not decide when to compact or whether a replica
//! may vote. Its clock and its only random value come from `WalOptions`.
//!
//! May import: `bytes`, `record`, `sys`, `panics`.
//!
//! ```text
//! layout, items                      the on-disk format
//! open ─► recovery ─► scan, replay   startup
//!  └─► salvage ─► salvage_scan, salvage_state   opening a corrupted WAL for unsafe recovery
//! submit, rebase, remove_group ─► queue ─► writer ─► frame_builder ─► output ─► disk
//!                                           ├─ prealloc             preallocated files
//!                                           └─ rewrite              copies old records forward
//! read ◄─ group, batch_cache         record locations, and a cache of recent records
//! ```
//! `docs/internals/log-format.md` specifies the format, the possible crash states and how recovery
//! handles each. Start reading at `writer.rs`.

mod batch_cache;
mod busy_poll;
mod error;
mod frame_builder;
mod frame_locations;
mod group;
mod inspect;
mod items;
pub mod layout;
mod open;
mod output;
mod prealloc;
mod queue;
mod read;
mod rebase;
mod recovery;
mod remove_group;
mod replay;
mod rewrite;
mod salvage;
mod salvage_scan;
mod salvage_state;
mod scan;
mod state;
mod submit;
mod types;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;

pub use error::WalError;
pub use frame_locations::{FrameLocation, durable_frames};
pub use inspect::{LogSummary, check_format, inspect_log};
pub use open::RecoveredWal;
pub use types::{
    Base, Batch, Chunk, DurableGroup, GroupState, GroupStatus, HardState, SYNC_BUCKET_MICROS, Vote,
    WalOptions, WalProgress, WalStatus,
};

use crate::panics::catch_panic;
use crate::sys::FileSystem;
use prealloc::Preallocator;
use salvage_state::SalvageState;
use state::{SharedState, ShutdownMode, State};
use writer::{StepOutcome, Writer};

/// An open WAL. It can be shared between threads. Dropping it without `close` discards queued
/// writes, as a crash would.
pub struct Wal {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    options: WalOptions,
    shared: Arc<SharedState>,
    /// Each worker is locked by its thread for as long as that runs. Without threads, `step` does
    /// their work.
    writer: Arc<Mutex<Writer>>,
    preallocator: Arc<Mutex<Preallocator>>,
    salvage_state: Mutex<Option<SalvageState>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Wal {
    /// Opens or creates the WAL in `dir`, and returns it with the recovered state of each group.
    /// Reads every retained byte once. The caller must hold the lock on the data directory.
    ///
    /// `notify` is called after a write becomes durable, after a fatal error, and when the disk
    /// becomes full or has space again. It runs on any thread with no lock held, and may call any
    /// method except `step` and `close`.
    ///
    /// Errors: `Corrupted`, `Salvaged`, `UnsupportedFormat`, `InvalidOptions`, `Io`.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        dir: &Path,
        options: WalOptions,
        notify: Arc<dyn Fn() + Send + Sync>,
    ) -> Result<(Self, Vec<GroupState>), WalError> {
        options.validate()?;
        let recovered = match &options.salvage_groups {
            Some(groups) => RecoveredWal::salvaged(&*fs, dir, groups, options.salt)?,
            None => RecoveredWal::intact(&*fs, dir)?,
        };
        Self::start(fs, dir, options, notify, recovered)
    }

    /// The second half of `open`, for a caller that verifies the WAL before it changes other files.
    pub fn start(
        fs: Arc<dyn FileSystem>,
        dir: &Path,
        options: WalOptions,
        notify: Arc<dyn Fn() + Send + Sync>,
        recovered: RecoveredWal,
    ) -> Result<(Self, Vec<GroupState>), WalError> {
        options.validate()?;
        let (shared, writer, preallocator) =
            open::start(fs.clone(), dir, options.clone(), notify, recovered.log)?;
        let groups = shared.state.lock().recovered_groups();
        let wal = Self {
            fs,
            dir: dir.into(),
            options,
            shared: Arc::new(shared),
            writer: Arc::new(Mutex::new(writer)),
            preallocator: Arc::new(Mutex::new(preallocator)),
            salvage_state: Mutex::new(recovered.salvage_state),
            threads: Mutex::default(),
        };
        if wal.options.threads {
            wal.spawn("eraft-log", &wal.writer, Writer::run)?;
            wal.spawn("eraft-segments", &wal.preallocator, Preallocator::run)?;
        }
        Ok((wal, groups))
    }

    /// Starts a worker's thread. Its error or panic becomes the WAL's fatal error.
    fn spawn<W: Send + 'static>(
        &self,
        name: &str,
        worker: &Arc<Mutex<W>>,
        run: fn(&mut W, &SharedState) -> Result<(), WalError>,
    ) -> Result<(), WalError> {
        let (shared, worker) = (self.shared.clone(), worker.clone());
        let body = move || match catch_panic(|| run(&mut worker.lock(), &shared)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => shared.fail(error),
            Err(message) => shared.fail(WalError::Panicked { message }),
        };
        let thread = thread::Builder::new().name(name.to_owned()).spawn(body);
        let thread = thread.map_err(WalError::io("start a thread for", &self.dir))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Queues a batch and wakes the writer. See `enqueue`.
    pub fn submit(&self, batch: Batch) -> Result<u64, WalError> {
        let wal_seq = self.enqueue(batch)?;
        self.wake_writer();
        Ok(wal_seq)
    }

    /// Like `submit`, for a batch with only one hard state.
    pub fn submit_hard_state(&self, group: u32, state: HardState) -> Result<u64, WalError> {
        self.submit(Batch {
            hard_states: vec![(group, state)],
            ..Batch::default()
        })
    }

    /// Queues a batch and returns its WAL sequence number. The records are readable immediately,
    /// and are durable once `durable_seq` reaches that number.
    ///
    /// The caller must have computed or verified the records' checksums: this method checks only
    /// their structure.
    ///
    /// Errors: `InvalidBatch` (nothing is queued), `Closed`, or an earlier fatal error.
    pub fn enqueue(&self, batch: Batch) -> Result<u64, WalError> {
        let parsed = submit::parse(batch)?;
        let mut state = self.shared.state.lock();
        state.check_open()?;
        submit::enqueue(&mut state, parsed, self.options.segment_bytes)
    }

    /// Wakes the writer thread. Without this call, queued batches wait until the writer's idle
    /// timeout. The call is cheap while the writer is busy: the writer then just checks the queue
    /// again before it sleeps.
    pub fn wake_writer(&self) {
        self.shared.write_requested.store(true, Ordering::Relaxed);
        self.shared.wake_writer.notify_one();
    }

    /// Returns the WAL sequence number up to which all submissions are durable. It never decreases.
    pub fn durable_seq(&self) -> u64 {
        self.shared.state.lock().queue.durable_seq()
    }

    /// Returns the first fatal write or sync error, which is permanent. After it, submissions above
    /// `durable_seq` may or may not be on disk.
    pub fn failure(&self) -> Option<WalError> {
        let has_failed = self.shared.has_failed.load(Ordering::Acquire);
        has_failed
            .then(|| self.shared.state.lock().failure.clone())
            .flatten()
    }

    /// Returns records `from..=to` of a group from the tail, without copying them: at least one,
    /// and further ones up to `bytes_max`. Also returns the index of the last one. Returns `None`
    /// if `from` is not in memory.
    pub fn tail_chunks(
        &self,
        group_id: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Option<(Vec<Chunk>, u64)> {
        let state = self.shared.state.lock();
        state.groups.get(&group_id)?.chunks(from, to, bytes_max)
    }

    /// Reads records `from..=to` of a group: at least one, and further ones up to `bytes_max`.
    /// Blocks while it reads durable records from disk and verifies their checksums.
    ///
    /// Errors: `Compacted`, `OutOfRange`, `Io`, `Corrupted`. None of them is fatal for the WAL.
    pub fn read(
        &self,
        group_id: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<u8>, WalError> {
        read::read(&self.shared, group_id, from, to, bytes_max)
    }

    /// Allows the WAL to discard a group's entries up to `index`, which must all be applied to the
    /// state machine. A segment is deleted once a durable checkpoint says that no group needs it.
    /// Until then its entries remain readable.
    pub fn compact(&self, group: u32, index: u64) {
        let mut state = self.shared.state.lock();
        if let Some(group) = state.groups.get_mut(&group) {
            group.release_through(index);
            state.retire_requested = true;
            self.shared.wake_writer.notify_one();
        }
    }

    /// Makes a group's log start after `base`.
    ///
    /// If the log contains that entry, the later entries are kept; otherwise all entries are
    /// dropped. The term and vote are unchanged. The commit index is raised to at least the base,
    /// and so is any lower commit index that is submitted later. `conf` is the snapshot's
    /// configuration with its index, and is stored unless the kept entries have a newer one.
    ///
    /// The change is queued after earlier submissions and is visible to `read` and `submit`
    /// immediately. Wakes the writer and returns a WAL sequence number. Older segments can be
    /// deleted once that number is durable.
    ///
    /// Errors: the same as `enqueue`. Returns `InvalidBatch` and changes nothing if the base is
    /// below the compacted index or the entry conflicts with a committed entry.
    pub fn rebase(
        &self,
        group_id: u32,
        base: Base,
        conf: Option<(u64, Vec<u8>)>,
    ) -> Result<u64, WalError> {
        let segment_bytes = self.options.segment_bytes;
        self.submit_with(|state| rebase::enqueue(state, group_id, base, conf, segment_bytes))
    }

    /// Removes all data of a group and returns a WAL sequence number. Submissions for the group are
    /// rejected until that number is durable. After that, the same id starts a new, empty group.
    /// Errors: the same as `enqueue`.
    pub fn remove_group(&self, group_id: u32) -> Result<u64, WalError> {
        self.submit_with(|state| Ok(remove_group::enqueue(state, group_id)))
    }

    /// Runs `enqueue` unless the WAL has failed or is closing, and then wakes the writer.
    fn submit_with(
        &self,
        enqueue: impl FnOnce(&mut State) -> Result<u64, WalError>,
    ) -> Result<u64, WalError> {
        let mut state = self.shared.state.lock();
        state.check_open()?;
        let wal_seq = enqueue(&mut state)?;
        drop(state);
        self.wake_writer();
        Ok(wal_seq)
    }

    /// Keeps the next `open` of a salvaged WAL from restoring a group that has been removed. Blocks.
    pub fn forget_salvaged_log(&self, group_id: u32) -> Result<(), WalError> {
        let Some(state) = &mut *self.salvage_state.lock() else {
            return Ok(());
        };
        state.groups.retain(|log| log.group != group_id);
        state.write(&*self.fs, &self.dir)
    }

    /// Performs one unit of background work, such as writing and syncing one frame. Returns false
    /// if there is no work.
    ///
    /// Panics unless `WalOptions::threads` is false.
    pub fn step(&self) -> bool {
        assert!(
            !self.options.threads,
            "step() requires a WAL without background threads"
        );
        let work = || -> Result<bool, WalError> {
            let idle_timeout_elapsed = true; // there is no idle timer without threads
            let outcome = self
                .writer
                .lock()
                .step(&self.shared, idle_timeout_elapsed)?;
            Ok(outcome == StepOutcome::Progress || self.preallocator.lock().step(&self.shared)?)
        };
        work().unwrap_or_else(|error| {
            self.shared.fail(error);
            false
        })
    }

    /// Tells the WAL whether the key-value store has run out of disk space. While `is_full` is set,
    /// the WAL deletes its preallocated spare files to free space for the store. It also prepares
    /// no full-size segments, so new entries stall once the active segment is full.
    pub fn set_store_disk_full(&self, is_full: bool) {
        self.shared.state.lock().store_disk_full = is_full;
        self.shared.wake_preallocator.notify_all();
    }

    /// Stops segments from growing beyond about `bytes`, unless a record needs more.
    pub fn limit_segments(&self, bytes: u64) {
        self.shared.state.lock().segment_bytes_max = Some(bytes);
    }

    /// Deletes the smaller spare file if there are two. The second one only saves work while the
    /// WAL grows quickly. Blocks.
    pub fn delete_extra_spare(&self) {
        let extra = {
            let spares = &mut self.shared.state.lock().spares;
            let smallest = (0..spares.len()).min_by_key(|&index| spares[index].bytes);
            smallest
                .filter(|_| spares.len() > 1)
                .map(|index| spares.remove(index))
        };
        if let Some(spare) = extra {
            // If this fails, the next start adopts or deletes the file.
            let _ = self.fs.remove(&spare.path);
        }
    }

    /// Returns the durable sequence numbers and a few status fields. Does not allocate, so it can
    /// be called in every event-loop iteration.
    pub fn progress(&self) -> WalProgress {
        self.shared.progress()
    }

    /// Returns true if the writer thread waits for disk space. `WalProgress::disk_full` is set
    /// earlier, while the active segment may still have room.
    pub fn is_blocked_by_full_disk(&self) -> bool {
        let state = self.shared.state.lock();
        state.last_write_failed || state.needed_spare_failed
    }

    /// Returns the durable state of a group, or `None` if the group does not exist.
    pub fn durable_group(&self, group: u32) -> Option<DurableGroup> {
        let state = self.shared.state.lock();
        state
            .groups
            .get(&group)
            .map(|group| group.durable_summary())
    }

    /// Returns the range of a group's readable entries, or `None` if the group does not exist.
    pub fn group(&self, group: u32) -> Option<GroupStatus> {
        let state = self.shared.state.lock();
        state.groups.get(&group).map(|group_log| group_log.status())
    }

    /// Returns the index just before the group's first readable entry.
    pub fn compacted_index(&self, group: u32) -> u64 {
        self.group(group).map_or(0, |log| log.first_index - 1)
    }

    /// Returns the index of the group's last submitted entry.
    pub fn last_index(&self, group: u32) -> u64 {
        self.group(group).map_or(0, |log| log.last_index)
    }

    /// Returns the index and term of the last entry that is durably marked as committed.
    pub fn last_committed(&self, group: u32) -> Option<(u64, u64)> {
        let state = self.shared.state.lock();
        let log = state.groups.get(&group)?;
        let index = log.persisted.hard_state.commit;
        Some((index, log.term_at(index)?))
    }

    /// Returns sizes and fsync statistics.
    pub fn status(&self) -> WalStatus {
        self.shared.status()
    }

    /// Writes all queued batches and a final empty frame that proves their durability to recovery,
    /// then stops the threads. Later calls of `submit` fail with `Closed`.
    ///
    /// Errors: an earlier fatal error, or `Io` with `is_resource_exhausted` if the disk has no
    /// space for the queued batches.
    pub fn close(&self) -> Result<(), WalError> {
        self.shared
            .state
            .lock()
            .closing
            .get_or_insert(ShutdownMode::Drain);
        if self.options.threads {
            self.join_threads();
        } else {
            while self.step() {}
        }
        let state = self.shared.state.lock();
        match &state.failure {
            Some(failure) => Err(failure.clone()),
            None if state.queue.submissions().is_empty() => Ok(()),
            None => Err(WalError::io("write", &self.dir)(
                std::io::ErrorKind::StorageFull.into(),
            )),
        }
    }

    fn join_threads(&self) {
        self.shared.wake_writer.notify_all();
        let mut threads = std::mem::take(&mut *self.threads.lock()).into_iter();
        // The writer is the first thread.
        let Some(writer) = threads.next() else { return };
        // A thread that panics stores the panic as the WAL's fatal error, so the result can be
        // ignored.
        let _ = writer.join();
        self.shared.state.lock().writer_ended = true;
        self.shared.wake_preallocator.notify_all();
        for thread in threads {
            let _ = thread.join();
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.shared.state.lock().closing = Some(ShutdownMode::Abandon);
        self.join_threads();
    }
}

/// The private decoders that `native/fuzz` tests.
#[doc(hidden)]
pub mod internals {
    pub use super::items::{CheckpointedGroup, Item, Rebase, items};
    pub use super::layout::{segment_numbers, segment_path};
    pub use super::replay::Replayer;
    pub use super::salvage_scan::SalvageScan;
    pub use super::salvage_state::{IntactRange, SalvageState, SalvagedLog, Stage};
    pub use super::scan::FrameScanner;
    pub use super::submit::parse as parse_submission;
    pub use crate::bytes::u32_at;
}
