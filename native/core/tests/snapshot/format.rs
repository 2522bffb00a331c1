//! Snapshot files match docs/internals/snapshot-format.md, and any other bytes are rejected.

use std::path::Path;

use eraft_core::snapshot::{
    Encoder, Header, Origin, Reader, SnapshotError, SnapshotKind, Summary, Writer,
};
use eraft_core::sys::{FileSystem, MemoryFileSystem};

use crate::support::disks::TestDisk;
use crate::support::snapshot_files::verify;

const FILE: &str = "/snapshots/a.snap";
/// The writer fills this file, and renames it to `FILE` when it finishes.
const TEMP_FILE: &str = "/snapshots/a.tmp";

const FORMAT_VERSION: u32 = 9;
/// The writer's size limit for a chunk, which it states in the file's header.
const CHUNK_BYTES_MAX: u32 = 2 << 20;
const LZ4_COMPRESSION: u32 = 1;
const FULL_BACKUP: u8 = 2;
const CREATED_AT_MS: u64 = 4321;
const ORIGIN: Origin = Origin {
    node: 3,
    incarnation: 77,
};
/// The value of an unused field.
const RESERVED: u32 = 0;

// The layout of the header that `sample_header` returns.
const FILE_HEADER_BYTES: usize = 192;
const HEADER_SIZE_OFFSET: usize = 12;
const RAFT_CONF_SIZE_OFFSET: usize = 148;
const HEADER_CRC_OFFSET: usize = 184;

// The layout of a chunk's header.
const CHUNK_HEADER_BYTES: usize = 32;
const UNCOMPRESSED_SIZE_OFFSET: usize = 16;
const COMPRESSED_SIZE_OFFSET: usize = 20;

/// Returns a header with a different, arbitrary value in each field.
fn sample_header() -> Header {
    Header {
        // A hash of the cluster's name and initial members.
        bootstrap_id: [7; 16],
        cluster_id: Some([8; 16]),
        kind: SnapshotKind::FullBackup {
            created_at_ms: CREATED_AT_MS,
            origin: Some(ORIGIN),
        },
        group: 1,
        id: [9; 16],
        index: 90,
        term: 4,
        // The leader stores the time of a cluster-wide clock in each log entry.
        time: 1234,
        // How long that clock has stood still, for example while the cluster was down.
        downtime: 56,
        unix_time: Some(7890),
        // The store's command counter, as in etcd.
        revision: 500,
        // Stored separately, because revisions may have gaps.
        next_revision: 501,
        // The Raft membership configuration.
        conf: Some((80, b"members".to_vec())),
        // The key range of the Raft group. An empty end is unbounded.
        start: b"b".to_vec(),
        end: Vec::new(),
        // The rows are cluster metadata, not client data.
        system: true,
    }
}

#[derive(Clone, Debug, PartialEq)]
struct Row {
    key: Vec<u8>,
    value: Vec<u8>,
}

/// Returns a row with a short, compressible value.
fn row(number: u8) -> Row {
    // The first byte marks a row with a client's key. The rest is arbitrary.
    const KEY_PREFIX: [u8; 3] = [3, 0, 0];
    let key = [&KEY_PREFIX, format!("key-{number:04}").as_bytes()].concat();
    let arbitrary_bytes = [1, number];
    let compressible_bytes = [0; 7];
    let value = [&arbitrary_bytes[..], &compressible_bytes].concat();
    Row { key, value }
}

/// Returns `count` rows whose values end in `noise_bytes` incompressible bytes.
fn rows_with_noise(count: u8, noise_bytes: usize) -> Vec<Row> {
    const LCG_MULTIPLIER: u64 = 6_364_136_223_846_793_005;
    let mut rows: Vec<Row> = (0..count).map(row).collect();
    for (mut state, row) in (1u64..).zip(&mut rows) {
        for _ in 0..noise_bytes {
            state = state.wrapping_mul(LCG_MULTIPLIER).wrapping_add(1);
            row.value.push(state.to_be_bytes()[0]);
        }
    }
    rows
}

fn empty_disk() -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    disk.create_dir(Path::new("/snapshots")).unwrap();
    disk
}

fn disk_with(file: &[u8]) -> MemoryFileSystem {
    let disk = empty_disk();
    disk.create_file(FILE, file);
    disk
}

