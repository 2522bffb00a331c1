//! Writes a snapshot file row by row.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::SnapshotError;
use super::encoder::Encoder;
use super::format::Summary;
use super::header::Header;
use crate::sys::{self, File, FileSystem, OpenMode};

/// The file is synced whenever this many bytes are unsynced. One large sync at the end would delay
/// WAL syncs on the same device.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// A snapshot file that is being written. It has a temporary name until `finish`.
pub struct Writer {
    file: Arc<dyn File>,
    temp_path: PathBuf,
    path: PathBuf,
    written_bytes: u64,
    synced_bytes: u64,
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
            file,
            temp_path: temp_path.to_path_buf(),
            path: path.to_path_buf(),
            written_bytes: 0,
            synced_bytes: 0,
            encoder,
            chunk_buffer: Vec::new(),
        };
        match writer.write(&encoded_header) {
            Ok(()) => Ok(writer),
            Err(error) => {
                let _ = fs.remove(temp_path); // otherwise it is deleted at the next start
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
    /// Tested:  tests/snapshot/archive.rs, at every file operation.
    pub fn finish(self, fs: &dyn FileSystem) -> Result<Summary, SnapshotError> {
        // `rest` receives the last chunk, if rows are still buffered, and the trailer.
        let mut rest = Vec::new();
        let summary = self.encoder.finish(&mut rest);
        let (from, to) = (&self.temp_path, &self.path);
        sys::write_all_at(&*self.file, self.written_bytes, &mut [IoSlice::new(&rest)])
            .map_err(SnapshotError::io("write", from))?;
        self.file.sync().map_err(SnapshotError::io("sync", from))?;
        fs.rename(from, to)
            .map_err(SnapshotError::io("rename", from))?;
        let dir = to.parent().expect("a snapshot path has a parent directory");
        fs.sync_dir(dir).map_err(SnapshotError::io("sync", dir))?;
        Ok(summary)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let path = &self.temp_path;
        sys::write_all_at(&*self.file, self.written_bytes, &mut [IoSlice::new(bytes)])
            .map_err(SnapshotError::io("write", path))?;
        self.written_bytes += bytes.len() as u64;
        if self.written_bytes - self.synced_bytes >= SYNC_BYTES {
            self.file.sync().map_err(SnapshotError::io("sync", path))?;
            self.synced_bytes = self.written_bytes;
        }
        Ok(())
    }
}
