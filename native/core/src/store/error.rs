//! Errors of the store. None of them is ever recorded as the result of a replicated command,
//! because a local failure must not make replicas diverge (safety rule 6 in
//! docs/internals/safety-rules.md).

use crate::command::BatchError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The operation would have to wait, and has changed nothing. There are three causes:
    /// - Log entries that were executed in memory must first be written to RocksDB. Call
    ///   `Store::write`.
    /// - The operation needs the disk, or must wait for another write, but the caller asked not to
    ///   block (`ApplyMode::no_slowdown`). Retry on a thread that may block.
    /// - An execution would exceed its `CallLimits`. Retry on a thread with higher limits.
    #[error("apply would block on disk I/O")]
    Busy,
    #[error("the store belongs to another cluster or node")]
    IdentityMismatch,
    #[error(
        "the store has format version {found}, but this version of eraft supports only {known}"
    )]
    UnsupportedFormat { found: u32, known: u32 },
    #[error("the store is corrupted: {reason}")]
    Corrupted {
        reason: String,
        /// False if a row is malformed although its checksum is right. A bug could cause that on
        /// all replicas at once, so it does not make the node replace its store.
        is_file_damaged: bool,
    },
    #[error("the disk is full: {reason}")]
    DiskFull { reason: String },
    #[error("cannot read or write the store: {reason}")]
    Io { reason: String, errno: Option<i32> },
    /// No replica can apply the log entry, so the group must stop applying its log.
    #[error("cannot apply log entry {index}: {reason}")]
    InvalidEntry { index: u64, reason: String },
    /// A client's request failed validation.
    #[error("{0}")]
    InvalidRequest(#[from] BatchError),
    /// The request went to the wrong Raft group, or the group has no state on this node.
    #[error("the keys belong to another shard")]
    WrongShard,
    /// Some of the keys are locked by a cross-shard transaction.
    #[error(
        "some of the keys are locked by a cross-shard transaction; if this persists, run `eraft status` to see which shard it is waiting for"
    )]
    KeyLocked,
    /// The RocksDB snapshot that a scan or cross-shard read refers to was released, or never
    /// existed.
    #[error("the read snapshot has expired or was closed")]
    SnapshotLost,
    /// A watch asked for changes that the shard has already discarded. The `initial` option makes a
    /// new watch begin with the current values.
    #[error(
        "the changes since this cursor are no longer retained; start a new watch with `initial`"
    )]
    HistoryLost,
    /// Scans already hold the maximum number of RocksDB snapshots.
    #[error("too many read snapshots are open; retry when other scans have finished")]
    TooManySnapshots,
}

impl StoreError {
    /// Returns the number that identifies this error in the protocol (see `ts/base/errors.ts`).
    pub fn error_code(&self) -> u16 {
        match self {
            StoreError::Busy | StoreError::TooManySnapshots => 3, // ERAFT_OVERLOADED
            StoreError::DiskFull { .. } => 4,                     // ERAFT_DISK_FULL
            StoreError::SnapshotLost => 10,                       // ERAFT_SNAPSHOT_LOST
            StoreError::WrongShard => 13,                         // ERAFT_WRONG_SHARD
            StoreError::HistoryLost => 14,                        // ERAFT_HISTORY_LOST
            StoreError::KeyLocked => 19,                          // ERAFT_KEY_LOCKED
            StoreError::InvalidRequest(error) => error.error_code(),
            StoreError::IdentityMismatch => 42, // ERAFT_DATA_MISMATCH
            StoreError::Corrupted { .. } => 43, // ERAFT_DATA_DAMAGED
            StoreError::UnsupportedFormat { .. } => 44, // ERAFT_DATA_VERSION
            StoreError::Io { .. } => 45,        // ERAFT_IO
            StoreError::InvalidEntry { .. } => 48, // ERAFT_FAILED
        }
    }

    pub fn is_file_damaged(&self) -> bool {
        matches!(self, StoreError::Corrupted { is_file_damaged, .. } if *is_file_damaged)
    }

