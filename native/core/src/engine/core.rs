//! The state that all threads of the storage engine share: the WAL, the store (the RocksDB state
//! machine), the Raft groups, the work queues and the first fatal error.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;

use super::apply::ApplyQueue;
use super::cause::Cause;
use super::completions::CompletionQueues;
use super::data_dir::{self, DirWatch};
use super::error::{EngineError, ErrorCode};
use super::file_reclaim::StopSignal;
use super::identity::Identity;
use super::incarnations::Incarnations;
use super::lock::{DirLock, write_error};
use super::maintenance::Maintenance;
use super::options::Options;
use super::os_error::restart_remedy;
use super::reads::ReadQueue;
use super::snapshots::SnapshotManager;
use super::split::SplitChildren;
use crate::panics::catch_panic;
use crate::store::{AppliedPosition, Store, StoreError};
use crate::sys::FileSystem;
use crate::wal::{Wal, WalError};

/// The engine's view of one Raft group: how far its log is durable, executed (in memory) and
/// applied (written to RocksDB).
pub(crate) struct Group {
    pub id: u32,
    /// The last index executed, whether or not it has been written to RocksDB.
    pub executed: AtomicU64,
    /// The last index whose command results were queued for delivery to JavaScript.
    pub results_queued: AtomicU64,
    /// The last index written to RocksDB, and so visible to reads.
    pub applied: AtomicU64,
    /// The key-value revision, a counter of the group's commands, as of the `applied` index.
    pub revision: AtomicU64,
    /// The index up to which the Raft layer allows log compaction. Compaction also stops at the
    /// last index that RocksDB has flushed to disk.
    pub compactable_index: AtomicU64,
    durable: Mutex<DurableTracker>,
    /// (index, encoded Raft configuration) pairs in ascending order: the latest applied
    /// configuration, followed by those not yet applied.
    confs: Mutex<Vec<(u64, Vec<u8>)>>,
}

/// Maximum number of configurations kept per group. Few are needed, because each membership change
/// waits for the previous one.
const CONFS_MAX: usize = 16;

/// Derives a group's durable `index` from WAL sequence numbers, which number the submissions (write
/// requests) of all groups to the shared WAL. `in_flight` holds (WAL sequence number, last index)
/// for each of this group's submissions that is not yet known to be durable.
#[derive(Default)]
struct DurableTracker {
    index: u64,
    in_flight: std::collections::VecDeque<(u64, u64)>,
}

impl Group {
    pub fn new(id: u32, applied: u64, revision: u64, durable: u64) -> Group {
        Group {
            id,
            executed: AtomicU64::new(applied),
            results_queued: AtomicU64::new(applied),
            applied: AtomicU64::new(applied),
            revision: AtomicU64::new(revision),
            compactable_index: AtomicU64::new(0),
            durable: Mutex::new(DurableTracker {
                index: durable,
                in_flight: Default::default(),
            }),
            confs: Mutex::default(),
        }
    }

    /// Records a configuration, replacing any at the same or a higher index.
    pub fn record_conf(&self, index: u64, conf: Vec<u8>) {
        let applied = self.applied.load(Ordering::Acquire);
        let mut confs = self.confs.lock();
        confs.retain(|(conf_index, _)| *conf_index < index);
        confs.push((index, conf));
        // Drop the oldest configuration while a newer one is already applied, or there are too
        // many.
        while confs.len() > CONFS_MAX || confs.get(1).is_some_and(|(next, _)| *next <= applied) {
            confs.remove(0);
        }
    }

    /// Returns the latest configuration at or before `index`.
    pub fn conf_at(&self, index: u64) -> Option<(u64, Vec<u8>)> {
        let confs = self.confs.lock();
        confs
            .iter()
            .rfind(|(conf_index, _)| *conf_index <= index)
            .cloned()
    }

    /// Resets the group to the state of an installed snapshot, or to the initial state that a shard
    /// split gave it. `last_index` is the last index that remains in the log.
    pub fn reset_to_snapshot(
        &self,
        applied: &AppliedPosition,
        conf: Option<(u64, Vec<u8>)>,
        last_index: u64,
    ) {
        {
            let mut tracker = self.durable.lock();
            // No entry remains after the snapshot, so forget the progress of the old log.
            if last_index <= applied.index {
                tracker.in_flight.clear();
                tracker.index = 0;
            }
            tracker.index = tracker.index.max(applied.index);
        }
        {
            let mut confs = self.confs.lock();
            // Keep the configurations of the entries that remain after the snapshot.
            confs
                .retain(|(conf_index, _)| *conf_index > applied.index && *conf_index <= last_index);
            confs.extend(conf);
            confs.sort_by_key(|(conf_index, _)| *conf_index);
        }
        self.revision.store(applied.revision, Ordering::Release);
        self.results_queued.store(applied.index, Ordering::Release);
        self.executed.store(applied.index, Ordering::Release);
        self.applied.store(applied.index, Ordering::Release);
    }