fn write_file(header: &Header, chunks: &[&[Row]]) -> Vec<u8> {
    let disk = empty_disk();
    let mut writer = Writer::begin(&disk, Path::new(FILE), Path::new(TEMP_FILE), header).unwrap();
    for (number, rows) in chunks.iter().enumerate() {
        // Ends the previous chunk. `finish` ends the last one.
        if number > 0 {
            writer.end_chunk().unwrap();
        }
        for row in *rows {
            writer.add_row(&row.key, &row.value);
        }
    }
    writer.finish(&disk).unwrap();
    disk.read_file(FILE)
}

fn write_three_chunks(header: &Header, nine_rows: &[Row]) -> Vec<u8> {
    write_file(
        header,
        &[&nine_rows[..3], &nine_rows[3..6], &nine_rows[6..]],
    )
}

fn sample_file() -> Vec<u8> {
    write_three_chunks(&sample_header(), &rows_with_noise(9, /* noise_bytes */ 10))
}

#[derive(Debug)]
struct Contents {
    header: Header,
    rows: Vec<Row>,
    summary: Summary,
}

fn verify_and_read(file: &[u8]) -> Result<Contents, SnapshotError> {
    let mut rows = Vec::new();
    // `verify` passes each row to this callback, which returns whether the row is valid.
    let mut collect_and_accept_row = |(key, value): (&[u8], &[u8])| {
        rows.push(Row {
            key: key.to_vec(),
            value: value.to_vec(),
        });
        true
    };
    let (header, summary) = verify(
        &disk_with(file),
        Path::new(FILE),
        &mut collect_and_accept_row,
    )?;
    Ok(Contents {
        header,
        rows,
        summary,
    })
}

/// Returns the parts that a stream would send for the file of `write_three_chunks`.
fn encode_three_chunks(header: &Header, nine_rows: &[Row]) -> Vec<Vec<u8>> {
    let mut parts = vec![Vec::new(); 5];
    let mut encoder = Encoder::begin(header, &mut parts[0]).unwrap();
    for (rows, part) in nine_rows.chunks(3).zip(&mut parts[1..]) {
        for row in rows {
            encoder.add_row(&row.key, &row.value);
        }
        encoder.end_chunk(part);
    }
    encoder.finish(&mut parts[4]);
    parts
}

fn sample_parts() -> Vec<Vec<u8>> {
    encode_three_chunks(&sample_header(), &rows_with_noise(9, /* noise_bytes */ 10))
}

#[track_caller]
fn assert_corrupted(file: &[u8], context: &str) {
    let outcome = verify_and_read(file);
    assert!(
        matches!(outcome, Err(SnapshotError::Damaged { .. })),
        "{context}: {outcome:?}"
    );
}

fn set_u32(file: &mut [u8], offset: usize, value: u32) {
    file[offset..][..4].copy_from_slice(&value.to_le_bytes());
}

fn update_header_checksum(file: &mut [u8]) {
    let checksum = crc32c::crc32c(&file[..HEADER_CRC_OFFSET]);
    set_u32(file, HEADER_CRC_OFFSET, checksum);
}

#[test]
fn a_written_snapshot_reads_back_unchanged() {
    let rows = rows_with_noise(25, /* noise_bytes */ 100);
    let file = write_file(&sample_header(), &[&rows[..10], &rows[10..20], &rows[20..]]);

    let found = verify_and_read(&file).unwrap();

    assert_eq!(found.header, sample_header());
    assert_eq!(found.rows, rows);
    assert_eq!((found.summary.chunks, found.summary.rows), (3, 25));
}

#[test]
fn a_file_consists_of_exactly_its_parts() {
    assert_eq!(sample_parts().concat(), sample_file());
}

#[test]
fn a_snapshot_without_rows_is_valid() {
    let without_configuration = Header {
        conf: None,
        ..sample_header()
    };
    let file = write_file(&without_configuration, &[]);
    assert_eq!(verify_and_read(&file).unwrap().summary, Summary::default());
}

fn u32s(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|n| n.to_le_bytes()).collect()
}

fn u64s(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|n| n.to_le_bytes()).collect()
}

/// A part that the test builds by hand, as the specification describes it.
struct HandBuiltPart {
    bytes: Vec<u8>,
    checksum: u32,
}

