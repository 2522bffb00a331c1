//! The errors of the storage engine: a code shared with TypeScript, and a message for the operator.

use std::path::Path;

use super::cause::Cause;
use crate::snapshot::SnapshotError;
use crate::store::StoreError;
use crate::wal::WalError;

/// Defines `ErrorCode` from one list of variants, wire codes and names.
macro_rules! error_codes {
    ($($(#[$doc:meta])* $variant:ident = $wire_code:literal => $name:literal,)*) => {
        /// The codes of `ts/base/errors.ts` that native code returns; `docs/reference/errors.md`
        /// explains each. The discriminants are the wire codes, the numbers that are sent to
        /// JavaScript and to clients. A test checks that they match those in TypeScript.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u16)]
        pub enum ErrorCode {
            $($(#[$doc])* $variant = $wire_code,)*
        }

        impl ErrorCode {
            /// Returns the error code with this wire code, or `Failed` if the number is unknown.
            pub fn from_wire_code(number: u16) -> ErrorCode {
                match number {
                    $($wire_code => ErrorCode::$variant,)*
                    _ => ErrorCode::Failed,
                }
            }

            /// Returns the name that users see.
            pub fn name(self) -> &'static str {
                match self {
                    $(ErrorCode::$variant => $name,)*
                }
            }
        }
    };
}

error_codes! {
    Overloaded = 3 => "ERAFT_OVERLOADED",
    DiskFull = 4 => "ERAFT_DISK_FULL",
    /// The snapshot that a request reads from is no longer available: a pinned RocksDB snapshot of
    /// a scan, or a Raft snapshot that was being streamed or received.
    SnapshotLost = 10 => "ERAFT_SNAPSHOT_LOST",
    Closed = 12 => "ERAFT_CLOSED",
    WrongShard = 13 => "ERAFT_WRONG_SHARD",
    /// The changes that a watch asks for are no longer retained.
    HistoryLost = 14 => "ERAFT_HISTORY_LOST",
    /// A cross-shard transaction has locked the key.
    KeyLocked = 19 => "ERAFT_KEY_LOCKED",
    KeyEmpty = 20 => "ERAFT_KEY_EMPTY",
    KeyTooLarge = 21 => "ERAFT_KEY_TOO_LARGE",
    ValueTooLarge = 22 => "ERAFT_VALUE_TOO_LARGE",
    BatchTooLarge = 23 => "ERAFT_BATCH_TOO_LARGE",
    FrameTooLarge = 24 => "ERAFT_FRAME_TOO_LARGE",
    BadRequest = 25 => "ERAFT_BAD_REQUEST",
    /// An increment found a value that is not an integer.
    NotANumber = 26 => "ERAFT_NOT_A_NUMBER",
    /// A result would exceed a limit, such as the largest integer or value size.
    OutOfRange = 27 => "ERAFT_OUT_OF_RANGE",
    Config = 40 => "ERAFT_CONFIG",
    /// The data directory is already open.
    DataLocked = 41 => "ERAFT_DATA_LOCKED",
    /// The data directory belongs to another node or cluster.
    DataMismatch = 42 => "ERAFT_DATA_MISMATCH",
    DataDamaged = 43 => "ERAFT_DATA_DAMAGED",
    /// The data was written by a version of eraft that uses another format.
    DataVersion = 44 => "ERAFT_DATA_VERSION",
    Io = 45 => "ERAFT_IO",
    /// The node has stopped after a fatal error.
    Failed = 48 => "ERAFT_FAILED",
    /// This node cannot apply a log entry, because a newer version wrote it or because of a bug.
    CannotApply = 50 => "ERAFT_CANNOT_APPLY",
    DataMissing = 51 => "ERAFT_DATA_MISSING",
    /// The node may have lost votes or acknowledged entries, and must be replaced.
    LogLost = 52 => "ERAFT_LOG_LOST",
}

impl ErrorCode {
    pub fn wire_code(self) -> u16 {
        self as u16
    }
}

impl AsRef<str> for ErrorCode {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

/// An error code and a message. Messages for the operator are built with `EngineError::detailed`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct EngineError {
    pub code: ErrorCode,
    pub message: String,
    /// Machine-readable details that distinguish failures with the same code, if there are any.
    pub cause: Option<Cause>,
    /// The error of the operating system that is behind this one, if any. It selects the advice.
    pub errno: Option<i32>,
    /// The four parts of the explanation, if the error was built with `detailed`.
    pub(super) explanation: Option<serde_json::Value>,
}

impl EngineError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> EngineError {
        EngineError {
            code,
            message: message.into(),
            cause: None,
            errno: None,
            explanation: None,
        }
    }

    pub(super) fn with_cause(mut self, cause: Cause) -> EngineError {
        self.cause = Some(cause);
        self
    }

    pub(super) fn with_errno(self, errno: Option<i32>) -> EngineError {
        EngineError { errno, ..self }
    }

    /// Builds an error with a four-part explanation: what failed, why, what the operator should do,
    /// and the effect on the data. `message` has the first three. See `docs/reference/errors.md`.
    pub fn detailed(
        code: ErrorCode,
        summary: &str,
        reason: &str,
        remedy: &str,
        data_impact: &str,
    ) -> EngineError {
        EngineError {
            explanation: Some(serde_json::json!({
                "summary": summary, "reason": reason, "advice": remedy, "impact": data_impact,
            })),
            ..EngineError::new(code, format!("{summary}: {reason}; {remedy}"))
        }
    }

    /// Returns the explanation, as the JSON of an `ErrorExplanation` (ts/base/errors.ts).
    pub fn explanation_json(self) -> String {
        let parts = self.explanation;
        parts
            .unwrap_or_else(|| serde_json::json!({ "summary": self.message }))
            .to_string()
    }

    /// Builds the error for a file or directory whose format version is not the `supported` one.
    pub(super) fn unsupported_format(path: &Path, found: u32, supported: u32) -> EngineError {
        let (age, remedy) = match found < supported {
            true => (
                "an older",
                "use the version of eraft that wrote it. To move its data to this version, run `eraft export` with that version and `eraft import` with this one",
            ),
            false => (
                "a newer",
                "use the version of eraft that wrote it, or a newer one",
            ),
        };
        EngineError::detailed(
            ErrorCode::DataVersion,
            &format!("cannot read {}: it has format {found}", path.display()),
            &format!("{age} version of eraft wrote it, and this one reads only format {supported}"),
            remedy,
            "nothing was changed",
        )
    }

    pub fn closed() -> EngineError {
        EngineError::new(ErrorCode::Closed, "the storage engine is closed")
    }

    pub fn bad_request(message: impl Into<String>) -> EngineError {
        EngineError::new(ErrorCode::BadRequest, message)
    }
}

impl From<StoreError> for EngineError {
    fn from(error: StoreError) -> Self {
        let errno = match error {
            StoreError::Io { errno, .. } => errno,
            StoreError::DiskFull { .. } => Some(libc::ENOSPC),
            _ => None,
        };
        let code = ErrorCode::from_wire_code(error.error_code());
        Self {
            cause: error.is_file_damaged().then_some(Cause::StoreDamaged),
            ..Self::new(code, error.to_string()).with_errno(errno)
        }
    }
}

impl From<SnapshotError> for EngineError {
    fn from(error: SnapshotError) -> Self {
        let message = error.to_string();
        let with_code = |code| Self::new(code, message);
        match error {
            SnapshotError::Damaged { file, offset, .. } => with_code(ErrorCode::DataDamaged)
                .with_cause(Cause::SnapshotDamaged { file, offset }),
            SnapshotError::Version {
                file,
                found,
                supported,
            } => Self::unsupported_format(&file, found, supported),
            SnapshotError::Rejected { .. } => with_code(ErrorCode::BadRequest),
            SnapshotError::DiskFull { errno, .. } => {
                with_code(ErrorCode::DiskFull).with_errno(errno)
            }
            SnapshotError::Io { errno, .. } => with_code(ErrorCode::Io).with_errno(errno),
        }
    }
}

impl From<WalError> for EngineError {
    fn from(error: WalError) -> Self {
        let (code, errno) = match error {
            WalError::UnsupportedFormat { file, found } => {
                return Self::unsupported_format(&file, found, crate::wal::layout::FORMAT_VERSION);
            }
            WalError::Corrupted { .. } | WalError::Salvaged { .. } => {
                (ErrorCode::DataDamaged, None)
            }
            WalError::Io { errno, .. } if error.is_resource_exhausted() => {
                (ErrorCode::DiskFull, errno)
            }
            WalError::Io { errno, .. } => (ErrorCode::Io, errno),
            WalError::Closed => (ErrorCode::Closed, None),
            WalError::Panicked { .. } => (ErrorCode::Failed, None),
            WalError::InvalidOptions { .. } => (ErrorCode::Config, None),
            WalError::InvalidBatch { .. }
            | WalError::Compacted { .. }
            | WalError::OutOfRange { .. } => (ErrorCode::BadRequest, None),
        };
        Self::new(code, error.to_string()).with_errno(errno)
    }
}
