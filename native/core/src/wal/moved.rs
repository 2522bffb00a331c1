//! Records that keep old segments from going are written again at the end of the log, so that the segments can go.
//!
//! All groups share the log. One that rests, or waits for a member that is away, would keep everybody's segments with its few
//! records. So when most of the log is of no use to anybody, what is still needed of its oldest segment moves: with each new
//! segment, a frame at a time, and behind what waits. On a full disk there is no new segment before an old one goes: there it
//! moves as soon as that frees space.
//!
//! SAFETY: a record that somebody needs is on disk at every moment, and recovery finds it in its place.
//! Claim:   after a crash each group has the entries that it had, wherever they lie.
//! Why:     a segment counts as free only when the copies are durable. They stand in frames of their own kind, whose records
//!          replace nothing when the log is read (`Rebuild`). An entry that is replaced while it moves is replaced in the log
//!          as well, behind its copy, since the frames are written one after the other.
//! Rests:   a group is left alone while a replacement, or a new beginning, of its log is on its way to the disk: until then,
//!          the old entries count, though they are not among those that are submitted.
//! Checked: tests/wal/moved.rs: the plain model, crashes at every operation, every bit of a small log;
//!          tests/wal/moved_full.rs.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::WalError;
use super::group::Location;
use super::layout::FRAME_OVERHEAD_BYTES;
use super::read::{Run, add_to_runs, read_run};
use super::state::State;

/// What moves in one frame.
#[derive(Default)]
pub struct Moving {
    /// The segment that it is to leave.
    segment: u64,
    records: Vec<MovingRecord>,
    /// Where they lie, in the same order, by group.
    runs: Vec<(u32, Vec<Run>)>,
    /// Groups of which nothing that is needed stays behind; and the index up to which their entries are not needed.
    done: Vec<(u32, u64)>,
}

struct MovingRecord {
    group: u32,
    index: u64,
    from: Location,
}

/// What is to move next, into the last `room` bytes of the segment `newest`, which is written now. As in other frames, no further
/// record goes beyond `bytes_max`. None: nothing, or not now.
pub fn gather(state: &State, newest: u64, room: usize, bytes_max: usize) -> Option<Moving> {
    let segment = state.oldest_needed(newest);
    if segment == newest {
        return None;
    }
    let is_useful = match state.disk_full {
        true => frees_space(state, segment..newest, room, bytes_max),
        false => is_worth_it(state, segment..newest),
    };
    if !is_useful {
        return None;
    }
    let room = room.saturating_sub(FRAME_OVERHEAD_BYTES);
    let mut moving = Moving {
        segment,
        ..Moving::default()
    };
    let mut bytes = 0;
    let entry = &state.segments[&segment];
    for (&number, &last) in &entry.contents.last {
        let group = &state.groups[&number];
        if last <= group.wanted {
            continue;
        }
        if group.is_replacing(state.durable) {
            return None;
        }
        let mut runs = Vec::new();
        for (index, from) in group.needed_in(segment as u32) {
            let limit = match moving.records.is_empty() {
                true => room,
                false => room.min(bytes_max),
            };
            if bytes + from.length as usize > limit {
                moving.runs.push((number, runs));
                return (!moving.records.is_empty()).then_some(moving);
            }
            bytes += from.length as usize;
            add_to_runs(&mut runs, &entry.segment, index, from);
            moving.records.push(MovingRecord {
                group: number,
                index,
                from,
            });
        }
        moving.runs.push((number, runs));
        moving.done.push((number, group.wanted));
    }
    // None: only a new beginning that is on its way keeps the segment.
    (!moving.done.is_empty()).then_some(moving)
}

/// Only where at least half of all records is of no use, and more than fits into two segments: so nothing moves that would soon
/// be free by itself, and no more is written again than is written anew.
fn is_worth_it(state: &State, segments: Range<u64>) -> bool {
    let (mut written, mut largest) = (0, 0);
    for (_, entry) in state.segments.range(segments) {
        written += entry.contents.bytes;
        largest = largest.max(entry.segment.bytes.load(Ordering::Relaxed));
    }
    let groups = state.groups.values();
    let needed: u64 = groups.map(|group| group.needed_bytes()).sum();
    written >= needed + needed.max(2 * largest)
}

/// Whether all that is needed of the oldest segment fits into `room`, and takes less than it gives back. While the disk is full, nothing
/// else moves: it would take the last room and free nothing.
fn frees_space(state: &State, segments: Range<u64>, room: usize, bytes_max: usize) -> bool {
    let oldest = &state.segments[&segments.start];
    let groups = oldest.contents.last.keys();
    let needed = groups.flat_map(|group| state.groups[group].needed_in(segments.start as u32));
    let bytes: usize = needed.map(|(_, entry)| entry.length as usize).sum();
    let frames = 1 + 2 * bytes / bytes_max; // two that follow each other hold more than `bytes_max`
    let is_mostly_free = 2 * bytes as u64 <= oldest.contents.bytes;
    bytes + frames * FRAME_OVERHEAD_BYTES <= room
        && (is_mostly_free || is_worth_it(state, segments))
}

impl Moving {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The records, one behind the other. Blocks. Errors: `Io`, `Damaged`; neither is latched.
    pub fn read(&self) -> Result<Vec<u8>, WalError> {
        let mut bytes = Vec::new();
        for (group, runs) in &self.runs {
            for run in runs {
                read_run(*group, run, &mut bytes)?;
            }
        }
        Ok(bytes)
    }
}

/// The records are durable at byte `offset` of segment `to`, and on.
pub fn publish(state: &mut State, moving: Moving, to: u64, mut offset: u32) {
    let Moving {
        segment,
        records,
        done,
        ..
    } = moving;
    for MovingRecord { group, index, from } in records {
        let known = state.groups.get_mut(&group).expect("it has records");
        let place = Location {
            segment: to as u32,
            offset,
            ..from
        };
        known.relocate(index, from, place);
        offset += from.length;
        let entry = state.segments.get_mut(&to).expect("it is written now");
        entry.contents.add(group, index, from.length);
    }
    let entry = state.segments.get_mut(&segment);
    let entry = entry.expect("what is needed stays");
    entry.contents.last.extend(done);
}
