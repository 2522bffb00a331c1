//! The RocksDB rows that hold the cluster's user accounts and its backup record. `ts/kv` defines
//! their contents; the store treats each as bytes with a revision.
//!
//! Most cluster metadata is stored in ordinary keys of the meta group. That is possible only
//! after the first shard split, because until then those keys belong to clients. These rows are
//! needed earlier, so they are stored with the meta group's own rows, under the key prefix
//! `group_keyspace`. A split never moves them, and ordinary scans and watches do not see them.

use super::outcome::{Executed, Outcome};
use super::staged_data::StagedData;
use crate::store::db::keys::{BACKUP_RECORD_KEY, USERS_KEY};

/// A compare-and-set: replaces the row with `accounts` if it still has the expected revision.
pub(in crate::store) fn replace_users(
    data: &mut StagedData<'_>,
    accounts: &[u8],
    expected_revision: Option<u64>,
    revision: u64,
) -> Executed {
    data.budget.check()?;
    let current = data.group_value(USERS_KEY)?;
    data.budget.charge(current.length(data.group_rows));
    let stored = current.stored(data.group_rows);
    if stored.map(|stored| stored.revision) != expected_revision {
        return Ok(Outcome::NoMatch);
    }
    data.group_rows.put(USERS_KEY, revision, accounts);
    Ok(Outcome::Done)
}

/// A compare-and-set of the backup record. The row counts its own revisions, so that backups do not
/// consume the shard's revisions. The result of a command that consumes no revision is not
/// reported, so the sender reads the row again to learn whether it was replaced.
pub(in crate::store) fn replace_backup_record(
    data: &mut StagedData<'_>,
    record: &[u8],
    expected_revision: Option<u64>,
) -> Executed {
    let current = data.group_value(BACKUP_RECORD_KEY)?;
    let stored = current.stored(data.group_rows);
    if stored.map(|stored| stored.revision) == expected_revision {
        let revision = expected_revision.unwrap_or(0).saturating_add(1);
        data.group_rows.put(BACKUP_RECORD_KEY, revision, record);
    }
    Ok(Outcome::Done)
}
