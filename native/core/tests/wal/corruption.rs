//! Corrupts the segment files of a small WAL. The WAL must either open with its original contents,
//! or fail with an error that names the location.
//!
//! A *sync mark* is an empty frame, written when the WAL is idle or closes, which proves that the
//! earlier frames were synced. Killing a WAL writes no such mark.

use eraft_core::record::RECORD_HEADER_BYTES;
use eraft_core::sys::FileSystem;
use eraft_core::wal::WalError;
use eraft_core::wal::layout::*;

use crate::support::wal_history::OpenOutcome::{CorruptionDetected, Intact};
use crate::support::wal_history::*;
use crate::support::wals::*;

/// Returns the disk and the expected contents of a WAL with three Raft groups in several 4 KiB
/// segments. The writes are an arbitrary mix, which `RecordingWal` also applies to a model.
fn history_of_closed_wal() -> WalHistory {
    let mut recorder = RecordingWal::new();
    for index in 1..=40 {
        recorder.write(entry(GROUP_1, index));
        recorder.compact_through(GROUP_1, index.saturating_sub(20));
    }
    recorder.write(entries(GROUP_2, 1..=4).term(3));
    recorder.write(entries(GROUP_2, 3..=5).term(4));
    recorder.write(hard_state(GROUP_2).term(5).vote_for(2).commit(4));
    recorder.write(configuration(GROUP_1, b"configuration").at_index(9));
    recorder.write(entries(GROUP_3, 1..=6));
    recorder.write(entries(GROUP_1, 41..=43).term(2));
    // Does the WAL's background work, which includes freeing the compacted segments.
    recorder.wal.run_until_idle();
    let first_index = recorder.wal.group(GROUP_1).unwrap().first_index;
    assert!(first_index > 1, "an old segment must have been freed");
    recorder.close()
}

#[test]
fn a_flipped_bit_in_any_byte_is_detected_or_harmless() {
    let flips = history_of_closed_wal().assert_each_bit_flip_is_detected_or_harmless();
    // A flip is harmless in bytes that hold no data, such as the unused end of a segment. The loose
    // bounds only show that both outcomes were tested.
    assert!(flips.detected > 8000 && flips.harmless > 100, "{flips:?}");
}

#[test]
fn a_segment_truncated_at_any_byte_is_detected_or_harmless() {
    let original = history_of_closed_wal();
    let newest = newest_segment(&original.disk);
    for Segment { path, bytes } in segments(&original.disk) {
        for length in 0..bytes.len() {
            let corrupted = original.disk.copy_with_all_writes_synced();
            corrupted.truncate_file(&path, length);

            let context = format!("{} truncated to {length} bytes", path.display());
            let outcome = original.outcome_of_opening(&corrupted, &context);
            // Either outcome is fine for an older segment, which may have lost only its unused end.
            // The newest must have its full, preallocated length.
            if path == newest.path {
                assert_eq!(outcome, CorruptionDetected, "{context}");
            }
        }
    }
}

#[test]
fn a_missing_segment_is_detected() {
    let original = history_of_closed_wal();
    for Segment { path, .. } in segments(&original.disk) {
        let corrupted = original.disk.copy_with_all_writes_synced();
        corrupted.remove(&path).unwrap();
        let context = format!("without {}", path.display());
        assert_eq!(
            original.outcome_of_opening(&corrupted, &context),
            CorruptionDetected
        );
    }
}

#[test]
fn swapped_segments_are_detected() {
    let original = history_of_closed_wal();
    let segments = segments(&original.disk);
    for (left, right) in [(0, 1), (1, 2), (0, segments.len() - 1)] {
        let corrupted = original.disk.copy_with_all_writes_synced();
        corrupted.swap_files(&segments[left].path, &segments[right].path);
        assert_eq!(
            original.outcome_of_opening(&corrupted, "swapped"),
            CorruptionDetected
        );
    }
}

