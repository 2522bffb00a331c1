//! The state that all threads of an engine share: the WAL, the store, the groups, the work queues
//! and the first fatal error.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;

use super::apply::ApplyQueue;
use super::births::Births;
use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use super::identity::Identity;
use super::lock::{FolderLock, write_error};
use super::openings::Openings;
use super::options::Options;
use super::place::{self, Place};
use super::queues::Queues;
use super::reads::ReadQueue;
use super::removed::Stopping;
use super::snapshots::Snapshots;
use super::upkeep::Upkeep;
use crate::panics::caught;
use crate::store::{Applied, Store, StoreError};
use crate::sys::FileSystem;
use crate::wal::{Wal, WalError};

/// The engine's view of one group: how far its log is durable, executed and applied.
pub(crate) struct Group {
    pub id: u32,
    /// The last index executed, whether or not it has been written to RocksDB.
    pub evaluated: AtomicU64,
    /// The last index whose results were queued for the caller.
    pub answered: AtomicU64,
    /// The last index written to RocksDB, and so visible to reads.
    pub applied: AtomicU64,
    pub revision: AtomicU64,
    /// The index up to which the caller allows log compaction. Compaction is also limited by the
    /// store's flushed index.
    pub truncatable: AtomicU64,
    durable: Mutex<DurableTail>,
    /// (index, ConfState) pairs in ascending order: the latest applied configuration, followed by
    /// those not yet applied.
    confs: Mutex<Vec<(u64, Vec<u8>)>>,
}

/// Maximum number of configurations kept per group. Few are needed, because each membership change
/// waits for the previous one.
const CONFS_MAX: usize = 16;

/// Derives a group's durable index from WAL sequence numbers. `in_flight` holds (WAL sequence
/// number, last index) for each submission not yet known to be durable.
#[derive(Default)]
struct DurableTail {
    index: u64,
    underway: std::collections::VecDeque<(u64, u64)>,
}

impl Group {
    pub fn new(id: u32, applied: u64, revision: u64, durable: u64) -> Group {
        Group {
            id,
            evaluated: AtomicU64::new(applied),
            answered: AtomicU64::new(applied),
            applied: AtomicU64::new(applied),
            revision: AtomicU64::new(revision),
            truncatable: AtomicU64::new(0),
            durable: Mutex::new(DurableTail {
                index: durable,
                underway: Default::default(),
            }),
            confs: Mutex::default(),
        }
    }

    /// Records a configuration, replacing any at the same or a higher index.
    pub fn note_conf(&self, index: u64, conf: Vec<u8>) {
        let applied = self.applied.load(Ordering::Acquire);
        let mut confs = self.confs.lock();
        confs.retain(|(known, _)| *known < index);
        confs.push((index, conf));
        while confs.len() > CONFS_MAX || confs.get(1).is_some_and(|(next, _)| *next <= applied) {
            confs.remove(0);
        }
    }

    /// Returns the latest configuration at or before `index`.
    pub fn conf_at(&self, index: u64) -> Option<(u64, Vec<u8>)> {
        let confs = self.confs.lock();
        confs.iter().rfind(|(of, _)| *of <= index).cloned()
    }

    /// Resets the group to the state of an installed snapshot or a split. `last` is the last index
    /// that remains in the log.
    pub fn installed(&self, applied: &Applied, conf: Option<(u64, Vec<u8>)>, last: u64) {
        {
            let mut tail = self.durable.lock();
            if last <= applied.index {
                tail.underway.clear();
                tail.index = 0;
            }
            tail.index = tail.index.max(applied.index);
        }
        {
            let mut confs = self.confs.lock();
            // Keep the configurations of the entries that remain after the snapshot.
            confs.retain(|(of, _)| *of > applied.index && *of <= last);
            confs.extend(conf);
            confs.sort_by_key(|(of, _)| *of);
        }
        self.revision.store(applied.revision, Ordering::Release);
        self.answered.store(applied.index, Ordering::Release);
        self.evaluated.store(applied.index, Ordering::Release);
        self.applied.store(applied.index, Ordering::Release);
    }

