//! Encodes rows into the parts of a snapshot, for a file or a backup stream.

use super::SnapshotError;
use super::compress::compress;
use super::format::{
    CHUNK_BYTES_MAX, CHUNK_HEAD_BYTES, CHUNK_TARGET_BYTES, ChunkHead, Trailer, get_u32,
};
use super::header::{CONF_BYTES_MAX, Header};
use super::rows::{push_row, row_bytes};
use super::verify::Summary;

/// Each call appends whole parts to its `out`. Their concatenation is the snapshot.
pub struct Encoder {
    raw: Vec<u8>,
    rows: u32,
    seen: Summary,
    /// The running checksum over the checksums of all parts so far.
    all: u32,
}

impl Encoder {
    /// Appends the header.
    ///
    /// Errors: `Rejected` if the configuration is too large.
    pub fn begin(header: &Header, out: &mut Vec<u8>) -> Result<Encoder, SnapshotError> {
        if header.conf.len() > CONF_BYTES_MAX {
            return Err(SnapshotError::refused(
                "the membership configuration is too large for a snapshot",
            ));
        }
        let encoded = header.encode();
        let checksum = get_u32(&encoded, encoded.len() - 8);
        out.extend_from_slice(&encoded);
        Ok(Encoder {
            raw: Vec::with_capacity(CHUNK_TARGET_BYTES),
            rows: 0,
            seen: Summary::default(),
            all: crc32c::crc32c(&checksum.to_le_bytes()),
        })
    }

    /// Adds a row. Keys must be added in ascending order. Returns true if the chunk is full; call
    /// `end_chunk` before the next row then.
    ///
    /// Panics if the row does not fit in a chunk, which cannot happen within the key and value size
    /// limits.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> bool {
        assert!(
            row_bytes(key, value) <= CHUNK_BYTES_MAX - CHUNK_TARGET_BYTES,
            "row exceeds the key and value size limits"
        );
        push_row(&mut self.raw, key, value);
        self.rows += 1;
        self.raw.len() >= CHUNK_TARGET_BYTES
    }

    /// Appends the buffered rows as a chunk. Does nothing if there are none.
    pub fn end_chunk(&mut self, out: &mut Vec<u8>) {
        if self.rows == 0 {
            return;
        }
        let start = out.len();
        out.resize(start + CHUNK_HEAD_BYTES, 0);
        let compression = compress(&self.raw, out);
        let head = ChunkHead {
            sequence: self.seen.chunks,
            compression,
            rows: self.rows,
            raw_length: self.raw.len() as u32,
            stored_length: (out.len() - start - CHUNK_HEAD_BYTES) as u32,
        };
        out.resize(start + head.part_bytes(), 0);
        let checksum = head.seal(&mut out[start..]);
        self.all = crc32c::crc32c_append(self.all, &checksum.to_le_bytes());
        self.seen.chunks += 1;
        self.seen.rows += u64::from(self.rows);
        self.seen.raw_bytes += u64::from(head.raw_length);
        self.raw.clear();
        self.rows = 0;
    }

    /// Appends the last chunk, if rows are left, and the trailer.
    pub fn finish(mut self, out: &mut Vec<u8>) -> Summary {
        self.end_chunk(out);
        let trailer = Trailer {
            chunks: self.seen.chunks,
            rows: self.seen.rows,
            raw_bytes: self.seen.raw_bytes,
            all: self.all,
        };
        out.extend_from_slice(&trailer.encode());
        self.seen
    }
}
