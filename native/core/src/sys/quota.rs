//! The disk quotas of Unix users and groups, which `statvfs` ignores. Querying them differs by file
//! system, and sandboxes forbid it, so they are found by allocating space for a moment.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::file_system::{File, is_resource_exhaustion};
use super::space::Space;

/// A probe measures the quota to within about this size.
const PRECISION_BYTES: u64 = 64 * 1024;

/// A directory and the most bytes that it can hold, or `None` if the last probe did not reach a
/// quota. Clones share the value.
#[derive(Clone, Default)]
pub struct Quota(Arc<Mutex<Option<(PathBuf, u64)>>>);

impl Quota {
    pub(crate) fn is_known(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Like `Space::of`, within the quota. If a quota is known, this walks its directory.
    pub(crate) fn space_of(&self, path: &Path) -> Space {
        let mut space = Space::of(path);
        let known = self.0.lock().clone();
        if let Some((dir, bytes)) = known {
            space.total_bytes = space.total_bytes.min(bytes);
            space.free_bytes = space.free_bytes.min(bytes.saturating_sub(used_bytes(&dir)));
        }
        space
    }

    /// Measures and records the quota of `dir`, if it leaves fewer than `bytes`. Extends `file`,
    /// which is in `dir`, by as much of `bytes` as is allowed, and truncates it again.
    pub(crate) fn probe(&self, dir: &Path, file: &dyn File, mut bytes: u64) -> std::io::Result<()> {
        let length = file.len()?;
        let error = file.allocate(length + bytes).err();
        // The addon reports `EDQUOT` as `ENOSPC`, so only the free space tells them apart. The
        // factor of 2 is a margin for other writers to the disk.
        let is_exceeded = error.is_some_and(|error| is_resource_exhaustion(&error))
            && Space::of(dir).free_bytes > 2 * bytes + PRECISION_BYTES;
        // A binary search: each step tries to add half as much, and fails if that does not fit.
        while is_exceeded && bytes > PRECISION_BYTES {
            bytes /= 2;
            let _ = file.len().and_then(|end| file.allocate(end + bytes));
        }
        let extended = file.len().unwrap_or(length);
        file.set_len(length)?;
        let known = is_exceeded.then(|| (dir.to_owned(), used_bytes(dir) + extended - length));
        *self.0.lock() = known;
        Ok(())
    }
}

/// Returns the disk space of the files under `dir`, without those that cannot be read. A file with
/// several links counts once: each table has two while the store opens (see `unlisted_tables`).
pub(crate) fn used_bytes(dir: &Path) -> u64 {
    used_bytes_except(dir, &mut HashSet::new())
}

fn used_bytes_except(dir: &Path, counted_inodes: &mut HashSet<u64>) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used_bytes_except(&entry.path(), counted_inodes),
        Ok(metadata) if metadata.nlink() > 1 && !counted_inodes.insert(metadata.ino()) => 0,
        // `st_blocks` counts units of 512 bytes on every file system.
        metadata => metadata.map_or(0, |metadata| 512 * metadata.blocks()),
    });
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_second_link_to_a_file_uses_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let [file, links] = ["file", "links"].map(|name| dir.path().join(name));
        fs::write(&file, vec![1; 64 * 1024]).unwrap();
        fs::File::open(&file).unwrap().sync_all().unwrap();
        let file_bytes = used_bytes(dir.path());

        fs::create_dir(&links).unwrap();
        fs::hard_link(&file, links.join("file")).unwrap();

        assert!(file_bytes > 0);
        assert_eq!(used_bytes(dir.path()), file_bytes);
    }
}