    pub fn submitted(&self, ticket: u64, last_index: u64) {
        self.durable.lock().underway.push_back((ticket, last_index));
    }

    /// Returns the last durable index, given that all submissions up to `durable_seq` are durable.
    pub fn durable_index(&self, durable: u64) -> u64 {
        let mut tail = self.durable.lock();
        while let Some(&(ticket, index)) = tail.underway.front()
            && ticket <= durable
        {
            tail.index = index;
            tail.underway.pop_front();
        }
        tail.index
    }
}

/// The completion queues of all handles, for broadcasting wake-ups. Separate from `Core`, because
/// the WAL needs it before the core exists.
#[derive(Default)]
pub(crate) struct Listeners(RwLock<Vec<Weak<Queues>>>);

impl Listeners {
    pub fn add(&self, queues: &Arc<Queues>) {
        let mut list = self.0.write();
        list.retain(|weak| weak.strong_count() > 0);
        list.push(Arc::downgrade(queues));
    }

    pub fn for_each(&self, act: impl Fn(&Queues)) {
        self.0
            .read()
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|queues| act(&queues));
    }

    pub fn wake_all(&self) {
        self.for_each(Queues::wake);
    }
}

/// The real or simulated clock for read snapshot expiry and sync latency.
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

pub(crate) struct Core {
    pub options: Options,
    pub dir: PathBuf,
    pub fs: Arc<dyn FileSystem>,
    pub clock: Clock,
    pub identity: Mutex<Identity>,
    pub openings: Mutex<Openings>,
    /// The groups that are not yet repaired after a suspected rollback of the data directory.
    pub doubted: Mutex<BTreeSet<u32>>,
    pub place: Place,
    /// The current size of the reserve file.
    pub reserved: AtomicU64,
    /// True if the disk has too little space for the reserve file's target size.
    pub reserve_short: AtomicBool,
    pub groups: RwLock<FxHashMap<u32, Arc<Group>>>,
    pub births: Births,
    pub listeners: Arc<Listeners>,
    pub applying: ApplyQueue,
    pub reading: ReadQueue,
    pub upkeep: Upkeep,
    pub snapshots: Snapshots,
    pub removed: Stopping,
    /// True while the store cannot write because the disk is full; apply retries. Set by
    /// `set_store_full`.
    pub store_full: AtomicBool,
    pub stopping: AtomicBool,
    failure: OnceLock<EngineError>,
    pub wal: Wal,
    pub store: Store,
    /// Must be the last field, so that the directory is unlocked only after the WAL and the store
    /// are closed.
    _lock: FolderLock,
}

pub(crate) struct CoreParts {
    pub options: Options,
    pub dir: PathBuf,
    pub fs: Arc<dyn FileSystem>,
    pub clock: Clock,
    pub identity: Identity,
    pub openings: Openings,
    pub groups: FxHashMap<u32, Arc<Group>>,
    pub listeners: Arc<Listeners>,
    pub wal: Wal,
    pub store: Store,
    pub lock: FolderLock,
}

