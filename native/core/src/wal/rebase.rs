//! Makes a group's log start after the last entry of a snapshot. That entry is called the *base*.
//!
//! SAFETY: a base drops exactly the entries that Raft allows a snapshot to replace, both before and
//! after a crash.
//! Claim:   if the log contains the base entry (same index and term), the entries after it are
//!          kept. Otherwise all entries are dropped. Recovery reaches the same result. The hard
//!          state is unchanged, except that the commit index is raised to the base.
//! Why:     whether to keep the entries is decided here, where the whole log is known, and the
//!          decision is stored in the item. Recovery could not always decide, because the segment
//!          with the base entry may have been deleted. Items precede records in a frame, and a base
//!          never shares a frame with earlier records (`frame_builder::build`), so recovery applies
//!          both in submission order. Until the base is durable, checkpoints describe the old log,
//!          and no segment with entries of the group is deleted (`State::oldest_needed`).
//! Assumes: the engine makes the snapshot's state durable before it submits the base.
//! Tested:  tests/wal/rebase.rs (against a model, with a crash at every operation, and with every
//!          bit flipped).

use std::sync::Arc;

use super::WalError;
use super::forget;
use super::state::{Queued, QueuedBase, State};
use super::submit::{Ends, check_checkpoint};
use super::types::{Base, Batch};

/// Validates and queues a base, and returns its WAL sequence number. `conf` is (index,
/// `ConfState`), and is stored unless the kept entries have a newer configuration.
pub fn accept(
    state: &mut State,
    number: u32,
    base: Base,
    conf: Option<(u64, Vec<u8>)>,
    segment_bytes: u64,
) -> Result<u64, WalError> {
    forget::check(state, std::iter::once(number))?;
    let keeps = check(state, number, &base)?;
    let conf = conf.filter(|(index, _)| !keeps || known_conf(state, number) <= Some(*index));
    let batch = Batch {
        confs: conf
            .into_iter()
            .map(|(index, conf)| (number, index, conf))
            .collect(),
        ..Batch::default()
    };
    let ends = Ends::from([(number, (base.index, base.term))]);
    check_checkpoint(state, &batch, &ends, segment_bytes)?;
    let group = state.groups.entry(number).or_default();
    group.begin_behind(&base, keeps);
    let mut confs = Vec::new();
    for (number, index, conf) in batch.confs {
        state.expect_conf(number, conf.len());
        confs.push((number, index, Arc::from(conf)));
    }
    state.ticket += 1;
    state.queue.push_back(Queued {
        ticket: state.ticket,
        bytes: Arc::default(),
        base: Some(QueuedBase {
            group: number,
            base,
            keeps,
        }),
        gone: None,
        records: Vec::new(),
        first_serial: state.serial + 1,
        done: 0,
        commits: Vec::new(),
        confs,
    });
    Ok(state.ticket)
}

/// Validates the base. Returns true if the entries after it are kept.
fn check(state: &State, number: u32, base: &Base) -> Result<bool, WalError> {
    let refuse = |reason| {
        Err(WalError::Invalid {
            group: number,
            index: base.index,
            reason,
        })
    };
    if base.index == 0 {
        return refuse("the base index must be at least 1");
    }
    let Some(group) = state.groups.get(&number) else {
        return Ok(false);
    };
    let truncated = group.compacted_index.max(group.wanted);
    if base.index < truncated {
        return refuse("the base is below the compacted index");
    }
    let keeps = group.term_at(base.index) == Some(base.term);
    if !keeps && base.index <= truncated.max(group.submitted.commit) {
        return refuse("the base conflicts with a committed entry");
    }
    Ok(keeps)
}

/// Returns the index of the group's most recently submitted configuration.
fn known_conf(state: &State, number: u32) -> Option<u64> {
    let queued = state.queue.iter().rev();
    let mut queued = queued.flat_map(|queued| queued.confs.iter().rev());
    let of_group = queued.find(|(group, ..)| *group == number);
    let written = || Some(state.groups.get(&number)?.written.conf.as_ref()?.0);
    of_group.map(|(_, index, _)| *index).or_else(written)
}
