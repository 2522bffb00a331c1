//! Checks the repair of a corrupted WAL against the states that the WAL went through.
//!
//! In *repair mode*, a corrupted WAL opens with the data before the corruption. Each Raft group
//! then has a *damage report*, which says what it may have lost, until `set_repaired` is called for
//! it.
//!
//! The `context` arguments label failures.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use eraft_core::record;
use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::{FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES};
use eraft_core::wal::{GroupState, WalError, WalOptions, durable_frames};

use super::wal_history::{WalHistory, options_with_small_segments};
use super::wals::*;

pub fn normal_mode() -> WalOptions {
    options_with_small_segments()
}

pub fn repair_mode() -> WalOptions {
    WalOptions {
        repair_groups: Some(ALL_GROUPS.to_vec()),
        ..options_with_small_segments()
    }
}

/// What a corruption has cost the WAL.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    Nothing,
    /// Intact frames after the corruption show each group's last index and latest vote.
    KnownExtent,
    /// The groups may have had later entries or votes than any that are still readable.
    UnknownExtent,
}

/// The number of bit flips that caused each kind of `Loss`.
#[derive(Debug, Default)]
pub struct LossCounts {
    pub no_loss: u32,
    pub loss_of_known_extent: u32,
    pub loss_of_unknown_extent: u32,
}

/// Flips one bit in each byte of each segment, each time on a new copy of the disk.
pub fn assert_each_bit_flip_is_repairable(history: &WalHistory) -> LossCounts {
    let mut counts = LossCounts::default();
    history.for_each_bit_flip(|corrupted, context| {
        match assert_repairable(history, corrupted, context) {
            Loss::Nothing => counts.no_loss += 1,
            Loss::KnownExtent => counts.loss_of_known_extent += 1,
            Loss::UnknownExtent => counts.loss_of_unknown_extent += 1,
        }
    });
    counts
}

/// Asserts that opening the WAL in normal mode either recovers everything, or fails without
/// changing any file. If it fails, checks the WAL after opening it in repair mode, after a power
/// loss, and after `set_repaired`. The repair must yield logs that the WAL once had, and destroy no
/// segment file.
pub fn assert_repairable(
    history: &WalHistory,
    corrupted: &MemoryFileSystem,
    context: &str,
) -> Loss {
    let files_before = wal_files(corrupted);
    // Works on a complete copy, because the checks below need `corrupted` unchanged.
    let disk = corrupted.copy_with_all_writes_synced();
    match TestWal::open(&disk, normal_mode()) {
        Ok(wal) => {
            let has_no_damage = wal
                .recovered_groups
                .iter()
                .all(|state| state.damage.is_none());
            assert!(has_no_damage, "{context}");
            wal.compare_recovered_state_with(history.latest())
                .expect(context);
            return Loss::Nothing;
        }
        Err(WalError::Corrupted { .. }) => assert!(wal_files(&disk) == files_before, "{context}"),
        Err(error) => panic!("{context}: {error}"),
    }

    let wal = TestWal::open(&disk, repair_mode()).expect(context);
    let loss = assert_recovered_a_past_state(history, corrupted, &wal, context);
    assert_segments_preserved(&files_before, &disk, context);

    // Repair mode has renamed the corrupted segments, so the WAL now opens in normal mode too.
    let reopened = TestWal::open(&disk.after_power_loss(), normal_mode()).expect(context);
    assert_eq!(reopened.recovered_groups, wal.recovered_groups, "{context}");
    assert_repair_can_finish(&reopened, context);
    loss
}

/// Clears all damage reports, appends to group 1, and checks that a power loss undoes neither.
fn assert_repair_can_finish(wal: &TestWal, context: &str) {
    for group in ALL_GROUPS {
        wal.set_repaired(group).unwrap();
    }
    let last = wal.recovered(GROUP_1).last_index;
    let newer_than_any_term = 20;
    let new_entries = entries(GROUP_1, last + 1..=last + 3).term(newer_than_any_term);
    wal.write_durably(new_entries);

    let disk = wal.disk.after_power_loss_with_seed(/* arbitrary */ 2);
    let damage_report_file = Path::new(WAL_DIR).join("damage");
    assert!(!disk.paths().contains(&damage_report_file), "{context}");
    let repaired = TestWal::open(&disk, normal_mode()).expect(context);
    repaired.assert_contains(new_entries);
    assert_eq!(repaired.recovered(GROUP_1).damage, None, "{context}");
    let other_groups = |states: &[GroupState]| -> Vec<GroupState> {
        states
            .iter()
            .filter(|state| state.group != GROUP_1)
            .cloned()
            .collect()
    };
    let expected = other_groups(&ignoring_damage_reports(&wal.recovered_groups));
    assert_eq!(
        other_groups(&repaired.recovered_groups),
        expected,
        "{context}"
    );
}

