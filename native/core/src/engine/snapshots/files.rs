//! The names of snapshot files.

use std::path::{Path, PathBuf};

use crate::engine::data_dir::{DataDir, SNAPSHOT_DIR};
use crate::engine::error::EngineError;
use crate::engine::os_error::{io_error, unless_missing};
use crate::snapshot::{SnapshotKey, snapshot_key_from_name, snapshot_name};
use crate::sys::FileSystem;

pub(super) const ARCHIVE_DIR: &str = "diverged";
/// The file name suffixes of snapshots that are being created and received.
pub(super) const CREATING_SUFFIX: &str = ".tmp";
pub(super) const RECEIVING_SUFFIX: &str = ".part";

pub(super) fn snapshot_dir_path(dir: &Path) -> PathBuf {
    dir.join(SNAPSHOT_DIR)
}

pub(super) fn create_snapshot_dir(dir: &DataDir) -> Result<(), EngineError> {
    let path = snapshot_dir_path(dir.path());
    dir.fs().create_dir(&path).map_err(|e| io_error(&path, &e))
}

pub(super) fn snapshot_path(dir: &Path, key: SnapshotKey) -> PathBuf {
    snapshot_dir_path(dir).join(snapshot_name(key))
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    PathBuf::from(format!("{}{suffix}", path.display()))
}

/// Deletes the group's complete and partial snapshot files. The deletion is synced, because files
/// that reappeared after a crash would never be cleaned up.
pub(in crate::engine) fn remove_snapshot_files(
    fs: &dyn FileSystem,
    dir: &std::path::Path,
    group: u32,
) -> Result<(), EngineError> {
    let snapshot_dir = snapshot_dir_path(dir);
    let Some(names) = unless_missing(&snapshot_dir, fs.list(&snapshot_dir))? else {
        return Ok(());
    };
    for name in names {
        // Strip the suffix that follows `.snap` in the name of an unfinished file.
        let base_name = name
            .split_once(".snap")
            .map(|(group_index_term, _)| format!("{group_index_term}.snap"));
        let group_index_term = base_name.as_deref().and_then(snapshot_key_from_name);
        if group_index_term.is_some_and(|(file_group, ..)| file_group == group) {
            let path = snapshot_dir.join(&name);
            fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
    }
    fs.sync_dir(&snapshot_dir)
        .map_err(|e| io_error(&snapshot_dir, &e))
}
