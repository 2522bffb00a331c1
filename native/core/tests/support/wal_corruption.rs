//! Corrupts a WAL with a known history, and checks what recovery reports and which files it
//! preserves.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use eraft_core::record;
use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::{FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES};
use eraft_core::wal::*;

use super::wals::*;

pub const GROUPS: [u32; 3] = [1, 2, 3];

/// The WAL stamps `salt` on each *frame* (one write), to tell it from stale data in a reused file.
/// If `repair` lists any groups, a corrupted WAL opens in repair mode instead of failing.
pub fn small_options(salt: u64, repair: &[u32]) -> WalOptions {
    WalOptions {
        segment_bytes: 4096,
        repair_groups: repair.to_vec(),
        ..options(salt)
    }
}

/// A WAL's disk, together with a model of its contents after each record and each submission.
pub struct RecordedWal {
    pub fs: MemoryFileSystem,
    pub history: Vec<Model>,
    /// The index up to which each group's log was compacted.
    pub compacted: BTreeMap<u32, u64>,
    /// True if some records were rewritten, that is, copied to a later segment so that their old
    /// segment could be deleted. If the copies lie after the corruption, the group may be recovered
    /// with an empty log.
    pub has_rewrites: bool,
}

impl RecordedWal {
    pub fn latest(&self) -> &Model {
        &self.history[self.history.len() - 1]
    }

    pub fn submit(&mut self, wal: &Wal, batch: Batch) {
        let mut model = self.latest().clone();
        for record_view in record::records(&batch.records).map(Result::unwrap) {
            model.push(record_view);
            self.history.push(model.clone());
        }
        model.apply_hard_states_and_confs(&batch);
        self.history.push(model);
        let seq = wal.submit(batch).unwrap();
        step_until_durable(wal, seq);
    }
}

/// Returns the term and the vote, without the commit index.
pub fn term_and_vote(state: HardState) -> (u64, u64) {
    (state.term, state.vote)
}

/// Returns the records that precede the corruption.
pub fn readable_records(corrupted: &MemoryFileSystem) -> BTreeSet<Vec<u8>> {
    // `durable_frames` stops at the first invalid frame. It omits the last valid frame too, because
    // only a valid successor proves that a frame was synced.
    let frames = durable_frames(corrupted, Path::new(DIR)).unwrap();
    let files = files(corrupted);
    let mut found = BTreeSet::new();
    for frame in frames {
        let name = frame.file.file_name().unwrap().to_str().unwrap();
        // A frame has a header, then *items* such as hard states, then the records, and a trailer.
        let start =
            frame.bytes.start as usize + FRAME_HEADER_BYTES + frame.header.items_bytes as usize;
        let end = frame.bytes.end as usize - FRAME_TRAILER_BYTES;
        let records = record::records(&files[name][start..end]).map(Result::unwrap);
        found.extend(records.map(|record_view| record_view.bytes().to_vec()));
    }
    found
}

/// Returns true if the recovered group equals `model`, ignoring the vote.
fn matches_recovered_group(
    recorded: &RecordedWal,
    readable: &BTreeSet<Vec<u8>>,
    wal: &Wal,
    state: &GroupState,
    model: &ModelGroup,
) -> bool {
    // Recovery may leave a log empty, at a compacted index. Such a log also matches if `model` ends
    // before it, or if a later entry of `model` was lost because it was rewritten.
    let missing = model.entries.get(state.last_index as usize..);
    let is_lost =
        |missing: &[Arc<[u8]>]| missing.iter().any(|entry| !readable.contains(&entry[..]));
    let may_be_empty = missing.is_none_or(|missing| recorded.has_rewrites && is_lost(missing));
    if state.last_index == state.compacted_index && may_be_empty {
        return state.last_index <= recorded.compacted.get(&state.group).copied().unwrap_or(0);
    }
    // The term, time and next revision of the model's entry at the recovered last index.
    let last = model.base_at(state.last_index).unwrap_or_default();
    let kept = model.entries.get(state.compacted_index as usize..);
    // Besides its index, the end of a log has a log time (for key expiry) and the next key-value
    // revision.
    let position = (last.time, last.next_revision);
    let from = state.compacted_index + 1;
    state.last_index == model.entries.len() as u64
        // The log must start after the latest snapshot that was installed.
        && state.compacted_index >= model.last_rebase_index
        && position == (state.last_time, state.next_revision)
        && state.hard_state.commit >= model.hard_state.commit
        && state.hard_state.commit <= model.hard_state.commit.max(state.compacted_index)
        && kept.is_some_and(|kept| {
            let read = || wal.read(state.group, from, u64::MAX, usize::MAX).unwrap();
            term_runs(kept, from) == state.term_runs && (kept.is_empty() || read() == kept.concat())
        })
}

