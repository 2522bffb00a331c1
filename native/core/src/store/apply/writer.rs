//! The second step of applying log entries. The first step (`Store::execute`) collects each group's
//! effects in memory, in its *open apply batch*. This step *closes* the apply batches of several
//! groups, writes them to RocksDB as one write batch, and *publishes* the new state to readers.
//!
//! An *overlay* is an in-memory list of writes. A group's *descriptor* holds its key range, its
//! transaction locks and its *keyspaces*, the numeric prefixes of its RocksDB keys.

use std::sync::Arc;

use parking_lot::Mutex;

use super::apply_state::{ApplyState, ApplyStates};
use super::overlay::Overlay;
use crate::store::db::database::Database;
use crate::store::db::flush::Flusher;
use crate::store::db::keys::{NEVER, data_prefix, log_base_key, timer_prefix};
use crate::store::db::reclaim::DeletionSample;
use crate::store::db::value::StoredValue;
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::expiry::expiry_index::ExpiryIndex;
use crate::store::read::row_cache::RowCache;
use crate::store::shard::descriptor::RangeDescriptor;
use crate::store::shard::group_state::put_group_state;
use crate::store::shard::published::{PendingWrite, PublishedGroups};
use crate::store::shard::split::{SplitOff, plan_split, put_split_child};
use crate::store::txn::lock_table::TxnLocks;
use crate::store::watch::change_log::ChangeLog;
use crate::store::{AppliedPosition, StoreError};

/// Writes to RocksDB, and keeps the state in memory consistent with it. Its lock, `Store::writer`,
/// serializes all writes.
pub(in crate::store) struct Writer {
    database: Arc<Database>,
    published: Arc<PublishedGroups>,
    apply_states: Arc<ApplyStates>,
    row_cache: Arc<RowCache>,
    flusher: Arc<Flusher>,
    deletion_sample: Arc<Mutex<DeletionSample>>,

    /// The next RocksDB write batch.
    write_batch: WriteBatchBuilder,
    /// The closed, unwritten apply batches whose writes are in `write_batch`. There is at most one
    /// per group.
    closed_batches: Vec<ClosedBatch>,
    /// An empty overlay, kept so that its memory is reused.
    spare_overlay: Overlay,
}

/// The part of a closed apply batch that is needed to publish it after the write.
struct ClosedBatch {
    group: u32,
    applied: AppliedPosition,
    descriptor: Arc<RangeDescriptor>,
    /// Set if the apply batch ends with a shard split. The keys that leave this group normally form
    /// a new group, the *child*. If this node already has or had a replica of the child, these keys
    /// are out of date, and are deleted instead.
    split_off: Option<SplitOff>,
    /// The initial change log (the stream that serves watches) of the group that the split creates,
    /// if any.
    child_change_log: ChangeLog,
    /// The writes to the timer rows, which schedule key expiry. Once they are in RocksDB, they are
    /// added to the group's in-memory `ExpiryIndex`.
    timers: Overlay,
}

impl ClosedBatch {
    fn state_after_write(&self) -> (u32, Arc<RangeDescriptor>, AppliedPosition) {
        (self.group, self.descriptor.clone(), self.applied)
    }
}

impl Writer {
    pub fn new(
        database: Arc<Database>,
        published: Arc<PublishedGroups>,
        apply_states: Arc<ApplyStates>,
        row_cache: Arc<RowCache>,
        flusher: Arc<Flusher>,
        deletion_sample: Arc<Mutex<DeletionSample>>,
    ) -> Writer {
        Writer {
            database,
            published,
            apply_states,
            row_cache,
            flusher,
            deletion_sample,
            write_batch: WriteBatchBuilder::default(),
            closed_batches: Vec::new(),
            spare_overlay: Overlay::default(),
        }
    }

    pub fn write_all(&mut self, groups: &[u32], no_slowdown: bool) -> Result<(), StoreError> {
        self.write_closed_batches(no_slowdown)?;
        self.write_batch.start();
        for group in groups {
            self.close_apply_batch(*group);
        }
        self.write_closed_batches(no_slowdown)
    }

