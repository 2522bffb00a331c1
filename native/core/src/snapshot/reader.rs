//! Reads a snapshot file one part at a time.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::SnapshotError;
use super::format::{
    CHUNK_COUNT_OFFSET, CHUNK_HEADER_BYTES, ChunkHeader, SEQUENCE_OFFSET, Summary, TRAILER_BYTES,
    Trailer, is_trailer,
};
use super::header::{HEADER_BYTES_MIN, Header, header_length};
use super::rows::{Row, Rows};
use super::verify::Verifier;
use crate::sys::{self, File, FileSystem, OpenMode};

/// An open snapshot with a valid header and trailer and a consistent sequence of chunk headers. A
/// chunk's contents are verified only when it is read.
pub struct Reader {
    file: Arc<dyn File>,
    path: PathBuf,
    header: Header,
    summary: Summary,
    /// The offset of each part, followed by the end offset of the last one.
    offsets: Vec<u64>,
    /// The state of `verify_next`, which has verified the first `verified_parts` parts.
    verifier: Verifier,
    verified_parts: usize,
    part_buffer: Vec<u8>,
}

impl Reader {
    /// Opens a backup file, which holds one or more concatenated snapshots.
    /// Reads each one's header, trailer and chunk headers.
    ///
    /// Errors: `Damaged`, `Version` (unsupported format version), `Io`.
    pub fn open_all(fs: &dyn FileSystem, path: &Path) -> Result<Vec<Reader>, SnapshotError> {
        let (file, length) = open_file_with_length(fs, path)?;
        let mut readers = vec![Reader::open_at(&file, path, /* from */ 0, length)?];
        while let Some(from) = readers.last().map(Reader::end).filter(|end| *end < length) {
            readers.push(Reader::open_at(&file, path, from, length)?);
        }
        Ok(readers)
    }

    /// Opens the snapshot that starts at the file offset `from`.
    fn open_at(
        file: &Arc<dyn File>,
        path: &Path,
        from: u64,
        file_length: u64,
    ) -> Result<Reader, SnapshotError> {
        let scanner = PartScanner {
            file: &**file,
            path,
            file_length,
        };
        let encoded = scanner.read_header(from)?;
        let decoded = Header::decode(&encoded, path).map_err(|error| error.offset_by(from))?;
        let mut end = from + encoded.len() as u64;
        let mut offsets = vec![from];
        let summary = loop {
            let earlier_chunks = offsets.len() as u32 - 1; // the first offset is the header's
            offsets.push(end);
            match scanner.part_at(end, earlier_chunks, decoded.chunk_bytes_max)? {
                ScannedPart::Chunk(bytes) => end += bytes,
                ScannedPart::Trailer(trailer) => break trailer.summary,
            }
        };
        offsets.push(end + TRAILER_BYTES as u64);
        Ok(Reader {
            file: file.clone(),
            path: path.to_path_buf(),
            header: decoded.header,
            summary,
            offsets,
            verifier: Verifier::new(path, from),
            verified_parts: 0,
            part_buffer: Vec::new(),
        })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the totals from the trailer.
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Returns the total size of all parts.
    pub fn bytes(&self) -> u64 {
        self.end() - self.offsets[0]
    }

    /// Returns the file offset at which the snapshot ends.
    fn end(&self) -> u64 {
        self.offsets[self.offsets.len() - 1]
    }

    fn read_unverified(&self, part_number: usize, out: &mut Vec<u8>) -> Result<(), SnapshotError> {
        let Some(&[from, to]) = self.offsets.get(part_number..part_number + 2) else {
            return Err(SnapshotError::rejected(format!(
                "part {part_number} does not exist: the snapshot has {} parts",
                self.offsets.len() - 1
            )));
        };
        let start = out.len();
        out.resize(start + (to - from) as usize, 0);
        sys::read_exact_at(&*self.file, from, &mut out[start..])
            .map_err(SnapshotError::io("read", &self.path))
    }

    /// Restarts `verify_next` at the first part, and frees its buffers.
    fn rewind(&mut self) {
        self.verifier = Verifier::new(&self.path, self.offsets[0]);
        self.verified_parts = 0;
        self.part_buffer = Vec::new();
    }

    /// Reads and verifies the whole snapshot. A row for which `is_valid_row` returns false counts
    /// as corruption.
    ///
    /// Errors: the same as `verify_next`.
    pub fn verify_all(
        &mut self,
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        self.rewind();
        while !self.verify_next(is_valid_row)? {}
        self.rewind();
        Ok(())
    }

    /// Reads and verifies the next part, and passes its rows to `is_valid_row`. Returns true if it
    /// was the last part, which means that the whole snapshot is valid.
    ///
    /// Errors: `Damaged`, `Io`. The next call retries the same part.
    pub fn verify_next(
        &mut self,
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<bool, SnapshotError> {
        let mut part = std::mem::take(&mut self.part_buffer);
        part.clear();
        let result = self
            .read_unverified(self.verified_parts, &mut part)
            .and_then(|()| self.verifier.verify_part(&part, is_valid_row));
        self.part_buffer = part;
        result?;
        self.verified_parts += 1;
        Ok(self.verifier.is_complete())
    }

    /// Returns the rows of the part that `verify_next` has just read. The header and the trailer
    /// have no rows.
    pub fn rows(&self) -> Rows<'_> {
        match self.verified_parts {
            // Nothing has been read, or only the header.
            0 | 1 => Rows::of(&[]),
            _ if self.verifier.is_complete() => Rows::of(&[]),
            _ => self.verifier.rows(),
        }
    }
}

fn open_file_with_length(
    fs: &dyn FileSystem,
    path: &Path,
) -> Result<(Arc<dyn File>, u64), SnapshotError> {
    let file = fs
        .open(path, OpenMode::Read)
        .map_err(SnapshotError::io("open", path))?;
    let length = file.len().map_err(SnapshotError::io("stat", path))?;
    Ok((file, length))
}

/// Finds the boundaries of the parts in a file.
struct PartScanner<'a> {
    file: &'a dyn File,
    path: &'a Path,
    file_length: u64,
}

