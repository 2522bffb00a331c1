//! Exports all rows of a group, in key order, for a Raft snapshot, a full backup, a digest or a
//! scrub. The receiver of a snapshot passes the rows to `Store::add_rows`.

use crate::store::db::keys::{
    CHANGE_LOG_HEAD_TAG, KEYSPACE_ID_BYTES, RowRange, change_log_page_range, client_row_ranges,
    tagged_row_range,
};
use crate::store::read::read_snapshot::ReadSnapshot;
use crate::store::{AppliedPosition, KeyRange, StoreError};

/// The rows of the keys are exported last, in this many ranges: data, timers and pages.
const KEY_ROW_RANGES: usize = 3;

/// A resumable iterator over a group's rows at one point in time. Like any `ReadSnapshot`, it keeps
/// the database open and prevents overwritten rows from being reclaimed.
pub struct Export {
    snapshot: ReadSnapshot,
    /// The row ranges that are not exported yet, in reverse order so that `pop` yields the next
    /// one.
    remaining_ranges: Vec<RowRange>,
}

impl Export {
    pub(in crate::store) fn new(snapshot: ReadSnapshot) -> Export {
        let [group_rows, data_rows, timers, collection_pages] = snapshot.descriptor().row_ranges();
        // The change log's pages are in another column family, so `group_rows` omits them.
        let change_log = change_log_page_range(snapshot.descriptor().group_keyspace.id());
        let remaining_ranges = vec![collection_pages, timers, data_rows, change_log, group_rows];
        Export {
            snapshot,
            remaining_ranges,
        }
    }

    /// Leaves out the change log, for which a restored cluster has no use.
    pub fn without_change_log(mut self) -> Export {
        let descriptor = self.snapshot.descriptor();
        let [(group_start, _), data_rows, timers, collection_pages] = descriptor.row_ranges();
        // The head and the pages are the last of the group's rows.
        let (head, _) = tagged_row_range(descriptor.group_keyspace.id(), CHANGE_LOG_HEAD_TAG);
        self.remaining_ranges = vec![collection_pages, timers, data_rows, (group_start, head)];
        self
    }

    /// Leaves out the keys that are not in `key_range`, with their timers and pages.
    pub fn within(mut self, key_range: &KeyRange) -> Export {
        let keyspace = self.snapshot.descriptor().data_keyspace.id();
        let ranges = client_row_ranges(keyspace, key_range).into_iter().rev();
        self.remaining_ranges.splice(..KEY_ROW_RANGES, ranges);
        self
    }

    /// Leaves out all keys, so that only the group's own rows remain.
    pub fn without_keys(mut self) -> Export {
        self.remaining_ranges.drain(..KEY_ROW_RANGES);
        self
    }

    pub(in crate::store) fn verify_files(&self) -> Result<(), StoreError> {
        self.snapshot.database().verify_files()
    }

    pub fn into_snapshot(self) -> ReadSnapshot {
        self.snapshot
    }

    /// Returns how far the exported state has applied the Raft log.
    pub fn applied(&self) -> AppliedPosition {
        self.snapshot.applied()
    }

    pub fn key_range(&self) -> &KeyRange {
        &self.snapshot.descriptor().key_range
    }

    /// Passes rows to `visit` in key order, and pauses when `visit` returns true. Keys are passed
    /// without their keyspace id, a prefix that is local to this node. The rows hold the group's
    /// whole state, except for what `applied` and `key_range` return.
    ///
    /// Returns true if the export is complete. Otherwise the next call continues with the next row.
    pub fn visit_rows(
        &mut self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<bool, StoreError> {
        while let Some(range) = self.remaining_ranges.pop() {
            let visit = |key: &[u8], value: &[u8]| Ok(visit(&key[KEYSPACE_ID_BYTES..], value));
            if let Some(rest) = self.snapshot.visit_rows(range, visit)? {
                self.remaining_ranges.push(rest);
                return Ok(false);
            }
        }
        Ok(true)
    }
}
