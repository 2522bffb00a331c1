//! The in-memory state that each Raft group needs to execute its records. Every group has its own
//! mutex, so groups do not block each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

use super::empty_ranges::EmptyRanges;
use super::idempotency::IdempotencyTotals;
use super::overlay;
use super::overlay::{Overlay, OverlayPool};
use super::sessions::Sessions;
use crate::command::Split;
use crate::store::db::database::Database;
use crate::store::db::keys::{data_prefix, group_prefix, timer_prefix};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::expiry::expiry_index::ExpiryIndex;
use crate::store::expiry::timer::NEVER;
use crate::store::redis::absent_keys::AbsentKeys;
use crate::store::redis::page_buffer::PageBuffer;
use crate::store::shard::descriptor::RangeDescriptor;
use crate::store::shard::group_state::put_group_state;
use crate::store::shard::published::{PublishedGroups, WrittenGroup};
use crate::store::shard::split::{SplitOff, plan_split, put_split_child};
use crate::store::txn::lock_table::TxnLocks;
use crate::store::watch::change_log::{ChangeLog, ChangeLogHead};
use crate::store::{AppliedPosition, StoreError};

/// A group's state after its last executed record. The overlays hold its open apply batch.
#[derive(Default)]
pub(in crate::store) struct ApplyState {
    /// The group's key range and the location of its rows, as of the last closed apply batch.
    pub descriptor: Arc<RangeDescriptor>,
    /// The index of the last record in a closed apply batch.
    pub closed_index: u64,
    /// Writes to client keys. Its memory comes from `ApplyStates::overlay_pool`.
    pub overlay: Overlay,
    /// Writes to timer rows.
    pub timers: Overlay,
    pub pages: PageBuffer,
    /// The initial value of `SharedGroupState::may_have_pages`.
    starts_with_pages: bool,
    /// Writes to the group's own rows, such as the user accounts and the idempotency table.
    pub group_rows: Overlay,
    pub idempotency: IdempotencyTotals,
    /// All locks of cross-shard transactions in this group, not only those that this apply batch
    /// changed.
    pub txn_locks: Arc<TxnLocks>,
    pub change_log: ChangeLog,
    pub sessions: Sessions,
    pub absent_keys: AbsentKeys,
    /// Key ranges that are known to be empty, which deleteRange need not scan.
    pub empty_ranges: EmptyRanges,
    /// The index, term, time and revision of the last executed record, which may belong to an
    /// earlier apply batch.
    pub applied: AppliedPosition,
    /// The shard split that the last record requested. If set, the apply batch must be written
    /// before another record is executed.
    pub split: Option<Split>,
    /// True if the last record had Redis requests. It is only a hint, and is not replicated.
    pub has_redis_traffic: bool,
}

/// The state at the start of a `Store::execute` call.
pub(in crate::store) struct Savepoint {
    data: overlay::Savepoint,
    timers: overlay::Savepoint,
    group_rows: overlay::Savepoint,
    idempotency: IdempotencyTotals,
    txn_locks: Arc<TxnLocks>,
    change_log: ChangeLogHead,
    applied: AppliedPosition,
}

impl ApplyState {
    /// Creates the state of a new group, which has no sessions yet.
    pub fn new(
        descriptor: Arc<RangeDescriptor>,
        applied: AppliedPosition,
        change_log: ChangeLog,
    ) -> ApplyState {
        ApplyState {
            txn_locks: descriptor.txn_locks.clone(),
            descriptor,
            closed_index: applied.index,
            applied,
            change_log,
            ..ApplyState::default()
        }
    }

    /// Loads the state of a group from RocksDB, and creates its index of when keys expire.
    pub fn load(
        database: &Database,
        descriptor: Arc<RangeDescriptor>,
        applied: AppliedPosition,
    ) -> Result<(ApplyState, ExpiryIndex), StoreError> {
        let keyspace = descriptor.group_keyspace.id();
        let [_, _, timers, pages] = descriptor.row_ranges();
        let state = ApplyState {
            sessions: Sessions::load(database, keyspace)?,
            absent_keys: AbsentKeys::load(database, keyspace)?,
            idempotency: IdempotencyTotals::load(database, keyspace)?,
            starts_with_pages: database.has_rows(pages)?,
            ..ApplyState::new(descriptor, applied, ChangeLog::load(database, keyspace)?)
        };
        Ok((state, ExpiryIndex::new(database.has_rows(timers)?)))
    }

