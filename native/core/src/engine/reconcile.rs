//! Startup reconciliation of the WAL and the store. Completes the snapshot installs, splits and
//! replica removals that a crash interrupted, before any group is reported to the caller.
//!
//! SAFETY: a group created by a split is never lost.
//! Claim:   after opening, the store has state for every group whose log starts after a split.
//! Why:     RocksDB runs without its own WAL, so a crash can lose the child's state although the
//!          child's log is already durable. A split writes the parent's and the child's state
//!          atomically, so the crash has also reverted the parent. The parent's log still contains
//!          the split entry, because a log is compacted only up to the flushed index, and is
//!          deleted only after a flush. This node has applied the split entry before, so that entry
//!          and all earlier ones are committed, and may be applied again.
//! Assumes: `engine/maintenance.rs` and `store/store.rs` flush before they discard log
//!          entries. If no log contains the split entry, `open` rejects the data directory.
//! Tested:  tests/engine/split.rs and tests/engine/remove.rs, with a power loss at every file
//!          operation.

use std::path::Path;

use super::data_dir::LOG_DIR;
use super::durable::await_durable;
use super::error::EngineError;
use super::os_error::{log_error, startup_error};
use super::replay::replay;
use super::snapshots::log_base::apply_pending_log_bases;
use crate::command::Split;
use crate::record::{self, KIND_SPLIT};
use crate::store::Store;
use crate::wal::{GroupState, Wal, WalError};

/// An open WAL and the recovered log state of each group.
pub(super) type OpenedWal = (Wal, Vec<GroupState>);
/// Takes the result of a write request to the WAL (its sequence number), and blocks until that
/// write is durable.
type AwaitDurable<'a> = dyn Fn(Result<u64, WalError>) -> Result<(), EngineError> + 'a;

/// Opens the WAL with `open_wal` and completes all interrupted operations. Blocks.
pub(super) fn open_and_reconcile(
    dir: &Path,
    store: &Store,
    stepped: bool,
    open_wal: &dyn Fn() -> Result<OpenedWal, EngineError>,
) -> Result<OpenedWal, EngineError> {
    let (mut wal, mut logs) = open_wal()?;
    loop {
        let changed = {
            let wait_durable = |submitted| {
                let action = "complete an interrupted snapshot install, split or replica removal";
                await_durable(&wal, stepped, submitted).map_err(|e| startup_error(dir, action, e))
            };
            // `apply_pending_log_bases` makes each log begin at the position that a snapshot
            // install or a split saved in the store. Both calls return true if they changed the
            // WAL. `|` rather than `||`, because both must run.
            finish_removals(store, &wal, &logs, &wait_durable)?
                | apply_pending_log_bases(store, &wal, &logs, &wait_durable)?
        };
        // Reopen the WAL, because `logs` no longer describes it.
        if changed {
            wal.close().map_err(|e| log_error(&dir.join(LOG_DIR), e))?;
            drop(wal);
            (wal, logs) = open_wal()?;
        }
        let mut rebuilt = false;
        for log in &logs {
            rebuilt |= rebuild_split_child(store, &wal, &logs, log)?;
        }
        store.take_split_children(); // clears the list; the caller gets all groups from `logs`
        // A replayed split saves a new log position in the store, so repeat after any rebuild.
        if !rebuilt {
            return Ok((wal, logs));
        }
    }
}

/// Deletes the logs of removed replicas. Returns true if there were any.
///
/// Besides unfinished removals, this covers *leftovers*: log entries of a removed group that has no
/// state in the store. A salvage can make such entries reappear. A replica that was created
/// again after the removal is never taken for a leftover, because it either has state in the store
/// or has no entries.
fn finish_removals(
    store: &Store,
    wal: &Wal,
    logs: &[GroupState],
    wait_durable: &AwaitDurable<'_>,
) -> Result<bool, EngineError> {
    let in_progress = store.unfinished_removals();
    let removed = store.removed_replicas();
    // With an intact WAL, it is the store that is outdated, and the log's term and vote must stay.
    let is_wal_damaged = logs.iter().any(|log| log.damage.is_some());
    let is_leftover = |log: &GroupState| {
        is_wal_damaged
            && log.last_index > 0
            && store.applied(log.group).index == 0
            && removed.iter().any(|(group, _)| *group == log.group)
    };
    let leftovers = logs.iter().filter(|log| is_leftover(log));
    let mut groups: Vec<u32> = leftovers.map(|log| log.group).chain(in_progress).collect();
    groups.sort_unstable();
    groups.dedup();
    for group in &groups {
        wait_durable(wal.remove_group(*group))?;
        wal.forget_salvaged_log(*group)?;
        store.finish_removal(*group)?;
    }
    Ok(!groups.is_empty())
}

/// Rebuilds the lost state of a split child by replaying its parent's log. Returns false if the
/// child already has state, or if no log contains the split entry.
fn rebuild_split_child(
    store: &Store,
    wal: &Wal,
    logs: &[GroupState],
    child: &GroupState,
) -> Result<bool, EngineError> {
    // A log can be replayed if it starts at index 1, or if the store has state for its group.
    let is_replayable =
        |log: &GroupState| log.compacted_index == 0 || store.applied(log.group).index > 0;
    if is_replayable(child) || store.is_discarded(child.group) {
        return Ok(false);
    }
    let Some(parent) = find_parent(wal, logs, child)? else {
        return Ok(false);
    };
    // The parent may itself be the child of an earlier split. The recursion ends because each step
    // moves to an earlier split.
    if !is_replayable(parent) && !rebuild_split_child(store, wal, logs, parent)? {
        return Ok(false);
    }
    // If files of the store were lost, the parent's log may no longer continue its state.
    if store.applied(parent.group).index < parent.compacted_index {
        return Ok(false);
    }
    // Apply the parent's entries up to the split entry, whose index is the child's compacted index.
    replay(wal, store, parent.group, child.compacted_index)?;
    Ok(is_replayable(child))
}

/// Returns the log that contains the split entry after which `child`'s log starts.
///
/// An I/O error fails the start. Without its parent, the child would make the store look damaged.
fn find_parent<'a>(
    wal: &Wal,
    logs: &'a [GroupState],
    child: &GroupState,
) -> Result<Option<&'a GroupState>, EngineError> {
    let index = child.compacted_index;
    let has_index = |log: &&GroupState| log.compacted_index < index && index <= log.last_index;
    for log in logs.iter().filter(has_index) {
        // A byte limit of 0 still reads one entry.
        match wal.read(log.group, index, index, 0) {
            Ok(entry) if is_split_of(child, &entry) => return Ok(Some(log)),
            Err(error @ WalError::Io { .. }) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(None)
}

fn is_split_of(child: &GroupState, entry: &[u8]) -> bool {
    record::parse_trusted(entry).is_ok_and(|record| {
        let header = record.header();
        (header.kind, header.term) == (KIND_SPLIT, child.compacted_term)
            && Split::decode(record.payload()).is_some_and(|split| split.group == child.group)
    })
}
