//! The directory swap that ends an unsafe recovery. A new data directory is built inside the old
//! one, and then replaces the old contents.
//!
//! ```text
//! recovering/        being built; deleted and rebuilt after an interruption
//! recovered/         complete; the next start swaps it in
//! before-recovery/   the old contents, which eraft no longer needs
//! ```
//! Everything stays inside the data directory, which may be a mount point and the only place where
//! eraft can write.
//!
//! SAFETY: the swap is atomic, even on power loss.
//! Claim:   `Engine::open` sees either all of the old data or all of the new data.
//! Why:     the commit point is the rename of `recovering` to `recovered`, after its contents are
//!          durable. Until then the old files are untouched. Afterwards, `Engine::open` first moves
//!          the old files out and then the new files in. In each of the two moves, the identity
//!          file (which names the directory's node and cluster) goes last, once the other renames
//!          are durable. The location of the old identity file therefore shows how far an
//!          interrupted swap got.
//! Assumes: the directory lock is held; `before-recovery` does not exist at the start (`prepare`
//!          checks this).
//! Tested:  tests/engine/unsafe_recovery.rs, which interrupts the swap before each operation.

use std::path::{Path, PathBuf};

use super::damage::DAMAGE_FILE;
use super::data_dir::{IDENTITY_FILE, LOG_DIR, RESTORING_FILE, STORE_DIR};
use super::error::{EngineError, ErrorCode};
use super::incarnations::INCARNATIONS_FILE;
use super::os_error::{exists, io_error, unless_missing};
use super::reserve::RESERVE_FILE;
use super::users_file::USERS_FILE;
use crate::sys::FileSystem;

const STAGING_DIR: &str = "recovering";
const COMMITTED_DIR: &str = "recovered";
/// The subdirectory in which the old data is kept.
pub const OLD_DATA_DIR: &str = "before-recovery";

/// The files and subdirectories that the swap moves before the identity file.
const NODE_FILES: [&str; 7] = [
    LOG_DIR,
    STORE_DIR,
    INCARNATIONS_FILE,
    DAMAGE_FILE,
    USERS_FILE,
    RESERVE_FILE,
    RESTORING_FILE,
];

/// Checks that `dir` can be swapped, and returns the path at which to build the new directory.
///
/// @throws ERAFT_CONFIG if a swap is not possible
pub(super) fn prepare(fs: &dyn FileSystem, dir: &Path) -> Result<PathBuf, EngineError> {
    let reject = |reason: &str, remedy: &str| {
        let summary = format!("cannot recover {}", dir.display());
        let data_impact = "nothing was changed";
        Err(EngineError::detailed(
            ErrorCode::Config,
            &summary,
            reason,
            remedy,
            data_impact,
        ))
    };
    let old_dir = dir.join(OLD_DATA_DIR);
    if exists(fs, &old_dir)? {
        let reason = "it still contains the old data from an earlier recovery";
        let remedy = format!("delete {}, or move it elsewhere", old_dir.display());
        return reject(reason, &remedy);
    }
    // `fs.id` returns (device, inode).
    let device = |path: &Path| fs.id(path).map(|id| id.0).map_err(|e| io_error(path, &e));
    for name in [LOG_DIR, STORE_DIR] {
        let path = dir.join(name);
        if exists(fs, &path)? && device(&path)? != device(dir)? {
            let reason = format!(
                "its {name} directory is on another file system, so it cannot be moved by a rename"
            );
            let remedy = "copy the whole data directory to one file system, and recover the copy";
            return reject(&reason, remedy);
        }
    }
    let staging_dir = dir.join(STAGING_DIR);
    remove_dir_if_exists(&staging_dir)?;
    Ok(staging_dir)
}

/// Deletes the partly built new directory. If that fails, the next `prepare` deletes it.
pub(super) fn abort(dir: &Path) {
    let _ = remove_dir_if_exists(&dir.join(STAGING_DIR));
}

/// Commits the swap, once the new directory is complete and durable.
pub(super) fn commit(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    fs.rename(&dir.join(STAGING_DIR), &dir.join(COMMITTED_DIR))
        .and_then(|()| fs.sync_dir(dir))
        .map_err(|e| io_error(dir, &e))
}

/// Returns true if a committed swap is waiting to be completed.
pub(super) fn has_pending_swap(fs: &dyn FileSystem, dir: &Path) -> Result<bool, EngineError> {
    exists(fs, &dir.join(COMMITTED_DIR))
}

/// Completes a committed swap, if there is one. The caller must hold the lock of `dir`.
///
/// @throws ERAFT_IO; the next call resumes the swap
pub fn complete_dir_swap(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    if !has_pending_swap(fs, dir)? {
        return Ok(());
    }
    let (new_dir, old_dir) = (dir.join(COMMITTED_DIR), dir.join(OLD_DATA_DIR));
    // If the old identity file has arrived, all old files were already moved out.
    if !exists(fs, &old_dir.join(IDENTITY_FILE))? {
        fs.create_dir(&old_dir)
            .and_then(|()| fs.sync_dir(dir))
            .map_err(|e| io_error(&old_dir, &e))?;
        move_node_files(fs, dir, &old_dir)?;
    }
    move_node_files(fs, &new_dir, dir)?;
    remove_dir_if_exists(&new_dir)?;
    fs.sync_dir(dir).map_err(|e| io_error(dir, &e))
}

fn move_node_files(fs: &dyn FileSystem, from: &Path, to: &Path) -> Result<(), EngineError> {
    // Two rounds, each made durable: all other files, and then the identity file.
    for names in [&NODE_FILES[..], &[IDENTITY_FILE]] {
        for name in names {
            // A missing file was moved earlier, or never existed.
            let path = from.join(name);
            unless_missing(&path, fs.rename(&path, &to.join(name)))?;
        }
        for directory in [to, from] {
            fs.sync_dir(directory)
                .map_err(|e| io_error(directory, &e))?;
        }
    }
    Ok(())
}

fn remove_dir_if_exists(path: &Path) -> Result<(), EngineError> {
    unless_missing(path, std::fs::remove_dir_all(path)).map(drop)
}
