//! The reserve file: a ballast file that is deleted to free space when the disk is full, so that
//! the node can still start and flush.
//!
//! Opening a data directory needs some space, for RocksDB's manifest and a new WAL segment. Without
//! that space, a cluster with full disks could not elect a leader after a restart, or serve reads.
//! The file is therefore deleted at the start of `Engine::open`, and created again at the end, as
//! large as space allows.
//!
//! SAFETY: reads keep working while the disks of a cluster are full.
//! Claim:   committed entries are still applied, so linearizable reads complete.
//! Why:     applying needs only memory until RocksDB must flush a full memtable; if that flush
//!          fails, RocksDB rejects all writes. In normal operation, the reserve is therefore kept
//!          as large as the unflushed data. When the disk runs low (`is_space_low`), the reserve is
//!          released for one last flush, and the node rejects new client writes until the reserve
//!          is back. That flush empties the memtable, which leaves room for the entries that were
//!          already proposed.
//! Limits: another process may take the released space before the flush, and the memtable may
//! briefly outgrow the reserve.
//! Tested:  test/e2e/cluster/disk.test.ts, which reads while the disk is full.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::completions::Subscribers;
use super::data_dir::DataDir;
use crate::sys::{self, FileSystem, OpenMode};
use crate::wal::Wal;

pub(super) const RESERVE_FILE: &str = "reserve";
/// The size of the reserve while little data is unflushed: the space needed to open the data
/// directory.
pub(super) const BASE_RESERVE_BYTES: u64 = 1024 * 1024;
/// If even this size does not fit, `reserve_up_to` creates no file.
const SMALLEST_ATTEMPT_BYTES: u64 = 64 * 1024;
const GROWTH_STEP_BYTES: u64 = 4 * 1024 * 1024;

/// Tracks whether the store is short of disk space, and manages the reserve file.
pub(crate) struct DiskSpace {
    dir: DataDir,
    wal: Arc<Wal>,
    subscribers: Arc<Subscribers>,
    is_in_memory: bool,
    /// The current size of the reserve file.
    reserved_bytes: AtomicU64,
    /// True if the disk has too little space for the reserve file's target size.
    is_reserve_below_target: AtomicBool,
    /// True while the store cannot write because the disk is full. Applying entries is retried.
    store_full: AtomicBool,
    /// Keeps concurrent changes of `store_full` from reaching the WAL in the opposite order.
    store_full_update: Mutex<()>,
}

impl DiskSpace {
    pub fn new(
        dir: DataDir,
        wal: Arc<Wal>,
        subscribers: Arc<Subscribers>,
        is_in_memory: bool,
        reserved_bytes: u64,
    ) -> Self {
        Self {
            dir,
            wal,
            subscribers,
            is_in_memory,
            reserved_bytes: AtomicU64::new(reserved_bytes),
            is_reserve_below_target: Default::default(),
            store_full: Default::default(),
            store_full_update: Default::default(),
        }
    }

    /// Records whether the store is out of disk space. While it is, the WAL releases its
    /// preallocated space. A caller need not clear the state: see `Maintainer::flush_retry`.
    pub fn set_store_full(&self, full: bool) {
        let _guard = self.store_full_update.lock();
        if self.store_full.swap(full, Ordering::Relaxed) != full {
            self.wal.set_store_disk_full(full);
        }
    }

    pub fn is_store_full(&self) -> bool {
        self.store_full.load(Ordering::Relaxed)
    }

    /// Returns true if the node must reject new writes.
    pub fn is_full(&self) -> bool {
        self.is_store_full() || self.is_reserve_below_target.load(Ordering::Relaxed)
    }

    /// Marks the disk as full if it has no space for a flush. Returns true if the reserve file must
    /// be released or grown.
    pub fn check(&self, unflushed_bytes: u64) -> bool {
        let is_low = is_space_low(self.dir.path(), unflushed_bytes);
        if is_low {
            self.is_reserve_below_target.store(true, Ordering::Relaxed);
        }
        is_low || self.reserved_bytes.load(Ordering::Relaxed) < target_bytes(unflushed_bytes)
    }

    /// Deletes the reserve file if the disk is running out of space. Returns true if it did, in
    /// which case the store must be flushed now.
    pub fn release_reserve_if_low(&self, unflushed_bytes: u64) -> bool {
        // A reserve file of only the base size is never deleted here, because the next start needs
        // that space.
        let is_low = self.reserved_bytes.load(Ordering::Relaxed) > BASE_RESERVE_BYTES
            && is_space_low(self.dir.path(), unflushed_bytes);
        if is_low {
            release(self.dir.fs(), self.dir.path());
            self.reserved_bytes.store(0, Ordering::Relaxed);
            self.is_reserve_below_target.store(true, Ordering::Relaxed);
        }
        is_low
    }

