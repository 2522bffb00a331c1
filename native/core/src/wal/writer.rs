//! The WAL's single writer, which appends frames to the active segment. `rotate.rs` implements the
//! switch to a new segment.
//!
//! A *frame* is the unit of writing and syncing, and a *segment* is one file of the WAL. A frame
//! holds *items* (metadata) and *records* (log entries). Besides submitted batches, the writer
//! writes *checkpoints* (the state of all groups), *rewrites* (copies of old records), *marks*
//! (empty frames) and *seals* (the last frame of a segment).
//!
//! SAFETY: at most one frame is written but not yet synced.
//! Claim:   an invalid frame is a torn tail if no later frame exists, and is corruption otherwise.
//! Why:     every write is followed by an fsync, and the next write starts only after that fsync
//!          succeeds. So any later frame, even a torn one, proves that this frame was durable.
//! Assumes: a failed fsync is never retried, and nothing is written after it (`Shared::fail`). The
//!          seal is the only frame without its own fsync, and no frame follows it in its file. A
//!          write that fails from resource exhaustion is retried at the same offset, which is safe
//!          because it was never reported as durable.
//! Tested:  tests/wal/crash.rs (a crash at every operation), tests/wal/corruption.rs (flips every
//!          bit of a small log).

use std::io::IoSlice;
use std::sync::Arc;

use super::WalError;
use super::frame_builder::{self, Frame, NextFrame};
use super::layout::{self, FRAME_HEADER_BYTES, FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind};
use super::output::SegmentOutput;
use super::rewrite;
use super::shared::Shared;
use super::state::{Segment, State};
use crate::record;

/// Space in the active segment that is reserved for votes while the disk is full, because a replica
/// that cannot persist a vote cannot take part in elections. It is capped at an eighth of the
/// segment. Rewrites leave it free at all times, because a full disk may not have been detected
/// yet.
const VOTE_RESERVE_BYTES: usize = 32 * 1024;

/// The result of one `Writer::step`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// The step wrote a frame or made other progress.
    Progress,
    /// There is no work.
    Idle,
    /// A queued write is waiting for a spare (a preallocated segment file) or for disk space.
    Blocked,
}

/// The segment to which frames are appended.
pub struct ActiveSegment {
    pub segment: Arc<Segment>,
    pub output: SegmentOutput,
    /// The random value that marks this segment's frames, as opposed to stale ones in a recycled
    /// file.
    pub salt: u64,
    /// Offset of the next frame.
    pub offset: usize,
    /// Size of the file.
    pub bytes: usize,
    /// True if this segment was the last one before the restart. It receives no more frames. The
    /// next rotation (switch to a new segment) seals it and truncates it at `offset`.
    pub recovered: bool,
}

/// Controls when the writer rewrites (copies forward) the still needed records of old segments. See
/// `rewrite.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewriteState {
    /// No rewrite is attempted until the next rotation, or until a full disk requires one.
    Inactive,
    /// The next step attempts a rewrite.
    Due,
    /// The last step was a rewrite, so queued submissions have priority in the next step.
    Yielding,
}

pub struct Writer {
    pub active: Option<ActiveSegment>,
    /// Number of the newest segment. Zero if there is none yet.
    pub segment: u64,
    /// Sequence number of the next frame.
    pub sequence: u64,
    /// Checksum of the last frame, which the next frame's header repeats.
    pub previous_checksum: u32,
    /// True if no later frame proves that the last frame is durable. An empty *mark* frame is then
    /// written when the WAL is idle.
    pub needs_mark: bool,
    /// True if the last step failed from resource exhaustion, such as a full disk.
    pub is_resource_exhausted: bool,
    pub rewrite: RewriteState,
    /// The value of `State::log_change_count` when a full disk last triggered a rewrite. The count
    /// grows whenever entries are compacted or written, and another attempt is pointless until
    /// then.
    pub change_count_at_last_rewrite: u64,
}

