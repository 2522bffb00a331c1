//! Validates and queues the batches that are submitted to the WAL. A batch holds records, hard
//! states and configurations of any number of Raft groups, and is accepted or rejected as a whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::WalError;
use super::batch_cache::CachedBatch;
use super::items;
use super::queue::{QueuedConf, QueuedRecord, Submission};
use super::state::State;
use super::types::{Batch, HardState};
use crate::record;

/// The (index, term) of the last entry of each group in a batch, assuming that the batch is
/// accepted.
pub type LastEntries = BTreeMap<u32, (u64, u64)>;

/// A batch with its record boundaries. Parsing is done before the state lock is taken.
pub struct ParsedBatch {
    records: Vec<QueuedRecord>,
    batch: Batch,
}

/// Splits a batch into records. Checksums are not verified, because the caller has already computed
/// or verified them.
pub fn parse(batch: Batch) -> Result<ParsedBatch, WalError> {
    let mut records = Vec::new();
    let mut offset = 0;
    for parsed in record::records_without_checksum_check(&batch.records) {
        let view = parsed.map_err(|_| WalError::invalid_batch("the records are malformed"))?;
        let (header, length) = (view.header(), view.bytes().len() as u32);
        records.push(QueuedRecord {
            header,
            offset,
            length,
        });
        offset += length;
    }
    let batch = keep_last_per_group(batch);
    Ok(ParsedBatch { records, batch })
}

/// Keeps only the last hard state and the last configuration of each group.
fn keep_last_per_group(batch: Batch) -> Batch {
    if batch.hard_states.len() <= 1 && batch.confs.len() <= 1 {
        return batch;
    }
    let hard_states: BTreeMap<u32, HardState> = batch.hard_states.into_iter().collect();
    let confs: BTreeMap<u32, _> = batch.confs.into_iter().map(|conf| (conf.0, conf)).collect();
    Batch {
        hard_states: hard_states.into_iter().collect(),
        confs: confs.into_values().collect(),
        records: batch.records,
    }
}

/// Validates and queues a batch. Returns its WAL sequence number. For an empty batch, returns the
/// previous submission's number. `segment_bytes` is the maximum size of a segment.
pub fn enqueue(
    state: &mut State,
    parsed: ParsedBatch,
    segment_bytes: u64,
) -> Result<u64, WalError> {
    let ParsedBatch { records, batch } = parsed;
    let record_groups = records.iter().map(|record| record.header.group);
    reject_if_removing(state, record_groups.chain(item_groups(&batch)))?;
    let last_entries = check_records(state, &records, segment_bytes)?;
    check_hard_states(state, &batch.hard_states, &last_entries)?;
    check_checkpoint_size(state, &batch, &last_entries, segment_bytes)?;
    if records.is_empty() && batch.hard_states.is_empty() && batch.confs.is_empty() {
        return Ok(state.queue.last_seq());
    }
    let wal_seq = state.queue.last_seq() + 1;
    let bytes = Arc::new(batch.records);
    // The serial number tells a record apart from one that later overwrites the same index.
    let mut last_serial = state.queue.last_serial();
    for record in &records {
        last_serial += 1;
        let group = state.groups.entry(record.header.group).or_default();
        if record.header.index <= group.last_index() {
            group.last_overwrite_seq = wal_seq;
        }
        group.push_pending(record, &bytes, last_serial);
    }
    let mut commits = Vec::with_capacity(batch.hard_states.len());
    for (group, mut hard_state) in batch.hard_states {
        let existing = state.groups.entry(group).or_default();
        // A snapshot install raises the commit index to the snapshot's index, `last_base_index`.
        // The caller may have built this hard state before that.
        hard_state.commit = hard_state.commit.max(existing.last_base_index);
        let submitted = &mut existing.submitted_hard_state;
        // A new term or vote is written before the queued records. A commit index is written only
        // with or after the records that it covers.
        if (submitted.term, submitted.vote) != (hard_state.term, hard_state.vote) {
            state.queue.push_vote(group);
        }
        *submitted = hard_state;
        commits.push((group, hard_state.commit));
    }
    let confs = reserve_confs(state, batch.confs);
    if !records.is_empty() {
        let groups = last_entries.into_keys().collect();
        // Cache the records, so that replication and apply need not read them from disk.
        state.cache.push(CachedBatch {
            wal_seq,
            bytes: bytes.clone(),
            last_serial,
            groups,
        });
    }
    Ok(state.queue.push(Submission {
        bytes,
        records,
        commits,
        confs,
        ..Submission::default()
    }))
}

/// Returns the groups of the batch's hard states and configurations.
fn item_groups(batch: &Batch) -> impl Iterator<Item = u32> {
    let groups = batch.hard_states.iter().map(|(group, _)| *group);
    groups.chain(batch.confs.iter().map(|(group, ..)| *group))
}

