//! The errors of reading, writing and receiving snapshot files.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The file is corrupt.
    #[error("the snapshot {} is damaged at byte {offset}: {what}", file.display())]
    Damaged {
        file: PathBuf,
        offset: u64,
        what: &'static str,
    },
    #[error("the snapshot {} has format {found}; this version of eraft reads format {known}", file.display())]
    Version {
        file: PathBuf,
        found: u32,
        known: u32,
    },
    /// The request or the sender's announcement is invalid.
    #[error("{what}")]
    Refused { what: String },
    #[error("no disk space left for the snapshot {}", file.display())]
    Full { file: PathBuf },
    #[error("cannot {what} {}: {reason}", file.display())]
    Io {
        what: &'static str,
        file: PathBuf,
        reason: String,
    },
}

impl SnapshotError {
    pub(super) fn io<'a>(
        what: &'static str,
        file: &'a Path,
    ) -> impl FnOnce(io::Error) -> SnapshotError + 'a {
        move |error| {
            if crate::sys::is_shortage(&error) {
                return SnapshotError::Full {
                    file: file.to_path_buf(),
                };
            }
            SnapshotError::Io {
                what,
                file: file.to_path_buf(),
                reason: error.to_string(),
            }
        }
    }

    /// Adds `bytes` to a corruption offset, for data that was decoded from the middle of a file.
    pub(super) fn behind(mut self, bytes: u64) -> SnapshotError {
        if let SnapshotError::Damaged { offset, .. } = &mut self {
            *offset += bytes;
        }
        self
    }

    pub(super) fn refused(what: impl Into<String>) -> SnapshotError {
        SnapshotError::Refused { what: what.into() }
    }
}
