//! Replaces a damaged store with an empty one. The WAL is not touched, so every replica keeps its
//! term, its vote and its entries.
//!
//! SAFETY: an empty store is never taken for a group's state.
//! Claim:   after a crash at any step, a group has its old state, or is reported as missing.
//! Why:     the damage file lists the groups and sets `is_discarding` before any file is deleted.
//!          Startup repeats the deletion while that flag is set. The flag is cleared durably before
//!          any snapshot is installed, and a group counts as missing until the store has its state.
//! Assumes: the caller applies no entry to a missing group, and has confirmed that peers can
//!          replace the data (ts/multiraft/damage/store-repair.ts).
//! Tested:  test/sim/scenarios/store-damage.test.ts, with a power loss after each step.

use super::export::HASH_MULTIPLIER;
use super::receive::Receivers;
use super::task::{ReplicaLifecycle, StepOutcome};
use crate::engine::damage::DamageRecord;
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::os_error::node_stopped;
use crate::store::{ClosingStore, Store};

/// The next step, in order.
pub(super) enum DiscardTask {
    /// Waits for running apply work, and then records the discard durably.
    StopApply,
    /// Takes the damaged store out of use, in exchange for this placeholder.
    Detach(Box<Store>),
    /// Waits until nothing reads the damaged store. Leaving this step closes it.
    AwaitReaders(ClosingStore),
    DeleteFiles,
    /// Puts this new, empty store in the placeholder's place.
    Attach(Box<Store>),
    Finish,
}

/// Runs the current step. Returns `None` when the task is complete. An error stops the engine.
pub(super) fn advance_discard(
    lifecycle: &ReplicaLifecycle,
    receivers: &mut Receivers,
    task: &mut DiscardTask,
) -> Result<Option<StepOutcome>, EngineError> {
    match step(lifecycle, receivers, task) {
        Err(error) if error.code == ErrorCode::DiskFull => Ok(Some(StepOutcome::RetryLater)),
        outcome => outcome.inspect_err(|error| {
            let data_impact = "other nodes have the data, and the repair resumes at startup";
            let error = node_stopped("replace the damaged store", error.clone(), data_impact);
            lifecycle.health.fail(error);
        }),
    }
}

fn step(
    lifecycle: &ReplicaLifecycle,
    receivers: &mut Receivers,
    task: &mut DiscardTask,
) -> Result<Option<StepOutcome>, EngineError> {
    let (slot, damage) = (&lifecycle.store, &lifecycle.store.damage);
    let is_ready = match task {
        DiscardTask::StopApply => {
            damage.update(|record| record.is_read_only = true);
            lifecycle.apply_queue.wake_thread();
            lifecycle.apply_queue.is_idle()
        }
        // After the swap, the task holds the store that was in the slot.
        DiscardTask::Detach(store) | DiscardTask::Attach(store) => slot.try_swap(store),
        DiscardTask::AwaitReaders(store) => store.is_unused(),
        DiscardTask::DeleteFiles | DiscardTask::Finish => true,
    };
    if !is_ready {
        return Ok(Some(StepOutcome::RetryLater));
    }
    *task = match task {
        DiscardTask::StopApply => {
            record_discard(lifecycle, receivers)?;
            DiscardTask::Detach(Box::new(slot.files.open_placeholder()?))
        }
        DiscardTask::Detach(damaged) => {
            lifecycle.groups.clear_applied();
            DiscardTask::AwaitReaders(damaged.begin_close())
        }
        DiscardTask::AwaitReaders(_) => DiscardTask::DeleteFiles,
        DiscardTask::DeleteFiles => {
            assert!(
                damage.record().is_discarding,
                "a discard must be recorded before any file is deleted"
            );
            Store::destroy(&slot.files.path, &slot.files.options)?;
            // With another seed, the new store issues no id or token that the old store has issued.
            let salt = u64::from(damage.version()).wrapping_mul(HASH_MULTIPLIER);
            let store = slot.files.open(|options| options.random_seed ^= salt)?;
            store.mark_discarded(&damage.record().missing);
            DiscardTask::Attach(Box::new(store))
        }
        DiscardTask::Attach(_) => DiscardTask::Finish,
        DiscardTask::Finish => {
            damage.update(DamageRecord::clear_store_damage);
            return damage.save().map(|()| None);
        }
    };
    Ok(Some(StepOutcome::Progress))
}

fn record_discard(
    lifecycle: &ReplicaLifecycle,
    receivers: &mut Receivers,
) -> Result<(), EngineError> {
    *receivers = Receivers::default(); // their rows are in the damaged store
    let groups = lifecycle.groups.ids().into_iter();
    let logs: Vec<_> = groups
        .map(|group| (group, lifecycle.wal.last_index(group)))
        .collect();
    lifecycle.store.damage.update(|record| {
        record.is_discarding = true;
        record.add_missing(logs);
    });
    lifecycle.store.damage.save()
}
