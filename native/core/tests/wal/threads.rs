//! The WAL as it runs in production: with background threads, and on the real file system. Also
//! tests the `FileSystem` implementations beneath it.
//!
//! `entries(group, indexes, term)` builds a batch of encoded log entries, or *records*, of one Raft
//! group. Submitting it returns a sequence number, by which the WAL reports durability. A *frame*
//! is one checksummed write.

use std::fs;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use eraft_core::sys::{self, *};
use eraft_core::wal::*;

use crate::support::waiting::wait_until;
use crate::support::wals::*;

/// The size of the WAL's in-memory cache of recent records.
const TAIL_BYTES: usize = 1 << 14;

/// Opens a WAL with threads, and returns it with the recovered state of its groups. The channel
/// receives a message whenever the WAL reports progress or a failure. `salt` must differ for each
/// open, so that stale bytes in a reused segment file are not taken for new data.
fn start(
    fs: Arc<dyn FileSystem>,
    dir: &Path,
    salt: u64,
    direct_io: bool,
) -> (Wal, Vec<GroupState>, Receiver<()>) {
    let (sender, receiver) = channel();
    let started = Instant::now();
    let options = WalOptions {
        segment_bytes: 1 << 16,
        // All segments have the full size, instead of starting small and growing.
        segment_bytes_first: None,
        // Ignored, because segments do not grow.
        growth_threshold_bytes: 0,
        tail_bytes: TAIL_BYTES,
        frame_bytes_max: 1 << 14,
        threads: true,
        direct_io,
        // How long the writer thread spins before it sleeps.
        busy_poll: std::time::Duration::from_micros(500),
        salt,
        // No groups to repair, so a corrupted WAL fails to open.
        repair_groups: Vec::new(),
        clock_micros: Arc::new(move || started.elapsed().as_micros() as u64),
    };
    let notify = move || _ = sender.send(());
    let (wal, groups) = Wal::open(fs, dir, options, Arc::new(notify)).unwrap();
    (wal, groups, receiver)
}

/// Starts an empty WAL that writes through the page cache.
fn start_empty(fs: Arc<dyn FileSystem>, dir: &Path) -> (Wal, Receiver<()>) {
    let (salt, direct_io) = (1, false);
    let (wal, _groups, notified) = start(fs, dir, salt, direct_io);
    (wal, notified)
}

fn wait_until_durable(wal: &Wal, seq: u64, notified: &Receiver<()>) {
    while wal.durable_seq() < seq {
        assert_eq!(wal.failure(), None);
        notified.recv().unwrap();
    }
}

#[test]
fn a_wal_on_real_files_survives_several_restarts() {
    for direct_io in [false, true] {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("log");
        // What the WAL should contain. `last(group)` is the group's last log index.
        let mut model = Model::default();
        // `run` also serves as the salt and as the term of the entries.
        for run in 1..=4 {
            let (wal, groups, notified) = start(Arc::new(RealFileSystem), &dir, run, direct_io);
            // The recovered logs must equal the model.
            model.matches(&wal, &groups).unwrap();
            let mut seq = 0;
            for _ in 0..400 {
                let (next_1, next_2) = (model.last(1) + 1, model.last(2) + 1);
                for batch in [
                    entries(1, next_1..=next_1 + 3, run),
                    entries(2, next_2..=next_2, run),
                ] {
                    model.apply(&batch);
                    seq = wal.submit(batch).unwrap();
                }
            }
            wait_until_durable(&wal, seq, &notified);
            let last = model.last(1);
            // Reads group 1's last 100 entries, with no limit on their bytes.
            let read = wal.read(1, last - 99, last, usize::MAX).unwrap();
            assert_eq!(read, entries(1, last - 99..=last, run).records);
            assert!(wal.status().tail_bytes <= TAIL_BYTES);
            // Lets the WAL discard all but the last 200 entries of group 1, and 50 of group 2.
            wal.compact(1, last - 200);
            wal.compact(2, model.last(2) - 50);
            match run {
                // One run ends without a clean close.
                2 => drop(wal),
                _ => wal.close().unwrap(),
            }
        }
        let (wal, groups, _) = start(Arc::new(RealFileSystem), &dir, /* salt */ 9, direct_io);
        model.matches(&wal, &groups).unwrap();
        // Group 1 wrote 6,400 entries. Most must have been compacted, and their segments freed.
        assert!(groups[0].compacted_index > 3000);
        assert!(wal.status().segments < 12, "{:?}", wal.status());
    }
}

