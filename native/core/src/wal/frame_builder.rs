//! Builds the next frame from queued submissions, and updates the in-memory state once the frame is
//! durable.
//!
//! To *publish* a frame is to note in `State` that it is durable.
//!
//! SAFETY: the term and vote are written ahead of queued records, but the commit index is not.
//! Claim:   after a crash, the commit index covers only entries that the caller had committed.
//! Why:     writing a later term or vote early only makes this replica reject more requests. A
//!          commit index written early could cover an old entry that a queued record is about to
//!          replace, and recovery would treat the old entry as committed. So an early hard state
//!          carries the commit index that is already durable, and each new commit index is written
//!          with the last record of its submission.
//! Assumes: terms never decrease, and the vote never changes within a term. `submit` rejects a
//!          violation of either.
//! Tested:  tests/wal/votes.rs (a_vote_that_overtakes_entries_carries_the_old_commit_index).

use std::ops::Range;
use std::sync::Arc;

use super::group::Location;
use super::items::{BASE_BYTES, HARD_STATE_BYTES, Item, REMOVE_GROUP_BYTES, Rebase};
use super::layout::{FRAME_OVERHEAD_BYTES, IndexRange};
use super::queue::{QueuedConf, Submission};
use super::remove_group;
use super::state::State;
use super::types::HardState;
use crate::debug_invariant;
use crate::record::Header;

/// The contents of one frame. The record bytes are shared with the queue, not copied.
#[derive(Default)]
pub struct Frame {
    /// The encoded items.
    pub items: Vec<u8>,
    /// (buffer, byte range) of the records from each submission.
    pub record_slices: Vec<(Arc<Vec<u8>>, Range<usize>)>,
    /// Total size of the items and records.
    pub body_bytes: usize,
    /// `None` unless the records all belong to one group.
    pub index_range: Option<IndexRange>,
    has_several_groups: bool,
    hard_states: Vec<(u32, HardState)>,
    confs: Vec<QueuedConf>,
    bases: Vec<Rebase>,
    removed_groups: Vec<u32>,
    /// Number of submissions at the front of the queue that this frame completes.
    complete_submissions: usize,
    /// Number of records included from the submission after the completed ones.
    partial_records: usize,
    /// Once this frame is durable, so are the terms and votes of all submissions up to this
    /// WAL sequence number.
    covered_votes_seq: u64,
}

pub enum NextFrame {
    /// The queue is empty.
    Idle,
    /// The queue is not empty, but its first record or item does not fit.
    DoesNotFit,
    Frame(Box<Frame>),
}

/// Builds the next frame, of at most `available_bytes`, without modifying `state`. The last
/// `reserved_bytes` of that space are kept for items, so that votes can still be written on a full
/// disk. Records after the first are added only while the body stays within `soft_limit_bytes`.
pub fn build(
    state: &State,
    available_bytes: usize,
    reserved_bytes: usize,
    soft_limit_bytes: usize,
) -> NextFrame {
    if state.queue.submissions().is_empty() && state.queue.votes().is_empty() {
        return NextFrame::Idle;
    }
    let pending_votes_bytes = state.queue.votes().len() * HARD_STATE_BYTES;
    let Some(hard_limit_bytes) = available_bytes
        .checked_sub(FRAME_OVERHEAD_BYTES)
        .filter(|max| pending_votes_bytes <= *max)
    else {
        return NextFrame::DoesNotFit;
    };
    let mut frame = Frame {
        covered_votes_seq: state.queue.last_seq(),
        ..Frame::default()
    };
    // `votes` lists the groups with a new term or vote. These overtake the queue, so they
    // carry the old commit index (see SAFETY).
    for &group in state.queue.votes() {
        let commit = state.groups[&group].persisted.hard_state.commit;
        frame.set_hard_state(state, group, commit);
    }
    for submission in state.queue.submissions() {
        // Recovery applies a frame's items before its records, so a base or a removal must not
        // share a frame with records that were submitted earlier.
        let resets_log = submission.base.is_some() || submission.removed_group.is_some();
        if resets_log && !frame.record_slices.is_empty() {
            break;
        }
        frame.partial_records = frame.add_records(
            submission,
            hard_limit_bytes.saturating_sub(reserved_bytes),
            soft_limit_bytes,
        );
        if submission.durable_records + frame.partial_records < submission.records.len()
            || !frame.add_items(state, submission, hard_limit_bytes)
        {
            break;
        }
        frame.complete_submissions += 1;
        frame.partial_records = 0;
        if frame.body_bytes >= soft_limit_bytes {
            break;
        }
    }
    if frame.body_bytes == 0 {
        return NextFrame::DoesNotFit;
    }
    frame.encode_items();
    NextFrame::Frame(Box::new(frame))
}

