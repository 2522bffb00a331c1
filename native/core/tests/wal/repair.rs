//! The *repair* of a corrupted WAL has two stages:
//!
//! 1. The WAL is opened in *repair mode*. It recovers the log entries before the corruption, and
//!    each Raft group's latest readable vote, even from after the corruption. It renames the
//!    segment files that it gives up to `*.damaged`, and stores a *damage report* for each group,
//!    which says what the group may have lost. From then on, it also opens in normal mode.
//! 2. Once a group has received its lost entries again, Raft clears that group's report by calling
//!    `set_repaired`.

use std::path::Path;

use eraft_core::record::RECORD_HEADER_BYTES;
use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem};
use eraft_core::wal::layout::SEGMENT_HEADER_BYTES;
use eraft_core::wal::*;

use crate::support::wal_corruption::*;
use crate::support::wal_history::{RecordingWal, WalHistory};
use crate::support::wals::*;

/// Returns the disk and the past states of a WAL with three groups in several 4 KiB segments. The
/// writes are an arbitrary mix, and `RecordingWal` remembers the state after each.
fn record_wal_history() -> WalHistory {
    let mut recorder = RecordingWal::new();
    for index in 1..=30u64 {
        let term = 1 + index / 8;
        let new_entry = entry(GROUP_1, index).term(term);
        let vote = hard_state(GROUP_1).term(term).vote_for(2).commit(index - 1);
        // One entry in each term shares its write with a vote.
        if index % 8 == 3 {
            recorder.write(new_entry.and(vote));
        } else {
            recorder.write(new_entry);
        }
        recorder.compact_through(GROUP_1, index.saturating_sub(14));
    }
    recorder.write(entries(GROUP_2, 1..=4).term(3));
    recorder.write(entries(GROUP_2, 3..=5).term(4));
    recorder.write(hard_state(GROUP_2).term(5).vote_for(2).commit(4));
    recorder.write(configuration(GROUP_1, b"configuration").at_index(9));
    recorder.write(entries(GROUP_3, 1..=6));
    // A snapshot replaces the log of group 3.
    let last_entry_in_snapshot = entry(GROUP_3, 8).term(2);
    let membership_in_snapshot = None;
    recorder.rebase_onto(last_entry_in_snapshot, membership_in_snapshot);
    recorder.write(entries(GROUP_1, 31..=33).term(9));
    recorder.write(hard_state(GROUP_1).term(11).vote_for(3).commit(31));
    recorder.write(entries(GROUP_1, 33..=34).term(11));
    recorder.wal.run_until_idle(); // Frees the compacted segments.
    assert!(recorder.wal.status().segments >= 3);
    assert!(
        recorder.wal.group(GROUP_1).unwrap().first_index > 1,
        "an old segment must have been freed"
    );
    recorder.close()
}

#[test]
fn a_flipped_bit_in_any_byte_is_repairable() {
    let flip_counts = assert_each_bit_flip_is_repairable(&record_wal_history());
    // These two loose bounds only show that harmless and harmful flips were both tested.
    assert!(flip_counts.no_loss > 100, "{flip_counts:?}");
    assert!(flip_counts.loss_of_known_extent > 3000, "{flip_counts:?}");
    // Most harmful flips are followed by intact data, which shows the extent of the loss.
    assert!(
        flip_counts.loss_of_unknown_extent < flip_counts.loss_of_known_extent,
        "{flip_counts:?}"
    );
}

#[test]
fn a_segment_truncated_at_any_byte_is_repairable() {
    let history = record_wal_history();
    for Segment { path, bytes } in segments(&history.disk) {
        for length in 0..bytes.len() {
            let corrupted = history.disk.copy_with_all_writes_synced();
            corrupted.truncate_file(&path, length);
            let context = format!("{} truncated to {length} bytes", path.display());
            assert_repairable(&history, &corrupted, &context);
        }
    }
}

#[test]
fn the_extent_of_a_missing_segment_is_known_if_a_later_segment_survives() {
    let history = record_wal_history();
    let loss_without = |segment: &Segment| {
        let corrupted = history.disk.copy_with_all_writes_synced();
        corrupted.remove(&segment.path).unwrap();
        corrupted.sync_dir(Path::new(WAL_DIR)).unwrap();
        let context = format!("without {}", segment.path.display());
        assert_repairable(&history, &corrupted, &context)
    };
    let segments = segments(&history.disk);
    let (newest, older) = segments.split_last().unwrap();

    for segment in older {
        assert_eq!(loss_without(segment), Loss::KnownExtent);
    }
    assert_eq!(loss_without(newest), Loss::UnknownExtent);
}

#[test]
fn swapped_segments_are_repairable() {
    let history = record_wal_history();
    let segments = segments(&history.disk);
    let (oldest, newer) = segments.split_first().unwrap();
    for other in newer {
        let corrupted = history.disk.copy_with_all_writes_synced();
        corrupted.swap_files(&oldest.path, &other.path);
        let context = format!("swapped with {}", other.path.display());
        assert_repairable(&history, &corrupted, &context);
    }
}

/// Returns the state of each group after the first stage, including its damage report.
fn run_both_repair_stages(disk: &MemoryFileSystem) -> Result<Vec<GroupState>, WalError> {
    let wal = TestWal::open(disk, repair_mode())?;
    for group in ALL_GROUPS {
        wal.set_repaired(group)?;
    }
    Ok(wal.recovered_groups)
}

