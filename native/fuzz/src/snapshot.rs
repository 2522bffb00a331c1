//! Fuzzers for the snapshot decoders in `header.rs`, `format.rs` and `rows.rs`. `PARTS` treats its
//! input as the parts that a peer sends (header, chunks and trailer), and `FILE` treats it as a
//! backup file.
//!
//! test/unit/fuzz/complete.test.ts requires this file to name every decoder that it covers. These
//! are reached indirectly: `Header::decode`, `decode_fields`, `Origin::decode`,
//! `ChunkHeader::decode`, `decode_verified` and `Trailer::decode`.

use std::path::Path;

use eraft_core::snapshot::internals::{CHUNK_HEADER_BYTES, chunk_checksum, is_trailer};
use eraft_core::snapshot::{Encoder, Header, Reader, SnapshotError, Verifier, part_bytes};
use eraft_core::sys::{FileSystem, MemoryFileSystem, write_file_durably};

use crate::decoder::{Decoder, Samples, fix_checksum, fix_trailing_checksum};

pub(crate) const PARTS: Decoder = Decoder::new("snapshot-parts", samples, |bytes| {
    fix_checksums(bytes);
    is_complete_snapshot(bytes)
});
pub(crate) const FILE: Decoder =
    Decoder::new("snapshot-file", samples, fuzz_file).with_base_allowance(1 << 20);

/// Verifies `bytes` one part at a time, accepting any row. Also checks that a rejected part leaves
/// the verifier's offset unchanged, and that the header encodes to the bytes that it was decoded
/// from.
fn is_complete_snapshot(mut bytes: &[u8]) -> bool {
    let mut verifier = Verifier::new(Path::new(""), /* offset */ 0);
    while !bytes.is_empty() {
        let length = part_bytes(bytes, verifier.offset() == 0).unwrap_or(usize::MAX);
        let (part, remaining) = bytes.split_at(length.min(bytes.len()));
        let offset = verifier.offset();
        if let Err(error) = verifier.verify_part(part, &mut |_| true) {
            assert!(is_format_error(&error) && verifier.offset() == offset);
            return false;
        }
        if offset == 0 {
            let header = Header::decode(part, Path::new("")).unwrap().header;
            // Skip bytes 0..20 (magic, version, length, and the writer's chunk size limit, which
            // may differ from ours), and the last 8 (checksum and padding).
            let compared = 20..part.len() - 8;
            assert_eq!(header.encode()[compared.clone()], part[compared]);
        }
        bytes = remaining;
    }
    verifier.is_complete()
}

/// Checks that a file is accepted as a single snapshot exactly if its sequence of parts is
/// accepted. A backup file may also hold several snapshots in a row.
fn fuzz_file(bytes: &mut [u8]) -> bool {
    fix_checksums(bytes);
    let fs = MemoryFileSystem::new();
    let path = Path::new("/data/backup");
    fs.create_dir(Path::new("/data")).unwrap();
    write_file_durably(&fs, path, bytes).unwrap();
    let snapshot_count = Reader::open_all(&fs, path)
        .and_then(|mut readers| readers[0].verify_all(&mut |_| true).map(|()| readers.len()));
    assert!(snapshot_count.as_ref().err().is_none_or(is_format_error));
    assert_eq!(snapshot_count == Ok(1), is_complete_snapshot(bytes));
    snapshot_count.is_ok()
}

fn is_format_error(error: &SnapshotError) -> bool {
    matches!(
        error,
        SnapshotError::Damaged { .. } | SnapshotError::Version { .. }
    )
}

/// Recomputes all checksums, so that mutated input reaches the decoders. Stops at the first
/// malformed part. The result is an `Option` only so that `?` can stop early.
fn fix_checksums(mut bytes: &mut [u8]) -> Option<u32> {
    let length = part_bytes(bytes, /* is_first */ true)?;
    // The header ends with its checksum and four zero bytes.
    let mut checksum = fix_trailing_checksum(&mut bytes.split_off_mut(..length)?[..length - 4])?;
    let mut combined_checksum = 0;
    loop {
        combined_checksum = crc32c::crc32c_append(combined_checksum, &checksum.to_le_bytes());
        let length = part_bytes(bytes, /* is_first */ false)?;
        let part = bytes.split_off_mut(..length)?;
        if is_trailer(part) {
            // The trailer ends with the combined checksum of all parts, and then its own checksum.
            fix_checksum(part, length - 8, combined_checksum);
            return fix_trailing_checksum(part);
        }
        // A chunk's checksum is the last 4 bytes of its header.
        checksum = fix_checksum(part, CHUNK_HEADER_BYTES - 4, chunk_checksum(part));
    }
}

/// Returns a snapshot with one uncompressed chunk and one compressed chunk.
fn samples() -> Samples {
    let header = Header {
        index: 5,
        next_revision: 9,
        conf: Some((0, "members".into())),
        start: "a".into(),
        end: "z".into(),
        ..Header::default()
    };
    let mut bytes = Vec::new();
    let mut encoder = Encoder::begin(&header, &mut bytes).unwrap();
    encoder.add_row(b"a", b"one");
    encoder.end_chunk(&mut bytes);
    encoder.add_row(b"b", &[2; 60]);
    encoder.add_row(b"c", &[2; 60]);
    encoder.finish(&mut bytes);
    vec![bytes]
}
