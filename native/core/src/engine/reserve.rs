//! Divides a node's free disk space into the reserve and the room. See
//! docs/internals/disk-space.md.
//!
//! Another program may fill the disk, so the *reserve file* occupies a part of the reserve until it
//! is needed. Opening a data directory needs some space too, for RocksDB's manifest and a new WAL
//! segment. The file is therefore deleted at the start of `Engine::open`, and created again at the
//! end, as large as space allows.
//!
//! SAFETY: reads keep working while the disks of a cluster are full.
//! Claim:   committed entries are still applied, so linearizable reads complete.
//! Why:     applying needs only memory until RocksDB must flush a full memtable; if that flush
//!          fails, RocksDB rejects all writes. In normal operation, the reserve file is therefore
//!          kept as large as the unflushed data, and is released once the reserve is low. While
//!          a flush still does not fit, the node rejects all writes.
//! Limits:  another process may take the released space before the flush, and the memtable may
//!          briefly outgrow the reserve file.
//! Tested:  test/e2e/cluster/disk.test.ts, test/integration/embed/disk-full.test.ts

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::completions::Subscribers;
use super::data_dir::{DataDir, LOG_DIR};
use super::error::{EngineError, ErrorCode};
use crate::store::CompactionSpace;
use crate::sys::{self, File, FileSystem, OpenMode, Quota, Space};
use crate::wal::Wal;

const MIB: u64 = 1024 * 1024;

pub(super) const RESERVE_FILE: &str = "reserve";
/// The size of the reserve file while little data is unflushed: the space needed to open the data
/// directory.
pub(super) const RESERVE_FILE_BASE_BYTES: u64 = 1024 * 1024;
/// If even this size does not fit, `recreate_reserve_file` creates no file.
const SMALLEST_ATTEMPT_BYTES: u64 = 64 * 1024;
/// The reserve file grows in steps of this size, and stays one step ahead of its need.
const GROWTH_STEP_BYTES: u64 = 4 * MIB;
/// A snapshot below this size needs no room, so that a group can regain a quorum to delete keys.
const SMALL_SNAPSHOT_BYTES: u64 = 64 * 1024;
/// A *probe* finds a disk quota, which the reported free space omits, by briefly extending the
/// reserve file. It tries to allocate as much as the data directory uses, within these bounds.
const PROBE_BYTES_MIN: u64 = 256 * MIB;
const PROBE_BYTES_MAX: u64 = 2048 * MIB;
/// While no quota is known, the data directory grows by at least this much between two probes.
const PROBE_STEP_BYTES_MIN: u64 = 16 * MIB;
/// A WAL up to this size starts with small segments anyway, so its start needs no probe.
const UNPROBED_LOG_BYTES_MAX: u64 = 4 * MIB;
/// How often a node that has lacked space measures its quota again, which may have been raised.
const PROBE_INTERVAL_MS: u64 = 5_000;
/// The reserve file holds at most this much space for a compaction.
const SMALL_COMPACTION_BYTES_MAX: u64 = 32 * MIB;
/// A node without room regains it only above `1 / RESUME_MARGIN_DIVISOR` of the reserve, so that
/// writes do not stop and resume with each flush.
const RESUME_MARGIN_DIVISOR: u64 = 32;

/// What `DiskSpace::probe_quota` remembers between calls.
#[derive(Default)]
pub(crate) struct LastProbe {
    /// The size of the data directory at the last probe that could open its file.
    used_bytes: u64,
    /// The time of the last attempt.
    at_ms: u64,
}

/// How the free space was divided when the disk was last measured.
#[derive(Clone, Copy, Default)]
pub(crate) struct Budget {
    pub reserve_bytes: u64,
    pub room_bytes: u64,
    /// The part of the reserve that is still free.
    pub reserve_left_bytes: u64,
    /// True once half of the reserve is used.
    pub is_reserve_low: bool,
    /// The size limit of RocksDB's table files on this disk.
    pub file_bytes_max: u64,
    free_bytes: u64,
    unflushed_bytes: u64,
}

