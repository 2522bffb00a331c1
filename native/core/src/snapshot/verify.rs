//! Verifies the parts of a snapshot in order.
//!
//! SAFETY: an installed snapshot is exactly the snapshot that was created.
//! Claim:   a sequence of parts for which `is_complete` returns true is identical to the output of
//!          one `Encoder`.
//! Why:     every byte of a part is covered by its checksum or must be zero. Chunks are numbered
//!          from 0. The trailer holds the chunk and row counts, and a checksum over the checksums
//!          of the header and all chunks, in order. A missing, duplicated or foreign chunk changes
//!          that checksum.
//! Assumes: corruption is accidental. CRC32C does not prevent forgery; peers are authenticated by
//!          their certificates.
//! Tested:  tests/snapshot/format.rs, which flips every byte, truncates at every length, and swaps
//!          parts of two snapshots.

use std::path::{Path, PathBuf};

use super::SnapshotError;
use super::compress::decompress;
use super::format::{
    CHUNK_COUNT_OFFSET, CHUNK_HEADER_BYTES, COMPRESSION_OFFSET, ChunkHeader, FormatError,
    SEQUENCE_OFFSET, Trailer, is_trailer,
};
use super::header::Header;
use super::rows::{Row, Rows};

/// The verification state after the parts seen so far.
#[derive(Default)]
pub struct Verifier {
    file: PathBuf,
    /// The file offset of the next part.
    offset: u64,
    /// The maximum uncompressed chunk size that the header declares. `None` before the header.
    raw_bytes_max: Option<usize>,
    /// The trailer that would follow the parts so far.
    expected_trailer: Trailer,
    /// The last key of the most recent chunk. All later keys must be greater.
    last_key: Vec<u8>,
    /// The uncompressed rows of the most recent chunk.
    raw_rows: Vec<u8>,
    complete: bool,
}

impl Verifier {
    /// `file` is used in error messages. `offset` is the position of the snapshot in that file.
    pub fn new(file: &Path, offset: u64) -> Verifier {
        Verifier {
            file: file.to_path_buf(),
            offset,
            ..Verifier::default()
        }
    }

    /// Returns true once the trailer has been verified.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// Returns the file offset of the next part.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Verifies the next part. A row for which `is_valid_row` returns false counts as corruption.
    /// After an error the verifier still expects the same part, so a correct copy can follow.
    pub fn verify_part(
        &mut self,
        part: &[u8],
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        let Some(raw_bytes_max) = self.raw_bytes_max else {
            let decoded =
                Header::decode(part, &self.file).map_err(|error| error.offset_by(self.offset))?;
            self.expected_trailer.add_part(decoded.checksum);
            self.raw_bytes_max = Some(decoded.chunk_bytes_max);
            self.offset += part.len() as u64;
            return Ok(());
        };
        // An error is a byte offset within the part, and a description.
        let result = if self.complete {
            Err((/* offset */ 0, "extra data after the trailer"))
        } else if is_trailer(part) {
            self.verify_trailer(part)
        } else {
            self.verify_chunk(part, raw_bytes_max, is_valid_row)
        };
        result.map_err(|error| SnapshotError::damaged(&self.file, self.offset, error))?;
        self.offset += part.len() as u64;
        Ok(())
    }

    fn verify_chunk(
        &mut self,
        part: &[u8],
        raw_bytes_max: usize,
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), FormatError> {
        let (chunk_header, checksum) = ChunkHeader::decode_verified(part, raw_bytes_max)?;
        if chunk_header.sequence != self.expected_trailer.summary.chunks {
            return Err((SEQUENCE_OFFSET, "a chunk is out of sequence"));
        }
        let ChunkHeader {
            compression, rows, ..
        } = chunk_header;
        let stored = &part[CHUNK_HEADER_BYTES..][..chunk_header.stored_length as usize];
        let raw_length = chunk_header.raw_length as usize;
        if rows == 0 || !decompress(compression, stored, raw_length, &mut self.raw_rows) {
            return Err((COMPRESSION_OFFSET, "a chunk cannot be decompressed"));
        }
        let last_key = check_rows(&self.raw_rows, rows, &self.last_key, is_valid_row)?;
        self.last_key.clear();
        self.last_key.extend_from_slice(last_key);
        self.expected_trailer.add_chunk(&chunk_header, checksum);
        Ok(())
    }

    fn verify_trailer(&mut self, part: &[u8]) -> Result<(), FormatError> {
        if Trailer::decode(part)? != self.expected_trailer {
            return Err((CHUNK_COUNT_OFFSET, "the trailer does not match the chunks"));
        }
        self.complete = true;
        Ok(())
    }

    /// Returns the rows of the chunk that `verify_part` has just accepted. The result is
    /// meaningless after a rejected part.
    pub fn rows(&self) -> Rows<'_> {
        Rows::of(&self.raw_rows)
    }
}

/// Checks that there are `count` rows, that their keys ascend from `previous_key`, and that
/// `is_valid_row` accepts them. Returns the last key.
fn check_rows<'a>(
    raw_rows: &'a [u8],
    count: u32,
    previous_key: &[u8],
    is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
) -> Result<&'a [u8], FormatError> {
    // Offsets in uncompressed rows are not file offsets, so errors point at the start of the
    // chunk's body.
    let malformed = (CHUNK_HEADER_BYTES, "the rows of a chunk are malformed");
    let mut row_count = 0u32;
    let mut last: Option<&[u8]> = None;
    for row in Rows::of(raw_rows) {
        let (key, value) = row.ok_or(malformed)?;
        if key <= last.unwrap_or(previous_key) {
            return Err((CHUNK_HEADER_BYTES, "the rows of a chunk are not in order"));
        }
        if !is_valid_row((key, value)) {
            return Err((CHUNK_HEADER_BYTES, "a chunk contains an invalid row"));
        }
        last = Some(key);
        row_count += 1;
    }
    match last {
        Some(last) if row_count == count => Ok(last),
        _ => Err(malformed),
    }
}
