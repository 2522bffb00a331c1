//! Corrupts a WAL with a known history, and checks what recovery reports and which files it
//! preserves.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use eraft_core::record;
use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::{FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES};
use eraft_core::wal::*;

use super::logs::*;

pub const GROUPS: [u32; 3] = [1, 2, 3];

pub fn small(salt: u64, repair: &[u32]) -> WalOptions {
    WalOptions {
        segment_bytes: 4096,
        repair: repair.to_vec(),
        ..options(salt)
    }
}

/// A WAL's disk, together with a model of its contents after each record and each submission.
pub struct Lived {
    pub fs: MemoryFileSystem,
    pub history: Vec<Model>,
    /// The index up to which each group's log was truncated.
    pub wanted: BTreeMap<u32, u64>,
    /// True if some records were rewritten to a later segment. If the copies lie after the
    /// corruption, a group may have lost them, and then it has no entries.
    pub moved: bool,
}

impl Lived {
    pub fn now(&self) -> &Model {
        &self.history[self.history.len() - 1]
    }

    pub fn submit(&mut self, wal: &Wal, batch: Batch) {
        let mut model = self.now().clone();
        for view in record::records(&batch.records).map(Result::unwrap) {
            model.push(view);
            self.history.push(model.clone());
        }
        model.apply_items(&batch);
        self.history.push(model);
        let ticket = wal.submit(batch).unwrap();
        step_until_durable(wal, ticket);
    }
}

pub fn vote(state: HardState) -> (u64, u64) {
    (state.term, state.vote)
}

/// Returns the records that precede the corruption.
pub fn readable(damaged: &MemoryFileSystem) -> BTreeSet<Vec<u8>> {
    let frames = durable_frames(damaged, Path::new(DIR)).unwrap();
    let files = files(damaged);
    let mut found = BTreeSet::new();
    for frame in frames {
        let name = frame.file.file_name().unwrap().to_str().unwrap();
        let start = frame.bytes.start as usize + FRAME_HEADER_BYTES + frame.header.items as usize;
        let end = frame.bytes.end as usize - FRAME_TRAILER_BYTES;
        let records = record::records(&files[name][start..end]).map(Result::unwrap);
        found.extend(records.map(|view| view.bytes().to_vec()));
    }
    found
}

/// Returns true if the recovered group equals `model`, ignoring the vote. Also accepts an empty log
/// that starts within the range that was truncated later, provided that any remaining entries were
/// rewritten and at least one of them is not in `readable`.
fn is_left(
    log: &Lived,
    readable: &BTreeSet<Vec<u8>>,
    wal: &Wal,
    state: &GroupState,
    model: &ModelGroup,
) -> bool {
    let behind = model.entries.get(state.last_index as usize..);
    let is_lost = |behind: &[Arc<[u8]>]| behind.iter().any(|entry| !readable.contains(&entry[..]));
    let may_be_empty = behind.is_none_or(|behind| log.moved && is_lost(behind));
    if state.last_index == state.compacted_index && may_be_empty {
        return state.last_index <= log.wanted.get(&state.group).copied().unwrap_or(0);
    }
    let last = model.facts(state.last_index).unwrap_or_default();
    let kept = model.entries.get(state.compacted_index as usize..);
    let (from, facts) = (state.compacted_index + 1, (last.time, last.next_revision));
    state.last_index == model.entries.len() as u64
        && state.compacted_index >= model.floor
        && facts == (state.last_time, state.next_revision)
        && state.hard_state.commit >= model.hard_state.commit
        && state.hard_state.commit <= model.hard_state.commit.max(state.compacted_index)
        && kept.is_some_and(|kept| {
            let read = || wal.read(state.group, from, u64::MAX, usize::MAX).unwrap();
            term_runs(kept, from) == state.term_runs && (kept.is_empty() || read() == kept.concat())
        })
}

/// Checks the state recovered from a corrupted disk against the WAL's history. `readable` holds the
/// records before the corruption. Returns `None` if nothing was lost, and otherwise whether
/// recovery knows the extent of the loss for every group.
pub fn check(
    log: &Lived,
    readable: &BTreeSet<Vec<u8>>,
    (wal, states): (&Wal, &[GroupState]),
    what: &str,
) -> Option<bool> {
    if states.iter().all(|state| state.damage.is_none()) {
        log.now()
            .matches(wal, states)
            .unwrap_or_else(|reason| panic!("{what}: {reason}"));
        assert!(log.now().has_votes(states), "{what}");
        return None;
    }
    let empty = ModelGroup::default();
    let moment = log.history.iter().find(|model| {
        let group = |state: &GroupState| model.groups.get(&state.group).unwrap_or(&empty);
        states
            .iter()
            .all(|state| is_left(log, readable, wal, state, group(state)))
    });
    let moment = moment.unwrap_or_else(|| panic!("{what}: the recovered state matches no past state: {states:?}"));
    let mut all_known = true;
    for number in GROUPS {
        let state = states.iter().find(|state| state.group == number);
        let state = state.unwrap_or_else(|| panic!("{what}: no state was recovered for group {number}"));
        let damage = state.damage.as_ref().expect("every group is marked as corrupted");
        let at = |model: &Model| model.groups.get(&number).cloned().unwrap_or_default();
        let (then, now) = (at(moment).hard_state, at(log.now()).hard_state);
        let found = vote(state.hard_state);
        assert!(
            found >= vote(then) && found <= vote(now),
            "{what}: {state:?}"
        );
        assert_eq!(found, (damage.maybe_term, damage.maybe_vote), "{what}");
        let last = |model: &Model| model.last(number);
        let highest = log.history.iter().map(last).max().unwrap();
        assert!(damage.maybe_index <= highest, "{what}: {damage:?}");
        assert!(damage.maybe_index >= state.last_index, "{what}: {damage:?}");
        if damage.known {
            assert_eq!(found, vote(now), "{what}: {damage:?}");
            assert!(
                damage.maybe_index >= log.now().last(number),
                "{what}: {damage:?}"
            );
        }
        all_known &= damage.known;
    }
    Some(all_known)
}

