//! The format of a snapshot's chunks and trailer; see docs/internals/snapshot-format.md. Any change
//! requires a new format version.
//!
//! ```text
//! chunk    0       4          8             12     16           20              24     28       32
//!          | magic | sequence | compression | rows | raw length | stored length | zero | crc32c |
//!          stored …, zeros up to 8 |
//! trailer  0       8        12     16     24          32                  36       40
//!          | magic | chunks | zero | rows | raw bytes | combined checksum | crc32c |
//! ```
//! Little-endian. A chunk's checksum covers its first 28 bytes and everything after the checksum.
//! The trailer's checksum covers all preceding trailer bytes. The combined checksum is the CRC32C
//! of the checksums of the header and of every chunk, in order.

use crate::bytes::{is_zero, put_u32, put_u64, u32_at, u64_at};

/// A chunk ends once it has this many uncompressed bytes. The size is small because the snapshot
/// thread yields the CPU only between chunks, and processing a 1 MiB chunk took up to 10 ms.
pub const CHUNK_TARGET_BYTES: usize = 256 * 1024;
/// An upper bound on the uncompressed chunks that this version writes. It covers a chunk just below
/// the target size plus one more row of maximum size.
pub const CHUNK_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The snapshot header declares the file's largest chunk size. This is the highest value that a
/// reader accepts there, which bounds its allocations.
pub(super) const CHUNK_BYTES_READ_MAX: usize = 8 * 1024 * 1024;
/// The largest part that is accepted.
pub const PART_BYTES_MAX: usize = CHUNK_HEADER_BYTES + CHUNK_BYTES_READ_MAX;

pub const CHUNK_HEADER_BYTES: usize = 32;
pub const TRAILER_BYTES: usize = 40;

// The offsets of the fields at which other modules report errors.
pub(super) const SEQUENCE_OFFSET: usize = 4;
pub(super) const COMPRESSION_OFFSET: usize = 8;
pub(super) const CHUNK_COUNT_OFFSET: usize = 8;

const CHUNK_MAGIC: [u8; 4] = *b"eCHK";
const TRAILER_MAGIC: [u8; 8] = *b"eSNPTAIL";

const _: () =
    assert!(CHUNK_TARGET_BYTES <= CHUNK_BYTES_MAX && CHUNK_BYTES_MAX <= CHUNK_BYTES_READ_MAX);

/// A decoding error: the byte offset of the bad field within the part (see the layout at the top of
/// this file), and a description.
pub(super) type FormatError = (usize, &'static str);

/// The header of a chunk. `sequence` is the chunk's number in the file, from 0. `raw_length` is the
/// uncompressed size of its rows, and `stored_length` their size in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkHeader {
    pub sequence: u32,
    pub compression: u32,
    pub rows: u32,
    pub raw_length: u32,
    pub stored_length: u32,
}

pub(super) const COMPRESSION_NONE: u32 = 0;
pub(super) const COMPRESSION_LZ4: u32 = 1;

impl ChunkHeader {
    /// Returns the size of the whole chunk: header, stored bytes and padding.
    pub fn part_bytes(&self) -> usize {
        CHUNK_HEADER_BYTES + (self.stored_length as usize).next_multiple_of(8)
    }

    /// Writes this header into `part`, which must already contain the stored bytes and the padding.
    /// Returns the checksum.
    pub fn write_into(&self, part: &mut [u8]) -> u32 {
        assert_eq!(
            part.len(),
            self.part_bytes(),
            "the buffer must have the exact size of the chunk"
        );
        part[0..4].copy_from_slice(&CHUNK_MAGIC);
        put_u32(part, SEQUENCE_OFFSET, self.sequence);
        put_u32(part, COMPRESSION_OFFSET, self.compression);
        put_u32(part, 12, self.rows);
        put_u32(part, 16, self.raw_length);
        put_u32(part, 20, self.stored_length);
        put_u32(part, 24, 0);
        let checksum = chunk_checksum(part);
        put_u32(part, 28, checksum);
        checksum
    }