#[test]
fn a_segment_of_another_wal_is_detected() {
    let original = history_of_closed_wal();
    let other_wal = TestWal::with_options(options_with_small_segments());
    other_wal.submit_and_run_until_idle(entries(GROUP_1, 1..=60));
    // A foreign segment can only replace an original one that has the same file name.
    let mut foreign_segments = segments(&other_wal.disk);
    foreign_segments.retain(|foreign| original.disk.paths().contains(&foreign.path));
    assert!(!foreign_segments.is_empty());
    for foreign in foreign_segments {
        let corrupted = original.disk.copy_with_all_writes_synced();
        corrupted.overwrite_at(&foreign.path, 0, &foreign.bytes);
        assert_eq!(
            original.outcome_of_opening(&corrupted, "foreign"),
            CorruptionDetected
        );
    }
}

/// A *spare* is a file that the WAL has prepared for use as a later segment.
#[test]
fn the_loss_of_preallocated_spare_files_is_harmless() {
    let original = history_of_closed_wal();
    let disk = original.disk.copy_with_all_writes_synced();
    let mut spares = wal_files(&disk);
    spares.retain(|path, _| has_extension(path, "spare"));
    assert!(!spares.is_empty());
    for path in spares.keys() {
        disk.remove(path).unwrap();
    }
    assert_eq!(original.outcome_of_opening(&disk, "without spares"), Intact);
}

/// Writes entries 1 and 2 in one frame, then 3 and 4, and so on up to 18.
fn wal_with_two_entries_per_frame() -> TestWal {
    let wal = TestWal::new();
    for first in (1..=17).step_by(2) {
        wal.write_durably(entries(GROUP_1, first..=first + 1));
    }
    wal
}

#[test]
fn a_corruption_error_at_open_names_the_frame_and_its_entries() {
    let disk = wal_with_two_entries_per_frame().kill_and_get_disk();
    let segment = newest_segment(&disk);
    let entry_7_offset = segment.offset_of(&entry(GROUP_1, 7).encode());
    // Entry 7 directly follows its frame's header. An entry is stored as a *record*, which has a
    // header of its own before the payload.
    let frame_offset = entry_7_offset - FRAME_HEADER_BYTES;
    let payload_offset = entry_7_offset + RECORD_HEADER_BYTES;

    // Wherever the flip is, the error names the whole frame, which holds entries 7 and 8.
    for flipped_offset in [payload_offset, frame_offset] {
        let corrupted = disk.copy_with_all_writes_synced();
        corrupted.flip_bit_in_byte(&segment.path, flipped_offset);

        let outcome = TestWal::open(&corrupted, default_options());
        let Err(WalError::Corrupted {
            file,
            offset,
            group,
            first_index,
            last_index,
            ..
        }) = outcome
        else {
            panic!("the flip in byte {flipped_offset} was not detected")
        };
        assert_eq!((&file, offset), (&segment.path, frame_offset as u64));
        assert_eq!(
            (group, first_index, last_index),
            (Some(GROUP_1), 7, Some(8))
        );
    }
}

#[test]
fn corruption_while_the_wal_is_open_fails_only_the_reads_of_that_entry() {
    let wal = wal_with_two_entries_per_frame();
    let segment = newest_segment(&wal.disk);
    let entry_7_offset = segment.offset_of(&entry(GROUP_1, 7).encode());
    // Empties the WAL's tail, so that reads go to the disk.
    let wal = wal.kill_and_reopen();

    wal.disk
        .flip_bit_in_byte(&segment.path, entry_7_offset + RECORD_HEADER_BYTES);

    let outcome = wal.read_entries(GROUP_1, 5..=9);
    let Err(WalError::Corrupted {
        offset,
        group,
        first_index,
        last_index,
        ..
    }) = outcome
    else {
        panic!("the flip was not detected: {outcome:?}")
    };
    assert_eq!(offset, entry_7_offset as u64);
    assert_eq!(
        (group, first_index, last_index),
        (Some(GROUP_1), 7, Some(7))
    );
    wal.assert_contains(entries(GROUP_1, 8..=18));
    assert_eq!(wal.failure(), None);
}