    /// Closes the group's open apply batch, unless it is empty, and adds its writes to the write
    /// batch. Later log entries go into a new apply batch.
    fn close_apply_batch(&mut self, group: u32) {
        // The group's apply state and its expiry index each have their own lock.
        let Some(shared) = self.apply_states.find(group) else {
            return;
        };
        let mut guard = shared.lock();
        let state = &mut *guard;
        // No entry was executed since the previous apply batch was closed.
        if state.apply_batch.applied.index == state.closed_index {
            return;
        }
        let mut apply_batch = std::mem::take(&mut state.apply_batch);
        let (old_descriptor, applied) = (state.descriptor.clone(), apply_batch.applied);
        // `txn_locks` is copy-on-write, so a different pointer means that the locks have
        // changed.
        if !Arc::ptr_eq(&apply_batch.txn_locks, &old_descriptor.txn_locks) {
            state.descriptor = RangeDescriptor::clone(&old_descriptor)
                .with_txn_locks(apply_batch.txn_locks.clone());
        }
        // After a split, this group continues with the narrower descriptor of the parent.
        let split_off = apply_batch.split.take().map(|split| {
            let mut published = self.published.lock();
            let is_known = published.has_or_had_replica(split.group);
            let (keyspaces, parent) = (&mut published.keyspaces, &state.descriptor);
            let (descriptor, split_off) =
                plan_split(keyspaces, is_known, group, parent, applied, split);
            (apply_batch.txn_locks, state.descriptor) = (descriptor.txn_locks.clone(), descriptor);
            split_off
        });
        // Adds the row that stores the group's descriptor and applied position.
        put_group_state(&mut self.write_batch, group, &state.descriptor, applied);
        let (timers, child_change_log) = (
            std::mem::take(&mut apply_batch.timers),
            apply_batch.change_log.for_split_child(),
        );
        shared.expiry_index.lock().on_apply_batch_closed();
        let spare_overlay = std::mem::take(&mut self.spare_overlay);
        // Adds the writes of client sessions to the write batch. `overlay` has the writes to
        // the group's data, which are added below.
        let (next_batch, overlay) = apply_batch.close(
            &mut state.sessions,
            old_descriptor.group_keyspace.id(),
            &mut self.write_batch,
            spare_overlay,
        );
        state.apply_batch = next_batch;
        self.apply_states
            .set_open_bytes(&shared, state.apply_batch.memory_bytes());
        state.closed_index = applied.index;
        let closed = ClosedBatch {
            group,
            applied,
            descriptor: state.descriptor.clone(),
            split_off,
            child_change_log,
            timers,
        };
        drop(guard); // execution may continue while the rows are encoded
        self.add_closed_batch(closed, &old_descriptor, overlay);
    }

    /// Adds the remaining rows of a closed apply batch to the write batch.
    fn add_closed_batch(
        &mut self,
        mut closed: ClosedBatch,
        old_descriptor: &RangeDescriptor,
        overlay: Overlay,
    ) {
        if let Some(SplitOff::NewGroup(descriptor, child)) = &closed.split_off {
            put_split_child(&mut self.write_batch, descriptor, child);
            closed
                .child_change_log
                .add_to_write_batch(descriptor.group_keyspace.id(), &mut self.write_batch);
        }
        // Stores the transaction locks that were added or changed, and deletes those that were
        // released.
        closed.descriptor.txn_locks.write_diff(
            &old_descriptor.txn_locks,
            old_descriptor.group_keyspace.id(),
            &mut self.write_batch,
        );
        let prefix = data_prefix(old_descriptor.data_keyspace.id());
        self.write_batch.add_overlay(&prefix, &overlay);
        let prefix = timer_prefix(old_descriptor.data_keyspace.id());
        self.write_batch.add_overlay(&prefix, &closed.timers);
        self.closed_batches.push(closed);
        self.spare_overlay = overlay;
        self.spare_overlay.clear();
    }

    /// Writes and publishes the closed apply batches, if there are any.
    pub fn write_closed_batches(&mut self, no_slowdown: bool) -> Result<(), StoreError> {
        if !self.closed_batches.is_empty() {
            self.write_to_rocksdb(no_slowdown)?;
            self.publish();
        }
        Ok(())
    }

    /// Writes the write batch to RocksDB.
    ///
    /// SAFETY: a read snapshot's revision matches its contents exactly, even during a concurrent
    /// write.
    /// Claim:   a snapshot from `read_snapshot` contains all commands up to its revision, and no
    ///          others.
    /// Why:     each write consumes one RocksDB sequence number, so `visible_from`, the number at
    ///          which the batch becomes visible, is known in advance. `pending_write` announces it
    ///          with the new revisions until they are published. A snapshot that has reached
    ///          `visible_from` contains the whole batch, and takes its revision from
    ///          `pending_write`. Any other snapshot contains none of the batch.
    /// Assumes: RocksDB makes a batch visible atomically. All apply batches are written here, one
    ///          write at a time. Snapshots are taken under the `published` lock.
    /// Tested:  the assertion below; `tests/store/concurrent.rs`, read snapshots during writes.
    fn write_to_rocksdb(&mut self, no_slowdown: bool) -> Result<(), StoreError> {
        let (closed, batch) = (&self.closed_batches, &mut self.write_batch);
        let visible_from = self.database.db.latest_sequence_number() + u64::from(batch.count());
        self.published.lock().pending_write = Some(PendingWrite {
            visible_from,
            groups: closed.iter().map(ClosedBatch::state_after_write).collect(),
        });
        // Invalidates the cached rows of the keys that `batch` writes.
        self.row_cache
            .record_writes(batch.overlay_keys(), visible_from);
        let result = self.database.write(batch.finish(), no_slowdown);
        if result.is_err() {
            self.published.lock().pending_write = None;
        }
        result?;
        assert_eq!(
            self.database.db.latest_sequence_number(),
            visible_from,
            "RocksDB was written to without holding the writer lock"
        );
        if batch.deletions() > 0 {
            let mut sample = self.deletion_sample.lock();
            batch.deleted_keys().for_each(|key| sample.add(key));
        }
        self.flusher.count_write(batch);
        Ok(())
    }

