//! Builds a WAL segment file by hand from the specification, docs/internals/log-format.md. Checks
//! that the WAL can open it, and that the WAL itself writes exactly the same bytes.

use std::path::Path;

use eraft_core::record::{RECORD_HEADER_BYTES, RECORD_PAYLOAD_BYTES_MAX};
use eraft_core::sys::{FileSystem, MemoryFileSystem};
use eraft_core::wal::{GroupState, HardState, WalOptions, layout};

use crate::support::wals::*;

const FORMAT_VERSION: u8 = 5;
const SEGMENT_NUMBER: u64 = 1;
/// Frames are numbered consecutively.
const FIRST_FRAME_SEQUENCE: u64 = 1;
/// Normally a random number, which distinguishes new frames from stale ones in a reused file.
const SALT: u64 = 0x5a17;

// The segment holds one Raft group's hard state, membership and log entries, with arbitrary values.
const GROUP: u32 = 6;
const TERM: u64 = 9;
const VOTED_FOR: u64 = 3;
const COMMIT_INDEX: u64 = 1;
const CONFIGURATION: &[u8] = b"conf!";
const CONFIGURATION_INDEX: u64 = 2;

/// An `Entries` describes a run of log entries. Each of these two runs has just one.
fn log_entries() -> [Entries; 2] {
    [
        entry(GROUP, /* index */ 1).term(8).payload_bytes(10),
        entry(GROUP, /* index */ 2).term(9).payload_bytes(20),
    ]
}

#[derive(Clone, Copy, Default)]
enum FrameKind {
    /// Holds what the caller submitted.
    #[default]
    Batch = 1,
    /// The first frame of a segment. It holds the state of every Raft group that exists so far
    /// (none, in a new WAL), and names the oldest segment that recovery must read.
    Checkpoint = 2,
    /// An empty frame which shows that the earlier frames were synced.
    SyncMark = 3,
}

/// Only the kinds that this test uses.
enum ItemKind {
    HardState = 1,
    Configuration = 2,
    OldestNeededSegment = 4,
}

#[derive(Default)]
struct Frame {
    kind: FrameKind,
    items: Vec<u8>,
    records: Vec<Vec<u8>>,
    // These three describe the records, and are zero if there are none.
    group: u32,
    first_index: u64,
    last_index: u64,
}

/// Builds a structure field by field, at the offsets that the specification lists.
struct Bytes(Vec<u8>);

impl Bytes {
    fn zeroed(length: usize) -> Self {
        Self(vec![0; length])
    }
    fn put_bytes(mut self, offset: usize, bytes: &[u8]) -> Self {
        self.0[offset..offset + bytes.len()].copy_from_slice(bytes);
        self
    }
    fn put_u32(self, offset: usize, value: u32) -> Self {
        self.put_bytes(offset, &value.to_le_bytes())
    }
    fn put_u64(self, offset: usize, value: u64) -> Self {
        self.put_bytes(offset, &value.to_le_bytes())
    }
    fn build(self) -> Vec<u8> {
        self.0
    }
    fn build_with_leading_checksum(self) -> Vec<u8> {
        let checksum = crc32c::crc32c(&self.0[4..]);
        self.put_u32(0, checksum).build()
    }
}

fn encode_segment(frames: &[Frame]) -> Vec<u8> {
    let mut segment = Bytes::zeroed(64)
        .put_bytes(4, b"eSEG")
        .put_u32(8, u32::from(FORMAT_VERSION))
        .put_u64(16, SEGMENT_NUMBER)
        .put_u64(24, SALT)
        .put_u64(32, SEGMENT_BYTES)
        .put_u64(40, FIRST_FRAME_SEQUENCE)
        .build_with_leading_checksum();
    let mut previous_frame_checksum = 0;
    for (sequence, frame) in (FIRST_FRAME_SEQUENCE..).zip(frames) {
        let body = [&frame.items[..], &frame.records.concat()].concat();
        // In this segment, each frame was synced before the next one was written.
        let last_synced_sequence = sequence - 1;
        let header = Bytes::zeroed(80)
            .put_bytes(4, b"eFRM")
            .put_u64(8, SALT)
            .put_u64(16, SEGMENT_NUMBER)
            .put_u64(24, sequence)
            .put_u64(32, last_synced_sequence)
            .put_u64(40, frame.first_index)
            .put_u64(48, frame.last_index)
            .put_u32(56, frame.group)
            .put_u32(60, body.len() as u32)
            .put_u32(64, frame.items.len() as u32)
            .put_u32(68, previous_frame_checksum)
            .put_bytes(72, &[frame.kind as u8, FORMAT_VERSION])
            .build_with_leading_checksum();
        // The frame's checksum covers its header, its items, and each record's own checksum.
        let mut checksummed = [&header[..], &frame.items].concat();
        for record in &frame.records {
            let record_checksum = &record[..4];
            checksummed.extend(record_checksum);
        }
        let frame_checksum = crc32c::crc32c(&checksummed);
        let trailer = Bytes::zeroed(8)
            .put_u32(0, frame_checksum)
            .put_bytes(4, b"eEND");
        segment.extend([header, body, trailer.build()].concat());
        previous_frame_checksum = frame_checksum;
    }
    segment.resize(SEGMENT_BYTES as usize, 0);
    segment
}

