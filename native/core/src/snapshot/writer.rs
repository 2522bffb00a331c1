//! Writes a snapshot file row by row.

use std::path::Path;

use super::SnapshotError;
use super::encoder::Encoder;
use super::format::Summary;
use super::header::Header;
use super::partial_file::PartialFile;
use crate::sys::{self, FileSystem, OpenMode};

/// A snapshot file that is being written. It has a temporary name until `finish`.
pub struct Writer {
    file: PartialFile,
    written_bytes: u64,
    /// Buffers the rows of the current chunk, and produces the bytes of the header, the chunks and
    /// the trailer.
    encoder: Encoder,
    /// Holds an encoded chunk while it is written. Kept so that its memory is reused.
    chunk_buffer: Vec<u8>,
}

impl Writer {
    /// Creates `temp_path`, replacing any existing file. `finish` renames it to `path`. Both must
    /// be in the same existing directory.
    pub fn begin(
        fs: &dyn FileSystem,
        path: &Path,
        temp_path: &Path,
        header: &Header,
    ) -> Result<Writer, SnapshotError> {
        let mut encoded_header = Vec::new();
        let encoder = Encoder::begin(header, &mut encoded_header)?;
        sys::unless_missing(fs.remove(temp_path))
            .map_err(SnapshotError::io("remove", temp_path))?;
        let file = fs
            .open(temp_path, OpenMode::Create)
            .map_err(SnapshotError::io("create", temp_path))?;
        let mut writer = Writer {
            file: PartialFile::new(file, temp_path, path),
            written_bytes: 0,
            encoder,
            chunk_buffer: Vec::new(),
        };
        match writer.write(&encoded_header) {
            Ok(()) => Ok(writer),
            Err(error) => {
                writer.abandon(fs);
                Err(error)
            }
        }
    }

    /// Adds a row. Keys must be added in ascending order. Returns true if the chunk is full; call
    /// `end_chunk` before the next row then.
    ///
    /// Panics if the row does not fit in a chunk, which cannot happen within the key and value size
    /// limits.
    pub fn add_row(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.encoder.add_row(key, value)
    }

    /// Writes the buffered rows as a chunk.
    pub fn end_chunk(&mut self) -> Result<(), SnapshotError> {
        let mut chunk = std::mem::take(&mut self.chunk_buffer);
        chunk.clear();
        self.encoder.end_chunk(&mut chunk);
        let written = self.write(&chunk);
        self.chunk_buffer = chunk;
        written
    }

    /// Completes the file and makes it durable under its final name, replacing any existing file.
    ///
    /// SAFETY: a file named `.snap` is a complete snapshot.
    /// Claim:   after a crash at any time, `path` is missing, is the previous file, or is this
    ///          complete file.
    /// Why:     the data is synced before the rename, and the directory is synced before this
    ///          returns.
    /// Assumes: renames are atomic (`sys`); a failed sync is never retried, and the file is
    ///          abandoned.
    /// Tested:  tests/snapshot/create_crash.rs and tests/snapshot/receive.rs, at every file
    ///          operation.
    pub fn finish(self, fs: &dyn FileSystem) -> Result<Summary, SnapshotError> {
        // `tail` receives the last chunk, if rows are still buffered, and the trailer.
        let mut tail = Vec::new();
        let summary = self.encoder.finish(&mut tail);
        self.file.write_at(self.written_bytes, &tail)?;
        self.file.finish(fs)?;
        Ok(summary)
    }

    /// Deletes the temporary file. If that fails, it is deleted when the node next starts.
    pub fn abandon(self, fs: &dyn FileSystem) {
        let _ = fs.remove(&self.file.path);
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.file.write_at(self.written_bytes, bytes)?;
        self.written_bytes += bytes.len() as u64;
        self.file.sync_if_due(self.written_bytes)
    }
}
