//! The range descriptor of a Raft group: the keys that it serves, and the keyspaces that hold its
//! rows (RocksDB keys and values). A *keyspace* is a numeric prefix of RocksDB keys.
//!
//! A group has two keyspace ids. The data keyspace may be shared with other groups, because a split
//! leaves both halves in place and only their key ranges separate them. The group keyspace, which
//! holds client sessions and other per-group rows, belongs to this group alone.

use std::sync::Arc;

use crate::command::limits::KEY_BYTES_MAX;
use crate::command::{BatchView, Command, kind};
use crate::store::db::keys::{RowRange, data_and_timer_row_ranges, group_row_range};
use crate::store::db::keyspace::Keyspace;
use crate::store::txn::TxnLocks;

/// The keys that a group serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// The inclusive start. Empty means unbounded.
    pub start: Vec<u8>,
    /// The exclusive end. Empty means unbounded.
    pub end: Vec<u8>,
    /// True if the group holds system keys (cluster metadata) instead of client keys.
    pub system: bool,
}

impl KeyRange {
    /// Returns true if the range is unbounded at both ends.
    pub fn has_all_keys(&self) -> bool {
        self.start.is_empty() && self.end.is_empty()
    }

    /// Returns true if the range is not empty and its bounds are within the key size limit.
    pub fn is_valid(&self) -> bool {
        let are_bounds_within_limit = self.start.len().max(self.end.len()) <= KEY_BYTES_MAX;
        are_bounds_within_limit && (self.end.is_empty() || self.start < self.end)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    pub(in crate::store) fn contains_client_key(&self, key: &[u8]) -> bool {
        !self.system && self.contains(key)
    }

    /// Returns true if all of `[first, end)` is within this range. An empty bound is unbounded.
    pub fn covers(&self, first: &[u8], end: &[u8]) -> bool {
        let is_end_within = self.end.is_empty() || (!end.is_empty() && end <= &self.end[..]);
        first >= &self.start[..] && is_end_within
    }

    fn contains_keys_of(&self, command: &Command<'_>) -> bool {
        match command.kind {
            // These commands begin a transaction and open a client session. They have no key.
            kind::TRANSACT | kind::REGISTER => true,
            // Without a key, this command only advances the group's replicated clock.
            kind::EXPIRE if command.key.is_empty() => true,
            // The command deletes the range from `key` to `value`.
            kind::DELETE_RANGE => self.covers(command.key, command.value),
            _ => self.contains(command.key),
        }
    }

    /// Returns the ranges of the parent and the child after a split at `key`, or `None` if that
    /// split is invalid. The parent is the existing group, and keeps the lower keys.
    ///
    /// A new cluster has one group for both client keys and system keys. Its first split, marked by
    /// an empty `key`, separates the two: the child gets all client keys, and the parent keeps the
    /// system keys.
    pub(in crate::store) fn split(&self, key: &[u8]) -> Option<(KeyRange, KeyRange)> {
        if key.is_empty() {
            let parent = KeyRange {
                system: true,
                ..KeyRange::default()
            };
            return (*self == KeyRange::default()).then(|| (parent, KeyRange::default()));
        }
        let (mut parent, mut child) = (self.clone(), self.clone());
        (parent.end, child.start) = (key.to_vec(), key.to_vec());
        (self.contains(key) && key > &self.start[..]).then_some((parent, child))
    }
}

/// A group's key range and storage location. A `Keyspace` is reference-counted, so a reader that
/// holds this descriptor keeps the rows from being deleted.
#[derive(Clone, Default)]
pub(in crate::store) struct RangeDescriptor {
    pub(in crate::store) data_keyspace: Keyspace,
    /// Holds all rows that belong to the group as a whole: the client sessions, the change log for
    /// watches, the transaction locks and the user accounts.
    pub(in crate::store) group_keyspace: Keyspace,
    pub(in crate::store) key_range: KeyRange,
    /// The locks of cross-shard transactions: those on this group's keys, and those that it holds
    /// on other groups' keys for the transactions that it coordinates.
    pub(in crate::store) txn_locks: Arc<TxnLocks>,
    /// Caches `key_range.has_all_keys()`.
    has_all_keys: bool,
}

impl RangeDescriptor {
    pub(in crate::store) fn new(
        data_keyspace: Keyspace,
        group_keyspace: Keyspace,
        key_range: KeyRange,
    ) -> RangeDescriptor {
        RangeDescriptor {
            has_all_keys: key_range.has_all_keys(),
            data_keyspace,
            group_keyspace,
            key_range,
            txn_locks: Arc::default(),
        }
    }

