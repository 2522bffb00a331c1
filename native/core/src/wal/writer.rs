//! The WAL's single writer, which appends frames to the active segment. `rotate.rs` implements the
//! switch to a new segment.
//!
//! SAFETY: at most one frame is written but not yet synced.
//! Claim:   an invalid frame is a torn tail if no later frame exists, and is corruption otherwise.
//! Why:     every write is followed by an fsync, and the next write starts only after that fsync
//!          succeeds. So any later frame, even a torn one, proves that this frame was durable.
//! Assumes: a failed fsync is never retried, and nothing is written after it (`Shared::fail`). The
//!          seal is the only frame without its own fsync, and no frame follows it in its file. A
//!          write that fails from resource exhaustion is retried at the same offset, which is safe
//!          because it was never reported as durable.
//! Tested:  tests/wal/crash.rs (a crash at every operation), tests/wal/damage.rs (flips every bit
//!          of a small log).

use std::io::IoSlice;
use std::sync::Arc;

use super::WalError;
use super::frame::{self, Frame, Gathered};
use super::layout::{self, FRAME_HEADER_BYTES, FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind};
use super::moved;
use super::output::Output;
use super::shared::Shared;
use super::state::{Segment, State};
use crate::record;

/// Space in the active segment that is reserved for votes while the disk is full, because a replica
/// that cannot persist a vote cannot take part in elections. It is capped at an eighth of the
/// segment. Rewrites never use it, because the disk may be full before that is detected.
const KEPT_FOR_VOTES: usize = 32 * 1024;

/// The result of one `Writer::step`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The step wrote a frame or made other progress.
    Done,
    /// There is no work.
    Idle,
    /// A queued write is waiting for a spare segment or for disk space.
    Blocked,
}

/// The segment to which frames are appended.
pub struct Active {
    pub segment: Arc<Segment>,
    pub output: Output,
    pub salt: u64,
    /// Offset of the next frame.
    pub offset: usize,
    /// Size of the file.
    pub bytes: usize,
    /// True for the last segment from before the restart. It receives no more frames, and is sealed
    /// and truncated at `offset` by the next rotation.
    pub recovered: bool,
}

/// Controls when the writer rewrites live records from old segments. See `rewrite.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    /// No rewrite is attempted until the next rotation, or until a full disk requires one.
    Done,
    /// The next step attempts a rewrite.
    Due,
    /// The last step was a rewrite, so queued submissions have priority in the next step.
    Paused,
}

pub struct Writer {
    pub active: Option<Active>,
    /// Number of the newest segment. Zero if there is none yet.
    pub segment: u64,
    /// Sequence number of the next frame.
    pub sequence: u64,
    /// Commit checksum of the last frame.
    pub previous: u32,
    /// True if no later frame proves that the last frame is durable. A mark frame is then written
    /// when the WAL is idle.
    pub uncovered: bool,
    /// True if the last step failed from resource exhaustion.
    pub refused: bool,
    pub sweep: Sweep,
    /// The value of `State::progress_marker` when a rewrite was last triggered by a full disk.
    pub swept: u64,
}

impl Writer {
    /// Performs one step. In order of priority, it rewrites old records if that is due, writes
    /// queued submissions, releases segments, or writes a mark frame if `idle` is set.
    ///
    /// Does nothing after a fatal error. Resource exhaustion is not fatal: the step returns
    /// `Blocked`, and the next step retries.
    pub fn turn(&mut self, shared: &Shared, idle: bool) -> Result<Turn, WalError> {
        let turn = self.try_turn(shared, idle);
        let refused = turn.as_ref().is_err_and(WalError::is_full);
        if refused != std::mem::replace(&mut self.refused, refused) {
            shared.note_refusal(refused);
        }
        match turn {
            Err(_) if refused => Ok(Turn::Blocked),
            turn => turn,
        }
    }

