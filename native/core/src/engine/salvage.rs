//! Makes an incomplete log consistent with the store again, so that unsafe recovery can read both
//! (`Options::salvage_log`). `log_loss.rs` keeps any node from running with the result.
//!
//! SAFETY: applied entries are never replaced by entries from the salvaged log.
//! Claim:   after opening, compacted <= applied <= last index, and the log is contiguous.
//! Why:     the store contains only committed entries. Let F be its flushed index, which at startup
//!          is also its applied index. If the recovered log has the store's term at F, it agrees
//!          with the store on all earlier entries (Raft's Log Matching property). In three cases
//!          the log is emptied and restarted after F, durably and before it is used.
//!          (1) The log ends before F.
//!          (2) It has a different term at F: an uncommitted entry whose replacement was lost in
//!              the corruption.
//!          (3) It ends at F, but the two counters that the log carries from entry to entry, the
//!              log time (`last_time`) and the next revision, come from later, lost entries.
//! Assumes: `Wal::rebase` restarts a log after the given index.
//! Tested:  tests/engine/salvage.rs.

use std::path::Path;

use super::durable::await_durable;
use super::error::EngineError;
use super::os_error::startup_error;
use crate::store::Store;
use crate::wal::{Base, GroupState, Wal};

/// Marks all of `logs` as damaged, and adds an empty one for each group that only the store has.
pub(super) fn mark_logs_as_damaged(store: &Store, logs: &mut Vec<GroupState>, reason: &str) {
    for group in store.groups() {
        if let Err(position) = logs.binary_search_by_key(&group, |log| log.group) {
            let empty = GroupState {
                group,
                ..GroupState::default()
            };
            logs.insert(position, empty);
        }
    }
    for log in logs {
        log.damage.get_or_insert_with(|| reason.to_owned());
    }
}

/// Empties each damaged log and restarts it after the store's flushed index, unless the salvaged
/// log matches the store at that index. Updates `logs` accordingly. Blocks.
pub(super) fn rebase_damaged_logs(
    dir: &Path,
    wal: &Wal,
    stepped: bool,
    store: &Store,
    logs: &mut [GroupState],
) -> Result<(), EngineError> {
    for log in logs {
        if log.damage.is_none() {
            continue;
        }
        // Restoring the child of a split replays its parent's log, and does not flush the result.
        if store.flushed_index(log.group) < store.applied(log.group).index {
            store.flush()?;
        }
        let (applied, flushed) = (store.applied(log.group), store.flushed_index(log.group));
        let (time, next_revision) = (applied.time, applied.revision + 1);
        let term_matches = term_at(log, flushed) == Some(applied.term);
        // False in case (3) above. Meaningful only if the term matches.
        let counters_match =
            flushed < log.last_index || (log.last_time, log.next_revision) == (time, next_revision);
        // Keep the log if it agrees with the store, or if there is nothing to compare: the store is
        // empty, or is behind the start of the log.
        if flushed == 0 || flushed < log.compacted_index || term_matches && counters_match {
            continue;
        }
        let base = Base {
            index: flushed,
            term: applied.term,
            time,
            next_revision,
        };
        await_durable(wal, stepped, wal.rebase(log.group, base, /* conf */ None))
            .map_err(|error| startup_error(dir, "salvage its damaged log", error))?;
        (log.compacted_index, log.compacted_term) = (flushed, applied.term);
        (log.last_index, log.last_time) = (flushed, time);
        log.next_revision = next_revision;
        log.hard_state.commit = log.hard_state.commit.max(flushed);
        // The terms and sizes of the retained entries: none remain.
        log.term_runs.clear();
        log.sizes.clear();
    }
    Ok(())
}

/// Returns the term of the entry at `index`, or `None` if it is compacted or beyond the end of the
/// log.
fn term_at(log: &GroupState, index: u64) -> Option<u64> {
    if index == log.compacted_index {
        return Some(log.compacted_term);
    }
    let &(_, term) = log.term_runs.iter().rfind(|(first, _)| *first <= index)?;
    (index <= log.last_index).then_some(term)
}
