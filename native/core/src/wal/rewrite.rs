//! Copies live records from the oldest segment to the end of the WAL, so that the segment can be
//! deleted.
//!
//! A record is *live* until the caller releases it with `Wal::compact`; all other records are
//! *garbage*.
//!
//! All groups share the WAL. A group that is idle, or that retains entries for an unreachable
//! follower, could pin old segments with only a few records. So when most of the WAL is garbage,
//! the live records of the oldest segment are rewritten. Rewriting starts after each rotation, and
//! its frames alternate with those of the caller's queued writes. On a full disk no rotation can
//! happen before a segment is freed, so rewriting starts as soon as it would free space.
//!
//! SAFETY: every live record is on disk at all times, and recovery finds it at the right index.
//! Claim:   rewriting does not change which entries a group has after a crash.
//! Why:     a segment is deleted only after the copies are durable. The copies are stored in
//!          `Rewrite` frames, whose records never overwrite entries during recovery (see
//!          `replay.rs`). Frames are written one at a time, so if an entry is overwritten while it
//!          is being copied, the new entry follows the copy in the WAL and wins.
//! Assumes: a group is not rewritten while a write that replaces its entries is queued: an
//!          overwrite or a snapshot installation (`Wal::rebase`). A crash would undo that write, so
//!          recovery would need the old entries, which the in-memory index no longer lists.
//! Tested:  tests/wal/rewrite.rs (against a model, with a crash at every operation, and with every
//!          bit flipped); tests/wal/rewrite_disk_full.rs.

use std::ops::Range;

use super::WalError;
use super::group::{Location, Slot};
use super::layout::FRAME_OVERHEAD_BYTES;
use super::read::{ReadRun, add_to_runs, read_run};
use super::state::State;

/// The records to copy in one frame.
#[derive(Default)]
pub struct RewriteBatch {
    /// The number of the segment from which the records are copied.
    source_segment: u64,
    records: Vec<RewriteRecord>,
    /// For each group, its id and the disk reads that fetch its records. A `ReadRun` fetches
    /// several nearby records at once. The order is that of `records`.
    runs: Vec<(u32, Vec<ReadRun>)>,
    /// (group, highest released index) of each group that has no live records left in the source
    /// segment after this batch.
    finished_groups: Vec<(u32, u64)>,
}

struct RewriteRecord {
    group: u32,
    index: u64,
    old_location: Location,
}

/// Selects the next records to copy. `active_segment` is the segment that is being appended to, and
/// has `available_bytes` left. The records total at most `bytes_max`, unless the first alone is
/// larger. Returns `None` if nothing should be rewritten now.
pub fn plan(
    state: &State,
    active_segment: u64,
    available_bytes: usize,
    bytes_max: usize,
) -> Option<RewriteBatch> {
    let segment = state.oldest_needed(active_segment);
    if segment == active_segment {
        return None;
    }
    let is_useful = match state.disk_full {
        true => frees_space(state, segment..active_segment, available_bytes, bytes_max),
        false => has_enough_garbage(state, segment..active_segment),
    };
    if !is_useful {
        return None;
    }
    let available_bytes = available_bytes.saturating_sub(FRAME_OVERHEAD_BYTES);
    let mut batch = RewriteBatch {
        source_segment: segment,
        ..RewriteBatch::default()
    };
    let mut bytes = 0;
    let tracked_segment = &state.segments[&segment];
    // `last_indexes` has the highest log index that each group has in this segment.
    for (&group_id, &last_index) in &tracked_segment.contents.last_indexes {
        let group = &state.groups[&group_id];
        if last_index <= group.released_index {
            continue;
        }
        // A write that replaces this group's entries is not durable yet. See "Assumes" at the top
        // of the file.
        if group.has_pending_overwrite(state.queue.durable_seq()) {
            return None;
        }
        let mut runs = Vec::new();
        for (index, old_location) in group.live_entries_in(segment) {
            let limit = match batch.records.is_empty() {
                true => available_bytes,
                false => available_bytes.min(bytes_max),
            };
            if bytes + old_location.length as usize > limit {
                batch.runs.push((group_id, runs));
                return (!batch.records.is_empty()).then_some(batch);
            }
            bytes += old_location.length as usize;
            add_to_runs(&mut runs, &tracked_segment.segment, index, old_location);
            batch.records.push(RewriteRecord {
                group: group_id,
                index,
                old_location,
            });
        }
        batch.runs.push((group_id, runs));
        batch.finished_groups.push((group_id, group.released_index));
    }
    // If the loop skipped every group, the segment has no live records, and copying cannot help.
    // Such a segment is still needed only because one of its groups has a `Wal::rebase` that is not
    // durable yet.
    (!batch.finished_groups.is_empty()).then_some(batch)
}