    /// Returns the approximate memory use.
    pub fn memory_bytes(&self) -> usize {
        self.overlay.memory_bytes()
            + self.timers.memory_bytes()
            + self.pages.memory_bytes()
            + self.group_rows.memory_bytes()
            + self.change_log.pending_bytes()
            + self.sessions.result_bytes
    }

    /// Starts a `Store::execute` call, which executes several records and is undone if it fails.
    /// Returns the savepoint for `undo`.
    pub fn begin(&mut self) -> Savepoint {
        self.sessions.begin();
        self.absent_keys.begin();
        self.pages.forget_edits();
        self.empty_ranges.begin();
        Savepoint {
            data: self.overlay.savepoint(),
            timers: self.timers.savepoint(),
            group_rows: self.group_rows.savepoint(),
            idempotency: self.idempotency,
            txn_locks: self.txn_locks.clone(),
            change_log: self.change_log.head(),
            applied: self.applied,
        }
    }

    /// Reverts all changes since `begin`.
    pub fn undo(&mut self, savepoint: Savepoint) {
        self.sessions.undo();
        self.absent_keys.undo();
        self.pages.undo(/* savepoint */ 0); // `begin` has forgotten all earlier edits
        self.empty_ranges.undo();
        self.overlay.undo(savepoint.data);
        self.timers.undo(savepoint.timers);
        self.group_rows.undo(savepoint.group_rows);
        self.idempotency = savepoint.idempotency;
        self.txn_locks = savepoint.txn_locks;
        self.change_log.undo(savepoint.change_log);
        self.applied = savepoint.applied;
        self.split = None; // `Store::execute` never starts while a split is pending
    }

    /// Closes the open apply batch, and adds the group's own rows to `batch`. Swaps the writes to
    /// client keys into the empty `overlay`, for `ClosedBatch::add_rows`.
    pub fn close(
        &mut self,
        group: u32,
        published: &PublishedGroups,
        overlay: &mut Overlay,
        batch: &mut WriteBatchBuilder,
    ) -> ClosedBatch {
        let old_descriptor = self.descriptor.clone();
        // `txn_locks` is copy-on-write, so a different pointer means that the locks have changed.
        if !Arc::ptr_eq(&self.txn_locks, &old_descriptor.txn_locks) {
            Arc::make_mut(&mut self.descriptor).txn_locks = self.txn_locks.clone();
        }
        // After a split, this group continues with the narrower descriptor of the parent.
        let split_off = self.split.take().map(|split| {
            let mut published = published.lock();
            let is_known = published.has_or_had_replica(split.group);
            let (keyspaces, parent) = (&mut published.keyspaces, &self.descriptor);
            let (descriptor, split_off) =
                plan_split(keyspaces, is_known, group, parent, self.applied, split);
            self.txn_locks = descriptor.txn_locks.clone();
            self.descriptor = descriptor;
            split_off
        });
        put_group_state(batch, group, &self.descriptor, self.applied);
        let keyspace = old_descriptor.group_keyspace.id();
        self.sessions.close(keyspace, batch);
        batch.add_overlay(
            &group_prefix(keyspace),
            &std::mem::take(&mut self.group_rows),
        );
        self.change_log.add_to_write_batch(keyspace, batch);
        // A range stops being empty where this apply batch has put a key, so cut it off there.
        self.empty_ranges.on_apply_batch_closed(&mut self.overlay);
        std::mem::swap(&mut self.overlay, overlay);
        let uses_pages = self.pages.memory_bytes() > 0;
        self.pages.close(old_descriptor.data_keyspace.id(), batch);
        self.closed_index = self.applied.index;
        ClosedBatch {
            group,
            applied: self.applied,
            old_descriptor,
            descriptor: self.descriptor.clone(),
            split_off,
            child_change_log: self.change_log.for_split_child(),
            timers: std::mem::take(&mut self.timers),
            group_had_timers: false,
            uses_pages,
            has_redis_traffic: self.has_redis_traffic,
            idempotency_bytes: self.idempotency.bytes,
        }
    }
}

/// The part of a closed apply batch that is needed to publish it after the write.
pub(in crate::store) struct ClosedBatch {
    pub group: u32,
    pub applied: AppliedPosition,
    old_descriptor: Arc<RangeDescriptor>,
    pub descriptor: Arc<RangeDescriptor>,
    /// Set if the apply batch ends with a shard split.
    pub split_off: Option<SplitOff>,
    /// The initial change log of the group that the split creates, if any.
    pub child_change_log: ChangeLog,
    /// The writes to the timer rows. Once they are in RocksDB, they are added to the group's
    /// in-memory `ExpiryIndex`.
    pub timers: Overlay,
    /// Whether the group may have had timers before the write. The parent's expiry index cannot
    /// show that afterwards: a search for expired keys that sees a written split drops the child's
    /// timers from that index, possibly before the child is created.
    pub group_had_timers: bool,
    pub uses_pages: bool,
    pub has_redis_traffic: bool,
    idempotency_bytes: u64,
}

