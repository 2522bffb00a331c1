//! Read-only inspection of a store that is not running.

use std::path::Path;

use rocksdb::DB;

use super::compaction_throttle::CompactionUrgency;
use super::database::{decode_identity_row, identity_row_key, open_read_only};
use super::keys::{
    KEYSPACE_ID_BYTES, KIND_DATA, KIND_GROUP, PREFIX_BYTES, SESSION_ROW_TAG, client_row_ranges,
    group_row_range,
};
use super::large_rows::RowHead;
use super::options::StoreOptions;
use super::rows::{Rows, uncached};
use crate::store::shard::group_state::{GroupState, read_group_states};
use crate::store::{AppliedPosition, KeyRange, StoreError};

/// A summary of one Raft group's state, as far as it was flushed to disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredGroup {
    pub group: u32,
    pub key_range: KeyRange,
    /// The last applied log entry.
    pub applied: AppliedPosition,
    pub keys: u64,
    /// The number of client sessions.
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
    let bookkeeping_rows = group_row_range(state.group_keyspace);
    let [data_rows, _, page_rows] = client_row_ranges(state.data_keyspace, &state.key_range);
    for range in [bookkeeping_rows, data_rows, page_rows] {
        let kind = range.0[KEYSPACE_ID_BYTES];
        let mut rows = Rows::stored(db, range, uncached(), /* reverse */ false);
        while let Some((key, value)) = rows.next_row()? {
            summary.bytes += (key.len() + RowHead::of(value).row_bytes()) as u64;
            // Each session has exactly one row with this tag.
            let is_session = kind == KIND_GROUP && key.get(PREFIX_BYTES) == Some(&SESSION_ROW_TAG);
            summary.keys += u64::from(kind == KIND_DATA);
            summary.sessions += u64::from(is_session);
        }
    }
    summary.key_range = state.key_range;
    Ok(summary)
}
