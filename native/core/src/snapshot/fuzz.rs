//! Fuzzers for snapshots, both as parts from a peer and as a backup file.
//!
//! Reaches: format.rs Header::decode ChunkHead::decode Trailer::decode

use std::path::Path;

use super::format::{CHUNK_HEAD_BYTES, chunk_checksum, is_trailer, part_bytes};
use super::verify::Verifier;
use super::{Encoder, Header, Reader, SnapshotError};
use crate::fuzz::{Decoder, Samples, repair, repair_last};
use crate::sys::{FileSystem, MemoryFileSystem, write_file_durably};

pub(crate) const PARTS: Decoder = Decoder::new("snapshot-parts", samples, |bytes| {
    repair_parts(bytes);
    is_whole(bytes)
});
pub(crate) const FILE: Decoder = Decoder::new("snapshot-file", samples, file).with_memory(1 << 20);

fn is_whole(mut bytes: &[u8]) -> bool {
    let mut verifier = Verifier::new(Path::new(""), 0);
    while !bytes.is_empty() {
        let length = part_bytes(bytes, verifier.header().is_none()).unwrap_or(usize::MAX);
        let (part, rest) = bytes.split_at(length.min(bytes.len()));
        let offset = verifier.offset();
        if let Err(error) = verifier.part(part, &mut |_| true) {
            assert!(is_refusal(&error) && verifier.offset() == offset);
            return false;
        }
        if let (0, Some(header)) = (offset, verifier.header()) {
            let said = 20..part.len() - 8; // skips the chunk size limit and the checksum
            assert_eq!(header.encode()[said.clone()], part[said]);
        }
        bytes = rest;
    }
    verifier.is_whole()
}

/// Checks that a file is accepted exactly if its sequence of parts is accepted.
fn file(bytes: &mut [u8]) -> bool {
    repair_parts(bytes);
    let (fs, path) = (MemoryFileSystem::new(), Path::new("/data/backup"));
    fs.create_dir(Path::new("/data")).unwrap();
    write_file_durably(&fs, path, bytes).unwrap();
    let read = Reader::open_all(&fs, path)
        .and_then(|mut all| all[0].check_all(&mut |_| true).map(|()| all.len()));
    assert!(read.as_ref().err().is_none_or(is_refusal));
    assert_eq!(read == Ok(1), is_whole(bytes));
    read.is_ok()
}

fn is_refusal(error: &SnapshotError) -> bool {
    matches!(
        error,
        SnapshotError::Damaged { .. } | SnapshotError::Version { .. }
    )
}

fn repair_parts(mut bytes: &mut [u8]) -> Option<u32> {
    let length = part_bytes(bytes, true)?;
    let mut checksum = repair_last(&mut bytes.split_off_mut(..length)?[..length - 4])?;
    let mut all = 0;
    loop {
        all = crc32c::crc32c_append(all, &checksum.to_le_bytes());
        let length = part_bytes(bytes, false)?;
        let part = bytes.split_off_mut(..length)?;
        if is_trailer(part) {
            repair(part, length - 8, all);
            return repair_last(part);
        }
        checksum = repair(part, CHUNK_HEAD_BYTES - 4, chunk_checksum(part));
    }
}

/// Returns a snapshot with one uncompressed chunk and one compressed chunk.
fn samples() -> Samples {
    let header = Header {
        index: 5,
        next_revision: 9,
        conf: "members".into(),
        start: "a".into(),
        end: "z".into(),
        ..Header::default()
    };
    let mut bytes = Vec::new();
    let mut encoder = Encoder::begin(&header, &mut bytes).unwrap();
    encoder.row(b"a", b"one");
    encoder.end_chunk(&mut bytes);
    encoder.row(b"b", &[2; 60]);
    encoder.row(b"c", &[2; 60]);
    encoder.finish(&mut bytes);
    vec![bytes]
}
