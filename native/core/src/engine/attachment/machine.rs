//! The state machine's part of an attachment: apply, results, reads.

use std::sync::atomic::Ordering;

use super::super::core::store_error;
use super::super::error::EngineError;
use super::super::queues::Answer;
use super::super::reads::Request;
use super::super::{apply, births};
use super::Attachment;
use crate::store::{Birth, OpenLoan, Peek, Scope, StoreError};

/// What `read` did.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// So many bytes stand at the front of `out`, for as many of the first frames as there was room for.
    Written(usize),
    /// Nothing was done: the answer to the first frame needs so many bytes.
    Needs(usize),
}

/// { length u32, tag u32 }, then the bytes, padded to 8.
const FRAME_HEAD_BYTES: usize = 8;

/// Values that one call looks at, whether or not they come into an answer: some 2 ms. A batch that wants more is for the read
/// threads.
const LOOK_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Attachment {
    /// See `apply::evaluate`.
    pub fn evaluate(&self, group: u32, to: u64) -> Result<bool, EngineError> {
        self.live(|core| apply::evaluate(core, group, to, &self.queues))
    }

    /// See `apply::apply`: somebody waits for it.
    pub fn apply(&self, group: u32, to: u64, results: bool) -> Result<bool, EngineError> {
        self.live(|core| apply::apply(core, group, to, results, true, &self.queues))
    }

    /// Has the apply thread begin with what `apply_late` has left to it.
    pub fn write_late(&self) -> Result<(), EngineError> {
        self.with(|core| {
            core.applying.interrupt();
            Ok(())
        })
    }

    /// See `apply::apply`: nobody does.
    pub fn apply_late(&self, group: u32, to: u64, results: bool) -> Result<bool, EngineError> {
        self.live(|core| apply::apply(core, group, to, results, false, &self.queues))
    }

    pub fn results(&self, out: &mut [u8]) -> i64 {
        self.queues.take_results(out)
    }

    pub fn answers(&self, out: &mut [u8]) -> i64 {
        self.queues.take_answers(out)
    }

    /// Answers the `ReadBatch`es in `frames` over one view of the group, in order, as long as `out` has room for what memory
    /// answers. A frame that memory cannot answer, or that is refused, gets an empty place in `out`, and an answer later.
    ///
    /// `frames` and `out`: repeated { length u32, tag u32, bytes, padding to 8 }.
    pub fn read(
        &self,
        group: u32,
        frames: &[u8],
        out: &mut [u8],
    ) -> Result<ReadOutcome, EngineError> {
        self.live(|core| {
            apply::show(core, group, &self.queues);
            let view = core.store.view(group);
            let mut scratch = self.scratch.lock();
            scratch.clear();
            let mut later = Vec::new();
            let mut largest = FRAME_HEAD_BYTES;
            let mut room = LOOK_BYTES_MAX;
            for frame in Frames(frames) {
                let start = scratch.len();
                // The next answer is likely to be as large as those before it: reading it in vain would cost as much again.
                if start > 0 && (start + largest > out.len() || room < LOOK_BYTES_MAX / 2) {
                    break;
                }
                let (tag, batch) = frame?;
                scratch.resize(start + FRAME_HEAD_BYTES, 0);
                let found = match &view {
                    None => Err(StoreError::NotHere),
                    Some(view) => {
                        let found = core.store.read_within(view, batch, &mut room, &mut scratch);
                        found.map(|done| (!done).then(|| view.clone()))
                    }
                };
                if !matches!(found, Ok(None)) {
                    scratch.truncate(start + FRAME_HEAD_BYTES);
                }
                finish_frame(&mut scratch, start, tag);
                if scratch.len() > out.len() {
                    if start == 0 {
                        return Ok(ReadOutcome::Needs(scratch.len()));
                    }
                    scratch.truncate(start);
                    break;
                }
                largest = largest.max(scratch.len() - start);
                match found {
                    Ok(None) => {}
                    Ok(Some(view)) => later.push((tag, Ok((view, batch)))),
                    Err(error) => later.push((tag, Err(store_error(&error)))),
                }
            }
            out[..scratch.len()].copy_from_slice(&scratch);
            for (tag, batch) in later {
                match batch {
                    Err(error) => self.queues.push_answer(Answer::refused(tag, &error), None),
                    Ok((view, batch)) => core.reading.ask(
                        Request::Read {
                            view,
                            batch: batch.to_vec(),
                        },
                        tag,
                        &self.queues,
                    ),
                }
            }
            Ok(ReadOutcome::Written(scratch.len()))
        })
    }

    /// One page of a scan, as an answer under `tag`.
    pub fn scan(&self, group: u32, tag: u32, request: &[u8]) -> Result<(), EngineError> {
        self.live(|core| {
            apply::show(core, group, &self.queues);
            core.reading.ask(
                Request::Scan {
                    group,
                    request: request.to_vec(),
                },
                tag,
                &self.queues,
            );
            Ok(())
        })
    }

    /// One page of the group's history, as an answer under `tag`.
    pub fn changes(&self, group: u32, tag: u32, request: &[u8]) -> Result<(), EngineError> {
        let request = request.to_vec();
        self.ask(Request::Changes { group, request }, tag)
    }

    /// See `Store::expired`; as an answer under `tag`.
    pub fn expired(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        self.ask(Request::Expired { group }, tag)
    }

    /// See `Store::weigh`; as an answer under `tag`.
    pub fn weigh(
        &self,
        group: u32,
        tag: u32,
        first: &[u8],
        bytes: usize,
    ) -> Result<(), EngineError> {
        let first = first.to_vec();
        self.ask(
            Request::Weigh {
                group,
                first,
                bytes,
            },
            tag,
        )
    }

    fn ask(&self, request: Request, tag: u32) -> Result<(), EngineError> {
        self.live(|core| {
            core.reading.ask(request, tag, &self.queues);
            Ok(())
        })
    }

    /// See `Store::loans`.
    pub fn loans(&self, group: u32) -> Result<Vec<OpenLoan>, EngineError> {
        self.with(|core| Ok(core.store.loans(group)))
    }

    /// See `Store::due_at`.
    pub fn due_at(&self, group: u32) -> Result<Option<u64>, EngineError> {
        self.with(|core| Ok(core.store.due_at(group)))
    }

    /// See `Store::pin_cut`.
    pub fn pin_cut(&self, cut: u64, group: u32) -> Result<(), EngineError> {
        self.live(|core| core.store.pin_cut(cut, group).map_err(|e| store_error(&e)))
    }

    pub fn close_cut(&self, cut: u64) -> Result<(), EngineError> {
        self.with(|core| {
            core.store.close_cut(cut);
            Ok(())
        })
    }

    pub fn close_view(&self, view: u64) -> Result<(), EngineError> {
        self.with(|core| {
            core.store.close_view(view);
            Ok(())
        })
    }

    /// A value from memory alone, as of now. The value's bytes written; -1 absent; -2 not in memory, or not yet as it was
    /// answered; -3 - n: n bytes of room are needed.
    pub fn peek(&self, group: u32, key: &[u8], out: &mut [u8]) -> Result<i64, EngineError> {
        self.live(|core| {
            if !apply::show(core, group, &self.queues) {
                return Ok(-2);
            }
            let mut scratch = self.scratch.lock();
            scratch.clear();
            match core
                .store
                .peek(group, key, &mut scratch)
                .map_err(|e| store_error(&e))?
            {
                Peek::Absent => Ok(-1),
                Peek::NotInMemory => Ok(-2),
                Peek::Found if scratch.len() > out.len() => Ok(-3 - scratch.len() as i64),
                Peek::Found => {
                    out[..scratch.len()].copy_from_slice(&scratch);
                    Ok(scratch.len() as i64)
                }
            }
        })
    }

    /// The last record that is evaluated: its results were given out, if anybody wanted them.
    pub fn evaluated(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.group(group).evaluated.load(Ordering::Acquire)))
    }

    /// Really applied.
    pub fn applied(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.group(group).applied.load(Ordering::Acquire)))
    }

    /// The last revision applied.
    pub fn revision(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.group(group).revision.load(Ordering::Acquire)))
    }

    /// The id of the cluster, as applied; zeros while it has none.
    pub fn cluster(&self, group: u32) -> Result<[u8; 16], EngineError> {
        self.with(|core| Ok(core.store.applied(group).cluster))
    }

    /// Which keys the group has, and about how many bytes they take on disk. None: it has no state here.
    pub fn place(&self, group: u32) -> Result<Option<(Scope, u64)>, EngineError> {
        self.with(|core| Ok(core.store.place(group)))
    }

    /// Groups that splits have made since the opening, each told once.
    pub fn births(&self) -> Result<Vec<Birth>, EngineError> {
        self.with(|core| Ok(core.births.take()))
    }

    /// See `births::are_untold`.
    pub fn is_birth_due(&self) -> Result<bool, EngineError> {
        self.with(|core| Ok(births::are_untold(core)))
    }

    /// Groups whose replica was removed from this node, with the highest id that was.
    pub fn removed(&self) -> Result<Vec<(u32, u64)>, EngineError> {
        self.with(|core| Ok(core.store.removed()))
    }

    /// Applied and on disk, as last looked at.
    pub fn flushed(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.store.flushed(group)))
    }

    /// How far the group is applied, and what to compare replicas by there. Reads the whole group.
    pub fn digest(&self, group: u32) -> Result<(u64, String), EngineError> {
        self.live(|core| {
            let (applied, digest) = core.store.digest(group).map_err(|e| store_error(&e))?;
            Ok((applied.index, digest))
        })
    }

    /// Starts a flush of the store in the background.
    pub fn flush(&self) -> Result<(), EngineError> {
        self.live(|core| {
            core.upkeep.ask_flush();
            Ok(())
        })
    }
}

/// Writes the head of the frame that begins at `start` and ends with `bytes`, and pads it.
fn finish_frame(bytes: &mut Vec<u8>, start: usize, tag: u32) {
    let length = bytes.len() - start - FRAME_HEAD_BYTES;
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
    bytes[start + 4..start + 8].copy_from_slice(&tag.to_le_bytes());
}

/// Iterates { length u32, tag u32, bytes, padding to 8 }: (tag, bytes).
struct Frames<'a>(&'a [u8]);

impl<'a> Iterator for Frames<'a> {
    type Item = Result<(u32, &'a [u8]), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let whole = std::mem::take(&mut self.0);
        let cut = || EngineError::bad_request("read: a frame ends behind the slab");
        let Some(head) = whole.get(..FRAME_HEAD_BYTES) else {
            return Some(Err(cut()));
        };
        let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        let tag = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
        let Some(bytes) = whole.get(FRAME_HEAD_BYTES..FRAME_HEAD_BYTES + length) else {
            return Some(Err(cut()));
        };
        self.0 = whole
            .get((FRAME_HEAD_BYTES + length).next_multiple_of(8)..)
            .unwrap_or_default();
        Some(Ok((tag, bytes)))
    }
}
