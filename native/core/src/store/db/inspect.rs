//! Read-only inspection of a store that is not running.

use std::path::Path;

use rocksdb::{DB, ReadOptions};

use super::compaction_throttle::CompactionUrgency;
use super::database::{decode_identity_row, identity_row_key, open_read_only};
use super::keys::{
    KEYSPACE_ID_BYTES, KIND_DATA, KIND_GROUP, PREFIX_BYTES, SESSION_ROW_TAG, client_row_ranges,
    group_row_range,
};
use super::options::StoreOptions;
use crate::store::shard::group_state::{GroupState, read_group_states};
use crate::store::{AppliedPosition, KeyRange, StoreError};

/// A summary of one Raft group's state, as far as it was flushed to disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredGroup {
    pub group: u32,
    pub key_range: KeyRange,
    /// The last applied log entry: its Raft index and term, its timestamp, and the key-value
    /// revision (as in etcd) that it reached.
    pub applied: AppliedPosition,
    pub keys: u64,
    /// The number of client sessions, which deduplicate retried writes.
    pub sessions: u64,
    /// The uncompressed size of keys and values, without the change log.
    pub bytes: u64,
}

/// Opens the store read-only and scans every group. Writes no file, not even RocksDB's info log.
pub fn inspect_store(path: &Path) -> Result<Vec<StoredGroup>, StoreError> {
    // The argument controls compaction throttling, which a read-only database does not use.
    let options = StoreOptions::default().rocksdb_options(&CompactionUrgency::default())?;
    let db = open_read_only(path, options.database)?;
    // The rows of another format version must not be reported as damaged.
    if let Some(row) = db.get(identity_row_key())? {
        decode_identity_row(&row)?;
    }
    read_group_states(&db)?
        .into_iter()
        .map(|(group, state)| count_rows(&db, group, state))
        .collect()
}

fn count_rows(db: &DB, group: u32, state: GroupState) -> Result<StoredGroup, StoreError> {
    let mut summary = StoredGroup {
        group,
        applied: state.applied,
        ..StoredGroup::default()
    };
    // A group's rows are under two key prefixes (keyspaces): one for the clients' keys, and one for
    // bookkeeping such as sessions.
    let bookkeeping_rows = group_row_range(state.group_keyspace);
    let [data_rows, _, page_rows] = client_row_ranges(state.data_keyspace, &state.key_range);
    for (from, end) in [bookkeeping_rows, data_rows, page_rows] {
        let kind = from[KEYSPACE_ID_BYTES];
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end);
        let mut rows = db.raw_iterator_opt(options);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            summary.bytes += (key.len() + value.len()) as u64;
            // Each session has exactly one row with this tag.
            let is_session = kind == KIND_GROUP && key.get(PREFIX_BYTES) == Some(&SESSION_ROW_TAG);
            summary.keys += u64::from(kind == KIND_DATA);
            summary.sessions += u64::from(is_session);
            rows.next();
        }
        rows.status()?;
    }
    summary.key_range = state.key_range;
    Ok(summary)
}
