//! Blocking wait for WAL durability, used only while a data directory is being opened.

use std::time::Duration;

use super::error::{EngineError, ErrorCode};
use crate::wal::{Wal, WalError};

const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// Blocks until the submission is durable. In stepped mode, drives the WAL on the calling thread.
///
/// @throws ERAFT_IO, ERAFT_DISK_FULL
pub(super) fn await_durable(
    wal: &Wal,
    stepped: bool,
    submitted: Result<u64, WalError>,
) -> Result<(), EngineError> {
    let ticket = submitted.map_err(|e| EngineError::new(ErrorCode::Io, e.to_string()))?;
    while wal.durable() < ticket {
        if let Some(error) = wal.failure() {
            return Err(EngineError::new(ErrorCode::Io, error.to_string()));
        }
        if wal.progress().disk_full {
            let why = "no disk space left for the log";
            return Err(EngineError::new(ErrorCode::DiskFull, why));
        }
        if !stepped {
            std::thread::sleep(LOOK_AGAIN);
        } else if !wal.step() && wal.failure().is_none() && !wal.progress().disk_full {
            return Err(EngineError::new(ErrorCode::Failed, "the log is making no progress"));
        }
    }
    Ok(())
}
