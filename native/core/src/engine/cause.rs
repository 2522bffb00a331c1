//! Machine-readable causes of storage engine errors.

use std::io;
use std::path::PathBuf;

/// Distinguishes failures that share an [`ErrorCode`](super::ErrorCode), independently of the
/// wording of the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The data directory is locked. `pid` is the holder, if the lock file names one in this pid
    /// namespace; it may be this process.
    Locked { pid: Option<u32> },
    /// The data directory belongs to node `found`.
    WrongNode { found: u32, expected: u32 },
    /// The data directory belongs to another cluster.
    WrongCluster,
    /// `subdirectory` has files, but the identity file is missing.
    IdentityMissing { subdirectory: &'static str },
    /// Durable bytes of the log have changed or are missing.
    LogCorrupted,
    /// A rollback was detected earlier, or the log has been salvaged.
    LogLossRecorded,
    /// The incarnations file is corrupt, or is missing although it was written.
    IncarnationsUnusable,
    /// The node has taken part in a cluster, but has no log files.
    LogMissing,
    /// The store has data of a Raft group that the log does not know.
    GroupMissingFromLog,
    /// The log was compacted beyond the store's applied index.
    StoreBehindLog {
        group: u32,
        applied_index: u64,
        compacted_index: u64,
    },
    /// The store has flushed the effects of entries that are beyond the end of the log.
    LogBehindStore {
        group: u32,
        flushed_index: u64,
        last_index: u64,
    },
    /// Restoring a backup into the data directory did not complete.
    RestoreInterrupted,
    /// Files were removed or replaced while the engine was running.
    FilesRemoved,
    /// The operating system returned an error.
    Io(io::ErrorKind),
    /// A range of committed entries cannot be applied. `index` is the first entry of the range,
    /// which is not always the faulty one.
    ApplyFailed { group: u32, index: u64 },
    /// Writing or syncing the log failed.
    LogWriteFailed,
    /// A file of the store is corrupt or unreadable.
    StoreDamaged,
    /// A write to the store failed on every retry.
    StoreWriteFailed,
    /// Flushing the store failed.
    StoreFlushFailed,
    /// Installing a snapshot failed too late to be undone. The install resumes when the data
    /// directory is next opened.
    SnapshotInstallFailed,
    /// A snapshot or backup file is corrupt at this byte offset.
    SnapshotDamaged { file: PathBuf, offset: u64 },
    /// The snapshots in a backup, one per shard, do not cover each key exactly once.
    InvalidBackup(BackupDefect),
}

/// Why a sequence of snapshots is not a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupDefect {
    /// A snapshot holds cluster metadata where client data is expected.
    SystemKeys,
    /// No snapshot covers `start..end`. An `end` of `None` is the end of the key space.
    MissingKeys {
        start: Vec<u8>,
        end: Option<Vec<u8>>,
    },
    /// The snapshot that begins at `start` overlaps an earlier one.
    DuplicateKeys { start: Vec<u8> },
}
