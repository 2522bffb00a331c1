//! Synchronously replays a Raft group's log into a store that no other thread is using.

use super::error::{EngineError, ErrorCode};
use crate::record;
use crate::store::{ApplyMode, Store, StoreError};
use crate::wal::{Wal, WalError};

/// The bytes of log entries that are read and applied at a time.
pub(super) const READ_BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Applies the group's entries from its applied index + 1 up to `last_index`.
///
/// @throws ERAFT_DATA_DAMAGED, ERAFT_CANNOT_APPLY, ERAFT_IO, ERAFT_DISK_FULL
pub(super) fn replay(
    wal: &Wal,
    store: &Store,
    group: u32,
    last_index: u64,
) -> Result<(), EngineError> {
    let mode = ApplyMode {
        // No client waits for the results of these commands.
        wants_results: false,
        // Wait for RocksDB stalls and disk reads instead of failing.
        no_slowdown: false,
    };
    let mut next_index = store.applied(group).index + 1;
    while next_index <= last_index {
        let entries = wal.read(group, next_index, last_index, READ_BATCH_BYTES);
        let entries = entries.map_err(|error| match error {
            WalError::Io { .. } => error.into(),
            _ => replay_error(next_index, ErrorCode::DataDamaged, &error.to_string()),
        })?;
        // The WAL has verified the checksums.
        let mut records = record::records_without_checksum_check(&entries).map_while(Result::ok);
        let applied = store
            .apply(
                group,
                &mut records,
                mode,
                /* results */ &mut Vec::new(),
            )
            .map_err(|error| match error {
                StoreError::InvalidEntry { .. } => {
                    replay_error(next_index, ErrorCode::CannotApply, &error.to_string())
                }
                other => EngineError::from(other),
            })?;
        if applied.index < next_index {
            return Err(replay_error(
                next_index,
                ErrorCode::DataDamaged,
                "the entry is missing",
            ));
        }
        next_index = applied.index + 1;
    }
    Ok(())
}

fn replay_error(from: u64, code: ErrorCode, reason: &str) -> EngineError {
    EngineError::detailed(
        code,
        &format!("cannot replay the log from entry {from}"),
        reason,
        "use the newest version of eraft that this node has run; if the log is corrupt, use another surviving node or a backup",
        "nothing was changed",
    )
}