fn reference_segment() -> Vec<u8> {
    let oldest_needed_segment = Bytes::zeroed(16)
        .put_bytes(0, &[ItemKind::OldestNeededSegment as u8])
        .put_u64(8, SEGMENT_NUMBER);
    let hard_state = Bytes::zeroed(32)
        .put_bytes(0, &[ItemKind::HardState as u8])
        .put_u32(4, GROUP)
        .put_u64(8, TERM)
        .put_u64(16, COMMIT_INDEX)
        .put_u64(24, VOTED_FOR);
    let configuration = Bytes::zeroed(32)
        .put_bytes(0, &[ItemKind::Configuration as u8])
        .put_u32(4, GROUP)
        .put_u64(8, CONFIGURATION_INDEX)
        .put_u32(16, CONFIGURATION.len() as u32)
        .put_bytes(24, CONFIGURATION);
    encode_segment(&[
        Frame {
            kind: FrameKind::Checkpoint,
            items: oldest_needed_segment.build(),
            ..Frame::default()
        },
        Frame {
            kind: FrameKind::Batch,
            items: [hard_state.build(), configuration.build()].concat(),
            records: log_entries().map(Entries::encode).to_vec(),
            group: GROUP,
            first_index: 1,
            last_index: 2,
        },
        Frame {
            kind: FrameKind::SyncMark,
            ..Frame::default()
        },
    ])
}

#[test]
fn a_segment_built_from_the_specification_opens() {
    let disk = MemoryFileSystem::new();
    disk.create_dir(Path::new(WAL_DIR)).unwrap();
    disk.create_file(segment_path(SEGMENT_NUMBER), &reference_segment());

    let wal = TestWal::open(&disk, default_options()).unwrap();

    let [_, last_entry] = log_entries();
    let end_of_log = last_entry.last_position();
    // A record has a 56-byte header, and is padded to a multiple of 8 bytes.
    let padded_record_sizes = vec![72, 80];
    let expected = GroupState {
        group: GROUP,
        hard_state: HardState {
            term: TERM,
            vote: std::num::NonZeroU64::new(VOTED_FOR),
            commit: COMMIT_INDEX,
        },
        last_index: 2,
        term_runs: vec![term(8).starting_at_index(1), term(9).starting_at_index(2)],
        sizes: padded_record_sizes,
        // Each entry carries a timestamp, and advances the store's revision (as in etcd).
        last_time: end_of_log.time,
        next_revision: end_of_log.next_revision,
        conf: Some((CONFIGURATION_INDEX, CONFIGURATION.to_vec())),
        ..GroupState::default()
    };
    assert_eq!(wal.recovered_groups, [expected]);
}

#[test]
fn the_wal_writes_exactly_the_specified_bytes() {
    let wal = TestWal::with_options(WalOptions {
        salt: SALT,
        ..default_options()
    });
    let [first_entry, second_entry] = log_entries();
    let batch = first_entry
        .and(second_entry)
        .and(
            hard_state(GROUP)
                .term(TERM)
                .vote_for(VOTED_FOR)
                .commit(COMMIT_INDEX),
        )
        .and(configuration(GROUP, CONFIGURATION).at_index(CONFIGURATION_INDEX));

    wal.submit(batch);
    wal.close().unwrap(); // Writes the batch, and then a sync mark.

    assert!(wal.disk.read_file(segment_path(SEGMENT_NUMBER)) == reference_segment());
}

#[test]
fn the_documented_sizes_match_the_code() {
    let specification = include_str!("../../../../docs/internals/log-format.md");
    // Literal fragments of the document's tables, diagrams and sentences.
    for excerpt in [
        format!("| segment header | {} |", layout::SEGMENT_HEADER_BYTES),
        format!("take {} bytes", layout::FRAME_OVERHEAD_BYTES),
        // In the next two, the number is the offset of what follows a header.
        format!("{} items, then records", layout::FRAME_HEADER_BYTES),
        format!("{RECORD_HEADER_BYTES} payload, then zeros"),
        format!("at most {} MiB", RECORD_PAYLOAD_BYTES_MAX >> 20),
        format!("version u32         {}", layout::FORMAT_VERSION),
    ] {
        assert!(specification.contains(&excerpt), "missing: {excerpt}");
    }
}
