//! The in-memory state that each Raft group needs to execute its records (log entries), that is, to
//! compute their results in memory. Executed records accumulate in the group's *open apply batch*.
//! The batch is later *closed* to further records, and written to RocksDB. Every group has its own
//! mutex, so groups do not block each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

use super::apply_batch::ApplyBatch;
use super::sessions::SessionTable;
use crate::store::db::database::Database;
use crate::store::expiry::expiry_index::ExpiryIndex;
use crate::store::shard::descriptor::RangeDescriptor;
use crate::store::watch::change_log::ChangeLog;
use crate::store::{AppliedPosition, StoreError};

/// A group's client sessions, which deduplicate retries, and its open apply batch.
pub(in crate::store) struct ApplyState {
    /// The group's key range and the location of its rows in RocksDB. This field and `sessions` do
    /// not include the changes of `apply_batch`.
    pub descriptor: Arc<RangeDescriptor>,
    pub sessions: SessionTable,
    pub apply_batch: ApplyBatch,
    /// The index of the last record in a closed apply batch.
    pub closed_index: u64,
}

impl ApplyState {
    /// Creates the state of a new group, which has no sessions yet. `change_log` records its
    /// changes for watches.
    pub fn new(
        descriptor: Arc<RangeDescriptor>,
        applied: AppliedPosition,
        change_log: ChangeLog,
    ) -> ApplyState {
        ApplyState::with_sessions(descriptor, applied, change_log, SessionTable::default())
    }

    /// Loads the state of a group from RocksDB, and creates its index of when keys expire.
    pub fn load(
        database: &Database,
        descriptor: Arc<RangeDescriptor>,
        applied: AppliedPosition,
    ) -> Result<(ApplyState, ExpiryIndex), StoreError> {
        let key_prefix_id = descriptor.group_keyspace.id();
        let sessions = SessionTable::load(database, key_prefix_id)?;
        let change_log = ChangeLog::load(database, key_prefix_id)?;
        // The last row range holds the timer rows, which schedule the expiry of keys with a TTL.
        let [.., (timers_start, timers_end)] = descriptor.row_ranges();
        let has_timers = database.has_rows(&timers_start, &timers_end)?;
        let expiry_index = ExpiryIndex::new(has_timers);
        Ok((
            ApplyState::with_sessions(descriptor, applied, change_log, sessions),
            expiry_index,
        ))
    }

    fn with_sessions(
        descriptor: Arc<RangeDescriptor>,
        applied: AppliedPosition,
        change_log: ChangeLog,
        sessions: SessionTable,
    ) -> ApplyState {
        let txn_locks = descriptor.txn_locks.clone();
        ApplyState {
            apply_batch: ApplyBatch::new(applied, &sessions, change_log, txn_locks),
            descriptor,
            closed_index: applied.index,
            sessions,
        }
    }
}

/// The apply state of all groups on this node, by group id.
#[derive(Default)]
pub(in crate::store) struct ApplyStates {
    /// This lock is held only briefly. While holding it, acquire no other lock except
    /// `Store::published`, which guards the state that readers see.
    groups: Mutex<FxHashMap<u32, Arc<SharedGroupState>>>,
    /// The total size of all open apply batches, by which the caller decides when to write them.
    open_bytes: AtomicUsize,
}

/// One group's apply state and expiry index, which threads share. A caller that replaces or removes
/// a group must first stop the execution of its records (see `ApplyQueue::suspend`).
pub(in crate::store) struct SharedGroupState {
    state: Mutex<ApplyState>,
    /// Tracks when keys expire. This lock is held only briefly, and acquired after all other locks.
    pub expiry_index: Mutex<ExpiryIndex>,
    /// Serializes searches for expired keys, because a search takes the key ranges that are due out
    /// of `expiry_index` while it scans them, and a concurrent search would miss those.
    pub expiry_search_lock: Mutex<()>,
    /// The size of the group's open apply batch, as last passed to `set_open_bytes`.
    open_bytes: AtomicUsize,
}

impl SharedGroupState {
    pub fn lock(&self) -> MutexGuard<'_, ApplyState> {
        self.state.lock()
    }
}

impl ApplyStates {
    pub fn find(&self, group: u32) -> Option<Arc<SharedGroupState>> {
        self.groups.lock().get(&group).cloned()
    }

    pub fn find_or_create(
        &self,
        group: u32,
        create: impl FnOnce() -> ApplyState,
    ) -> Arc<SharedGroupState> {
        let mut groups = self.groups.lock();
        let shared = groups.entry(group).or_insert_with(|| {
            new_shared_state(create(), ExpiryIndex::new(/* has_timers */ false))
        });
        shared.clone()
    }

    pub fn insert(&self, group: u32, (state, expiry_index): (ApplyState, ExpiryIndex)) {
        let replaced = self
            .groups
            .lock()
            .insert(group, new_shared_state(state, expiry_index));
        self.subtract_open_bytes(replaced);
    }

    pub fn remove(&self, group: u32) {
        let removed = self.groups.lock().remove(&group);
        self.subtract_open_bytes(removed);
    }

    fn subtract_open_bytes(&self, shared: Option<Arc<SharedGroupState>>) {
        if let Some(shared) = shared {
            self.set_open_bytes(&shared, 0);
        }
    }

    /// Records the current size of a group's open apply batch.
    pub fn set_open_bytes(&self, shared: &SharedGroupState, bytes: usize) {
        let old_bytes = shared.open_bytes.swap(bytes, Ordering::Relaxed);
        self.open_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.open_bytes.fetch_sub(old_bytes, Ordering::Relaxed);
    }

    /// Returns the size of the group's open apply batch.
    pub fn open_bytes(&self, group: u32) -> usize {
        let shared = self.find(group);
        shared.map_or(0, |shared| shared.open_bytes.load(Ordering::Relaxed))
    }

    /// Returns the total size of the open apply batches of all groups except `excluded`.
    pub fn open_bytes_excluding(&self, excluded: &[u32]) -> usize {
        let total = self.open_bytes.load(Ordering::Relaxed);
        let excluded_bytes = excluded.iter().map(|group| self.open_bytes(*group));
        total.saturating_sub(excluded_bytes.sum())
    }

    /// Returns the group with the largest open apply batch, ignoring `excluded`.
    pub fn largest_group_excluding(&self, excluded: &[u32]) -> Option<u32> {
        let groups = self.groups.lock();
        let groups = groups.iter().filter(|(group, _)| !excluded.contains(group));
        let largest = groups.max_by_key(|(_, shared)| shared.open_bytes.load(Ordering::Relaxed));
        largest.map(|(group, _)| *group)
    }

    /// Returns the number of sessions in all groups. Does not wait for a group that is locked, and
    /// returns `None` instead.
    pub fn session_count(&self) -> Option<usize> {
        let all_shared: Vec<_> = self.groups.lock().values().cloned().collect();
        let counts = all_shared.iter().map(|shared| shared.state.try_lock());
        counts
            .map(|state| state.map(|state| state.apply_batch.session_count()))
            .sum()
    }
}

fn new_shared_state(state: ApplyState, expiry_index: ExpiryIndex) -> Arc<SharedGroupState> {
    Arc::new(SharedGroupState {
        open_bytes: AtomicUsize::new(0),
        state: Mutex::new(state),
        expiry_index: Mutex::new(expiry_index),
        expiry_search_lock: Mutex::default(),
    })
}
