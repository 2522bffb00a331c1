//! RocksDB makes its folder and files with the umask of the process, which a library must not change. So its folder is closed
//! to others before it has a file, and the files follow.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Takes all rights to a folder and its files from everybody but their owner. What cannot be changed stays: some file
/// systems have no modes, and the owner may be somebody else.
pub(crate) fn make_private(folder: &Path) {
    if let Ok(of) = fs::metadata(folder) {
        restrict(folder, &of);
    }
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if let Ok(of) = entry.metadata() {
            restrict(&entry.path(), &of);
        }
    }
}

/// The same for one of them.
pub(crate) fn restrict(path: &Path, of: &Metadata) {
    let mode = of.permissions().mode();
    if mode & 0o077 != 0 && !of.is_symlink() {
        let _ = fs::set_permissions(path, Permissions::from_mode(mode & 0o700));
    }
}
