//! The directory swap that ends an unsafe recovery: a new data directory, built inside the old one,
//! replaces its contents.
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
//! Claim:   `open` sees either all of the old data or all of the new data.
//! Why:     the commit point is the rename of `recovering` to `recovered`, after its contents are
//!          durable. Until then the old files are untouched. Afterwards, `open` first moves the old
//!          files out and then the new files in. In both moves the identity file goes last, once
//!          the other renames are durable. The location of the old identity file therefore shows
//!          how far an interrupted swap got.
//! Assumes: the directory lock is held; `before-recovery` does not exist at the start (`prepare`
//!          checks this).
//! Tested:  tests/engine/recover.rs, which interrupts the swap before each operation.

use std::io;
use std::path::{Path, PathBuf};

use super::error::{EngineError, ErrorCode};
use super::identity::IDENTITY_FILE;
use super::lock::io_error;
use super::open::{LOG_FOLDER, STORE_FOLDER};
use super::openings::OPENINGS_FILE;
use super::reserve::RESERVE_FILE;
use super::restore::RESTORING_FILE;
use super::snapshots::SNAPSHOT_FOLDER;
use crate::sys::FileSystem;

const MADE_FOLDER: &str = "recovering";
const DECIDED_FOLDER: &str = "recovered";
/// The subdirectory in which the old data is kept.
pub const KEPT_FOLDER: &str = "before-recovery";

/// All files and subdirectories of a node, except for the identity file.
const PARTS: [&str; 6] = [
    LOG_FOLDER,
    STORE_FOLDER,
    SNAPSHOT_FOLDER,
    OPENINGS_FILE,
    RESERVE_FILE,
    RESTORING_FILE,
];

/// Checks that `dir` can be swapped, and returns the path at which to build the new directory.
///
/// @throws ERAFT_CONFIG if a swap is not possible
pub(super) fn prepare(fs: &dyn FileSystem, dir: &Path) -> Result<PathBuf, EngineError> {
    let refuse = |why: &str, remedy: &str| {
        let what = format!("cannot recover {}", dir.display());
        let touched = "nothing was changed";
        Err(EngineError::told(
            ErrorCode::Config,
            &what,
            why,
            remedy,
            touched,
        ))
    };
    let kept = dir.join(KEPT_FOLDER);
    if exists(fs, &kept)? {
        let why = "it still contains the old data from an earlier recovery";
        let remedy = format!("delete {}, or move it elsewhere", kept.display());
        return refuse(why, &remedy);
    }
    let device = |path: &Path| fs.id(path).map(|id| id.0).map_err(|e| io_error(path, &e));
    for part in [LOG_FOLDER, STORE_FOLDER] {
        if device(&dir.join(part))? != device(dir)? {
            let why = format!("its {part} directory is on another file system, so it cannot be moved by a rename");
            let remedy = "copy the whole data directory to one file system, and recover the copy";
            return refuse(&why, remedy);
        }
    }
    let made = dir.join(MADE_FOLDER);
    remove_folder(&made)?;
    Ok(made)
}

/// Deletes an incomplete new directory. If that fails, the next `prepare` deletes it.
pub(super) fn give_up(dir: &Path) {
    let _ = remove_folder(&dir.join(MADE_FOLDER));
}

/// Commits the swap, once the new directory is complete and durable.
pub(super) fn decide(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    fs.rename(&dir.join(MADE_FOLDER), &dir.join(DECIDED_FOLDER))
        .and_then(|()| fs.sync_dir(dir))
        .map_err(|e| io_error(dir, &e))
}

/// Returns true if a committed swap is waiting to be completed.
pub(super) fn is_decided(fs: &dyn FileSystem, dir: &Path) -> Result<bool, EngineError> {
    exists(fs, &dir.join(DECIDED_FOLDER))
}

/// Completes a committed swap, if there is one. The caller must hold the lock of `dir`.
///
/// @throws ERAFT_IO; the next call resumes the swap
pub fn take_place(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    if !is_decided(fs, dir)? {
        return Ok(());
    }
    let (new, kept) = (dir.join(DECIDED_FOLDER), dir.join(KEPT_FOLDER));
    if !exists(fs, &kept.join(IDENTITY_FILE))? {
        fs.create_dir(&kept)
            .and_then(|()| fs.sync_dir(dir))
            .map_err(|e| io_error(&kept, &e))?;
        move_parts(fs, dir, &kept)?;
    }
    move_parts(fs, &new, dir)?;
    remove_folder(&new)?;
    fs.sync_dir(dir).map_err(|e| io_error(dir, &e))
}

fn move_parts(fs: &dyn FileSystem, from: &Path, to: &Path) -> Result<(), EngineError> {
    for parts in [&PARTS[..], &[IDENTITY_FILE]] {
        for part in parts {
            match fs.rename(&from.join(part), &to.join(part)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(io_error(&from.join(part), &error));
                }
                _ => {} // moved now, moved earlier, or never existed
            }
        }
        for folder in [to, from] {
            fs.sync_dir(folder).map_err(|e| io_error(folder, &e))?;
        }
    }
    Ok(())
}

pub(super) fn exists(fs: &dyn FileSystem, path: &Path) -> Result<bool, EngineError> {
    match fs.id(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io_error(path, &error)),
    }
}

fn remove_folder(path: &Path) -> Result<(), EngineError> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(path, &error)),
        _ => Ok(()),
    }
}
