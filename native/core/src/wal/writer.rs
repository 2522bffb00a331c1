//! The WAL's single writer, which appends frames to the active segment. When that is full, it
//! *rotates* to a new segment, which is made from a spare.
//!
//! Besides submitted batches, the writer writes checkpoints, rewrites, marks and seals (see
//! `FrameKind`).
//!
//! SAFETY: at most one frame is written but not yet synced.
//! Claim:   an invalid frame is a torn write if no later frame exists, and is corruption otherwise.
//! Why:     every write is followed by an fsync, and the next write starts only after that fsync
//!          succeeds. So any later frame, even a torn one, proves that this frame was durable.
//! Assumes: a failed fsync is never retried, and nothing is written after it
//!          (`SharedState::fail`). The seal is the only frame without its own fsync, and no frame
//!          follows it in its file. A write that fails from resource exhaustion is retried at the
//!          same offset, which is safe because it was never reported as durable.
//! Tested:  tests/wal/crash.rs (a crash at every operation), tests/wal/corruption.rs (flips every
//!          bit of a small log).

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::busy_poll::BusyPoller;
use super::frame_builder::{self, Frame, NextFrame};
use super::layout::{
    FRAME_HEADER_BYTES, FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind, IndexRange,
    SEGMENT_HEADER_BYTES, SegmentHeader, commit_checksum, encode_trailer, segment_path,
};
use super::output::SegmentOutput;
use super::state::{
    PlannedCheckpoint, Segment, SharedState, ShutdownMode, Spare, State, TrackedSegment,
};
use super::types::{DISK_FULL_RETRY, PAGE_BYTES, WalOptions};
use super::{WalError, rewrite};
use crate::record;
use crate::sys::FileSystem;

/// Space in the active segment that is reserved for votes while the disk is full, because a replica
/// that cannot persist a vote cannot take part in elections. It is capped at an eighth of the
/// segment. Rewrites leave it free at all times, because a full disk may not have been detected
/// yet.
const VOTE_RESERVE_BYTES: usize = 32 * 1024;

/// After this much idle time, the writer appends a mark frame.
const IDLE_TIMEOUT: Duration = Duration::from_millis(50);

/// The result of one `Writer::step`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// The step wrote a frame or made other progress.
    Progress,
    /// There is no work.
    Idle,
    /// A queued write is waiting for a spare or for disk space.
    Blocked,
}

/// The segment to which frames are appended.
pub struct ActiveSegment {
    pub segment: Arc<Segment>,
    pub output: SegmentOutput,
    pub salt: u64,
    /// Offset of the next frame.
    pub offset: usize,
    /// Size of the file.
    pub bytes: usize,
    /// True if this segment was the last one before the restart. It receives no more frames. The
    /// next rotation seals it and truncates it at `offset`.
    pub recovered: bool,
}

/// Controls when the writer rewrites the still needed records of old segments. See `rewrite.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RewriteState {
    /// No rewrite is attempted until the next rotation, or until a full disk requires one.
    Inactive,
    /// The next step attempts a rewrite.
    Due,
    /// The last step was a rewrite, so queued submissions have priority in the next step.
    Yielding,
}

/// The end of the chain of frames.
#[derive(Clone, Copy)]
pub struct Position {
    /// Number of the newest segment. Zero if there is none yet.
    pub segment: u64,
    /// Sequence number of the next frame.
    pub sequence: u64,
    /// Checksum of the last frame, which the next frame's header repeats.
    pub previous_checksum: u32,
}

impl Position {
    /// Returns the header of a frame without a body at this position.
    fn empty_frame(&self, kind: FrameKind, salt: u64) -> FrameHeader {
        FrameHeader {
            salt,
            segment: self.segment,
            sequence: self.sequence,
            synced_sequence: self.sequence - 1,
            index_range: None,
            body_bytes: 0,
            items_bytes: 0,
            previous_checksum: self.previous_checksum,
            kind,
        }
    }
}