/// Tracks whether the store is short of disk space, and manages the reserve file.
pub(crate) struct DiskSpace {
    dir: DataDir,
    wal: Arc<Wal>,
    subscribers: Arc<Subscribers>,
    is_in_memory: bool,
    quota: Quota,
    reserve_file_bytes: AtomicU64,
    /// The store's size on disk at the last maintenance run.
    pub store_bytes: AtomicU64,
    /// Tracked only while `is_nearly_full`.
    pub compaction_space: Mutex<CompactionSpace>,
    /// The result of the last `measure`.
    budget: Mutex<Budget>,
    /// True if the reserve file could not grow although the disk has room.
    is_allocation_failing: AtomicBool,
    /// True if the last probe may be wrong, or if the node has since had no room or has refused a
    /// snapshot. The node may have freed space by now, but would soon reach an outdated quota.
    should_probe_again: AtomicBool,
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
        quota: Quota,
        reserve_file_bytes: u64,
        store_bytes: u64,
    ) -> Self {
        let disk_space = Self {
            dir,
            wal,
            subscribers,
            is_in_memory,
            quota,
            reserve_file_bytes: AtomicU64::new(reserve_file_bytes),
            store_bytes: AtomicU64::new(store_bytes),
            compaction_space: Default::default(),
            budget: Default::default(),
            is_allocation_failing: Default::default(),
            should_probe_again: Default::default(),
            store_full: Default::default(),
            store_full_update: Default::default(),
        };
        disk_space.measure(/* unflushed_bytes */ 0);
        disk_space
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

    /// Returns true if the node must reject all writes, even deletions.
    pub fn is_full(&self) -> bool {
        let budget = self.budget();
        self.is_store_full()
            || self.is_allocation_failing.load(Ordering::Relaxed)
            || budget.unflushed_bytes > budget.free_bytes.max(RESERVE_FILE_BASE_BYTES)
    }

    pub fn budget(&self) -> Budget {
        *self.budget.lock()
    }

    pub fn has_room(&self) -> bool {
        self.budget().room_bytes > 0
    }

    /// Returns true if space must be tracked closely: the room is small, or a quota limits it.
    pub fn is_nearly_full(&self) -> bool {
        let budget = self.budget();
        budget.room_bytes < 2 * budget.reserve_bytes || self.quota.is_known()
    }

    fn space(&self) -> Space {
        match self.is_in_memory {
            true => Space::UNLIMITED,
            false => self.quota.space_of(self.dir.path()),
        }
    }

    /// Probes for a quota if that is due. Must not run during a flush, from which the probe could
    /// take the last free space.
    pub fn probe_quota(&self, last: &mut LastProbe, at_ms: u64) {
        let log = self.wal.progress();
        // Unflushed data counts twice, which errs towards a larger and earlier probe.
        let pending_bytes = 2 * self.budget().unflushed_bytes;
        let used_bytes = self.store_bytes.load(Ordering::Relaxed) + log.bytes + pending_bytes;
        let was_known = self.quota.is_known();
        let is_full = log.disk_full || self.is_full();
        let is_due = if was_known {
            // A probe that reaches the quota can fail concurrent writes, so it needs a reason.
            // Such a failure is not remembered as a reason, or each probe could cause the next.
            let needs_space = is_full || self.should_probe_again.load(Ordering::Relaxed);
            let is_compacting = self.compaction_space.lock().is_running;
            needs_space && !is_compacting && at_ms >= last.at_ms + PROBE_INTERVAL_MS
        } else {
            // Probe as the directory grows, to find a quota while there is space for a reserve.
            let step_bytes = (used_bytes.min(PROBE_BYTES_MAX) / 2).max(PROBE_STEP_BYTES_MIN);
            is_full || used_bytes > last.used_bytes + step_bytes
        };
        if self.is_in_memory || !is_due {
            return;
        }
        // A disk that fails all allocations for a moment looks like a quota, so a quota that is
        // first found on a full disk is measured once more.
        self.should_probe_again
            .store(is_full && !was_known, Ordering::Relaxed);
        let dir = self.dir.path();
        let bytes = probe_bytes(dir, used_bytes);
        let file = open_for_probe(self.dir.fs(), dir);
        last.at_ms = at_ms;
        // Only a probe that could not start is repeated at once. Any other may have left its
        // space allocated.
        if file.is_ok() {
            last.used_bytes = used_bytes;
        }
        let probed = file.and_then(|file| self.quota.probe(dir, &*file, bytes));
        self.should_probe_again
            .fetch_or(probed.is_err(), Ordering::Relaxed);
        if self.quota.is_known() && !was_known {
            self.resize_file(RESERVE_FILE_BASE_BYTES); // it was sized for the whole disk
        }
    }

    /// Updates the budget. Returns true if the reserve file may have to be released or grown.
    pub fn measure(&self, unflushed_bytes: u64) -> bool {
        let space = self.space();
        let reserve_file_bytes = self.reserve_file_bytes.load(Ordering::Relaxed);
        let free_bytes = space.free_bytes.min(Space::UNLIMITED.free_bytes);
        let reserve_bytes =
            reserve_for(space.total_bytes, self.store_bytes.load(Ordering::Relaxed));
        // More than the reserve is kept if the next compaction would not leave a third of it. The
        // output of a running compaction counts against the kept space, not against the room.
        let compaction = *self.compaction_space.lock();
        let kept_bytes = reserve_bytes.max(compaction.needed_bytes + reserve_bytes / 3);
        let usable_bytes =
            (free_bytes + reserve_file_bytes + compaction.used_bytes.min(kept_bytes))
                .saturating_sub(unflushed_bytes);
        let room_bytes = usable_bytes.saturating_sub(kept_bytes);
        let has_room = self.has_room() || room_bytes > reserve_bytes / RESUME_MARGIN_DIVISOR;
        *self.budget.lock() = Budget {
            reserve_bytes,
            room_bytes: if has_room { room_bytes } else { 0 },
            reserve_left_bytes: usable_bytes.min(reserve_bytes),
            is_reserve_low: usable_bytes < reserve_bytes / 2,
            file_bytes_max: space.file_bytes_max(),
            free_bytes,
            unflushed_bytes,
        };
        self.should_probe_again
            .fetch_or(!self.has_room(), Ordering::Relaxed);
        self.wal.limit_segments(segment_limit(space));
        !self.has_room() || reserve_file_bytes < self.file_target_bytes()
    }

    /// Checks the space for a snapshot. It occupies `temporary_bytes` at its peak, which must leave
    /// a quarter of the reserve free, and `lasting_bytes` in the end, which must fit into the room.
    /// A snapshot may use the reserve temporarily, because it can move a shard off a full disk.
    pub fn check_snapshot(
        &self,
        temporary_bytes: u64,
        lasting_bytes: u64,
    ) -> Result<(), EngineError> {
        let budget = self.budget();
        let free_bytes = self.space().free_bytes;
        let kept_bytes = budget.unflushed_bytes + budget.reserve_bytes / 4;
        let fits = temporary_bytes <= free_bytes.saturating_sub(kept_bytes)
            && lasting_bytes <= budget.room_bytes;
        if fits || temporary_bytes < SMALL_SNAPSHOT_BYTES {
            return Ok(());
        }
        self.should_probe_again.store(true, Ordering::Relaxed);
        let [needed, free, reserve] =
            [temporary_bytes, free_bytes, budget.reserve_bytes].map(|bytes| bytes.div_ceil(MIB));
        let message = format!(
            "the snapshot needs {needed} MiB more, but the disk has {free} MiB free and a reserve of {reserve} MiB. Delete keys, or enlarge the disk"
        );
        Err(EngineError::new(ErrorCode::DiskFull, message))
    }

    /// Shrinks the reserve file if its space is needed. Returns true if it did, in which case the
    /// store must be flushed now. `has_garbage` says that a compaction could free deleted rows.
    pub fn release_file_if_needed(&self, has_garbage: bool) -> bool {
        let is_needed = self.budget().is_reserve_low || has_garbage;
        let can_shrink = self.reserve_file_bytes.load(Ordering::Relaxed) > RESERVE_FILE_BASE_BYTES;
        let should_release = is_needed && can_shrink && !self.has_room();
        if should_release {
            self.resize_file(RESERVE_FILE_BASE_BYTES); // the next start needs this much
        }
        should_release
    }

    /// Grows the reserve file to its target size, if the disk has room.
    pub fn refill_file(&self, unflushed_bytes: u64) {
        let was_full = self.is_full();
        let should_grow = self.measure(unflushed_bytes) && self.has_room();
        let is_short = should_grow && !self.resize_file(self.file_target_bytes());
        self.is_allocation_failing
            .store(is_short, Ordering::Relaxed);
        if was_full != self.is_full() {
            self.subscribers.wake_all();
        }
    }

    /// Recreates the reserve file. Returns false if `target` bytes did not fit.
    fn resize_file(&self, target: u64) -> bool {
        let bytes = recreate_reserve_file(self.dir.fs(), self.dir.path(), target);
        self.reserve_file_bytes.store(bytes, Ordering::Relaxed);
        bytes == target
    }

    /// The reserve file holds the space for a flush or for compacting an eighth of the store,
    /// whichever is more, but at most a quarter of the reserve.
    fn file_target_bytes(&self) -> u64 {
        let budget = self.budget();
        let compaction_bytes =
            (self.store_bytes.load(Ordering::Relaxed) / 8).min(SMALL_COMPACTION_BYTES_MAX);
        let bytes = budget.unflushed_bytes.max(compaction_bytes);
        if bytes < RESERVE_FILE_BASE_BYTES || self.is_in_memory {
            return RESERVE_FILE_BASE_BYTES;
        }
        let bytes_max = (budget.reserve_bytes / 4).next_multiple_of(MIB);
        (bytes.next_multiple_of(GROWTH_STEP_BYTES) + GROWTH_STEP_BYTES).min(bytes_max)
    }
}

