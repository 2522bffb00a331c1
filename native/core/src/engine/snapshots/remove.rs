//! Permanently removes a replica from this node: its snapshots, its state in the store and its log.
//! The removal runs as a task of the snapshot thread, so that it cannot overlap with a snapshot
//! install. `store/store.rs` explains the order of the steps.

use std::sync::Arc;

use super::files::remove_snapshot_files;
use super::manager::SnapshotManager;
use super::receive::Receivers;
use super::task::{StepOutcome, retry_if_disk_full};
use crate::engine::apply_queue::ApplyQueue;
use crate::engine::data_dir::DataDir;
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::groups::Groups;
use crate::engine::health::Health;
use crate::engine::incarnations::IncarnationsFile;
use crate::engine::maintenance::MaintenanceScheduler;
use crate::engine::os_error;
use crate::engine::reserve::DiskSpace;
use crate::engine::split::SplitChildren;
use crate::store::Store;
use crate::wal::Wal;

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

impl RemoveTask {
    pub(super) fn new(group: u32, replica_id: u64) -> Self {
        Self {
            group,
            replica_id,
            stage: Stage::SuspendApply,
        }
    }
}

/// Runs the stages of replica removals.
pub(crate) struct Remover {
    pub dir: DataDir,
    pub store: Arc<Store>,
    pub wal: Arc<Wal>,
    pub groups: Arc<Groups>,
    pub snapshots: Arc<SnapshotManager>,
    pub apply_queue: Arc<ApplyQueue>,
    pub split_children: Arc<SplitChildren>,
    pub maintenance: Arc<MaintenanceScheduler>,
    pub disk_space: Arc<DiskSpace>,
    pub health: Arc<Health>,
    pub incarnations: Arc<IncarnationsFile>,
}

impl Remover {
    /// Runs the current stage. Returns `None` when the removal is complete.
    pub(super) fn advance(
        &self,
        receivers: &mut Receivers,
        task: &mut RemoveTask,
    ) -> Result<Option<StepOutcome>, EngineError> {
        let group = task.group;
        task.stage = match task.stage {
            Stage::SuspendApply if !self.apply_queue.suspend(group) => {
                return Ok(Some(StepOutcome::RetryLater));
            }
            Stage::SuspendApply => {
                // Delete snapshots first: they may have filled the disk, and the later steps need
                // space.
                self.drop_snapshots(receivers, group)?;
                Stage::RemoveState
            }
            Stage::RemoveState => {
                if let Err(error) = self.store.remove(group, task.replica_id) {
                    return retry_if_disk_full(&self.disk_space, error);
                }
                // `remove` also wrote the executed entries of other groups to RocksDB. If one of
                // them was a shard split, the new group needs its log started.
                self.split_children.start_and_report()?;
                Stage::RemoveLog
            }
            Stage::RemoveLog => {
                let wal_seq = self.wal.remove_group(group);
                Stage::AwaitLogDurable(
                    wal_seq.map_err(|e| EngineError::new(ErrorCode::Failed, e.to_string()))?,
                )
            }
            Stage::AwaitLogDurable(wal_seq) if self.wal.durable_seq() < wal_seq => {
                self.health.check_healthy()?;
                return Ok(Some(StepOutcome::RetryLater));
            }
            Stage::AwaitLogDurable(_) => {
                // A removed log needs no repair, so clear both marks that it may have lost entries:
                // WAL corruption, and the suspicion that the data directory is an older copy.
                self.wal
                    .clear_removed_group_damage(group)
                    .map_err(|e| EngineError::new(ErrorCode::Io, e.to_string()))?;
                self.incarnations.clear_rollback_suspicion(group)?;
                // Again, because a snapshot may have been received since the first stage.
                self.drop_snapshots(receivers, group)?;
                Stage::Finish
            }
            Stage::Finish => {
                if let Err(error) = self.store.finish_removal(group) {
                    return retry_if_disk_full(&self.disk_space, error);
                }
                self.groups.remove(group);
                self.apply_queue.remove_group(group);
                // Requested only because compaction also cleans up obsolete snapshots.
                self.maintenance.request_compaction(group);
                return Ok(None);
            }
        };
        Ok(Some(StepOutcome::Progress))
    }

    /// Deletes all of the group's snapshots. This is safe even if the removal never completes,
    /// because the store and the log hold all of the group's data.
    fn drop_snapshots(&self, receivers: &mut Receivers, group: u32) -> Result<(), EngineError> {
        receivers.cancel(group);
        self.snapshots
            .update_catalog_now(|catalog| catalog.drop_group(group));
        remove_snapshot_files(self.dir.fs(), self.dir.path(), group)
    }

    /// Stops the engine after `advance` has failed.
    pub(super) fn abort(&self, task: RemoveTask, error: &EngineError) {
        self.health.fail(removal_error(task.group, error));
    }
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
