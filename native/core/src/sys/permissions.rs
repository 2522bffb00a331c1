//! Makes the files of the key-value store accessible only to their owner. RocksDB creates files
//! with the process's umask, which a library must not change. So eraft restricts the directory
//! before it contains any file, and restricts the files afterward.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Removes group and other permissions from a directory and its files. Errors are ignored, because
/// some file systems have no modes and the files may belong to another user.
pub(crate) fn make_private(dir: &Path) {
    if let Ok(metadata) = fs::metadata(dir) {
        restrict_to_owner(dir, &metadata);
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if let Ok(metadata) = entry.metadata() {
            restrict_to_owner(&entry.path(), &metadata);
        }
    }
}

/// Removes group and other permissions from one file or directory. Skips symbolic links.
pub(crate) fn restrict_to_owner(path: &Path, metadata: &Metadata) {
    let mode = metadata.permissions().mode();
    if mode & 0o077 != 0 && !metadata.is_symlink() {
        let _ = fs::set_permissions(path, Permissions::from_mode(mode & 0o700));
    }
}
