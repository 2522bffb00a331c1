//! The mutable state that the WAL's threads share under one lock: Raft groups, the submission
//! queue, segments and errors. The *writer* thread writes the queued submissions, and the
//! *preallocator* thread prepares files for new segments.
//!
//! Once all entries of a segment are released (see `GroupLog::released_index`) and a checkpoint has
//! recorded that, the segment is *retired*: queued for recycling or deletion.
//!
//! The lock is held only for bookkeeping, never during a system call or while records are copied.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};

use super::WalError;
use super::batch_cache::{BatchCache, CachedBatch};
use super::group::GroupLog;
use super::items::{self, Item};
use super::layout::{FRAME_OVERHEAD_BYTES, SEGMENT_HEADER_BYTES};
use super::queue::SubmissionQueue;
use super::types::{
    GroupState, PAGE_BYTES, SYNC_BUCKET_MICROS, WalOptions, WalProgress, WalStatus,
};
use crate::debug_invariant;
use crate::sys::File;

/// A segment file that holds frames. Readers keep clones of the `Arc`; a file with readers is never
/// recycled.
pub struct Segment {
    pub number: u64,
    pub path: PathBuf,
    /// Used for reads. Also used for writes, unless the writer has its own handle for direct I/O.
    pub file: Arc<dyn File>,
    /// Length of the file.
    pub bytes: AtomicU64,
}

