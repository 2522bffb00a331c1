//! The WAL's public types: options, batches, recovered state and status.

use std::num::NonZeroU64;
use std::ops::{Deref, Range};
use std::sync::Arc;
use std::time::Duration;

use super::WalError;

/// The size of a segment is a multiple of this page size.
pub(super) const PAGE_BYTES: usize = 4096;

/// The WAL's configuration. Invalid values are rejected, not adjusted.
#[derive(Clone)]
pub struct WalOptions {
    /// The maximum size of a segment file: a multiple of 4096, at most 1 GiB. A record may fill at
    /// most half a segment; 21 MiB segments can hold any valid record. The value may change between
    /// restarts.
    pub segment_bytes: u64,
    /// If set, the first segment has this size, and each new segment is about as large as all
    /// existing ones together, up to `segment_bytes`. A small WAL then uses little disk space. A
    /// segment is made larger if a record requires it.
    pub segment_bytes_first: Option<u64>,
    /// Limits the size of each new segment until the first call of `Wal::limit_segments`, which
    /// comes too late for the files that a start allocates. Ignored without `segment_bytes_first`.
    pub initial_segment_limit: Option<u64>,
    /// Segments keep the size `segment_bytes_first` until the WAL exceeds this size, so that a
    /// small WAL opens quickly. Only the bytes above it count toward the size of a new segment.
    /// Ignored without `segment_bytes_first`.
    pub growth_threshold_bytes: u64,
    /// Size of the tail, which serves replication and apply. Records that are not durable yet are
    /// kept even above this limit.
    pub tail_bytes: usize,
    /// Records after a frame's first are added only while its body stays within this size. This
    /// bounds the time that a vote waits for the write in progress.
    pub frame_bytes_max: usize,
    /// If true, background threads write frames and prepare segments. If false, the caller must
    /// call `Wal::step`.
    pub threads: bool,
    /// Bypasses the page cache if the file system supports it. Saves 20 to 40 µs on a single small
    /// write.
    pub direct_io: bool,
    /// How long the writer thread busy-polls for work before it sleeps. It polls only while its
    /// waits for work are usually shorter than this.
    pub busy_poll: Duration,
    /// A random value that must differ for each `open`. Frames carry it, so stale bytes in a reused
    /// segment file are never taken for valid frames.
    pub salt: u64,
    /// If set, a corrupted WAL opens with the frames before the corruption (`salvage.rs`). Pass the
    /// groups that are known to exist on this node. They are reported as damaged, and so is every
    /// group that is found in the WAL. If unset, a corrupted or salvaged WAL fails to open.
    pub salvage_groups: Option<Vec<u32>>,
    /// A monotonic clock in microseconds. Used only for fsync statistics.
    pub clock_micros: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl WalOptions {
    #[cfg(test)]
    pub(crate) fn stepped(segment_bytes: u64) -> WalOptions {
        WalOptions {
            segment_bytes,
            segment_bytes_first: None,
            initial_segment_limit: None,
            growth_threshold_bytes: 0,
            tail_bytes: 4096,
            frame_bytes_max: 4096,
            threads: false,
            direct_io: false,
            busy_poll: Duration::ZERO,
            salt: 1,
            salvage_groups: None,
            clock_micros: Arc::new(|| 0),
        }
    }

    pub(super) fn validate(&self) -> Result<(), WalError> {
        let reason = if !self.segment_bytes.is_multiple_of(PAGE_BYTES as u64) {
            "segment_bytes must be a multiple of 4096"
        } else if self.segment_bytes < PAGE_BYTES as u64 || self.segment_bytes > 1 << 30 {
            "segment_bytes must be between 4096 and 1 GiB"
        } else if self
            .segment_bytes_first
            .is_some_and(|first| first == 0 || !first.is_multiple_of(PAGE_BYTES as u64))
        {
            "segment_bytes_first must be a positive multiple of 4096"
        } else if self.frame_bytes_max == 0 {
            "frame_bytes_max must not be 0"
        } else {
            return Ok(());
        };
        Err(WalError::InvalidOptions { reason })
    }
}

/// The id of the replica that has received this replica's vote in a term, if any has.
pub type Vote = Option<NonZeroU64>;

/// Raft's persistent state for one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    pub vote: Vote,
    pub commit: u64,
}