    pub(crate) fn damaged_file(reason: String) -> StoreError {
        StoreError::Corrupted {
            reason,
            is_file_damaged: true,
        }
    }

    pub(super) fn corrupted(reason: &str) -> StoreError {
        StoreError::Corrupted {
            reason: reason.to_owned(),
            is_file_damaged: false,
        }
    }

    pub(super) fn invalid_entry(index: u64, reason: impl Into<String>) -> StoreError {
        StoreError::InvalidEntry {
            index,
            reason: reason.into(),
        }
    }
}

impl From<rocksdb::Error> for StoreError {
    fn from(error: rocksdb::Error) -> StoreError {
        classify(error.kind(), error.into_string())
    }
}

/// Classifies an error of RocksDB, by the kind and also by the text of the error. That cannot be
/// avoided, because RocksDB's C API returns nothing else: it has no errno, and `kind` is itself
/// parsed from the text. The kind is not enough, because RocksDB reports corruption whenever it
/// cannot open a table file, even for lack of permission or file descriptors. That is corruption
/// only if the file is missing.
pub(super) fn classify(kind: rocksdb::ErrorKind, reason: String) -> StoreError {
    let errno = errno_in(&reason);
    const READS: [&str; 5] = [
        "While pread",
        "for random read",
        "for sequentially reading",
        "reading file sequentially",
        "stat a file for size",
    ];
    let is_read = READS.iter().any(|operation| reason.contains(operation));
    match (kind, errno) {
        (_, Some(libc::ENOSPC)) => StoreError::DiskFull { reason },
        (rocksdb::ErrorKind::Corruption, None | Some(libc::ENOENT)) => {
            StoreError::damaged_file(reason)
        }
        // A bad sector, or a file that the store refers to is gone.
        (_, Some(libc::EIO | libc::ENOENT)) if is_read => StoreError::damaged_file(reason),
        // Removes RocksDB's own diagnosis, which surrounds the real cause.
        (rocksdb::ErrorKind::Corruption, Some(_)) => {
            let cause = reason.trim_start_matches("Corruption: ");
            let reason = cause
                .split(" The file ")
                .next()
                .unwrap_or(cause)
                .trim()
                .to_owned();
            StoreError::Io { reason, errno }
        }
        _ => StoreError::Io { reason, errno },
    }
}

/// Returns the errno whose description appears last in `reason`.
fn errno_in(reason: &str) -> Option<i32> {
    const ERRNO_MAX: i32 = 133; // the highest on Linux
    let find = |errno| {
        let text = std::io::Error::from_raw_os_error(errno).to_string();
        let (description, _) = text.split_once(" (os error")?;
        // The description comes after any path, and may be a prefix of another description.
        Some((reason.rfind(description)?, description.len(), errno))
    };
    (1..=ERRNO_MAX)
        .filter_map(find)
        .max()
        .map(|(_, _, errno)| errno)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_file_that_cannot_be_opened_is_corruption_only_if_it_is_missing() {
        let classified = |errno| {
            let text = std::io::Error::from_raw_os_error(errno).to_string();
            let (cause, _) = text.split_once(" (").unwrap();
            let reason = format!(
                "Corruption: IO error: 9.sst: {cause}  The file MANIFEST-5 may be corrupted."
            );
            classify(rocksdb::ErrorKind::Corruption, reason)
        };
        for errno in [libc::EACCES, libc::EMFILE, libc::ENFILE, libc::EIO] {
            let StoreError::Io {
                reason,
                errno: found,
            } = classified(errno)
            else {
                panic!("errno {errno} is not an I/O error");
            };
            assert_eq!(found, Some(errno));
            assert!(!reason.to_lowercase().contains("corrupt"), "{reason}");
        }
        let missing = classified(libc::ENOENT);
        assert!(matches!(missing, StoreError::Corrupted { .. }));
    }
}