    /// Makes the written apply batches, and any split children that they created, visible to
    /// readers atomically.
    fn publish(&mut self) {
        let mut closed = std::mem::take(&mut self.closed_batches);
        for closed in &mut closed {
            let shared = self.apply_states.find(closed.group);
            // The group's next expiry time, or `NEVER` if it has no timers.
            let earliest_due = shared.as_ref().map_or(NEVER, |shared| {
                shared
                    .expiry_index
                    .lock()
                    .on_apply_batch_written(&closed.timers)
            });
            let has_timers = earliest_due != NEVER;
            // After a split, the parent's expiry index must drop the timers past its new end.
            if let Some(shared) = shared.filter(|_| closed.split_off.is_some() && has_timers) {
                shared
                    .expiry_index
                    .lock()
                    .on_split(&closed.descriptor.key_range.end);
            }
            if let Some(SplitOff::NewGroup(descriptor, child)) = &closed.split_off {
                let child_change_log = std::mem::take(&mut closed.child_change_log);
                let state = ApplyState::new(descriptor.clone(), child.applied, child_change_log);
                // The child may have timers only if the parent had some.
                let expiry_index = ExpiryIndex::new(has_timers);
                self.apply_states.insert(child.group, (state, expiry_index));
            }
        }
        let mut published = self.published.lock();
        published.pending_write = None;
        for closed in closed {
            published.on_batch_written(closed.state_after_write(), closed.split_off);
        }
    }

    /// Writes rows that do not come from the log, and flushes them. RocksDB's WAL is off, so only a
    /// flush makes a write durable.
    pub fn write_durably(&mut self, mut batch: WriteBatchBuilder) -> Result<(), StoreError> {
        self.database
            .write(batch.finish(), /* no_slowdown */ false)?;
        self.flusher.flush_memtables()
    }

    /// Durably stores a group's `GroupState` and encoded `LogBase`. Changes nothing in memory but
    /// the flushed indexes.
    pub fn write_state(
        &mut self,
        group: u32,
        descriptor: &RangeDescriptor,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        let mut batch = WriteBatchBuilder::started();
        put_group_state(&mut batch, group, descriptor, applied);
        batch.put_metadata(&log_base_key(group), log_base);
        self.write_durably(batch)?;
        // The flush also persisted all other groups, so update the last durable index of each.
        self.flusher.reload_flushed_indexes()
    }

    /// Durably switches a group to the rows that `descriptor` locates. `shard/replace.rs` has the
    /// safety argument.
    pub fn replace_group(
        &mut self,
        group: u32,
        descriptor: RangeDescriptor,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        // The new state supersedes this group's closed batch, so the queue is cleared below. Write
        // it first if that would lose the changes of another group, or a group from a split.
        let must_write_first =
            |closed: &ClosedBatch| closed.group != group || closed.split_off.is_some();
        if self.closed_batches.iter().any(must_write_first) {
            self.write_closed_batches(/* no_slowdown */ false)?;
        }
        // The new state may contain locks of cross-shard transactions.
        let txn_locks = TxnLocks::load(&self.database, descriptor.group_keyspace.id())?;
        let descriptor = descriptor.with_txn_locks(txn_locks);
        self.write_state(group, &descriptor, applied, log_base)?;
        let apply_state = ApplyState::load(&self.database, descriptor.clone(), applied)?;
        self.closed_batches.clear();
        self.apply_states.insert(group, apply_state);
        self.published.lock().install(group, descriptor, applied);
        Ok(())
    }

    /// Fault injection: implements `Store::alter_value`.
    pub fn alter_value(&mut self, group: u32, key: &[u8]) -> Result<bool, StoreError> {
        let Ok(snapshot) = self.published.snapshot(group) else {
            return Ok(false);
        };
        let prefix = data_prefix(snapshot.descriptor().data_keyspace.id());
        let Some(mut row) = snapshot.get(&prefix, key)?.map(|row| row.to_vec()) else {
            return Ok(false);
        };
        if StoredValue::parse(&row)?.bytes.is_empty() {
            return Ok(false);
        }
        *row.last_mut().expect("the value is not empty") ^= 1;
        let mut batch = WriteBatchBuilder::started();
        batch.put(&prefix, key, /* value_header */ &[], &row);
        let visible_from = self.database.db.latest_sequence_number() + 1;
        self.row_cache
            .record_writes([&[&prefix[..], key].concat()[..]], visible_from);
        self.write_durably(batch)?;
        Ok(true)
    }
}