    pub fn record_submission(&self, wal_seq: u64, last_index: u64) {
        self.durable
            .lock()
            .in_flight
            .push_back((wal_seq, last_index));
    }

    /// Returns the last durable index, given that all submissions up to `durable_seq` are durable.
    pub fn durable_index(&self, durable_seq: u64) -> u64 {
        let mut tracker = self.durable.lock();
        while let Some(&(wal_seq, index)) = tracker.in_flight.front()
            && wal_seq <= durable_seq
        {
            tracker.index = index;
            tracker.in_flight.pop_front();
        }
        tracker.index
    }
}

/// The queues through which each JavaScript thread receives completed work, listed here so that all
/// threads can be woken. Separate from `Core`, because the WAL needs this list before `Core`
/// exists.
#[derive(Default)]
pub(crate) struct Subscribers(RwLock<Vec<Weak<CompletionQueues>>>);

impl Subscribers {
    pub fn add(&self, queues: &Arc<CompletionQueues>) {
        let mut list = self.0.write();
        list.retain(|weak| weak.strong_count() > 0);
        list.push(Arc::downgrade(queues));
    }

    pub fn for_each(&self, action: impl Fn(&CompletionQueues)) {
        self.0
            .read()
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|queues| action(&queues));
    }

    pub fn wake_all(&self) {
        self.for_each(CompletionQueues::wake);
    }
}

/// The real or simulated clock. It measures fsync latency, and how long the RocksDB snapshots of
/// paged scans have been idle.
#[derive(Clone)]
pub(crate) enum Clock {
    Real(Instant),
    Simulated(Arc<AtomicU64>),
}

impl Clock {
    pub fn micros(&self) -> u64 {
        match self {
            Clock::Real(start) => start.elapsed().as_micros() as u64,
            Clock::Simulated(micros) => micros.load(Ordering::Relaxed),
        }
    }

    pub fn ms(&self) -> u64 {
        self.micros() / 1_000
    }

    pub fn set_ms(&self, ms: u64) {
        if let Clock::Simulated(micros) = self {
            micros.store(ms.saturating_mul(1_000), Ordering::Relaxed);
        }
    }
}

/// The state of an open engine, shared by all of its threads.
pub(crate) struct Core {
    pub options: Options,
    pub dir: PathBuf,
    pub fs: Arc<dyn FileSystem>,
    pub clock: Clock,
    pub identity: Mutex<Identity>,
    /// The ids of this data directory's recent starts. Peers use them to detect a *rollback*: the
    /// replacement of the directory by an older copy.
    pub incarnations: Mutex<Incarnations>,
    /// The groups whose logs have not been restored from their peers since this start. It begins
    /// with all groups, and matters only while a rollback is suspected.
    pub unrepaired_groups: Mutex<BTreeSet<u32>>,
    /// Detects that the data directory was deleted or replaced.
    pub dir_watch: DirWatch,
    /// The current size of the reserve file, which is deleted to free space when the disk is full.
    pub reserved_bytes: AtomicU64,
    /// True if the disk has too little space for the reserve file's target size. Reported as a full
    /// disk.
    pub is_reserve_below_target: AtomicBool,
    pub groups: RwLock<FxHashMap<u32, Arc<Group>>>,
    /// The groups that shard splits have created on this node.
    pub split_children: SplitChildren,
    pub subscribers: Arc<Subscribers>,
    pub apply_queue: ApplyQueue,
    pub read_queue: ReadQueue,
    pub maintenance: Maintenance,
    pub snapshots: SnapshotManager,
    /// Wakes the thread that frees the space of deleted files, so that it notices that the engine
    /// is stopping.
    pub reclaim_signal: StopSignal,
    /// True while the store cannot write because the disk is full. Applying entries is retried in
    /// the meantime. Set by `set_store_full`.
    pub store_full: AtomicBool,
    pub stopping: AtomicBool,
    failure: OnceLock<EngineError>,
    pub wal: Wal,
    pub store: Store,
    /// Must be the last field, so that the directory is unlocked only after the WAL and the store
    /// are closed.
    _lock: DirLock,
}

pub(crate) struct CoreDeps {
    pub options: Options,
    pub dir: PathBuf,
    pub fs: Arc<dyn FileSystem>,
    pub clock: Clock,
    pub identity: Identity,
    pub incarnations: Incarnations,
    pub groups: FxHashMap<u32, Arc<Group>>,
    pub subscribers: Arc<Subscribers>,
    pub wal: Wal,
    pub store: Store,
    pub lock: DirLock,
}

impl Core {
    pub fn new(deps: CoreDeps) -> Core {
        Core {
            apply_queue: ApplyQueue::default(),
            read_queue: ReadQueue::default(),
            maintenance: Maintenance::default(),
            snapshots: SnapshotManager::default(),
            reclaim_signal: StopSignal::default(),
            store_full: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            failure: OnceLock::new(),
            unrepaired_groups: Mutex::new(deps.groups.keys().copied().collect()),
            incarnations: Mutex::new(deps.incarnations),
            split_children: SplitChildren::default(),
            dir_watch: DirWatch::capture(&*deps.fs, &deps.dir),
            reserved_bytes: AtomicU64::new(0),
            is_reserve_below_target: AtomicBool::new(false),
            options: deps.options,
            dir: deps.dir,
            fs: deps.fs,
            clock: deps.clock,
            identity: Mutex::new(deps.identity),
            groups: RwLock::new(deps.groups),
            subscribers: deps.subscribers,
            wal: deps.wal,
            store: deps.store,
            _lock: deps.lock,
        }
    }