fn assert_repair_survives_power_losses(
    history: &WalHistory,
    corrupted: &MemoryFileSystem,
    context: &str,
) {
    let fault_free = corrupted.copy_with_all_writes_synced();
    let expected = run_both_repair_stages(&fault_free).unwrap();
    let needs_repair = expected.iter().any(|state| state.damage.is_some());
    if !needs_repair {
        return; // The corrupted byte held no data.
    }
    // An operation is one file system call.
    for operation in 1..=fault_free.operation_count() {
        let context = format!("{context}, operation {operation}");
        let disk = corrupted.copy_with_all_writes_synced();
        disk.fail_at(operation, Fault::PowerLoss);
        assert!(run_both_repair_stages(&disk).is_err(), "{context}");

        let seed = operation; // Selects the unsynced writes that survive.
        let disk = disk.after_power_loss_with_seed(seed);
        let wal = TestWal::open(&disk, repair_mode()).expect(&context);

        let recovered = &wal.recovered_groups;
        assert_eq!(
            ignoring_damage_reports(recovered),
            ignoring_damage_reports(&expected),
            "{context}"
        );
        // The remaining checks are for the result of the first stage. They need every damage
        // report, but the second stage may have cleared some before the power failed.
        let has_all_reports = recovered.iter().all(|state| state.damage.is_some());
        if has_all_reports {
            assert_eq!(*recovered, expected, "{context}");
            assert_recovered_a_past_state(history, corrupted, &wal, &context);
            assert_segments_preserved(&wal_files(corrupted), &disk, &context);
        }
    }
}

#[test]
fn a_repair_survives_a_power_loss_at_any_disk_operation() {
    let history = record_wal_history();
    for Segment { path, bytes } in segments(&history.disk) {
        // Samples the bytes after the header, to save time. Both numbers are arbitrary.
        let sample_of_offsets = (SEGMENT_HEADER_BYTES + 6..bytes.len()).step_by(411);
        for offset in sample_of_offsets {
            let corrupted = history.disk.copy_with_all_writes_synced();
            corrupted.flip_bit_in_byte(&path, offset);
            let context = format!("{} byte {offset}", path.display());
            assert_repair_survives_power_losses(&history, &corrupted, &context);
        }
    }
}

/// Opens a WAL with a flipped bit in its second segment, and clears only group 3's damage report.
fn partly_repaired_wal() -> TestWal {
    let disk = record_wal_history().disk.copy_with_all_writes_synced();
    let middle_of_segment = 2000;
    disk.flip_bit_in_byte(&segments(&disk)[1].path, middle_of_segment);
    let wal = TestWal::open(&disk, repair_mode()).unwrap();
    wal.set_repaired(GROUP_3).unwrap();
    wal
}

#[test]
fn each_group_keeps_its_damage_report_until_its_own_repair() {
    let disk = partly_repaired_wal().disk.after_power_loss();

    let wal = TestWal::open(&disk, normal_mode()).unwrap();

    assert!(wal.recovered(GROUP_1).damage.is_some());
    assert!(wal.recovered(GROUP_2).damage.is_some());
    assert!(wal.recovered(GROUP_3).damage.is_none());
}

#[test]
fn a_second_corruption_during_a_repair_is_reported_together_with_the_first() {
    let wal = partly_repaired_wal();
    let first_report = wal.recovered(GROUP_1).damage.clone().unwrap();
    let new_index = wal.recovered(GROUP_1).last_index + 1;
    let new_term = 20; // Higher than any term in `record_wal_history`.
    let new_entry = entry(GROUP_1, new_index).term(new_term);
    let later_vote = hard_state(GROUP_1).term(new_term + 1).vote_for(1);
    // Restarts and writes both, while group 1 still has its damage report.
    let disk = wal.kill_and_get_disk();
    let wal = TestWal::open(&disk, normal_mode()).unwrap();
    wal.write_durably(new_entry);
    wal.write_durably(later_vote);
    wal.run_until_idle();
    wal.close().unwrap();

    let segment = newest_segment(&disk);
    let payload_offset = segment.offset_of(&new_entry.encode()) + RECORD_HEADER_BYTES;
    disk.flip_bit_in_byte(&segment.path, payload_offset);

    let normal_open = TestWal::open(&disk, normal_mode());
    assert!(matches!(normal_open, Err(WalError::Corrupted { .. })));
    let wal = TestWal::open(&disk, repair_mode()).unwrap();
    let log = wal.recovered(GROUP_1);
    assert_eq!(log.last_index, new_index - 1, "the new entry is lost");
    // The vote survives, although it was written after the corrupted entry.
    assert_eq!(
        term_and_vote(log.hard_state),
        term_and_vote(later_vote.hard_state)
    );
    // A report has the highest index that the log is known to have reached.
    let report = log.damage.as_ref().unwrap();
    assert_eq!(
        report.highest_index,
        first_report.highest_index.max(new_index)
    );
    assert!(
        report.description.contains(&first_report.description),
        "{report:?}"
    );
    // Each of the two corruptions has left at least one `*.damaged` file.
    let paths = disk.paths();
    let segments_set_aside = paths.iter().filter(|path| has_extension(path, "damaged"));
    assert!(segments_set_aside.count() >= 2);
}