impl Segment {
    pub fn new(number: u64, path: PathBuf, file: &Arc<dyn File>, bytes: u64) -> Arc<Segment> {
        Arc::new(Segment {
            number,
            path,
            file: file.clone(),
            bytes: AtomicU64::new(bytes),
        })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// A segment with a summary of its records.
pub struct TrackedSegment {
    pub segment: Arc<Segment>,
    pub contents: SegmentContents,
}

impl TrackedSegment {
    pub fn new(segment: Arc<Segment>) -> Self {
        let contents = SegmentContents::default();
        Self { segment, contents }
    }
}

/// A summary of all records that were written to a segment, including those that a later append has
/// replaced in the Raft log. `bytes` is their total size.
#[derive(Default)]
pub struct SegmentContents {
    /// Highest index of each group.
    pub last_indexes: BTreeMap<u32, u64>,
    pub bytes: u64,
}

impl SegmentContents {
    pub fn add(&mut self, group: u32, index: u64, length: u32) {
        let last_index = self.last_indexes.entry(group).or_default();
        *last_index = (*last_index).max(index);
        self.bytes += u64::from(length);
    }
}

/// A preallocated file that can become a segment. It contains zeros, or stale bytes if it was
/// recycled.
pub struct Spare {
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    /// Length of the file.
    pub bytes: u64,
}

/// The (index, term) of each group's last compacted entry.
type CompactionPoints = BTreeMap<u32, (u64, u64)>;

/// A checkpoint that is about to be written.
pub struct PlannedCheckpoint {
    /// The oldest segment that is still needed.
    oldest: u64,
    compaction_points: CompactionPoints,
    pub items: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ShutdownMode {
    /// Write the queued submissions, then stop.
    Drain,
    /// Stop without writing them.
    Abandon,
}

#[derive(Default)]
pub struct State {
    pub groups: BTreeMap<u32, GroupLog>,
    /// The space that all groups' Raft configurations may take in a checkpoint: the sum of
    /// `GroupLog::conf_item_bytes`. It is cached because the writer needs it in every step.
    pub total_conf_item_bytes: usize,
    pub queue: SubmissionQueue,
    pub cache: BatchCache,
    pub segments: BTreeMap<u64, TrackedSegment>,
    /// The unused bytes at the end of the segment that was newest when the WAL was opened. They are
    /// truncated when the next segment starts.
    pub recovered_unused_bytes: u64,
    /// Obsolete segments that the preallocator has yet to recycle or delete.
    pub retired: VecDeque<Arc<Segment>>,
    pub spares: Vec<Spare>,
    /// True while the writer thread waits for a spare.
    pub writer_needs_spare: bool,
    /// True if the preallocator has found no disk space since the writer began to wait.
    pub needed_spare_failed: bool,
    /// True while the store is out of disk space. The WAL then frees space for it by deleting all
    /// spares except a small one.
    pub store_disk_full: bool,
    /// Keeps new segments small on a small or nearly full disk.
    pub segment_bytes_max: Option<u64>,
    /// True if no spare can be prepared because the disk is full.
    pub disk_full: bool,
    /// True if the last write to a segment failed with an error that may pass, such as `ENOSPC` or
    /// `ENOMEM`.
    pub last_write_failed: bool,
    pub failure: Option<WalError>,
    pub closing: Option<ShutdownMode>,
    /// Encoded items that are written at the start of the first checkpoint after a corruption.
    /// A salvage (`salvage.rs`) can raise the compacted indexes above those in the frames
    /// before the corruption, and can remove groups. These items record the changes, so that
    /// recovery does not reject the checkpoint as contradicting those frames.
    pub salvaged_items: Vec<u8>,
    /// True if `Wal::compact` was called since the writer last checked for segments to retire.
    pub retire_requested: bool,
    /// True once the writer thread has exited. The preallocator thread then exits too.
    pub writer_ended: bool,
}

impl State {
    /// Returns an error if the WAL has failed or is closing.
    pub fn check_open(&self) -> Result<(), WalError> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if self.closing.is_some() => Err(WalError::Closed),
            None => Ok(()),
        }
    }

    pub fn recovered_groups(&self) -> Vec<GroupState> {
        let groups = self.groups.iter();
        groups
            .map(|(id, group)| group.recovered_state(*id))
            .collect()
    }

    /// Returns a group that the writer has seen. Only the writer removes groups, so it exists.
    pub fn group_mut(&mut self, group: u32) -> &mut GroupLog {
        self.groups.get_mut(&group).expect("the group must exist")
    }

    /// Returns the number of the oldest segment that must be kept, at most `active_segment`, the
    /// one being written. A segment must be kept if it has unreleased entries, or entries of a
    /// group with a queued base. Recovery needs that group's old log until the base is durable.
    pub fn oldest_needed(&self, active_segment: u64) -> u64 {
        let is_needed = |tracked: &TrackedSegment| {
            let mut last_indexes = tracked.contents.last_indexes.iter();
            last_indexes.any(|(group, last_index)| {
                let group = &self.groups[group];
                group.pending_bases > 0 || *last_index > group.released_index
            })
        };
        let mut older = self.segments.range(..active_segment);
        older
            .find(|(_, tracked)| is_needed(tracked))
            .map_or(active_segment, |(number, _)| *number)
    }

    /// Returns a value that changes whenever entries are released or a submission becomes durable.
    /// The sum itself has no meaning.
    pub fn log_change_count(&self) -> u64 {
        let released_indexes = self.groups.values().map(|group| group.released_index);
        self.queue.durable_seq() + released_indexes.sum::<u64>()
    }

    /// Returns true if any group has queued a base, or an append that replaces entries, which is
    /// not durable yet.
    pub fn has_pending_overwrite(&self) -> bool {
        let mut groups = self.groups.values();
        groups.any(|group| group.has_pending_overwrite(self.queue.durable_seq()))
    }

    /// Returns true if writing a checkpoint would retire at least one segment.
    pub fn can_retire_segment(&self, active_segment: u64) -> bool {
        self.segments
            .keys()
            .next()
            .is_some_and(|first| *first < self.oldest_needed(active_segment))
    }

    /// Returns the last compacted entry that each group will have once the segments before `oldest`
    /// are deleted.
    fn compaction_points(&self, oldest: u64) -> CompactionPoints {
        let obsolete: Vec<_> = self.segments.range(..oldest).collect();
        let compacted = self.groups.iter().map(|(group_id, group)| {
            let last_indexes = obsolete
                .iter()
                .filter_map(|(_, tracked)| tracked.contents.last_indexes.get(group_id));
            let discarded_index = last_indexes.max().copied();
            (*group_id, group.compaction_point(discarded_index))
        });
        compacted.collect()
    }

    /// Encodes the durable state of every group, for a checkpoint in `active_segment`.
    pub fn plan_checkpoint(&self, active_segment: u64) -> PlannedCheckpoint {
        let oldest = self.oldest_needed(active_segment);
        let compaction_points = self.compaction_points(oldest);
        assert_eq!(
            self.total_conf_item_bytes,
            self.sum_conf_item_bytes(),
            "total_conf_item_bytes must equal the sum over all groups"
        );
        let mut bytes = Vec::with_capacity(self.checkpoint_bytes());
        bytes.extend_from_slice(&self.salvaged_items);
        Item::OldestSegment { segment: oldest }.encode(&mut bytes);
        for (&group, group_log) in &self.groups {
            let item = group_log.checkpoint_item(compaction_points[&group]);
            Item::Group { group, item }.encode(&mut bytes);
            if let Some((index, ref conf)) = group_log.persisted.conf {
                Item::Conf { group, index, conf }.encode(&mut bytes);
            }
        }
        PlannedCheckpoint {
            oldest,
            compaction_points,
            items: bytes,
        }
    }

    /// Returns an upper bound for the size of a checkpoint frame.
    pub fn checkpoint_bytes(&self) -> usize {
        let groups_bytes = self.groups.len() * items::GROUP_BYTES + self.total_conf_item_bytes;
        FRAME_OVERHEAD_BYTES
            + self.salvaged_items.len()
            + items::OLDEST_SEGMENT_BYTES
            + groups_bytes
    }

    pub fn sum_conf_item_bytes(&self) -> usize {
        self.groups
            .values()
            .map(|group| group.conf_item_bytes)
            .sum()
    }

    /// Reserves space in future checkpoints for a Raft configuration whose payload has
    /// `conf_bytes`.
    pub fn reserve_conf_bytes(&mut self, group_id: u32, conf_bytes: usize) {
        let group = self.groups.entry(group_id).or_default();
        let extra_bytes = items::conf_bytes(conf_bytes).saturating_sub(group.conf_item_bytes);
        group.conf_item_bytes += extra_bytes;
        self.total_conf_item_bytes += extra_bytes;
    }

    /// Compacts the groups and retires the segments that `checkpoint` makes obsolete. Called once
    /// it is durable.
    pub fn retire_segments(&mut self, checkpoint: &PlannedCheckpoint) {
        for (group_id, compacted) in &checkpoint.compaction_points {
            let group = self.group_mut(*group_id);
            group.compact(compacted.0);
            group.persisted.compacted = *compacted;
        }
        let kept = self.segments.split_off(&checkpoint.oldest);
        let obsolete = std::mem::replace(&mut self.segments, kept);
        debug_invariant!(
            !obsolete
                .keys()
                .any(|number| self.has_live_entries_in(*number)),
            "a segment with live entries must not be retired"
        );
        self.retired
            .extend(obsolete.into_values().map(|tracked| tracked.segment));
    }

    fn has_live_entries_in(&self, segment: u64) -> bool {
        let mut groups = self.groups.values();
        groups.any(|group| group.live_entries_in(segment).next().is_some())
    }

    /// Evicts the oldest durable batches until the cache fits in `bytes_max`. The caller
    /// should drop the result after releasing the lock, because freeing large buffers is slow.
    pub fn evict(&mut self, bytes_max: usize) -> Vec<CachedBatch> {
        let mut evicted = Vec::new();
        while let Some(oldest) = self.cache.pop_excess(bytes_max, self.queue.durable_seq()) {
            for group in &oldest.groups {
                if let Some(group) = self.groups.get_mut(group) {
                    group.evict(oldest.last_serial);
                }
            }
            evicted.push(oldest);
        }
        evicted
    }

    /// Returns the preferred size of the next segment. That is `segment_bytes`, unless
    /// `segment_bytes_first` is set. Segments then start at that smaller size and grow up to
    /// `segment_bytes`: each is about as large as the existing ones together, minus
    /// `growth_threshold_bytes`.
    pub fn next_segment_bytes(&self, options: &WalOptions) -> u64 {
        let Some(first_segment_bytes) = options.segment_bytes_first else {
            return options.segment_bytes;
        };
        let preferred_bytes = self
            .segments_bytes()
            .saturating_sub(self.recovered_unused_bytes + options.growth_threshold_bytes)
            .min(self.segment_bytes_max.unwrap_or(u64::MAX))
            .max(first_segment_bytes)
            .max(self.min_segment_bytes());
        preferred_bytes
            .next_power_of_two()
            .min(options.segment_bytes)
    }

    /// Returns the sizes of the existing files that may become the next segment. A file from before
    /// `segment_bytes_max` was lowered may be too large.
    pub fn reusable_sizes(&self, options: &WalOptions) -> RangeInclusive<u64> {
        let next_bytes = self.next_segment_bytes(options);
        let limit = self.segment_bytes_max.unwrap_or(options.segment_bytes);
        next_bytes
            ..=limit
                .next_power_of_two()
                .clamp(next_bytes, options.segment_bytes)
    }

    /// Returns the minimum size of a new segment that can hold the next queued write, rounded up to
    /// whole pages.
    pub fn min_segment_bytes(&self) -> u64 {
        let next_write_bytes = self.queue.submissions().front().map_or(0, |submission| {
            let record = submission.records.get(submission.durable_records);
            record.map_or(0, |record| record.length as usize)
                + submission.commit_and_conf_bytes()
                + items::BASE_BYTES
                + items::REMOVE_GROUP_BYTES
        });
        // Space for the first checkpoint, a second one that retires old segments, and the next
        // write. The five frame overheads are an allowance for that write's frame and for empty
        // frames: those that mark the WAL as idle, and the one that ends the segment (see
        // `FrameKind`).
        let bytes = SEGMENT_HEADER_BYTES
            + 2 * self.checkpoint_bytes()
            + 5 * FRAME_OVERHEAD_BYTES
            + self.queue.votes().len() * items::HARD_STATE_BYTES
            + next_write_bytes;
        bytes.next_multiple_of(PAGE_BYTES) as u64
    }

    /// Returns the total size of all segment files, including retired and spare ones.
    pub fn bytes(&self) -> u64 {
        let retired = self.retired.iter().map(|segment| segment.bytes());
        let spares = self.spares.iter().map(|spare| spare.bytes);
        self.segments_bytes() + retired.chain(spares).sum::<u64>()
    }

    fn segments_bytes(&self) -> u64 {
        let segments = self.segments.values();
        segments.map(|tracked| tracked.segment.bytes()).sum()
    }
}

/// `State` behind its lock, with the signals that announce its changes. No other lock is taken
/// while `state` is held.
pub struct SharedState {
    /// Called when a write becomes durable, on a fatal error, and when the disk fills or has space
    /// again.
    pub notify: Arc<dyn Fn() + Send + Sync>,
    pub state: Mutex<State>,
    /// True if `state.failure` is set. Callers check it very often, so it must be readable without
    /// the lock.
    pub has_failed: AtomicBool,
    /// A busy-polling writer watches this flag, whereas a sleeping one waits on `wake_writer`. The
    /// flag is only a hint; the writer checks the queue of writes itself.
    pub write_requested: AtomicBool,
    /// See `WalStatus::polled_micros`.
    pub polled_micros: AtomicU64,
    pub wake_writer: Condvar,
    pub wake_preallocator: Condvar,
    sync_stats: SyncStats,
    clock_micros: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl SharedState {
    pub fn new(
        state: State,
        notify: Arc<dyn Fn() + Send + Sync>,
        clock_micros: Arc<dyn Fn() -> u64 + Send + Sync>,
    ) -> Self {
        Self {
            notify,
            state: Mutex::new(state),
            has_failed: AtomicBool::new(false),
            write_requested: AtomicBool::new(false),
            polled_micros: AtomicU64::new(0),
            wake_writer: Condvar::new(),
            wake_preallocator: Condvar::new(),
            sync_stats: SyncStats::default(),
            clock_micros,
        }
    }

    /// Takes a spare that is large enough for the next queued write. Smaller spares found on the
    /// way are queued for deletion.
    pub fn take_spare(&self, segment_bytes_max: u64) -> Option<Spare> {
        let mut state = self.state.lock();
        let min_bytes = state.min_segment_bytes().min(segment_bytes_max);
        while let Some(spare) = state.spares.pop() {
            if spare.bytes >= min_bytes {
                return Some(spare);
            }
            // `retired`, the deletion queue, holds segments. A spare has no segment number, so it
            // gets zero.
            let segment = Segment::new(0, spare.path, &spare.file, spare.bytes);
            state.retired.push_back(segment);
        }
        None
    }

    /// Sets `State::disk_full`, and calls `notify` if it was not set before.
    pub fn report_disk_full(&self) {
        let was_full = std::mem::replace(&mut self.state.lock().disk_full, true);
        if !was_full {
            (self.notify)();
        }
    }

    /// Records whether writes are failing for lack of disk space, quota, file descriptors or
    /// memory, and calls `notify`.
    pub fn set_last_write_failed(&self, has_failed: bool) {
        self.state.lock().last_write_failed = has_failed;
        (self.notify)();
    }

    /// Stores the first fatal error and stops all writing. Nothing is retried, because
    /// after a failed fsync the kernel may mark the lost pages clean and let the next fsync
    /// succeed.
    pub fn fail(&self, error: WalError) {
        {
            let mut state = self.state.lock();
            state.failure.get_or_insert(error);
            self.has_failed.store(true, Ordering::Release);
            self.wake_writer.notify_all();
            self.wake_preallocator.notify_all();
        }
        (self.notify)();
    }

    /// Runs `sync` and records its duration. The stored start time is at least 1, because zero
    /// means that no fsync is in progress.
    pub fn measure_sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let (stats, start) = (&self.sync_stats, (self.clock_micros)());
        let pending_since = &stats.pending_since_micros;
        pending_since.store(start.max(1), Ordering::Relaxed);
        let result = sync();
        pending_since.store(0, Ordering::Relaxed);
        stats.record((self.clock_micros)().saturating_sub(start));
        result
    }

