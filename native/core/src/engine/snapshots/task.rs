//! What the long-running tasks of the snapshot thread report after each step.

use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::reserve::DiskSpace;
use crate::store::StoreError;

/// The outcome of one step of the worker.
pub(super) enum StepOutcome {
    Progress,
    /// This many bytes of keys and values were written to the store.
    Wrote(usize),
    /// There is work, but it cannot proceed now.
    RetryLater,
    Idle,
}

/// Schedules a retry if the disk is full, and returns any other error.
pub(super) fn retry_if_disk_full(
    disk_space: &DiskSpace,
    error: StoreError,
) -> Result<Option<StepOutcome>, EngineError> {
    if !matches!(error, StoreError::DiskFull { .. }) {
        return Err(error.into());
    }
    disk_space.set_store_full(true);
    Ok(Some(StepOutcome::RetryLater))
}

pub(super) fn busy_error(message: &str) -> EngineError {
    EngineError::new(ErrorCode::Overloaded, message)
}
