//! Validation errors for write batches and read requests.

use super::limits;

/// The reason why a client's request is invalid. It depends only on the request's bytes, so all
/// replicas agree on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    #[error("the key is empty")]
    KeyEmpty,
    #[error("the key has {bytes} bytes; the limit is {max}", max = limits::KEY_BYTES_MAX)]
    KeyTooLarge { bytes: usize },
    #[error("the value has {bytes} bytes; the limit is {max}")]
    ValueTooLarge { bytes: usize, max: usize },
    #[error(
        "the request is too large ({bytes} bytes, {commands} commands); split it into smaller requests"
    )]
    TooLarge { bytes: usize, commands: usize },
    #[error("malformed: {reason}")]
    Malformed { reason: &'static str },
}

impl BatchError {
    /// Returns the numeric code that `ts/base/errors.ts` defines for this error.
    pub fn error_code(self) -> u16 {
        match self {
            BatchError::KeyEmpty => 20,
            BatchError::KeyTooLarge { .. } => 21,
            BatchError::ValueTooLarge { .. } => 22,
            BatchError::TooLarge { .. } => 23,
            BatchError::Malformed { .. } => 25,
        }
    }
}

pub(super) fn malformed<T>(reason: &'static str) -> Result<T, BatchError> {
    Err(BatchError::Malformed { reason })
}