/// Asserts that the logs in `wal` match one state of `history`, and that its damage reports are
/// correct. `wal` was opened in repair mode on a copy of `corrupted`.
pub fn assert_recovered_a_past_state(
    history: &WalHistory,
    corrupted: &MemoryFileSystem,
    wal: &TestWal,
    context: &str,
) -> Loss {
    let intact_entries = entries_before_corruption(corrupted);
    let recovered = &wal.recovered_groups;
    let past_state = history.states.iter().find(|candidate| {
        recovered.iter().all(|log| {
            let past_group = candidate.group(log.group);
            if was_emptied_by_segment_deletion(history, &intact_entries, past_group, log) {
                // The last index of an empty log is its compacted index, which must not exceed what
                // the test asked to compact.
                let compacted = history.compacted_through.get(&log.group);
                return log.last_index <= compacted.copied().unwrap_or(0);
            }
            // Compacted entries are committed, so recovery may raise the commit index to them.
            let past_commit = past_group.hard_state.commit;
            let allowed_commits = past_commit..=past_commit.max(log.compacted_index);
            allowed_commits.contains(&log.hard_state.commit)
                && past_group.compare_entries(wal, log).is_ok()
        })
    });
    let past_state =
        past_state.unwrap_or_else(|| panic!("{context}: no past state is {recovered:?}"));
    let losses = ALL_GROUPS
        .map(|group| check_damage_report(history, past_state, wal.recovered(group), context));
    if losses.contains(&Loss::UnknownExtent) {
        Loss::UnknownExtent
    } else {
        Loss::KnownExtent
    }
}

/// True if `recovered` is empty because the WAL has since deleted segments that held entries of
/// `past_group`. Repair mode cannot bring those entries back.
fn was_emptied_by_segment_deletion(
    history: &WalHistory,
    intact_entries: &BTreeSet<Vec<u8>>,
    past_group: &GroupModel,
    recovered: &GroupState,
) -> bool {
    let has_entries = recovered.last_index != recovered.compacted_index;
    if has_entries {
        return false;
    }
    // The model never compacts, so its entries start at index 1.
    match past_group.entries.get(recovered.compacted_index as usize..) {
        // The log was later compacted beyond the last entry of `past_group`.
        None => true,
        // To delete an old segment, the WAL had copied its entries to a newer one. One of these
        // copies is lost, because it lies after the corruption.
        Some(uncompacted) => {
            history.has_rewritten_entries
                && uncompacted
                    .iter()
                    .any(|entry| !intact_entries.contains(&entry[..]))
        }
    }
}

/// A damage report has the highest index and term in any readable frame, even one beyond the
/// corruption, and the vote in that term. Asserts that these are no older than the recovered
/// `past_state`, and no newer than anything that was written.
fn check_damage_report(
    history: &WalHistory,
    past_state: &WalModel,
    recovered: &GroupState,
    context: &str,
) -> Loss {
    let group = recovered.group;
    let report = recovered.damage.as_ref().expect(context);
    let context = format!("{context}: group {group}, {report:?}");

    let vote = term_and_vote(recovered.hard_state);
    let past_vote = term_and_vote(past_state.group(group).hard_state);
    let latest_vote = term_and_vote(history.latest().group(group).hard_state);
    assert!(past_vote <= vote && vote <= latest_vote, "{context}");
    assert_eq!(
        vote,
        (report.highest_term, report.highest_term_vote),
        "{context}"
    );

    let last_indexes = history.states.iter().map(|model| model.last_index(group));
    let possible_indexes = recovered.last_index..=last_indexes.max().unwrap();
    assert!(
        possible_indexes.contains(&report.highest_index),
        "{context}"
    );

    let is_extent_known = report.is_exact;
    if !is_extent_known {
        return Loss::UnknownExtent;
    }
    assert_eq!(vote, latest_vote, "{context}");
    // The reported index can be higher, if a suffix of the log was replaced by a shorter one.
    assert!(
        report.highest_index >= history.latest().last_index(group),
        "{context}"
    );
    Loss::KnownExtent
}

/// Returns the encoded entries of the frames that are known to be durable: all frames before the
/// corruption except the last one. (A frame is written only after the previous one is synced, so
/// only a readable successor proves that a frame was durable.)
fn entries_before_corruption(corrupted: &MemoryFileSystem) -> BTreeSet<Vec<u8>> {
    let files = wal_files(corrupted);
    let mut found = BTreeSet::new();
    for frame in durable_frames(corrupted, Path::new(WAL_DIR)).unwrap() {
        // A frame consists of a header, metadata such as hard states, entries and a trailer.
        let metadata_bytes = frame.header.items_bytes as usize;
        let start = frame.bytes.start as usize + FRAME_HEADER_BYTES + metadata_bytes;
        let end = frame.bytes.end as usize - FRAME_TRAILER_BYTES;
        let entries = record::records(&files[&frame.file][start..end]);
        found.extend(entries.map(|entry| entry.unwrap().bytes().to_vec()));
    }
    found
}

/// Asserts that every segment is unchanged, either in place or renamed to a `.damaged` file.
pub fn assert_segments_preserved(
    files_before: &BTreeMap<PathBuf, Vec<u8>>,
    disk: &MemoryFileSystem,
    context: &str,
) {
    let files_after = wal_files(disk);
    for (path, bytes) in files_before
        .iter()
        .filter(|(path, _)| has_extension(path, "log"))
    {
        let path_prefix = path.to_str().unwrap().trim_end_matches(".log");
        let renamed_path = files_after.keys().find(|new_path| {
            new_path.to_str().unwrap().starts_with(path_prefix)
                && has_extension(new_path, "damaged")
        });
        let bytes_after = files_after.get(renamed_path.unwrap_or(path));
        assert!(bytes_after == Some(bytes), "{context}: {}", path.display());
    }
}

pub fn ignoring_damage_reports(states: &[GroupState]) -> Vec<GroupState> {
    let mut states = states.to_vec();
    states.iter_mut().for_each(|state| state.damage = None);
    states
}
