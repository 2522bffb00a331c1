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
        // A full disk alone is not an error, because the write may fit into the active segment.
        let is_blocked = match stepped {
            true => !wal.step(),
            false => {
                std::thread::sleep(POLL_INTERVAL);
                wal.is_blocked_by_full_disk()
            }
        };
        // A failure is reported by the next iteration.
        if is_blocked && wal.durable_seq() < wal_seq && wal.failure().is_none() {
            return Err(match !stepped || wal.progress().disk_full {
                true => EngineError::new(ErrorCode::DiskFull, "no disk space left for the log")
                    .with_errno(Some(libc::ENOSPC)),
                false => EngineError::new(ErrorCode::Failed, "the log is making no progress"),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::sys::MemoryFileSystem;
    use crate::wal::{HardState, WalOptions};

    const SEGMENT_BYTES: u64 = 64 * 1024;

    #[test]
    fn on_a_full_disk_only_a_write_that_does_not_fit_fails() {
        for stepped in [true, false] {
            let fs = Arc::new(MemoryFileSystem::new());
            fs.set_capacity(Some(SEGMENT_BYTES * 3 / 2));
            let mut options = WalOptions::stepped(SEGMENT_BYTES);
            options.threads = !stepped;
            let (wal, _) = Wal::open(fs, Path::new("/log"), options, Arc::new(|| ())).unwrap();
            while !wal.progress().disk_full {
                assert!(wal.failure().is_none());
                match stepped {
                    true => assert!(wal.step() || wal.progress().disk_full),
                    false => std::thread::yield_now(),
                }
            }
            let save_term = |term| {
                let state = HardState {
                    term,
                    ..HardState::default()
                };
                await_durable(&wal, stepped, wal.submit_hard_state(/* group */ 1, state))
            };

            save_term(1).unwrap();

            let error = (2..SEGMENT_BYTES).find_map(|term| save_term(term).err());
            assert_eq!(error.unwrap().code, ErrorCode::DiskFull);
        }
    }
}
