//! The WAL as it runs in production: with background threads, and in some tests on the real file
//! system. Submitting a batch returns a sequence number, by which the WAL reports durability.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use eraft_core::sys::*;
use eraft_core::wal::*;

use crate::support::waiting::wait_until;
use crate::support::wals::*;

const THREADED_TAIL_BYTES: usize = 16 * 1024;

fn threaded_wal_options() -> WalOptions {
    let started = Instant::now();
    WalOptions {
        segment_bytes: 64 * 1024,
        tail_bytes: THREADED_TAIL_BYTES,
        // The size limit of one write.
        frame_bytes_max: 16 * 1024,
        // A real clock, so that the WAL can measure how long a sync has been running.
        clock_micros: Arc::new(move || started.elapsed().as_micros() as u64),
        ..options_with_threads()
    }
}

struct ThreadedWal {
    wal: Wal,
    recovered_groups: Vec<GroupState>,
    /// Receives a message whenever the WAL reports progress or a failure.
    notifications: Receiver<()>,
}

impl ThreadedWal {
    fn open(fs: impl FileSystem + 'static, dir: &Path, options: WalOptions) -> Self {
        let (sender, notifications) = channel();
        let notify = Arc::new(move || _ = sender.send(()));
        let (wal, recovered_groups) = Wal::open(Arc::new(fs), dir, options, notify).unwrap();
        Self {
            wal,
            recovered_groups,
            notifications,
        }
    }

    fn in_memory(disk: impl FileSystem + 'static) -> Self {
        Self::open(disk, Path::new(WAL_DIR), threaded_wal_options())
    }

    fn submit(&self, entries: Entries) -> Result<u64, WalError> {
        self.wal.submit(entries.into())
    }

    fn wait_until_durable(&self, seq: u64) {
        while self.wal.durable_seq() < seq {
            assert_eq!(self.wal.failure(), None);
            self.notifications.recv().unwrap();
        }
    }

    fn sync_count(&self) -> u64 {
        self.wal.status().sync_count
    }

    fn is_syncing(&self) -> bool {
        let age_of_running_sync = self.wal.progress().sync_pending_micros;
        age_of_running_sync > 0
    }
}

/// Appends 1,600 entries to Raft group 1 and 400 to group 2, reads some of them back, and then
/// compacts most of both logs.
///
/// `expected` is an in-memory model of the WAL's contents, and gets the same entries.
fn append_read_and_compact(threaded: &ThreadedWal, expected: &mut WalModel, term: u64) {
    let mut last_seq = 0;
    for _ in 0..400 {
        for (group, count) in [(GROUP_1, 4), (GROUP_2, 1)] {
            let last = expected.last_index(group);
            let new_entries = entries(group, last + 1..=last + count).term(term);
            expected.apply(new_entries);
            last_seq = threaded.submit(new_entries).unwrap();
        }
    }
    threaded.wait_until_durable(last_seq);

    // Recent entries are readable, and the tail stays within its limit.
    let last = expected.last_index(GROUP_1);
    let last_100 = threaded
        .wal
        .read(GROUP_1, last - 99, last, NO_BYTE_LIMIT)
        .unwrap();
    assert_eq!(
        last_100,
        entries(GROUP_1, last - 99..=last).term(term).encode()
    );
    assert!(threaded.wal.status().tail_bytes <= THREADED_TAIL_BYTES);

    for (group, entries_kept) in [(GROUP_1, 200), (GROUP_2, 50)] {
        let through_index = expected.last_index(group) - entries_kept;
        threaded.wal.compact(group, through_index);
    }
}

#[test]
fn a_wal_on_real_files_survives_several_restarts() {
    enum Shutdown {
        Close,
        Kill,
    }
    use Shutdown::{Close, Kill};
    for direct_io in [false, true] {
        let temp_dir = tempfile::tempdir().unwrap();
        let open_and_compare = |expected: &WalModel| {
            let options = WalOptions {
                direct_io,
                ..threaded_wal_options()
            };
            let threaded = ThreadedWal::open(RealFileSystem, &temp_dir.path().join("log"), options);
            expected
                .compare_logs(&threaded.wal, &threaded.recovered_groups)
                .unwrap();
            threaded
        };

        let mut expected = WalModel::default();
        for (term, shutdown) in (1..).zip([Close, Kill, Close, Close]) {
            let threaded = open_and_compare(&expected);
            append_read_and_compact(&threaded, &mut expected, term);
            match shutdown {
                Close => threaded.wal.close().unwrap(),
                Kill => drop(threaded), // Stops the threads without a clean shutdown.
            }
        }

        let threaded = open_and_compare(&expected);
        // Without compaction, group 1 would have entries 1 to 6,400, and the WAL about 20 segments.
        // Only about half must be gone, because segments are deleted whole and in the background.
        assert!(threaded.wal.group(GROUP_1).unwrap().first_index > 3001);
        assert!(
            threaded.wal.status().segments < 12,
            "{:?}",
            threaded.wal.status()
        );
    }
}

