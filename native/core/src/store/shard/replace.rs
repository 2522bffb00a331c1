//! Replaces the whole state of a Raft group, which is how a Raft snapshot is installed. A *row* is
//! one RocksDB key with its value, and a *keyspace* is a numeric prefix of RocksDB keys.
//! RocksDB's own WAL is off, so a write is durable only after a memtable flush.
//! `Writer::replace_group` switches to the new state.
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

use parking_lot::Mutex;

use super::descriptor::RangeDescriptor;
use super::published::PublishedGroups;
use crate::command::limits;
use crate::store::apply::sessions::is_valid_session;
use crate::store::apply::writer::Writer;
use crate::store::db::database::Database;
use crate::store::db::flush::Flusher;
use crate::store::db::keys::{
    CHANGE_LOG_HEAD_BYTES, CHANGE_LOG_HEAD_TAG, CHANGE_LOG_PAGE_BYTES, CHANGE_LOG_PAGE_TAG,
    KIND_DATA, KIND_GROUP, KIND_TIMER, SESSION_RESULT_TAG, SESSION_ROW_TAG, USERS_KEY,
    locate_exported_row,
};
use crate::store::db::keyspace::{Garbage, Keyspace};
use crate::store::db::value::StoredValue;
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::txn::lock_table::{IMPORTED_LOCK_TAG, PREPARED_LOCK_TAG, is_valid_txn_lock_row};
use crate::store::{KeyRange, StoreError};

/// A replacement state that is still being written. `data_keyspace` holds the client keys, and
/// `group_keyspace` holds client sessions and other per-group rows. They may be the same
/// keyspace.
#[derive(Clone)]
pub struct StagedState {
    pub(in crate::store) data_keyspace: Keyspace,
    pub(in crate::store) group_keyspace: Keyspace,
}

impl StagedState {
    /// Returns a write batch that adds exported rows to this state.
    pub(in crate::store) fn write_batch<'r>(
        &self,
        rows: &mut dyn Iterator<Item = (&'r [u8], &'r [u8])>,
    ) -> WriteBatchBuilder {
        let mut batch = WriteBatchBuilder::started();
        let (data_keyspace, group_keyspace) = (self.data_keyspace.id(), self.group_keyspace.id());
        for (key, value) in rows {
            // A row exported into a Raft snapshot has no keyspace id. Choose the keyspace to which
            // this kind of row belongs.
            let (prefix, suffix) = locate_exported_row(key, data_keyspace, group_keyspace);
            batch.put(&prefix, suffix, /* value_header */ &[], value);
        }
        batch
    }

    pub(in crate::store) fn descriptor(&self, key_range: KeyRange) -> RangeDescriptor {
        let staged = self.clone();
        RangeDescriptor::new(staged.data_keyspace, staged.group_keyspace, key_range)
    }
}

/// Returns true if this is a well-formed row of a group. `key` excludes the keyspace id.
pub(in crate::store) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    match key {
        [KIND_GROUP, SESSION_ROW_TAG, id @ ..] => id.len() == 8 && is_valid_session(value),
        [KIND_GROUP, SESSION_RESULT_TAG, session_and_sequence @ ..] => {
            session_and_sequence.len() == 16
        }
        [
            KIND_GROUP,
            IMPORTED_LOCK_TAG | PREPARED_LOCK_TAG,
            suffix @ ..,
        ] => is_valid_txn_lock_row(suffix, value),
        [KIND_GROUP, CHANGE_LOG_HEAD_TAG] => value.len() == CHANGE_LOG_HEAD_BYTES,
        [KIND_GROUP, CHANGE_LOG_PAGE_TAG, number @ ..] => {
            // A page begins with a two-byte header.
            number.len() == 8 && (2..=2 + CHANGE_LOG_PAGE_BYTES).contains(&value.len())
        }
        [KIND_GROUP, suffix @ ..] if suffix == USERS_KEY => is_valid_value(value),
        [KIND_DATA | KIND_TIMER, suffix @ ..] => {
            (1..=limits::KEY_BYTES_MAX).contains(&suffix.len()) && is_valid_value(value)
        }
        _ => false,
    }
}

fn is_valid_value(row: &[u8]) -> bool {
    StoredValue::parse(row).is_ok_and(|stored| stored.bytes.len() <= limits::VALUE_BYTES_MAX)
}

/// Implements `Store::collect_garbage`.
pub(in crate::store) fn collect_garbage(
    published: &PublishedGroups,
    writer: &Mutex<Writer>,
    database: &Database,
    flusher: &Flusher,
) -> Result<(), StoreError> {
    let mut wants_flush = false;
    loop {
        let next = published.lock().keyspaces.take_deletable_garbage();
        let Some(garbage) = next else { break };
        match delete_garbage(writer, database, flusher, &garbage) {
            Ok(is_large) => wants_flush |= is_large,
            Err(error) => {
                published.lock().keyspaces.add_garbage(garbage);
                return Err(error);
            }
        }
    }
    if wants_flush {
        flusher.flush_memtables()?;
    }
    Ok(())
}

/// Returns true if the deleted range was large. The caller then flushes, because compaction
/// reclaims the disk space only once the deletion has left the memtable.
fn delete_garbage(
    writer: &Mutex<Writer>,
    database: &Database,
    flusher: &Flusher,
    garbage: &Garbage,
) -> Result<bool, StoreError> {
    let _writer = writer.lock();
    if let Some((from, end)) = &garbage.rows {
        return database.delete_rows(from, end);
    }
    // `delete_keyspace` deletes table files, which a crash does not undo. So first flush the
    // write by which the group gave up the keyspace, unless that is known to be durable.
    // Otherwise a crash could restore a group state that refers to those files.
    if !garbage.is_durably_orphaned {
        flusher.flush_memtables()?;
    }
    database.delete_keyspace(garbage.keyspace.id())
}
