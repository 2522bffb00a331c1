//! Fuzzers for the WAL's file formats.
//!
//! Reaches: repair_state.rs layout.rs FrameHeader::decode GroupRepairState::decode Item::decode

use std::path::Path;

use super::damage::{Cut, GroupNote, Note, Stage};
use super::evidence::Evidence;
use super::items::{GroupItem, Item, items};
use super::layout::*;
use super::rebuild::Rebuild;
use super::scan::Scan;
use super::shared::{segment_numbers, segment_path};
use super::{Base, Batch, Damage, HardState, WalError, submit};
use crate::command::fuzz::{repair_records, sample_record};
use crate::fuzz::{Decoder, Samples, length_at, repair, repair_first};
use crate::record::{KIND_BLANK, KIND_CONF};
use crate::sys::{FileSystem, MemoryFileSystem, write_file_durably};

pub(crate) const SEGMENT: Decoder = Decoder::new("segment", sample_segments, segment);
pub(crate) const ITEMS: Decoder = Decoder::new(
    "items",
    || vec![encoded(&sample_items())],
    |bytes| {
        let all: Option<Vec<_>> = items(bytes).collect();
        all.map(|all| assert!(items(&encoded(&all)).flatten().eq(all)))
            .is_some()
    },
);
pub(crate) const NOTE: Decoder = Decoder::new("damage-note", sample_notes, |bytes| {
    repair_first(bytes);
    Note::decode(bytes)
        .map(|note| assert_eq!(Note::decode(&note.encode()), Some(note)))
        .is_some()
});
pub(crate) const REPAIR: Decoder =
    Decoder::new("log-repair", sample_segments, open_and_repair).with_memory(1 << 20);

const SALT: u64 = 7;

fn segment(bytes: &mut [u8]) -> bool {
    repair_segment(bytes);
    let Ok(header) = SegmentHeader::decode(bytes) else {
        return false;
    };
    let (mut scan, mut rebuild) = (Scan::new(bytes, header), Rebuild::default());
    rebuild.enter(1, Path::new(""));
    while let Some(found) = scan.next_frame() {
        if found.header.kind == FrameKind::Seal || rebuild.apply(Path::new(""), 0, &found).is_err()
        {
            break;
        }
        assert!(
            submit::parse(Batch {
                records: found.records.to_vec(),
                ..Batch::default()
            })
            .is_ok()
        );
    }
    Evidence::new(scan.sequence, [header.salt].into()).look(header.segment, bytes, scan.offset);
    let Ok(groups) = rebuild.finish() else {
        return false;
    };
    for (number, group) in &groups {
        let state = group.state(*number);
        assert!(state.hard_state.commit <= state.last_index);
        assert_eq!(
            state.sizes.len() as u64,
            state.last_index - state.compacted_index
        );
    }
    !groups.is_empty()
}

/// Checks that a WAL that was opened with repair can then be opened without it.
fn open_and_repair(bytes: &mut [u8]) -> bool {
    repair_segment(bytes);
    let (fs, dir) = (MemoryFileSystem::new(), Path::new("/log"));
    fs.create_dir(dir).unwrap();
    write_file_durably(&fs, &segment_path(dir, 1), bytes).unwrap();
    let numbers = || Ok(segment_numbers(&fs.list(dir).unwrap()));
    let open = |groups: &[u32]| super::repair::open(&fs, dir, numbers, (groups, SALT));
    open(&[1])
        .map(|_| drop(open(&[]).unwrap()))
        .map_err(|error| {
            assert!(
                matches!(error, WalError::Damaged { .. } | WalError::Version { .. }),
                "{error}"
            )
        })
        .is_ok()
}

/// Recomputes all checksums of a segment, including the chain of commit checksums.
fn repair_segment(mut bytes: &mut [u8]) -> Option<()> {
    let header = bytes.split_off_mut(..SEGMENT_HEADER_BYTES)?;
    repair_first(header);
    let mut previous = get_u32(header, 48);
    loop {
        let head = bytes.split_off_mut(..FRAME_HEADER_BYTES)?;
        repair(head, 68, previous);
        repair_first(head);
        let body = bytes.split_off_mut(..length_at(head, 60)?)?;
        let (items, records) = body.split_at_mut_checked(length_at(head, 64)?)?;
        let commit = commit_checksum(head, items, repair_records(records));
        previous = repair(bytes.split_off_mut(..FRAME_TRAILER_BYTES)?, 0, commit);
    }
}

fn encoded(all: &[Item<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    all.iter().for_each(|item| item.encode(&mut bytes));
    bytes
}

/// Returns one item of each kind. The first two form a checkpoint.
fn sample_items() -> [Item<'static>; 6] {
    let group = 1;
    [
        Item::Oldest { segment: 1 },
        Item::Group {
            group,
            item: GroupItem::default(),
        },
        Item::HardState {
            group,
            state: HardState {
                term: 1,
                vote: 2,
                commit: 1,
            },
        },
        Item::Conf {
            group,
            index: 1,
            conf: b"members",
        },
        Item::Base {
            group,
            base: Base {
                index: 1,
                term: 1,
                ..Base::default()
            },
            keeps: false,
        },
        Item::Gone { group: 2 },
    ]
}

fn sample_segments() -> Samples {
    use FrameKind::*;
    let items = sample_items();
    let (first, second) = (
        sample_record(KIND_BLANK, 1, b""),
        sample_record(KIND_CONF, 2, b"members"),
    );
    let checkpoint = (Checkpoint, &items[..2], &[][..]);
    vec![
        segment_of(&[checkpoint, (Batch, &items[2..], &second), (Mark, &[], &[])]),
        segment_of(&[
            checkpoint,
            (Batch, &[], &[&first[..], &second].concat()),
            (Moved, &[], &first),
        ]),
    ]
}

fn segment_of(frames: &[(FrameKind, &[Item<'_>], &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; SEGMENT_HEADER_BYTES];
    for (sequence, &(kind, items, records)) in (1..).zip(frames) {
        let items = encoded(items);
        let header = FrameHeader {
            salt: SALT,
            segment: 1,
            sequence,
            synced: sequence - 1,
            first_index: 0,
            last_index: 0,
            group: 0,
            length: (items.len() + records.len()) as u32,
            items: items.len() as u32,
            previous: 0,
            kind,
        };
        bytes.extend([&header.encode()[..], &items, records, &encode_trailer(0)].concat());
    }
    let header = SegmentHeader {
        segment: 1,
        salt: SALT,
        segment_bytes: bytes.len() as u64,
        first_sequence: 1,
        previous: 0,
    };
    bytes[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.encode());
    bytes
}

fn sample_notes() -> Samples {
    let group = GroupNote {
        group: 1,
        damage: Damage {
            description: "torn".into(),
            ..Damage::default()
        },
        term: 2,
        vote: 3,
        base: Base::default(),
        conf: Some((4, "members".into())),
        repaired: false,
    };
    vec![
        Note {
            stage: Stage::Planned,
            id: 5,
            cut: Cut::default(),
            aside: vec![1, 2],
            groups: vec![group],
        }
        .encode(),
    ]
}
