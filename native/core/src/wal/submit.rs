//! Validates and queues submitted batches. A batch is accepted or rejected as a whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::WalError;
use super::state::{Queued, QueuedRecord, Resident, State};
use super::types::{Batch, HardState};
use super::{forget, items};
use crate::record;

/// The (index, term) of the last entry of each group in a batch, assuming that the batch is
/// accepted.
pub type Ends = BTreeMap<u32, (u64, u64)>;

/// A batch with its record boundaries. Parsing is done before the state lock is taken.
pub struct Parsed {
    records: Vec<QueuedRecord>,
    terms: Vec<u64>,
    batch: Batch,
}

/// Splits a batch into records. Checksums are not verified, because the caller has already sealed
/// or verified the records.
pub fn parse(batch: Batch) -> Result<Parsed, WalError> {
    let mut records = Vec::new();
    let mut terms = Vec::new();
    let mut offset = 0;
    for parsed in record::records_trusted(&batch.records) {
        let view = parsed.map_err(|_| WalError::Invalid {
            group: 0,
            index: 0,
            reason: "the records are malformed",
        })?;
        let header = view.header();
        let length = view.bytes().len() as u32;
        records.push(QueuedRecord {
            group: header.group,
            index: header.index,
            offset,
            length,
        });
        terms.push(header.term);
        offset += length;
    }
    Ok(Parsed {
        records,
        terms,
        batch: latest_only(batch),
    })
}

/// Keeps only the last hard state and the last configuration of each group.
fn latest_only(batch: Batch) -> Batch {
    let hard_states: BTreeMap<u32, HardState> = batch.hard_states.into_iter().collect();
    let confs = batch
        .confs
        .into_iter()
        .map(|(group, index, conf)| (group, (index, conf)));
    let confs: BTreeMap<u32, (u64, Vec<u8>)> = confs.collect();
    Batch {
        hard_states: hard_states.into_iter().collect(),
        confs: confs
            .into_iter()
            .map(|(group, (index, conf))| (group, index, conf))
            .collect(),
        records: batch.records,
    }
}

/// Validates and queues a batch, and returns its WAL sequence number. For an empty batch, returns
/// the last assigned number.
pub fn accept(state: &mut State, parsed: Parsed, segment_bytes: u64) -> Result<u64, WalError> {
    let Parsed {
        records,
        terms,
        batch,
    } = parsed;
    let named = records.iter().map(|record| record.group);
    let named = named.chain(batch.hard_states.iter().map(|(group, _)| *group));
    forget::check(
        state,
        named.chain(batch.confs.iter().map(|(group, ..)| *group)),
    )?;
    let ends = check_records(state, &records, &terms, segment_bytes)?;
    check_hard_states(state, &batch.hard_states, &ends)?;
    check_checkpoint(state, &batch, &ends, segment_bytes)?;
    if records.is_empty() && batch.hard_states.is_empty() && batch.confs.is_empty() {
        return Ok(state.ticket);
    }
    state.ticket += 1;
    let bytes = Arc::new(batch.records);
    let first_serial = state.serial + 1;
    for (record, &term) in records.iter().zip(&terms) {
        state.serial += 1;
        let group = state.groups.entry(record.group).or_default();
        if record.index <= group.last_index() {
            group.replacing = state.ticket;
        }
        let place = (record.offset, record.length);
        group.push_pending((record.index, term), &bytes, place, state.serial);
    }
    let mut commits = Vec::with_capacity(batch.hard_states.len());
    for (group, mut hard_state) in batch.hard_states {
        let known = state.groups.entry(group).or_default();
        // The caller may have built this hard state before it learned of a new base.
        hard_state.commit = hard_state.commit.max(known.base_index);
        let submitted = &mut known.submitted;
        if (submitted.term, submitted.vote) != (hard_state.term, hard_state.vote)
            && !state.urgent.contains(&group)
        {
            state.urgent.push(group);
        }
        *submitted = hard_state;
        commits.push((group, hard_state.commit));
    }
    let mut confs = Vec::with_capacity(batch.confs.len());
    for (group, index, conf) in batch.confs {
        state.expect_conf(group, conf.len());
        confs.push((group, index, conf.into()));
    }
    if !records.is_empty() {
        let groups = ends.into_keys().collect();
        state.resident_bytes += bytes.capacity();
        state.resident.push_back(Resident {
            ticket: state.ticket,
            bytes: bytes.clone(),
            last_serial: state.serial,
            groups,
        });
    }
    state.queued_bytes += bytes.len();
    let ticket = state.ticket;
    state.queue.push_back(Queued {
        ticket,
        bytes,
        base: None,
        gone: None,
        records,
        first_serial,
        done: 0,
        commits,
        confs,
    });
    Ok(ticket)
}

