//! Restarts a group's log after a snapshot install or a shard split. The *log base* is the entry
//! after which the log starts. The store (RocksDB) saves the base together with the group's new
//! state, so that after a crash the log can still be restarted at startup.

use crate::engine::core::store_error;
use crate::engine::error::{EngineError, ErrorCode};
use crate::snapshot::Header;
use crate::store::{AppliedPosition, KeyRange, LogBase, Store};
use crate::wal::{Batch, GroupState, HardState, Wal, WalError};

/// Restarts the group's log after `base`. Returns the WAL sequence number, by which the WAL reports
/// when that is durable.
pub(in crate::engine) fn submit_log_base(
    wal: &Wal,
    group: u32,
    base: &LogBase,
) -> Result<u64, WalError> {
    let conf = base.conf();
    wal.rebase(
        group,
        base.index,
        base.term,
        base.time,
        base.next_revision,
        conf,
    )
}

/// Restarts the logs whose bases a crash left pending in the store. Returns true if the WAL
/// changed, in which case `logs`, the state that was read from it, is outdated and the caller must
/// reopen it. `wait_durable` blocks until a WAL write is durable.
///
/// A saved base is skipped if the store has applied entries after it, because the log has then
/// already been restarted.
///
/// @throws ERAFT_DATA_DAMAGED, and the errors of `wait_durable`
pub(in crate::engine) fn apply_pending_log_bases(
    store: &Store,
    wal: &Wal,
    logs: &[GroupState],
    wait_durable: &dyn Fn(Result<u64, WalError>) -> Result<(), EngineError>,
) -> Result<bool, EngineError> {
    let mut changed = false;
    for (group, encoded_base) in store.pending_log_bases().map_err(|e| store_error(&e))? {
        let base = LogBase::decode(&encoded_base).ok_or_else(|| {
            let message =
                format!("cannot decode the log base that the store saved for group {group}");
            EngineError::new(ErrorCode::DataDamaged, message)
        })?;
        let log = logs.iter().find(|log| log.group == group);
        let is_log_before_base = log.is_none_or(|log| log.compacted_index < base.index);
        if is_log_before_base && store.applied(group).index <= base.index {
            wait_durable(submit_log_base(wal, group, &base))?;
            // A replica's term must not be lower than its log's last term. A node that was restored
            // from a backup has no term yet.
            if log.is_none_or(|log| log.hard_state.term < base.term) {
                let state = HardState {
                    term: base.term,
                    vote: 0, // no vote
                    commit: base.index,
                };
                wait_durable(wal.submit(Batch {
                    hard_states: vec![(group, state)],
                    ..Batch::default()
                }))?;
            }
            changed = true;
        }
        store.delete_log_base(group).map_err(|e| store_error(&e))?;
    }
    Ok(changed)
}

/// Returns the applied position that results from installing the snapshot.
pub(in crate::engine) fn applied_position_of(header: &Header) -> AppliedPosition {
    AppliedPosition {
        index: header.index,
        term: header.term,
        time: header.time,
        revision: header.revision,
        cluster_id: header.cluster_id,
    }
}

/// Returns the snapshot's key range. `system` marks a range of cluster metadata instead of client
/// keys.
pub(in crate::engine) fn key_range_of(header: &Header) -> KeyRange {
    KeyRange {
        start: header.start.clone(),
        end: header.end.clone(),
        system: header.system,
    }
}
