//! Chooses the advice for an error of the operating system. Every message about a failed system
//! call takes its advice from here, so that the advice always fits the cause.

use std::io;
use std::path::Path;

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use crate::store::StoreError;
use crate::sys::{self, FileSystem};
use crate::wal::WalError;

/// Returns the next step for the operator. `path` is the file or directory that was in use, if it
/// is known.
fn remedy(errno: Option<i32>, path: Option<&Path>) -> String {
    match errno {
        Some(libc::EACCES | libc::EPERM) => return permission_remedy(path),
        Some(libc::ENOENT) => "check the path: it or its parent directory does not exist",
        Some(libc::EEXIST | libc::ENOTDIR) => {
            "use another path: a file exists where a directory is expected"
        }
        Some(libc::ELOOP) => "replace the symbolic link: a data directory must contain real files",
        Some(libc::EROFS) => "mount the file system for writing, or use another data directory",
        Some(libc::ENOSPC) => "free space on this file system",
        Some(libc::EDQUOT) => "raise the disk quota, or free space",
        Some(libc::EFBIG) => "raise the limit on the size of files (ulimit -f)",
        Some(libc::EMFILE) => "raise the limit on open files (ulimit -n, or LimitNOFILE)",
        Some(libc::ENFILE) => "raise the system's limit on open files (sysctl fs.file-max)",
        Some(libc::ENOMEM) => "give the process more memory",
        Some(libc::ENOLCK) => "use a local file system: this one cannot lock files",
        _ => "check the disk and the system log",
    }
    .to_owned()
}

/// Builds the error with which the node stops, because it cannot perform `action`.
pub(super) fn node_stopped(action: &str, error: EngineError, data_impact: &str) -> EngineError {
    EngineError::detailed(
        ErrorCode::Failed,
        &format!("cannot {action}; this node has stopped"),
        &error.message,
        &format!("{}, then restart the node", remedy(error.errno, None)),
        data_impact,
    )
}

/// Builds the error for a data directory that does not open, because `action` has failed.
pub(super) fn startup_error(dir: &Path, action: &str, error: EngineError) -> EngineError {
    EngineError::detailed(
        error.code,
        &format!("cannot open {}: failed to {action}", dir.display()),
        &error.message,
        &remedy(error.errno, Some(dir)),
        "this attempt lost no data, and the next start resumes it",
    )
    .with_errno(error.errno)
}

/// Checks `errno` rather than the error code, because a start reports a full disk as ERAFT_IO, and
/// ERAFT_DISK_FULL also covers exhausted file descriptors.
pub(super) fn is_disk_full(error: &EngineError) -> bool {
    matches!(error.errno, Some(libc::ENOSPC | libc::EDQUOT))
}

/// Returns the names in a directory, which may be missing.
pub(super) fn list_dir(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<String>, EngineError> {
    Ok(unless_missing(dir, fs.list(dir))?.unwrap_or_default())
}

/// Converts the result of an operation on `path`. Returns `None` if `path` does not exist.
pub(super) fn unless_missing<T>(
    path: &Path,
    result: io::Result<T>,
) -> Result<Option<T>, EngineError> {
    sys::unless_missing(result).map_err(|e| io_error(path, &e))
}

/// Unlike `Path::exists`, does not take a path that cannot be accessed for a missing one.
pub(super) fn exists(fs: &dyn FileSystem, path: &Path) -> Result<bool, EngineError> {
    Ok(unless_missing(path, fs.id(path))?.is_some())
}

fn permission_remedy(path: Option<&Path>) -> String {
    let user = sys::effective_user();
    match path.and_then(sys::find_file_of_other_user) {
        Some((file, owner)) => format!(
            "{} belongs to uid {owner}, but eraft runs as uid {user}. Run eraft as the owner, or \
             give uid {user} the data directory and all its files (chown -R)",
            file.display()
        ),
        None => format!(
            "give uid {user}, which runs eraft, permission to read and write the data directory \
             and all its files"
        ),
    }
}

/// Converts an I/O error on `path` into ERAFT_IO, with advice.
pub fn io_error(path: &Path, error: &io::Error) -> EngineError {
    describe_io_error(ErrorCode::Io, path, error)
}

/// Like `io_error`, for a failed write while the node is running. Running out of space, quota, file
/// descriptors or memory may be temporary, and becomes ERAFT_DISK_FULL, on which the caller
/// retries.
pub fn write_error(path: &Path, error: &io::Error) -> EngineError {
    let code = match sys::is_resource_exhaustion(error) {
        true => ErrorCode::DiskFull,
        false => ErrorCode::Io,
    };
    describe_io_error(code, path, error)
}

fn describe_io_error(code: ErrorCode, path: &Path, error: &io::Error) -> EngineError {
    EngineError::detailed(
        code,
        &format!("cannot use {}", path.display()),
        &error.to_string(),
        &remedy(error.raw_os_error(), Some(path)),
        "no acknowledged write was affected",
    )
    .with_cause(Cause::Io(error.kind()))
    .with_errno(error.raw_os_error())
}

pub(super) fn log_error(path: &Path, error: WalError) -> EngineError {
    let advice = match error {
        WalError::UnsupportedFormat { .. } => return error.into(),
        WalError::Corrupted { .. } => Some(
            "replace this node (docs/how-to/operate/replace-node.md), and keep its data directory while any shard lacks a quorum",
        ),
        WalError::InvalidOptions { .. } => Some("correct the log size options"),
        _ => None,
    };
    open_error("log", path, error.into(), advice)
}

pub(super) fn store_open_error(path: &Path, error: StoreError) -> EngineError {
    let advice = match error {
        StoreError::UnsupportedFormat { found, known } => {
            return EngineError::unsupported_format(path, found, known);
        }
        StoreError::IdentityMismatch => Some("use the log and the store of the same node"),
        StoreError::Corrupted { .. } => Some(
            "for a member of a cluster, start it and run eraft check, which rebuilds it from its peers; otherwise, restore a backup",
        ),
        _ => None,
    };
    open_error("store", path, error.into(), advice)
}

/// Builds the error for a log or store that does not open. `advice` is for errors other than I/O.
fn open_error(name: &str, path: &Path, error: EngineError, advice: Option<&str>) -> EngineError {
    let io_remedy = remedy(error.errno, Some(path));
    let (code, remedy) = match error.code {
        ErrorCode::Io | ErrorCode::DiskFull => (ErrorCode::Io, &*io_remedy),
        code => (
            code,
            advice.unwrap_or("start again; if that does not help, report it as a bug"),
        ),
    };
    let summary = format!("cannot open the {name} in {}", path.display());
    let data_impact = "no acknowledged write was affected";
    EngineError {
        cause: error.cause,
        errno: error.errno,
        ..EngineError::detailed(code, &summary, &error.message, remedy, data_impact)
    }
}