impl Core {
    pub fn new(parts: CoreParts) -> Core {
        Core {
            applying: ApplyQueue::default(),
            reading: ReadQueue::default(),
            upkeep: Upkeep::default(),
            snapshots: Snapshots::default(),
            removed: Stopping::default(),
            store_full: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            failure: OnceLock::new(),
            doubted: Mutex::new(parts.groups.keys().copied().collect()),
            openings: Mutex::new(parts.openings),
            births: Births::default(),
            place: Place::of(&*parts.fs, &parts.dir),
            reserved: AtomicU64::new(0),
            reserve_short: AtomicBool::new(false),
            options: parts.options,
            dir: parts.dir,
            fs: parts.fs,
            clock: parts.clock,
            identity: Mutex::new(parts.identity),
            groups: RwLock::new(parts.groups),
            listeners: parts.listeners,
            wal: parts.wal,
            store: parts.store,
            _lock: parts.lock,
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
            .or_insert_with(|| Arc::new(Group::new(id, 0, 0, 0)))
            .clone()
    }

    /// Records that the group has been repaired or removed. When no unrepaired group remains,
    /// durably clears the rollback suspicion.
    ///
    /// @throws ERAFT_IO, ERAFT_DISK_FULL
    pub fn trust(&self, group: u32) -> Result<(), EngineError> {
        let _writing = self.upkeep.openings_file.lock();
        let mut doubted = self.doubted.lock();
        doubted.remove(&group);
        let mut openings = self.openings.lock().clone();
        if doubted.is_empty() && !std::mem::take(&mut openings.doubt).is_empty() {
            let written = openings.write(&*self.fs, &self.dir);
            written.map_err(|error| write_error(&self.dir, &error))?;
            self.openings.lock().doubt.clear();
        }
        Ok(())
    }

    /// Records whether the store is out of disk space. While it is, the WAL releases its
    /// preallocated space.
    pub fn set_store_full(&self, full: bool) {
        if self.store_full.swap(full, Ordering::Relaxed) != full {
            self.wal.yield_space(full);
        }
    }

    /// Stops the engine with a fatal error. Only the first error is kept.
    pub fn fail(&self, error: EngineError) {
        let _ = self.failure.set(error); // later errors are consequences of the first
        self.wake_everybody();
    }

    /// Returns the engine's fatal error, if any. A WAL failure also fails the engine.
    pub fn failure(&self) -> Option<&EngineError> {
        if self.failure.get().is_none()
            && let Some(error) = self.wal.failure()
        {
            self.fail(log_failed(&error));
        }
        self.failure.get()
    }

    /// @throws ERAFT_FAILED once the engine has failed, regardless of the original error code
    pub fn check(&self) -> Result<(), EngineError> {
        let failed = |error: &EngineError| EngineError::new(ErrorCode::Failed, &*error.message);
        self.failure().map_or(Ok(()), |error| Err(failed(error)))
    }

    /// Returns true if the threads should exit, because the engine is closing or has failed.
    pub fn stopped(&self) -> bool {
        self.stopping.load(Ordering::SeqCst) || self.failure.get().is_some()
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.wake_everybody();
    }

    fn wake_everybody(&self) {
        self.applying.interrupt();
        self.reading.interrupt();
        self.upkeep.interrupt();
        self.snapshots.interrupt();
        self.removed.interrupt();
        self.listeners.for_each(|queues| {
            queues.interrupt();
            queues.wake();
        });
    }

    /// Runs `work`. A panic fails the engine instead of the process.
    pub fn guard<R>(&self, who: &str, work: impl FnOnce() -> R) -> Result<R, EngineError> {
        caught(work).map_err(|panic| {
            let error = EngineError::told(
                ErrorCode::Failed,
                &format!("internal error in {who}; this node has stopped"),
                &panic,
                "report this message as a bug, then restart the node",
                "no acknowledged write was lost",
            );
            self.fail(error.clone());
            error
        })
    }
}

fn log_failed(error: &WalError) -> EngineError {
    if matches!(
        error,
        WalError::Io {
            not_found: true,
            ..
        }
    ) {
        return place::gone("a log file", &error.to_string());
    }
    EngineError::told(
        ErrorCode::Failed,
        "cannot write the log; this node has stopped",
        &error.to_string(),
        "check the disk, then restart the node",
        "no acknowledged write was lost",
    )
    .with_cause(Cause::LogWriteFailed)
}

/// Converts a store error into the error that the caller receives.
pub(crate) fn store_error(error: &StoreError) -> EngineError {
    EngineError::new(ErrorCode::from_wire(error.wire()), error.to_string())
}