/// Recovery discards an invalid frame as a torn write, unless a later frame proves that it was
/// synced. This WAL is killed before it writes a sync mark, so its last frame has no such proof.
#[test]
fn only_the_last_frame_can_be_mistaken_for_a_torn_write() {
    let wal = TestWal::new();
    // `write_durably` runs the WAL only until the entry is synced, so it writes no sync mark.
    for index in 1..=5 {
        wal.write_durably(entry(GROUP_1, index));
    }
    let disk = wal.kill_and_get_disk();
    let (mut complete, mut without_last_frame) = (WalModel::default(), WalModel::default());
    complete.apply(entries(GROUP_1, 1..=5));
    without_last_frame.apply(entries(GROUP_1, 1..=4));

    let segment = newest_segment(&disk);
    let mut flips_taken_for_torn_write = 0;
    for offset in 0..segment.bytes.len() {
        let corrupted = disk.copy_with_all_writes_synced();
        corrupted.flip_bit_in_byte(&segment.path, offset);
        match TestWal::open(&corrupted, default_options()) {
            // The flip hit an unused byte.
            Ok(wal) if wal.compare_recovered_state_with(&complete).is_ok() => {}
            Ok(wal) => {
                wal.compare_recovered_state_with(&without_last_frame)
                    .unwrap();
                flips_taken_for_torn_write += 1;
            }
            Err(WalError::Corrupted { .. }) => {} // The flip was detected.
            Err(error) => panic!("byte {offset}: {error}"),
        }
    }
    let last_frame_bytes = FRAME_HEADER_BYTES + ENTRY_BYTES + FRAME_TRAILER_BYTES;
    assert_eq!(flips_taken_for_torn_write, last_frame_bytes);
}

#[test]
fn an_older_or_newer_format_is_rejected_without_changing_any_file() {
    for version in [FORMAT_VERSION - 1, FORMAT_VERSION + 1] {
        let disk = history_of_closed_wal().disk;
        set_format_version(&disk, version);
        let files_before = wal_files(&disk);

        let outcome = TestWal::open(&disk, default_options());

        assert!(
            matches!(outcome, Err(WalError::UnsupportedFormat { found, .. }) if found == version)
        );
        assert!(wal_files(&disk) == files_before);
    }
}

/// Recovery treats an invalid frame as corruption, not as a torn write, if it finds a sync mark
/// later in the file. Bytes in a client's value must not pass for such a mark, so real frames carry
/// a random number, the salt, which a client cannot know.
#[test]
fn a_sync_mark_forged_inside_a_client_value_is_ignored() {
    let wal = TestWal::new();
    wal.submit_and_run_until_idle(entries(GROUP_1, 1..=3));
    let wrong_salt = !wal.options.salt;
    let forged_sync_mark = FrameHeader {
        kind: FrameKind::Mark,
        salt: wrong_salt,
        segment: 1,
        // Claims to be frame number 1000, written after frame 999 was synced.
        sequence: 1000,
        synced_sequence: 999,
        // A sync mark has no contents.
        index_range: None,
        body_bytes: 0,
        items_bytes: 0,
        // An arbitrary guess at the checksum of frame 999.
        previous_checksum: 0,
    };
    let entry_4 = entry(GROUP_1, 4).encode_with_payload(&forged_sync_mark.encode());
    wal.write_durably(batch_of_encoded_entries(entry_4.clone()));
    let disk = wal.kill_and_get_disk();

    // Simulates a torn write of entry 4, by corrupting two arbitrary bytes of its frame's header.
    // Recovery then searches the following bytes for frames, and meets the forged mark.
    let segment = newest_segment(&disk);
    let header_end = segment.offset_of(&entry_4);
    disk.flip_bit_in_byte(&segment.path, header_end - FRAME_HEADER_BYTES);
    disk.flip_bit_in_byte(&segment.path, header_end - 1);

    let wal = TestWal::open(&disk, default_options()).unwrap();
    assert_eq!(wal.recovered(GROUP_1).last_index, 3);
}