fn hand_built_sample_header() -> HandBuiltPart {
    let header = sample_header();
    let mut bytes = b"ERAFTSNP".to_vec();
    bytes.extend(u32s(&[FORMAT_VERSION, FILE_HEADER_BYTES as u32]));
    bytes.extend(u32s(&[CHUNK_BYTES_MAX, header.group]));
    bytes.extend([header.bootstrap_id, header.cluster_id.unwrap(), header.id].concat());
    bytes.extend(u64s(&[header.index, header.term, header.time]));
    bytes.extend(u64s(&[header.revision, header.next_revision]));
    let (conf_index, conf) = header.conf.unwrap();
    bytes.extend(u64s(&[conf_index, header.downtime]));
    bytes.extend(u64s(&[header.unix_time.unwrap(), CREATED_AT_MS]));
    bytes.extend([FULL_BACKUP, header.system.into(), 0, 0]);
    bytes.extend(u32s(
        &[&conf, &header.start, &header.end].map(|field| field.len() as u32),
    ));
    bytes.extend(u64s(&[ORIGIN.node, ORIGIN.incarnation]));
    bytes.extend(conf);
    bytes.extend(&header.start);
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend(u32s(&[checksum, RESERVED]));
    HandBuiltPart { bytes, checksum }
}

fn uncompressed_size(rows: &[Row]) -> u32 {
    const TWO_LENGTH_FIELDS: usize = 8;
    let size = |row: &Row| TWO_LENGTH_FIELDS + row.key.len() + row.value.len();
    rows.iter().map(size).sum::<usize>() as u32
}

fn hand_built_first_chunk(rows: &[Row], compressed: &[u8]) -> HandBuiltPart {
    let chunk_number = 0;
    let mut header = b"eCHK".to_vec();
    header.extend(u32s(&[chunk_number, LZ4_COMPRESSION, rows.len() as u32]));
    header.extend(u32s(&[uncompressed_size(rows), compressed.len() as u32]));
    header.extend(u32s(&[RESERVED]));
    let mut padded = compressed.to_vec();
    padded.resize(compressed.len().next_multiple_of(8), 0);
    let checksum = crc32c::crc32c(&[&header[..], &padded].concat());
    let bytes = [header, u32s(&[checksum]), padded].concat();
    HandBuiltPart { bytes, checksum }
}

fn hand_built_trailer(rows: &[Row], header: &HandBuiltPart, chunk: &HandBuiltPart) -> Vec<u8> {
    let chunk_count = 1;
    let checksum_of_checksums = crc32c::crc32c(&u32s(&[header.checksum, chunk.checksum]));
    let mut bytes = b"eSNPTAIL".to_vec();
    bytes.extend(u32s(&[chunk_count, RESERVED]));
    bytes.extend(u64s(&[rows.len() as u64, uncompressed_size(rows).into()]));
    bytes.extend(u32s(&[checksum_of_checksums]));
    bytes.extend(u32s(&[crc32c::crc32c(&bytes)]));
    bytes
}

#[test]
fn the_bytes_match_the_format_specification() {
    let rows = [row(0), row(1)];
    let file = write_file(&sample_header(), &[&rows]);

    // The compressed bytes depend on the LZ4 library, so they are taken from the file, and checked
    // only by reading them back.
    let written_chunk = &file[FILE_HEADER_BYTES..];
    let size_field = written_chunk[COMPRESSED_SIZE_OFFSET..][..4]
        .try_into()
        .unwrap();
    let compressed_size = u32::from_le_bytes(size_field) as usize;
    let compressed = &written_chunk[CHUNK_HEADER_BYTES..][..compressed_size];
    assert_eq!(verify_and_read(&file).unwrap().rows, rows);

    let header = hand_built_sample_header();
    let chunk = hand_built_first_chunk(&rows, compressed);
    let trailer = hand_built_trailer(&rows, &header, &chunk);
    assert_eq!(file, [header.bytes, chunk.bytes, trailer].concat());
}

#[test]
fn a_flipped_bit_in_any_byte_is_detected() {
    let file = sample_file();
    verify_and_read(&file).unwrap();
    for offset in 0..file.len() {
        for bit in [0x01, 0x80] {
            let mut flipped = file.clone();
            flipped[offset] ^= bit;
            assert_corrupted(&flipped, &format!("byte {offset}"));
        }
    }
}