/// Returns true if the garbage in `segments` is at least as large as all live records, and at least
/// twice the largest segment. The first condition keeps rewriting from writing more bytes than the
/// caller does. The second avoids copying records that log compaction would soon release.
fn has_enough_garbage(state: &State, segments: Range<u64>) -> bool {
    let (mut total_bytes, mut largest_segment_bytes) = (0, 0);
    for (_, tracked_segment) in state.segments.range(segments) {
        // `contents.bytes` is the size of the records, and `segment.bytes` that of the file.
        total_bytes += tracked_segment.contents.bytes;
        largest_segment_bytes = largest_segment_bytes.max(tracked_segment.segment.bytes());
    }
    let groups = state.groups.values();
    let live_bytes: u64 = groups.map(|group| group.live_bytes()).sum();
    total_bytes >= live_bytes + live_bytes.max(2 * largest_segment_bytes)
}

/// Returns true if all live records of the oldest segment fit into `available_bytes` and copying
/// them frees more space than it uses. On a full disk, any other rewrite would use up the remaining
/// space without freeing a segment.
fn frees_space(
    state: &State,
    segments: Range<u64>,
    available_bytes: usize,
    bytes_max: usize,
) -> bool {
    let oldest = &state.segments[&segments.start];
    let groups = oldest.contents.last_indexes.keys();
    let live_entries = groups.flat_map(|group| state.groups[group].live_entries_in(segments.start));
    let bytes: usize = live_entries
        .map(|(_, location)| location.length as usize)
        .sum();
    // An upper bound on the number of frames needed, because any two consecutive frames together
    // hold more than `bytes_max`.
    let frame_count = 1 + 2 * bytes / bytes_max;
    let is_mostly_garbage = 2 * bytes as u64 <= oldest.contents.bytes;
    bytes + frame_count * FRAME_OVERHEAD_BYTES <= available_bytes
        && (is_mostly_garbage || has_enough_garbage(state, segments))
}

impl RewriteBatch {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Reads the records from disk, blocking the thread, and concatenates them. Errors: `Io`,
    /// `Corrupted`; neither is fatal for the WAL.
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

/// Points the in-memory index at the copies, which start at byte `offset` of `target_segment`.
/// Called once the copies are durable.
pub fn publish(state: &mut State, batch: RewriteBatch, target_segment: u64, mut offset: u32) {
    for record in batch.records {
        let (group, index, length) = (record.group, record.index, record.old_location.length);
        let old_slot = Slot::Durable(record.old_location);
        let new_location = Location::new(target_segment, offset, length);
        state
            .group_mut(group)
            .relocate(index, old_slot, new_location);
        offset += length;
        let target = state.segments.get_mut(&target_segment);
        let target = target.expect("the active segment must be registered");
        target.contents.add(group, index, length);
    }
    let source = state.segments.get_mut(&batch.source_segment);
    let source = source.expect("a segment with live records must not be retired");
    // Lower each finished group's last index in the source segment to its released index, so that
    // the group no longer keeps the segment from being deleted.
    source.contents.last_indexes.extend(batch.finished_groups);
}
