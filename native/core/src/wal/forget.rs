//! Permanently removes a group's log after its replica was removed.
//!
//! SAFETY: a removed log never reappears, and a later group with the same id starts empty.
//! Claim:   once the removal is durable, recovery finds only what was submitted for the group after
//!          the removal.
//! Why:     the `RemoveGroup` item is written after all earlier submissions, and no submission for
//!          the group is accepted until the item is durable. Recovery drops the group when it reads
//!          the item. Segments are deleted oldest first, so the item outlives every older frame.
//!          Later checkpoints omit the group, so it takes no space.
//! Assumes: only the writer removes groups from `State`, and only between two frames.
//! Tested:  tests/wal/forget.rs crashes at every operation, and re-creates removed groups.

use std::sync::Arc;

use super::WalError;
use super::damage::Note;
use super::shared::Shared;
use super::state::{Queued, State};

/// Queues the removal and returns its WAL sequence number. Returns the last assigned number if the
/// group does not exist.
pub fn accept(state: &mut State, number: u32) -> u64 {
    let Some(group) = state.groups.get_mut(&number) else {
        return state.ticket;
    };
    group.is_going = true;
    state.urgent.retain(|urgent| *urgent != number);
    state.ticket += 1;
    state.queue.push_back(Queued {
        ticket: state.ticket,
        bytes: Arc::default(),
        base: None,
        gone: Some(number),
        records: Vec::new(),
        first_serial: state.serial + 1,
        done: 0,
        commits: Vec::new(),
        confs: Vec::new(),
    });
    state.ticket
}

/// Returns an error if any of `groups` is being removed.
pub fn check(state: &State, mut groups: impl Iterator<Item = u32>) -> Result<(), WalError> {
    let is_going = |group: &u32| state.groups.get(group).is_some_and(|group| group.is_going);
    match groups.find(is_going) {
        None => Ok(()),
        Some(group) => Err(WalError::Invalid {
            group,
            index: 0,
            reason: "the group is being removed",
        }),
    }
}

/// Drops the group from memory. Called once the `RemoveGroup` item is durable.
pub fn publish(state: &mut State, number: u32) {
    if let Some(group) = state.groups.remove(&number) {
        state.conf_items_bytes -= group.conf_item_bytes;
    }
    for segment in state.segments.values_mut() {
        segment.contents.last.remove(&number);
    }
}

/// Removes the group from the repair state. Blocks until the change is durable.
pub fn forget_damage(shared: &Shared, number: u32) -> Result<(), WalError> {
    let mut held = shared.note.lock();
    let Some(note) = held.as_ref() else {
        return Ok(());
    };
    if !note.groups.iter().any(|told| told.group == number) {
        return Ok(());
    }
    let mut groups = note.groups.clone();
    groups.retain(|told| told.group != number);
    let note = Note {
        groups,
        ..note.clone()
    };
    note.write(&*shared.fs, &shared.dir)?;
    *held = Some(note);
    Ok(())
}
