//! The second step of applying log entries. The first step (`Store::execute`) collects each group's
//! effects in memory, in its *open apply batch*. This step *closes* the apply batches of several
//! groups, writes them to RocksDB as one write batch, and *publishes* the new state to readers.
//!
//! An *overlay* is an in-memory list of writes. A group's *descriptor* holds its key range, its
//! transaction locks and its *keyspaces*, the numeric prefixes of its RocksDB keys.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::apply_state::ApplyState;
use super::overlay::Overlay;
use crate::store::db::keys::{NEVER, data_prefix, timer_prefix};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::expiry::expiry_index::ExpiryIndex;
use crate::store::shard::descriptor::RangeDescriptor;
use crate::store::shard::published::PendingWrite;
use crate::store::shard::split::{SplitOff, SplitResult, put_group_state, put_split_child};
use crate::store::watch::change_log::ChangeLog;
use crate::store::{AppliedPosition, Store, StoreError};

/// The state that the `Store::writer` lock protects.
#[derive(Default)]
pub(in crate::store) struct Writer {
    /// The next RocksDB write batch.
    write_batch: WriteBatchBuilder,
    /// The closed, unwritten apply batches whose writes are in `write_batch`. There is at most one
    /// per group.
    pub(in crate::store) closed_batches: Vec<ClosedBatch>,
    /// An empty overlay, kept so that its memory is reused.
    spare_overlay: Overlay,
}

/// The part of a closed apply batch that is needed to publish it after the write.
pub(in crate::store) struct ClosedBatch {
    pub(in crate::store) group: u32,
    pub(in crate::store) applied: AppliedPosition,
    pub(in crate::store) descriptor: Arc<RangeDescriptor>,
    /// Set if the apply batch ends with a shard split. The keys that leave this group normally form
    /// a new group, the *child*. If this node already has or had a replica of the child, these keys
    /// are out of date, and are deleted instead.
    pub(in crate::store) split_off: Option<SplitOff>,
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

impl Store {
    /// Calls `write_all` for one group, and returns its new applied position (the index, term and
    /// revision of its last applied entry).
    pub fn write(&self, group: u32, no_slowdown: bool) -> Result<AppliedPosition, StoreError> {
        self.write_all(&[group], no_slowdown)?;
        Ok(self.applied(group))
    }

    /// Writes everything that these groups executed before the call, in one write batch. Concurrent
    /// calls are serialized.
    ///
    /// A write can fail with a disk error, or with `Busy` if `no_slowdown` is set and RocksDB would
    /// stall. The apply batches then stay closed, and the next call for any group retries them
    /// first. They cannot be discarded, because their results may already have been sent to
    /// clients.
    pub fn write_all(&self, groups: &[u32], no_slowdown: bool) -> Result<(), StoreError> {
        let writer = &mut *self.writer.lock();
        self.write_closed_batches(writer, no_slowdown)?;
        writer.write_batch.start();
        for group in groups {
            self.close_apply_batch(*group, writer);
        }
        self.write_closed_batches(writer, no_slowdown)
    }

    /// Closes the group's open apply batch, unless it is empty, and adds its writes to the write
    /// batch. Later log entries go into a new apply batch.
    fn close_apply_batch(&self, group: u32, writer: &mut Writer) {
        let (old_descriptor, mut closed, overlay) = {
            // The group's apply state and its expiry index each have their own lock.
            let Some(shared) = self.apply_states.find(group) else {
                return;
            };
            let state = &mut *shared.lock();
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
                let SplitResult {
                    parent: descriptor,
                    split_off,
                } = published.plan_split(group, &state.descriptor, applied, split);
                (apply_batch.txn_locks, state.descriptor) =
                    (descriptor.txn_locks.clone(), descriptor);
                split_off
            });
            // Adds the row that stores the group's descriptor and applied position.
            put_group_state(&mut writer.write_batch, group, &state.descriptor, applied);
            let (timers, child_change_log) = (
                std::mem::take(&mut apply_batch.timers),
                apply_batch.change_log.for_split_child(),
            );
            shared.expiry_index.lock().on_apply_batch_closed();
            let spare_overlay = std::mem::take(&mut writer.spare_overlay);
            // Adds the writes of client sessions to the write batch. `overlay` has the writes to
            // the group's data, which are added below.
            let (next_batch, overlay) = apply_batch.close(
                &mut state.sessions,
                old_descriptor.group_keyspace.id(),
                &mut writer.write_batch,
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
            (old_descriptor, closed, overlay)
        };
        if let Some(SplitOff::NewGroup(descriptor, child)) = &closed.split_off {
            put_split_child(&mut writer.write_batch, descriptor, child);
            closed
                .child_change_log
                .add_to_write_batch(descriptor.group_keyspace.id(), &mut writer.write_batch);
        }
        // Stores the transaction locks that were added or changed, and deletes those that were
        // released.
        closed.descriptor.txn_locks.write_diff(
            &old_descriptor.txn_locks,
            old_descriptor.group_keyspace.id(),
            &mut writer.write_batch,
        );
        let prefix = data_prefix(old_descriptor.data_keyspace.id());
        writer.write_batch.add_overlay(&prefix, &overlay);
        let prefix = timer_prefix(old_descriptor.data_keyspace.id());
        writer.write_batch.add_overlay(&prefix, &closed.timers);
        writer.closed_batches.push(closed);
        writer.spare_overlay = overlay;
        writer.spare_overlay.clear();
    }

    /// Writes and publishes the closed apply batches, if there are any.
    pub(in crate::store) fn write_closed_batches(
        &self,
        writer: &mut Writer,
        no_slowdown: bool,
    ) -> Result<(), StoreError> {
        if !writer.closed_batches.is_empty() {
            self.write_to_rocksdb(&writer.closed_batches, &mut writer.write_batch, no_slowdown)?;
            self.publish(std::mem::take(&mut writer.closed_batches));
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
    fn write_to_rocksdb(
        &self,
        closed: &[ClosedBatch],
        batch: &mut WriteBatchBuilder,
        no_slowdown: bool,
    ) -> Result<(), StoreError> {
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
        // These counters help to decide when to flush the memtable.
        self.deletions_since_flush
            .fetch_add(batch.deletions(), Ordering::Relaxed);
        self.bytes_since_flush
            .fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Makes the written apply batches, and any split children that they created, visible to
    /// readers atomically.
    fn publish(&self, mut closed: Vec<ClosedBatch>) {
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
            published.on_batch_written(closed);
        }
    }

    /// Returns true if `take_split_children` would return a group.
    pub fn has_split_children(&self) -> bool {
        !self.published.lock().split_children.is_empty()
    }

    /// Returns the groups that splits have created since the last call. Groups that existed when
    /// the store was opened are not included.
    pub fn take_split_children(&self) -> Vec<crate::store::SplitChild> {
        std::mem::take(&mut self.published.lock().split_children)
    }
}
