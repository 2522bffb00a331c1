//! `TestWal`, a small WAL on an in-memory disk. By default it has no threads: `submit` only queues
//! a batch, and the `run_until_...` methods write it. They call `Wal::step`, which does one unit of
//! work, such as writing one frame, and returns false if there is none.
//!
//! A *batch* here holds log entries, hard states and configurations of any Raft groups.
//!
//! Each frame carries the *salt*, a number that changes each time the WAL is opened, so that
//! recovery can recognize stale frames in a reused file.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{Deref, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use eraft_core::sys::{FileSystem, MemoryFileSystem};
use eraft_core::wal::layout::SEGMENT_HEADER_BYTES;
use eraft_core::wal::{Base, Batch, GroupState, Wal, WalError, WalOptions};

pub use super::disks::TestDisk;
pub use super::wal_batches::*;
pub use super::wal_model::*;

pub const WAL_DIR: &str = "/log";
pub const SEGMENT_BYTES: u64 = 8192;
pub const FRAME_BYTES_MAX: usize = 1024;
pub const TAIL_BYTES: usize = 2048;
pub const NO_BYTE_LIMIT: usize = usize::MAX;

pub fn default_options() -> WalOptions {
    WalOptions {
        segment_bytes: SEGMENT_BYTES,
        // All segments have the full size, instead of starting small and growing with the log.
        segment_bytes_first: None,
        initial_segment_limit: None,
        growth_threshold_bytes: 0, // Ignored, because segments do not grow.
        tail_bytes: TAIL_BYTES,
        frame_bytes_max: FRAME_BYTES_MAX,
        threads: false,
        direct_io: false,
        // How long the writer thread, if there is one, spins before it sleeps.
        busy_poll: Duration::from_micros(500),
        salt: new_salt(),
        // With `None`, a corrupted WAL fails to open instead of being truncated.
        salvage_groups: None,
        clock_micros: Arc::new(|| 0),
    }
}

pub fn options_with_segment_bytes(segment_bytes: u64) -> WalOptions {
    WalOptions {
        segment_bytes,
        ..default_options()
    }
}

pub fn options_with_threads() -> WalOptions {
    WalOptions {
        threads: true,
        ..default_options()
    }
}

/// Returns 1, 2, 3 and so on. Each thread counts separately, so parallel tests stay repeatable.
fn new_salt() -> u64 {
    thread_local!(static LAST_SALT: Cell<u64> = const { Cell::new(0) });
    LAST_SALT.set(LAST_SALT.get() + 1);
    LAST_SALT.get()
}

pub struct TestWal<Disk = MemoryFileSystem> {
    wal: Wal,
    pub disk: Disk,
    pub options: WalOptions,
    /// The state of each Raft group at the time when the WAL was opened.
    pub recovered_groups: Vec<GroupState>,
}

impl<Disk> Deref for TestWal<Disk> {
    type Target = Wal;

    fn deref(&self) -> &Wal {
        &self.wal
    }
}

impl TestWal {
    pub fn new() -> Self {
        Self::with_options(default_options())
    }

    pub fn with_options(options: WalOptions) -> Self {
        Self::open(&MemoryFileSystem::new(), options).unwrap()
    }

    /// Opens another WAL, on a copy of the disk as it would be if the power failed now.
    pub fn open_copy_after_power_loss(&self) -> Self {
        Self::open(&self.disk.after_power_loss(), self.options_with_new_salt()).unwrap()
    }
}