    /// Returns the group, creating an empty one if it does not exist.
    pub fn group(&self, id: u32) -> Arc<Group> {
        if let Some(group) = self.groups.read().get(&id) {
            return group.clone();
        }
        self.groups
            .write()
            .entry(id)
            // The applied index, the revision and the durable index all start at 0.
            .or_insert_with(|| Arc::new(Group::new(id, 0, 0, 0)))
            .clone()
    }

    /// Records that the group has been repaired or removed. When no unrepaired group remains,
    /// durably clears the rollback suspicion.
    ///
    /// @throws ERAFT_IO, ERAFT_DISK_FULL
    pub fn clear_rollback_suspicion(&self, group: u32) -> Result<(), EngineError> {
        let _file_lock = self.maintenance.incarnations_file_lock.lock();
        let mut unrepaired_groups = self.unrepaired_groups.lock();
        unrepaired_groups.remove(&group);
        // A non-empty `rollback_reason` means that a rollback is suspected. Clear it in a copy
        // first, so that the suspicion remains if the write fails.
        let mut incarnations = self.incarnations.lock().clone();
        if unrepaired_groups.is_empty()
            && !std::mem::take(&mut incarnations.rollback_reason).is_empty()
        {
            let written = incarnations.write(&*self.fs, &self.dir);
            written.map_err(|error| write_error(&self.dir, &error))?;
            self.incarnations.lock().rollback_reason.clear();
        }
        Ok(())
    }

    /// Records whether the store is out of disk space. While it is, the WAL releases its
    /// preallocated space.
    pub fn set_store_full(&self, full: bool) {
        if self.store_full.swap(full, Ordering::Relaxed) != full {
            self.wal.set_store_disk_full(full);
        }
    }

    /// Stops the engine with a fatal error. Only the first error is kept.
    pub fn fail(&self, error: EngineError) {
        let _ = self.failure.set(error); // later errors are consequences of the first
        self.wake_all_threads();
    }

    /// Returns the engine's fatal error, if any. A WAL failure also fails the engine.
    pub fn failure(&self) -> Option<&EngineError> {
        if self.failure.get().is_none()
            && let Some(error) = self.wal.failure()
        {
            self.fail(wal_failure(&error));
        }
        self.failure.get()
    }

    /// @throws ERAFT_FAILED once the engine has failed, regardless of the original error code
    pub fn check_healthy(&self) -> Result<(), EngineError> {
        let failed = |error: &EngineError| EngineError::new(ErrorCode::Failed, &*error.message);
        self.failure().map_or(Ok(()), |error| Err(failed(error)))
    }

    /// Returns true if the threads should exit, because the engine is closing or has failed.
    pub fn stopped(&self) -> bool {
        self.stopping.load(Ordering::SeqCst) || self.failure.get().is_some()
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.wake_all_threads();
    }

    fn wake_all_threads(&self) {
        self.apply_queue.wake_all_threads();
        self.read_queue.wake_threads();
        self.maintenance.wake_thread();
        self.snapshots.wake_thread();
        self.reclaim_signal.wake_thread();
        self.subscribers.for_each(|queues| {
            // Wake the threads that wait for space in the queues, and then the JavaScript thread.
            queues.wake_blocked_producers();
            queues.wake();
        });
    }

    /// Runs `work`. A panic fails the engine instead of the process.
    pub fn catch_panic<R>(
        &self,
        component: &str,
        work: impl FnOnce() -> R,
    ) -> Result<R, EngineError> {
        catch_panic(work).map_err(|panic| {
            let error = EngineError::detailed(
                ErrorCode::Failed,
                &format!("internal error in {component}; this node has stopped"),
                &panic,
                "report this message as a bug, then restart the node",
                "no acknowledged write was lost",
            );
            self.fail(error.clone());
            error
        })
    }
}

fn wal_failure(error: &WalError) -> EngineError {
    if matches!(
        error,
        WalError::Io {
            not_found: true,
            ..
        }
    ) {
        return data_dir::files_missing_error("a log file", &error.to_string());
    }
    EngineError::detailed(
        ErrorCode::Failed,
        "cannot write the log; this node has stopped",
        &error.to_string(),
        &restart_remedy(&error.to_string()),
        "no acknowledged write was lost",
    )
    .with_cause(Cause::LogWriteFailed)
}

/// Converts a store error into the error that the caller receives.
pub(crate) fn store_error(error: &StoreError) -> EngineError {
    EngineError::new(
        ErrorCode::from_wire_code(error.error_code()),
        error.to_string(),
    )
}