    /// Decodes the chunk header at the start of `bytes`. Checks `raw_length` against
    /// `raw_bytes_max`, but does not verify the checksum.
    pub fn decode(bytes: &[u8], raw_bytes_max: usize) -> Result<ChunkHeader, FormatError> {
        if bytes.len() < CHUNK_HEADER_BYTES {
            return Err((bytes.len(), "a chunk is truncated"));
        }
        if bytes[0..4] != CHUNK_MAGIC {
            return Err((0, "wrong chunk magic number"));
        }
        let header = ChunkHeader {
            sequence: u32_at(bytes, SEQUENCE_OFFSET),
            compression: u32_at(bytes, COMPRESSION_OFFSET),
            rows: u32_at(bytes, 12),
            raw_length: u32_at(bytes, 16),
            stored_length: u32_at(bytes, 20),
        };
        if header.raw_length as usize > raw_bytes_max || header.stored_length > header.raw_length {
            return Err((16, "a chunk exceeds the size limit in the snapshot header"));
        }
        Ok(header)
    }

    /// Verifies the whole chunk `part`, and returns its header and checksum.
    pub fn decode_verified(
        part: &[u8],
        raw_bytes_max: usize,
    ) -> Result<(ChunkHeader, u32), FormatError> {
        let header = ChunkHeader::decode(part, raw_bytes_max)?;
        if part.len() != header.part_bytes() {
            return Err((20, "a chunk's length does not match its header"));
        }
        let checksum = u32_at(part, 28);
        if chunk_checksum(part) != checksum {
            return Err((0, "chunk checksum mismatch"));
        }
        let padding = &part[CHUNK_HEADER_BYTES + header.stored_length as usize..];
        if u32_at(part, 24) != 0 || !is_zero(padding) {
            return Err((24, "a chunk is malformed"));
        }
        Ok((header, checksum))
    }
}

/// Covers the whole chunk except for the checksum field, which is at offset 28.
pub fn chunk_checksum(part: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&part[..28]), &part[CHUNK_HEADER_BYTES..])
}

/// The totals of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub chunks: u32,
    pub rows: u64,
    /// The size of all rows before compression.
    pub raw_bytes: u64,
}

/// The last part of a snapshot. Its totals prove that no chunk is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Trailer {
    pub summary: Summary,
    /// The checksum of the checksums of all earlier parts.
    pub combined_checksum: u32,
}

impl Trailer {
    /// Accounts for the next part, which has this checksum.
    pub fn add_part(&mut self, checksum: u32) {
        self.combined_checksum =
            crc32c::crc32c_append(self.combined_checksum, &checksum.to_le_bytes());
    }

    pub fn add_chunk(&mut self, chunk: &ChunkHeader, checksum: u32) {
        self.add_part(checksum);
        self.summary.chunks += 1;
        self.summary.rows += u64::from(chunk.rows);
        self.summary.raw_bytes += u64::from(chunk.raw_length);
    }

    pub fn encode(&self) -> [u8; TRAILER_BYTES] {
        let mut out = [0; TRAILER_BYTES];
        out[0..8].copy_from_slice(&TRAILER_MAGIC);
        put_u32(&mut out, CHUNK_COUNT_OFFSET, self.summary.chunks);
        put_u64(&mut out, 16, self.summary.rows);
        put_u64(&mut out, 24, self.summary.raw_bytes);
        put_u32(&mut out, 32, self.combined_checksum);
        let checksum = crc32c::crc32c(&out[..36]);
        put_u32(&mut out, 36, checksum);
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Trailer, FormatError> {
        if bytes.len() != TRAILER_BYTES {
            return Err((
                bytes.len().min(TRAILER_BYTES),
                "the trailer is truncated or followed by extra data",
            ));
        }
        if bytes[0..8] != TRAILER_MAGIC || u32_at(bytes, 36) != crc32c::crc32c(&bytes[..36]) {
            return Err((0, "wrong trailer magic number or checksum"));
        }
        if u32_at(bytes, 12) != 0 {
            return Err((12, "the trailer is malformed"));
        }
        Ok(Trailer {
            summary: Summary {
                chunks: u32_at(bytes, CHUNK_COUNT_OFFSET),
                rows: u64_at(bytes, 16),
                raw_bytes: u64_at(bytes, 24),
            },
            combined_checksum: u32_at(bytes, 32),
        })
    }
}

/// Returns true if `bytes` starts with the trailer's magic number.
pub fn is_trailer(bytes: &[u8]) -> bool {
    bytes.starts_with(&TRAILER_MAGIC)
}

/// The (group, index, term) of a snapshot.
pub type SnapshotKey = (u32, u64, u64);

/// Returns the file name of an archive.
pub fn snapshot_name((group, index, term): SnapshotKey) -> String {
    format!("{group:08x}-{index:016x}-{term:016x}.snap")
}
