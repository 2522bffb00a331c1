//! Builds a WAL segment file by hand from the specification, docs/log-format.md. Checks that the
//! WAL can open it, and that the WAL itself writes exactly the same bytes.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::record::{RECORD_HEADER_BYTES, RECORD_PAYLOAD_BYTES_MAX};
use eraft_core::sys::{FileSystem, MemoryFileSystem, OpenMode};
use eraft_core::wal::{GroupState, HardState, layout};

use crate::support::wals::*;

/// Each frame (one write) carries a salt, which tells it from stale data in a reused file. In
/// production, it is chosen at random whenever the WAL opens.
const SALT: u64 = 0x5a17;
const FORMAT_VERSION: u8 = 4;
const SEGMENT_NUMBER: u64 = 1;

// The kinds of frame.
const BATCH: u8 = 1;
const CHECKPOINT: u8 = 2;
const SYNC_MARK: u8 = 3;

// The kinds of *item*: the pieces of metadata that precede the records in a frame.
const HARD_STATE_ITEM: u8 = 1;
const CONF_ITEM: u8 = 2;
const OLDEST_NEEDED_SEGMENT_ITEM: u8 = 4;

/// The group, first index and last index in the header of a frame without records.
const NO_RECORDS: (u32, u64, u64) = (0, 0, 0);

/// Builds a structure field by field, at the offsets that the specification lists.
struct BytesBuilder(Vec<u8>);

impl BytesBuilder {
    fn new(length: usize) -> Self {
        Self(vec![0; length])
    }
    fn put(mut self, offset: usize, bytes: impl AsRef<[u8]>) -> Self {
        let bytes = bytes.as_ref();
        self.0[offset..offset + bytes.len()].copy_from_slice(bytes);
        self
    }
    fn u32(self, offset: usize, value: u32) -> Self {
        self.put(offset, value.to_le_bytes())
    }
    fn u64(self, offset: usize, value: u64) -> Self {
        self.put(offset, value.to_le_bytes())
    }
    fn with_checksum(self) -> Vec<u8> {
        let checksum = crc32c::crc32c(&self.0[4..]);
        self.u32(0, checksum).0
    }
}

/// Returns a frame, and the checksum in its trailer, which is the `previous_checksum` of the next
/// frame.
fn frame(
    kind: u8,
    sequence: u64,
    previous_checksum: u32,
    items: &[u8],
    records: &[Vec<u8>],
    (group, first_index, last_index): (u32, u64, u64),
) -> (Vec<u8>, u32) {
    let body = [items, &records.concat()].concat();
    let last_synced_sequence = sequence - 1;
    let header = BytesBuilder::new(80)
        .put(4, b"eFRM")
        .u64(8, SALT)
        .u64(16, SEGMENT_NUMBER)
        .u64(24, sequence)
        .u64(32, last_synced_sequence)
        .u64(40, first_index)
        .u64(48, last_index)
        .u32(56, group)
        .u32(60, body.len() as u32)
        .u32(64, items.len() as u32)
        .u32(68, previous_checksum)
        .put(72, [kind, FORMAT_VERSION])
        .with_checksum();
    let record_checksums: Vec<u8> = records
        .iter()
        .flat_map(|record| record[..4].to_vec())
        .collect();
    let trailer_checksum = crc32c::crc32c(&[&header, items, &record_checksums].concat());
    let trailer = BytesBuilder::new(8)
        .u32(0, trailer_checksum)
        .put(4, b"eEND")
        .0;
    ([header, body, trailer].concat(), trailer_checksum)
}

