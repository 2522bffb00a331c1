//! The RocksDB row that holds the cluster's user accounts. `ts/kv` defines its contents; the store
//! treats it as bytes with a revision (version number).
//!
//! Most cluster metadata is stored in ordinary keys of Raft group 1. But that is possible only
//! after the first shard split, because until then those keys belong to clients. User accounts are
//! needed earlier, so this row is stored with group 1's internal rows, under the RocksDB key prefix
//! `group_keyspace`. A split never moves it, and ordinary range scans and watches do not see it.

use super::overlay::Overlay;
use super::results::Outcome;
use super::staged_data::StagedData;
use crate::command::Command;
use crate::store::StoreError;
use crate::store::db::keys::{USERS_KEY, group_prefix};

/// A compare-and-set: replaces the row with `command.value` if the row still has the revision
/// that the command expects. An absent row has revision 0. The result is 1 if the row was
/// replaced, and 0 otherwise.
pub(in crate::store) fn replace_users(
    data: &mut StagedData<'_>,
    users: &mut Overlay,
    group_keyspace: u32,
    command: &Command<'_>,
    revision: u64,
) -> Result<Outcome, StoreError> {
    // Reject the command if this log entry has used up its limit on work (see `cost.rs`).
    if let Some(rejection) = data.budget.rejection() {
        return Ok(rejection);
    }
    // Prefer the latest write in `users`, the in-memory overlay of writes that are
    // not in RocksDB yet. `fetch` locates the row, and `entry` reads it.
    let overlay_position = users.find(USERS_KEY);
    let prefix = group_prefix(group_keyspace);
    let current = data.fetch(overlay_position, prefix, USERS_KEY)?;
    let (current_revision, value) = current.entry(users).unwrap_or_default();
    data.budget.charge(value.len());
    let expected_revision = command.number as u64;
    let is_expected = current_revision == expected_revision;
    if is_expected {
        users.put(USERS_KEY, revision, command.value);
    }
    Ok(Outcome::number(is_expected.into()))
}
