//! Snapshot files match docs/snapshot-format.md, and any other bytes are rejected. A file is a
//! sequence of *parts*: a header, chunks of rows (RocksDB key-value pairs), and a trailer.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::snapshot::{Header, Reader, SnapshotError, Summary, Writer, verify};
use eraft_core::sys::{self, FileSystem, MemoryFileSystem, OpenMode};

/// The multiplier of a linear congruential generator, whose output does not compress.
const LCG_MULTIPLIER: u64 = 6_364_136_223_846_793_005;

const FILE: &str = "/s/a.snap";
/// The row kind for data (3), and two zero bytes with which the keys of these tests start.
const DATA_KEY_PREFIX: [u8; 3] = [3, 0, 0];

// Byte offsets in a file that starts with `header(_)`.
const VERSION_OFFSET: usize = 8;
const HEADER_SIZE_OFFSET: usize = 12;
const CONF_SIZE_OFFSET: usize = 120;
const HEADER_CRC_OFFSET: usize = 152;
const FIRST_CHUNK_OFFSET: usize = 144;

const CHUNK_HEADER_BYTES: usize = 32;
// Byte offsets in a chunk header.
const UNCOMPRESSED_SIZE_OFFSET: usize = 16;
const COMPRESSED_SIZE_OFFSET: usize = 20;

fn disk() -> MemoryFileSystem {
    let fs = MemoryFileSystem::new();
    fs.create_dir(Path::new("/s")).unwrap();
    fs
}

/// Returns a header with arbitrary values.
fn header(id: u8) -> Header {
    Header {
        // A cluster has two ids: one derived from its initial configuration, and a random one.
        bootstrap_id: [7; 16],
        cluster_id: [8; 16],
        group: 1,
        id: [id; 16],
        index: 90,
        term: 4,
        time: 1234,
        downtime: 56,
        unix_time: 7890,
        // The last revision used. Revisions may have gaps, so the next one is stored too.
        revision: 500,
        next_revision: 501,
        // The encoded Raft configuration, and the log index that it comes from.
        conf_index: 80,
        conf: b"members".to_vec(),
        // The group's key range. An empty end is unbounded.
        start: b"b".to_vec(),
        end: Vec::new(),
        // The rows are cluster metadata, not client data.
        system: true,
    }
}

/// Returns row `i`, with `filler` extra value bytes. The value starts with a format version (1) and
/// a u64 revision.
fn row(i: u64, filler: usize) -> (Vec<u8>, Vec<u8>) {
    let key = [&DATA_KEY_PREFIX[..], format!("key-{i:04}").as_bytes()].concat();
    let mut value = vec![1, i as u8, 0, 0, 0, 0, 0, 0, 0];
    let mut state = i + 1;
    value.extend((0..filler).map(|_| {
        state = state.wrapping_mul(LCG_MULTIPLIER).wrapping_add(1);
        (state >> 56) as u8
    }));
    (key, value)
}

/// Writes a snapshot of the rows with these numbers to `FILE`, and returns its bytes. Each value
/// is padded with `filler` extra bytes.
fn write(
    fs: &MemoryFileSystem,
    header: &Header,
    rows: std::ops::Range<u64>,
    rows_per_chunk: u64,
    filler: usize,
) -> Vec<u8> {
    // The writer fills the temporary file, and `finish` renames it to `FILE`.
    let mut writer = Writer::begin(fs, Path::new(FILE), Path::new("/s/a.tmp"), header).unwrap();
    for i in rows {
        let (key, value) = row(i, filler);
        writer.add_row(&key, &value);
        if i % rows_per_chunk == rows_per_chunk - 1 {
            writer.end_chunk().unwrap();
        }
    }
    writer.finish(fs).unwrap();
    sys::read_file(fs, Path::new(FILE)).unwrap()
}

