//! Errors of the store. None of them is ever the result of a command (safety rule 6).

use crate::command::BatchError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The operation would have to wait for an unwritten apply batch or, with `no_slowdown`, for
    /// the disk. Nothing has changed. Write the apply batch first, or retry on a thread that may
    /// block.
    #[error("apply would block on disk I/O")]
    Busy,
    #[error("the store belongs to another cluster or node")]
    IdentityMismatch,
    #[error(
        "the store has format version {found}, but this version of eraft supports only {known}"
    )]
    UnsupportedFormat { found: u32, known: u32 },
    #[error("the store is corrupted: {what}")]
    Corrupted { what: String },
    #[error("the disk is full: {what}")]
    DiskFull { what: String },
    #[error("cannot read or write the store: {what}")]
    Io { what: String },
    /// No replica can apply the record, so apply must stop.
    #[error("cannot apply log entry {index}: {what}")]
    InvalidEntry { index: u64, what: String },
    #[error("{0}")]
    InvalidRequest(#[from] BatchError),
    /// Another group serves the keys, the request's `system` flag does not match the group, or the
    /// group has no state on this node.
    #[error("the keys belong to another shard")]
    WrongShard,
    /// Some of the keys are locked by a cross-shard transaction.
    #[error(
        "some of the keys are locked by a cross-shard transaction; if this persists, run `eraft status` to see which shard it is waiting for"
    )]
    KeyLocked,
    /// The pinned read snapshot was released, or never existed.
    #[error("the read snapshot has expired or was closed")]
    SnapshotLost,
    #[error(
        "the changes since this cursor are no longer retained; start a new watch with `initial`"
    )]
    HistoryLost,
    /// The limit on pinned read snapshots is reached.
    #[error("too many read snapshots are open; retry when other scans have finished")]
    TooManySnapshots,
}

impl StoreError {
    /// Returns the numeric code that `ts/base/errors.ts` defines for this error.
    pub fn error_code(&self) -> u16 {
        match self {
            StoreError::Busy | StoreError::TooManySnapshots => 3,
            StoreError::DiskFull { .. } => 4,
            StoreError::SnapshotLost => 10,
            StoreError::WrongShard => 13,
            StoreError::HistoryLost => 14,
            StoreError::KeyLocked => 19,
            StoreError::InvalidRequest(error) => error.error_code(),
            StoreError::IdentityMismatch => 42,
            StoreError::Corrupted { .. } => 43,
            StoreError::UnsupportedFormat { .. } => 44,
            StoreError::Io { .. } => 45,
            StoreError::InvalidEntry { .. } => 48,
        }
    }

    pub(super) fn corrupted(what: &str) -> StoreError {
        StoreError::Corrupted {
            what: what.to_owned(),
        }
    }

    pub(super) fn invalid_entry(index: u64, what: impl Into<String>) -> StoreError {
        StoreError::InvalidEntry {
            index,
            what: what.into(),
        }
    }
}

impl From<rocksdb::Error> for StoreError {
    /// Classifies the error by its message, because RocksDB's C API has no error codes. `ErrorKind`
    /// is parsed from the message too.
    fn from(error: rocksdb::Error) -> StoreError {
        let kind = error.kind();
        let what = error.into_string();
        match kind {
            rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::InvalidArgument => {
                StoreError::Corrupted { what }
            }
            _ if what.contains("No space left on device") => StoreError::DiskFull { what },
            _ => StoreError::Io { what },
        }
    }
}
