//! Tests the encoding of a record: it parses back unchanged, and corrupted bytes are always
//! rejected. A record is a 56-byte header and a payload, padded to a multiple of 8 bytes.
//!
//! The header's `count` is the number of client commands in the payload. Each command takes the
//! next revision, starting at the header's `first_revision`.

use eraft_core::record::*;

/// All fields but `index` are arbitrary. `group` is the Raft group, and `time` is a timestamp.
fn header_at_index(index: u64) -> Header {
    Header {
        kind: KIND_COMMANDS,
        group: 1,
        index,
        term: 3,
        time: 77,
        first_revision: 10 * index,
        count: 4,
    }
}

#[test]
fn a_built_record_parses_to_the_same_header_and_payload() {
    for payload_bytes in [0, 1, 7, 8, 9, 63, 4096] {
        let record_bytes = padded_size(payload_bytes); // Includes the header.
        let payload: Vec<u8> = (0..payload_bytes).map(|i| i as u8).collect();
        let mut bytes = build(&payload, &header_at_index(9));
        assert_eq!(bytes.len(), record_bytes);
        bytes.extend_from_slice(b"what follows");
        let parsed = parse(&bytes).unwrap();
        assert_eq!(parsed.header(), header_at_index(9));
        assert_eq!(parsed.payload(), payload);
        assert_eq!(parsed.bytes().len(), record_bytes);
        let Header {
            first_revision,
            count,
            ..
        } = header_at_index(9);
        assert_eq!(
            parsed.header().next_revision(),
            first_revision + u64::from(count)
        );
    }
}

#[test]
fn the_byte_layout_is_unchanged() {
    let bytes = build(
        b"abc",
        &Header {
            // The values are arbitrary.
            kind: 2,
            group: 1,
            index: 2,
            term: 3,
            time: 4,
            first_revision: 5,
            count: 6,
        },
    );
    let mut expected = vec![0; 64];
    expected[4] = 3; // payload length
    expected[8] = 1; // format version
    expected[9] = 2; // kind
    expected[12] = 1; // group
    expected[16] = 2; // index
    expected[24] = 3; // term
    expected[32] = 4; // time
    expected[40] = 5; // first revision
    expected[48] = 6; // count
    expected[56..59].copy_from_slice(b"abc");
    let checksum = crc32c::crc32c(&expected[4..]);
    expected[0..4].copy_from_slice(&checksum.to_le_bytes());
    assert_eq!(bytes, expected);
}

#[test]
fn any_flipped_bit_or_truncation_is_rejected() {
    let bytes = build(b"needs padding", &header_at_index(1));
    for position in 0..bytes.len() * 8 {
        let mut corrupted = bytes.clone();
        corrupted[position / 8] ^= 1 << (position % 8);
        assert!(parse(&corrupted).is_err(), "bit {position}");
    }
    for length in 0..bytes.len() {
        assert!(
            parse(&bytes[..length]).is_err(),
            "truncated to {length} bytes"
        );
    }
}

#[test]
fn a_newer_version_is_distinguished_from_corruption() {
    let mut bytes = build(b"", &header_at_index(1));
    // Byte 8 is the format version, which is currently 1.
    bytes[8] = 2;
    // The new version counts as corruption until the checksum is updated to match.
    assert!(matches!(parse(&bytes), Err(RecordError::Checksum { .. })));
    let checksum = crc32c::crc32c(&bytes[4..]);
    bytes[0..4].copy_from_slice(&checksum.to_le_bytes());
    assert_eq!(
        parse(&bytes).unwrap_err(),
        RecordError::Version { found: 2 }
    );
}

/// The unwritten part of a preallocated WAL file consists of zeros.
#[test]
fn zeros_are_not_a_valid_record() {
    assert!(parse(&[0; 64]).is_err());
}

#[test]
fn iteration_stops_after_the_first_invalid_record() {
    let mut bytes = [
        build(b"a", &header_at_index(1)),
        build(b"b", &header_at_index(2)),
        build(b"c", &header_at_index(3)),
    ]
    .concat();
    let indexes: Vec<u64> = records(&bytes).map(|r| r.unwrap().header().index).collect();
    assert_eq!(indexes, [1, 2, 3]);
    let second_payload_offset = padded_size(b"a".len()) + RECORD_HEADER_BYTES;
    bytes[second_payload_offset] ^= 1;
    let is_valid: Vec<bool> = records(&bytes).map(|r| r.is_ok()).collect();
    assert_eq!(is_valid, [true, false]);
    assert_eq!(records_without_checksum_check(&bytes).count(), 3);
}
