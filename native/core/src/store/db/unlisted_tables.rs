//! Preserves the table files that RocksDB deletes while it opens a damaged store.
//!
//! RocksDB takes a truncated `MANIFEST` for an interrupted write, and deletes the tables that it no
//! longer lists. Only the later comparison with the log shows that they were needed. Until then,
//! each table has a second hard link in a subdirectory. Errors are ignored, so that a store also
//! opens on a full disk, or on a file system without hard links.

use std::fs::{self, DirBuilder, DirEntry};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

const DIR: &str = "unlisted";

/// Call this before the store is opened.
pub fn link_all(store: &Path) {
    keep_deleted(store); // an earlier start may have crashed
    let dir = store.join(DIR);
    let _ = DirBuilder::new().mode(0o700).create(&dir);
    for table in tables_in(store) {
        let _ = fs::hard_link(table.path(), dir.join(table.file_name()));
    }
}

/// Removes the links of the tables that the store still has, and keeps those of deleted ones.
/// Returns their directory, if any are kept.
pub fn keep_deleted(store: &Path) -> Option<PathBuf> {
    let dir = store.join(DIR);
    for table in tables_in(&dir) {
        let inode_in = |dir: &Path| Some(fs::metadata(dir.join(table.file_name())).ok()?.ino());
        if inode_in(store) == inode_in(&dir) {
            let _ = fs::remove_file(table.path());
        }
    }
    let _ = fs::remove_dir(&dir);
    dir.exists().then_some(dir)
}

/// Deletes all preserved tables, including those of earlier starts.
pub fn remove_all(store: &Path) {
    let _ = fs::remove_dir_all(store.join(DIR));
}

/// Lists the table files in `dir`, or nothing if it cannot be read.
pub(super) fn tables_in(dir: &Path) -> impl Iterator<Item = DirEntry> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.path().extension().is_some_and(|it| it == "sst"))
}
