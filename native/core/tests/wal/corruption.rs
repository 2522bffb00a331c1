//! Flips a bit in every byte of a small WAL, and truncates it at every byte. The WAL must either
//! open with its original contents, or fail with an error that names the location.
//!
//! A segment file is a series of *frames*, each of which is one write. A frame carries a *salt*, a
//! value that is chosen at each open and tells it from stale data. A *sync mark* is an empty frame
//! that proves that the frame before it was durable.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use eraft_core::sys::{FileSystem, MemoryFileSystem, OpenMode};
use eraft_core::wal::*;

use crate::support::wals::*;

const FRAME_HEADER_BYTES: usize = 80;
/// An offset within a test record that lies in its payload.
const PAYLOAD_BYTE: usize = 60;

/// Returns a WAL with three groups in several segments, some of them recycled. The WAL was closed
/// cleanly, so a sync mark follows its last frame.
fn small_wal() -> (MemoryFileSystem, Model) {
    let fs = MemoryFileSystem::new();
    // A reference copy of what the WAL should contain.
    let mut model = Model::default();
    let options = || WalOptions {
        segment_bytes: 4096,
        ..options(/* salt */ 77)
    };
    let (wal, _) = open_with(&fs, options()).unwrap();
    let mut submit = |batch: Batch| {
        model.apply(&batch);
        let seq = wal.submit(batch).unwrap();
        step_until_durable(&wal, seq);
    };
    for index in 1..=40 {
        submit(entries(
            /* group */ 1,
            index..=index,
            /* term */ 1,
        ));
        // Keeps the last 20 entries, so that older segments are recycled.
        wal.compact(/* group */ 1, index.saturating_sub(20));
    }
    submit(entries(2, 1..=4, 3));
    submit(entries(2, 3..=5, 4));
    submit(hard_state(
        /* group */ 2, /* term */ 5, /* vote */ 2, /* commit */ 4,
    ));
    submit(Batch {
        // Group, log index and encoded configuration.
        confs: vec![(1, 9, b"configuration".to_vec())],
        ..Batch::default()
    });
    submit(entries(3, 1..=6, 1));
    submit(entries(1, 41..=43, 2));
    run_until_idle(&wal);
    assert!(
        wal.status().groups[0].first_index > 1,
        "segments were recycled"
    );
    wal.close().unwrap();
    (fs, model)
}

fn segment_files(fs: &MemoryFileSystem) -> Vec<(PathBuf, usize)> {
    let segment_entries = files(fs)
        .into_iter()
        .filter(|(name, _)| name.ends_with(".log"));
    segment_entries
        .map(|(name, bytes)| (Path::new(DIR).join(name), bytes.len()))
        .collect()
}

fn flip(fs: &MemoryFileSystem, path: &Path, position: usize, mask: u8) {
    let file = fs.open(path, OpenMode::Write).unwrap();
    let mut byte = [0];
    file.read_at(position as u64, &mut byte).unwrap();
    file.write_at(position as u64, &[IoSlice::new(&[byte[0] ^ mask])])
        .unwrap();
}

/// Returns true if the WAL opens with the model's contents, and false if it reports corruption.
/// Panics on any other outcome.
fn opens_intact(fs: &MemoryFileSystem, model: &Model, context: &str) -> bool {
    let options = WalOptions {
        segment_bytes: 4096,
        ..options(78)
    };
    match open_with(fs, options) {
        Ok((wal, groups)) => {
            model
                .matches(&wal, &groups)
                .unwrap_or_else(|reason| panic!("{context}: {reason}"));
            assert!(model.votes_match(&groups), "{context}: {groups:?}");
            true
        }
        Err(WalError::Corrupted { file, .. }) => {
            assert!(file.starts_with(DIR), "{context}");
            false
        }
        Err(error) => panic!("{context}: {error}"),
    }
}

#[test]
fn a_flipped_bit_in_any_byte_is_detected_or_harmless() {
    let (fs, model) = small_wal();
    let (mut intact, mut rejected) = (0, 0);
    for (path, length) in segment_files(&fs) {
        for position in 0..length {
            // `clean_copy` copies the disk, with all writes durable.
            let corrupted = fs.clean_copy();
            flip(&corrupted, &path, position, 1 << (position % 8));
            let context = format!("{} byte {position}", path.display());
            match opens_intact(&corrupted, &model, &context) {
                true => intact += 1,
                false => rejected += 1,
            }
        }
    }
    assert!(
        rejected > 8000 && intact > 100,
        "{rejected} flips detected, {intact} in unused bytes"
    );
}