impl ClosedBatch {
    /// Adds the rows that need no lock on the `ApplyState`. `overlay` has the client keys.
    pub fn add_rows(&mut self, overlay: &Overlay, batch: &mut WriteBatchBuilder) {
        if let Some(SplitOff::NewGroup(descriptor, child)) = &self.split_off {
            put_split_child(batch, descriptor, child);
            self.child_change_log
                .add_to_write_batch(descriptor.group_keyspace.id(), batch);
        }
        // Stores the transaction locks that were added or changed, and deletes those that were
        // released.
        let (old, txn_locks) = (&self.old_descriptor, &self.descriptor.txn_locks);
        txn_locks.write_diff(&old.txn_locks, old.group_keyspace.id(), batch);
        batch.add_overlay(&data_prefix(old.data_keyspace.id()), overlay);
        batch.add_overlay(&timer_prefix(old.data_keyspace.id()), &self.timers);
    }

    pub fn state_after_write(&self) -> WrittenGroup {
        WrittenGroup {
            group: self.group,
            descriptor: self.descriptor.clone(),
            applied: self.applied,
        }
    }
}

/// The apply state of all groups on this node, by group id.
#[derive(Default)]
pub struct ApplyStates {
    /// This lock is held only briefly. While holding it, acquire no other lock except
    /// `Store::published`.
    groups: Mutex<FxHashMap<u32, Arc<SharedGroupState>>>,
    /// The total size of all open apply batches, by which the caller decides when to write them.
    open_bytes: AtomicUsize,
    /// The groups that cache pages, least recently written first, with the sizes of their caches.
    page_caches: Mutex<Vec<(u32, usize)>>,
    pub(in crate::store) overlay_pool: OverlayPool,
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
    /// The size of the group's idempotency table in RocksDB, for metrics.
    idempotency_bytes: AtomicU64,
    /// False only if the group has no pages of Redis collections in RocksDB.
    may_have_pages: AtomicBool,
}

impl SharedGroupState {
    fn new(state: ApplyState, expiry_index: ExpiryIndex) -> Arc<Self> {
        Arc::new(Self {
            open_bytes: AtomicUsize::new(0),
            idempotency_bytes: AtomicU64::new(state.idempotency.bytes),
            may_have_pages: AtomicBool::new(state.starts_with_pages),
            state: Mutex::new(state),
            expiry_index: Mutex::new(expiry_index),
            expiry_search_lock: Mutex::default(),
        })
    }

    pub fn lock(&self) -> MutexGuard<'_, ApplyState> {
        self.state.lock()
    }

    /// Updates the fields that describe the group's rows in RocksDB. Returns true if the group may
    /// have timers, counting those that a split in `closed` hands to the child.
    fn on_batch_written(&self, closed: &ClosedBatch) -> bool {
        self.idempotency_bytes
            .store(closed.idempotency_bytes, Ordering::Relaxed);
        self.may_have_pages
            .fetch_or(closed.uses_pages, Ordering::Relaxed);
        let mut index = self.expiry_index.lock();
        let has_timers = index.on_apply_batch_written(&closed.timers) != NEVER;
        // After a split, the parent's expiry index must drop the timers past its new end.
        if has_timers && closed.split_off.is_some() {
            index.on_split(&closed.descriptor.key_range.end);
        }
        has_timers || closed.group_had_timers
    }
}

impl ApplyStates {
    pub(in crate::store) fn find(&self, group: u32) -> Option<Arc<SharedGroupState>> {
        self.groups.lock().get(&group).cloned()
    }

    pub(in crate::store) fn find_or_create(
        &self,
        group: u32,
        create: impl FnOnce() -> ApplyState,
    ) -> Arc<SharedGroupState> {
        let mut groups = self.groups.lock();
        let shared = groups.entry(group).or_insert_with(|| {
            SharedGroupState::new(create(), ExpiryIndex::new(/* has_timers */ false))
        });
        shared.clone()
    }