    pub(in crate::store) fn with_txn_locks(
        self,
        txn_locks: impl Into<Arc<TxnLocks>>,
    ) -> Arc<RangeDescriptor> {
        Arc::new(RangeDescriptor {
            txn_locks: txn_locks.into(),
            ..self
        })
    }

    /// Returns true if the batch was routed to the right group.
    pub(in crate::store) fn accepts_batch(&self, batch: &BatchView<'_>) -> bool {
        // These commands address no key of this range. `USERS` updates the user accounts. With the
        // other three, the coordinator of a cross-shard transaction copies in the other shards'
        // values, decides the outcome, and deletes its record of the transaction.
        let is_range_independent = |command: Command<'_>| {
            matches!(
                command.kind,
                kind::USERS | kind::IMPORT | kind::DECIDE | kind::FORGET
            )
        };
        // A cross-shard batch may use other groups' keys. `TxnLocks::blocks_batch` checks them.
        if batch.cross_shard || batch.commands().all(is_range_independent) {
            return true;
        }
        batch.system == self.key_range.system
            && (self.has_all_keys
                || batch
                    .commands()
                    .all(|command| self.key_range.contains_keys_of(&command)))
    }

    /// Returns true if a read of `keys` was routed to the right group. `system` is true if they are
    /// system keys.
    pub(in crate::store) fn accepts_read<'k>(
        &self,
        system: bool,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) -> bool {
        system == self.key_range.system
            && (self.has_all_keys || keys.all(|key| self.key_range.contains(key)))
    }

    pub(in crate::store) fn uses_keyspace(&self, keyspace: &Keyspace) -> bool {
        [&self.data_keyspace, &self.group_keyspace].contains(&keyspace)
    }

    /// Returns the three ranges of RocksDB keys that hold the group's rows: its group keyspace,
    /// its key-value pairs, and the timer rows that schedule the expiry of keys.
    pub(in crate::store) fn row_ranges(&self) -> [RowRange; 3] {
        let [data_rows, timers] =
            data_and_timer_row_ranges(self.data_keyspace.id(), &self.key_range);
        [group_row_range(self.group_keyspace.id()), data_rows, timers]
    }
}

#[cfg(test)]
mod tests {
    use super::KeyRange;

    #[test]
    fn a_key_range_includes_its_start_and_excludes_its_end() {
        let key_range = |start: &str, end: &str| KeyRange {
            start: start.into(),
            end: end.into(),
            system: false,
        };
        let middle = key_range("b", "m");
        assert!(middle.contains(b"b") && middle.contains(b"lz"));
        assert!(!middle.contains(b"az") && !middle.contains(b"m"));
        assert!(
            middle.covers(b"b", b"m") && !middle.covers(b"", b"m") && !middle.covers(b"b", b"")
        );
        assert!(key_range("", "m").covers(b"", b"c") && !key_range("", "m").covers(b"", b""));
        assert!(key_range("m", "").covers(b"m", b"") && KeyRange::default().covers(b"", b""));

        assert_eq!(
            middle.split(b"c"),
            Some((key_range("b", "c"), key_range("c", "m")))
        );
        for key in ["", "b", "a", "m", "z"] {
            assert_eq!(middle.split(key.as_bytes()), None, "{key:?}");
        }
        let (parent, child) = KeyRange::default().split(b"").unwrap();
        assert!(parent.system && parent.has_all_keys() && child == KeyRange::default());
        assert_eq!(parent.split(b""), None);
    }
}