fn replace_file(fs: &MemoryFileSystem, bytes: &[u8]) {
    let _ = fs.remove(Path::new(FILE)); // The file may not exist.
    let file = fs.open(Path::new(FILE), OpenMode::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
}

/// Verifies `FILE`, with a row callback that accepts every row.
fn check(fs: &MemoryFileSystem) -> Result<(Header, Summary), SnapshotError> {
    verify(fs, Path::new(FILE), &mut |_| true)
}

fn assert_corrupted<T: std::fmt::Debug>(outcome: Result<T, SnapshotError>, context: &str) {
    assert!(
        matches!(outcome, Err(SnapshotError::Damaged { .. })),
        "{context}: {outcome:?}"
    );
}

#[test]
fn a_written_snapshot_reads_back_unchanged() {
    let fs = disk();
    write(
        &fs,
        &header(1),
        0..25,
        /* rows_per_chunk */ 10,
        /* extra value bytes */ 100,
    );
    let mut rows = Vec::new();
    // The callback receives each row, and returns whether it is valid.
    let (found, summary) = verify(&fs, Path::new(FILE), &mut |(key, value)| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    })
    .unwrap();
    assert_eq!(found, header(1));
    assert_eq!(rows, (0..25).map(|i| row(i, 100)).collect::<Vec<_>>());
    assert_eq!((summary.chunks, summary.rows), (3, 25));
    // `open_single` expects a file with exactly one snapshot.
    let reader = Reader::open_single(&fs, Path::new(FILE)).unwrap();
    // The header, 3 chunks and the trailer are parts 0 to 4. `read_part` appends to its buffer.
    let mut whole = Vec::new();
    for number in 0..reader.part_count() {
        reader.read_part(number, &mut whole).unwrap();
    }
    assert_eq!(
        whole,
        sys::read_file(&fs, Path::new(FILE)).unwrap(),
        "the concatenated parts equal the file"
    );
    assert!(matches!(
        reader.read_part(5, &mut whole),
        Err(SnapshotError::Rejected { .. })
    ));
}

#[test]
fn a_snapshot_without_rows_is_valid() {
    let fs = disk();
    write(
        &fs,
        &Header {
            conf: Vec::new(),
            conf_index: 0,
            ..header(1)
        },
        0..0,
        /* rows_per_chunk */ 1,
        /* extra value bytes */ 0,
    );
    let (_header, summary) = check(&fs).unwrap();
    assert_eq!(summary, Summary::default());
}

