//! Finishes the shard splits that the store has applied. This module starts the child's log after
//! the split entry, and reports the child to the TypeScript code that runs the replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::completions::Subscribers;
use super::error::EngineError;
use super::groups::Groups;
use super::os_error;
use super::snapshots::log_base::submit_log_base;
use super::store_slot::StoreSlot;
use crate::store::SplitChild;
use crate::wal::{HardState, Wal, WalError};

/// The groups that splits have created.
pub(crate) struct SplitChildren {
    store: Arc<StoreSlot>,
    wal: Arc<Wal>,
    groups: Arc<Groups>,
    subscribers: Arc<Subscribers>,
    unreported: Mutex<Vec<SplitChild>>,
    /// The number of children since the engine was opened.
    pub count: AtomicU64,
}

impl SplitChildren {
    pub fn new(
        store: Arc<StoreSlot>,
        wal: Arc<Wal>,
        groups: Arc<Groups>,
        subscribers: Arc<Subscribers>,
    ) -> Self {
        Self {
            store,
            wal,
            groups,
            subscribers,
            unreported: Default::default(),
            count: Default::default(),
        }
    }

    /// Takes the children that the TypeScript code has not received yet.
    pub fn take(&self) -> Vec<SplitChild> {
        std::mem::take(&mut self.unreported.lock())
    }

    /// Returns true if a split has created a child that the TypeScript code has not received yet.
    ///
    /// The store shortens the parent's key range just before `start_and_report` runs. Children that
    /// are still queued in the store therefore count too, so that a caller who sees the shorter
    /// range always learns of the child.
    pub(super) fn has_unreported_child(&self) -> bool {
        let unreported = self.unreported.lock();
        !unreported.is_empty() || self.store.get().has_split_children()
    }

    /// Takes the new split children from the store, starts their logs and queues them for the
    /// TypeScript code. Call it after each store write and before advancing the parent's applied
    /// index, so that a thread that sees that index also finds the child.
    ///
    /// It does not wait until the child's log base is durable. This is safe because the WAL orders
    /// the child's later writes after the base, and the store keeps a copy of the base for crash
    /// recovery.
    pub(super) fn start_and_report(&self) -> Result<(), EngineError> {
        // Hold the lock throughout, so that `has_unreported_child` always finds a child either in
        // the store or in this list.
        let mut unreported = self.unreported.lock();
        for child in self.store.get().take_split_children() {
            let started = self.start_child_log(&child);
            // `child.applied` is the position of the split entry in the parent's log.
            let is_superseded = self.store.get().applied(child.group).index > child.applied.index
                || self.wal.compacted_index(child.group) > child.applied.index;
            match started {
                // The WAL rejects the base as outdated, because the child has since installed a
                // snapshot or been removed, or because a salvaged log repeats an old split.
                Err(WalError::InvalidBatch { .. }) if is_superseded => continue,
                Err(WalError::Closed) => return Err(EngineError::closed()),
                Err(error) => return Err(start_log_error(&child, error)),
                Ok(()) => {}
            }
            let last_index = self.wal.last_index(child.group);
            // The state that the split gave the child acts as its initial snapshot.
            self.groups.get_or_create(child.group).reset_to_snapshot(
                &child.applied,
                child.log_base().conf,
                last_index,
            );
            unreported.push(child);
            self.count.fetch_add(1, Ordering::Release);
            // Wake the JavaScript threads, so that they take the child.
            self.subscribers.wake_all();
        }
        Ok(())
    }

    /// Submits the child's log base and initial hard state to the WAL.
    fn start_child_log(&self, child: &SplitChild) -> Result<(), WalError> {
        let SplitChild { group, applied, .. } = child;
        submit_log_base(&self.wal, *group, &child.log_base())?;
        // A vote request can create the child's replica before the split is applied here, so it may
        // already have voted. Never overwrite that vote.
        let durable = self.wal.durable_group(*group).unwrap_or_default();
        if durable.hard_state.term < applied.term {
            let state = HardState {
                term: applied.term,
                vote: None,
                commit: applied.index,
            };
            match self.wal.submit_hard_state(*group, state) {
                Err(WalError::InvalidBatch { .. }) => {} // a newer hard state is already queued
                submitted => drop(submitted?),
            }
        }
        Ok(())
    }
}

fn start_log_error(child: &SplitChild, error: WalError) -> EngineError {
    let action = format!("start the log of group {}, created by a split", child.group);
    let data_impact = "no acknowledged write was lost, and the split resumes at startup";
    os_error::node_stopped(&action, error.into(), data_impact)
}
