//! Measures the size and the free space of a file system.

use std::path::Path;

/// A RocksDB table file takes at most the size of the disk divided by this number.
const FILES_PER_DISK: u64 = 256;
/// Keeps a very small disk from being filled with tiny table files.
const FILE_BYTES_MIN: u64 = 1024 * 1024;

/// The size of a file system, and the part of it that is available. Ignores quotas.
#[derive(Clone, Copy)]
pub(crate) struct Space {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl Space {
    /// Larger than any disk, but exact as a JavaScript number.
    pub const UNLIMITED: Space = Space {
        total_bytes: 1 << 50,
        free_bytes: 1 << 50,
    };

    /// Measures the file system that contains `path`. A reported size of zero means no limit.
    pub fn of(path: &Path) -> Space {
        let space = measure(path).filter(|space| space.total_bytes > 0);
        space.unwrap_or(Space::UNLIMITED)
    }

    /// Limits the size of table files, so that a compaction fits into the reserve of a small disk
    /// (see `engine/reserve.rs`). The limit is below their usual size only on disks under 16 GiB.
    pub fn file_bytes_max(self) -> u64 {
        (self.total_bytes / FILES_PER_DISK).max(FILE_BYTES_MIN)
    }
}

fn measure(path: &Path) -> Option<Space> {
    let path = std::ffi::CString::new(path.as_os_str().as_encoded_bytes()).ok()?;
    let mut stats = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: both pointers are valid for the call, which fully initializes `stats` when it returns
    // 0.
    let stats = unsafe {
        if libc::statvfs(path.as_ptr(), stats.as_mut_ptr()) != 0 {
            return None;
        }
        stats.assume_init()
    };
    #[allow(clippy::useless_conversion)] // the field types differ between platforms
    Some(Space {
        total_bytes: u64::from(stats.f_blocks).saturating_mul(u64::from(stats.f_frsize)),
        free_bytes: u64::from(stats.f_bavail).saturating_mul(u64::from(stats.f_frsize)),
    })
}