#[test]
fn the_bytes_match_the_format_specification() {
    let fs = disk();
    let written = write(
        &fs,
        &header(9),
        0..2,
        /* rows_per_chunk */ 10,
        /* extra value bytes */ 0,
    );
    let u32s = |numbers: &[u32]| {
        numbers
            .iter()
            .flat_map(|n| n.to_le_bytes())
            .collect::<Vec<u8>>()
    };
    let u64s = |numbers: &[u64]| {
        numbers
            .iter()
            .flat_map(|n| n.to_le_bytes())
            .collect::<Vec<u8>>()
    };
    // Magic, format version, header size, maximum chunk size, group.
    let mut header_bytes = [b"ERAFTSNP".to_vec(), u32s(&[4, 160, 2 << 20, 1])].concat();
    // Bootstrap id, cluster id, snapshot id.
    header_bytes.extend([7; 16]);
    header_bytes.extend([8; 16]);
    header_bytes.extend([9; 16]);
    // Index, term, time, revision, next revision, configuration index.
    header_bytes.extend(u64s(&[90, 4, 1234, 500, 501, 80]));
    // The length of `conf`. Then the length of `start` in the low bits, with `system` in bit 31.
    header_bytes.extend(u32s(&[7, 1 | 1 << 31]));
    // Downtime, Unix time.
    header_bytes.extend(u64s(&[56, 7890]));
    header_bytes.extend(b"members"); // `conf`
    header_bytes.extend(b"b"); // `start`
    let header_crc = crc32c::crc32c(&header_bytes);
    header_bytes.extend(u32s(&[header_crc, 0]));

    let mut uncompressed = Vec::new();
    for i in 0..2u8 {
        // Key length, value length.
        uncompressed.extend(u32s(&[11, 9]));
        uncompressed.extend(DATA_KEY_PREFIX);
        uncompressed.extend(format!("key-{i:04}").as_bytes());
        uncompressed.extend([1, i, 0, 0, 0, 0, 0, 0, 0]);
    }
    assert_eq!(uncompressed.len(), 56);
    // The compressed bytes depend on LZ4, so they and their length are taken from the file. They
    // are checked only by reading them back.
    let compressed_len = u32::from_le_bytes(
        written[header_bytes.len() + COMPRESSED_SIZE_OFFSET..][..4]
            .try_into()
            .unwrap(),
    ) as usize;
    let chunk_end = header_bytes.len() + CHUNK_HEADER_BYTES + compressed_len.next_multiple_of(8);
    // Magic, chunk number, compression (1 is LZ4), rows, uncompressed length, compressed length,
    // zero.
    let mut chunk = [
        b"eCHK".to_vec(),
        u32s(&[0, 1, 2, 56, compressed_len as u32, 0]),
    ]
    .concat();
    let body = &written[header_bytes.len() + CHUNK_HEADER_BYTES..chunk_end];
    let chunk_crc = crc32c::crc32c(&[&chunk[..], body].concat());
    chunk.extend(u32s(&[chunk_crc]));
    chunk.extend(body);
    assert!(body[compressed_len..].iter().all(|&byte| byte == 0));

    // Magic, chunks, zero, rows, uncompressed bytes.
    let mut trailer = [b"eSNPTAIL".to_vec(), u32s(&[1, 0]), u64s(&[2, 56])].concat();
    // A checksum of the other parts' checksums, and then the trailer's own.
    trailer.extend(u32s(&[crc32c::crc32c(&u32s(&[header_crc, chunk_crc]))]));
    trailer.extend(u32s(&[crc32c::crc32c(&trailer)]));
    assert_eq!(written, [header_bytes, chunk, trailer].concat());
    let mut rows = Vec::new();
    verify(&fs, Path::new(FILE), &mut |(key, value)| {
        rows.push((key.to_vec(), value.to_vec()));
        true // The row is valid.
    })
    .unwrap();
    assert_eq!(rows, [row(0, 0), row(1, 0)]);
}

#[test]
fn a_flipped_bit_in_any_byte_is_detected() {
    let fs = disk();
    let good = write(
        &fs,
        &header(1),
        0..9,
        /* rows_per_chunk */ 3,
        /* extra value bytes */ 10,
    );
    for i in 0..good.len() {
        for bit in [0x01, 0x80] {
            let mut bad = good.clone();
            bad[i] ^= bit;
            replace_file(&fs, &bad);
            assert_corrupted(check(&fs), &format!("byte {i}"));
        }
    }
    replace_file(&fs, &good);
    check(&fs).unwrap();
}

#[test]
fn truncation_and_trailing_bytes_are_detected() {
    let fs = disk();
    let good = write(
        &fs,
        &header(1),
        0..9,
        /* rows_per_chunk */ 3,
        /* extra value bytes */ 10,
    );
    for length in 0..good.len() {
        replace_file(&fs, &good[..length]);
        assert_corrupted(check(&fs), &format!("truncated to {length} bytes"));
    }
    for suffix in [&[0; 8][..], &good[..], b"x"] {
        replace_file(&fs, &[&good[..], suffix].concat());
        assert_corrupted(check(&fs), "trailing bytes");
    }
}

