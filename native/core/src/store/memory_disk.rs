//! Where the store of a test or a simulation keeps its files, and the faults that it can be given.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, Env, Options};

use super::StoreError;
use crate::command::limits;

/// Files in memory that outlive the store: reopening finds what was flushed, as after a crash. For tests.
#[derive(Clone)]
pub struct MemoryDisk {
    pub(super) env: Env,
    /// Where its files lie in `env`, which it shares with its copies.
    root: PathBuf,
    copies: Arc<AtomicU32>,
    refusals: Arc<AtomicU32>,
    flush_refusals: Arc<AtomicU32>,
    space: Arc<Space>,
    sessions_max: Arc<AtomicUsize>,
}

/// Bytes that tables may take, and whether a flush has met the end of them since.
struct Space {
    capacity: AtomicU64,
    full: AtomicBool,
}

impl MemoryDisk {
    /// An empty one. Clones are the same disk.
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

    /// Another disk with what the store in `path` has flushed, at the same path. Nobody may have that store open.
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

    /// Where a store that is opened at `path` lies among the files.
    pub(super) fn place(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Stores that are opened from now on keep so many sessions of a group. All replicas of a cluster must keep as many.
    pub fn set_sessions_max(&self, sessions: usize) {
        self.sessions_max.store(sessions, Ordering::Relaxed);
    }

    pub(crate) fn sessions_max(&self) -> usize {
        self.sessions_max.load(Ordering::Relaxed)
    }

    /// Limits the bytes of all tables. A flush that would exceed them fails, and after it every write does, as RocksDB does
    /// it on a full disk, until there is more space. What RocksDB flushes by itself is not limited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        let bytes = bytes.unwrap_or(u64::MAX);
        self.space.capacity.store(bytes, Ordering::Relaxed);
        self.space.full.store(false, Ordering::Relaxed);
    }

    /// Whether there is no space for tables of so many bytes.
    pub(super) fn refuses_tables(&self, bytes: u64) -> bool {
        let full = bytes > self.space.capacity.load(Ordering::Relaxed);
        self.space.full.store(full, Ordering::Relaxed);
        full
    }

    /// Whether the last flush found no space.
    pub(super) fn is_full(&self) -> bool {
        self.space.full.load(Ordering::Relaxed)
    }

    /// The next `count` writes into the store fail.
    pub fn refuse_writes(&self, count: u32) {
        self.refusals.store(count, Ordering::Relaxed);
    }

    /// The next `count` flushes fail. What RocksDB flushes by itself does not.
    pub fn refuse_flushes(&self, count: u32) {
        self.flush_refusals.store(count, Ordering::Relaxed);
    }

    /// Whether the write that comes now is one of those.
    pub(super) fn refuses(&self) -> bool {
        take_one(&self.refusals)
    }

    /// The same, of flushes.
    pub(super) fn refuses_flush(&self) -> bool {
        take_one(&self.flush_refusals)
    }
}

/// False when there is none left.
fn take_one(count: &AtomicU32) -> bool {
    let less = |count: u32| count.checked_sub(1);
    let relaxed = Ordering::Relaxed;
    count.fetch_update(relaxed, relaxed, less).is_ok()
}
