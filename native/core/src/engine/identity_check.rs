//! Startup checks of a data directory's identity file. An empty directory receives a new identity.

use std::path::Path;

use super::cause::Cause;
use super::data_dir::{IDENTITY_FILE, LOG_DIR, RESTORING_FILE, STORE_DIR, remove_restore_marker};
use super::error::{EngineError, ErrorCode};
use super::identity::Identity;
use super::options::Options;
use super::os_error::{io_error, list_dir};
use crate::sys::FileSystem;

/// Returns true if a node has ever been started in `dir`.
pub(super) fn has_identity_file(fs: &dyn FileSystem, dir: &Path) -> Result<bool, EngineError> {
    has_file(fs, dir, IDENTITY_FILE)
}

/// Reads and validates the directory's identity, or creates one if the directory is empty.
pub(super) fn load_or_create_identity(
    fs: &dyn FileSystem,
    dir: &Path,
    options: &Options,
) -> Result<Identity, EngineError> {
    if let Some(identity) = Identity::read(fs, dir)? {
        identity.check(dir, options.node_id, options.bootstrap_id)?;
        if has_file(fs, dir, RESTORING_FILE)? {
            // A restore from a backup writes the identity file last. So the restore has completed,
            // and only its marker file remains.
            remove_restore_marker(fs, dir)?;
        }
        return Ok(identity);
    }
    if has_file(fs, dir, RESTORING_FILE)? {
        return Err(incomplete_dir_error(
            dir,
            Cause::RestoreInterrupted,
            "a restore into this directory was interrupted; run the restore again",
        ));
    }
    for subdirectory in [LOG_DIR, STORE_DIR] {
        if !list_dir(fs, &dir.join(subdirectory))?.is_empty() {
            return Err(incomplete_dir_error(
                dir,
                Cause::IdentityMissing { subdirectory },
                &format!("it has a {subdirectory} directory but no identity file"),
            ));
        }
    }
    let identity = Identity {
        bootstrap_id: options.bootstrap_id.unwrap_or_else(|| options.random_id()),
        node_id: options.node_id.ok_or_else(|| no_store_error(dir))?,
        directory_id: options.new_directory_id(),
        uninitialized: true,
        origin_id: None,
    };
    identity.write(fs, dir).map_err(|e| io_error(dir, &e))?;
    Ok(identity)
}

fn has_file(fs: &dyn FileSystem, dir: &Path, name: &str) -> Result<bool, EngineError> {
    Ok(list_dir(fs, dir)?.iter().any(|entry| entry == name))
}

/// Builds the error for a data directory in which the store or the identity file is missing or
/// does not match the other files.
pub(super) fn incomplete_dir_error(dir: &Path, cause: Cause, reason: &str) -> EngineError {
    EngineError::detailed(
        ErrorCode::DataDamaged,
        &format!(
            "cannot open {}: the data directory is incomplete",
            dir.display()
        ),
        reason,
        "put the complete data directory back, or restore a backup",
        "nothing was changed",
    )
    .with_cause(cause)
}

/// Returns the identity of `dir`, which must have a valid one.
///
/// @throws ERAFT_DATA_MISSING, ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION
pub(super) fn require_identity(fs: &dyn FileSystem, dir: &Path) -> Result<Identity, EngineError> {
    Identity::read(fs, dir)?.ok_or_else(|| no_store_error(dir))
}

fn no_store_error(dir: &Path) -> EngineError {
    EngineError::detailed(
        ErrorCode::DataMissing,
        &format!("there is no store in {}", dir.display()),
        "the data directory is missing or empty, but an existing store is required",
        "check the path and that its file system is mounted; if a member of a cluster has lost its data, follow docs/how-to/operate/replace-node.md; omit mustExist (--must-exist) only to create a new store",
        "nothing was created",
    )
}