impl Writer {
    /// Performs one step. In order of priority, it rewrites old records if that is due, writes
    /// queued submissions (submitted batches), retires obsolete segments (see `retire_segments`),
    /// or writes a mark frame if `idle_timeout_elapsed` is set.
    ///
    /// Does nothing after a fatal error. Resource exhaustion is not fatal: the step returns
    /// `Blocked`, and the next step retries.
    pub fn step(
        &mut self,
        shared: &Shared,
        idle_timeout_elapsed: bool,
    ) -> Result<StepOutcome, WalError> {
        let result = self.try_step(shared, idle_timeout_elapsed);
        let is_resource_exhausted = result.as_ref().is_err_and(WalError::is_resource_exhausted);
        if is_resource_exhausted
            != std::mem::replace(&mut self.is_resource_exhausted, is_resource_exhausted)
        {
            shared.set_write_blocked(is_resource_exhausted);
        }
        match result {
            Err(_) if is_resource_exhausted => Ok(StepOutcome::Blocked),
            result => result,
        }
    }

    fn try_step(
        &mut self,
        shared: &Shared,
        idle_timeout_elapsed: bool,
    ) -> Result<StepOutcome, WalError> {
        let (next_frame, checkpoint_reserve, is_free_to_rewrite) = {
            let state = shared.state.lock();
            if state.failure.is_some() {
                return Ok(StepOutcome::Idle);
            }
            // Always leave space for a checkpoint, so that obsolete segments can be retired even on
            // a full disk.
            let checkpoint_reserve = state.checkpoint_bytes() + FRAME_OVERHEAD_BYTES;
            let available_bytes = self.remaining_bytes().saturating_sub(checkpoint_reserve);
            // Submitted records may not use this part of `available_bytes`, but items such as votes
            // may.
            let reserved_bytes = match state.disk_full && state.spares.is_empty() {
                true => self.vote_reserve_bytes() + self.rewrite_reserve_bytes(&state),
                false => 0,
            };
            let frame = frame_builder::build(
                &state,
                available_bytes,
                reserved_bytes,
                shared.options.frame_bytes_max,
            );
            let is_free_to_rewrite = self.is_free_to_rewrite(&state, &frame);
            (frame, checkpoint_reserve, is_free_to_rewrite)
        };
        // Rewrites alternate with queued submissions, but run back to back if nothing else can run.
        if self.rewrite == RewriteState::Due
            || is_free_to_rewrite && self.rewrite == RewriteState::Yielding
        {
            self.rewrite = RewriteState::Inactive;
            if self.rewrite_batch(shared, checkpoint_reserve)? {
                self.rewrite = RewriteState::Yielding;
                return Ok(StepOutcome::Progress);
            }
        } else if self.rewrite == RewriteState::Yielding {
            self.rewrite = RewriteState::Due;
        }
        match next_frame {
            NextFrame::Frame(frame) => self.write_batch(shared, *frame),
            NextFrame::DoesNotFit => match shared.take_spare() {
                Some(spare) => self.rotate(shared, spare),
                None if self.retire_segments(shared)? => Ok(StepOutcome::Progress),
                None => Ok(StepOutcome::Blocked),
            },
            NextFrame::Idle if self.retire_segments(shared)? => Ok(StepOutcome::Progress),
            NextFrame::Idle
                if idle_timeout_elapsed
                    && self.needs_mark
                    && self.remaining_bytes() >= checkpoint_reserve + FRAME_OVERHEAD_BYTES =>
            {
                self.write_frame(shared, FrameKind::Mark, &[], &[], None)?;
                self.needs_mark = false;
                Ok(StepOutcome::Progress)
            }
            NextFrame::Idle => Ok(StepOutcome::Idle),
        }
    }

