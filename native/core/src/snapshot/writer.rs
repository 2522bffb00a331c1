//! Makes a snapshot file, row by row.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::SnapshotError;
use super::encoder::Encoder;
use super::header::Header;
use super::verify::Summary;
use crate::sys::{self, File, FileSystem, Open};

/// Written and not synced, at most: one large sync at the end would hold up the log's syncs on the same device.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// A snapshot in the making: under a temporary name until `finish`.
pub struct Writer {
    file: Arc<dyn File>,
    part_path: PathBuf,
    path: PathBuf,
    written: u64,
    synced: u64,
    encoder: Encoder,
    part: Vec<u8>,
}

impl Writer {
    /// Begins `path` under the name `part_path`, in the same folder, which exists; an older one of that name goes.
    pub fn begin(
        fs: &dyn FileSystem,
        path: &Path,
        part_path: &Path,
        header: &Header,
    ) -> Result<Writer, SnapshotError> {
        let mut encoded = Vec::new();
        let encoder = Encoder::begin(header, &mut encoded)?;
        remove_if_there(fs, part_path)?;
        let file = fs
            .open(part_path, Open::Create)
            .map_err(SnapshotError::io("create", part_path))?;
        let mut writer = Writer {
            file,
            part_path: part_path.to_path_buf(),
            path: path.to_path_buf(),
            written: 0,
            synced: 0,
            encoder,
            part: Vec::new(),
        };
        match writer.write(&encoded) {
            Ok(()) => Ok(writer),
            Err(error) => {
                writer.abandon(fs);
                Err(error)
            }
        }
    }

    /// Adds a row; keys ascend. True: the chunk is full, and `end_chunk` is due before the next row.
    ///
    /// Panics if the row is larger than a chunk may be, which no row within the limits is.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.encoder.row(key, value)
    }

    /// Writes the rows since the last call as a chunk.
    pub fn end_chunk(&mut self) -> Result<(), SnapshotError> {
        let mut part = std::mem::take(&mut self.part);
        part.clear();
        self.encoder.end_chunk(&mut part);
        let written = self.write(&part);
        self.part = part;
        written
    }

    /// Bytes of the file so far.
    pub fn bytes(&self) -> u64 {
        self.written
    }

    /// Completes the file: durable under its own name when this returns. One that had the name before is replaced.
    ///
    /// SAFETY: a file named `.snap` is a whole snapshot.
    /// Claim:   after a crash at any moment, `path` names nothing, what it named before, or all of this.
    /// Why:     the bytes are synced before the name is given, and the name is synced before anybody is told.
    /// Rests:   renaming is atomic (`sys`); a failed sync is never tried again: the file is given up.
    /// Checked: tests/snapshot/crash_making.rs, tests/snapshot/receive.rs, at every file operation.
    pub fn finish(self, fs: &dyn FileSystem) -> Result<Summary, SnapshotError> {
        let mut rest = Vec::new();
        let written = self.encoder.finish(&mut rest);
        append(&*self.file, &self.part_path, self.written, &rest)?;
        publish(fs, &*self.file, &self.part_path, &self.path)?;
        Ok(written)
    }

    /// Gives up: the temporary file goes. A folder that cannot even remove it is cleaned when it is opened again.
    pub fn abandon(self, fs: &dyn FileSystem) {
        let _ = fs.remove(&self.part_path);
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        append(&*self.file, &self.part_path, self.written, bytes)?;
        self.written += bytes.len() as u64;
        if self.written - self.synced >= SYNC_BYTES {
            self.file
                .sync()
                .map_err(SnapshotError::io("sync", &self.part_path))?;
            self.synced = self.written;
        }
        Ok(())
    }
}

pub(super) fn append(
    file: &dyn File,
    path: &Path,
    offset: u64,
    bytes: &[u8],
) -> Result<(), SnapshotError> {
    sys::write_all_at(file, offset, &mut [IoSlice::new(bytes)])
        .map_err(SnapshotError::io("write", path))
}

pub(super) fn publish(
    fs: &dyn FileSystem,
    file: &dyn File,
    from: &Path,
    to: &Path,
) -> Result<(), SnapshotError> {
    file.sync().map_err(SnapshotError::io("sync", from))?;
    fs.rename(from, to)
        .map_err(SnapshotError::io("rename", from))?;
    let folder = to.parent().expect("a file has a folder");
    fs.sync_dir(folder)
        .map_err(SnapshotError::io("sync", folder))
}

pub(super) fn remove_if_there(fs: &dyn FileSystem, path: &Path) -> Result<(), SnapshotError> {
    match fs.remove(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(SnapshotError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}