/// When the WAL becomes idle, it writes and syncs a mark that says that all earlier data was
/// synced. Without the mark, recovery would take a corrupted last entry for a torn write.
#[test]
fn corruption_of_the_last_entry_is_detected_once_the_wal_was_idle() {
    let disk = MemoryFileSystem::new();
    let threaded = ThreadedWal::in_memory(disk.clone());
    let syncs_before = threaded.sync_count();
    threaded.wait_until_durable(threaded.submit(entry(GROUP_1, 1)).unwrap());
    // One sync for the entry, and one for the mark.
    wait_until(|| threaded.sync_count() >= syncs_before + 2);
    drop(threaded); // Unlike `close`, this writes no mark of its own.

    let segment = newest_segment(&disk);
    let entry_offset = segment.offset_of(&entry(GROUP_1, 1).encode());
    disk.overwrite_at(&segment.path, entry_offset, b"garbage!");

    // A `TestWal` is a WAL without threads, which recovery does not need.
    let outcome = TestWal::open(&disk, default_options());
    assert!(matches!(outcome, Err(WalError::Corrupted { .. })));
}

#[test]
fn submissions_during_a_sync_share_the_next_sync() {
    let disk = GatedSyncDisk::default();
    let threaded = ThreadedWal::in_memory(disk.clone());
    let syncs_before = threaded.sync_count();
    let syncs_blocked = disk.gate.lock(); // Every file sync waits until this guard is dropped.
    let mut last_seq = threaded.submit(entry(GROUP_1, 1)).unwrap();
    wait_until(|| threaded.is_syncing());

    for index in 2..=60 {
        last_seq = threaded.submit(entry(GROUP_1, index)).unwrap();
    }
    assert_eq!(threaded.wal.durable_seq(), 0);
    drop(syncs_blocked);
    threaded.wait_until_durable(last_seq);

    // One sync for the first entry, one for all the others, and possibly one for the mark that the
    // WAL writes when it becomes idle.
    assert!(
        threaded.sync_count() - syncs_before <= 3,
        "{:?}",
        threaded.wal.status()
    );
    threaded.wal.close().unwrap();
}

#[test]
fn a_failure_in_a_background_thread_is_reported_to_all_callers() {
    let disk = MemoryFileSystem::new();
    let threaded = ThreadedWal::in_memory(disk.clone());
    // Fails many file system calls in a row. A single fault might hit the thread that preallocates
    // segments, and miss the writer thread.
    for n in 1..200 {
        disk.fail_nth_next_operation(n, Fault::Error);
    }

    // The preallocating thread may already have failed, in which case the WAL rejects this entry.
    let _may_fail = threaded.submit(entry(GROUP_1, 1));
    while threaded.wal.failure().is_none() {
        threaded.notifications.recv().unwrap();
    }

    let failure = threaded.wal.failure().unwrap();
    assert!(matches!(failure, WalError::Io { .. }));
    assert_eq!(threaded.submit(entry(GROUP_1, 2)), Err(failure.clone()));
    assert_eq!(threaded.wal.close(), Err(failure));
    assert_eq!(threaded.wal.durable_seq(), 0);
}

/// `submit` is `enqueue` followed by `wake_writer`. Without the wakeup, the writer thread still
/// finds the entry, because it sleeps only for a limited time.
#[test]
fn enqueued_entries_are_written_with_or_without_a_wakeup() {
    let temp_dir = tempfile::tempdir().unwrap();
    let threaded = ThreadedWal::open(
        RealFileSystem,
        &temp_dir.path().join("log"),
        threaded_wal_options(),
    );
    let enqueue = |index| threaded.wal.enqueue(entry(GROUP_1, index).into()).unwrap();

    for index in 1..=5 {
        threaded.wait_until_durable(enqueue(index));
    }

    let seq = enqueue(6);
    threaded.wal.wake_writer();
    threaded.wait_until_durable(seq);
    threaded.wal.close().unwrap();
}

/// An in-memory disk whose syncs block while `gate` is locked.
#[derive(Clone, Default)]
struct GatedSyncDisk {
    disk: MemoryFileSystem,
    gate: Arc<parking_lot::Mutex<()>>,
}

struct GatedSyncFile {
    file: Arc<dyn File>,
    gate: Arc<parking_lot::Mutex<()>>,
}

impl FileSystem for GatedSyncDisk {
    fn create_dir(&self, path: &Path) -> std::io::Result<()> {
        self.disk.create_dir(path)
    }
    fn list(&self, dir: &Path) -> std::io::Result<Vec<String>> {
        self.disk.list(dir)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> std::io::Result<Arc<dyn File>> {
        Ok(Arc::new(GatedSyncFile {
            file: self.disk.open(path, mode)?,
            gate: self.gate.clone(),
        }))
    }
    fn rename(&self, from: &Path, to: &Path) -> std::io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> std::io::Result<()> {
        self.disk.remove(path)
    }
    fn id(&self, path: &Path) -> std::io::Result<(u64, u64)> {
        self.disk.id(path)
    }
    fn sync_dir(&self, dir: &Path) -> std::io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn lock(&self, path: &Path, holder_name: &str) -> std::io::Result<Box<dyn Lock>> {
        self.disk.lock(path, holder_name)
    }
}

impl File for GatedSyncFile {
    fn len(&self) -> std::io::Result<u64> {
        self.file.len()
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.file.read_at(offset, buffer)
    }
    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> std::io::Result<usize> {
        self.file.write_at(offset, slices)
    }
    fn set_len(&self, bytes: u64) -> std::io::Result<()> {
        self.file.set_len(bytes)
    }
    fn allocate(&self, bytes: u64) -> std::io::Result<()> {
        self.file.allocate(bytes)
    }
    fn sync(&self) -> std::io::Result<()> {
        let _gate = self.gate.lock();
        self.file.sync()
    }
}
