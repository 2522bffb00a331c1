//! A group's log goes for ever: its replica was removed.
//!
//! SAFETY: nothing of a removed log ever comes back, and whatever begins under the same number is new.
//! Claim:   once the ticket is durable, recovery finds the group as if there had never been one; or only what came later.
//! Why:     the item that says so stands behind everything that was submitted before, and nothing is taken for the group between
//!          its submission and its frame. Recovery forgets the group where it meets the item. That item stays as long as any
//!          older frame, since segments go from the oldest on. Later checkpoints do not know the group, so it costs nothing.
//! Rests:   only the one that writes takes groups away, between two of its frames.
//! Checked: tests/wal/forget.rs: crashes at every operation, with groups that come back.

use std::sync::Arc;

use super::WalError;
use super::damage::Note;
use super::shared::Shared;
use super::state::{Queued, State};

/// Queues it. Returns the ticket; that of the last batch if there is no such group.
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

/// Refuses what is submitted for a group that is going.
pub fn check(state: &State, mut groups: impl Iterator<Item = u32>) -> Result<(), WalError> {
    let is_going = |group: &u32| state.groups.get(group).is_some_and(|group| group.is_going);
    match groups.find(is_going) {
        None => Ok(()),
        Some(group) => Err(WalError::Invalid {
            group,
            index: 0,
            reason: "its group is being removed",
        }),
    }
}

/// The item is durable.
pub fn publish(state: &mut State, number: u32) {
    if let Some(group) = state.groups.remove(&number) {
        state.conf_items_bytes -= group.conf_item_bytes;
    }
    for segment in state.segments.values_mut() {
        segment.contents.last.remove(&number);
    }
}

/// A damage that was noted has nothing to tell of the group any more. Durable on return. Blocks.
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
