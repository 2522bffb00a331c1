//! A folder that was made inside another one takes its place, and keeps what was there.
//!
//! ```text
//! recovering/        being made; what an interruption leaves of it is made anew
//! recovered/         complete: whoever opens the folder puts it in place first
//! before-recovery/   what was in the folder; nobody needs it any more
//! ```
//! All of it stays within the folder, which may be a file system of its own, and the only place where eraft may write.
//!
//! SAFETY: either the old folder is there or the new one, whenever the power fails.
//! Claim:   who opens the folder gets all of the old replica, or all of the new one.
//! Why:     one rename decides, from `recovering` to `recovered`, when all in it is durable. Until then the old parts
//!          are untouched. From then on, whoever opens the folder first moves the old parts away, and then the new ones
//!          into their place, each time the identity last, when the rest is durable. So the place of the old identity
//!          tells how far an interrupted opening has come.
//! Rests:   the folder's lock; `before-recovery` does not exist when it begins (`prepare`).
//! Checked: tests/engine/recover.rs, which is interrupted before each of the operations.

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
/// Where the old parts are kept.
pub const KEPT_FOLDER: &str = "before-recovery";

/// All that belongs to a replica, besides its identity.
const PARTS: [&str; 6] = [
    LOG_FOLDER,
    STORE_FOLDER,
    SNAPSHOT_FOLDER,
    OPENINGS_FILE,
    RESERVE_FILE,
    RESTORING_FILE,
];

/// Where a folder can be made that is to take the place of `dir`.
///
/// @throws ERAFT_CONFIG when that cannot be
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
        let why = "it still keeps what was there before an earlier recovery";
        let remedy = format!("delete {}, or move it elsewhere", kept.display());
        return refuse(why, &remedy);
    }
    let device = |path: &Path| fs.id(path).map(|id| id.0).map_err(|e| io_error(path, &e));
    for part in [LOG_FOLDER, STORE_FOLDER] {
        if device(&dir.join(part))? != device(dir)? {
            let why = format!("its {part} is on another file system, so it cannot be exchanged");
            let remedy = "copy the whole folder to one file system, and recover the copy";
            return refuse(&why, remedy);
        }
    }
    let made = dir.join(MADE_FOLDER);
    remove_folder(&made)?;
    Ok(made)
}

/// It was not completed, for want of space, say: what there is of it goes now, or before the next attempt.
pub(super) fn give_up(dir: &Path) {
    let _ = remove_folder(&dir.join(MADE_FOLDER));
}

/// The folder that was made is complete: from here on it is the one.
pub(super) fn decide(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    fs.rename(&dir.join(MADE_FOLDER), &dir.join(DECIDED_FOLDER))
        .and_then(|()| fs.sync_dir(dir))
        .map_err(|e| io_error(dir, &e))
}

/// Is there a folder that is to take the place of this one?
pub(super) fn is_decided(fs: &dyn FileSystem, dir: &Path) -> Result<bool, EngineError> {
    exists(fs, &dir.join(DECIDED_FOLDER))
}

/// Puts it there; does nothing when there is none. The caller holds the lock of `dir`.
///
/// @throws ERAFT_IO: the next call goes on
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
                _ => {} // it is there, or was moved before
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
