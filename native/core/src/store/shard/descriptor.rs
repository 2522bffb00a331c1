//! The range descriptor of a Raft group: the keys that it serves, and the keyspaces that hold its
//! rows.
//!
//! A group has two keyspace ids. The data keyspace may be shared with other groups, because a split
//! leaves both halves in place and only their key ranges separate them. The per-group rows, such as
//! client sessions, are in the group keyspace and are never shared. The two ids may be equal.

use std::sync::Arc;

use crate::command::{Action, BatchView, Command, TxnStep};
use crate::store::KeyRange;
use crate::store::db::keys::{RowRange, client_row_ranges, group_row_range};
use crate::store::db::keyspace::Keyspace;
use crate::store::txn::lock_table::TxnLocks;

/// A group's key range and storage location. A `Keyspace` is reference-counted, so a reader that
/// holds this descriptor keeps the rows from being deleted.
#[derive(Clone, Default)]
pub(in crate::store) struct RangeDescriptor {
    pub data_keyspace: Keyspace,
    /// Holds all rows that belong to the group as a whole: the client sessions, the change log for
    /// watches, the transaction locks and the user accounts.
    pub group_keyspace: Keyspace,
    pub key_range: KeyRange,
    /// The locks of cross-shard transactions: those on this group's keys, and those that it holds
    /// on other groups' keys for the transactions that it coordinates.
    pub txn_locks: Arc<TxnLocks>,
}

impl RangeDescriptor {
    pub fn new(
        data_keyspace: Keyspace,
        group_keyspace: Keyspace,
        key_range: KeyRange,
        txn_locks: TxnLocks,
    ) -> Arc<RangeDescriptor> {
        Arc::new(RangeDescriptor {
            data_keyspace,
            group_keyspace,
            key_range,
            txn_locks: Arc::new(txn_locks),
        })
    }

    /// Returns true if the batch was routed to the right group.
    pub fn accepts_batch(&self, batch: &BatchView<'_>) -> bool {
        // These commands address no key of this range. The first three write group rows. With the
        // others, the coordinator of a cross-shard transaction copies in the other shards'
        // values, decides the outcome, and deletes its record of the transaction.
        let is_range_independent = |command: Command<'_>| {
            matches!(
                command.action,
                Action::Users { .. }
                    | Action::BackupRecord { .. }
                    | Action::Events { .. }
                    | Action::TxnStep(
                        TxnStep::Import { .. } | TxnStep::Decide { .. } | TxnStep::Forget { .. }
                    )
            )
        };
        // A cross-shard batch may use other groups' keys. `TxnLocks::blocks_batch` checks them.
        if batch.cross_shard || batch.commands().all(is_range_independent) {
            return true;
        }
        batch.system == self.key_range.system
            && (self.key_range.has_all_keys()
                || batch
                    .commands()
                    .all(|command| self.key_range.contains_keys_of(&command)))
    }

    /// Returns true if a read of `keys` was routed to the right group. `system` is true if they are
    /// system keys.
    pub fn accepts_read<'k>(&self, system: bool, mut keys: impl Iterator<Item = &'k [u8]>) -> bool {
        system == self.key_range.system
            && (self.key_range.has_all_keys() || keys.all(|key| self.key_range.contains(key)))
    }

    /// Returns true if the shard serves `key`, and no cross-shard transaction has locked it.
    pub fn is_readable(&self, key: &[u8]) -> bool {
        self.key_range.contains_client_key(key) && !self.txn_locks.is_locked(key)
    }

    pub fn uses_keyspace(&self, keyspace: &Keyspace) -> bool {
        [&self.data_keyspace, &self.group_keyspace].contains(&keyspace)
    }

    /// Returns the four ranges of RocksDB keys that hold the group's rows: its group keyspace, its
    /// key-value pairs, the timer rows that schedule their expiry, and the pages of collections.
    pub fn row_ranges(&self) -> [RowRange; 4] {
        let [data_rows, timers, pages] =
            client_row_ranges(self.data_keyspace.id(), &self.key_range);
        [
            group_row_range(self.group_keyspace.id()),
            data_rows,
            timers,
            pages,
        ]
    }
}