/// Asserts that every segment is unchanged, either in place or renamed to a `.damaged` file.
pub fn nothing_is_destroyed(
    before: &BTreeMap<String, Vec<u8>>,
    after: &MemoryFileSystem,
    what: &str,
) {
    let after = files(after);
    for (name, bytes) in before.iter().filter(|(name, _)| name.ends_with(".log")) {
        let number = name.trim_end_matches(".log");
        let aside = after
            .iter()
            .find(|(name, _)| name.starts_with(number) && name.ends_with(".damaged"));
        match aside {
            Some((_, aside)) => assert!(aside == bytes, "{what}: {name}"),
            None => assert!(after.get(name) == Some(bytes), "{what}: {name}"),
        }
    }
}

pub fn without_damage(states: &[GroupState]) -> Vec<GroupState> {
    let mut states = states.to_vec();
    states.iter_mut().for_each(|state| state.damage = None);
    states
}

/// Checks that a normal open either recovers everything or fails without changing any file. After a
/// failure, checks that an open in repair mode reports the corruption until `set_repaired` is
/// called. Returns the result of `check_recovery`.
pub fn repair(log: &Lived, damaged: &MemoryFileSystem, what: &str) -> Option<bool> {
    let before = files(damaged);
    let readable = readable(damaged);
    let fs = damaged.copy();
    match open_with(&fs, small(78, &[])) {
        Ok((wal, states)) => {
            assert_eq!(check(log, &readable, (&wal, &states), what), None);
            return None;
        }
        Err(WalError::Damaged { .. }) => assert!(files(&fs) == before, "{what}"),
        Err(error) => panic!("{what}: {error}"),
    }
    let (wal, states) =
        open_with(&fs, small(79, &GROUPS)).unwrap_or_else(|e| panic!("{what}: {e}"));
    let known = check(log, &readable, (&wal, &states), what);
    assert!(known.is_some(), "{what}: the corruption was not reported");
    nothing_is_destroyed(&before, &fs, what);
    drop(wal);
    // After a power loss, an open without the repair option reports the same state.
    let fs = fs.crash(1);
    let (wal, again) = open_with(&fs, small(80, &[])).unwrap_or_else(|e| panic!("{what}: {e}"));
    assert_eq!(again, states, "{what}");
    for group in GROUPS {
        wal.set_repaired(group).unwrap();
    }
    let last = states
        .iter()
        .find(|state| state.group == 1)
        .unwrap()
        .last_index;
    let batch = entries(1, last + 1..=last + 3, 20);
    let ticket = wal.submit(batch.clone()).unwrap();
    step_until_durable(&wal, ticket);
    drop(wal);
    let fs = fs.crash(2);
    assert!(!files(&fs).contains_key("damage"), "{what}");
    let (wal, mut whole) = open_with(&fs, small(81, &[])).unwrap_or_else(|e| panic!("{what}: {e}"));
    assert_eq!(
        wal.read(1, last + 1, last + 3, 10_000).unwrap(),
        batch.records
    );
    assert!(whole.iter().all(|state| state.damage.is_none()), "{what}");
    let others = |states: &mut Vec<GroupState>| states.retain(|state| state.group > 1);
    let mut states = without_damage(&states);
    others(&mut states);
    others(&mut whole);
    assert_eq!(whole, states, "{what}");
    known
}

pub fn logs_of(fs: &MemoryFileSystem) -> Vec<(String, usize)> {
    let logs = files(fs).into_iter();
    let logs = logs.filter(|(name, _)| name.ends_with(".log"));
    logs.map(|(name, bytes)| (name, bytes.len())).collect()
}

/// Flips one bit in each byte, one byte at a time. Returns how often `check_repair` produced each
/// result.
pub fn flip_every_byte(log: &Lived) -> BTreeMap<Option<bool>, u32> {
    let mut counts: BTreeMap<Option<bool>, u32> = BTreeMap::new();
    for (name, length) in logs_of(&log.fs) {
        for position in 0..length {
            let damaged = log.fs.copy();
            let bit = position % 8;
            damaged.rot(&Path::new(DIR).join(&name), position as u64, 1 << bit);
            let outcome = repair(log, &damaged, &format!("{name} byte {position}"));
            *counts.entry(outcome).or_default() += 1;
        }
    }
    counts
}
