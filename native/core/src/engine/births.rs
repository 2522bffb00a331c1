//! Groups that splits have made here: their logs begin behind the split, and the host is told.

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
    /// Those that nobody has taken.
    pub fn take(&self) -> Vec<Birth> {
        std::mem::take(&mut self.untold.lock())
    }
}

/// Whether the store has a group that nobody has taken. The store shows a split a moment before `publish` runs: whoever has seen the
/// shorter range of the old group, and asks then, hears of the new one.
pub(super) fn are_untold(core: &Core) -> bool {
    let untold = core.births.untold.lock();
    !untold.is_empty() || core.store.has_births()
}

/// Takes over what the store has made. To be called after each write, before the old group counts as applied: whoever sees that finds
/// the new one.
///
/// The log may have its base on disk some time later. Everything that is submitted for the group stands behind it; and
/// a crash before that finds the base noted in the store.
pub(super) fn publish(core: &Core) -> Result<(), EngineError> {
    // Held throughout: for `are_untold`, a birth is with the store or here.
    let mut untold = core.births.untold.lock();
    for birth in core.store.take_births() {
        let begun = begin_log(core, &birth);
        let overtaken = core.store.applied(birth.group).index > birth.applied.index;
        match begun {
            // A snapshot was installed meanwhile; or the replica was removed again.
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
    // A replica that had no state may have voted already. What it has promised stays.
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
            Err(WalError::Invalid { .. }) => {} // a newer one is on its way
            submitted => drop(submitted?),
        }
    }
    Ok(())
}

fn failed(birth: &Birth, error: &WalError) -> EngineError {
    EngineError::told(
        ErrorCode::Failed,
        &format!(
            "the log of group {}, which a split has made, cannot begin, and this replica has stopped",
            birth.group
        ),
        &error.to_string(),
        "check the disk, then start the replica again: opening the folder goes on with it",
        "no confirmed write was lost",
    )
}