/// The reserve is a quarter of a small disk, and 2 GiB plus 1% of a large one. No compaction writes
/// more than the whole store, so a small store needs less. ts/backup/target/directory-target.ts
/// must leave more than this free.
fn reserve_for(disk_bytes: u64, store_bytes: u64) -> u64 {
    (disk_bytes / 4)
        .min(2048 * MIB + disk_bytes / 100)
        .min(256 * MIB + store_bytes)
}

/// The WAL preallocates its segments, which must not take much of a small or nearly full disk. The
/// WAL rounds this size limit up to a power of two.
fn segment_limit(space: Space) -> u64 {
    (4 * space.file_bytes_max()).min(space.free_bytes / 8)
}

/// Returns the `segment_limit` for a WAL that is about to start. Its first segment and its spare
/// would otherwise each be as large as the recovered log, and could take the whole reserve. That is
/// a deadlock: the segment is freed only once writes have filled it, and writes are refused until
/// RocksDB has compacted the deleted rows, for which no space is left.
///
/// Call it before the store is opened. A probe briefly takes all that a quota allows, which would
/// make RocksDB's writes fail.
pub(super) fn initial_segment_limit(fs: &dyn FileSystem, dir: &Path, quota: &Quota) -> u64 {
    let log_bytes = sys::used_bytes(&dir.join(LOG_DIR));
    if log_bytes > UNPROBED_LOG_BYTES_MAX
        && let Ok(file) = open_for_probe(fs, dir)
    {
        // If this fails, `DiskSpace::probe_quota` finds the quota later.
        let _ = quota.probe(dir, &*file, probe_bytes(dir, log_bytes));
    }
    segment_limit(quota.space_of(dir))
}