pub struct Writer {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    options: WalOptions,
    active: Option<ActiveSegment>,
    position: Position,
    /// True if no later frame proves that the last frame is durable. A mark frame is then written
    /// when the WAL is idle.
    needs_mark: bool,
    /// True from the write of a frame until its fsync has succeeded.
    has_unsynced_frame: bool,
    /// True if the last step failed from resource exhaustion, such as a full disk.
    is_resource_exhausted: bool,
    rewrite: RewriteState,
    /// The value of `State::log_change_count` when a full disk last triggered a rewrite. The count
    /// changes whenever entries are released or written, and another attempt is pointless until
    /// then.
    change_count_at_last_rewrite: u64,
}

impl Writer {
    /// Continues at `position`, with no background work due.
    pub fn new(
        fs: Arc<dyn FileSystem>,
        dir: PathBuf,
        options: WalOptions,
        active: Option<ActiveSegment>,
        position: Position,
    ) -> Self {
        Self {
            fs,
            dir,
            options,
            active,
            position,
            needs_mark: false,
            has_unsynced_frame: false,
            is_resource_exhausted: false,
            rewrite: RewriteState::Inactive,
            change_count_at_last_rewrite: 0,
        }
    }

    /// The writer's main loop. Submitted writes accumulate in the queue during each fsync and share
    /// the next fsync, so batching needs no timer.
    pub fn run(&mut self, shared: &SharedState) -> Result<(), WalError> {
        let mut idle_timeout_elapsed = false;
        let mut poller = BusyPoller::new(self.options.busy_poll);
        loop {
            if shared.write_requested.swap(false, Ordering::Relaxed) {
                poller.on_work();
            }
            let outcome = self.step(shared, idle_timeout_elapsed)?;
            if outcome == StepOutcome::Idle {
                // Spin briefly before sleeping, which saves a wake-up if the next write comes soon.
                poller.poll(|| shared.write_requested.load(Ordering::Relaxed));
                let polled_micros = poller.polled_micros();
                shared.polled_micros.store(polled_micros, Ordering::Relaxed);
            }
            let mut state = shared.state.lock();
            // `Abandon` closes at once. `Drain` first writes the queue.
            if state.failure.is_some() || state.closing == Some(ShutdownMode::Abandon) {
                return Ok(());
            }
            let draining = state.closing.is_some();
            // A write may have been submitted since the step found the queue empty.
            let is_drained = draining && state.queue.submissions().is_empty();
            // Exit, sleep or continue. Each arm yields whether the writer was idle for
            // `IDLE_TIMEOUT`.
            idle_timeout_elapsed = match outcome {
                StepOutcome::Progress => false,
                StepOutcome::Blocked
                    if draining && (state.disk_full || state.last_write_failed) =>
                {
                    return Ok(());
                }
                StepOutcome::Idle if is_drained && idle_timeout_elapsed => return Ok(()),
                // Skip the timeout when closing, so that the next step writes the final mark frame.
                StepOutcome::Idle if draining => true,
                // The last write failed from resource exhaustion, such as a full disk.
                StepOutcome::Blocked if state.last_write_failed => {
                    shared.wake_writer.wait_for(&mut state, DISK_FULL_RETRY);
                    false
                }
                // The active segment is full, and the writer needs a spare.
                StepOutcome::Blocked => {
                    if state.spares.is_empty() {
                        state.writer_needs_spare = true;
                        shared.wake_preallocator.notify_all();
                        shared.wake_writer.wait_for(&mut state, IDLE_TIMEOUT);
                    }
                    false
                }
                // Sleep unless a write or a request to retire segments arrived during the step.
                StepOutcome::Idle
                    if state.queue.submissions().is_empty() && !state.retire_requested =>
                {
                    shared
                        .wake_writer
                        .wait_for(&mut state, IDLE_TIMEOUT)
                        .timed_out()
                }
                StepOutcome::Idle => false,
            };
            state.retire_requested = false;
        }
    }