/// Reserves space for the configurations in future checkpoints, and returns them in the form in
/// which they are queued.
pub fn reserve_confs(state: &mut State, confs: Vec<(u32, u64, Vec<u8>)>) -> Vec<QueuedConf> {
    let reserve = |(group, index, conf): (u32, u64, Vec<u8>)| {
        state.reserve_conf_bytes(group, conf.len());
        (group, index, conf.into())
    };
    confs.into_iter().map(reserve).collect()
}

/// Checks that each record continues its group's log, or validly overwrites a suffix of it.
fn check_records(
    state: &State,
    records: &[QueuedRecord],
    segment_bytes: u64,
) -> Result<LastEntries, WalError> {
    let mut last_entries = LastEntries::new();
    for record in records {
        let (group, index, term) = (record.header.group, record.header.index, record.header.term);
        let reject = |reason| Err(WalError::invalid_at(group, index, reason));
        if u64::from(record.length) > segment_bytes / 2 {
            return reject("a record is larger than half a segment");
        }
        if index == 0 {
            return reject("the entry index must be at least 1");
        }
        // The term of the preceding entry, or `None` if the record cannot be placed at `index`.
        let previous_term = match (last_entries.get(&group), state.groups.get(&group)) {
            (Some(&(last_index, term)), _) if index == last_index + 1 => Some(term),
            (Some(_), _) => return reject("the record indexes are not consecutive"),
            // The caller has allowed this index to be compacted, so it must not be overwritten.
            (None, Some(group)) if index <= group.released_index => None,
            (None, Some(group)) => group.term_at(index - 1),
            (None, None) => (index == 1).then_some(0),
        };
        match previous_term {
            None => return reject("the first record leaves a gap or overwrites compacted entries"),
            Some(previous_term) if previous_term > term => {
                return reject("the entry's term is lower than that of the previous entry");
            }
            Some(_) => last_entries.insert(group, (index, term)),
        };
    }
    Ok(last_entries)
}

/// Checks that each hard state is a valid successor of its group's previous one.
fn check_hard_states(
    state: &State,
    hard_states: &[(u32, HardState)],
    last_entries: &LastEntries,
) -> Result<(), WalError> {
    for &(group, proposed) in hard_states {
        let existing = state.groups.get(&group);
        let current = existing
            .map(|group| group.submitted_hard_state)
            .unwrap_or_default();
        let last_index = last_entries
            .get(&group)
            .map(|last_entry| last_entry.0)
            .or(existing.map(|group| group.last_index()))
            .unwrap_or(0);
        let reason = if proposed.term < current.term {
            "the term decreases"
        } else if proposed.term == current.term
            && current.vote.is_some()
            && proposed.vote != current.vote
        {
            "the vote changes within a term"
        } else if proposed.commit > last_index {
            "the commit index is beyond the last entry"
        } else {
            continue;
        };
        return Err(WalError::invalid_at(group, proposed.commit, reason));
    }
    Ok(())
}

/// Rejects a batch that would make a checkpoint larger than an eighth of a segment file. The limit
/// ensures that a segment fits a record and two checkpoints: the one that starts it, and one that
/// allows older segments to be deleted.
pub fn check_checkpoint_size(
    state: &State,
    batch: &Batch,
    last_entries: &LastEntries,
    segment_bytes: u64,
) -> Result<(), WalError> {
    let mut new_groups: Vec<u32> = item_groups(batch)
        .chain(last_entries.keys().copied())
        .filter(|group| !state.groups.contains_key(group))
        .collect();
    if new_groups.is_empty() && batch.confs.is_empty() {
        return Ok(());
    }
    new_groups.sort_unstable();
    new_groups.dedup();
    // A checkpoint holds a fixed-size item for each group, plus the group's configuration.
    let mut checkpoint_bytes = state.checkpoint_bytes() + new_groups.len() * items::GROUP_BYTES;
    for (group, _, conf) in &batch.confs {
        let reserved_bytes = state
            .groups
            .get(group)
            .map_or(0, |group| group.conf_item_bytes);
        checkpoint_bytes += items::conf_bytes(conf.len()).saturating_sub(reserved_bytes);
    }
    if checkpoint_bytes as u64 > segment_bytes / 8 {
        let reason = "a checkpoint of all groups would be larger than an eighth of a segment";
        return Err(WalError::invalid_batch(reason));
    }
    Ok(())
}

/// Returns an error if any of `groups` is being removed.
pub fn reject_if_removing(
    state: &State,
    mut groups: impl Iterator<Item = u32>,
) -> Result<(), WalError> {
    let is_removing = |id: &u32| state.groups.get(id).is_some_and(|group| group.is_removing);
    match groups.find(is_removing) {
        None => Ok(()),
        Some(group) => Err(WalError::invalid_batch(format!(
            "group {group} is being removed"
        ))),
    }
}
