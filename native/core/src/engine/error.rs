//! The errors of the storage engine: a code shared with TypeScript, and a message for the operator.

use std::fmt;

use super::cause::Cause;
use crate::snapshot::SnapshotError;
use crate::store::StoreError;
use crate::wal::WalError;

/// The codes of `ts/base/errors.ts` that native code returns; `docs/errors.md` explains each. The
/// discriminants are the wire codes, the numbers that are sent to JavaScript and to clients. A test
/// checks that they match those in TypeScript.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum ErrorCode {
    Overloaded = 3,
    DiskFull = 4,
    /// The snapshot that a request reads from is no longer available: a pinned RocksDB snapshot of
    /// a scan, or a Raft snapshot file.
    SnapshotLost = 10,
    Closed = 12,
    WrongShard = 13,
    /// The changes that a watch asks for are no longer retained.
    HistoryLost = 14,
    /// A cross-shard transaction has locked the key.
    KeyLocked = 19,
    KeyEmpty = 20,
    KeyTooLarge = 21,
    ValueTooLarge = 22,
    BatchTooLarge = 23,
    FrameTooLarge = 24,
    BadRequest = 25,
    /// An increment found a value that is not an integer.
    NotANumber = 26,
    /// A result would exceed a limit, such as the largest integer or value size.
    OutOfRange = 27,
    Config = 40,
    /// The data directory is already open.
    DataLocked = 41,
    /// The data directory belongs to another node or cluster.
    DataMismatch = 42,
    DataDamaged = 43,
    /// The data was written by a newer version of eraft.
    DataVersion = 44,
    Io = 45,
    /// The node has stopped after a fatal error.
    Failed = 48,
    /// This node cannot apply a log entry, because a newer version wrote it or because of a bug.
    CannotApply = 50,
    DataMissing = 51,
}

impl ErrorCode {
    pub const ALL: [ErrorCode; 24] = [
        ErrorCode::Overloaded,
        ErrorCode::DiskFull,
        ErrorCode::SnapshotLost,
        ErrorCode::Closed,
        ErrorCode::WrongShard,
        ErrorCode::HistoryLost,
        ErrorCode::KeyLocked,
        ErrorCode::KeyEmpty,
        ErrorCode::KeyTooLarge,
        ErrorCode::ValueTooLarge,
        ErrorCode::BatchTooLarge,
        ErrorCode::FrameTooLarge,
        ErrorCode::BadRequest,
        ErrorCode::NotANumber,
        ErrorCode::OutOfRange,
        ErrorCode::Config,
        ErrorCode::DataLocked,
        ErrorCode::DataMismatch,
        ErrorCode::DataDamaged,
        ErrorCode::DataVersion,
        ErrorCode::Io,
        ErrorCode::Failed,
        ErrorCode::CannotApply,
        ErrorCode::DataMissing,
    ];

    pub fn wire_code(self) -> u16 {
        self as u16
    }

    /// Returns the error code with this wire code, or `Failed` if the number is unknown.
    pub fn from_wire_code(number: u16) -> ErrorCode {
        ErrorCode::ALL
            .into_iter()
            .find(|code| code.wire_code() == number)
            .unwrap_or(ErrorCode::Failed)
    }