/// Group commit: many submissions need only a few syncs.
#[test]
fn submissions_during_a_sync_share_the_next_sync() {
    let fs = GatedSyncDisk::default();
    let (wal, notified) = start_empty(Arc::new(fs.clone()), Path::new(DIR));
    let before = wal.status().sync_count;
    // No sync can finish while the test holds this lock.
    let gate = fs.gate.lock();
    let mut seq = wal.submit(entries(1, 1..=1, 1)).unwrap();
    // `sync_pending_micros` is the age of the sync in progress, which the gate now blocks.
    wait_until(|| wal.status().sync_pending_micros > 0);
    for index in 2..=60 {
        seq = wal.submit(entries(1, index..=index, 1)).unwrap();
    }
    assert_eq!(
        wal.durable_seq(),
        0,
        "nothing is acknowledged while its sync runs"
    );
    drop(gate);
    wait_until_durable(&wal, seq, &notified);
    // One sync for the first submission, and one for all the others. The WAL may add a third when
    // it becomes idle (see the next test).
    assert!(wal.status().sync_count - before <= 3, "{:?}", wal.status());
    wal.close().unwrap();
}

/// A *sync mark* is an empty frame which shows that the previous frame was synced. Without it,
/// recovery would take a corrupted last frame for a write that a crash interrupted, and drop it.
#[test]
fn an_idle_wal_writes_a_sync_mark_after_the_last_frame() {
    let fs = MemoryFileSystem::new();
    let (wal, notified) = start_empty(Arc::new(fs.clone()), Path::new(DIR));
    let syncs = wal.status().sync_count;
    let seq = wal.submit(entries(1, 1..=1, 1)).unwrap();
    wait_until_durable(&wal, seq, &notified);
    // One sync for the entry, and one for the sync mark.
    wait_until(|| wal.status().sync_count >= syncs + 2);
    drop(wal);
    let path = Path::new(DIR).join("0000000000000001.log");
    let bytes = sys::read_file(&fs, &path).unwrap();
    // Overwrites the start of the submitted record with garbage.
    let (group, index, term, payload_bytes) = (1, 1, 1, 100);
    let record = entry(group, index, term, payload_bytes);
    let record_offset = bytes
        .windows(record.len())
        .position(|window| window == record)
        .unwrap();
    fs.open(&path, OpenMode::Write)
        .unwrap()
        .write_at(record_offset as u64, &[IoSlice::new(&[9; 8])])
        .unwrap();
    assert!(matches!(
        open(&fs, /* salt */ 2).map(|_| ()),
        Err(WalError::Corrupted { .. })
    ));
}

#[test]
fn a_failure_in_a_background_thread_is_reported_to_all_callers() {
    let fs = MemoryFileSystem::new();
    let (wal, notified) = start_empty(Arc::new(fs.clone()), Path::new(DIR));
    // Makes the next 199 file operations fail. Failing only one is not enough: it might belong to
    // the thread that preallocates segments, and not to the writer thread.
    (1..200).for_each(|next| fs.fail_at(fs.operation_count() + next, Fault::Error));
    let _ = wal.submit(entries(1, 1..=1, 1));
    while wal.failure().is_none() {
        notified.recv().unwrap();
    }
    assert!(matches!(wal.failure(), Some(WalError::Io { .. })));
    assert_eq!(
        wal.submit(entries(1, 2..=2, 1)),
        Err(wal.failure().unwrap())
    );
    assert_eq!(wal.close(), Err(wal.failure().unwrap()));
    assert_eq!(wal.durable_seq(), 0);
}

#[test]
fn the_real_and_in_memory_file_systems_satisfy_the_same_contract() {
    let temp_dir = tempfile::tempdir().unwrap();
    file_system_suite(&RealFileSystem, temp_dir.path());
    let memory = MemoryFileSystem::new();
    file_system_suite(&memory, Path::new("/somewhere"));
    // The real file system also creates owner-only files, and does not follow symlinks.
    use std::os::unix::fs::{PermissionsExt, symlink};
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    // `file_system_suite` has left this directory behind, with the file `moved`.
    let dir = temp_dir.path().join("a/b");
    assert_eq!((mode(&dir), mode(&dir.join("moved"))), (0o700, 0o600));
    symlink(dir.join("moved"), dir.join("link")).unwrap();
    assert!(
        RealFileSystem
            .open(&dir.join("link"), OpenMode::Read)
            .is_err()
    );
    assert!(
        !RealFileSystem
            .list(&dir)
            .unwrap()
            .contains(&"link".to_owned())
    );
}

