//! In *salvage mode*, a corrupted WAL opens with the log entries before the corruption. It renames
//! the segment files that it gives up to `*.damaged`. It never opens in normal mode again.

use std::path::Path;

use eraft_core::record::RECORD_HEADER_BYTES;
use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem};
use eraft_core::wal::layout::SEGMENT_HEADER_BYTES;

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
fn a_flipped_bit_in_any_byte_is_salvageable() {
    let flip_counts = assert_each_bit_flip_is_salvageable(&record_wal_history());
    // These two loose bounds only show that harmless and harmful flips were both tested.
    assert!(flip_counts.no_loss > 100, "{flip_counts:?}");
    assert!(flip_counts.loss > 3000, "{flip_counts:?}");
}

#[test]
fn a_segment_truncated_at_any_byte_is_salvageable() {
    let history = record_wal_history();
    for Segment { path, bytes } in segments(&history.disk) {
        for length in 0..bytes.len() {
            let corrupted = history.disk.copy_with_all_writes_synced();
            corrupted.truncate_file(&path, length);
            let context = format!("{} truncated to {length} bytes", path.display());
            assert_salvageable(&history, &corrupted, &context);
        }
    }
}

#[test]
fn a_missing_segment_is_salvageable() {
    let history = record_wal_history();
    for Segment { path, .. } in segments(&history.disk) {
        let corrupted = history.disk.copy_with_all_writes_synced();
        corrupted.remove(&path).unwrap();
        corrupted.sync_dir(Path::new(WAL_DIR)).unwrap();
        let context = format!("without {}", path.display());
        assert!(assert_salvageable(&history, &corrupted, &context));
    }
}

#[test]
fn swapped_segments_are_salvageable() {
    let history = record_wal_history();
    let segments = segments(&history.disk);
    let (oldest, newer) = segments.split_first().unwrap();
    for other in newer {
        let corrupted = history.disk.copy_with_all_writes_synced();
        corrupted.swap_files(&oldest.path, &other.path);
        let context = format!("swapped with {}", other.path.display());
        assert_salvageable(&history, &corrupted, &context);
    }
}

fn assert_salvage_survives_power_losses(
    history: &WalHistory,
    corrupted: &MemoryFileSystem,
    context: &str,
) {
    let fault_free = corrupted.copy_with_all_writes_synced();
    let expected = TestWal::open(&fault_free, salvage_mode()).unwrap();
    let expected = expected.recovered_groups;
    let needs_salvage = expected.iter().any(|state| state.damage.is_some());
    if !needs_salvage {
        return; // The corrupted byte held no data.
    }
    // An operation is one file system call.
    for operation in 1..=fault_free.operation_count() {
        let context = format!("{context}, operation {operation}");
        let disk = corrupted.copy_with_all_writes_synced();
        disk.fail_at(operation, Fault::PowerLoss);
        assert!(TestWal::open(&disk, salvage_mode()).is_err(), "{context}");

        let seed = operation; // Selects the unsynced writes that survive.
        let disk = disk.after_power_loss_with_seed(seed);
        assert_refused_in_normal_mode(&disk, &context);
        let wal = TestWal::open(&disk, salvage_mode()).expect(&context);

        assert_eq!(wal.recovered_groups, expected, "{context}");
        assert_recovered_a_past_state(history, corrupted, &wal, &context);
        assert_segments_preserved(&wal_files(corrupted), &disk, &context);
    }
}

#[test]
fn a_salvage_survives_a_power_loss_at_any_disk_operation() {
    let history = record_wal_history();
    for Segment { path, bytes } in segments(&history.disk) {
        // Samples the bytes after the header, to save time. Both numbers are arbitrary.
        let sample_of_offsets = (SEGMENT_HEADER_BYTES + 6..bytes.len()).step_by(411);
        for offset in sample_of_offsets {
            let corrupted = history.disk.copy_with_all_writes_synced();
            corrupted.flip_bit_in_byte(&path, offset);
            let context = format!("{} byte {offset}", path.display());
            assert_salvage_survives_power_losses(&history, &corrupted, &context);
        }
    }
}

#[test]
fn a_second_corruption_is_reported_together_with_the_first() {
    let disk = record_wal_history().disk.copy_with_all_writes_synced();
    let middle_of_segment = 2000;
    disk.flip_bit_in_byte(&segments(&disk)[1].path, middle_of_segment);
    let wal = TestWal::open(&disk, salvage_mode()).unwrap();
    let first_report = wal.recovered(GROUP_1).damage.clone().unwrap();
    let new_index = wal.recovered(GROUP_1).last_index + 1;
    let new_term = 20; // Higher than any term in `record_wal_history`.
    let new_entry = entry(GROUP_1, new_index).term(new_term);
    wal.write_durably(new_entry);
    wal.close().unwrap();

    let segment = newest_segment(&disk);
    let payload_offset = segment.offset_of(&new_entry.encode()) + RECORD_HEADER_BYTES;
    disk.flip_bit_in_byte(&segment.path, payload_offset);

    let wal = TestWal::open(&disk, salvage_mode()).unwrap();
    let log = wal.recovered(GROUP_1);
    assert_eq!(log.last_index, new_index - 1, "the new entry is lost");
    let report = log.damage.as_ref().unwrap();
    assert!(*report != first_report && report.contains(&first_report));
    // Each of the two corruptions has left at least one `*.damaged` file.
    let paths = disk.paths();
    let segments_set_aside = paths.iter().filter(|path| has_extension(path, "damaged"));
    assert!(segments_set_aside.count() >= 2);
}