/// Builds segment 1 from three frames. The checkpoint lists the state of every group, and there is
/// none yet. The batch has a hard state, a configuration and two records of group 6. The sync mark
/// is an empty frame which shows that the batch was synced.
fn reference_segment() -> Vec<u8> {
    let header = BytesBuilder::new(64)
        .put(4, b"eSEG")
        .u32(8, u32::from(FORMAT_VERSION))
        .u64(16, SEGMENT_NUMBER)
        .u64(24, SALT)
        .u64(32, SEGMENT_BYTES)
        .u64(40, /* sequence number of the first frame */ 1)
        .with_checksum();
    let oldest = BytesBuilder::new(16)
        .put(0, [OLDEST_NEEDED_SEGMENT_ITEM])
        .u64(8, SEGMENT_NUMBER)
        .0;
    let (sequence, checksum) = (1, 0);
    let (checkpoint, checksum) = frame(CHECKPOINT, sequence, checksum, &oldest, &[], NO_RECORDS);
    let hard_state = BytesBuilder::new(32)
        .put(0, [HARD_STATE_ITEM])
        .u32(4, /* group */ 6)
        .u64(8, /* term */ 9)
        .u64(16, /* commit */ 1)
        .u32(24, /* vote */ 3)
        .0;
    let conf = BytesBuilder::new(32)
        .put(0, [CONF_ITEM])
        .u32(4, /* group */ 6)
        .u64(8, /* log index */ 2)
        .u32(16, /* length of "conf!" */ 5)
        .put(24, b"conf!")
        .0;
    // The arguments are the group, index, term and payload size.
    let records = [entry(6, 1, 8, 10), entry(6, 2, 9, 20)];
    let items = [hard_state, conf].concat();
    // The tuple is the group, first index and last index of the records.
    let (batch, checksum) = frame(BATCH, sequence + 1, checksum, &items, &records, (6, 1, 2));
    let (mark, _) = frame(SYNC_MARK, sequence + 2, checksum, &[], &[], NO_RECORDS);
    let mut bytes = [header, checkpoint, batch, mark].concat();
    bytes.resize(SEGMENT_BYTES as usize, 0);
    bytes
}

#[test]
fn a_segment_built_from_the_specification_opens() {
    let fs = MemoryFileSystem::new();
    fs.create_dir(Path::new(DIR)).unwrap();
    let path = Path::new(DIR).join("0000000000000001.log");
    let file = fs.open(&path, OpenMode::Create).unwrap();
    file.write_at(0, &[IoSlice::new(&reference_segment())])
        .unwrap();
    let (_, groups) = open(&fs, /* salt */ 1).unwrap();
    let expected = GroupState {
        group: 6,
        hard_state: HardState {
            term: 9,
            vote: 3,
            commit: 1,
        },
        last_index: 2,
        // The first index and the term of each run of entries with the same term.
        term_runs: vec![(1, 8), (2, 9)],
        // The size of each record in bytes.
        sizes: vec![72, 80],
        // `entry` gives each entry the timestamp `term * 1000 + index`, and two commands with the
        // revisions (sequential numbers) `index * 2` and `index * 2 + 1`.
        last_time: 9002,
        next_revision: 6,
        conf: Some((2, b"conf!".to_vec())),
        ..GroupState::default()
    };
    assert_eq!(groups, [expected]);
}

#[test]
fn the_wal_writes_exactly_the_specified_bytes() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, SALT).unwrap();
    // The same contents as in `reference_segment`.
    let mut batch = hard_state(
        /* group */ 6, /* term */ 9, /* vote */ 3, /* commit */ 1,
    );
    batch.confs = vec![(6, 2, b"conf!".to_vec())];
    batch.records = [entry(6, 1, 8, 10), entry(6, 2, 9, 20)].concat();
    wal.submit(batch).unwrap();
    wal.close().unwrap();
    assert!(files(&fs)["0000000000000001.log"] == reference_segment());
}

#[test]
fn the_documented_sizes_match_the_code() {
    let text = include_str!("../../../../docs/log-format.md");
    let assert_documented = |line: String| {
        assert!(
            text.contains(&line),
            "docs/log-format.md does not contain: {line}"
        )
    };
    assert_documented(format!(
        "| segment header | {} |",
        layout::SEGMENT_HEADER_BYTES
    ));
    assert_documented(format!("take {} bytes", layout::FRAME_OVERHEAD_BYTES));
    assert_documented(format!(
        "{} items, then records",
        layout::FRAME_HEADER_BYTES
    ));
    assert_documented(format!("{RECORD_HEADER_BYTES} payload, then zeros"));
    assert_documented(format!("at most {} MiB", RECORD_PAYLOAD_BYTES_MAX >> 20));
    assert_documented(format!("version u32         {}", layout::FORMAT_VERSION));
}