impl Frame {
    /// Adds as many unwritten records of `submission` as fit. Returns their number. The body never
    /// exceeds `hard_limit_bytes`, and only its first record may make it exceed `soft_limit_bytes`.
    fn add_records(
        &mut self,
        submission: &Submission,
        hard_limit_bytes: usize,
        soft_limit_bytes: usize,
    ) -> usize {
        let unwritten = &submission.records[submission.durable_records..];
        let mut count = 0;
        for record in unwritten {
            let first = self.record_slices.is_empty() && count == 0;
            let limit_bytes = if first {
                hard_limit_bytes
            } else {
                hard_limit_bytes.min(soft_limit_bytes)
            };
            if self.body_bytes + record.length as usize > limit_bytes {
                break;
            }
            self.body_bytes += record.length as usize;
            self.extend_index_range(&record.header);
            count += 1;
        }
        if count > 0 {
            let (first, last) = (&unwritten[0], &unwritten[count - 1]);
            let range = first.offset as usize..(last.offset + last.length) as usize;
            self.record_slices.push((submission.bytes.clone(), range));
        }
        count
    }

    /// Adds the items that are written with the last record of `submission`. Returns false if they
    /// do not fit.
    fn add_items(
        &mut self,
        state: &State,
        submission: &Submission,
        hard_limit_bytes: usize,
    ) -> bool {
        let items_bytes = submission.commit_and_conf_bytes()
            + submission.base.map_or(0, |_| BASE_BYTES)
            + submission.removed_group.map_or(0, |_| REMOVE_GROUP_BYTES);
        if self.body_bytes + items_bytes > hard_limit_bytes {
            return false;
        }
        // `set_hard_state` counts the hard states, because the frame may already contain some.
        self.body_bytes += items_bytes - submission.commits.len() * HARD_STATE_BYTES;
        self.bases.extend(submission.base);
        self.removed_groups.extend(submission.removed_group);
        self.confs.extend(submission.confs.iter().cloned());
        for &(group, commit) in &submission.commits {
            self.set_hard_state(state, group, commit);
        }
        true
    }

    /// Sets the group's hard state in this frame, from `commit` and the most recently submitted
    /// term and vote.
    fn set_hard_state(&mut self, state: &State, group: u32, commit: u64) {
        let HardState { term, vote, .. } = state.groups[&group].submitted_hard_state;
        let hard_state = HardState { term, vote, commit };
        match self.hard_states.iter_mut().find(|(id, _)| *id == group) {
            Some(entry) => entry.1 = hard_state,
            None => {
                self.hard_states.push((group, hard_state));
                self.body_bytes += HARD_STATE_BYTES;
            }
        }
    }

    fn extend_index_range(&mut self, &Header { group, index, .. }: &Header) {
        let (first, last) = (index, index);
        self.index_range = match self.index_range {
            None if !self.has_several_groups => Some(IndexRange { group, first, last }),
            Some(range) if range.group == group => {
                let (first, last) = (range.first.min(index), range.last.max(index));
                Some(IndexRange { group, first, last })
            }
            _ => {
                self.has_several_groups = true;
                None
            }
        };
    }

