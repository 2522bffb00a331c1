//! Whether the folder is still where it was opened.
//!
//! Files that somebody has removed can be written and synced as before, and are gone with the process. So what was acknowledged
//! since then would be lost, and nothing else would tell.

use std::io;
use std::path::{Path, PathBuf};

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use super::identity::Identity;
use super::lock::{LOCK_FILE, io_error};
use super::open::{LOG_FOLDER, STORE_FOLDER};
use crate::sys::FileSystem;

/// The folder and what must stay in it, each with its id.
pub(crate) struct Place {
    parts: Vec<(PathBuf, (u64, u64))>,
}

impl Place {
    /// As it is now. What cannot be looked at is not watched.
    pub fn of(fs: &dyn FileSystem, dir: &Path) -> Place {
        let names = [LOCK_FILE, LOG_FOLDER, STORE_FOLDER];
        let paths = names.iter().map(|name| dir.join(name));
        let found = paths.filter_map(|path| fs.id(&path).ok().map(|id| (path, id)));
        Place {
            parts: found.collect(),
        }
    }

    /// Is all of it there? Asks the file system, so not for the JavaScript thread.
    ///
    /// @throws ERAFT_FAILED when something else, or nothing, has the name
    pub fn check(&self, fs: &dyn FileSystem) -> Result<(), EngineError> {
        for (path, known) in &self.parts {
            let why = match fs.id(path) {
                Ok(found) if found != *known => "something else has taken its place",
                Err(error) if is_gone(&error) => "it was removed, or its file system was unmounted",
                _ => continue, // any other error says nothing of the folder
            };
            return Err(gone(&path.display().to_string(), why));
        }
        Ok(())
    }
}

/// Files that are not where they were: what this replica has written since is lost.
pub(super) fn gone(what: &str, why: &str) -> EngineError {
    EngineError::told(
        ErrorCode::Failed,
        &format!("{what} is gone, and this replica has stopped"),
        why,
        "put the folder back as it was and start again; without it this replica has lost its data: see \"A replica is down\" in \
         docs/operations.md",
        "what was written in the last seconds may be on no disk of this replica",
    ).with_cause(Cause::FilesRemoved)
}

fn is_gone(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// Refuses to begin a new store where there should be one.
///
/// @throws ERAFT_DATA_MISSING
pub(super) fn demand_store(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    match Identity::read(fs, dir)? {
        Some(_) => Ok(()),
        None => Err(no_store(dir)),
    }
}

pub(super) fn no_store(dir: &Path) -> EngineError {
    EngineError::told(
        ErrorCode::DataMissing,
        &format!("there is no store in {}", dir.display()),
        "the folder is absent or empty, and you have said that a store must exist",
        "check the path, and whether its file system is mounted; leave out mustExist (--must-exist) to begin a new store",
        "nothing was created",
    )
}

/// Makes the folder and those above it, names durable: a store whose folder vanishes with the power has lost everything.
pub(super) fn make_folder(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let absent = |path: &&Path| fs.id(path).is_err_and(|error| is_gone(&error));
    let named = dir.ancestors().filter(|path| !path.as_os_str().is_empty());
    let made: Vec<&Path> = named.take_while(absent).collect();
    fs.create_dir(dir).map_err(|e| io_error(dir, &e))?;
    for path in made {
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        match fs.sync_dir(parent.unwrap_or(Path::new("."))) {
            // Who may make a folder there need not be allowed to read there.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                return Err(io_error(path, &error));
            }
            _ => {}
        }
    }
    Ok(())
}
