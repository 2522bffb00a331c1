//! Makes a group's log start after a base.
//!
//! SAFETY: a base drops exactly the entries that Raft allows a snapshot to replace, both before and
//! after a crash.
//! Claim:   if the log contains the base entry (same index and term), the entries after it are
//!          kept. Otherwise all entries are dropped. Recovery reaches the same result. The hard
//!          state is unchanged, except that the commit index is raised to the base.
//! Why:     whether to keep the entries is decided here, where the whole log is known, and the
//!          decision is stored in the item. Recovery could not always decide, because the segment
//!          with the base entry may have been deleted. Items precede records in a frame,
//!          and a base never shares a frame with earlier records (`frame_builder::build`), so
//!          recovery applies bases and records in submission order. Until the base is
//!          durable, checkpoints describe the old log, and no segment with entries of the group is
//!          deleted (`State::oldest_needed`).
//! Assumes: the caller makes the snapshot's state durable before it submits the base.
//! Tested:  tests/wal/rebase.rs (against a model, with a crash at every operation, and with every
//!          bit flipped).

use super::WalError;
use super::items::Rebase;
use super::queue::Submission;
use super::state::State;
use super::submit::{LastEntries, check_checkpoint_size, reject_if_removing, reserve_confs};
use super::types::{Base, Batch};

/// Validates and queues a base, and returns its WAL sequence number. `conf` is the snapshot's
/// encoded Raft configuration with its index, and is stored unless the kept entries have a newer
/// one. A checkpoint must fit in `segment_bytes`.
pub fn enqueue(
    state: &mut State,
    group_id: u32,
    base: Base,
    conf: Option<(u64, Vec<u8>)>,
    segment_bytes: u64,
) -> Result<u64, WalError> {
    reject_if_removing(state, std::iter::once(group_id))?;
    let keeps_entries = validate(state, group_id, &base)?;
    let conf = conf
        .filter(|(index, _)| !keeps_entries || latest_conf_index(state, group_id) <= Some(*index));
    // The base may add a group or a configuration, and so enlarge checkpoints. Describe it as a
    // batch to reuse the size check of ordinary submissions.
    let confs = Vec::from_iter(conf.map(|(index, conf)| (group_id, index, conf)));
    let batch = Batch {
        confs,
        ..Batch::default()
    };
    let last_entries = LastEntries::from([(group_id, (base.index, base.term))]);
    check_checkpoint_size(state, &batch, &last_entries, segment_bytes)?;
    let group = state.groups.entry(group_id).or_default();
    group.apply_base(&base, keeps_entries);
    let confs = reserve_confs(state, batch.confs);
    Ok(state.queue.push(Submission {
        base: Some(Rebase {
            group: group_id,
            base,
            keeps_entries,
        }),
        confs,
        ..Submission::default()
    }))
}

/// Validates the base. Returns true if the entries after it are kept.
fn validate(state: &State, group_id: u32, base: &Base) -> Result<bool, WalError> {
    let reject = |reason| Err(WalError::invalid_at(group_id, base.index, reason));
    if base.index == 0 {
        return reject("the base index must be at least 1");
    }
    let Some(group) = state.groups.get(&group_id) else {
        return Ok(false);
    };
    // `released_index` is how far the caller has allowed compaction. Those entries count as
    // compacted, even if they are still on disk.
    let compacted_index = group.compacted_index.max(group.released_index);
    if base.index < compacted_index {
        return reject("the base is below the compacted index");
    }
    let keeps_entries = group.term_at(base.index) == Some(base.term);
    if !keeps_entries && base.index <= compacted_index.max(group.submitted_hard_state.commit) {
        return reject("the base conflicts with a committed entry");
    }
    Ok(keeps_entries)
}

/// Returns the index of the group's most recently submitted configuration.
fn latest_conf_index(state: &State, group_id: u32) -> Option<u64> {
    let pending = state.queue.submissions().iter().rev();
    let mut pending = pending.flat_map(|pending| pending.confs.iter().rev());
    let latest_queued = pending.find(|(group, ..)| *group == group_id);
    let persisted_index = || Some(state.groups.get(&group_id)?.persisted.conf.as_ref()?.0);
    latest_queued
        .map(|(_, index, _)| *index)
        .or_else(persisted_index)
}