    pub fn progress(&self) -> WalProgress {
        let sync_pending_micros = self.sync_pending_micros();
        let state = self.state.lock();
        WalProgress {
            durable_seq: state.queue.durable_seq(),
            durable_votes_seq: state.queue.durable_votes_seq(),
            bytes: state.bytes(),
            queued_bytes: state.queue.bytes(),
            sync_pending_micros,
            disk_full: state.disk_full || state.last_write_failed,
        }
    }

    /// Returns the age of the fsync in progress, at least 1. Returns zero if there is none.
    fn sync_pending_micros(&self) -> u64 {
        match self.sync_stats.pending_since_micros.load(Ordering::Relaxed) {
            0 => 0,
            since => (self.clock_micros)().saturating_sub(since).max(1),
        }
    }

    pub fn status(&self) -> WalStatus {
        let state = self.state.lock();
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed);
        WalStatus {
            bytes: state.bytes(),
            segments: state.segments.len(),
            tail_bytes: state.cache.bytes(),
            polled_micros: load(&self.polled_micros),
            sync_count: load(&self.sync_stats.count),
            sync_micros: load(&self.sync_stats.total_micros),
            sync_buckets: self.sync_stats.buckets.each_ref().map(load),
        }
    }
}

/// Fsync latency statistics. One thread writes them at a time. Readers may see fields from
/// different updates.
#[derive(Default)]
struct SyncStats {
    /// Start time of the fsync in progress. Zero if there is none.
    pending_since_micros: AtomicU64,
    count: AtomicU64,
    total_micros: AtomicU64,
    /// A histogram with the upper bounds `SYNC_BUCKET_MICROS`, and a last bucket for longer fsyncs.
    buckets: [AtomicU64; SYNC_BUCKET_MICROS.len() + 1],
}

impl SyncStats {
    fn record(&self, micros: u64) {
        let bucket = SYNC_BUCKET_MICROS.partition_point(|bound| *bound < micros);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.total_micros.fetch_add(micros, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }
}