fn check_records(
    state: &State,
    records: &[QueuedRecord],
    terms: &[u64],
    segment_bytes: u64,
) -> Result<Ends, WalError> {
    let mut ends = Ends::new();
    for (
        &QueuedRecord {
            group,
            index,
            length,
            ..
        },
        &term,
    ) in records.iter().zip(terms)
    {
        let refuse = |reason| {
            Err(WalError::Invalid {
                group,
                index,
                reason,
            })
        };
        if u64::from(length) > segment_bytes / 2 {
            return refuse("a record is larger than half a segment");
        }
        if index == 0 {
            return refuse("the entry index must be at least 1");
        }
        let before = match (ends.get(&group), state.groups.get(&group)) {
            (Some(&(last, term)), _) if index == last + 1 => Some(term),
            (Some(_), _) => return refuse("the record indexes are not consecutive"),
            (None, Some(group)) if index <= group.wanted => None,
            (None, Some(group)) => group.term_at(index - 1),
            (None, None) => (index == 1).then_some(0),
        };
        match before {
            None => return refuse("the first record leaves a gap or overwrites compacted entries"),
            Some(before) if before > term => {
                return refuse("the entry's term is lower than that of the previous entry");
            }
            Some(_) => ends.insert(group, (index, term)),
        };
    }
    Ok(ends)
}

fn check_hard_states(
    state: &State,
    hard_states: &[(u32, HardState)],
    ends: &Ends,
) -> Result<(), WalError> {
    for &(group, next) in hard_states {
        let known = state.groups.get(&group);
        let before = known.map(|group| group.submitted).unwrap_or_default();
        let last = ends
            .get(&group)
            .map(|end| end.0)
            .or(known.map(|group| group.last_index()))
            .unwrap_or(0);
        let reason = if next.term < before.term {
            "the term decreases"
        } else if next.term == before.term && before.vote != 0 && next.vote != before.vote {
            "the vote changes within a term"
        } else if next.commit > last {
            "the commit index is beyond the last entry"
        } else {
            continue;
        };
        return Err(WalError::Invalid {
            group,
            index: next.commit,
            reason,
        });
    }
    Ok(())
}

/// Rejects a batch that would make a checkpoint larger than an eighth of a segment. Every segment
/// must fit its first checkpoint, a second one that releases old segments, and a record.
pub fn check_checkpoint(
    state: &State,
    batch: &Batch,
    ends: &Ends,
    segment_bytes: u64,
) -> Result<(), WalError> {
    let named = batch.hard_states.iter().map(|(group, _)| *group);
    let named = named
        .chain(batch.confs.iter().map(|(group, ..)| *group))
        .chain(ends.keys().copied());
    let mut new_groups: Vec<u32> = named
        .filter(|group| !state.groups.contains_key(group))
        .collect();
    if new_groups.is_empty() && batch.confs.is_empty() {
        return Ok(());
    }
    new_groups.sort_unstable();
    new_groups.dedup();
    let mut bytes = state.checkpoint_bytes() + new_groups.len() * items::GROUP_BYTES;
    for (group, _, conf) in &batch.confs {
        let known = state
            .groups
            .get(group)
            .map_or(0, |group| group.conf_item_bytes);
        bytes += items::conf_bytes(conf.len()).saturating_sub(known);
    }
    if bytes as u64 > segment_bytes / 8 {
        let group = new_groups
            .first()
            .copied()
            .or(batch.confs.first().map(|(g, ..)| *g));
        let reason = "a checkpoint of all groups would be larger than an eighth of a segment";
        return Err(WalError::Invalid {
            group: group.unwrap_or(0),
            index: 0,
            reason,
        });
    }
    Ok(())
}