    /// Returns the name that users see.
    pub fn name(self) -> &'static str {
        match self {
            ErrorCode::Overloaded => "ERAFT_OVERLOADED",
            ErrorCode::DiskFull => "ERAFT_DISK_FULL",
            ErrorCode::SnapshotLost => "ERAFT_SNAPSHOT_LOST",
            ErrorCode::Closed => "ERAFT_CLOSED",
            ErrorCode::WrongShard => "ERAFT_WRONG_SHARD",
            ErrorCode::HistoryLost => "ERAFT_HISTORY_LOST",
            ErrorCode::KeyLocked => "ERAFT_KEY_LOCKED",
            ErrorCode::KeyEmpty => "ERAFT_KEY_EMPTY",
            ErrorCode::KeyTooLarge => "ERAFT_KEY_TOO_LARGE",
            ErrorCode::ValueTooLarge => "ERAFT_VALUE_TOO_LARGE",
            ErrorCode::BatchTooLarge => "ERAFT_BATCH_TOO_LARGE",
            ErrorCode::FrameTooLarge => "ERAFT_FRAME_TOO_LARGE",
            ErrorCode::BadRequest => "ERAFT_BAD_REQUEST",
            ErrorCode::NotANumber => "ERAFT_NOT_A_NUMBER",
            ErrorCode::OutOfRange => "ERAFT_OUT_OF_RANGE",
            ErrorCode::Config => "ERAFT_CONFIG",
            ErrorCode::DataLocked => "ERAFT_DATA_LOCKED",
            ErrorCode::DataMismatch => "ERAFT_DATA_MISMATCH",
            ErrorCode::DataDamaged => "ERAFT_DATA_DAMAGED",
            ErrorCode::DataVersion => "ERAFT_DATA_VERSION",
            ErrorCode::Io => "ERAFT_IO",
            ErrorCode::Failed => "ERAFT_FAILED",
            ErrorCode::CannotApply => "ERAFT_CANNOT_APPLY",
            ErrorCode::DataMissing => "ERAFT_DATA_MISSING",
        }
    }
}

impl AsRef<str> for ErrorCode {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

/// An error code and a message. Messages for the operator are built with `EngineError::detailed`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineError {
    pub code: ErrorCode,
    pub message: String,
    /// Machine-readable details that distinguish failures with the same code, if there are any.
    pub cause: Option<Cause>,
}

impl EngineError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> EngineError {
        EngineError {
            code,
            message: message.into(),
            cause: None,
        }
    }

    pub(super) fn with_cause(self, cause: Cause) -> EngineError {
        EngineError {
            cause: Some(cause),
            ..self
        }
    }

    /// Builds a four-part message: what failed, why, what the operator should do, and the effect on
    /// the data. See `docs/errors.md`.
    pub fn detailed(
        code: ErrorCode,
        summary: &str,
        reason: &str,
        remedy: &str,
        data_impact: &str,
    ) -> EngineError {
        let message = format!(
            "eraft: {summary}\n  why:  {reason}\n  do:   {remedy}\n  code: {}; {data_impact}",
            code.name()
        );
        EngineError::new(code, message)
    }

    pub fn closed() -> EngineError {
        EngineError::new(ErrorCode::Closed, "the storage engine is closed")
    }

    pub fn bad_request(message: impl Into<String>) -> EngineError {
        EngineError::new(ErrorCode::BadRequest, message)
    }
}

impl fmt::Display for EngineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for EngineError {}

impl From<StoreError> for EngineError {
    fn from(error: StoreError) -> Self {
        Self::new(
            ErrorCode::from_wire_code(error.error_code()),
            error.to_string(),
        )
    }
}

impl From<SnapshotError> for EngineError {
    fn from(error: SnapshotError) -> Self {
        let code = match error {
            SnapshotError::Damaged { .. } => ErrorCode::DataDamaged,
            SnapshotError::Version { .. } => ErrorCode::DataVersion,
            SnapshotError::Rejected { .. } => ErrorCode::BadRequest,
            SnapshotError::DiskFull { .. } => ErrorCode::DiskFull,
            SnapshotError::Io { .. } => ErrorCode::Io,
        };
        let converted = EngineError::new(code, error.to_string());
        match error {
            SnapshotError::Damaged { file, offset, .. } => {
                converted.with_cause(Cause::SnapshotDamaged { file, offset })
            }
            _ => converted,
        }
    }
}

/// Converts a WAL read error into the error that the caller receives.
pub(super) fn wal_read_error(error: &WalError) -> EngineError {
    let code = match error {
        WalError::Corrupted { .. } => ErrorCode::DataDamaged,
        WalError::UnsupportedFormat { .. } => ErrorCode::DataVersion,
        WalError::Io { .. } => ErrorCode::Io,
        WalError::Closed => ErrorCode::Closed,
        WalError::Panicked { .. } => ErrorCode::Failed,
        WalError::InvalidOptions { .. } => ErrorCode::Config,
        WalError::InvalidBatch { .. }
        | WalError::Compacted { .. }
        | WalError::OutOfRange { .. } => ErrorCode::BadRequest,
    };
    EngineError::new(code, error.to_string())
}