/// One submission to the WAL. Any field may be empty.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// (group, hard state). The term and vote are written in the next frame, ahead of queued
    /// records. The commit index is written in submission order.
    pub hard_states: Vec<(u32, HardState)>,
    /// (group, entry index, encoded `ConfState`). Only the latest configuration of each group is
    /// kept.
    pub confs: Vec<(u32, u64, Vec<u8>)>,
    /// Concatenated records with valid checksums. Each group's records must have consecutive
    /// indexes. If the first index already exists in the log, that entry and all later ones are
    /// replaced.
    pub records: Vec<u8>,
}

/// The entry after which a group's log starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Base {
    pub index: u64,
    pub term: u64,
    /// The entry's log time.
    pub time: u64,
    /// The first revision that the next entry may use.
    pub next_revision: u64,
}

/// The recovered state of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    pub group: u32,
    pub hard_state: HardState,
    /// Index of the last compacted entry. The index and term are zero if the log was never
    /// compacted.
    pub compacted_index: u64,
    pub compacted_term: u64,
    pub last_index: u64,
    /// (first index, term) of each run of retained entries with the same term.
    pub term_runs: Vec<(u64, u64)>,
    /// The size of each retained record, from `compacted_index + 1` to `last_index`.
    pub sizes: Vec<u32>,
    /// Log time of the last record. Zero if the group never had a record.
    pub last_time: u64,
    /// The first revision that the next record may use. Zero if the group never had a record.
    pub next_revision: u64,
    /// The log index and the encoding of the last saved `ConfState`.
    pub conf: Option<(u64, Vec<u8>)>,
    /// (index, `ConfState`) of the configuration entries after `conf`, in ascending order.
    pub conf_records: Vec<(u64, Vec<u8>)>,
    /// The reason why the log may lack entries that the replica has acknowledged.
    pub damage: Option<String>,
}

/// The state of a group as of the last completed fsync. Recovery after a crash finds this state or
/// a later one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurableGroup {
    pub hard_state: HardState,
    /// The first retained entry, or `last_index + 1` if there is none.
    pub first_index: u64,
    pub last_index: u64,
    pub last_term: u64,
}

/// Consecutive whole records of one group, in a buffer shared with the WAL. Their checksums are
/// already verified, so readers may skip that check (`record::records_without_checksum_check`).
#[derive(Clone)]
pub struct Chunk {
    pub(super) bytes: Arc<Vec<u8>>,
    pub(super) range: Range<usize>,
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.range.clone()]
    }
}

impl From<Vec<u8>> for Chunk {
    fn from(records: Vec<u8>) -> Chunk {
        let (range, bytes) = (0..records.len(), Arc::new(records));
        Chunk { bytes, range }
    }
}

/// The retry interval while the disk is full.
pub const DISK_FULL_RETRY: Duration = Duration::from_millis(250);

/// Upper bounds of the buckets of `WalStatus::sync_buckets`, in microseconds. One more bucket
/// counts all slower syncs.
pub const SYNC_BUCKET_MICROS: [u64; 16] = [
    64, 128, 256, 512, 1024, 2048, 4096, 8192, 16_384, 32_768, 65_536, 131_072, 262_144, 524_288,
    1_048_576, 2_097_152,
];

/// The durable sequence numbers, and the other values that are polled frequently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalProgress {
    /// All submissions up to this WAL sequence number are durable. `Wal::submit` assigns the
    /// numbers.
    pub durable_seq: u64,
    /// Like `durable_seq`, for terms and votes only. It can be higher, because terms and votes are
    /// written ahead of queued records.
    pub durable_votes_seq: u64,
    /// Total size on disk, including preallocated files.
    pub bytes: u64,
    /// Record bytes that are submitted but not yet durable.
    pub queued_bytes: usize,
    /// How long the sync in progress has been running. Zero if there is none.
    pub sync_pending_micros: u64,
    /// True if the WAL cannot prepare a segment or write a frame, usually because the disk is full.
    /// The caller should reject new writes while it is set.
    pub disk_full: bool,
}

/// Sizes and statistics of the WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalStatus {
    /// Total size on disk, including preallocated files.
    pub bytes: u64,
    pub segments: usize,
    /// The memory of the tail, including queued records and bookkeeping.
    pub tail_bytes: usize,
    /// Total time that the writer thread has spent busy-polling.
    pub polled_micros: u64,
    pub sync_count: u64,
    /// Total duration of all syncs.
    pub sync_micros: u64,
    /// Bucket `i` counts the syncs that took at most `SYNC_BUCKET_MICROS[i]` and are in no earlier
    /// bucket.
    pub sync_buckets: [u64; SYNC_BUCKET_MICROS.len() + 1],
}

/// The range of a group's readable entries, including those that are not durable yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The first readable entry, or `last_index + 1` if there is none.
    pub first_index: u64,
    pub last_index: u64,
}
