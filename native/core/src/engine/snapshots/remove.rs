//! Permanently removes a replica from this node: its state in the store and its log.
//! The removal runs as a task of the snapshot thread, so that it cannot overlap with a snapshot
//! install. `store/store.rs` explains the order of the steps.

use super::task::{ReplicaLifecycle, StepOutcome, retry_if_disk_full};
use crate::debug_invariant;
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::os_error::node_stopped;

pub(super) struct RemoveTask {
    pub(super) group: u32,
    /// The id of the removed replica. Its tombstone covers this id and all lower ones.
    replica_id: u64,
    stage: Stage,
}

/// The next step of a removal, in order.
enum Stage {
    /// Waits until no entries of the group are being applied, and stops further ones.
    SuspendApply,
    /// Writes the tombstone to the damage file, where it outlasts the store.
    SaveTombstone,
    /// Removes the group from the store. This cannot be undone.
    RemoveState,
    RemoveLog,
    /// Waits until the log's removal, which has this WAL sequence number, is durable.
    AwaitLogDurable(u64),
    /// Records in the store that the log is gone, and drops the group's in-memory state.
    Finish,
}

impl RemoveTask {
    pub(super) fn new(group: u32, replica_id: u64) -> Self {
        Self {
            group,
            replica_id,
            stage: Stage::SuspendApply,
        }
    }
}

/// Runs the current stage. Returns `None` when the removal is complete.
pub(super) fn advance_removal(
    lifecycle: &ReplicaLifecycle,
    task: &mut RemoveTask,
) -> Result<Option<StepOutcome>, EngineError> {
    let group = task.group;
    task.stage = match task.stage {
        Stage::SuspendApply if !lifecycle.apply_queue.suspend(group) => {
            return Ok(Some(StepOutcome::RetryLater));
        }
        Stage::SuspendApply => Stage::SaveTombstone,
        Stage::SaveTombstone => {
            let damage = &lifecycle.store.damage;
            damage.update(|record| record.add_tombstone(group, task.replica_id));
            match damage.save() {
                Err(error) if error.code == ErrorCode::DiskFull => {
                    lifecycle.disk_space.set_store_full(true);
                    return Ok(Some(StepOutcome::RetryLater));
                }
                saved => saved.map(|()| Stage::RemoveState)?,
            }
        }
        Stage::RemoveState => {
            assert!(
                lifecycle.apply_queue.is_suspended(group),
                "apply must be suspended while the state is removed"
            );
            if let Err(error) = lifecycle.store.get().remove(group, task.replica_id) {
                return retry_if_disk_full(&lifecycle.disk_space, error);
            }
            // `remove` also wrote the executed entries of other groups to RocksDB. If one of
            // them was a shard split, the new group needs its log started.
            lifecycle.split_children.start_and_report()?;
            Stage::RemoveLog
        }
        Stage::RemoveLog => {
            debug_invariant!(
                lifecycle.store.get().unfinished_removals().contains(&group),
                "the tombstone must be durable before the log is removed"
            );
            Stage::AwaitLogDurable(lifecycle.wal.remove_group(group)?)
        }
        Stage::AwaitLogDurable(wal_seq) if lifecycle.wal.durable_seq() < wal_seq => {
            lifecycle.health.check_healthy()?;
            return Ok(Some(StepOutcome::RetryLater));
        }
        Stage::AwaitLogDurable(_) => Stage::Finish,
        Stage::Finish => {
            if let Err(error) = lifecycle.store.get().finish_removal(group) {
                return retry_if_disk_full(&lifecycle.disk_space, error);
            }
            lifecycle.groups.remove(group);
            lifecycle.apply_queue.remove_group(group);
            // No log is left to compact, but the request also makes the maintenance thread delete
            // the group's rows.
            lifecycle.maintenance.request_compaction(group);
            return Ok(None);
        }
    };
    Ok(Some(StepOutcome::Progress))
}

/// Stops the engine after `advance_removal` has failed. If the store is damaged, the caller instead
/// repeats the removal once the store is replaced.
pub(super) fn abort_removal(lifecycle: &ReplicaLifecycle, task: RemoveTask, error: EngineError) {
    if lifecycle
        .store
        .damage
        .report(&error, |record| record.is_read_only = true)
    {
        return lifecycle.apply_queue.resume(task.group);
    }
    let action = format!("remove the replica of group {}", task.group);
    let data_impact = "the other replicas have the data, and the removal resumes at startup";
    lifecycle
        .health
        .fail(node_stopped(&action, error, data_impact));
}
