//! Rebases a group's log after a snapshot install or a shard split. The store saves the base
//! together with the group's new state, so that a rebase which a crash has interrupted can be
//! completed at startup.

use crate::engine::error::EngineError;
use crate::snapshot::Header;
use crate::store::{AppliedPosition, KeyRange, LogBase, RealTime, Store};
use crate::wal::{Base, GroupState, HardState, Wal, WalError};

/// Submits the rebase to the WAL. Returns its WAL sequence number.
pub(in crate::engine) fn submit_log_base(
    wal: &Wal,
    group: u32,
    base: &LogBase,
) -> Result<u64, WalError> {
    let last_entry = Base {
        index: base.index,
        term: base.term,
        time: base.time,
        next_revision: base.next_revision,
    };
    wal.rebase(group, last_entry, base.conf.clone())
}

/// Completes the rebases that a crash has interrupted. `logs` is each group's state as read from
/// the WAL, and `wait_durable` blocks until a WAL write is durable. Returns true if the WAL
/// changed. `logs` is then outdated, and the caller must reopen the WAL.
///
/// A saved base is skipped if the store has applied entries after it, because the log has then
/// already been rebased.
///
/// @throws ERAFT_DATA_DAMAGED, and the errors of `wait_durable`
pub(in crate::engine) fn apply_pending_log_bases(
    store: &Store,
    wal: &Wal,
    logs: &[GroupState],
    wait_durable: &dyn Fn(Result<u64, WalError>) -> Result<(), EngineError>,
) -> Result<bool, EngineError> {
    let mut changed = false;
    for (group, base) in store.pending_log_bases()? {
        let log = logs.iter().find(|log| log.group == group);
        if store.applied(group).index <= base.index {
            if log.is_none_or(|log| log.compacted_index < base.index) {
                wait_durable(submit_log_base(wal, group, &base))?;
                changed = true;
            }
            // A replica's term must not be lower than its log's last term. A split child, and a
            // node that was restored from a backup, have no term at first. The base and the term
            // are separate writes, so a crash can leave the base without the term.
            if log.is_none_or(|log| log.hard_state.term < base.term) {
                let state = HardState {
                    term: base.term,
                    vote: None,
                    commit: base.index,
                };
                wait_durable(wal.submit_hard_state(group, state))?;
                changed = true;
            }
        }
        store.delete_log_base(group)?;
    }
    Ok(changed)
}

/// Returns how far a group has applied its log once it has installed the snapshot with this header.
pub(in crate::engine) fn applied_position_of(header: &Header) -> AppliedPosition {
    AppliedPosition {
        index: header.index,
        term: header.term,
        time: header.time,
        real_time: RealTime {
            downtime: header.downtime,
            unix_time: header.unix_time,
        },
        revision: header.revision,
        cluster_id: header.cluster_id,
    }
}

/// Returns the snapshot's key range.
pub(in crate::engine) fn key_range_of(header: &Header) -> KeyRange {
    KeyRange {
        start: header.start.clone(),
        end: header.end.clone(),
        system: header.system,
    }
}
