//! Makes the files of the key-value store accessible only to their owner. RocksDB creates files
//! with the process's umask, which a library must not change. So eraft restricts the directory
//! before it contains any file, and restricts the files afterward. Also finds files that belong to
//! another user.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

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

/// Returns the id of the user whose permissions this process has.
pub(crate) fn effective_user() -> u32 {
    // SAFETY: `geteuid` has no arguments and cannot fail.
    unsafe { libc::geteuid() }
}

/// Returns a path that belongs to another user, with that user's id. The candidates are `path`, or
/// its closest accessible ancestor, and the entries of `path`.
pub(crate) fn find_file_of_other_user(path: &Path) -> Option<(PathBuf, u32)> {
    let closest = path.ancestors().find(|ancestor| ancestor.exists());
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let candidates = closest.map(Path::to_path_buf).into_iter();
    candidates
        .chain(entries.map(|entry| entry.path()))
        .find_map(|file| {
            let owner = fs::metadata(&file).ok()?.uid();
            (owner != effective_user()).then_some((file, owner))
        })
}

/// If this process runs as root, returns the user who could not open the files that it creates in
/// `dir`. That is the owner of the file `marker` in `dir` or, without that file, of `dir` itself.
pub(crate) fn owner_locked_out(dir: &Path, marker: &str) -> Option<u32> {
    let metadata = fs::metadata(dir.join(marker)).or_else(|_| fs::metadata(dir));
    let owner = metadata.ok()?.uid();
    if effective_user() != 0 || owner == 0 {
        return None;
    }
    // Some file systems give root's files to another user, as NFS does with `root_squash`.
    let probe = dir.join(format!("owner-{}.tmp", std::process::id()));
    let created = fs::File::create_new(&probe).and_then(|file| file.metadata());
    let _ = fs::remove_file(&probe);
    (created.ok()?.uid() != owner).then_some(owner)
}
