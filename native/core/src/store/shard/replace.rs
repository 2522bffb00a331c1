//! Replaces the whole state of a Raft group, which is how a Raft snapshot is installed. A *row* is
//! one RocksDB key with its value, and a *keyspace* is a numeric prefix of RocksDB keys.
//! RocksDB's own WAL is off, so a write is durable only after a memtable flush.
//!
//! SAFETY: a mixture of the two states is never visible.
//! Claim:   reads, the execution of log entries and a reopened store see either the old state or
//!          the new one.
//! Why:     the new state is written into a fresh keyspace that has no readers. Then a single
//!          metadata row switches the group's keyspace and applied position (its last applied log
//!          entry). RocksDB flushes memtables in order, so a crash leaves either the old row, or
//!          the new row with all of the new state. Existing readers continue in the old keyspace,
//!          which is kept until they finish.
//! Assumes: the group's log entries are not applied during the switch (`ApplyQueue::suspend`).
//! Tested:  `tests/store/replace.rs`; `tests/snapshot/crash.rs`, which crashes between any two
//!          steps.

use std::sync::atomic::Ordering;

use super::descriptor::RangeDescriptor;
use super::published::PublishedGroup;
use super::split::put_group_state;
use crate::store::apply::apply_state::ApplyState;
use crate::store::apply::writer::ClosedBatch;
use crate::store::db::database::read_metadata_rows;
use crate::store::db::keys::{
    METADATA_PREFIX, is_valid_row, locate_exported_row, log_base_key, parse_log_base_key,
};
use crate::store::db::keyspace::{Garbage, Keyspace};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::txn::TxnLocks;
use crate::store::{AppliedPosition, KeyRange, Store, StoreError};

/// A replacement state that is still being written. `data_keyspace` holds the client keys, and
/// `group_keyspace` holds client sessions and other per-group rows. They may be the same
/// keyspace.
#[derive(Clone)]
pub struct StagedState {
    pub(in crate::store) data_keyspace: Keyspace,
    pub(in crate::store) group_keyspace: Keyspace,
}

impl Store {
    /// Creates an empty staged state. Pass it to `install_state` or `discard_staged_state`. After a
    /// crash, its rows are deleted when the store is reopened.
    pub fn create_staged_state(&self) -> StagedState {
        let keyspace = self.published.lock().keyspaces.allocate();
        StagedState {
            data_keyspace: keyspace.clone(),
            group_keyspace: keyspace,
        }
    }

