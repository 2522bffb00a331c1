//! The state machine methods of `EngineHandle`: apply, command results and reads.

use std::sync::atomic::Ordering;

use super::super::core::store_error;
use super::super::error::EngineError;
use super::super::queues::Answer;
use super::super::reads::Request;
use super::super::{apply, births};
use super::Attachment;
use crate::store::{Birth, OpenLoan, Peek, Scope, StoreError};

/// The outcome of `EngineHandle::read`.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// This many bytes were written to `out`. They hold the responses to a prefix of the request
    /// frames.
    Written(usize),
    /// Nothing was done, because the first response needs an `out` of this many bytes.
    Needs(usize),
}

/// A frame starts with `{ length u32, tag u32 }`. The payload follows, padded to a multiple of 8
/// bytes.
const FRAME_HEAD_BYTES: usize = 8;

/// Maximum value bytes that one `read` call examines on the caller's thread (about 2 ms of work). A
/// batch that needs more goes to the read threads.
const LOOK_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Attachment {
    /// See `apply::execute`.
    pub fn evaluate(&self, group: u32, to: u64) -> Result<bool, EngineError> {
        self.live(|core| apply::evaluate(core, group, to, &self.queues))
    }

    /// Applies urgently, because a caller is waiting. See `apply::apply`.
    pub fn apply(&self, group: u32, to: u64, results: bool) -> Result<bool, EngineError> {
        self.live(|core| apply::apply(core, group, to, results, true, &self.queues))
    }

    /// Wakes the apply thread to start the work that `apply_deferred` has queued.
    pub fn write_late(&self) -> Result<(), EngineError> {
        self.with(|core| {
            core.applying.interrupt();
            Ok(())
        })
    }

    /// Applies without urgency; `start_deferred_apply` starts the work. See `apply::apply`.
    pub fn apply_late(&self, group: u32, to: u64, results: bool) -> Result<bool, EngineError> {
        self.live(|core| apply::apply(core, group, to, results, false, &self.queues))
    }

    pub fn results(&self, out: &mut [u8]) -> i64 {
        self.queues.take_results(out)
    }

    pub fn answers(&self, out: &mut [u8]) -> i64 {
        self.queues.take_answers(out)
    }

    /// Runs the `ReadBatch`es in `frames` in order, on one read snapshot of the group, until `out`
    /// is full. A batch that fails or cannot be served from memory gets an empty frame in `out`,
    /// and its response arrives later through `take_responses`.
    ///
    /// Both `frames` and `out` are sequences of `{ length u32, tag u32, bytes, padding to 8 }`.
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
                // Stop early if the next response probably does not fit, judging by the largest so
                // far. Otherwise the batch would be read twice.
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

    /// Requests one page of a scan. The page arrives as a response with `tag`.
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

    /// Requests one page of the group's change log. The page arrives as a response with `tag`.
    pub fn changes(&self, group: u32, tag: u32, request: &[u8]) -> Result<(), EngineError> {
        let request = request.to_vec();
        self.ask(Request::Changes { group, request }, tag)
    }

    /// Requests a `CommandBatch` that deletes expired keys. It arrives as a response with `tag`.
    pub fn expired(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        self.ask(Request::Expired { group }, tag)
    }

    /// Measures about `bytes` of keys and values, starting at `start_key`. The live size and the
    /// last key arrive as a response with `tag`.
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

    /// Returns the applied transaction locks in which the group is the participant or the
    /// coordinator.
    pub fn loans(&self, group: u32) -> Result<Vec<OpenLoan>, EngineError> {
        self.with(|core| Ok(core.store.loans(group)))
    }

    /// Returns the log time before which no key of the group expires, or `None` if no key has a
    /// TTL.
    pub fn due_at(&self, group: u32) -> Result<Option<u64>, EngineError> {
        self.with(|core| Ok(core.store.due_at(group)))
    }

    /// Adds the group's current state to the cross-shard snapshot `snapshot_id`.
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

    /// Reads a value from memory only, into `out`. Returns the value's length, or:
    /// - -1 if the key does not exist;
    /// - -2 if the value is not in memory, or acknowledged writes are not yet visible;
    /// - -3 - n if `out` needs n bytes.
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

    /// Returns the index of the last executed entry. Its results have been queued, if they were
    /// requested.
    pub fn evaluated(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.group(group).evaluated.load(Ordering::Acquire)))
    }

    /// Returns the index of the last entry written to RocksDB.
    pub fn applied(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.group(group).applied.load(Ordering::Acquire)))
    }

    /// Returns the last applied revision.
    pub fn revision(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.group(group).revision.load(Ordering::Acquire)))
    }

    /// Returns the applied cluster id. All zeros if the cluster has no id yet.
    pub fn cluster(&self, group: u32) -> Result<[u8; 16], EngineError> {
        self.with(|core| Ok(core.store.applied(group).cluster))
    }

    /// Returns the group's key range and its approximate size on disk, or `None` if the group has
    /// no state on this node.
    pub fn place(&self, group: u32) -> Result<Option<(Scope, u64)>, EngineError> {
        self.with(|core| Ok(core.store.place(group)))
    }

    /// Returns the groups that splits have created since the previous call.
    pub fn births(&self) -> Result<Vec<Birth>, EngineError> {
        self.with(|core| Ok(core.births.take()))
    }

    /// See `split::has_unreported_child`.
    pub fn is_birth_due(&self) -> Result<bool, EngineError> {
        self.with(|core| Ok(births::are_untold(core)))
    }

    /// Returns each group whose replica was removed from this node, with the highest removed
    /// replica id.
    pub fn removed(&self) -> Result<Vec<(u32, u64)>, EngineError> {
        self.with(|core| Ok(core.store.removed()))
    }

    /// Returns the last index that the store is known to have flushed to disk.
    pub fn flushed(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.store.flushed(group)))
    }

    /// Returns the applied index and a hash of the group's state at that index, for comparing
    /// replicas. Reads all of the group's data.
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

/// Fills in the header of the last frame in `bytes`, which begins at `start`, and pads the frame.
fn finish_frame(bytes: &mut Vec<u8>, start: usize, tag: u32) {
    let length = bytes.len() - start - FRAME_HEAD_BYTES;
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
    bytes[start + 4..start + 8].copy_from_slice(&tag.to_le_bytes());
}

/// Iterates over `{ length u32, tag u32, bytes, padding to 8 }` frames, yielding `(tag, bytes)`.
struct Frames<'a>(&'a [u8]);

impl<'a> Iterator for Frames<'a> {
    type Item = Result<(u32, &'a [u8]), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let whole = std::mem::take(&mut self.0);
        let cut = || EngineError::bad_request("read: a frame extends past the end of the buffer");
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
