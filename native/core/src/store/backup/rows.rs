//! The rows of an incremental backup, and their validation. A row's key is
//! `| 5 | sequence u64 BE | type u8 | store key … |`, so rows sort in the order of their replay.

use crate::bytes::u64_at;
use crate::command::limits::{REPLY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::store::db::keys::{
    KIND_DATA, KIND_GROUP, KIND_PAGE, KIND_TIMER, USERS_KEY, is_valid_key, split_page_key,
};
use crate::store::redis::page_buffer::PageEdit;
use crate::store::shard::replace::is_valid_row;
use crate::store::watch::change::{CHANGE_HEADER_BYTES, Change, ChangeKind};

/// The first byte of each key in an incremental backup. No row of the store has this kind.
const KIND_INCREMENT: u8 = 5;

pub mod row_type {
    pub const PREDECESSOR: u8 = 1;
    pub const CHANGES: u8 = 2;
    pub const PUT: u8 = 3;
    pub const DELETE: u8 = 4;
}

pub fn row_key(sequence: u64, row_type: u8, store_key: &[u8]) -> Vec<u8> {
    let sequence = sequence.to_be_bytes();
    [&[KIND_INCREMENT][..], &sequence, &[row_type], store_key].concat()
}

/// Where a group was at a restore point. A group that a split has created since then is read from
/// the beginning, which is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupPosition {
    pub index: u64,
    pub change_log: u64,
    pub idempotency_queue: u64,
}

/// The restore point from which one group's part of an incremental backup continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Predecessor {
    pub time_ms: u64,
    pub position: BackupPosition,
}

impl Predecessor {
    pub fn encode(&self) -> Vec<u8> {
        let BackupPosition {
            index,
            change_log,
            idempotency_queue,
        } = self.position;
        [self.time_ms, index, change_log, idempotency_queue]
            .map(u64::to_le_bytes)
            .concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Predecessor> {
        (bytes.len() == 32).then(|| Predecessor {
            time_ms: u64_at(bytes, 0),
            position: BackupPosition {
                index: u64_at(bytes, 8),
                change_log: u64_at(bytes, 16),
                idempotency_queue: u64_at(bytes, 24),
            },
        })
    }
}

pub(super) enum Operation<'r> {
    /// A put, delete or touch of a client's key.
    Change(Change<'r>),
    PageEdit(PageEdit<'r>),
    /// Sets or deletes a row of the store. The key has no keyspace id.
    Row(&'r [u8], Option<&'r [u8]>),
}

/// Reads the rows of one group's part of an incremental backup, in order.
#[derive(Default)]
pub struct IncrementReader {
    predecessor: Option<Predecessor>,
    /// The beginning of a change that continues in the next row, and its change log position.
    partial_change: Vec<u8>,
    position: u64,
}

impl IncrementReader {
    /// Returns false if the next row is malformed.
    pub fn accept(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.read(key, value, &mut |_| ()).is_some()
    }

    /// Returns the predecessor, unless the rows so far are incomplete.
    pub fn finish(&self) -> Option<Predecessor> {
        self.predecessor.filter(|_| self.partial_change.is_empty())
    }

    /// Passes the operations that end in the next row to `visit`. Returns `None` if it is
    /// malformed.
    pub(super) fn read(
        &mut self,
        key: &[u8],
        value: &[u8],
        visit: &mut dyn FnMut(Operation<'_>),
    ) -> Option<()> {
        let sequence_and_rest = key.strip_prefix(&[KIND_INCREMENT])?;
        let (&row_type, store_key) = sequence_and_rest.get(size_of::<u64>()..)?.split_first()?;
        if self.predecessor.is_none() != (row_type == row_type::PREDECESSOR) {
            return None;
        }
        match (row_type, store_key) {
            (row_type::PREDECESSOR, []) => {
                self.predecessor = Predecessor::decode(value);
                self.position = self.predecessor?.position.change_log;
            }
            (row_type::CHANGES, []) => self.read_changes(value, visit)?,
            (row_type::PUT, _) if is_tracked(store_key) && is_valid_row(store_key, value) => {
                visit(Operation::Row(store_key, Some(value)))
            }
            (row_type::DELETE, [KIND_DATA, key @ ..]) if is_valid_key(key) && value.is_empty() => {
                visit(Operation::Row(store_key, None))
            }
            (row_type::DELETE, [KIND_PAGE, key @ ..])
                if split_page_key(key).is_some() && value.is_empty() =>
            {
                visit(Operation::Row(store_key, None))
            }
            _ => return None,
        }
        Some(())
    }

    fn read_changes(&mut self, bytes: &[u8], visit: &mut dyn FnMut(Operation<'_>)) -> Option<()> {
        self.partial_change.extend_from_slice(bytes);
        let mut rest = &self.partial_change[..];
        while rest.len() >= CHANGE_HEADER_BYTES {
            let length = Change::length_at(rest, self.position)
                .filter(|length| *length <= REPLY_BYTES_MAX)?;
            let Some(encoded) = rest.split_off(..length) else {
                break;
            };
            let next = Change::from_encoded(encoded)?;
            if let ChangeKind::Put { .. } | ChangeKind::Delete { .. } | ChangeKind::Touch { .. } =
                next.kind
            {
                if !is_valid_key(next.key) || next.value.len() > VALUE_BYTES_MAX {
                    return None;
                }
                visit(Operation::Change(next));
            } else if let Some(edit) = next.to_page_edit() {
                split_page_key(next.key)?;
                visit(Operation::PageEdit(edit));
            }
            self.position = self.position.checked_add(length as u64)?;
        }
        let consumed_bytes = self.partial_change.len() - rest.len();
        self.partial_change.drain(..consumed_bytes);
        Some(())
    }
}

/// Returns true for the rows that incremental backups keep up to date: data, timers, pages, users
/// and the idempotency table. The keys of that table are the group rows that begin with "i".
pub(super) fn is_tracked(store_key: &[u8]) -> bool {
    match store_key {
        [KIND_DATA | KIND_TIMER | KIND_PAGE, ..] | [KIND_GROUP, b'i', ..] => true,
        [KIND_GROUP, suffix @ ..] => suffix == USERS_KEY,
        _ => false,
    }
}
