//! Permanently removes a replica from this node: its snapshots, its state in the store and its log.
//! The removal runs as a task of the snapshot thread, so that it cannot overlap with a snapshot
//! install. `store/shard/removal.rs` explains the order of the steps.

use super::{
    Responder, StepOutcome, Task, Worker, busy_error, delete_dropped_files, receive,
    snapshot_dir_path,
};
use crate::engine::core::{Core, store_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::lock::io_error;
use crate::engine::os_error;
use crate::engine::split;
use crate::snapshot::snapshot_key_from_name;
use crate::store::StoreError;
use crate::sys::FileSystem;

pub(super) struct RemoveTask {
    pub(super) group: u32,
    /// The id of the removed replica. The store keeps a tombstone for this id and all lower ones,
    /// so that no such replica of the group is created on this node again.
    replica_id: u64,
    stage: Stage,
}

/// The next step of a removal, in order.
enum Stage {
    /// Waits until no entries of the group are being applied, and stops further ones. Then deletes
    /// the group's snapshots.
    SuspendApply,
    /// Removes the group from the store. This cannot be undone.
    RemoveState,
    RemoveLog,
    /// Waits until the log's removal, which has this WAL sequence number, is durable.
    AwaitLogDurable(u64),
    /// Records in the store that the log is gone, and drops the group's in-memory state.
    Finish,
}

/// Queues the removal. Cancels a snapshot creation of the same group, and fails if the group has
/// any other task.
pub(super) fn begin(
    core: &Core,
    worker: &mut Worker,
    (group, replica_id): (u32, u64),
    responder: Responder,
) {
    let running = worker
        .tasks
        .iter()
        .position(|(task, _)| task.group() == group);
    if let Some(position) = running {
        if !matches!(worker.tasks[position].0, Task::Create(_)) {
            return responder.respond(Err(&busy_error(
                "a snapshot install or removal of this group is in progress",
            )));
        }
        if let Some((Task::Create(create_task), responder)) = worker.tasks.remove(position) {
            create_task.abandon(core);
            responder.respond(Err(&busy_error(
                "snapshot creation was cancelled because the replica is being removed",
            )));
        }
    }
    let task = RemoveTask {
        group,
        replica_id,
        stage: Stage::SuspendApply,
    };
    worker.tasks.push_back((Task::Remove(task), responder));
}

/// Runs one step of the removal, then requeues the task or responds.
pub(super) fn step(
    core: &Core,
    worker: &mut Worker,
    mut task: RemoveTask,
    responder: Responder,
) -> StepOutcome {
    match advance(core, worker, &mut task) {
        Ok(Some(outcome)) => {
            worker.tasks.push_back((Task::Remove(task), responder));
            outcome
        }
        Ok(None) => {
            responder.respond(Ok(&[]));
            StepOutcome::Progress
        }
        Err(error) => {
            core.fail(removal_error(task.group, &error));
            responder.respond(Err(&error));
            StepOutcome::Progress
        }
    }
}

/// Runs the current stage. Returns `None` when the removal is complete.
fn advance(
    core: &Core,
    worker: &mut Worker,
    task: &mut RemoveTask,
) -> Result<Option<StepOutcome>, EngineError> {
    let group = task.group;
    task.stage = match task.stage {
        Stage::SuspendApply if !core.apply_queue.suspend(group) => {
            return Ok(Some(StepOutcome::RetryLater));
        }
        Stage::SuspendApply => {
            // Delete snapshots first: they may have filled the disk, and the later steps need
            // space.
            drop_snapshots(core, worker, group)?;
            Stage::RemoveState
        }
        Stage::RemoveState => {
            if let Err(error) = core.store.remove(group, task.replica_id) {
                return retry_if_disk_full(core, &error);
            }
            // `remove` also wrote the executed entries of other groups to RocksDB. If one of them
            // was a shard split, the new group needs its log started.
            split::start_and_report_children(core)?;
            Stage::RemoveLog
        }
        Stage::RemoveLog => {
            let wal_seq = core.wal.remove_group(group);
            Stage::AwaitLogDurable(
                wal_seq.map_err(|e| EngineError::new(ErrorCode::Failed, e.to_string()))?,
            )
        }
        Stage::AwaitLogDurable(wal_seq) if core.wal.durable_seq() < wal_seq => {
            core.check_healthy()?;
            return Ok(Some(StepOutcome::RetryLater));
        }
        Stage::AwaitLogDurable(_) => {
            // A removed log needs no repair, so clear both marks that it may have lost entries: WAL
            // corruption, and the suspicion that the data directory is an older copy.
            core.wal
                .clear_removed_group_damage(group)
                .map_err(|e| EngineError::new(ErrorCode::Io, e.to_string()))?;
            core.clear_rollback_suspicion(group)?;
            // Again, because a snapshot may have been received since the first stage.
            drop_snapshots(core, worker, group)?;
            Stage::Finish
        }
        Stage::Finish => {
            if let Err(error) = core.store.finish_removal(group) {
                return retry_if_disk_full(core, &error);
            }
            core.groups.write().remove(&group);
            core.apply_queue.remove_group(group);
            // Requested only because compaction also cleans up obsolete snapshots.
            core.maintenance.request_compaction(group);
            return Ok(None);
        }
    };
    Ok(Some(StepOutcome::Progress))
}

/// Deletes all of the group's snapshots. This is safe even if the removal never completes, because
/// the store and the log hold all of the group's data.
fn drop_snapshots(core: &Core, worker: &mut Worker, group: u32) -> Result<(), EngineError> {
    receive::cancel(core, worker, group);
    core.snapshots.catalog.lock().drop_group(group);
    delete_dropped_files(core);
    remove_snapshot_files(&*core.fs, &core.dir, group)
}

/// Schedules a retry if the disk is full, and returns any other error.
fn retry_if_disk_full(core: &Core, error: &StoreError) -> Result<Option<StepOutcome>, EngineError> {
    if !matches!(error, StoreError::DiskFull { .. }) {
        return Err(store_error(error));
    }
    core.set_store_full(true);
    Ok(Some(StepOutcome::RetryLater))
}

/// Deletes the group's complete and partial snapshot files. The deletion is synced, because files
/// that reappeared after a crash would never be cleaned up.
pub(in crate::engine) fn remove_snapshot_files(
    fs: &dyn FileSystem,
    dir: &std::path::Path,
    group: u32,
) -> Result<(), EngineError> {
    let snapshot_dir = snapshot_dir_path(dir);
    let names = match fs.list(&snapshot_dir) {
        Ok(names) => names,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error(&snapshot_dir, &error)),
    };
    for name in names {
        // Strip the suffix that follows `.snap` in the name of an unfinished file.
        let base_name = name
            .split_once(".snap")
            .map(|(group_index_term, _)| format!("{group_index_term}.snap"));
        let group_index_term = base_name.as_deref().and_then(snapshot_key_from_name);
        if group_index_term.is_some_and(|(file_group, ..)| file_group == group) {
            let path = snapshot_dir.join(&name);
            fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
    }
    fs.sync_dir(&snapshot_dir)
        .map_err(|e| io_error(&snapshot_dir, &e))
}

fn removal_error(group: u32, error: &EngineError) -> EngineError {
    EngineError::detailed(
        ErrorCode::Failed,
        &format!("cannot remove the replica of group {group}; this node has stopped"),
        &error.message,
        &format!(
            "{}; the removal resumes at startup",
            os_error::restart_remedy(&error.message)
        ),
        "the group's other replicas have its data",
    )
}
