//! The one writer of segments: frames, marks, checkpoints. `rotate` has the step from one segment to the next.
//!
//! SAFETY: at most one frame is written and not yet synced.
//! Claim:   a frame that does not verify is a torn tail, unless a later frame exists: then it is damage.
//! Why:     every write is followed by a sync, and nothing is written before that sync has succeeded. So any frame
//!          after this one, however torn itself, proves that this one was durable.
//! Rests:   a sync that fails is never repeated and nothing is written after it (`fail`). The seal is the one write
//!          without a sync of its own, and no frame ever follows it in its file. A write that met a shortage is done again
//!          from its beginning, at the same place: no sync has told anybody of it.
//! Checked: tests/wal/crash.rs (a crash at every operation), tests/wal/damage.rs (every bit of a small log).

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

/// While the disk is full, so much of the last segment is for votes: who cannot write down a vote takes part in no election. A
/// small segment keeps an eighth. Records that move leave it free at any time: the disk may be full before anybody has noticed.
const KEPT_FOR_VOTES: usize = 32 * 1024;

/// What a turn of the writer came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Something was written and synced.
    Done,
    /// Nothing is to be done.
    Idle,
    /// Something waits for a spare segment.
    Blocked,
}

/// The segment that frames go into.
pub struct Active {
    pub segment: Arc<Segment>,
    pub output: Output,
    pub salt: u64,
    /// Where the next frame goes.
    pub offset: usize,
    /// Where frames end.
    pub bytes: usize,
    /// True after recovery: this segment only waits to be sealed and cut off at `offset`.
    pub recovered: bool,
}

/// Whether old segments are looked through for what keeps them from going.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    /// Not before the next segment begins.
    Done,
    Due,
    /// What waits in the queue comes first.
    Paused,
}

pub struct Writer {
    pub active: Option<Active>,
    /// Number of the last segment, 0 before the first.
    pub segment: u64,
    /// Of the next frame.
    pub sequence: u64,
    /// Commit checksum of the last frame.
    pub previous: u32,
    /// No frame covers the last one yet.
    pub uncovered: bool,
    /// The last turn met a shortage.
    pub refused: bool,
    pub sweep: Sweep,
    /// `State::needs` when a full disk was last swept.
    pub swept: u64,
}

impl Writer {
    /// Writes one frame if something waits; else frees segments; else, if `idle`, covers the last frame by a mark.
    /// After a failure, nothing. A shortage is none: the next turn tries the same again.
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
            // Room for a checkpoint stays free, so that a full disk can always be given back what nobody wants.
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

    /// Whether nothing else is to be done, so that records may move. On a full disk: nothing can be written, and no segment goes unless
    /// they move. There that is due with every change, since no new segment begins with it.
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

    /// While the disk is full, an eighth of the last segment is for records that move, so that old segments can go. But nothing of a
    /// segment that is hardly used: a record may need half of it. And nothing while an entry is on its way that replaces another:
    /// nothing moves before that is written.
    fn kept_for_moving(&self, state: &State) -> usize {
        match self.room() < self.segment_bytes() / 2 && !state.is_replacing() {
            true => self.segment_bytes() / 8,
            false => 0,
        }
    }

    fn segment_bytes(&self) -> usize {
        self.active.as_ref().map_or(0, |active| active.bytes)
    }

    /// Bytes that frames may still take, the seal's aside.
    fn room(&self) -> usize {
        match &self.active {
            Some(active) if !active.recovered => active
                .bytes
                .saturating_sub(active.offset + FRAME_OVERHEAD_BYTES),
            _ => 0,
        }
    }

    fn write_batch(&mut self, shared: &Shared, frame: Frame) -> Result<Turn, WalError> {
        let start = self.active.as_ref().expect("room means a segment").offset;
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

    /// Writes some records again that keep the oldest segment from going. False: there are none, or it is not worth it.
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
                return Ok(false); // whoever needs them finds out what is wrong
            };
            let active = self.active.as_ref().expect("there is room");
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
        let active = self.active.as_mut().expect("frames need a segment");
        let views = records
            .iter()
            .flat_map(|part| record::records_trusted(part));
        let checksums = views.map(|view| view.expect("checked by submit").checksum());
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

    /// Frees segments by a checkpoint in the active one. False if there is nothing to free, or no room.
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
