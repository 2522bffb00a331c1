//! Checks the salvage of a corrupted WAL against the states that the WAL went through.
//!
//! In *salvage mode*, a corrupted WAL opens with the data before the corruption, and reports each
//! Raft group as damaged.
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

pub fn salvage_mode() -> WalOptions {
    WalOptions {
        salvage_groups: Some(ALL_GROUPS.to_vec()),
        ..options_with_small_segments()
    }
}

/// The numbers of bit flips that have lost data, and that have not.
#[derive(Debug, Default)]
pub struct LossCounts {
    pub no_loss: u32,
    pub loss: u32,
}

/// Flips one bit in each byte of each segment, each time on a new copy of the disk.
pub fn assert_each_bit_flip_is_salvageable(history: &WalHistory) -> LossCounts {
    let mut counts = LossCounts::default();
    history.for_each_bit_flip(|corrupted, context| {
        match assert_salvageable(history, corrupted, context) {
            false => counts.no_loss += 1,
            true => counts.loss += 1,
        }
    });
    counts
}

/// Asserts that opening the WAL in normal mode either recovers everything, or fails without
/// changing any file. If it fails, checks the WAL after opening it in salvage mode, and after a
/// power loss. The salvage must yield logs that the WAL once had, and destroy no segment file.
/// Returns true if data was lost.
pub fn assert_salvageable(
    history: &WalHistory,
    corrupted: &MemoryFileSystem,
    context: &str,
) -> bool {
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
            return false;
        }
        Err(WalError::Corrupted { .. }) => assert!(wal_files(&disk) == files_before, "{context}"),
        Err(error) => panic!("{context}: {error}"),
    }

    let wal = TestWal::open(&disk, salvage_mode()).expect(context);
    assert_recovered_a_past_state(history, corrupted, &wal, context);
    assert_segments_preserved(&files_before, &disk, context);

    let disk = disk.after_power_loss();
    assert_refused_in_normal_mode(&disk, context);
    let reopened = TestWal::open(&disk, salvage_mode()).expect(context);
    assert_eq!(reopened.recovered_groups, wal.recovered_groups, "{context}");
    true
}

/// Asserts that a corrupted or salvaged WAL fails to open, and that no file changes.
pub fn assert_refused_in_normal_mode(disk: &MemoryFileSystem, context: &str) {
    let files_before = wal_files(disk);
    let error = TestWal::open(disk, normal_mode()).err();
    assert!(
        matches!(
            error,
            Some(WalError::Corrupted { .. } | WalError::Salvaged { .. })
        ),
        "{context}: {error:?}"
    );
    assert!(wal_files(disk) == files_before, "{context}");
}

/// Asserts that the logs in `wal` match one state of `history`, and that they are marked as
/// damaged. `wal` was opened in salvage mode on a copy of `corrupted`.
pub fn assert_recovered_a_past_state(
    history: &WalHistory,
    corrupted: &MemoryFileSystem,
    wal: &TestWal,
    context: &str,
) {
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
    assert!(
        past_state.is_some(),
        "{context}: no past state is {recovered:?}"
    );
    for group in ALL_GROUPS {
        assert!(wal.recovered(group).damage.is_some(), "{context}");
    }
}

/// True if `recovered` is empty because the WAL has since deleted segments that held entries of
/// `past_group`. A salvage cannot bring those entries back.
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