/// Checks the state recovered from a corrupted disk against the WAL's history. `readable` holds the
/// records before the corruption.
///
/// Returns `None` if nothing was lost. Returns `Some(true)` if recovery knows the exact extent of
/// the loss for every group, and `Some(false)` if it does not.
pub fn check_recovery(
    recorded: &RecordedWal,
    readable: &BTreeSet<Vec<u8>>,
    (wal, states): (&Wal, &[GroupState]),
    context: &str,
) -> Option<bool> {
    if states.iter().all(|state| state.damage.is_none()) {
        recorded
            .latest()
            .matches(wal, states)
            .unwrap_or_else(|reason| panic!("{context}: {reason}"));
        assert!(recorded.latest().votes_match(states), "{context}");
        return None;
    }
    let empty = ModelGroup::default();
    let matching_model = recorded.history.iter().find(|model| {
        let group = |state: &GroupState| model.groups.get(&state.group).unwrap_or(&empty);
        states
            .iter()
            .all(|state| matches_recovered_group(recorded, readable, wal, state, group(state)))
    });
    let matching_model = matching_model.unwrap_or_else(|| {
        panic!("{context}: the recovered state matches no past state: {states:?}")
    });
    let mut all_exact = true;
    for group_id in GROUPS {
        let state = states.iter().find(|state| state.group == group_id);
        let state = state
            .unwrap_or_else(|| panic!("{context}: no state was recovered for group {group_id}"));
        // The damage report has the highest index, term and vote found anywhere in the files.
        let damage = state
            .damage
            .as_ref()
            .expect("every group is marked as corrupted");
        let group_in = |model: &Model| model.groups.get(&group_id).cloned().unwrap_or_default();
        let (oldest, newest) = (
            group_in(matching_model).hard_state,
            group_in(recorded.latest()).hard_state,
        );
        let found = term_and_vote(state.hard_state);
        assert!(
            found >= term_and_vote(oldest) && found <= term_and_vote(newest),
            "{context}: {state:?}"
        );
        assert_eq!(
            found,
            (damage.highest_term, damage.highest_term_vote),
            "{context}"
        );
        let last = |model: &Model| model.last(group_id);
        let highest = recorded.history.iter().map(last).max().unwrap();
        assert!(damage.highest_index <= highest, "{context}: {damage:?}");
        assert!(
            damage.highest_index >= state.last_index,
            "{context}: {damage:?}"
        );
        // `is_exact` claims that the report is complete: the group never had a later vote or a
        // higher durable index than the reported ones.
        if damage.is_exact {
            assert_eq!(found, term_and_vote(newest), "{context}: {damage:?}");
            assert!(
                damage.highest_index >= recorded.latest().last(group_id),
                "{context}: {damage:?}"
            );
        }
        all_exact &= damage.is_exact;
    }
    Some(all_exact)
}

/// Asserts that every segment is unchanged, either in place or renamed to a `.damaged` file.
pub fn assert_segments_preserved(
    before: &BTreeMap<String, Vec<u8>>,
    after: &MemoryFileSystem,
    context: &str,
) {
    let after = files(after);
    for (name, bytes) in before.iter().filter(|(name, _)| name.ends_with(".log")) {
        let number = name.trim_end_matches(".log");
        let quarantined = after
            .iter()
            .find(|(name, _)| name.starts_with(number) && name.ends_with(".damaged"));
        match quarantined {
            Some((_, quarantined)) => assert!(quarantined == bytes, "{context}: {name}"),
            None => assert!(after.get(name) == Some(bytes), "{context}: {name}"),
        }
    }
}

pub fn with_damage_cleared(states: &[GroupState]) -> Vec<GroupState> {
    let mut states = states.to_vec();
    states.iter_mut().for_each(|state| state.damage = None);
    states
}

