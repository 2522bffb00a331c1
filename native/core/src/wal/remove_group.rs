//! Permanently removes a Raft group's log after its replica was removed from this node.
//!
//! SAFETY: a removed log never reappears, and a later group with the same id starts empty.
//! Claim:   once the removal is durable, recovery finds only what was submitted for the group after
//!          the removal.
//! Why:     the `RemoveGroup` item is written after all earlier submissions, and no submission for
//!          the group is accepted until the item is durable. Recovery drops the group when it reads
//!          the item. Segments are deleted oldest first, so the item outlives every older frame.
//!          Later checkpoints omit the group, so it takes no space.
//! Assumes: only the writer thread removes groups from `State`, and only between two frames.
//! Tested:  tests/wal/remove_group.rs crashes at every operation, and re-creates removed groups.

use super::queue::Submission;
use super::state::State;

/// Queues the removal and returns its WAL sequence number. If the group does not exist, queues
/// nothing and returns the previous submission's number.
pub fn enqueue(state: &mut State, group_id: u32) -> u64 {
    let Some(group) = state.groups.get_mut(&group_id) else {
        return state.queue.last_seq();
    };
    // Reject further submissions, and cancel any write of the group's term and vote.
    group.is_removing = true;
    state.queue.cancel_vote(group_id);
    state.queue.push(Submission {
        removed_group: Some(group_id),
        ..Submission::default()
    })
}

/// Drops the group from memory. Called once the `RemoveGroup` item is durable.
pub fn drop_from_memory(state: &mut State, group_id: u32) {
    if let Some(group) = state.groups.remove(&group_id) {
        // Checkpoints no longer need space for the group's Raft configuration.
        state.total_conf_item_bytes -= group.conf_item_bytes;
    }
    // The group's entries no longer keep any segment from being deleted.
    for segment in state.segments.values_mut() {
        segment.contents.last_indexes.remove(&group_id);
    }
}