    /// Adds rows that have passed `is_valid_row`. After an error, call this again with the same
    /// rows.
    pub fn add_rows<'r>(
        &self,
        staged: &StagedState,
        rows: &mut dyn Iterator<Item = (&'r [u8], &'r [u8])>,
    ) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        let (data_keyspace, group_keyspace) =
            (staged.data_keyspace.id(), staged.group_keyspace.id());
        for (key, value) in rows {
            // A row exported into a Raft snapshot has no keyspace id. Choose the keyspace to which
            // this kind of row belongs.
            let (prefix, suffix) = locate_exported_row(key, data_keyspace, group_keyspace);
            batch.put(&prefix, suffix, /* value_header */ &[], value);
        }
        self.bytes_since_flush
            .fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        self.database.write(batch.finish(), /* no_slowdown */ false)
    }

    /// Schedules the deletion of a staged state that will not be installed.
    pub fn discard_staged_state(&self, staged: StagedState) {
        self.published.lock().keyspaces.add_garbage(Garbage {
            keyspace: staged.data_keyspace,
            // `None` means the whole keyspace.
            rows: None,
            // No group state on disk refers to this keyspace, so it can be deleted without a flush
            // first.
            is_durably_orphaned: true,
        });
    }

    /// Durably makes the staged rows the state of `group`, with the given key range and applied
    /// position. Discards the effects of log entries that the group has executed but not yet
    /// written. `log_base` is an encoded `LogBase`, the point at which the group's Raft log must
    /// now begin. It is stored until `delete_log_base`.
    ///
    /// After an error, call this again, because the old state may already be lost.
    pub fn install_state(
        &self,
        group: u32,
        staged: &StagedState,
        key_range: KeyRange,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        let writer = &mut *self.writer.lock();
        // A *closed* batch holds the effects of executed log entries, and only awaits its write to
        // RocksDB. The new state supersedes this group's batches, so the queue is cleared below.
        // Write it first if that would lose the changes of another group, or a group that a split
        // creates.
        let must_write_first =
            |closed: &ClosedBatch| closed.group != group || closed.split_off.is_some();
        if writer.closed_batches.iter().any(must_write_first) {
            self.write_closed_batches(writer, /* no_slowdown */ false)?;
        }
        let StagedState {
            data_keyspace,
            group_keyspace,
        } = staged.clone();
        // The new state may contain locks of cross-shard transactions.
        let txn_locks = TxnLocks::load(&self.database, group_keyspace.id())?;
        let descriptor = RangeDescriptor::new(data_keyspace, group_keyspace, key_range)
            .with_txn_locks(txn_locks);
        self.write_state(group, &descriptor, applied, log_base)?;
        let apply_state = ApplyState::load(&self.database, descriptor.clone(), applied)?;
        writer.closed_batches.clear();
        self.apply_states.insert(group, apply_state);
        // Switch readers to the new state.
        let mut published = self.published.lock();
        // `split_children` lists the groups that splits have created and that the caller has yet
        // to start. The installed state supersedes the one from the split.
        published
            .split_children
            .retain(|child| child.group != group);
        let published_group = PublishedGroup {
            descriptor,
            applied,
            flushed_index: applied.index,
        };
        if let Some(replaced) = published.groups.insert(group, published_group) {
            published.discard_group_rows(&replaced.descriptor);
        }
        Ok(())
    }

    /// Durably overwrites the group's stored applied position, and stores `log_base` as
    /// `install_state` does. Used when a backup is restored. The state in memory is not updated, so
    /// close the store afterwards.
    pub fn override_applied_position(
        &self,
        group: u32,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        // The group is missing if it has no applied state on this node.
        let state = self.published.lock().group_with_state(group).cloned();
        let PublishedGroup { descriptor, .. } = state.ok_or(StoreError::WrongShard)?;
        self.write_state(group, &descriptor, applied, log_base)
    }

    fn write_state(
        &self,
        group: u32,
        descriptor: &RangeDescriptor,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        put_group_state(&mut batch, group, descriptor, applied);
        batch.put(
            &METADATA_PREFIX,
            &log_base_key(group),
            /* value_header */ &[],
            log_base,
        );
        self.database
            .write(batch.finish(), /* no_slowdown */ false)?;
        self.flush_memtables()?;
        // The flush also persisted all other groups, so update the last durable index of each.
        self.reload_flushed_indexes()
    }

    /// Returns each stored `LogBase`, encoded, with its group. After a crash, the group's Raft log
    /// may not have been reset to it yet.
    pub fn pending_log_bases(&self) -> Result<Vec<(u32, Vec<u8>)>, StoreError> {
        let rows = read_metadata_rows(&self.database.db)?.into_iter();
        Ok(rows
            .filter_map(|(key, value)| Some((parse_log_base_key(&key)?, value)))
            .collect())
    }

    /// Deletes a log base once the group's Raft log has been durably reset to it. The deletion is
    /// not flushed, because handling a log base twice is harmless.
    pub fn delete_log_base(&self, group: u32) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        batch.delete(&METADATA_PREFIX, &log_base_key(group));
        self.database.write(batch.finish(), /* no_slowdown */ false)
    }

    /// Deletes rows that no group owns any more, unless readers still need them. Cheap if there are
    /// none.
    pub fn collect_garbage(&self) -> Result<(), StoreError> {
        let mut wants_flush = false;
        loop {
            let next = self.published.lock().keyspaces.take_deletable_garbage();
            let Some(garbage) = next else { break };
            match self.delete_garbage(&garbage) {
                Ok(is_large) => wants_flush |= is_large,
                Err(error) => {
                    self.published.lock().keyspaces.add_garbage(garbage);
                    return Err(error);
                }
            }
        }
        if wants_flush {
            self.flush_memtables()?;
        }
        Ok(())
    }

    /// Returns true if the deleted range was large. The caller then flushes, because compaction
    /// reclaims the disk space only once the deletion has left the memtable.
    fn delete_garbage(&self, garbage: &Garbage) -> Result<bool, StoreError> {
        let _writer = self.writer.lock();
        if let Some((from, end)) = &garbage.rows {
            return self.database.delete_rows(from, end);
        }
        // `delete_keyspace` deletes table files, which a crash does not undo. So first flush the
        // write by which the group gave up the keyspace, unless that is known to be durable.
        // Otherwise a crash could restore a group state that refers to those files.
        if !garbage.is_durably_orphaned {
            self.flush_memtables()?;
        }
        self.database.delete_keyspace(garbage.keyspace.id())
    }

    /// Returns true if a row from an untrusted source, such as a received snapshot, is well-formed.
    /// `key` excludes the keyspace id.
    pub fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
        is_valid_row(key, value)
    }
}
