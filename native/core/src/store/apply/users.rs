//! The RocksDB row that holds the cluster's user accounts. `ts/kv` defines its contents; the store
//! treats it as bytes with a revision.
//!
//! Other cluster metadata (the system keys) is stored as the data of group 1, after the first split
//! has moved all client keys out of that group. This row is instead stored next to the group's
//! sessions. It can therefore exist before the first split, stays with the parent in every split,
//! and appears in no key range and no watch.

use super::executor::Executor;
use super::results::Outcome;
use crate::command::Command;
use crate::store::StoreError;
use crate::store::db::keys::{StoredValue, USERS_KEY, session_prefix};
use crate::store::encode::ScanPageWriter;
use crate::store::read::read_snapshot::ReadSnapshot;

impl Executor<'_> {
    /// Replaces the row if its revision equals `command.number`. The result is 1 if the row was
    /// replaced, and 0 otherwise.
    pub(in crate::store) fn replace_users(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        if let Some(rejection) = self.budget.rejection() {
            return Ok(rejection);
        }
        let overlay_position = self.open_batch.users.find(USERS_KEY);
        let prefix = session_prefix(self.context.descriptor.session_keyspace.id());
        let current = self.fetch(overlay_position, prefix, USERS_KEY)?;
        let (current_revision, value) = current.entry(&self.open_batch.users).unwrap_or_default();
        self.budget.charge(value.len());
        let is_expected = current_revision == command.number as u64;
        if is_expected {
            self.open_batch
                .users
                .put(USERS_KEY, revision, command.value);
        }
        Ok(Outcome::number(is_expected.into()))
    }
}

/// Returns a scan page that holds the users row, or an empty page if there is none.
pub(in crate::store) fn users_page(
    snapshot: &ReadSnapshot,
    keys_only: bool,
) -> Result<ScanPageWriter, StoreError> {
    let mut page = ScanPageWriter::default();
    if let Some(row) = snapshot.get(
        &session_prefix(snapshot.descriptor().session_keyspace.id()),
        USERS_KEY,
    )? {
        let stored = StoredValue::parse(&row)?;
        let value = if keys_only { &[] } else { stored.bytes };
        page.push(USERS_KEY, stored.revision, value);
    }
    Ok(page)
}
