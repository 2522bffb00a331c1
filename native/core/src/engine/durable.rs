//! Blocking wait for WAL durability, used only while a data directory is being opened.

use std::time::Duration;

use super::error::{EngineError, ErrorCode};
use crate::wal::{Wal, WalError};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Blocks until a write that was submitted to the WAL is durable. `submitted` is the result of the
/// submitting call: the write's WAL sequence number, or an error. In stepped mode, the WAL is
/// driven on the calling thread.
///
/// @throws ERAFT_IO, ERAFT_DISK_FULL
pub(super) fn await_durable(
    wal: &Wal,
    stepped: bool,
    submitted: Result<u64, WalError>,
) -> Result<(), EngineError> {
    let wal_seq = submitted?;
    while wal.durable_seq() < wal_seq {
        if let Some(error) = wal.failure() {
            return Err(error.into());
        }
        if wal.progress().disk_full {
            let message = "no disk space left for the log";
            return Err(
                EngineError::new(ErrorCode::DiskFull, message).with_errno(Some(libc::ENOSPC))
            );
        }
        // `wal.step` returns false if it had no work. A failure or a full disk is reported by the
        // next iteration.
        if !stepped {
            std::thread::sleep(POLL_INTERVAL);
        } else if !wal.step() && wal.failure().is_none() && !wal.progress().disk_full {
            return Err(EngineError::new(
                ErrorCode::Failed,
                "the log is making no progress",
            ));
        }
    }
    Ok(())
}