#[test]
fn a_segment_truncated_at_any_byte_is_detected_or_harmless() {
    let (fs, model) = small_wal();
    let segments = segment_files(&fs);
    let last = segments.last().unwrap().0.clone();
    for (path, length) in segments {
        for new_length in 0..length {
            let corrupted = fs.clean_copy();
            corrupted
                .open(&path, OpenMode::Write)
                .unwrap()
                .set_len(new_length as u64)
                .unwrap();
            let context = format!("{} truncated to {new_length} bytes", path.display());
            let intact = opens_intact(&corrupted, &model, &context);
            assert!(
                !intact || path != last,
                "{context}: truncation of the newest segment must be detected"
            );
        }
    }
}

#[test]
fn a_missing_swapped_or_foreign_segment_is_detected() {
    let (fs, model) = small_wal();
    let segments = segment_files(&fs);
    assert!(segments.len() >= 3);
    for (path, _) in &segments {
        let corrupted = fs.clean_copy();
        corrupted.remove(path).unwrap();
        assert!(!opens_intact(
            &corrupted,
            &model,
            &format!("without {}", path.display())
        ));
    }
    for (left, right) in [(0, 1), (1, 2), (0, segments.len() - 1)] {
        let corrupted = fs.clean_copy();
        let temporary = Path::new(DIR).join("aside");
        corrupted.rename(&segments[left].0, &temporary).unwrap();
        corrupted
            .rename(&segments[right].0, &segments[left].0)
            .unwrap();
        corrupted.rename(&temporary, &segments[right].0).unwrap();
        assert!(!opens_intact(&corrupted, &model, "two segments swapped"));
    }
    // Substitutes a valid segment with the same number from another WAL.
    let (other, _) = {
        let fs = MemoryFileSystem::new();
        let (wal, groups) = open_with(
            &fs,
            WalOptions {
                segment_bytes: 4096,
                ..options(99)
            },
        )
        .unwrap();
        wal.submit(entries(1, 1..=60, 1)).unwrap();
        run_until_idle(&wal);
        (fs, groups)
    };
    for (path, _) in segment_files(&other)
        .iter()
        .filter(|(path, _)| segments.iter().any(|(own_path, _)| own_path == path))
    {
        let corrupted = fs.clean_copy();
        let foreign = eraft_core::sys::read_file(&other, path).unwrap();
        let file = corrupted.open(path, OpenMode::Write).unwrap();
        file.write_at(0, &[IoSlice::new(&foreign)]).unwrap();
        assert!(!opens_intact(&corrupted, &model, "a foreign segment"));
    }
    // A `.spare` file is a preallocated segment that is not in use yet, so its loss is harmless.
    let without_spares = fs.clean_copy();
    for name in files(&fs).keys().filter(|name| name.ends_with(".spare")) {
        without_spares.remove(&Path::new(DIR).join(name)).unwrap();
    }
    assert!(opens_intact(
        &without_spares,
        &model,
        "without preallocated segments"
    ));
}

#[test]
fn a_corruption_error_reports_the_file_offset_and_entries() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, /* salt */ 1).unwrap();
    for index in 1..=9 {
        let seq = wal
            .submit(entries(1, index * 2 - 1..=index * 2, 4))
            .unwrap();
        step_until_durable(&wal, seq);
    }
    drop(wal);
    let (path, _) = segment_files(&fs).remove(0);
    let bytes = eraft_core::sys::read_file(&fs, &path).unwrap();
    let record = entry(
        /* group */ 1, /* index */ 7, /* term */ 4, /* payload_bytes */ 100,
    );
    let record_offset = bytes
        .windows(record.len())
        .position(|window| window == record)
        .unwrap();
    // Entry 7 is the first record of a frame with entries 7 and 8. Whether its payload or the frame
    // header is corrupted, the error names the whole frame.
    let frame_offset = record_offset - FRAME_HEADER_BYTES;
    for position in [record_offset + PAYLOAD_BYTE, frame_offset] {
        let corrupted = fs.clean_copy();
        flip(&corrupted, &path, position, /* XOR mask */ 4);
        let Err(WalError::Corrupted {
            file,
            offset,
            group,
            first_index,
            last_index,
            ..
        }) = open(&corrupted, 2).map(|_| ())
        else {
            panic!("byte {position}")
        };
        assert_eq!((file, offset), (path.clone(), frame_offset as u64));
        assert_eq!((group, first_index, last_index), (Some(1), 7, Some(8)));
    }
    // Corruption that occurs while the WAL is open is detected by the read of that record.
    let (wal, _) = open(&fs, 2).unwrap();
    flip(&fs, &path, record_offset + PAYLOAD_BYTE, 4);
    let found = wal.read(
        /* group */ 1,
        /* from */ 5,
        /* to */ 9,
        usize::MAX,
    );
    assert!(
        matches!(found, Err(WalError::Corrupted { offset, group: Some(1), first_index: 7, last_index: Some(7), .. })
            if offset == record_offset as u64),
        "{found:?}"
    );
    assert!(wal.read(1, 8, 18, usize::MAX).is_ok());
    assert_eq!(wal.failure(), None);
}