#[test]
fn missing_reordered_or_foreign_parts_are_detected() {
    let fs = disk();
    let split_into_parts = |bytes: &[u8]| {
        replace_file(&fs, bytes);
        let reader = Reader::open_single(&fs, Path::new(FILE)).unwrap();
        (0..reader.part_count())
            .map(|number| {
                let mut part = Vec::new();
                reader.read_part(number, &mut part).unwrap();
                part
            })
            .collect::<Vec<_>>()
    };
    let one = split_into_parts(&write(
        &fs,
        &header(1),
        0..9,
        /* rows_per_chunk */ 3,
        /* extra value bytes */ 10,
    ));
    let other = split_into_parts(&write(
        &fs,
        &header(2),
        0..9,
        /* rows_per_chunk */ 3,
        /* extra value bytes */ 11,
    ));
    // Part 0 is the header, 1 to 3 are the chunks, and 4 is the trailer.
    let mut wrong = vec![
        vec![&one[0], &one[1], &one[3], &one[4]],
        vec![&one[0], &one[2], &one[1], &one[3], &one[4]],
        vec![&one[0], &one[1], &one[1], &one[2], &one[3], &one[4]],
        vec![&one[0], &one[1], &one[2], &one[4]],
        vec![&one[1], &one[2], &one[3], &one[4]],
    ];
    for swapped in 0..5 {
        let mut mixed: Vec<&Vec<u8>> = one.iter().collect();
        mixed[swapped] = &other[swapped];
        wrong.push(mixed);
    }
    for parts in wrong {
        replace_file(
            &fs,
            &parts.into_iter().flatten().copied().collect::<Vec<u8>>(),
        );
        assert_corrupted(check(&fs), "parts that do not belong together");
    }
}

#[test]
fn a_newer_version_is_not_reported_as_corruption() {
    let fs = disk();
    let mut bytes = write(
        &fs,
        &header(1),
        0..1,
        /* rows_per_chunk */ 1,
        /* extra value bytes */ 0,
    );
    bytes[VERSION_OFFSET] = 5;
    let checksum = crc32c::crc32c(&bytes[..HEADER_CRC_OFFSET]);
    bytes[HEADER_CRC_OFFSET..HEADER_CRC_OFFSET + 4].copy_from_slice(&checksum.to_le_bytes());
    replace_file(&fs, &bytes);
    let found = check(&fs);
    assert!(
        matches!(
            found,
            Err(SnapshotError::Version {
                found: 5,
                supported: 4,
                ..
            })
        ),
        "{found:?}"
    );
}

#[test]
fn an_out_of_range_length_is_rejected() {
    let fs = disk();
    let good = write(
        &fs,
        &header(1),
        0..3,
        /* rows_per_chunk */ 3,
        /* extra value bytes */ 10,
    );
    // Sets each length field to a huge value, and recomputes the header checksum.
    for i in [
        HEADER_SIZE_OFFSET,
        CONF_SIZE_OFFSET,
        FIRST_CHUNK_OFFSET + UNCOMPRESSED_SIZE_OFFSET,
        FIRST_CHUNK_OFFSET + COMPRESSED_SIZE_OFFSET,
    ] {
        let mut bad = good.clone();
        bad[i..i + 4].copy_from_slice(&0xFFFF_FFF8u32.to_le_bytes());
        let header_crc = crc32c::crc32c(&bad[..HEADER_CRC_OFFSET]);
        bad[HEADER_CRC_OFFSET..HEADER_CRC_OFFSET + 4].copy_from_slice(&header_crc.to_le_bytes());
        replace_file(&fs, &bad);
        assert_corrupted(check(&fs), &format!("length at {i}"));
    }
}

#[test]
fn a_duplicate_key_or_an_invalid_row_is_rejected() {
    let fs = disk();
    let mut writer =
        Writer::begin(&fs, Path::new(FILE), Path::new("/s/a.tmp"), &header(1)).unwrap();
    for i in [1, 2, 2] {
        let (key, value) = row(i, 0);
        writer.add_row(&key, &value);
        writer.end_chunk().unwrap();
    }
    writer.finish(&fs).unwrap();
    assert_corrupted(check(&fs), "a duplicate key");
    write(
        &fs,
        &header(1),
        0..3,
        /* rows_per_chunk */ 3,
        /* extra value bytes */ 10,
    );
    // The callback declares row 1 invalid, and all others valid.
    let outcome = verify(&fs, Path::new(FILE), &mut |(key, _)| key != row(1, 0).0);
    assert_corrupted(outcome, "a row that the callback rejects");
}
