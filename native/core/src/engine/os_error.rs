//! Chooses the advice for an error of the operating system. Every message about a failed system
//! call takes its advice from here, so that the advice always fits the cause.

use std::io;
use std::path::Path;

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use crate::store::StoreError;
use crate::sys;
use crate::wal::WalError;

/// Returns the next step for the operator. `reason` is the text of the error, and `path` is the
/// file or directory that was in use, if it is known.
pub(super) fn remedy(reason: &str, path: Option<&Path>) -> String {
    match sys::errno_in(reason) {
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

/// Like `remedy`, for an error that has stopped the node.
pub(super) fn restart_remedy(reason: &str) -> String {
    format!("{}, then restart the node", remedy(reason, None))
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
    let is_transient = sys::is_resource_exhaustion(error);
    let code = if is_transient {
        ErrorCode::DiskFull
    } else {
        ErrorCode::Io
    };
    describe_io_error(code, path, error)
}

fn describe_io_error(code: ErrorCode, path: &Path, error: &io::Error) -> EngineError {
    let reason = error.to_string();
    EngineError::detailed(
        code,
        &format!("cannot use {}", path.display()),
        &reason,
        &remedy(&reason, Some(path)),
        "no acknowledged write was affected",
    )
    .with_cause(Cause::Io(error.kind()))
}

pub(super) fn log_error(path: &Path, error: &WalError) -> EngineError {
    let summary = format!("cannot open the log in {}", path.display());
    let io_remedy = remedy(&error.to_string(), Some(path));
    let (code, remedy) = match error {
        WalError::Corrupted { .. } => (
            ErrorCode::DataDamaged,
            "do not delete anything; other nodes may still have the damaged data. Replace this node through a membership \
             change, or restore the whole data directory from a backup",
        ),
        WalError::UnsupportedFormat { .. } => (
            ErrorCode::DataVersion,
            "use the version of eraft that wrote it, or a newer one",
        ),
        WalError::Io { .. } => (ErrorCode::Io, &*io_remedy),
        WalError::InvalidOptions { .. } => (ErrorCode::Config, "correct the log size options"),
        _ => (
            ErrorCode::Failed,
            "start again; if that does not help, report it as a bug",
        ),
    };
    EngineError::detailed(
        code,
        &summary,
        &error.to_string(),
        remedy,
        "no acknowledged write was affected",
    )
}

pub(super) fn store_open_error(path: &Path, error: &StoreError) -> EngineError {
    let summary = format!("cannot open the store in {}", path.display());
    let message = error.to_string();
    let io_remedy = remedy(&message, Some(path));
    let (code, remedy) = match error {
        StoreError::IdentityMismatch => (
            ErrorCode::DataMismatch,
            "use the log and the store of the same node",
        ),
        StoreError::UnsupportedFormat { found, known } if found < known => (
            ErrorCode::DataVersion,
            "use the version of eraft that wrote it",
        ),
        StoreError::UnsupportedFormat { .. } => (
            ErrorCode::DataVersion,
            "use the version of eraft that wrote it, or a newer one",
        ),
        StoreError::Corrupted { .. } => (
            ErrorCode::DataDamaged,
            "in a cluster, replace this node (eraft node replace); otherwise, restore a backup",
        ),
        StoreError::Io { .. } | StoreError::DiskFull { .. } => (ErrorCode::Io, &*io_remedy),
        _ => (
            ErrorCode::from_wire_code(error.error_code()),
            "start again; if that does not help, report it as a bug",
        ),
    };
    EngineError::detailed(
        code,
        &summary,
        &message,
        remedy,
        "no acknowledged write was affected",
    )
}