/// Checks the behavior that every `FileSystem` must have.
fn file_system_suite(fs: &dyn FileSystem, root: &Path) {
    let dir = root.join("a/b");
    assert!(fs.list(&dir).is_err());
    fs.create_dir(&dir).unwrap();
    fs.create_dir(&dir).unwrap();
    assert!(fs.list(&dir).unwrap().is_empty());
    let path = dir.join("file");
    assert!(fs.open(&path, OpenMode::Write).is_err());
    let file = fs.open(&path, OpenMode::Create).unwrap();
    assert!(file.is_empty().unwrap());
    assert!(fs.open(&path, OpenMode::Create).is_err());
    let mut slices = [
        IoSlice::new(b""),
        IoSlice::new(b"hello "),
        IoSlice::new(b"world"),
    ];
    // Writes at offset 2, which leaves a gap of two zero bytes.
    write_all_at(&*file, 2, &mut slices).unwrap();
    file.sync().unwrap();
    assert_eq!(read_file(fs, &path).unwrap(), b"\0\0hello world");
    file.set_len(4).unwrap();
    assert_eq!(file.len().unwrap(), 4);
    file.allocate(6).unwrap(); // Extends the file like `fallocate`, or does nothing.
    assert!([4, 6].contains(&file.len().unwrap()));
    let mut buffer = [7; 3];
    assert_eq!(
        read_exact_at(&*file, 1 << 20, &mut buffer)
            .unwrap_err()
            .kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    read_exact_at(&*file, 1, &mut buffer).unwrap();
    assert_eq!(&buffer, b"\0he");
    fs.rename(&path, &dir.join("moved")).unwrap();
    fs.sync_dir(&dir).unwrap();
    assert_eq!(fs.list(&dir).unwrap(), ["moved"]);
    let reader = fs.open(&dir.join("moved"), OpenMode::Read).unwrap();
    assert!(write_all_at(&*reader, 0, &mut [IoSlice::new(b"x")]).is_err());
    // More slices than one vectored write accepts (1,024 on Linux).
    let many: Vec<Vec<u8>> = (0..3000u32).map(|i| i.to_le_bytes().to_vec()).collect();
    let mut slices: Vec<IoSlice<'_>> = many.iter().map(|bytes| IoSlice::new(bytes)).collect();
    write_all_at(&*file, 0, &mut slices).unwrap();
    assert_eq!(read_file(fs, &dir.join("moved")).unwrap(), many.concat());
    for text in [&b"first"[..], b"second, longer"] {
        // Creates the file the first time, and replaces it the second time.
        write_file_durably(fs, &dir.join("small"), text).unwrap();
        assert_eq!(read_file(fs, &dir.join("small")).unwrap(), text);
    }
    fs.remove(&dir.join("small")).unwrap();
    assert!(fs.remove(&dir.join("small")).is_err());
    // The text is stored in the lock file, to identify its holder.
    let lock = fs.lock(&dir.join("LOCK"), "pid 1").unwrap();
    assert_eq!(
        fs.lock(&dir.join("LOCK"), "pid 2").err().unwrap().kind(),
        std::io::ErrorKind::WouldBlock
    );
    assert_eq!(read_file(fs, &dir.join("LOCK")).unwrap(), b"pid 1");
    drop(lock);
    drop(fs.lock(&dir.join("LOCK"), "pid 3").unwrap());
    assert_eq!(read_file(fs, &dir.join("LOCK")).unwrap(), b"pid 3");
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
    fn lock(&self, path: &Path, text: &str) -> std::io::Result<Box<dyn Lock>> {
        self.disk.lock(path, text)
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

#[test]
fn queued_records_are_written_without_an_explicit_wakeup() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("log");
    let (wal, notified) = start_empty(Arc::new(RealFileSystem), &dir);
    // Unlike `submit`, `enqueue` does not wake the writer thread, which finds the batch after its
    // idle timeout.
    for index in 1..=5 {
        let seq = wal.enqueue(entries(1, index..=index, 1)).unwrap();
        wait_until_durable(&wal, seq, &notified);
    }
    let seq = wal.enqueue(entries(1, 6..=6, 1)).unwrap();
    // An explicit wakeup works too.
    wal.wake_writer();
    wait_until_durable(&wal, seq, &notified);
    wal.close().unwrap();
}
