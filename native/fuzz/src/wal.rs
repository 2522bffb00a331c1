//! Fuzzers for the WAL's file formats, which `wal/layout.rs` describes.
//!
//! test/unit/fuzz/complete.test.ts requires this file to name every decoder that it covers. These
//! are reached indirectly: `FrameHeader::decode`, `SalvagedLog::decode` (salvage_state.rs),
//! `Item::decode` and `decode_base` (items.rs), and salvage_scan.rs. `parse_submission` is
//! `submit::parse`.

use std::path::Path;

use eraft_core::record::{KIND_CONF, KIND_NOOP};
use eraft_core::sys::{FileSystem, MemoryFileSystem, write_file_durably};
use eraft_core::wal::internals::{
    CheckpointedGroup, FrameScanner, IntactRange, Item, Rebase, Replayer, SalvageScan,
    SalvageState, SalvagedLog, Stage, items, parse_submission, segment_path, u32_at,
};
use eraft_core::wal::layout::*;
use eraft_core::wal::{Base, Batch, HardState, RecoveredWal, WalError};

use crate::command::{repair_record_checksums, sample_record};
use crate::decoder::{Decoder, Samples, fix_checksum, fix_leading_checksum, length_at};

pub(crate) const SEGMENT: Decoder = Decoder::new("segment", sample_segments, fuzz_segment);
pub(crate) const ITEMS: Decoder = Decoder::new(
    "items",
    || vec![encode_items(&sample_items())],
    |bytes| {
        let item_list: Option<Vec<_>> = items(bytes).collect();
        item_list
            .map(|item_list| assert!(items(&encode_items(&item_list)).flatten().eq(item_list)))
            .is_some()
    },
);
/// Fuzzes the file named `damage`, which records the progress of a salvage.
pub(crate) const SALVAGE_STATE: Decoder =
    Decoder::new("salvage-state", sample_salvage_states, |bytes| {
        fix_leading_checksum(bytes);
        SalvageState::decode(bytes)
            .map(|salvage_state| {
                assert_eq!(
                    SalvageState::decode(&salvage_state.encode()),
                    Some(salvage_state)
                )
            })
            .is_some()
    });
/// Fuzzes the salvage of a corrupted WAL. Each run may allocate 1 MiB beyond the usual memory limit,
/// which depends on the input size.
pub(crate) const SALVAGE: Decoder =
    Decoder::new("log-salvage", sample_segments, open_and_salvage).with_base_allowance(1 << 20);

/// Stands in for the random value that marks a segment's frames.
const SALT: u64 = 7;

/// Runs recovery on one segment, and then the salvage scan, which reads the bytes after a
/// corruption. Returns true if any group was recovered.
fn fuzz_segment(bytes: &mut [u8]) -> bool {
    fix_segment_checksums(bytes);
    let Ok(header) = SegmentHeader::decode(bytes) else {
        return false;
    };
    let mut scanner = FrameScanner::new(bytes, header);
    let mut replayer = Replayer::default();
    let first_header = SegmentHeader {
        segment: 1,
        ..header
    };
    replayer
        .begin_segment(Path::new(""), &first_header)
        .expect("any segment can be the first");
    while let Some(frame) = scanner.next_frame() {
        if frame.header.kind == FrameKind::Seal || replayer.apply_frame(&frame).is_err() {
            break;
        }
        assert!(
            parse_submission(Batch {
                records: frame.records.to_vec(),
                ..Batch::default()
            })
            .is_ok()
        );
    }
    SalvageScan::new(scanner.sequence, [header.salt].into()).scan_segment(
        header.segment,
        bytes,
        scanner.offset,
    );
    let Ok(groups) = replayer.finish() else {
        return false;
    };
    for (group_id, group) in &groups {
        let state = group.recovered_state(*group_id);
        assert!(state.hard_state.commit <= state.last_index);
        assert_eq!(
            state.sizes.len() as u64,
            state.last_index - state.compacted_index
        );
    }
    !groups.is_empty()
}

/// Checks that a WAL that was salvaged can be opened again.
fn open_and_salvage(bytes: &mut [u8]) -> bool {
    fix_segment_checksums(bytes);
    let fs = MemoryFileSystem::new();
    let dir = Path::new("/log");
    fs.create_dir(dir).unwrap();
    write_file_durably(&fs, &segment_path(dir, 1), bytes).unwrap();
    let open = || RecoveredWal::salvaged(&fs, dir, /* groups */ &[1], /* salvage id */ 7);
    open()
        .map(|_| drop(open().unwrap()))
        .map_err(|error| {
            assert!(
                matches!(
                    error,
                    WalError::Corrupted { .. } | WalError::UnsupportedFormat { .. }
                ),
                "{error}"
            )
        })
        .is_ok()
}