    /// Returns true if the writer has nothing more urgent to do than a rewrite. On a full disk,
    /// that is the case when no frame fits and no segment can be retired.
    ///
    /// Also schedules rewrites on a full disk, where no rotation happens to schedule them. One
    /// becomes due whenever entries were compacted or written since the last attempt.
    fn is_free_to_rewrite(&mut self, state: &State, next_frame: &NextFrame) -> bool {
        if !state.disk_full {
            return matches!(next_frame, NextFrame::Idle);
        }
        if matches!(next_frame, NextFrame::Frame(_)) || state.can_retire_segment(self.segment) {
            return false;
        }
        let previous_count = std::mem::replace(
            &mut self.change_count_at_last_rewrite,
            state.log_change_count(),
        );
        if previous_count != self.change_count_at_last_rewrite {
            self.rewrite = RewriteState::Due;
        }
        true
    }

    fn vote_reserve_bytes(&self) -> usize {
        VOTE_RESERVE_BYTES.min(self.segment_bytes() / 8)
    }

    /// Returns the space reserved for rewrites while the disk is full: an eighth of the active
    /// segment. Nothing is reserved while at least half of the segment is free, because one record
    /// may need half a segment. Nor is anything reserved while a queued submission replaces
    /// existing log entries, because rewriting cannot proceed until that submission is durable.
    fn rewrite_reserve_bytes(&self, state: &State) -> usize {
        match self.remaining_bytes() < self.segment_bytes() / 2 && !state.has_pending_overwrite() {
            true => self.segment_bytes() / 8,
            false => 0,
        }
    }

    fn segment_bytes(&self) -> usize {
        self.active.as_ref().map_or(0, |active| active.bytes)
    }

    /// Returns the free space in the active segment, excluding the space for the seal.
    fn remaining_bytes(&self) -> usize {
        match &self.active {
            Some(active) if !active.recovered => active
                .bytes
                .saturating_sub(active.offset + FRAME_OVERHEAD_BYTES),
            _ => 0,
        }
    }

    fn write_batch(&mut self, shared: &Shared, frame: Frame) -> Result<StepOutcome, WalError> {
        let start = self
            .active
            .as_ref()
            .expect("a frame was built, so a segment must be active")
            .offset;
        let slices: Vec<&[u8]> = frame
            .record_slices
            .iter()
            .map(|(bytes, byte_range)| &bytes[byte_range.clone()])
            .collect();
        self.write_frame(
            shared,
            FrameKind::Batch,
            &frame.items,
            &slices,
            frame.index_range,
        )?;
        let records_offset = start + FRAME_HEADER_BYTES + frame.items.len();
        let evicted = {
            let mut state = shared.state.lock();
            // Remove the now durable submissions from the queue, and record where they are stored.
            // Then shrink the record cache to its limit, `tail_bytes`.
            frame_builder::publish(&mut state, frame, self.segment, records_offset as u32);
            state.evict(shared.options.tail_bytes)
        };
        (shared.notify)();
        // Freeing large buffers is slow, so it happens last and outside the lock.
        drop(evicted);
        Ok(StepOutcome::Progress)
    }

    /// Rewrites some of the still needed records of the oldest segment that has any. Returns false
    /// if there are none, or if rewriting is not worthwhile.
    fn rewrite_batch(
        &mut self,
        shared: &Shared,
        checkpoint_reserve: usize,
    ) -> Result<bool, WalError> {
        let available_bytes = self
            .remaining_bytes()
            .saturating_sub(checkpoint_reserve + self.vote_reserve_bytes());
        let bytes_max = shared.options.frame_bytes_max;
        let batch = rewrite::plan(
            &shared.state.lock(),
            self.segment,
            available_bytes,
            bytes_max,
        );
        let Some(batch) = batch else {
            return Ok(false);
        };
        let mut records_offset = 0;
        if !batch.is_empty() {
            let Ok(records) = batch.read() else {
                return Ok(false); // a later read of these entries reports the error
            };
            let active = self
                .active
                .as_ref()
                .expect("a rewrite was planned, so a segment must be active");
            records_offset = active.offset + FRAME_HEADER_BYTES;
            self.write_frame(shared, FrameKind::Rewrite, &[], &[&records], None)?;
        }
        // From now on, read these records from their copies.
        rewrite::publish(
            &mut shared.state.lock(),
            batch,
            self.segment,
            records_offset as u32,
        );
        Ok(true)
    }

