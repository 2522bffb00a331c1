//! Creates the data directory, and detects when it is deleted or replaced while the engine runs.
//!
//! Writes and syncs to a deleted file still succeed, but the data disappears when the process
//! exits. Without this check, acknowledged writes would be lost silently.

use std::io;
use std::path::{Path, PathBuf};

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use super::identity::Identity;
use super::lock::{LOCK_FILE, io_error};
use super::open::{LOG_DIR, STORE_DIR};
use crate::sys::FileSystem;

/// The paths that must stay in the data directory, each with its (device, inode) id at the time the
/// directory was opened.
pub(crate) struct DirWatch {
    expected_ids: Vec<(PathBuf, (u64, u64))>,
}

impl DirWatch {
    /// Records the current ids. A path whose id cannot be read is not watched.
    pub fn capture(fs: &dyn FileSystem, dir: &Path) -> DirWatch {
        let names = [LOCK_FILE, LOG_DIR, STORE_DIR];
        let paths = names.iter().map(|name| dir.join(name));
        let found = paths.filter_map(|path| fs.id(&path).ok().map(|id| (path, id)));
        DirWatch {
            expected_ids: found.collect(),
        }
    }

    /// Checks that each path still refers to the same file. Does file system I/O, so do not call it
    /// on the JavaScript thread.
    ///
    /// @throws ERAFT_FAILED if a path was deleted or replaced
    pub fn check(&self, fs: &dyn FileSystem) -> Result<(), EngineError> {
        for (path, expected_id) in &self.expected_ids {
            let reason = match fs.id(path) {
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
         docs/operations.md",
        "the last few seconds of writes may be missing from this node's disk",
    ).with_cause(Cause::FilesRemoved)
}

fn is_not_found(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// Checks that `dir` is already an initialized data directory, that is, has the file with the
/// node's identity.
///
/// @throws ERAFT_DATA_MISSING
pub(super) fn require_store(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    match Identity::read(fs, dir)? {
        Some(_) => Ok(()),
        None => Err(no_store_error(dir)),
    }
}

pub(super) fn no_store_error(dir: &Path) -> EngineError {
    EngineError::detailed(
        ErrorCode::DataMissing,
        &format!("there is no store in {}", dir.display()),
        "the data directory is missing or empty, but an existing store is required",
        "check the path and that its file system is mounted; omit mustExist (--must-exist) to create a new store",
        "nothing was created",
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
