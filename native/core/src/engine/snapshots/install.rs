//! A received snapshot in place of what a group has: store and log together, or neither.
//!
//! SAFETY: an installation happens entirely or not at all, whenever the power fails.
//! Claim:   an opened folder has the old state and the old log, or the snapshot's state and a log that begins behind it.
//! Why:     the snapshot is written beside the old state, and verified to its last byte meanwhile. Then one row of the store makes
//!          it the group's state; a note in the same write says where the log is to begin. When both are on disk, the log is cut;
//!          when that is, the note goes. Who opens a folder with a note cuts the log again, which comes to the same end
//!          however often it is done. Nothing is appended or applied between the two: apply is excluded, and the host is
//!          told only behind the last step.
//! Rests:   `store/replace.rs`; the log keeps what follows an entry that it holds with the same term, and drops everything else
//!          (`Wal::rebase`).
//! Checked: tests/snapshot/crash.rs, where the power fails at every file operation and between any two steps.
//!
//! SAFETY: an older snapshot never wins.
//! Claim:   what is applied never goes back.
//! Why:     `begin` refuses an index that is evaluated, and asks again when apply is excluded.
//! Checked: tests/engine/install_refused.rs, `an_older_snapshot_changes_nothing` and the test behind it.

use std::path::Path;
use std::sync::atomic::Ordering;