    /// Writes one frame into the active segment and syncs it. `index_range` is the (group, first
    /// index, last index) of the records, if they all belong to one group.
    pub fn write_frame(
        &mut self,
        shared: &Shared,
        kind: FrameKind,
        items: &[u8],
        records: &[&[u8]],
        index_range: Option<(u32, u64, u64)>,
    ) -> Result<(), WalError> {
        let header = self.encode_header(shared, kind, (items, records), index_range);
        let active = self.active.as_mut().expect("a segment must be active");
        let views = records
            .iter()
            .flat_map(|slice| record::records_without_checksum_check(slice));
        let checksums = views.map(|view| view.expect("submit has validated the record").checksum());
        // The frame's checksum covers the header, the items and the checksum of each record.
        let checksum = layout::commit_checksum(&header, items, checksums);
        let trailer = layout::encode_trailer(checksum);
        let mut slices = Vec::with_capacity(records.len() + 4);
        slices.extend([IoSlice::new(&header), IoSlice::new(items)]);
        slices.extend(records.iter().map(|slice| IoSlice::new(slice)));
        slices.push(IoSlice::new(&trailer));
        let end = active.offset + slices.iter().map(|slice| slice.len()).sum::<usize>();
        let path = &active.segment.path;
        active
            .output
            .write(active.offset, slices)
            .map_err(WalError::io("write", path))?;
        let synced = shared.measure_sync(|| active.output.sync());
        synced.map_err(WalError::sync(path))?;
        active.offset = end;
        self.sequence += 1;
        self.previous_checksum = checksum;
        self.needs_mark = true;
        Ok(())
    }

    fn encode_header(
        &self,
        shared: &Shared,
        kind: FrameKind,
        (items, records): (&[u8], &[&[u8]]),
        index_range: Option<(u32, u64, u64)>,
    ) -> [u8; FRAME_HEADER_BYTES] {
        let (group, first_index, last_index) = index_range.unwrap_or_default();
        let records: usize = records.iter().map(|slice| slice.len()).sum();
        let header = FrameHeader {
            salt: shared.options.salt,
            segment: self.segment,
            sequence: self.sequence,
            synced_sequence: self.sequence - 1,
            first_index,
            last_index,
            group,
            body_bytes: (items.len() + records) as u32,
            items_bytes: items.len() as u32,
            previous_checksum: self.previous_checksum,
            kind,
        };
        header.encode()
    }

    /// Writes a checkpoint that makes old segments obsolete, and queues those for recycling or
    /// deletion. Returns false if there are none, or if the checkpoint does not fit.
    fn retire_segments(&mut self, shared: &Shared) -> Result<bool, WalError> {
        let (oldest_segment, compaction_points, items) = {
            let state = shared.state.lock();
            if !state.can_retire_segment(self.segment)
                || self.remaining_bytes() < state.checkpoint_bytes()
            {
                return Ok(false);
            }
            let oldest_segment = state.oldest_needed(self.segment);
            // For each group, how far its log is compacted once the older segments are gone.
            let compaction_points = state.compaction_points(oldest_segment);
            let items = state.encode_checkpoint(oldest_segment, &compaction_points);
            (oldest_segment, compaction_points, items)
        };
        self.write_frame(shared, FrameKind::Checkpoint, &items, &[], None)?;
        shared
            .state
            .lock()
            .retire_segments(oldest_segment, &compaction_points);
        shared.wake_preallocator.notify_all();
        (shared.notify)();
        Ok(true)
    }
}