    fn try_turn(&mut self, shared: &Shared, idle: bool) -> Result<Turn, WalError> {
        let (gathered, reserve, may_sweep) = {
            let state = shared.state.lock();
            if state.failure.is_some() {
                return Ok(Turn::Idle);
            }
            // Always leave space for a checkpoint, so that obsolete segments can be released even
            // on a full disk.
            let reserve = state.checkpoint_bytes() + FRAME_OVERHEAD_BYTES;
            let room = self.room().saturating_sub(reserve);
            let kept = match state.disk_full && state.spares.is_empty() {
                true => self.kept_for_votes() + self.kept_for_moving(&state),
                false => 0,
            };
            let frame = frame::gather(&state, room, kept, shared.options.frame_bytes_max);
            let may_sweep = self.may_sweep(&state, &frame);
            (frame, reserve, may_sweep)
        };
        if self.sweep == Sweep::Due || may_sweep && self.sweep == Sweep::Paused {
            self.sweep = Sweep::Done;
            if self.move_some(shared, reserve)? {
                self.sweep = Sweep::Paused;
                return Ok(Turn::Done);
            }
        } else if self.sweep == Sweep::Paused {
            self.sweep = Sweep::Due;
        }
        match gathered {
            Gathered::Frame(frame) => self.write_batch(shared, *frame),
            Gathered::NoRoom => match shared.take_spare() {
                Some(spare) => self.rotate(shared, spare),
                None if self.release(shared)? => Ok(Turn::Done),
                None => Ok(Turn::Blocked),
            },
            Gathered::Idle if self.release(shared)? => Ok(Turn::Done),
            Gathered::Idle
                if idle && self.uncovered && self.room() >= reserve + FRAME_OVERHEAD_BYTES =>
            {
                self.write_frame(shared, FrameKind::Mark, &[], &[], None)?;
                self.uncovered = false;
                Ok(Turn::Done)
            }
            Gathered::Idle => Ok(Turn::Idle),
        }
    }

    /// Returns true if the writer has nothing more urgent to do than a rewrite. On a full disk,
    /// that is the case when no frame fits and no segment can be released. No rotation can trigger
    /// a rewrite then, so this method makes one due whenever `State::progress_marker` changes.
    fn may_sweep(&mut self, state: &State, gathered: &Gathered) -> bool {
        if !state.disk_full {
            return matches!(gathered, Gathered::Idle);
        }
        if matches!(gathered, Gathered::Frame(_)) || state.can_release(self.segment) {
            return false;
        }
        let before = std::mem::replace(&mut self.swept, state.needs());
        if before != self.swept {
            self.sweep = Sweep::Due;
        }
        true
    }

    fn kept_for_votes(&self) -> usize {
        KEPT_FOR_VOTES.min(self.segment_bytes() / 8)
    }

    /// Returns the space reserved for rewrites while the disk is full: an eighth of the active
    /// segment. Nothing is reserved while at least half of the segment is free, because one record
    /// may need half a segment. Nothing is reserved while an overwrite is queued either, because
    /// rewriting cannot proceed until the overwrite is durable.
    fn kept_for_moving(&self, state: &State) -> usize {
        match self.room() < self.segment_bytes() / 2 && !state.is_replacing() {
            true => self.segment_bytes() / 8,
            false => 0,
        }
    }

    fn segment_bytes(&self) -> usize {
        self.active.as_ref().map_or(0, |active| active.bytes)
    }

    /// Returns the free space in the active segment, excluding the space for the seal.
    fn room(&self) -> usize {
        match &self.active {
            Some(active) if !active.recovered => active
                .bytes
                .saturating_sub(active.offset + FRAME_OVERHEAD_BYTES),
            _ => 0,
        }
    }

    fn write_batch(&mut self, shared: &Shared, frame: Frame) -> Result<Turn, WalError> {
        let start = self.active.as_ref().expect("a frame was built, so a segment must be active").offset;
        let parts: Vec<&[u8]> = frame
            .parts
            .iter()
            .map(|(bytes, range)| &bytes[range.clone()])
            .collect();
        self.write_frame(shared, FrameKind::Batch, &frame.items, &parts, frame.range)?;
        let records_offset = start + FRAME_HEADER_BYTES + frame.items.len();
        let evicted = {
            let mut state = shared.state.lock();
            frame::publish(&mut state, frame, self.segment, records_offset as u32);
            state.evict(shared.options.tail_bytes)
        };
        (shared.notify)();
        drop(evicted);
        Ok(Turn::Done)
    }

