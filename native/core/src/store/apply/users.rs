//! The RocksDB row that holds the cluster's user accounts. `ts/kv` defines its contents; the store
//! treats it as bytes with a revision (version number).
//!
//! A cluster starts as one shard, group 1, whose ordinary keys all belong to clients. Only after
//! its first split has moved them to a new group can it use ordinary keys for cluster metadata.
//! User accounts are needed before that, so this row is stored under another RocksDB key prefix:
//! that of group 1's client sessions (`group_keyspace`). A split never moves that prefix to the
//! new group, and ordinary range scans and watches do not see it.

use super::executor::Executor;
use super::results::Outcome;
use crate::command::Command;
use crate::store::StoreError;
use crate::store::db::keys::{StoredValue, USERS_KEY, group_prefix};
use crate::store::encode::ScanPageWriter;
use crate::store::read::read_snapshot::ReadSnapshot;

impl Executor<'_> {
    /// Replaces the row with `command.value` if its revision (0 if it is absent) equals
    /// `command.number`. The new row gets `revision`. The result is 1 if the row was replaced, and
    /// 0 otherwise.
    pub(in crate::store) fn replace_users(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        // Reject the command if this log entry has used up its limit on work (see `cost.rs`).
        if let Some(rejection) = self.budget.rejection() {
            return Ok(rejection);
        }
        // `apply_batch.users` is an overlay: the changes to this row that are not in RocksDB yet.
        // `fetch` uses the change at `overlay_position` if there is one, and otherwise reads
        // RocksDB.
        let overlay_position = self.apply_batch.users.find(USERS_KEY);
        let prefix = group_prefix(self.context.descriptor.group_keyspace.id());
        let current = self.fetch(overlay_position, prefix, USERS_KEY)?;
        let (current_revision, value) = current.entry(&self.apply_batch.users).unwrap_or_default();
        self.budget.charge(value.len());
        let is_expected = current_revision == command.number as u64;
        if is_expected {
            self.apply_batch
                .users
                .put(USERS_KEY, revision, command.value);
        }
        Ok(Outcome::number(is_expected.into()))
    }
}

/// Answers a scan that explicitly asks for the users row. The page is empty if there is no row.
pub(in crate::store) fn users_page(
    snapshot: &ReadSnapshot,
    keys_only: bool,
) -> Result<ScanPageWriter, StoreError> {
    let mut page = ScanPageWriter::default();
    if let Some(row) = snapshot.get(
        &group_prefix(snapshot.descriptor().group_keyspace.id()),
        USERS_KEY,
    )? {
        let stored = StoredValue::parse(&row)?;
        let value = if keys_only { &[] } else { stored.bytes };
        page.push(USERS_KEY, stored.revision, value);
    }
    Ok(page)
}
