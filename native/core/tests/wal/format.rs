//! Builds a WAL segment file by hand from the specification, docs/log-format.md. Checks that the
//! WAL can open it, and that the WAL itself writes exactly the same bytes.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::record::{RECORD_HEADER_BYTES, RECORD_PAYLOAD_BYTES_MAX};
use eraft_core::sys::{FileSystem, MemoryFileSystem, OpenMode};
use eraft_core::wal::{GroupState, HardState, layout};

use crate::support::wals::*;

/// Stands for the random value that ties each frame to one opening of the WAL.
const SALT: u64 = 0x5a17;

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

/// Returns a frame of segment 1, and the checksum in its trailer. The next frame repeats that as
/// `previous_checksum`. `kind` is 1 for a batch, 2 for a checkpoint and 3 for a sync mark. `items`
/// is the encoded metadata, such as hard states. The tuple is the group and the first and last
/// index of `records`.
fn frame(
    kind: u8,
    sequence: u64,
    previous_checksum: u32,
    items: &[u8],
    records: &[Vec<u8>],
    (group, first, last): (u32, u64, u64),
) -> (Vec<u8>, u32) {
    let body = [items, &records.concat()].concat();
    // Offset 16 is the segment number, 32 the last synced frame, and 73 the format version.
    let header = BytesBuilder::new(80)
        .put(4, b"eFRM")
        .u64(8, SALT)
        .u64(16, 1)
        .u64(24, sequence)
        .u64(32, sequence - 1)
        .u64(40, first)
        .u64(48, last)
        .u32(56, group)
        .u32(60, body.len() as u32)
        .u32(64, items.len() as u32)
        .u32(68, previous_checksum)
        .put(72, [kind, 4])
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
    // Format version 4, segment number 1, and 1 as the first frame's sequence number.
    let header = BytesBuilder::new(64)
        .put(4, b"eSEG")
        .u32(8, 4)
        .u64(16, 1)
        .u64(24, SALT)
        .u64(32, SEGMENT_BYTES)
        .u64(40, 1)
        .with_checksum();
    // Each item starts with its kind. Kind 4 names the oldest segment that is still needed.
    let oldest = BytesBuilder::new(16).put(0, [4]).u64(8, 1).0;
    let (checkpoint, trailer_checksum) = frame(2, 1, 0, &oldest, &[], (0, 0, 0));
    // Group 6, term 9, commit index 1, vote for node 3.
    let hard_state = BytesBuilder::new(32)
        .put(0, [1])
        .u32(4, 6)
        .u64(8, 9)
        .u64(16, 1)
        .u32(24, 3)
        .0;
    // Group 6, log index 2, and a configuration of 5 bytes.
    let conf = BytesBuilder::new(32)
        .put(0, [2])
        .u32(4, 6)
        .u64(8, 2)
        .u32(16, 5)
        .put(24, b"conf!")
        .0;
    // The arguments are the group, index, term and payload size.
    let records = [entry(6, 1, 8, 10), entry(6, 2, 9, 20)];
    let items = [hard_state, conf].concat();
    let (batch, trailer_checksum) = frame(1, 2, trailer_checksum, &items, &records, (6, 1, 2));
    let (mark, _) = frame(3, 3, trailer_checksum, &[], &[], (0, 0, 0));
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
    // The second argument is the salt for new frames.
    let (_, groups) = open(&fs, 1).unwrap();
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
        // `entry` sets the time to term * 1000 + index, and uses two revisions from index * 2.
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
    // The same contents as in `reference_segment`. The arguments are group, term, vote and commit
    // index.
    let mut batch = hard_state(6, 9, 3, 1);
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