impl<Disk: FileSystem + Clone + 'static> TestWal<Disk> {
    pub fn open(disk: &Disk, options: WalOptions) -> Result<Self, WalError> {
        let on_write_progress = Arc::new(|| {});
        let (wal, recovered_groups) = Wal::open(
            Arc::new(disk.clone()),
            Path::new(WAL_DIR),
            options.clone(),
            on_write_progress,
        )?;
        Ok(Self {
            wal,
            disk: disk.clone(),
            options,
            recovered_groups,
        })
    }

    /// Drops the WAL without closing it, as if the process was killed, and returns its disk.
    pub fn kill_and_get_disk(self) -> Disk {
        self.disk
    }

    /// Reopens the WAL without closing it first. Queued batches are lost, but written ones are not.
    pub fn kill_and_reopen(self) -> Self {
        self.drop_and_reopen()
    }

    fn drop_and_reopen(self) -> Self {
        let options = self.options_with_new_salt();
        drop(self.wal);
        Self::open(&self.disk, options).unwrap()
    }

    pub fn close_and_reopen(self) -> Self {
        self.close().unwrap();
        self.drop_and_reopen()
    }

    fn options_with_new_salt(&self) -> WalOptions {
        WalOptions {
            salt: new_salt(),
            ..self.options.clone()
        }
    }

    /// Queues a batch, and returns its sequence number (`seq`), for `is_durable`.
    #[track_caller]
    pub fn submit(&self, batch: impl Into<Batch>) -> u64 {
        self.try_submit(batch).unwrap()
    }

    pub fn try_submit(&self, batch: impl Into<Batch>) -> Result<u64, WalError> {
        self.wal.submit(batch.into())
    }

    pub fn submit_and_run_until_idle(&self, batch: impl Into<Batch>) -> u64 {
        let seq = self.submit(batch);
        self.run_until_idle();
        seq
    }

    pub fn write_durably(&self, batch: impl Into<Batch>) {
        self.run_until_durable(self.submit(batch));
    }

    /// Makes the group's log start after `base`, the last entry that a snapshot covers. `conf` is
    /// the snapshot's Raft membership. Like `submit`, only queues the write and returns its `seq`.
    pub fn rebase(
        &self,
        group: u32,
        base: Base,
        conf: Option<&Configuration>,
    ) -> Result<u64, WalError> {
        let conf = conf.map(Configuration::index_and_bytes);
        self.wal.rebase(group, base, conf)
    }

    /// Allows the WAL to discard the entries up to `index`. It does so later, by whole segments.
    pub fn compact_through(&self, group: u32, index: u64) {
        self.wal.compact(group, index);
    }

    /// Does all the work that the free space allows: queued writes, rewrites, and preallocating and
    /// deleting segments.
    pub fn run_until_idle(&self) {
        while self.step() {}
    }

    /// Stops as soon as `seq` is durable. Other work may remain, such as preallocating the next
    /// segment.
    pub fn run_until_durable(&self, seq: u64) {
        while !self.is_durable(seq) {
            assert!(self.step(), "{seq} is stuck: {:?}", self.failure());
        }
    }

    #[track_caller]
    pub fn assert_idle(&self) {
        assert!(!self.step(), "the WAL had work to do");
    }

    /// Returns true if all batches up to `seq` are synced.
    pub fn is_durable(&self, seq: u64) -> bool {
        self.durable_seq() >= seq
    }

    /// Like `is_durable`, for only the term and vote, which the WAL writes ahead of queued entries.
    pub fn is_vote_durable(&self, seq: u64) -> bool {
        self.progress().durable_votes_seq >= seq
    }

    /// Returns the index range of each group. The tests use only small group ids.
    pub fn logs(&self) -> std::collections::BTreeMap<u32, eraft_core::wal::GroupStatus> {
        (0..1000)
            .filter_map(|id| Some((id, self.wal.group(id)?)))
            .collect()
    }

    pub fn has_write_waiting_for_space(&self) -> bool {
        let status = self.progress();
        status.disk_full && status.queued_bytes > 0
    }

    /// Returns the encoded entries, concatenated.
    pub fn read_entries(
        &self,
        group: u32,
        indexes: RangeInclusive<u64>,
    ) -> Result<Vec<u8>, WalError> {
        self.read(group, *indexes.start(), *indexes.end(), NO_BYTE_LIMIT)
    }

    #[track_caller]
    pub fn assert_contains(&self, expected: Entries) {
        let found = self
            .read_entries(expected.group, expected.indexes())
            .unwrap();
        assert!(found == expected.encode(), "the WAL has other entries");
    }

    #[track_caller]
    pub fn recovered(&self, group: u32) -> &GroupState {
        let found = self
            .recovered_groups
            .iter()
            .find(|state| state.group == group);
        found.expect("the group was recovered")
    }

    #[track_caller]
    pub fn assert_recovered_hard_state(&self, expected: GroupHardState) {
        assert_eq!(
            self.recovered(expected.group).hard_state,
            expected.hard_state
        );
    }

    /// `model` holds the logs and votes that the test expects. The error is the first difference.
    pub fn compare_recovered_state_with(&self, model: &WalModel) -> Result<(), String> {
        model.compare_logs(self, &self.recovered_groups)?;
        if !model.votes_match(&self.recovered_groups) {
            return Err(format!("wrong votes: {:?}", self.recovered_groups));
        }
        Ok(())
    }
}

/// Returns the contents of every file in the WAL's directory.
pub fn wal_files(disk: &MemoryFileSystem) -> BTreeMap<PathBuf, Vec<u8>> {
    let names = disk.list(Path::new(WAL_DIR)).unwrap();
    let paths = names.iter().map(|name| Path::new(WAL_DIR).join(name));
    paths
        .map(|path| (path.clone(), disk.read_file(path)))
        .collect()
}

pub fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

pub fn segment_path(number: u64) -> PathBuf {
    Path::new(WAL_DIR).join(format!("{number:016x}.log"))
}

pub struct Segment {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

/// Returns the segment files, oldest first.
pub fn segments(disk: &MemoryFileSystem) -> Vec<Segment> {
    let files = wal_files(disk).into_iter();
    let segments = files.filter(|(path, _)| has_extension(path, "log"));
    segments
        .map(|(path, bytes)| Segment { path, bytes })
        .collect()
}

pub fn newest_segment(disk: &MemoryFileSystem) -> Segment {
    segments(disk).pop().unwrap()
}

impl Segment {
    pub fn offset_of(&self, wanted: &[u8]) -> usize {
        let found = self
            .bytes
            .windows(wanted.len())
            .position(|window| window == wanted);
        found.expect("the segment contains the bytes")
    }
}

/// Changes the version in the newest segment's header, and keeps the header's checksum valid.
pub fn set_format_version(disk: &MemoryFileSystem, version: u32) {
    // The header starts with a checksum of its remaining bytes.
    const CHECKSUM_BYTES: usize = 4;
    const VERSION_FIELD: std::ops::Range<usize> = 8..12;
    let mut segment = newest_segment(disk);
    let header = &mut segment.bytes[..SEGMENT_HEADER_BYTES];
    header[VERSION_FIELD].copy_from_slice(&version.to_le_bytes());
    let checksum = crc32c::crc32c(&header[CHECKSUM_BYTES..]);
    header[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
    disk.overwrite_at(&segment.path, 0, header);
}
