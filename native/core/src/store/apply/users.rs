//! The RocksDB row that holds the cluster's user accounts. `ts/kv` defines its contents; the store
//! treats it as bytes with a revision.
//!
//! Most cluster metadata is stored in ordinary keys of Raft group 1. But that is possible only
//! after the first shard split, because until then those keys belong to clients. User accounts are
//! needed earlier, so this row is stored with group 1's internal rows, under the RocksDB key prefix
//! `group_keyspace`. A split never moves it, and ordinary range scans and watches do not see it.

use super::outcome::{Executed, Outcome};
use super::staged_data::StagedData;
use crate::store::db::keys::{USERS_KEY, group_prefix};

/// A compare-and-set: replaces the row with `accounts` if it still has the expected revision.
pub(in crate::store) fn replace_users(
    data: &mut StagedData<'_>,
    accounts: &[u8],
    expected_revision: Option<u64>,
    revision: u64,
) -> Executed {
    data.budget.check()?;
    let overlay_position = data.group_rows.find(USERS_KEY);
    let prefix = group_prefix(data.group_keyspace);
    let current = data.fetch(overlay_position, prefix, USERS_KEY)?;
    data.budget.charge(current.length(data.group_rows));
    let stored = current.stored(data.group_rows);
    if stored.map(|stored| stored.revision) != expected_revision {
        return Ok(Outcome::NoMatch);
    }
    data.group_rows.put(USERS_KEY, revision, accounts);
    Ok(Outcome::Done)
}
