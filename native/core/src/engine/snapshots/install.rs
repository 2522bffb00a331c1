//! Installs a received snapshot, replacing a group's state and log atomically.
//!
//! SAFETY: an install is all or nothing, even on power loss.
//! Claim:   after opening, the group has either its old state and old log, or the snapshot's state
//!          and a log that starts after it.
//! Why:     the snapshot was received into a new keyspace, and fully verified on the way. One store
//!          write then makes that keyspace current and saves the new log base. Once that write is
//!          durable, the log is rebased; once the rebase is durable, the saved base is deleted. If
//!          startup finds a saved base, it repeats the rebase, which is idempotent. Nothing is
//!          appended or applied in between: apply is suspended, and the caller gets its response
//!          only after the last step.
//! Assumes: `Store::install_state` is atomic and durable; `Wal::rebase` keeps the entries after the
//!          base if the log has the base entry with the same term, and drops all entries otherwise.
//! Tested:  tests/snapshot/crash.rs, with a power loss at every file operation and between any two
//!          steps.
//!
//! SAFETY: an older snapshot never replaces newer state.
//! Claim:   the applied index never decreases.
//! Why:     once apply is suspended, an index that is already executed is rejected.
//! Tested:  tests/engine/install_failures.rs:
//!          `a_snapshot_not_newer_than_the_applied_index_is_rejected`,
//!          `a_snapshot_is_rejected_if_the_applied_index_reaches_it_before_apply_is_suspended`.

use std::sync::atomic::Ordering;

use super::log_base::{applied_position_of, key_range_of, submit_log_base};
use super::receive::Receivers;
use super::task::{ReplicaLifecycle, StepOutcome, retry_if_disk_full};
use crate::debug_invariant;
use crate::engine::cause::Cause;
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::os_error::node_stopped;
use crate::snapshot::{CONF_BYTES_MAX, Header, SnapshotKey};
use crate::store::{LogBase, StagedState};

pub(super) struct InstallTask {
    pub(super) group: u32,
    /// The snapshot's last entry and configuration, from which the log will restart.
    base: LogBase,
    header: Header,
    /// The new keyspace, which is invisible until `Stage::Activate`.
    staged: StagedState,
    stage: Stage,
}

/// The next step of an install, in order.
enum Stage {
    /// Waits for the group's running and queued apply work to finish, then suspends apply.
    SuspendApply,
    /// Makes the new state current. From here on, a failure stops the engine, unless this step
    /// fails on a full disk or a damaged store.
    Activate,
    RebaseLog,
    /// Waits until this WAL sequence number is durable.
    AwaitLogDurable(u64),
}

/// Prepares the install of the received snapshot `key`, which is (group, index, term). `conf`,
/// if given, is a log index and an encoded Raft configuration that replace those in the
/// snapshot.
pub(super) fn prepare_install(
    receivers: &mut Receivers,
    (group, index, term): SnapshotKey,
    conf: Option<(u64, Vec<u8>)>,
) -> Result<InstallTask, EngineError> {
    if matches!(&conf, Some((at, bytes)) if bytes.len() > CONF_BYTES_MAX || *at > index) {
        return Err(EngineError::bad_request(
            "invalid snapshot configuration: it is too large, or its index is after the snapshot's",
        ));
    }
    let Some((header, staged)) = receivers.take_complete(group, (index, term)) else {
        let message = format!("the snapshot at index {index} has not been received completely");
        return Err(EngineError::new(ErrorCode::SnapshotLost, message));
    };
    let conf = conf.or_else(|| header.conf.clone());
    Ok(InstallTask {
        group,
        base: LogBase {
            next_revision: header.next_revision,
            ..LogBase::after(&applied_position_of(&header), conf)
        },
        header,
        staged,
        stage: Stage::SuspendApply,
    })
}

fn reject_if_stale(
    lifecycle: &ReplicaLifecycle,
    group: u32,
    index: u64,
) -> Result<(), EngineError> {
    // Entries are executed in memory before they are applied to RocksDB, so this is the higher
    // index.
    let executed = lifecycle.groups.get_or_create(group).progress().executed;
    if index > executed {
        return Ok(());
    }
    Err(EngineError::bad_request(format!(
        "cannot install a snapshot at index {index}: index {executed} is already applied"
    )))
}