/// Recomputes all checksums of a segment, including the chain that links its frames. Stops where
/// the bytes run out.
fn fix_segment_checksums(mut bytes: &mut [u8]) -> Option<()> {
    // Offsets within the segment header and the frame header; see `layout.rs`.
    const SEGMENT_PREVIOUS_CHECKSUM: usize = 48;
    const FRAME_BODY_LENGTH: usize = 60;
    const FRAME_ITEMS_LENGTH: usize = 64;
    const FRAME_PREVIOUS_CHECKSUM: usize = 68;
    let header = bytes.split_off_mut(..SEGMENT_HEADER_BYTES)?;
    fix_leading_checksum(header);
    let mut previous_checksum = u32_at(header, SEGMENT_PREVIOUS_CHECKSUM);
    loop {
        let frame_header = bytes.split_off_mut(..FRAME_HEADER_BYTES)?;
        fix_checksum(frame_header, FRAME_PREVIOUS_CHECKSUM, previous_checksum);
        fix_leading_checksum(frame_header);
        let body = bytes.split_off_mut(..length_at(frame_header, FRAME_BODY_LENGTH)?)?;
        let (items, records) =
            body.split_at_mut_checked(length_at(frame_header, FRAME_ITEMS_LENGTH)?)?;
        let checksum = commit_checksum(frame_header, items, repair_record_checksums(records));
        previous_checksum = fix_checksum(bytes.split_off_mut(..FRAME_TRAILER_BYTES)?, 0, checksum);
    }
}

fn encode_items(item_list: &[Item<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    item_list.iter().for_each(|item| item.encode(&mut bytes));
    bytes
}

/// Returns one item of each kind. The first two form a checkpoint.
fn sample_items() -> [Item<'static>; 6] {
    let group = 1;
    [
        Item::OldestSegment { segment: 1 },
        Item::Group {
            group,
            item: CheckpointedGroup::default(),
        },
        Item::HardState {
            group,
            state: HardState {
                term: 1,
                vote: std::num::NonZeroU64::new(2),
                commit: 1,
            },
        },
        Item::Conf {
            group,
            index: 1,
            conf: b"members",
        },
        Item::Base(Rebase {
            group,
            base: Base {
                index: 1,
                term: 1,
                ..Base::default()
            },
            keeps_entries: false,
        }),
        Item::RemoveGroup { group: 2 },
    ]
}

fn sample_segments() -> Samples {
    use FrameKind::*;
    let items = sample_items();
    let first = sample_record(KIND_NOOP, /* index */ 1, b"");
    let second = sample_record(KIND_CONF, /* index */ 2, b"members");
    let checkpoint = (Checkpoint, &items[..2], &[][..]);
    vec![
        build_segment(&[checkpoint, (Batch, &items[2..], &second), (Mark, &[], &[])]),
        build_segment(&[
            checkpoint,
            (Batch, &[], &[&first[..], &second].concat()),
            (Rewrite, &[], &first),
        ]),
    ]
}

/// Builds a segment from (kind, items, records) triples. `fix_segment_checksums` fills in the
/// checksums that link the frames.
fn build_segment(frames: &[(FrameKind, &[Item<'_>], &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; SEGMENT_HEADER_BYTES];
    for (sequence, &(kind, items, records)) in (1..).zip(frames) {
        let items = encode_items(items);
        let header = FrameHeader {
            salt: SALT,
            segment: 1,
            sequence,
            synced_sequence: sequence - 1,
            index_range: None,
            body_bytes: (items.len() + records.len()) as u32,
            items_bytes: items.len() as u32,
            previous_checksum: 0,
            kind,
        };
        bytes.extend([&header.encode()[..], &items, records, &encode_trailer(0)].concat());
    }
    let header = SegmentHeader {
        segment: 1,
        salt: SALT,
        segment_bytes: bytes.len() as u64,
        first_sequence: 1,
        previous_checksum: 0,
    };
    bytes[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.encode());
    bytes
}

fn sample_salvage_states() -> Samples {
    let group = SalvagedLog {
        group: 1,
        base: Base::default(),
        conf: Some((4, "members".into())),
    };
    vec![
        SalvageState {
            stage: Stage::Planned,
            id: 5,
            description: "torn".into(),
            intact: Some(IntactRange {
                last_segment: 1,
                ..IntactRange::default()
            }),
            segments_to_set_aside: vec![1, 2],
            groups: vec![group],
        }
        .encode(),
    ]
}