    /// Performs one step. In order of priority, it rewrites old records if that is due, writes
    /// queued submissions, retires obsolete segments (see `retire_segments`), or writes a mark
    /// frame if `idle_timeout_elapsed` is set.
    ///
    /// Does nothing after a fatal error. Resource exhaustion is not fatal: the step returns
    /// `Blocked`, and the next step retries.
    pub fn step(
        &mut self,
        shared: &SharedState,
        idle_timeout_elapsed: bool,
    ) -> Result<StepOutcome, WalError> {
        let result = self.try_step(shared, idle_timeout_elapsed);
        let is_resource_exhausted = result.as_ref().is_err_and(WalError::is_resource_exhausted);
        if is_resource_exhausted != self.is_resource_exhausted {
            self.is_resource_exhausted = is_resource_exhausted;
            shared.set_last_write_failed(is_resource_exhausted);
        }
        match result {
            Err(_) if is_resource_exhausted => Ok(StepOutcome::Blocked),
            result => result,
        }
    }

    fn try_step(
        &mut self,
        shared: &SharedState,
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
                self.options.frame_bytes_max,
            );
            let is_free_to_rewrite = self.is_free_to_rewrite(&state, &frame);
            if state.disk_full && is_free_to_rewrite {
                self.schedule_rewrite_if_log_changed(&state);
            }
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
            NextFrame::DoesNotFit => match shared.take_spare(self.options.segment_bytes) {
                Some(spare) => self.rotate(shared, spare).map(|()| StepOutcome::Progress),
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
    fn is_free_to_rewrite(&self, state: &State, next_frame: &NextFrame) -> bool {
        match next_frame {
            NextFrame::Frame(_) => false,
            _ if state.disk_full => !state.can_retire_segment(self.position.segment),
            NextFrame::Idle => true,
            NextFrame::DoesNotFit => false,
        }
    }

    /// Schedules a rewrite if entries were released or written since the last attempt. A full disk
    /// needs this, because no rotation happens there to schedule rewrites.
    fn schedule_rewrite_if_log_changed(&mut self, state: &State) {
        let change_count = state.log_change_count();
        if change_count != self.change_count_at_last_rewrite {
            self.change_count_at_last_rewrite = change_count;
            self.rewrite = RewriteState::Due;
        }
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

    fn active_mut(&mut self) -> &mut ActiveSegment {
        self.active.as_mut().expect("a segment must be active")
    }

    fn write_batch(&mut self, shared: &SharedState, frame: Frame) -> Result<StepOutcome, WalError> {
        let (items, index_range) = (&frame.items, frame.index_range);
        let records_offset = (self.active_mut().offset + FRAME_HEADER_BYTES + items.len()) as u32;
        let slices: Vec<&[u8]> = frame
            .record_slices
            .iter()
            .map(|(bytes, byte_range)| &bytes[byte_range.clone()])
            .collect();
        self.write_frame(shared, FrameKind::Batch, items, &slices, index_range)?;
        let evicted = {
            let mut state = shared.state.lock();
            // Remove the now durable submissions from the queue, and record where they are stored.
            // Then shrink the tail (`State::cache`) to its limit, `tail_bytes`.
            frame_builder::publish(&mut state, frame, self.position.segment, records_offset);
            state.evict(self.options.tail_bytes)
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
        shared: &SharedState,
        checkpoint_reserve: usize,
    ) -> Result<bool, WalError> {
        let available_bytes = self
            .remaining_bytes()
            .saturating_sub(checkpoint_reserve + self.vote_reserve_bytes());
        let bytes_max = self.options.frame_bytes_max;
        let batch = rewrite::plan(
            &shared.state.lock(),
            self.position.segment,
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
            records_offset = (self.active_mut().offset + FRAME_HEADER_BYTES) as u32;
            self.write_frame(shared, FrameKind::Rewrite, &[], &[&records], None)?;
        }
        // From now on, read these records from their copies.
        let mut state = shared.state.lock();
        rewrite::publish(&mut state, batch, self.position.segment, records_offset);
        Ok(true)
    }

    /// Writes one frame into the active segment and syncs it.
    fn write_frame(
        &mut self,
        shared: &SharedState,
        kind: FrameKind,
        items: &[u8],
        records: &[&[u8]],
        index_range: Option<IndexRange>,
    ) -> Result<(), WalError> {
        let records_bytes: usize = records.iter().map(|slice| slice.len()).sum();
        let header = FrameHeader {
            index_range,
            body_bytes: (items.len() + records_bytes) as u32,
            items_bytes: items.len() as u32,
            ..self.position.empty_frame(kind, self.options.salt)
        };
        let header = header.encode();
        let active = self.active.as_mut().expect("a segment must be active");
        assert!(
            !active.recovered,
            "the first write after recovery must start a new segment"
        );
        assert!(
            !self.has_unsynced_frame,
            "nothing may be written after a failed fsync"
        );
        let views = records
            .iter()
            .flat_map(|slice| record::records_without_checksum_check(slice));
        let checksums = views.map(|view| view.expect("submit has validated the record").checksum());
        // The frame's checksum covers the header, the items and the checksum of each record.
        let checksum = commit_checksum(&header, items, checksums);
        let trailer = encode_trailer(checksum);
        // Besides the records: the header, the items, the trailer and the padding of `write`.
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
        self.has_unsynced_frame = true;
        let synced = shared.measure_sync(|| active.output.sync());
        synced.map_err(WalError::sync(path))?;
        self.has_unsynced_frame = false;
        active.offset = end;
        self.position.sequence += 1;
        self.position.previous_checksum = checksum;
        self.needs_mark = true;
        Ok(())
    }

    /// Writes a checkpoint that makes old segments obsolete, and queues those for recycling or
    /// deletion. Returns false if there are none, or if the checkpoint does not fit.
    fn retire_segments(&mut self, shared: &SharedState) -> Result<bool, WalError> {
        let checkpoint = {
            let state = shared.state.lock();
            if !state.can_retire_segment(self.position.segment)
                || self.remaining_bytes() < state.checkpoint_bytes()
            {
                return Ok(false);
            }
            state.plan_checkpoint(self.position.segment)
        };
        self.write_frame(shared, FrameKind::Checkpoint, &checkpoint.items, &[], None)?;
        shared.state.lock().retire_segments(&checkpoint);
        shared.wake_preallocator.notify_all();
        (shared.notify)();
        Ok(true)
    }

    /// Starts a new segment in `spare`. Its header, first checkpoint and directory entry are
    /// durable before any other frame is written to it.
    ///
    /// SAFETY: bytes after the last valid frame of the previous segment are never recovered later.
    /// Claim:   a torn frame that recovery has rejected stays rejected, whatever its sectors later
    ///          contain.
    /// Why:     the new segment's header stores its first sequence number and the previous frame's
    ///          checksum. Frames are numbered consecutively across segments, and recovery reads the
    ///          older segment only up to that number. The older segment is also truncated there.
    /// Assumes: the first append after recovery goes through this method, and the truncation
    ///          happens after the new segment is durable. A rotation that fails on a full disk
    ///          changes nothing, because the new file does not have a segment's name yet and
    ///          recovery ignores it.
    /// Tested:  tests/wal/crash.rs (crashes during recovery); tests/wal/disk_full.rs.
    pub fn rotate(&mut self, shared: &SharedState, spare: Spare) -> Result<(), WalError> {
        let number = self.position.segment + 1;
        assert!(
            number <= u64::from(u32::MAX),
            "segment numbers must fit in the 32 bits of Location::segment"
        );
        let checkpoint = shared.state.lock().plan_checkpoint(number);
        let old_position = self.position;
        let needed_mark = self.needs_mark;
        let old_segment = self.active.take();
        let path = match self.create_segment(shared, &spare, number, &checkpoint.items) {
            Ok(path) => path,
            Err(error) => {
                self.position = old_position;
                self.needs_mark = needed_mark;
                self.active = old_segment;
                shared.state.lock().spares.push(spare);
                return Err(error);
            }
        };
        let segment = Segment::new(number, path, &spare.file, spare.bytes);
        self.active_mut().segment = segment.clone();
        // Seal first, because publishing can retire the old segment. The preallocator must then see
        // its final size, and no reference from the writer.
        let sealed = old_segment.map(|old_segment| seal(old_segment, old_position));
        publish_segment(shared, segment, &checkpoint);
        // After each rotation, check whether the oldest segment can be freed by copying its live
        // records to the end of the WAL.
        self.rewrite = RewriteState::Due;
        // The checkpoint needs no mark, because it was durable before the file was renamed.
        self.needs_mark = false;
        if let Some(sealed) = sealed {
            match sealed {
                // The seal is optional: it only helps to detect a lost segment.
                Err(error) if error.is_resource_exhausted() => {}
                result => result?,
            }
            // `seal` has truncated the unused end of a recovered segment.
            shared.state.lock().recovered_unused_bytes = 0;
        }
        Ok(())
    }

    /// Writes the header and first checkpoint to `spare`, then durably renames it to segment
    /// `number`.
    fn create_segment(
        &mut self,
        shared: &SharedState,
        spare: &Spare,
        number: u64,
        checkpoint_items: &[u8],
    ) -> Result<PathBuf, WalError> {
        let segment_header = SegmentHeader {
            segment: number,
            salt: self.options.salt,
            segment_bytes: spare.bytes,
            first_sequence: self.position.sequence,
            previous_checksum: self.position.previous_checksum,
        };
        let header = segment_header.encode();
        let path = segment_path(&self.dir, number);
        let mut output = SegmentOutput::open(&*self.fs, spare, self.options.direct_io)?;
        let result = output.write(0, vec![IoSlice::new(&header)]);
        result.map_err(WalError::io("write", &spare.path))?;
        self.position.segment = number;
        self.active = Some(ActiveSegment {
            segment: Segment::new(number, spare.path.clone(), &spare.file, spare.bytes),
            output,
            salt: self.options.salt,
            offset: SEGMENT_HEADER_BYTES,
            bytes: spare.bytes as usize,
            recovered: false,
        });
        // A checkpoint has no records, and so no index range.
        self.write_frame(shared, FrameKind::Checkpoint, checkpoint_items, &[], None)?;
        self.fs
            .rename(&spare.path, &path)
            .map_err(WalError::io("rename", &spare.path))?;
        self.fs
            .sync_dir(&self.dir)
            .map_err(WalError::sync(&self.dir))?;
        Ok(path)
    }
}

/// Registers a new, durable segment that starts with `checkpoint`, and retires the segments that
/// are now obsolete.
fn publish_segment(shared: &SharedState, segment: Arc<Segment>, checkpoint: &PlannedCheckpoint) {
    let mut state = shared.state.lock();
    state
        .segments
        .insert(segment.number, TrackedSegment::new(segment));
    state.retire_segments(checkpoint);
    state.salvaged_items.clear(); // the checkpoint has made them durable
    drop(state);
    shared.wake_preallocator.notify_all();
    (shared.notify)();
}

/// Appends a seal frame to the previous segment, so that recovery can detect the loss of its
/// successor. A segment that was written before the last restart (`recovered`) is also truncated
/// after the seal. `position` is the end of that segment.
fn seal(mut old_segment: ActiveSegment, position: Position) -> Result<(), WalError> {
    let header = position
        .empty_frame(FrameKind::Seal, old_segment.salt)
        .encode();
    let checksum = commit_checksum(&header, &[], std::iter::empty());
    let trailer = encode_trailer(checksum);
    let (segment, output) = (&old_segment.segment, &mut old_segment.output);
    let path = &segment.path;
    let slices = vec![IoSlice::new(&header), IoSlice::new(&trailer)];
    let written = output.write(old_segment.offset, slices);
    written.map_err(WalError::io("write", path))?;
    if old_segment.recovered {
        let end = old_segment.offset + FRAME_OVERHEAD_BYTES;
        let bytes = end.next_multiple_of(PAGE_BYTES) as u64;
        let shortened = segment.file.set_len(bytes);
        shortened.map_err(WalError::io("shorten", path))?;
        segment.bytes.store(bytes, Ordering::Relaxed);
        output.sync().map_err(WalError::sync(path))?;
    }
    Ok(())
}
