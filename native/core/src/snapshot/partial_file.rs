//! A snapshot file that is being created or received. It has a temporary name until it is complete.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::SnapshotError;
use crate::sys::{self, File, FileSystem};

/// The file is synced whenever this many bytes are unsynced. One large sync at the end would delay
/// WAL syncs on the same device.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

pub(super) struct PartialFile {
    pub file: Arc<dyn File>,
    pub path: PathBuf,
    final_path: PathBuf,
    synced_bytes: u64,
}

impl PartialFile {
    pub fn new(file: Arc<dyn File>, path: &Path, final_path: &Path) -> PartialFile {
        PartialFile {
            file,
            path: path.to_path_buf(),
            final_path: final_path.to_path_buf(),
            synced_bytes: 0,
        }
    }

    pub fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), SnapshotError> {
        sys::write_all_at(&*self.file, offset, &mut [IoSlice::new(bytes)])
            .map_err(SnapshotError::io("write", &self.path))
    }

    /// `end` is the offset up to which the file has been written.
    pub fn sync_if_due(&mut self, end: u64) -> Result<(), SnapshotError> {
        if end - self.synced_bytes >= SYNC_BYTES {
            self.file
                .sync()
                .map_err(SnapshotError::io("sync", &self.path))?;
            self.synced_bytes = end;
        }
        Ok(())
    }

    /// Makes the file durable under its final name.
    pub fn finish(&self, fs: &dyn FileSystem) -> Result<(), SnapshotError> {
        let (from, to) = (&self.path, &self.final_path);
        self.file.sync().map_err(SnapshotError::io("sync", from))?;
        fs.rename(from, to)
            .map_err(SnapshotError::io("rename", from))?;
        let dir = to.parent().expect("a snapshot path has a parent directory");
        fs.sync_dir(dir).map_err(SnapshotError::io("sync", dir))
    }
}