/// Without a sync mark after it, corruption in the last frame is indistinguishable from a torn
/// write.
#[test]
fn only_the_last_frame_can_be_mistaken_for_a_torn_write() {
    let fs = MemoryFileSystem::new();
    let mut models = vec![Model::default()];
    let (wal, _) = open(&fs, 1).unwrap();
    for index in 1..=5 {
        let batch = entries(1, index..=index, 1);
        let mut model = models.last().unwrap().clone();
        model.apply(&batch);
        models.push(model);
        let seq = wal.submit(batch).unwrap();
        step_until_durable(&wal, seq);
    }
    drop(wal); // As if the process was killed, so no sync mark is written.
    let (path, length) = segment_files(&fs).remove(0);
    let mut torn = 0;
    for position in 0..length {
        let corrupted = fs.clean_copy();
        flip(&corrupted, &path, position, 1 << (position % 8));
        match open(&corrupted, 2) {
            Ok((wal, groups)) if models[5].matches(&wal, &groups).is_ok() => {}
            Ok((wal, groups)) => {
                models[4].matches(&wal, &groups).unwrap();
                torn += 1;
            }
            Err(WalError::Corrupted { .. }) => {}
            Err(error) => panic!("byte {position}: {error}"),
        }
    }
    // Only flips in the last frame lose an entry. It has a header, one record and a trailer.
    assert_eq!(torn, 80 + 160 + 8, "the size of one frame");
}

#[test]
fn a_newer_format_is_rejected_without_changing_any_file() {
    let (fs, _) = small_wal();
    let (path, _) = segment_files(&fs).pop().unwrap();
    let mut header = eraft_core::sys::read_file(&fs, &path).unwrap()[..64].to_vec();
    // A segment header has its checksum at byte 0 and its format version at byte 8.
    header[8] = layout::FORMAT_VERSION as u8 + 1;
    let checksum = crc32c::crc32c(&header[4..]);
    header[..4].copy_from_slice(&checksum.to_le_bytes());
    fs.open(&path, OpenMode::Write)
        .unwrap()
        .write_at(0, &[IoSlice::new(&header)])
        .unwrap();
    let before = files(&fs);
    assert!(matches!(
        open(&fs, 5).map(|_| ()),
        Err(WalError::UnsupportedFormat { found, .. }) if found > layout::FORMAT_VERSION
    ));
    assert!(files(&fs) == before);
}

/// A value can contain the bytes of a frame header, but cannot know the salt. So it cannot make a
/// torn tail look like corruption.
#[test]
fn a_frame_header_forged_inside_a_value_is_ignored() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 0xdead).unwrap();
    wal.submit(entries(1, 1..=3, 1)).unwrap();
    run_until_idle(&wal);
    // A sync mark that claims that all frames up to number 999 were synced. Its salt is wrong.
    let forged = layout::FrameHeader {
        salt: 0xbeef,
        segment: 1,
        sequence: 1000,
        synced_sequence: 999,
        first_index: 0,
        last_index: 0,
        group: 0,
        body_bytes: 0,
        items_bytes: 0,
        previous_checksum: 0,
        kind: layout::FrameKind::Mark,
    };
    // The forged header is the payload of entry 4 of group 1.
    let record = eraft_core::record::build(&forged.encode(), &header(1, 4, 1));
    let seq = wal
        .submit(Batch {
            records: record.clone(),
            ..Batch::default()
        })
        .unwrap();
    step_until_durable(&wal, seq);
    drop(wal);
    let (path, _) = segment_files(&fs).remove(0);
    let bytes = eraft_core::sys::read_file(&fs, &path).unwrap();
    let record_offset = bytes
        .windows(record.len())
        .position(|window| window == record)
        .unwrap();
    // Corrupts the enclosing frame's header, as a torn write would.
    flip(&fs, &path, record_offset - 1, 1);
    flip(&fs, &path, record_offset - FRAME_HEADER_BYTES, 1);
    let (_, groups) = open(&fs, 2).unwrap();
    assert_eq!(groups[0].last_index, 3);
}