/// Checks that a normal open either recovers everything or fails without changing any file. After a
/// failure, checks that an open in repair mode reports the corruption until `set_repaired` is
/// called. Returns the result of `check_recovery`.
pub fn check_repair(
    recorded: &RecordedWal,
    corrupted: &MemoryFileSystem,
    context: &str,
) -> Option<bool> {
    let before = files(corrupted);
    let readable = readable_records(corrupted);
    // First, a normal open (no groups to repair), on a copy of the disk.
    let fs = corrupted.clean_copy();
    match open_with(
        &fs,
        small_options(/* salt */ 78, /* groups to repair */ &[]),
    ) {
        Ok((wal, states)) => {
            assert_eq!(
                check_recovery(recorded, &readable, (&wal, &states), context),
                None
            );
            return None;
        }
        Err(WalError::Corrupted { .. }) => assert!(files(&fs) == before, "{context}"),
        Err(error) => panic!("{context}: {error}"),
    }
    // Then an open in repair mode, for all groups.
    let (wal, states) =
        open_with(&fs, small_options(79, &GROUPS)).unwrap_or_else(|e| panic!("{context}: {e}"));
    let is_loss_known = check_recovery(recorded, &readable, (&wal, &states), context);
    assert!(
        is_loss_known.is_some(),
        "{context}: the corruption was not reported"
    );
    assert_segments_preserved(&before, &fs, context);
    drop(wal);
    // `crash` returns the disk as a power loss would leave it. A normal open of that disk must
    // report the same state, including the damage.
    let fs = fs.crash(/* seed */ 1);
    let (wal, reopened) =
        open_with(&fs, small_options(80, &[])).unwrap_or_else(|e| panic!("{context}: {e}"));
    assert_eq!(reopened, states, "{context}");
    // Clears each group's damage report. The WAL must then accept and recover new entries.
    for group in GROUPS {
        wal.set_repaired(group).unwrap();
    }
    let last = states
        .iter()
        .find(|state| state.group == 1)
        .unwrap()
        .last_index;
    let batch = entries(/* group */ 1, last + 1..=last + 3, /* term */ 20);
    let seq = wal.submit(batch.clone()).unwrap();
    step_until_durable(&wal, seq);
    drop(wal);
    let fs = fs.crash(2);
    // The file `damage` records the corruption until all groups are repaired.
    assert!(!files(&fs).contains_key("damage"), "{context}");
    let (wal, mut repaired) =
        open_with(&fs, small_options(81, &[])).unwrap_or_else(|e| panic!("{context}: {e}"));
    assert_eq!(
        wal.read(
            /* group */ 1,
            last + 1,
            last + 3,
            /* bytes_max */ 10_000
        )
        .unwrap(),
        batch.records
    );
    assert!(
        repaired.iter().all(|state| state.damage.is_none()),
        "{context}"
    );
    // Group 1 has new entries, so only the other groups are compared.
    let drop_group_1 = |states: &mut Vec<GroupState>| states.retain(|state| state.group > 1);
    let mut states = with_damage_cleared(&states);
    drop_group_1(&mut states);
    drop_group_1(&mut repaired);
    assert_eq!(repaired, states, "{context}");
    is_loss_known
}

pub fn segment_files(fs: &MemoryFileSystem) -> Vec<(String, usize)> {
    let segments = files(fs).into_iter();
    let segments = segments.filter(|(name, _)| name.ends_with(".log"));
    segments.map(|(name, bytes)| (name, bytes.len())).collect()
}

/// Flips one bit in each byte, one byte at a time. Returns how often `check_repair` produced each
/// result.
pub fn flip_every_byte(recorded: &RecordedWal) -> BTreeMap<Option<bool>, u32> {
    let mut counts: BTreeMap<Option<bool>, u32> = BTreeMap::new();
    for (name, length) in segment_files(&recorded.fs) {
        for position in 0..length {
            let corrupted = recorded.fs.clean_copy();
            let bit = position % 8;
            corrupted.flip_bits(&Path::new(DIR).join(&name), position as u64, 1 << bit);
            let outcome = check_repair(recorded, &corrupted, &format!("{name} byte {position}"));
            *counts.entry(outcome).or_default() += 1;
        }
    }
    counts
}
