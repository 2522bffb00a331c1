//! Makes a corrupt log consistent with the store again, when a data directory is opened for log
//! repair.
//!
//! SAFETY: applied entries are never requested again, and never replaced by entries from the
//! recovered log.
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
//!          Separately, the hard state is raised to the term of entry F, which the node must have
//!          seen. Any vote in that term is forgotten, so the replica consults its peers before it
//!          votes again.
//! Assumes: `Wal::rebase` restarts a log after the given index; a replica that is reported as
//!          damaged neither votes nor acknowledges until it is repaired.
//! Tested:  tests/engine/repair.rs.

use std::collections::BTreeSet;
use std::path::Path;

use super::durable::await_durable;
use super::error::EngineError;
use super::os_error::startup_error;
use crate::store::Store;
use crate::wal::{Base, GroupState, Wal, WalError};

/// Empties each damaged log and restarts it after the store's flushed index, unless the recovered
/// log matches the store at that index. Updates `logs` accordingly. Returns the groups in cases (1)
/// and (2) above, whose log lacked the flushed entry. Blocks.
pub(super) fn rebase_damaged_logs(
    dir: &Path,
    wal: &Wal,
    stepped: bool,
    store: &Store,
    logs: &mut [GroupState],
) -> Result<BTreeSet<u32>, EngineError> {
    let mut groups_lacking_flushed_entry = BTreeSet::new();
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
        let wait_durable = |submitted: Result<u64, WalError>| {
            let action = "prepare its damaged log for repair";
            await_durable(wal, stepped, submitted).map_err(|e| startup_error(dir, action, e))
        };
        if log.hard_state.term < applied.term {
            (log.hard_state.term, log.hard_state.vote) = (applied.term, None);
            wait_durable(wal.submit_hard_state(log.group, log.hard_state))?;
        }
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
        wait_durable(wal.rebase(log.group, base, /* conf */ None))?;
        (log.compacted_index, log.compacted_term) = (flushed, applied.term);
        (log.last_index, log.last_time) = (flushed, time);
        log.next_revision = next_revision;
        log.hard_state.commit = log.hard_state.commit.max(flushed);
        // The terms and sizes of the retained entries: none remain.
        log.term_runs.clear();
        log.sizes.clear();
        if !term_matches {
            groups_lacking_flushed_entry.insert(log.group);
        }
    }
    Ok(groups_lacking_flushed_entry)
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
