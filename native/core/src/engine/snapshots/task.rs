//! What the long-running tasks of the snapshot thread use, and what they report after each step.

use std::sync::Arc;

use crate::engine::apply_queue::ApplyQueue;
use crate::engine::data_dir::DataDir;
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::groups::Groups;
use crate::engine::health::Health;
use crate::engine::maintenance::MaintenanceScheduler;
use crate::engine::reserve::DiskSpace;
use crate::engine::split::SplitChildren;
use crate::engine::store_slot::StoreSlot;
use crate::store::{StagedState, StoreError};
use crate::wal::Wal;

/// The components that the snapshot thread uses to receive, install, archive, remove or discard the
/// state of replicas.
pub(crate) struct ReplicaLifecycle {
    pub dir: DataDir,
    pub store: Arc<StoreSlot>,
    pub wal: Arc<Wal>,
    pub groups: Arc<Groups>,
    pub apply_queue: Arc<ApplyQueue>,
    pub split_children: Arc<SplitChildren>,
    pub maintenance: Arc<MaintenanceScheduler>,
    pub disk_space: Arc<DiskSpace>,
    pub health: Arc<Health>,
    pub bootstrap_id: [u8; 16],
}

impl ReplicaLifecycle {
    /// Has the maintenance thread delete the rows of a snapshot that will not be installed.
    pub(super) fn discard_staged_state(&self, group: u32, staged: StagedState) {
        self.store.get().discard_staged_state(staged);
        self.maintenance.request_compaction(group);
    }
}

/// The outcome of one step of the worker.
#[derive(Clone, Copy)]
pub(super) enum StepOutcome {
    Progress,
    /// A part of a snapshot was read for a stream.
    ReadPart,
    /// A part of a snapshot was written to the store.
    WrotePart,
    /// There is work, but it cannot proceed now.
    RetryLater,
    Idle,
}

/// Schedules a retry if the disk is full, and returns any other error.
pub(super) fn retry_if_disk_full(
    disk_space: &DiskSpace,
    error: StoreError,
) -> Result<Option<StepOutcome>, EngineError> {
    if !matches!(error, StoreError::DiskFull { .. }) {
        return Err(error.into());
    }
    disk_space.set_store_full(true);
    Ok(Some(StepOutcome::RetryLater))
}

pub(super) fn busy_error(message: &str) -> EngineError {
    EngineError::new(ErrorCode::Overloaded, message)
}
