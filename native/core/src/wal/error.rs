//! Errors of the WAL.

use std::io;
use std::path::{Path, PathBuf};

use crate::sys;

/// Implements `Clone` because a fatal error is stored and returned from every later call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// Durable bytes have changed or are missing. The failed call has not modified or removed any
    /// file, unless it attempted a salvage (`salvage.rs`). `group` is the affected Raft group, or
    /// `None` if there are several or it is unknown. `last_index` is `None` if the end of the lost
    /// range is unknown.
    #[error(
        "the log is corrupted: {} at byte {offset}: {reason}; entries from index {first_index} {} may be lost",
        .file.display(), .last_index.map_or("onward".to_owned(), |last| format!("to {last}"))
    )]
    Corrupted {
        file: PathBuf,
        offset: u64,
        group: Option<u32>,
        first_index: u64,
        last_index: Option<u64>,
        reason: &'static str,
    },
    /// The WAL has valid checksums only because a salvage has dropped its corrupted part. No file
    /// was modified.
    #[error("the log was salvaged by eraft recover after an earlier error: {description}")]
    Salvaged { description: String },
    /// The file was written by another version of eraft. No file was modified.
    #[error("{} has log format {found}; this eraft reads format {}", .file.display(), super::layout::FORMAT_VERSION)]
    UnsupportedFormat { file: PathBuf, found: u32 },
    /// A system call failed. `resource_exhausted` marks a possibly temporary error, such as a full
    /// disk. Any other write error is fatal: the open WAL accepts no further writes.
    #[error("cannot {operation} {}: {message}", .file.display())]
    Io {
        operation: &'static str,
        file: PathBuf,
        errno: Option<i32>,
        resource_exhausted: bool,
        not_found: bool,
        message: String,
    },
    /// A WAL thread panicked. This error is fatal.
    #[error("a WAL thread panicked: {message}")]
    Panicked { message: String },
    /// The caller violated the contract of `Wal::submit`. Nothing was queued.
    #[error("invalid WAL batch: {reason}")]
    InvalidBatch { reason: String },
    /// The `WalOptions` are invalid. No file was modified.
    #[error("invalid WAL option: {reason}")]
    InvalidOptions { reason: &'static str },
    #[error("the log is closed")]
    Closed,
    /// The requested entries were compacted. `first_index` is the first readable entry.
    #[error("entries of group {group} before index {first_index} were compacted")]
    Compacted { group: u32, first_index: u64 },
    /// The requested entries are beyond `last_index`, the end of the log.
    #[error("the log of group {group} ends at index {last_index}")]
    OutOfRange { group: u32, last_index: u64 },
}

impl WalError {
    pub(super) fn invalid_batch(reason: impl Into<String>) -> Self {
        Self::InvalidBatch {
            reason: reason.into(),
        }
    }

    /// Like `invalid_batch`, for a reason that concerns one index of a group's log.
    pub(super) fn invalid_at(group: u32, index: u64, reason: &str) -> Self {
        Self::invalid_batch(format!("{reason} (group {group}, index {index})"))
    }

    /// Returns a function that adds the operation and the file name to an I/O error.
    pub(super) fn io(operation: &'static str, file: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io {
            operation,
            file: file.to_path_buf(),
            errno: error.raw_os_error(),
            resource_exhausted: sys::is_resource_exhaustion(&error),
            not_found: error.kind() == io::ErrorKind::NotFound,
            message: error.to_string(),
        }
    }

    /// Like `io`, for a failed fsync. The error is always fatal, whatever its errno, because it is
    /// unknown which bytes reached the disk.
    pub(super) fn sync(file: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io {
            operation: "sync",
            file: file.to_path_buf(),
            errno: error.raw_os_error(),
            resource_exhausted: false,
            not_found: false,
            message: error.to_string(),
        }
    }

    /// Returns true if the operation failed from resource exhaustion, usually a full disk, and may
    /// be retried.
    pub fn is_resource_exhausted(&self) -> bool {
        matches!(
            self,
            Self::Io {
                resource_exhausted: true,
                ..
            }
        )
    }
}