    /// Grows the reserve file to its target size, as far as free space allows.
    pub fn refill_reserve(&self, unflushed_bytes: u64) {
        let target = match self.is_in_memory {
            false => target_bytes(unflushed_bytes),
            true => BASE_RESERVE_BYTES,
        };
        let is_short = if self.reserved_bytes.load(Ordering::Relaxed) < target {
            let reserved = reserve_up_to(self.dir.fs(), self.dir.path(), target);
            self.reserved_bytes.store(reserved, Ordering::Relaxed);
            reserved < target
        } else if self.is_reserve_below_target.load(Ordering::Relaxed) {
            // `check` found too little space, but that may have changed since.
            is_space_low(self.dir.path(), unflushed_bytes)
        } else {
            return;
        };
        let was_short = self
            .is_reserve_below_target
            .swap(is_short, Ordering::Relaxed);
        if was_short != is_short {
            self.subscribers.wake_all();
        }
    }
}

/// Returns the target size of the reserve when RocksDB's memtables hold `unflushed_bytes`. Above
/// the base size, it is rounded up and one `GROWTH_STEP_BYTES` is added, to leave room for further
/// writes.
fn target_bytes(unflushed_bytes: u64) -> u64 {
    match unflushed_bytes {
        0..BASE_RESERVE_BYTES => BASE_RESERVE_BYTES,
        _ => unflushed_bytes.next_multiple_of(GROWTH_STEP_BYTES) + GROWTH_STEP_BYTES,
    }
}

/// Returns true if the free space, not counting the reserve, is too small to flush the memtables.
/// Always false while they hold less than `BASE_RESERVE_BYTES`.
fn is_space_low(dir: &Path, unflushed_bytes: u64) -> bool {
    unflushed_bytes >= BASE_RESERVE_BYTES
        && sys::free_bytes(dir).is_some_and(|free| free < unflushed_bytes)
}

/// Deletes the reserve file to free its space.
pub(super) fn release(fs: &dyn FileSystem, dir: &Path) {
    // Ignore errors: either the file does not exist, or `Engine::open` will report the underlying
    // problem.
    let _ = fs.remove(&dir.join(RESERVE_FILE));
}

/// Creates the reserve file with `target` bytes, halving the size until it fits. Returns the bytes
/// reserved, which may be 0. Never fails, because the reserve is best effort.
pub(crate) fn reserve_up_to(fs: &dyn FileSystem, dir: &Path, target: u64) -> u64 {
    let mut bytes = target;
    while bytes >= SMALLEST_ATTEMPT_BYTES {
        release(fs, dir);
        if allocate(fs, dir, bytes).is_ok() {
            return bytes;
        }
        bytes /= 2;
    }
    release(fs, dir);
    0
}

fn allocate(fs: &dyn FileSystem, dir: &Path, bytes: u64) -> io::Result<()> {
    let file = fs.open(&dir.join(RESERVE_FILE), OpenMode::Create)?;
    file.allocate(bytes)?;
    let mut offset = file.len()?;
    if offset < bytes {
        // `allocate` succeeded without extending the file, so this file system does not support
        // preallocation. Write zeros instead.
        let zeros = vec![0; BASE_RESERVE_BYTES as usize];
        while offset < bytes {
            let length = BASE_RESERVE_BYTES.min(bytes - offset);
            sys::write_all_at(
                &*file,
                offset,
                &mut [IoSlice::new(&zeros[..length as usize])],
            )?;
            offset += length;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sys::RealFileSystem;
    use crate::wal::WalOptions;

    const MORE_THAN_ANY_DISK_BYTES: u64 = 1 << 62;

    /// Uses the real file system, because `is_space_low` asks the operating system.
    fn disk_space_with_base_reserve(path: &Path) -> DiskSpace {
        let fs: Arc<dyn FileSystem> = Arc::new(RealFileSystem);
        let options = WalOptions {
            segment_bytes: 64 * 1024,
            segment_bytes_first: None,
            growth_threshold_bytes: 0,
            tail_bytes: 4096,
            frame_bytes_max: 4096,
            threads: false,
            direct_io: false,
            busy_poll: Duration::ZERO,
            salt: 1,
            repair_groups: Vec::new(),
            clock_micros: Arc::new(|| 0),
        };
        let (wal, _) = Wal::open(fs.clone(), &path.join("log"), options, Arc::new(|| ())).unwrap();
        DiskSpace::new(
            DataDir::new(fs, path.to_path_buf()),
            Arc::new(wal),
            Arc::default(),
            /* is_in_memory */ false,
            BASE_RESERVE_BYTES,
        )
    }

    #[test]
    fn the_disk_is_no_longer_full_if_space_returns_before_the_reserve_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let disk_space = disk_space_with_base_reserve(dir.path());
        assert!(disk_space.check(MORE_THAN_ANY_DISK_BYTES));
        assert!(disk_space.is_full());

        disk_space.refill_reserve(0);
        assert!(!disk_space.is_full());
    }
}
