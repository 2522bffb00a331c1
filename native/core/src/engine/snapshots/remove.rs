//! Permanently removes a replica from this node. `store/removal.rs` explains the order of the
//! steps.

use super::{Asker, Task, Turn, Work, busy, folder, receive, tidy};
use crate::engine::births;
use crate::engine::core::{Core, store_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::lock::io_error;
use crate::snapshot::snapshot_of;
use crate::store::StoreError;
use crate::sys::FileSystem;

pub(super) struct Removing {
    pub(super) group: u32,
    replica: u64,
    stage: Stage,
}

/// The next step of a removal, in order.
enum Stage {
    /// Waits for the group's apply work to finish, then suspends it.
    Exclude,
    /// Removes the group from the store. This cannot be undone.
    State,
    Log,
    /// Waits until this WAL sequence number is durable.
    LogDurable(u64),
    Finish,
}

pub(super) fn begin(core: &Core, work: &mut Work, (group, replica): (u32, u64), asker: Asker) {
    let known = work
        .tasks
        .iter()
        .position(|(task, _)| task.group() == group);
    if let Some(at) = known {
        if !matches!(work.tasks[at].0, Task::Make(_)) {
            return asker.tell(Err(&busy("a snapshot install or removal of this group is in progress")));
        }
        if let Some((Task::Make(making), asker)) = work.tasks.remove(at) {
            making.abandon(core);
            asker.tell(Err(&busy("snapshot creation was cancelled because the replica is being removed")));
        }
    }
    let removing = Removing {
        group,
        replica,
        stage: Stage::Exclude,
    };
    work.tasks.push_back((Task::Remove(removing), asker));
}

/// Runs one step of the removal, then requeues the task or responds.
pub(super) fn turn(core: &Core, work: &mut Work, mut removing: Removing, asker: Asker) -> Turn {
    match advance(core, work, &mut removing) {
        Ok(Some(turn)) => {
            work.tasks.push_back((Task::Remove(removing), asker));
            turn
        }
        Ok(None) => {
            asker.tell(Ok(&[]));
            Turn::Done
        }
        Err(error) => {
            core.fail(failed(removing.group, &error));
            asker.tell(Err(&error));
            Turn::Done
        }
    }
}

/// Runs the current stage. Returns `None` when the removal is complete.
fn advance(
    core: &Core,
    work: &mut Work,
    removing: &mut Removing,
) -> Result<Option<Turn>, EngineError> {
    let group = removing.group;
    removing.stage = match removing.stage {
        Stage::Exclude if !core.applying.exclude(group) => return Ok(Some(Turn::Later)),
        Stage::Exclude => {
            // Delete snapshots first: they may have filled the disk, and the later steps need
            // space.
            drop_snapshots(core, work, group)?;
            Stage::State
        }
        Stage::State => {
            if let Err(error) = core.store.remove(group, removing.replica) {
                return wait_for_space(core, &error);
            }
            births::publish(core)?;
            Stage::Log
        }
        Stage::Log => {
            let ticket = core.wal.forget(group);
            Stage::LogDurable(
                ticket.map_err(|e| EngineError::new(ErrorCode::Failed, e.to_string()))?,
            )
        }
        Stage::LogDurable(ticket) if core.wal.durable() < ticket => {
            core.check()?;
            return Ok(Some(Turn::Later));
        }
        Stage::LogDurable(_) => {
            core.wal
                .forget_damage(group)
                .map_err(|e| EngineError::new(ErrorCode::Io, e.to_string()))?;
            core.trust(group)?;
            drop_snapshots(core, work, group)?;
            Stage::Finish
        }
        Stage::Finish => {
            if let Err(error) = core.store.finish_removal(group) {
                return wait_for_space(core, &error);
            }
            core.groups.write().remove(&group);
            core.applying.forget(group);
            core.upkeep.ask_truncate(group);
            return Ok(None);
        }
    };
    Ok(Some(Turn::Done))
}

/// Deletes all of the group's snapshots. This is safe at any time, because the store and the log
/// hold all of its data.
fn drop_snapshots(core: &Core, work: &mut Work, group: u32) -> Result<(), EngineError> {
    receive::give_up(core, work, group);
    core.snapshots.catalog.lock().drop_group(group);
    tidy(core);
    remove_files(&*core.fs, &core.dir, group)
}

/// Schedules a retry if the disk is full, and returns any other error.
fn wait_for_space(core: &Core, error: &StoreError) -> Result<Option<Turn>, EngineError> {
    if !matches!(error, StoreError::DiskFull { .. }) {
        return Err(store_error(error));
    }
    core.set_store_full(true);
    Ok(Some(Turn::Later))
}

/// Durably deletes the group's complete and partial snapshot files. If a crash brought them back
/// after the removal, nothing would delete them.
pub(in crate::engine) fn remove_files(
    fs: &dyn FileSystem,
    dir: &std::path::Path,
    group: u32,
) -> Result<(), EngineError> {
    let folder = folder(dir);
    let names = match fs.list(&folder) {
        Ok(names) => names,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error(&folder, &error)),
    };
    for name in names {
        let whole = name
            .split_once(".snap")
            .map(|(place, _)| format!("{place}.snap"));
        let place = whole.as_deref().and_then(snapshot_of);
        if place.is_some_and(|(of, ..)| of == group) {
            let path = folder.join(&name);
            fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
    }
    fs.sync_dir(&folder).map_err(|e| io_error(&folder, &e))
}

fn failed(group: u32, error: &EngineError) -> EngineError {
    EngineError::told(
        ErrorCode::Failed,
        &format!("cannot remove the replica of group {group}; this node has stopped"),
        &error.message,
        "check the disk and its file system, then restart the node; the removal resumes at startup",
        "the group's other replicas have its data",
    )
}
