//! Startup checks of a data directory's identity. An empty directory receives a new identity.

use std::io;
use std::path::Path;

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use super::identity::{IDENTITY_FILE, Identity};
use super::lock::io_error;
use super::open::{LOG_FOLDER, STORE_FOLDER};
use super::openings::{OPENINGS_FILE, Openings};
use super::options::Options;
use super::place;
use super::restore::{self, RESTORING_FILE};
use crate::sys::FileSystem;

/// Returns true if a node has ever been started in `dir`.
pub(super) fn is_ours(fs: &dyn FileSystem, dir: &Path) -> Result<bool, EngineError> {
    has_file(fs, dir, IDENTITY_FILE)
}

/// Durably records a new incarnation, if incarnations are tracked. This must happen before the node
/// sends any message.
pub(super) fn note_opening(
    fs: &dyn FileSystem,
    dir: &Path,
    options: &Options,
) -> Result<Openings, EngineError> {
    if !options.note_openings {
        return Ok(Openings::default());
    }
    let mut openings = Openings::read(fs, dir)?;
    openings.begin(options.entropy_u64(24).rotate_left(16));
    openings
        .write(fs, dir)
        .map_err(|e| io_error(&dir.join(OPENINGS_FILE), &e))?;
    Ok(openings)
}

/// Reads and validates the directory's identity, or creates one if the directory is empty.
pub(super) fn identify(
    fs: &dyn FileSystem,
    dir: &Path,
    options: &Options,
) -> Result<Identity, EngineError> {
    if let Some(identity) = Identity::read(fs, dir)? {
        identity.check(dir, options.replica, options.founders)?;
        if has_file(fs, dir, RESTORING_FILE)? {
            restore::complete(fs, dir)?;
        }
        if !identity.blank && !has_files(fs, &dir.join(LOG_FOLDER))? {
            return Err(lost(
                dir,
                Cause::LogMissing,
                "the log is missing, including the votes and entries that this node has acknowledged",
            ));
        }
        return Ok(identity);
    }
    if has_file(fs, dir, RESTORING_FILE)? {
        return Err(lost(
            dir,
            Cause::RestoreInterrupted,
            "a restore into this directory was interrupted; run the restore again",
        ));
    }
    for folder in [LOG_FOLDER, STORE_FOLDER] {
        if has_files(fs, &dir.join(folder))? {
            return Err(lost(
                dir,
                Cause::IdentityMissing {
                    subdirectory: folder,
                },
                &format!("it has a {folder} directory but no identity file"),
            ));
        }
    }
    if options.replica == 0 {
        return Err(place::no_store(dir));
    }
    let identity = Identity {
        founders: options.founders.unwrap_or_else(|| options.drawn()),
        replica: options.replica,
        uid: options.new_uid(),
        blank: true,
        backup: [0; 16],
    };
    identity.write(fs, dir)?;
    Ok(identity)
}

fn has_file(fs: &dyn FileSystem, folder: &Path, name: &str) -> Result<bool, EngineError> {
    let names = fs.list(folder).map_err(|e| io_error(folder, &e))?;
    Ok(names.iter().any(|found| found == name))
}

fn has_files(fs: &dyn FileSystem, folder: &Path) -> Result<bool, EngineError> {
    match fs.list(folder) {
        Ok(names) => Ok(!names.is_empty()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io_error(folder, &error)),
    }
}

/// Builds the error for a data directory whose log, store and identity do not match.
pub(super) fn lost(dir: &Path, cause: Cause, why: &str) -> EngineError {
    EngineError::told(
        ErrorCode::DataDamaged,
        &format!("cannot open {}: the data directory is incomplete", dir.display()),
        why,
        "put the complete data directory back, or restore a backup",
        "nothing was changed",
    )
    .with_cause(cause)
}