enum ScannedPart {
    /// A chunk of this many bytes.
    Chunk(u64),
    Trailer(Trailer),
}

impl PartScanner<'_> {
    /// Reads up to `bytes` bytes at `offset`.
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, SnapshotError> {
        let remaining = self.file_length.saturating_sub(offset);
        let mut read = vec![0; remaining.min(bytes as u64) as usize];
        sys::read_exact_at(self.file, offset, &mut read)
            .map_err(SnapshotError::io("read", self.path))?;
        Ok(read)
    }

    fn read_header(&self, from: u64) -> Result<Vec<u8>, SnapshotError> {
        let prefix = self.read(from, HEADER_BYTES_MIN)?;
        let damaged = |error| SnapshotError::damaged(self.path, from, error);
        let length = header_length(&prefix).map_err(damaged)?;
        let header = self.read(from, length)?;
        if header.len() < length {
            return Err(damaged((header.len(), "the header is truncated")));
        }
        Ok(header)
    }

    /// Identifies the part at `offset`. `sequence` is the number of chunks before it, which must
    /// equal a chunk's own number or the trailer's chunk count. `raw_bytes_max` limits a chunk's
    /// uncompressed size.
    fn part_at(
        &self,
        offset: u64,
        sequence: u32,
        raw_bytes_max: usize,
    ) -> Result<ScannedPart, SnapshotError> {
        let damaged = |error| SnapshotError::damaged(self.path, offset, error);
        let prefix = self.read(offset, TRAILER_BYTES)?;
        if is_trailer(&prefix) {
            let trailer = Trailer::decode(&prefix).map_err(damaged)?;
            if trailer.summary.chunks != sequence {
                let reason = "the trailer's chunk count does not match the file";
                return Err(damaged((CHUNK_COUNT_OFFSET, reason)));
            }
            return Ok(ScannedPart::Trailer(trailer));
        }
        let chunk = ChunkHeader::decode(&prefix, raw_bytes_max).map_err(damaged)?;
        let bytes = chunk.part_bytes() as u64;
        if chunk.sequence != sequence {
            return Err(damaged((SEQUENCE_OFFSET, "a chunk is out of sequence")));
        }
        if offset + bytes > self.file_length {
            return Err(damaged((CHUNK_HEADER_BYTES, "a chunk is truncated")));
        }
        Ok(ScannedPart::Chunk(bytes))
    }
}