#[test]
fn truncation_and_trailing_bytes_are_detected() {
    let file = sample_file();
    for length in 0..file.len() {
        assert_corrupted(&file[..length], &format!("truncated to {length} bytes"));
    }
    for suffix in [&[0; 8][..], &file[..file.len() - 8], b"x"] {
        assert_corrupted(&[&file[..], suffix].concat(), "trailing bytes");
    }
}

#[test]
fn missing_repeated_or_reordered_parts_are_detected() {
    let parts = sample_parts();
    let [header, first, second, third, trailer] = &parts[..] else {
        panic!("expected three chunks")
    };
    let assert_detected = |case, parts: &[&[u8]]| assert_corrupted(&parts.concat(), case);

    assert_detected("no header", &[first, second, third, trailer]);
    assert_detected("no second chunk", &[header, first, third, trailer]);
    assert_detected("no last chunk", &[header, first, second, trailer]);
    assert_detected("reordered", &[header, second, first, third, trailer]);
    assert_detected("repeated", &[header, first, first, second, third, trailer]);
}

#[test]
fn a_part_of_another_snapshot_is_detected() {
    let other_header = Header {
        id: [2; 16],
        ..sample_header()
    };
    // With another id and longer values, every part differs from that of `sample_file`.
    let other_parts = encode_three_chunks(&other_header, &rows_with_noise(9, /* noise_bytes */ 11));
    for (number, foreign_part) in other_parts.into_iter().enumerate() {
        let mut parts = sample_parts();
        parts[number] = foreign_part;
        assert_corrupted(&parts.concat(), &format!("part {number}"));
    }
}

#[test]
fn another_version_is_not_reported_as_corruption() {
    // The header of another version may be shorter or longer than the current one.
    for (version, length) in [(FORMAT_VERSION - 1, 152), (FORMAT_VERSION + 1, 256)] {
        let mut file = [&b"ERAFTSNP"[..], &u32s(&[version, length])].concat();
        file.resize(length as usize - 8, 0);
        file.extend(u32s(&[crc32c::crc32c(&file), RESERVED]));

        let outcome = verify_and_read(&file);

        let Err(SnapshotError::Version {
            found, supported, ..
        }) = outcome
        else {
            panic!("{outcome:?}")
        };
        assert_eq!((found, supported), (version, FORMAT_VERSION));
    }
}

#[test]
fn each_kind_and_each_absent_field_is_read_back() {
    let created_at_ms = CREATED_AT_MS;
    for kind in [
        SnapshotKind::Raft,
        SnapshotKind::FullBackup {
            created_at_ms,
            origin: None,
        },
        SnapshotKind::IncrementalBackup { created_at_ms },
    ] {
        let header = Header {
            kind,
            cluster_id: None,
            unix_time: None,
            conf: None,
            ..sample_header()
        };
        let disk = disk_with(&write_file(&header, &[]));
        let reader = Reader::open_all(&disk, Path::new(FILE)).unwrap().remove(0);
        assert_eq!(*reader.header(), header);
    }
}

#[test]
fn an_out_of_range_length_is_rejected() {
    // A multiple of 8, so that it is not rejected merely for its alignment.
    const HUGE_LENGTH: u32 = 0xFFFF_FFF8;
    for length_offset in [
        HEADER_SIZE_OFFSET,
        RAFT_CONF_SIZE_OFFSET,
        FILE_HEADER_BYTES + UNCOMPRESSED_SIZE_OFFSET,
        FILE_HEADER_BYTES + COMPRESSED_SIZE_OFFSET,
    ] {
        let mut file = sample_file();
        set_u32(&mut file, length_offset, HUGE_LENGTH);
        // The chunk's checksum needs no update, because its lengths are checked before it.
        update_header_checksum(&mut file);
        assert_corrupted(&file, &format!("length at {length_offset}"));
    }
}

#[test]
fn a_duplicate_key_is_rejected() {
    let file = write_file(&sample_header(), &[&[row(1)], &[row(2)], &[row(2)]]);
    assert_corrupted(&file, "a duplicate key");
}

#[test]
fn a_row_that_the_caller_considers_invalid_is_rejected() {
    let file = write_file(&sample_header(), &[&[row(0), row(1), row(2)]]);
    let mut is_valid_row = |(key, _value): (&[u8], &[u8])| key != row(1).key;

    let outcome = verify(&disk_with(&file), Path::new(FILE), &mut is_valid_row);

    assert!(
        matches!(outcome, Err(SnapshotError::Damaged { .. })),
        "{outcome:?}"
    );
}