use super::base::{applied_of, scope_of, submit_base};
use super::{Asker, Task, Turn, Work, busy, file, is_unreadable, snapshot_error};
use crate::engine::births;
use crate::engine::cause::Cause;
use crate::engine::core::{Core, store_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::identity::Identity;
use crate::snapshot::{CONF_BYTES_MAX, Header, Place, Reader, SnapshotError};
use crate::store::{LogBase, Store, StoreError, Successor};

pub(super) struct Installing {
    group: u32,
    base: LogBase,
    reader: Reader,
    successor: Successor,
    stage: Stage,
}

/// What comes next.
enum Stage {
    /// The parts are read, verified and written, one at a time; `read` is a part whose rows are not written yet.
    Fill {
        read: bool,
        last: bool,
    },
    /// Apply comes to an end, and is shut out.
    Exclude,
    /// The new state takes the place of the old one. From here on there is no way back.
    Succeed,
    Rebase,
    /// Until this ticket is durable.
    LogDurable(u64),
}

impl Installing {
    pub(super) fn group(&self) -> u32 {
        self.group
    }
}

pub(super) fn begin(
    core: &Core,
    work: &mut Work,
    place: Place,
    conf: Option<(u64, Vec<u8>)>,
    asker: Asker,
) {
    let group = place.0;
    if !matches!(work.task_of(group), None | Some(Task::Make(_))) {
        return asker.tell(Err(&busy("the group is being installed or removed")));
    }
    match prepare(core, place, conf) {
        Ok(installing) => {
            // The one that is being made would be older than what is there then.
            let making = work
                .tasks
                .iter()
                .position(|(task, _)| task.group() == group);
            if let Some((Task::Make(making), asker)) = making.and_then(|at| work.tasks.remove(at)) {
                making.abandon(core);
                asker.tell(Err(&busy("a snapshot is going to be installed")));
            }
            work.tasks
                .push_back((Task::Install(Box::new(installing)), asker));
        }
        Err(error) => asker.tell(Err(&error)),
    }
}

fn prepare(
    core: &Core,
    place: Place,
    conf: Option<(u64, Vec<u8>)>,
) -> Result<Installing, EngineError> {
    let (group, index, _) = place;
    refuse_older(core, group, index)?;
    let path = file(&core.dir, place);
    let reader = Reader::open(&*core.fs, &path).map_err(|error| refused(core, place, &error))?;
    let header = reader.header();
    let conf = conf.unwrap_or_else(|| (header.conf_index, header.conf.clone()));
    if conf.1.len() > CONF_BYTES_MAX || conf.0 > index {
        return Err(EngineError::bad_request(
            "no snapshot has such a membership",
        ));
    }
    check_header(header, place, &core.identity.lock(), &path)?;
    Ok(Installing {
        group,
        base: LogBase {
            next_revision: header.next_revision,
            ..LogBase::behind(&applied_of(header), conf)
        },
        reader,
        successor: core.store.successor(),
        stage: Stage::Fill {
            read: false,
            last: false,
        },
    })
}

/// What cannot be read is not tried again: another snapshot is asked for.
fn refused(core: &Core, place: Place, error: &SnapshotError) -> EngineError {
    if is_unreadable(error) {
        core.snapshots
            .change(|catalog| catalog.drop_damaged_state(place));
    }
    snapshot_error(error)
}

fn refuse_older(core: &Core, group: u32, index: u64) -> Result<(), EngineError> {
    let evaluated = core.group(group).evaluated.load(Ordering::Acquire);
    if index > evaluated {
        return Ok(());
    }
    Err(EngineError::bad_request(format!(
        "a snapshot of index {index} is not installed where {evaluated} is applied"
    )))
}

/// Is this the snapshot that was asked for, and may this replica have it?
fn check_header(
    header: &Header,
    asked: Place,
    identity: &Identity,
    path: &Path,
) -> Result<(), EngineError> {
    if (header.group, header.index, header.term) != asked {
        return Err(EngineError::new(
            ErrorCode::DataDamaged,
            format!("{} is another snapshot than its name says", path.display()),
        ));
    }
    if header.founders != identity.founders {
        return Err(EngineError::new(
            ErrorCode::DataMismatch,
            format!("{} is a snapshot of another cluster", path.display()),
        ));
    }
    Ok(())
}

/// One step of it.
pub(super) fn turn(
    core: &Core,
    work: &mut Work,
    mut installing: Box<Installing>,
    asker: Asker,
) -> Turn {
    match advance(core, &mut installing) {
        Ok(Some(turn)) => {
            work.tasks.push_back((Task::Install(installing), asker));
            turn
        }
        Ok(None) => {
            asker.tell(Ok(&[]));
            Turn::Done
        }
        Err(error) => {
            core.applying.readmit(installing.group);
            match installing.stage {
                Stage::Fill { .. } | Stage::Exclude => core.store.give_up(installing.successor),
                _ => core.fail(failed(&installing.base, &error)),
            }
            asker.tell(Err(&error));
            Turn::Done
        }
    }
}

/// None: it is done. An error ends it.
fn advance(core: &Core, installing: &mut Installing) -> Result<Option<Turn>, EngineError> {
    let Installing {
        group,
        base,
        reader,
        successor,
        stage,
    } = installing;
    let group = *group;
    let next = match stage {
        Stage::Fill { read, last } => {
            if !*read {
                *last = reader
                    .check_next(&mut |(key, value)| Store::is_row(key, value))
                    .map_err(|error| refused(core, (group, base.index, base.term), &error))?;
                *read = true;
            }
            let added = core.store.add_rows(successor, &mut reader.rows().flatten());
            if let Err(error) = added {
                return wait_for_space(core, &error);
            }
            core.upkeep.stored(core);
            let rows = reader.rows().flatten();
            let bytes = rows.map(|(key, value)| key.len() + value.len()).sum();
            *stage = match last {
                true => Stage::Exclude,
                false => Stage::Fill {
                    read: false,
                    last: false,
                },
            };
            return Ok(Some(Turn::Wrote(bytes)));
        }
        Stage::Exclude => {
            if !core.applying.exclude(group) {
                return Ok(Some(Turn::Later));
            }
            refuse_older(core, group, base.index)?;
            Stage::Succeed
        }
        Stage::Succeed => {
            let header = reader.header();
            let (scope, applied) = (scope_of(header), applied_of(header));
            let note = base.encode();
            let succeeded = core.store.succeed(group, successor, scope, applied, &note);
            if let Err(error) = succeeded {
                return wait_for_space(core, &error);
            }
            births::publish(core)?;
            Stage::Rebase
        }
        Stage::Rebase => {
            let ticket = submit_base(&core.wal, group, base);
            Stage::LogDurable(
                ticket.map_err(|e| EngineError::new(ErrorCode::Failed, e.to_string()))?,
            )
        }
        Stage::LogDurable(ticket) => {
            if core.wal.durable() < *ticket {
                core.check()?;
                return Ok(Some(Turn::Later));
            }
            let _ = core.store.forget_note(group); // one that stays is found to be done
            publish(core, group, base, reader.header());
            return Ok(None);
        }
    };
    *stage = next;
    Ok(Some(Turn::Done))
}

/// A full disk is no failure: the same is tried again.
fn wait_for_space(core: &Core, error: &StoreError) -> Result<Option<Turn>, EngineError> {
    if !matches!(error, StoreError::DiskFull { .. }) {
        return Err(store_error(error));
    }
    core.set_store_full(true);
    Ok(Some(Turn::Later))
}

/// It is the state of this replica from here on: apply goes on behind it.
fn publish(core: &Core, group: u32, base: &LogBase, header: &Header) {
    let log = core.wal.group(group);
    core.group(group).installed(
        &applied_of(header),
        base.conf(),
        log.map_or(0, |log| log.last_index),
    );
    core.set_store_full(false);
    core.applying.readmit(group);
    core.upkeep.ask_truncate(group);
    core.upkeep.apply_runs.fetch_add(1, Ordering::Relaxed);
}

fn failed(base: &LogBase, error: &EngineError) -> EngineError {
    EngineError::told(
        ErrorCode::Failed,
        &format!(
            "a snapshot of index {} could not be installed, and this replica has stopped",
            base.index
        ),
        &error.message,
        "check the device and its file system, then start again: opening the folder goes on with the installation",
        "what this replica had is in the snapshot, or as it was",
    ).with_cause(Cause::SnapshotInstallFailed)
}
