//! Copies live records from the oldest segment to the end of the WAL, so that the segment can be
//! deleted.
//!
//! All groups share the WAL. A group that is idle, or that retains entries for an unreachable
//! follower, could pin old segments with only a few records. So when most of the WAL is garbage,
//! the live records of the oldest segment are rewritten. Rewriting starts after each rotation, and
//! alternates frame by frame with queued submissions. On a full disk no rotation can happen before
//! a segment is freed, so rewriting starts as soon as it would free space.
//!
//! SAFETY: every live record is on disk at all times, and recovery finds it at the right index.
//! Claim:   rewriting does not change which entries a group has after a crash.
//! Why:     a segment is released only after the copies are durable. The copies are stored in
//!          `Rewrite` frames, whose records never overwrite entries during recovery (see
//!          `Rebuild`). Frames are written one at a time, so if an entry is overwritten while it is
//!          being copied, the new entry follows the copy in the WAL and wins.
//! Assumes: a group is not rewritten while an overwrite or a base for it is queued. Until that is
//!          durable, recovery needs the old entries, which the submitted state no longer lists.
//! Tested:  tests/wal/moved.rs (against a model, with a crash at every operation, and with every
//!          bit flipped); tests/wal/moved_full.rs.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::WalError;
use super::group::Location;
use super::layout::FRAME_OVERHEAD_BYTES;
use super::read::{Run, add_to_runs, read_run};
use super::state::State;

/// The records to copy in one frame.
#[derive(Default)]
pub struct Moving {
    /// The source segment.
    segment: u64,
    records: Vec<MovingRecord>,
    /// The disk reads that fetch `records`, in the same order, by group.
    runs: Vec<(u32, Vec<Run>)>,
    /// (group, released index) of each group that has no live records left in the source segment
    /// after this batch.
    done: Vec<(u32, u64)>,
}

struct MovingRecord {
    group: u32,
    index: u64,
    from: Location,
}

/// Selects the next records to copy into the remaining `available_bytes` of the active segment.
/// Only the first record may make the frame exceed `bytes_max`. Returns `None` if nothing should be
/// rewritten now.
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
    // If no group finished, the segment is pinned only by a queued base.
    (!moving.done.is_empty()).then_some(moving)
}

/// Returns true if garbage makes up at least half of all record bytes and at least two segments'
/// worth. This avoids copying records that compaction would soon release, and keeps the rewritten
/// bytes below the newly written bytes.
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

/// Returns true if all live records of the oldest segment fit into `available_bytes` and copying
/// them frees more space than it uses. On a full disk, any other rewrite would use up the remaining
/// space without freeing a segment.
fn frees_space(state: &State, segments: Range<u64>, room: usize, bytes_max: usize) -> bool {
    let oldest = &state.segments[&segments.start];
    let groups = oldest.contents.last.keys();
    let needed = groups.flat_map(|group| state.groups[group].needed_in(segments.start as u32));
    let bytes: usize = needed.map(|(_, entry)| entry.length as usize).sum();
    // An upper bound: any two consecutive frames together hold more than `bytes_max`.
    let frames = 1 + 2 * bytes / bytes_max;
    let is_mostly_free = 2 * bytes as u64 <= oldest.contents.bytes;
    bytes + frames * FRAME_OVERHEAD_BYTES <= room
        && (is_mostly_free || is_worth_it(state, segments))
}

impl Moving {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Reads and concatenates the records. Blocks. Errors: `Io`, `Corrupted`; neither is fatal for
    /// the WAL.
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

/// Updates the records' locations once their copies are durable, starting at byte `offset` of
/// `target_segment`.
pub fn publish(state: &mut State, moving: Moving, to: u64, mut offset: u32) {
    let Moving {
        segment,
        records,
        done,
        ..
    } = moving;
    for MovingRecord { group, index, from } in records {
        let known = state.groups.get_mut(&group).expect("the group of a rewritten record must exist");
        let place = Location {
            segment: to as u32,
            offset,
            ..from
        };
        known.relocate(index, from, place);
        offset += from.length;
        let entry = state.segments.get_mut(&to).expect("the active segment must be registered");
        entry.contents.add(group, index, from.length);
    }
    let entry = state.segments.get_mut(&segment);
    let entry = entry.expect("a segment with live records must not be released");
    entry.contents.last.extend(done);
}