    pub(in crate::store) fn insert(
        &self,
        group: u32,
        (state, expiry_index): (ApplyState, ExpiryIndex),
    ) {
        let shared = SharedGroupState::new(state, expiry_index);
        let replaced = self.groups.lock().insert(group, shared);
        if let Some(replaced) = replaced {
            self.set_open_bytes(&replaced, 0);
        }
    }

    pub(in crate::store) fn remove(&self, group: u32) {
        let removed = self.groups.lock().remove(&group);
        if let Some(removed) = removed {
            self.set_open_bytes(&removed, 0);
        }
    }

    /// Records the current size of a group's open apply batch.
    pub(in crate::store) fn set_open_bytes(&self, shared: &SharedGroupState, bytes: usize) {
        let old_bytes = shared.open_bytes.swap(bytes, Ordering::Relaxed);
        self.open_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.open_bytes.fetch_sub(old_bytes, Ordering::Relaxed);
    }

    /// Called when `group`, whose cache is `pages`, has closed an apply batch. Evicts pages until
    /// all caches fit `bytes_max`, and returns their size. Each cache may keep an equal share. A
    /// group that is locked or has an open batch gives up its excess when it closes its own batch.
    pub(in crate::store) fn limit_page_caches(
        &self,
        group: u32,
        pages: &mut PageBuffer,
        bytes_max: usize,
    ) -> usize {
        let mut caches = self.page_caches.lock();
        caches
            .retain(|(other, bytes)| *other != group && *bytes > 0 && self.find(*other).is_some());
        let share = bytes_max / (caches.len() + 1);
        let mut others_bytes: usize = caches.iter().map(|(_, bytes)| bytes).sum();
        // First shrink the caches of the other groups, each down to its share at most.
        for (other, bytes) in caches.iter_mut() {
            let excess = (others_bytes + pages.cached_bytes()).saturating_sub(bytes_max);
            if excess == 0 {
                break;
            }
            let above_share = bytes.saturating_sub(share);
            if let Some(remaining) = self.evict_pages(*other, excess.min(above_share)) {
                others_bytes = others_bytes - *bytes + remaining;
                *bytes = remaining;
            }
        }
        let allowed_bytes = share.max(bytes_max.saturating_sub(others_bytes));
        pages.evict(pages.cached_bytes().saturating_sub(allowed_bytes));
        caches.push((group, pages.cached_bytes()));
        others_bytes + pages.cached_bytes()
    }

    /// Returns the remaining size of the group's cache, or `None` if the group is locked.
    fn evict_pages(&self, group: u32, bytes: usize) -> Option<usize> {
        let shared = self.find(group)?;
        let mut state = shared.state.try_lock()?;
        state.pages.evict(bytes);
        Some(state.pages.cached_bytes())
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
    pub(in crate::store) fn session_count(&self) -> Option<usize> {
        let all_shared: Vec<_> = self.groups.lock().values().cloned().collect();
        let counts = all_shared.iter().map(|shared| shared.state.try_lock());
        counts
            .map(|state| state.map(|state| state.sessions.live_count()))
            .sum()
    }

    pub(in crate::store) fn idempotency_bytes(&self) -> u64 {
        let groups = self.groups.lock();
        let sizes = groups.values().map(|shared| &shared.idempotency_bytes);
        sizes.map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// Returns false only if the group has no pages of Redis collections in RocksDB.
    pub fn may_have_pages(&self, group: u32) -> bool {
        self.find(group)
            .is_some_and(|shared| shared.may_have_pages.load(Ordering::Relaxed))
    }

    /// Returns true if the last executed record splits the shard. It must be written before
    /// execution continues.
    pub fn has_pending_split(&self, group: u32) -> bool {
        let shared = self.find(group);
        shared.is_some_and(|shared| shared.lock().split.is_some())
    }

    /// Called once `closed` is in RocksDB. Indexes its timers, and creates its split child's state.
    pub(in crate::store) fn on_batch_written(&self, closed: &mut ClosedBatch) {
        let has_timers = match self.find(closed.group) {
            Some(shared) => shared.on_batch_written(closed),
            None => false,
        };
        if let Some(SplitOff::NewGroup(descriptor, child)) = &closed.split_off {
            let change_log = std::mem::take(&mut closed.child_change_log);
            let state = ApplyState {
                starts_with_pages: self.may_have_pages(closed.group),
                ..ApplyState::new(descriptor.clone(), child.applied, change_log)
            };
            // The child may have timers only if the parent had some.
            self.insert(child.group, (state, ExpiryIndex::new(has_timers)));
        }
    }
}
