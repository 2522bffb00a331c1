//! Encodes rows into the parts of a snapshot, for a file, a replica or a backup.

use super::SnapshotError;
use super::compress::compress;
use super::format::{
    CHUNK_BYTES_MAX, CHUNK_HEADER_BYTES, CHUNK_TARGET_BYTES, ChunkHeader, Summary, Trailer,
};
use super::header::{CONF_BYTES_MAX, HEADER_SUFFIX_BYTES, Header};
use super::rows::{push_row, row_bytes};
use crate::bytes::u32_at;

/// Methods that take `out` append complete parts to it. The snapshot is the concatenation of all
/// parts.
pub struct Encoder {
    /// The uncompressed rows of the current chunk.
    raw_rows: Vec<u8>,
    chunk_rows: u32,
    /// Describes the parts so far.
    trailer: Trailer,
}

impl Encoder {
    /// Starts a snapshot by appending its header to `out`.
    ///
    /// Errors: `Rejected` if the Raft membership configuration, `header.conf`, is too large.
    pub fn begin(header: &Header, out: &mut Vec<u8>) -> Result<Encoder, SnapshotError> {
        if matches!(&header.conf, Some((_, conf)) if conf.len() > CONF_BYTES_MAX) {
            return Err(SnapshotError::rejected(
                "the membership configuration is too large for a snapshot",
            ));
        }
        let encoded = header.encode();
        let mut trailer = Trailer::default();
        // The header ends with its checksum and four zero bytes.
        trailer.add_part(u32_at(&encoded, encoded.len() - HEADER_SUFFIX_BYTES));
        out.extend_from_slice(&encoded);
        Ok(Encoder {
            raw_rows: Vec::with_capacity(CHUNK_TARGET_BYTES),
            chunk_rows: 0,
            trailer,
        })
    }

    /// Adds a row. Keys must be added in ascending order. Returns true if the chunk is now full, in
    /// which case the caller must call `end_chunk` before adding another row.
    ///
    /// Panics if the row does not fit in a chunk, which cannot happen within the key and value size
    /// limits.
    pub fn add_row(&mut self, key: &[u8], value: &[u8]) -> bool {
        assert!(
            row_bytes(key, value) <= CHUNK_BYTES_MAX - CHUNK_TARGET_BYTES,
            "row exceeds the key and value size limits"
        );
        push_row(&mut self.raw_rows, key, value);
        self.chunk_rows += 1;
        self.raw_rows.len() >= CHUNK_TARGET_BYTES
    }

    /// Appends the buffered rows as a chunk. Does nothing if there are none.
    pub fn end_chunk(&mut self, out: &mut Vec<u8>) {
        if self.chunk_rows == 0 {
            return;
        }
        let start = out.len();
        out.resize(start + CHUNK_HEADER_BYTES, 0);
        // Appends the rows after the space reserved for the header, and returns the method used.
        let compression = compress(&self.raw_rows, out);
        let chunk_header = ChunkHeader {
            sequence: self.trailer.summary.chunks,
            compression,
            rows: self.chunk_rows,
            raw_length: self.raw_rows.len() as u32,
            stored_length: (out.len() - start - CHUNK_HEADER_BYTES) as u32,
        };
        // Adds the padding.
        out.resize(start + chunk_header.part_bytes(), 0);
        let checksum = chunk_header.write_into(&mut out[start..]);
        self.trailer.add_chunk(&chunk_header, checksum);
        self.raw_rows.clear();
        self.chunk_rows = 0;
    }

    /// Appends the last chunk, if rows are left, and the trailer.
    pub fn finish(mut self, out: &mut Vec<u8>) -> Summary {
        self.end_chunk(out);
        out.extend_from_slice(&self.trailer.encode());
        self.trailer.summary
    }
}