fn open_for_probe(fs: &dyn FileSystem, dir: &Path) -> io::Result<Arc<dyn File>> {
    let open = |mode| fs.open(&dir.join(RESERVE_FILE), mode);
    open(OpenMode::Write).or_else(|_| open(OpenMode::Create))
}

/// Returns how much a probe tries to allocate. A quarter of the free space cannot fill the disk, so
/// only a quota makes the probe fail.
fn probe_bytes(dir: &Path, used_bytes: u64) -> u64 {
    used_bytes
        .clamp(PROBE_BYTES_MIN, PROBE_BYTES_MAX)
        .min(Space::of(dir).free_bytes / 4)
}

/// Deletes the reserve file to free its space.
pub(super) fn release(fs: &dyn FileSystem, dir: &Path) {
    // Ignore errors: either the file does not exist, or `Engine::open` will report the underlying
    // problem.
    let _ = fs.remove(&dir.join(RESERVE_FILE));
}

/// Creates the reserve file with `target` bytes, halving the size until it fits. Returns the bytes
/// reserved, which may be 0. Never fails, because the reserve is best effort.
pub(super) fn recreate_reserve_file(fs: &dyn FileSystem, dir: &Path, target: u64) -> u64 {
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
        let zeros = vec![0; RESERVE_FILE_BASE_BYTES as usize];
        while offset < bytes {
            let length = RESERVE_FILE_BASE_BYTES.min(bytes - offset);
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
    use super::*;
    use crate::sys::{MemoryFileSystem, RealFileSystem};
    use crate::wal::WalOptions;

    const MORE_THAN_ANY_DISK_BYTES: u64 = 1 << 62;

    /// Uses the real file system, because `measure` asks the operating system.
    fn disk_space_with_base_reserve(path: &Path) -> DiskSpace {
        let fs: Arc<dyn FileSystem> = Arc::new(RealFileSystem);
        let options = WalOptions::stepped(64 * 1024);
        let (wal, _) = Wal::open(fs.clone(), &path.join("log"), options, Arc::new(|| ())).unwrap();
        DiskSpace::new(
            DataDir::new(fs, path.to_path_buf()),
            Arc::new(wal),
            Arc::default(),
            /* is_in_memory */ false,
            Quota::default(),
            RESERVE_FILE_BASE_BYTES,
            /* store_bytes */ 0,
        )
    }

    #[test]
    fn a_snapshot_may_use_a_part_of_the_reserve_but_not_keep_it() {
        let dir = tempfile::tempdir().unwrap();
        let disk_space = disk_space_with_base_reserve(dir.path());
        disk_space.budget.lock().room_bytes = 0;
        let check = |temporary_bytes, lasting_bytes| {
            let checked = disk_space.check_snapshot(temporary_bytes, lasting_bytes);
            checked.map_err(|error| error.code)
        };
        assert_eq!(check(MIB, 0), Ok(()));
        assert_eq!(check(MIB, MIB), Err(ErrorCode::DiskFull));
        assert_eq!(check(MORE_THAN_ANY_DISK_BYTES, 0), Err(ErrorCode::DiskFull));
    }

    #[test]
    fn a_quota_is_measured_again_once_after_a_lack_of_room_even_if_room_has_returned() {
        let dir = tempfile::tempdir().unwrap();
        let disk_space = disk_space_with_base_reserve(dir.path());
        // A file on a small disk in memory makes the probe find a quota, which `dir` does not have.
        let small_disk = MemoryFileSystem::new();
        small_disk.set_capacity(Some(8 * MIB));
        small_disk.create_dir(Path::new("/")).unwrap();
        let file = small_disk
            .open(Path::new("/probe"), OpenMode::Create)
            .unwrap();
        let record_quota = || {
            disk_space
                .quota
                .probe(dir.path(), &*file, 16 * MIB)
                .unwrap()
        };
        let mut last_probe = LastProbe::default();

        record_quota();
        disk_space.measure(/* unflushed_bytes */ 8 * MIB);
        assert!(!disk_space.has_room());
        disk_space.measure(/* unflushed_bytes */ 0);
        assert!(disk_space.has_room());
        disk_space.probe_quota(&mut last_probe, PROBE_INTERVAL_MS);
        assert!(!disk_space.quota.is_known());

        record_quota();
        disk_space.measure(/* unflushed_bytes */ 0);
        disk_space.probe_quota(&mut last_probe, 2 * PROBE_INTERVAL_MS);
        assert!(disk_space.quota.is_known());
    }

    #[test]
    fn a_quota_found_on_a_full_disk_is_measured_again_until_a_probe_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let mut disk_space = disk_space_with_base_reserve(dir.path());
        let small_disk = Arc::new(MemoryFileSystem::new());
        small_disk.set_capacity(Some(8 * MIB));
        small_disk.create_dir(dir.path()).unwrap();
        let real_dir = disk_space.dir.clone();
        let mut last_probe = LastProbe::default();

        disk_space.dir = DataDir::new(small_disk, dir.path().to_path_buf());
        disk_space.set_store_full(true);
        disk_space.probe_quota(&mut last_probe, /* at_ms */ 0);
        disk_space.set_store_full(false);

        // This probe cannot open the reserve file, because the directory is missing.
        disk_space.dir = DataDir::new(Arc::new(RealFileSystem), dir.path().join("missing"));
        disk_space.probe_quota(&mut last_probe, PROBE_INTERVAL_MS);
        assert!(disk_space.quota.is_known());

        disk_space.dir = real_dir;
        disk_space.probe_quota(&mut last_probe, 2 * PROBE_INTERVAL_MS);
        assert!(!disk_space.quota.is_known());
    }

    #[test]
    fn a_probe_that_cannot_open_its_file_is_repeated_without_further_growth() {
        let dir = tempfile::tempdir().unwrap();
        let mut disk_space = disk_space_with_base_reserve(dir.path());
        let small_disk = Arc::new(MemoryFileSystem::new());
        small_disk.set_capacity(Some(8 * MIB));
        disk_space.dir = DataDir::new(small_disk.clone(), dir.path().to_path_buf());
        (disk_space.store_bytes).store(2 * PROBE_STEP_BYTES_MIN, Ordering::Relaxed);
        let mut last_probe = LastProbe::default();

        // This probe cannot open the reserve file, because the directory is missing.
        disk_space.probe_quota(&mut last_probe, /* at_ms */ 0);
        assert!(!disk_space.quota.is_known());

        small_disk.create_dir(dir.path()).unwrap();
        disk_space.probe_quota(&mut last_probe, PROBE_INTERVAL_MS);
        assert!(disk_space.quota.is_known());
    }

    #[test]
    fn the_disk_is_no_longer_full_if_space_returns_before_the_reserve_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let disk_space = disk_space_with_base_reserve(dir.path());
        assert!(disk_space.measure(MORE_THAN_ANY_DISK_BYTES));
        assert!(disk_space.is_full());

        disk_space.refill_file(0);
        assert!(!disk_space.is_full());
    }
}
