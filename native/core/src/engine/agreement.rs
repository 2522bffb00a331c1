//! Log and store of a folder agree again, after whatever a crash has interrupted. Before that, nobody is told of any group.
//!
//! SAFETY: a group that a split has made is never lost.
//! Claim:   an opened folder has a state for every group whose log goes on from one.
//! Why:     a crash may take the state of such a group, since RocksDB keeps no log, while the group's own log is on disk already. Both
//!          states of a split are in one write, so the crash has taken the other group's as well, and that one's log still
//!          has the split: logs are cut behind what is flushed alone, and a removal flushes first. The split was applied
//!          here before, so it is committed, and so is everything in front of it: it is applied again.
//! Rests:   `engine/upkeep.rs`, `store/removal.rs`; where nobody's log has such a record, `open` refuses the folder.
//! Checked: tests/engine/split.rs, tests/engine/remove.rs: the power fails at every file operation.

use std::path::Path;

use super::core::store_error;
use super::durable::await_durable;
use super::error::{EngineError, ErrorCode};
use super::open::{LOG_FOLDER, log_error};
use super::replay::replay;
use super::snapshots::{remove_files, settle};
use crate::command::Split;
use crate::record::{self, KIND_SPLIT};
use crate::store::Store;
use crate::sys::FileSystem;
use crate::wal::{GroupState, Wal, WalError};

/// An open log, and what it holds.
pub(super) type Opened = (Wal, Vec<GroupState>);
type Durable<'a> = dyn Fn(Result<u64, WalError>) -> Result<(), EngineError> + 'a;

/// Opens the log, and completes what was interrupted. Blocks.
pub(super) fn reach(
    fs: &dyn FileSystem,
    dir: &Path,
    store: &Store,
    stepped: bool,
    open: &dyn Fn() -> Result<Opened, EngineError>,
) -> Result<Opened, EngineError> {
    let (mut wal, mut logs) = open()?;
    loop {
        let changed = {
            let durable = |submitted| {
                await_durable(&wal, stepped, submitted).map_err(|error| interrupted(dir, &error))
            };
            finish_removals(fs, dir, (store, &wal), &logs, &durable)?
                | settle(store, &wal, &logs, &durable)?
        };
        if changed {
            wal.close()
                .map_err(|e| log_error(&dir.join(LOG_FOLDER), &e))?;
            drop(wal);
            (wal, logs) = open()?;
        }
        let mut revived = false;
        for log in &logs {
            revived |= revive(store, &wal, &logs, log)?;
        }
        store.take_births(); // they are among the groups that opening tells of
        if !revived {
            return Ok((wal, logs));
        }
    }
}

/// The logs of replicas that were removed go. True: one has gone.
///
/// A group that has come back since has a state, or a vote alone. What else there is of one with a tombstone is of the
/// removed replica: a damage has brought it back.
fn finish_removals(
    fs: &dyn FileSystem,
    dir: &Path,
    (store, wal): (&Store, &Wal),
    logs: &[GroupState],
    durable: &Durable<'_>,
) -> Result<bool, EngineError> {
    let underway = store.removals_underway();
    let removed = store.removed();
    let is_left = |log: &GroupState| {
        log.last_index > 0
            && store.applied(log.group).index == 0
            && removed.iter().any(|(group, _)| *group == log.group)
    };
    let left = logs.iter().filter(|log| is_left(log));
    let mut groups: Vec<u32> = left.map(|log| log.group).chain(underway).collect();
    groups.sort_unstable();
    groups.dedup();
    for group in &groups {
        durable(wal.forget(*group))?;
        wal.forget_damage(*group)
            .map_err(|e| EngineError::new(ErrorCode::Io, e.to_string()))?;
        remove_files(fs, dir, *group)?;
        store.finish_removal(*group).map_err(|e| store_error(&e))?;
    }
    Ok(!groups.is_empty())
}

/// Makes the state of a group again whose log begins behind a split, if it is gone. False: nothing was to be done, or nobody's log has
/// the split.
fn revive(
    store: &Store,
    wal: &Wal,
    logs: &[GroupState],
    lost: &GroupState,
) -> Result<bool, EngineError> {
    let has_state =
        |log: &GroupState| log.compacted_index == 0 || store.applied(log.group).index > 0;
    if has_state(lost) {
        return Ok(false);
    }
    let Some(parent) = logs.iter().find(|log| has_made(wal, log, lost)) else {
        return Ok(false);
    };
    // It may have been made by a split itself: one that stands before this one, so that this comes to an end.
    if !has_state(parent) && !revive(store, wal, logs, parent)? {
        return Ok(false);
    }
    replay(wal, store, parent.group, lost.compacted_index)?;
    Ok(has_state(lost))
}

/// Whether the log holds the split behind which the other one begins.
fn has_made(wal: &Wal, log: &GroupState, other: &GroupState) -> bool {
    let index = other.compacted_index;
    if index <= log.compacted_index || index > log.last_index {
        return false;
    }
    let Ok(bytes) = wal.read(log.group, index, index, 0) else {
        return false;
    };
    record::records_trusted(&bytes).flatten().any(|record| {
        let header = record.header();
        let split = (header.kind == KIND_SPLIT).then(|| Split::decode(record.payload()));
        header.term == other.compacted_term
            && split
                .flatten()
                .is_some_and(|split| split.group == other.group)
    })
}

fn interrupted(dir: &Path, error: &EngineError) -> EngineError {
    EngineError::told(
        error.code,
        &format!(
            "cannot open {}: a snapshot was being installed, or a group split or removed, and that cannot be completed",
            dir.display()
        ),
        &error.message,
        "check the device and free space, then open again",
        "the new state is complete, and nothing is served before the log follows it",
    )
}
