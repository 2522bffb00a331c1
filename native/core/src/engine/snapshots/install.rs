//! Installs a received snapshot, replacing a group's state and log atomically.
//!
//! SAFETY: an install is all or nothing, even on power loss.
//! Claim:   after opening, the group has either its old state and old log, or the snapshot's state
//!          and a log that starts after it.
//! Why:     the snapshot is loaded into a new keyspace and fully verified on the way. One store
//!          write then makes that keyspace current and saves the new log base. Once that write is
//!          durable, the log is rebased; once the rebase is durable, the saved base is deleted. If
//!          startup finds a saved base, it repeats the rebase, which is idempotent. Nothing is
//!          appended or applied in between: apply is suspended, and the caller gets its response
//!          only after the last step.
//! Assumes: `store/replace.rs`; `Wal::rebase` keeps the entries after the base if the log has the
//!          base entry with the same term, and drops all entries otherwise.
//! Tested:  tests/snapshot/crash.rs, with a power loss at every file operation and between any two
//!          steps.
//!
//! SAFETY: an older snapshot never replaces newer state.
//! Claim:   the applied index never decreases.
//! Why:     `begin` rejects an index that is already executed, and the check is repeated once apply
//!          is suspended.
//! Tested:  tests/engine/install_refused.rs, `an_older_snapshot_changes_nothing` and the test after
//!          it.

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

/// The next step of an install, in order.
enum Stage {
    /// Reads, verifies and writes one part at a time. `has_pending_part` is true if a part has been
    /// read but its rows are not yet written.
    Fill {
        read: bool,
        last: bool,
    },
    /// Waits for the group's apply work to finish, then suspends it.
    Exclude,
    /// Makes the new state current. A failure from here on stops the engine.
    Succeed,
    Rebase,
    /// Waits until this WAL sequence number is durable.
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
        return asker.tell(Err(&busy("a snapshot install or removal of this group is in progress")));
    }
    match prepare(core, place, conf) {
        Ok(installing) => {
            // Cancel a snapshot that is being created, because it would be older than the installed
            // state.
            let making = work
                .tasks
                .iter()
                .position(|(task, _)| task.group() == group);
            if let Some((Task::Make(making), asker)) = making.and_then(|at| work.tasks.remove(at)) {
                making.abandon(core);
                asker.tell(Err(&busy("snapshot creation was cancelled by a snapshot install")));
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
            "invalid snapshot configuration: it is too large, or its index is after the snapshot's",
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

/// Drops an unreadable snapshot from the catalog, so that a new one is requested, and converts the
/// error.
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
        "cannot install a snapshot at index {index}: index {evaluated} is already applied"
    )))
}

/// Checks that the header matches the requested snapshot and this node's cluster.
fn check_header(
    header: &Header,
    asked: Place,
    identity: &Identity,
    path: &Path,
) -> Result<(), EngineError> {
    if (header.group, header.index, header.term) != asked {
        return Err(EngineError::new(
            ErrorCode::DataDamaged,
            format!("the header of {} does not match its file name", path.display()),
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

/// Runs one step of the install, then requeues the task or responds.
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

/// Runs the current stage. Returns `None` when the install is complete. An error ends the install.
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
            let _ = core.store.forget_note(group); // startup ignores a stale base
            publish(core, group, base, reader.header());
            return Ok(None);
        }
    };
    *stage = next;
    Ok(Some(Turn::Done))
}

/// Schedules a retry if the disk is full, and returns any other error.
fn wait_for_space(core: &Core, error: &StoreError) -> Result<Option<Turn>, EngineError> {
    if !matches!(error, StoreError::DiskFull { .. }) {
        return Err(store_error(error));
    }
    core.set_store_full(true);
    Ok(Some(Turn::Later))
}

/// Publishes the installed state and resumes apply.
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
            "cannot install the snapshot at index {}; this node has stopped",
            base.index
        ),
        &error.message,
        "check the disk and its file system, then restart the node; the install resumes at startup",
        "the replica has either its previous state or the snapshot's",
    ).with_cause(Cause::SnapshotInstallFailed)
}