    fn encode_items(&mut self) {
        for &(group, state) in &self.hard_states {
            Item::HardState { group, state }.encode(&mut self.items);
        }
        for &(group, index, ref conf) in &self.confs {
            Item::Conf { group, index, conf }.encode(&mut self.items);
        }
        for &rebase in &self.bases {
            Item::Base(rebase).encode(&mut self.items);
        }
        for &group in &self.removed_groups {
            Item::RemoveGroup { group }.encode(&mut self.items);
        }
    }
}

/// Removes a durable frame's contents from the queue, and notes where each record is on disk. The
/// frame's records start at byte `offset` of `segment`.
pub fn publish(state: &mut State, frame: Frame, segment: u64, mut offset: u32) {
    let first_offset = offset;
    for _ in 0..frame.complete_submissions {
        let submission = &state.queue.submissions()[0];
        let count = submission.records.len() - submission.durable_records;
        debug_invariant!(
            offset == first_offset
                || submission.base.is_none() && submission.removed_group.is_none(),
            "a base or a removal must not follow records in its frame"
        );
        if let Some(base) = submission.base {
            publish_base(state, base);
        }
        publish_records(state, count, segment, &mut offset);
        state.queue.pop_durable();
    }
    if frame.partial_records > 0 {
        publish_records(state, frame.partial_records, segment, &mut offset);
    }
    for (group, hard_state) in frame.hard_states {
        let persisted = &mut state.group_mut(group).persisted.hard_state;
        let keeps_vote = persisted.vote.is_none() || persisted.vote == hard_state.vote;
        assert!(
            hard_state.term > persisted.term || hard_state.term == persisted.term && keeps_vote,
            "a durable term must not decrease, nor its vote change (group {group})"
        );
        *persisted = hard_state;
    }
    for (group, index, conf) in frame.confs {
        state.group_mut(group).persisted.conf = Some((index, conf));
    }
    for Rebase { group, base, .. } in frame.bases {
        let commit = &mut state.group_mut(group).persisted.hard_state.commit;
        *commit = base.index.max(*commit);
    }
    for group in frame.removed_groups {
        remove_group::drop_from_memory(state, group);
    }
    // A group stays in `queue.votes()` if its term or vote changed again while the frame was being
    // written.
    let State { queue, groups, .. } = state;
    queue.on_votes_durable(frame.covered_votes_seq, |group| {
        let group = &groups[group];
        let (submitted, persisted) = (group.submitted_hard_state, group.persisted.hard_state);
        (submitted.term, submitted.vote) != (persisted.term, persisted.vote)
    });
}

fn publish_base(state: &mut State, queued: Rebase) {
    let group_log = state.group_mut(queued.group);
    // A group tracks its submitted log and its durable log separately. Queuing the base updated the
    // first. This updates the second.
    group_log.on_base_durable(&queued.base, queued.keeps_entries);
    if !queued.keeps_entries {
        // The base discards the group's whole log, including entries above the base's index, so no
        // segment holds live entries of the group any more.
        for segment in state.segments.values_mut() {
            segment.contents.last_indexes.remove(&queued.group);
        }
    }
}

/// Publishes the next `count` records of the first queued submission.
fn publish_records(state: &mut State, count: usize, segment: u64, offset: &mut u32) {
    let submission = state.queue.advance(count);
    let tracked_segment = state
        .segments
        .get_mut(&segment)
        .expect("the active segment must be registered");
    for position in submission.durable_records - count..submission.durable_records {
        let record = &submission.records[position];
        let (header, length) = (&record.header, record.length);
        tracked_segment
            .contents
            .add(header.group, header.index, length);
        let group = state
            .groups
            .get_mut(&header.group)
            .expect("the group of a record must exist");
        // The serial number distinguishes this record from a later one that overwrote the same
        // index.
        let serial = submission.first_serial + position as u64;
        let location = Location::new(segment, *offset, length);
        group.set_location(header.index, serial, location);
        group.persisted.set_last_entry(header);
        *offset += length;
    }
}
