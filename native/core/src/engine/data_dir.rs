//! The data directory: the names in it, its creation, and a check that it has not been deleted or
//! replaced while the engine runs.
//!
//! Writes and syncs to a deleted file still succeed, but the data disappears when the process
//! exits. Without this check, acknowledged writes would be lost silently.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use super::os_error::io_error;
use crate::sys::FileSystem;

pub(super) const LOG_DIR: &str = "log";
pub(super) const STORE_DIR: &str = "store";
pub const IDENTITY_FILE: &str = "identity";
pub const LOCK_FILE: &str = "LOCK";
/// The marker file that exists while a restore is in progress.
pub const RESTORING_FILE: &str = "restoring";

/// A data directory, on the real file system or an in-memory one.
#[derive(Clone)]
pub(crate) struct DataDir {
    fs: Arc<dyn FileSystem>,
    path: PathBuf,
}

impl DataDir {
    pub fn new(fs: Arc<dyn FileSystem>, path: PathBuf) -> Self {
        Self { fs, path }
    }

    pub fn fs(&self) -> &dyn FileSystem {
        &*self.fs
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The paths that must stay in the data directory, each with its (device, inode) id at the time the
/// directory was opened.
pub(crate) struct DirWatch {
    fs: Arc<dyn FileSystem>,
    expected_ids: Vec<(PathBuf, (u64, u64))>,
}

impl DirWatch {
    /// Records the current ids. A path whose id cannot be read is not watched.
    pub fn capture(fs: Arc<dyn FileSystem>, dir: &Path) -> DirWatch {
        let names = [LOCK_FILE, LOG_DIR, STORE_DIR];
        let paths = names.iter().map(|name| dir.join(name));
        let found = paths.filter_map(|path| fs.id(&path).ok().map(|id| (path, id)));
        DirWatch {
            expected_ids: found.collect(),
            fs,
        }
    }

    /// Checks that each path still refers to the same file. Does file system I/O, so do not call it
    /// on the JavaScript thread.
    ///
    /// @throws ERAFT_FAILED if a path was deleted or replaced
    pub fn check(&self) -> Result<(), EngineError> {
        for (path, expected_id) in &self.expected_ids {
            let reason = match self.fs.id(path) {
                Ok(found) if found != *expected_id => {
                    "it was replaced by another file or directory"
                }
                Err(error) if is_not_found(&error) => {
                    "it was deleted, or its file system was unmounted"
                }
                _ => continue, // unchanged, or an error that does not prove a deletion
            };
            return Err(files_missing_error(&path.display().to_string(), reason));
        }
        Ok(())
    }
}

/// Builds the error for files that were deleted or replaced while in use.
pub(super) fn files_missing_error(subject: &str, reason: &str) -> EngineError {
    EngineError::detailed(
        ErrorCode::Failed,
        &format!("{subject} is missing; this node has stopped"),
        reason,
        "put the data directory back and start again; otherwise this node has lost its data: see \"A node is down\" in \
         docs/how-to/operate/troubleshoot.md",
        "the last few seconds of writes may be missing from this node's disk",
    ).with_cause(Cause::FilesRemoved)
}

fn is_not_found(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// Creates `dir` and its missing ancestors, and syncs their parents. Otherwise a power loss could
/// remove the directory with all its data.
pub(super) fn create_dir_durably(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let absent = |path: &&Path| fs.id(path).is_err_and(|error| is_not_found(&error));
    let ancestors = dir.ancestors().filter(|path| !path.as_os_str().is_empty());
    let missing_dirs: Vec<&Path> = ancestors.take_while(absent).collect();
    fs.create_dir(dir).map_err(|e| io_error(dir, &e))?;
    for path in missing_dirs {
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        match fs.sync_dir(parent.unwrap_or(Path::new("."))) {
            // `PermissionDenied` is ignored: a user may be allowed to create a directory in a
            // parent that the user cannot open for syncing.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                return Err(io_error(path, &error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Durably removes the marker file, which completes the restore.
pub(super) fn remove_restore_marker(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let path = dir.join(RESTORING_FILE);
    fs.remove(&path)
        .and_then(|()| fs.sync_dir(dir))
        .map_err(|e| io_error(&path, &e))
}