/// Runs the current stage. Returns `None` when the install is complete. An error ends the
/// install.
pub(super) fn advance_install(
    lifecycle: &ReplicaLifecycle,
    task: &mut InstallTask,
) -> Result<Option<StepOutcome>, EngineError> {
    let InstallTask {
        group,
        base,
        header,
        staged,
        stage,
    } = task;
    let group = *group;
    let next = match stage {
        Stage::SuspendApply => {
            if !lifecycle.apply_queue.suspend(group) {
                return Ok(Some(StepOutcome::RetryLater));
            }
            reject_if_stale(lifecycle, group, base.index)?;
            Stage::Activate
        }
        Stage::Activate => {
            assert!(
                lifecycle.apply_queue.is_suspended(group),
                "apply must be suspended while the state is replaced"
            );
            debug_invariant!(
                !lifecycle.store.damage.record().is_discarding,
                "no snapshot may be installed in a store that startup would delete"
            );
            let (key_range, applied) = (key_range_of(header), applied_position_of(header));
            // No group can write while `install_state` flushes, so leave it little to flush.
            let flushed = lifecycle.store.get().flush();
            let activated = flushed.and_then(|()| {
                let store = lifecycle.store.get();
                store.install_state(group, staged, key_range, applied, Some(base))
            });
            if let Err(error) = activated {
                return retry_if_disk_full(&lifecycle.disk_space, error);
            }
            // `install_state` first writes any pending effects of other groups, which may
            // include a shard split. Start the Raft log of each group that such a split
            // created.
            lifecycle.split_children.start_and_report()?;
            Stage::RebaseLog
        }
        Stage::RebaseLog => {
            debug_invariant!(
                lifecycle.store.get().flushed_index(group) >= base.index,
                "the snapshot's state must be durable before the log is rebased"
            );
            Stage::AwaitLogDurable(submit_log_base(&lifecycle.wal, group, base)?)
        }
        Stage::AwaitLogDurable(wal_seq) => {
            if lifecycle.wal.durable_seq() < *wal_seq {
                lifecycle.health.check_healthy()?;
                return Ok(Some(StepOutcome::RetryLater));
            }
            // If this fails, startup finds the saved base and sees that the log has already
            // been rebased.
            let _ = lifecycle.store.get().delete_log_base(group);
            complete(lifecycle, group, base, header);
            return Ok(None);
        }
    };
    *stage = next;
    Ok(Some(StepOutcome::Progress))
}

/// Updates the group's in-memory indexes to the snapshot's, and resumes apply.
fn complete(lifecycle: &ReplicaLifecycle, group: u32, base: &LogBase, header: &Header) {
    lifecycle.groups.get_or_create(group).reset_to_snapshot(
        &applied_position_of(header),
        base.conf.clone(),
        lifecycle.wal.last_index(group),
    );
    // The writes have succeeded, so clear any disk-full state.
    lifecycle.disk_space.set_store_full(false);
    lifecycle.apply_queue.resume(group);
    lifecycle.maintenance.request_compaction(group);
    // Tells `poll` that an applied index has changed.
    lifecycle.groups.apply_count.fetch_add(1, Ordering::Relaxed);
}

/// Ends an install for which `advance_install` has failed.
pub(super) fn abort_install(lifecycle: &ReplicaLifecycle, task: InstallTask, error: EngineError) {
    let is_read_only = lifecycle
        .store
        .damage
        .report(&error, |record| record.is_read_only = true);
    lifecycle.apply_queue.resume(task.group);
    match task.stage {
        Stage::SuspendApply => lifecycle.discard_staged_state(task.group, task.staged),
        // Nothing more is written to this store. If the new state has reached its files, startup
        // completes the install, which keeps the entries that follow the snapshot.
        Stage::Activate if is_read_only => {}
        // The new state may already be current, so stop the engine.
        _ => lifecycle.health.fail(install_error(&task.base, error)),
    }
}

fn install_error(base: &LogBase, error: EngineError) -> EngineError {
    let action = format!("install the snapshot at index {}", base.index);
    let data_impact = "the replica has its old or its new state; the install resumes at startup";
    node_stopped(&action, error, data_impact).with_cause(Cause::SnapshotInstallFailed)
}
