//! An in-memory file system with fault injection, for the stores of tests and the simulator.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, Env, Options};

use super::StoreError;
use crate::command::limits;

/// In-memory files that outlive the store. A reopened store finds only flushed data, as after a
/// crash.
#[derive(Clone)]
pub struct MemoryDisk {
    pub(super) env: Env,
    /// The directory of this disk's files in `env`, which is shared with its copies.
    root: PathBuf,
    copies: Arc<AtomicU32>,
    refusals: Arc<AtomicU32>,
    flush_refusals: Arc<AtomicU32>,
    space: Arc<Space>,
    sessions_max: Arc<AtomicUsize>,
}

/// The capacity for table files in bytes, and whether the last flush exceeded it.
struct Space {
    capacity: AtomicU64,
    full: AtomicBool,
}

impl MemoryDisk {
    /// Creates an empty disk. Clones refer to the same disk.
    pub fn new() -> Result<MemoryDisk, StoreError> {
        Ok(MemoryDisk::within(
            Env::mem_env()?,
            PathBuf::from("/"),
            Arc::default(),
        ))
    }

    fn within(env: Env, root: PathBuf, copies: Arc<AtomicU32>) -> MemoryDisk {
        MemoryDisk {
            env,
            root,
            copies,
            refusals: Arc::default(),
            flush_refusals: Arc::default(),
            space: Arc::new(Space {
                capacity: AtomicU64::new(u64::MAX),
                full: AtomicBool::new(false),
            }),
            sessions_max: Arc::new(AtomicUsize::new(limits::SESSIONS_MAX)),
        }
    }

    /// Returns a new disk with a copy of the flushed data of the store at `path`. That store must
    /// be closed.
    pub(crate) fn copy(&self, path: &Path) -> Result<MemoryDisk, StoreError> {
        let copy = self.copies.fetch_add(1, Ordering::Relaxed);
        let root = PathBuf::from(format!("/copy-{copy}"));
        let copied = MemoryDisk::within(self.env.clone(), root, self.copies.clone());
        let mut options = Options::default();
        options.set_env(&self.env);
        let db = DB::open_for_read_only(&options, self.place(path), false)?;
        Checkpoint::new(&db)?.create_checkpoint_with_log_size(copied.place(path), u64::MAX)?;
        Ok(copied)
    }

    /// Maps a store's path to its location in `env`.
    pub(super) fn place(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Sets the session limit per group for stores opened later. All nodes of a cluster must use
    /// the same limit.
    pub fn set_sessions_max(&self, sessions: usize) {
        self.sessions_max.store(sessions, Ordering::Relaxed);
    }

    pub(crate) fn sessions_max(&self) -> usize {
        self.sessions_max.load(Ordering::Relaxed)
    }

    /// Limits the total size of table files. A flush that would exceed the limit fails, and then
    /// all writes fail until the limit is set again, like RocksDB on a full disk. Flushes that
    /// RocksDB starts itself are not limited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        let bytes = bytes.unwrap_or(u64::MAX);
        self.space.capacity.store(bytes, Ordering::Relaxed);
        self.space.full.store(false, Ordering::Relaxed);
    }

    /// Records and returns whether table files of `bytes` would exceed the capacity.
    pub(super) fn refuses_tables(&self, bytes: u64) -> bool {
        let full = bytes > self.space.capacity.load(Ordering::Relaxed);
        self.space.full.store(full, Ordering::Relaxed);
        full
    }

    /// Returns true if the last flush ran out of space.
    pub(super) fn is_full(&self) -> bool {
        self.space.full.load(Ordering::Relaxed)
    }

    /// Makes the next `count` writes to the store fail.
    pub fn refuse_writes(&self, count: u32) {
        self.refusals.store(count, Ordering::Relaxed);
    }

    /// Makes the next `count` flushes fail. Flushes that RocksDB starts itself are not affected.
    pub fn refuse_flushes(&self, count: u32) {
        self.flush_refusals.store(count, Ordering::Relaxed);
    }

    /// Consumes one injected write failure, if any remains.
    pub(super) fn refuses(&self) -> bool {
        take_one(&self.refusals)
    }

    /// Consumes one injected flush failure, if any remains.
    pub(super) fn refuses_flush(&self) -> bool {
        take_one(&self.flush_refusals)
    }
}

/// Decrements `count`. Returns false if it was already zero.
fn take_one(count: &AtomicU32) -> bool {
    let less = |count: u32| count.checked_sub(1);
    let relaxed = Ordering::Relaxed;
    count.fetch_update(relaxed, relaxed, less).is_ok()
}