    /// Rewrites one batch of live records from the oldest needed segment. Returns false if there
    /// are none, or if rewriting is not worthwhile.
    fn move_some(&mut self, shared: &Shared, reserve: usize) -> Result<bool, WalError> {
        let room = self.room().saturating_sub(reserve + self.kept_for_votes());
        let bytes_max = shared.options.frame_bytes_max;
        let moving = moved::gather(&shared.state.lock(), self.segment, room, bytes_max);
        let Some(moving) = moving else {
            return Ok(false);
        };
        let mut offset = 0;
        if !moving.is_empty() {
            let Ok(records) = moving.read() else {
                return Ok(false); // a later read of these entries reports the error
            };
            let active = self.active.as_ref().expect("a rewrite was planned, so a segment must be active");
            offset = active.offset + FRAME_HEADER_BYTES;
            self.write_frame(shared, FrameKind::Moved, &[], &[&records], None)?;
        }
        moved::publish(
            &mut shared.state.lock(),
            moving,
            self.segment,
            offset as u32,
        );
        Ok(true)
    }

    /// Writes one frame into the active segment and syncs it.
    pub fn write_frame(
        &mut self,
        shared: &Shared,
        kind: FrameKind,
        items: &[u8],
        records: &[&[u8]],
        range: Option<(u32, u64, u64)>,
    ) -> Result<(), WalError> {
        let header = self.header(shared, kind, (items, records), range);
        let active = self.active.as_mut().expect("a segment must be active");
        let views = records
            .iter()
            .flat_map(|part| record::records_trusted(part));
        let checksums = views.map(|view| view.expect("submit has validated the record").checksum());
        let commit = layout::commit_checksum(&header, items, checksums);
        let trailer = layout::encode_trailer(commit);
        let mut parts = Vec::with_capacity(records.len() + 4);
        parts.extend([IoSlice::new(&header), IoSlice::new(items)]);
        parts.extend(records.iter().map(|part| IoSlice::new(part)));
        parts.push(IoSlice::new(&trailer));
        let end = active.offset + parts.iter().map(|part| part.len()).sum::<usize>();
        let path = &active.segment.path;
        active
            .output
            .write(active.offset, parts)
            .map_err(WalError::io("write", path))?;
        let synced = shared.timed(|| active.output.sync());
        synced.map_err(WalError::sync(path))?;
        active.offset = end;
        self.sequence += 1;
        self.previous = commit;
        self.uncovered = true;
        Ok(())
    }

    fn header(
        &self,
        shared: &Shared,
        kind: FrameKind,
        (items, records): (&[u8], &[&[u8]]),
        range: Option<(u32, u64, u64)>,
    ) -> [u8; FRAME_HEADER_BYTES] {
        let (group, first_index, last_index) = range.unwrap_or_default();
        let records: usize = records.iter().map(|part| part.len()).sum();
        let header = FrameHeader {
            salt: shared.options.salt,
            segment: self.segment,
            sequence: self.sequence,
            synced: self.sequence - 1,
            first_index,
            last_index,
            group,
            length: (items.len() + records) as u32,
            items: items.len() as u32,
            previous: self.previous,
            kind,
        };
        header.encode()
    }

    /// Releases obsolete segments by writing a checkpoint to the active segment. Returns false if
    /// there are none, or if the checkpoint does not fit.
    fn release(&mut self, shared: &Shared) -> Result<bool, WalError> {
        let (oldest, compaction, items) = {
            let state = shared.state.lock();
            if !state.can_release(self.segment) || self.room() < state.checkpoint_bytes() {
                return Ok(false);
            }
            let oldest = state.oldest_needed(self.segment);
            let compaction = state.compaction(oldest);
            let items = state.checkpoint(oldest, &compaction);
            (oldest, compaction, items)
        };
        self.write_frame(shared, FrameKind::Checkpoint, &items, &[], None)?;
        shared.state.lock().release(oldest, &compaction);
        shared.wake_spares.notify_all();
        (shared.notify)();
        Ok(true)
    }
}
