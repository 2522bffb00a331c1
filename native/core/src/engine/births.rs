//! Finishes splits that the store has applied: starts each child's log after the split entry, and
//! reports the child to the multi-Raft layer.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::core::Core;
use super::error::{EngineError, ErrorCode};
use super::snapshots::submit_base;
use crate::store::{Birth, LogBase};
use crate::wal::{Batch, HardState, WalError};

#[derive(Default)]
pub(crate) struct Births {
    untold: Mutex<Vec<Birth>>,
    pub count: AtomicU64,
}

impl Births {
    /// Takes the children that have not been reported yet.
    pub fn take(&self) -> Vec<Birth> {
        std::mem::take(&mut self.untold.lock())
    }
}

/// Returns true if a split has created a child that has not been reported yet. This includes
/// children that are still with the store, which exposes a split just before `publish_children`
/// runs. A caller that has seen the parent's shortened range therefore always learns of the child.
pub(super) fn are_untold(core: &Core) -> bool {
    let untold = core.births.untold.lock();
    !untold.is_empty() || core.store.has_births()
}

/// Takes the new split children from the store and starts their logs. Call it after each store
/// write and before advancing the parent's applied index, so that a thread that sees that index
/// also finds the child.
///
/// The child's log base may become durable later. This is safe because later submissions for the
/// child are ordered after it, and the store keeps a copy of the base for crash recovery.
pub(super) fn publish(core: &Core) -> Result<(), EngineError> {
    // Hold the lock throughout, so that `has_unreported_child` always finds a child either in the
    // store or in this list.
    let mut untold = core.births.untold.lock();
    for birth in core.store.take_births() {
        let begun = begin_log(core, &birth);
        let overtaken = core.store.applied(birth.group).index > birth.applied.index;
        match begun {
            // The child has since installed a snapshot or been removed.
            Err(WalError::Invalid { .. }) if overtaken => continue,
            Err(WalError::Closed) => return Err(EngineError::closed()),
            Err(error) => return Err(failed(&birth, &error)),
            Ok(()) => {}
        }
        let log = core.wal.group(birth.group);
        let last = log.map_or(0, |log| log.last_index);
        let conf = (birth.applied.index, birth.conf.clone());
        let conf = Some(conf).filter(|(_, conf)| !conf.is_empty());
        core.group(birth.group)
            .installed(&birth.applied, conf, last);
        untold.push(birth);
        core.births.count.fetch_add(1, Ordering::Release);
        core.listeners.wake_all();
    }
    Ok(())
}

fn begin_log(core: &Core, birth: &Birth) -> Result<(), WalError> {
    let Birth {
        group,
        applied,
        conf,
        ..
    } = birth;
    let base = LogBase::behind(applied, (applied.index, conf.clone()));
    submit_base(&core.wal, *group, &base)?;
    // The child's replica may have voted before it had any state. Never overwrite that vote.
    let known = core.wal.durable_group(*group).unwrap_or_default();
    if known.hard_state.term < applied.term {
        let state = HardState {
            term: applied.term,
            vote: 0,
            commit: applied.index,
        };
        let submitted = core.wal.submit(Batch {
            hard_states: vec![(*group, state)],
            ..Batch::default()
        });
        match submitted {
            Err(WalError::Invalid { .. }) => {} // a newer hard state is already queued
            submitted => drop(submitted?),
        }
    }
    Ok(())
}

fn failed(birth: &Birth, error: &WalError) -> EngineError {
    EngineError::told(
        ErrorCode::Failed,
        &format!(
            "cannot start the log of group {}, created by a split; this node has stopped",
            birth.group
        ),
        &error.to_string(),
        "check the disk, then restart the node; the split resumes at startup",
        "no acknowledged write was lost",
    )
}
