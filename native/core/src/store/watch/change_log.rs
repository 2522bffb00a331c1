//! The change log of a Raft group, from which watches are served. It is one byte stream, stored in
//! fixed-size pages among the group's RocksDB rows, so it is identical on all replicas, survives
//! restarts and is included in snapshots. A *position* is a byte offset in the stream, and a
//! separate header row, the *head*, holds the stream's bounds. All times are log time. The pages
//! have their own column family (see `db/change_log_family.rs`).
//!
//! Changes are recorded only while watchers or a continuous backup keep calling `extend_recording`,
//! so any other group pays nothing. The *retention period* is `CHANGE_LOG_RETENTION_MS`.
//!
//! SAFETY: a watcher never misses a change silently.
//! Claim:   if a position is at or above `floor`, the oldest readable position, then the log
//!          between it and `end` holds every change since the position was issued.
//! Why:     positions come from `extend_recording`, or from reading forward from such a position.
//!          The first change that is not recorded moves `floor` past every position issued so far.
//! Assumes: the pages and the head are written in the same write batch as the changes themselves.
//! Tested:  tests/store/change_log.rs

use super::change::Change;
use crate::bytes::nonzero;
use crate::command::limits::{CHANGE_LOG_BYTES_MAX, CHANGE_LOG_RETENTION_MS};
use crate::debug_invariant;
use crate::store::db::database::Database;
use crate::store::db::keys::{
    CHANGE_LOG_HEAD_BYTES, CHANGE_LOG_HEAD_TAG, CHANGE_LOG_PAGE_BYTES, change_log_page_key,
    group_prefix,
};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::{ReadSnapshot, StoreError};

/// The page size as a `u64`, for arithmetic on positions.
pub(in crate::store) const STORED_PAGE_BYTES: u64 = CHANGE_LOG_PAGE_BYTES as u64;

/// Stored as the offset of a page's first change if no change begins in that page.
const NO_CHANGE_BEGINS: u16 = u16::MAX;

/// The head of a change log: its bounds and retention state. Stored as five little-endian u64
/// values, in field order.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangeLogHead {
    /// The oldest position that is still readable.
    pub floor: u64,
    pub end: u64,
    /// The log time until which changes are recorded, or `None` if recording is off.
    record_until: Option<u64>,
    /// An earlier value of `end`. It becomes `floor` once it is one retention period old.
    next_floor: u64,
    /// The log time at which `next_floor` was copied from `end`.
    next_floor_time: u64,
}

impl ChangeLogHead {
    /// Decodes the head row. `row` is `None` if the group has never been watched.
    pub fn decode(row: Option<&[u8]>) -> Result<ChangeLogHead, StoreError> {
        let row = row.unwrap_or(&[0; CHANGE_LOG_HEAD_BYTES]);
        let numbers = <[[u8; 8]; 5]>::try_from(row.as_chunks().0).ok();
        match numbers.map(|numbers| numbers.map(u64::from_le_bytes)) {
            Some([floor, end, record_until, next_floor, next_floor_time])
                if floor.max(next_floor) <= end =>
            {
                Ok(ChangeLogHead {
                    floor,
                    end,
                    record_until: nonzero(record_until),
                    next_floor,
                    next_floor_time,
                })
            }
            _ => Err(StoreError::corrupted(
                "the head row of the change log is malformed",
            )),
        }
    }

    pub(in crate::store) fn read(snapshot: &ReadSnapshot) -> Result<ChangeLogHead, StoreError> {
        ChangeLogHead::decode(snapshot.group_row(&[CHANGE_LOG_HEAD_TAG])?.as_deref())
    }

    #[inline]
    pub fn is_recording(&self) -> bool {
        self.record_until.is_some()
    }

    fn encode(&self) -> [[u8; 8]; 5] {
        [
            self.floor,
            self.end,
            self.record_until.unwrap_or(0),
            self.next_floor,
            self.next_floor_time,
        ]
        .map(u64::to_le_bytes)
    }
}

/// Parses a stored page. The row begins with a little-endian u16: the offset of the first change
/// that begins in this page, or `NO_CHANGE_BEGINS`. The page's part of the stream follows. `end` is
/// the end position of the log.
///
/// Returns the position of that first change, and the page's bytes.
pub fn parse_page(
    page_number: u64,
    row: Option<&[u8]>,
    end: u64,
) -> Result<(Option<u64>, &[u8]), StoreError> {
    let page_start = page_number * STORED_PAGE_BYTES;
    match row.and_then(|row| row.split_first_chunk()) {
        Some((&first_change_offset, bytes))
            if bytes.len() as u64 == STORED_PAGE_BYTES.min(end - page_start) =>
        {
            match u16::from_le_bytes(first_change_offset) {
                NO_CHANGE_BEGINS => Ok((None, bytes)),
                offset if usize::from(offset) < CHANGE_LOG_PAGE_BYTES => {
                    Ok((Some(page_start + u64::from(offset)), bytes))
                }
                _ => Err(StoreError::corrupted(
                    "the first change of a page of the change log is outside the page",
                )),
            }
        }
        _ => Err(StoreError::corrupted(
            "a page of the change log is missing or has the wrong length",
        )),
    }
}

/// The in-memory tail of a change log. It includes the changes that are executed but not yet added
/// to a RocksDB write batch.
#[derive(Default)]
pub(in crate::store) struct ChangeLog {
    head: ChangeLogHead,
    /// The head as of the last `add_to_write_batch`.
    last_batched_head: ChangeLogHead,
    /// The stream's bytes, from the start of the page that contains `last_batched_head.end` up to
    /// `head.end`.
    tail: Vec<u8>,
    /// For each page of `tail` in which a change begins, the position of the first such change.
    first_change_positions: Vec<u64>,
}

impl ChangeLog {
    /// Reads the head and the last page.
    pub fn load(database: &Database, group_keyspace: u32) -> Result<ChangeLog, StoreError> {
        let get = |key: &[u8]| database.row(&group_prefix(group_keyspace), key);
        let head = ChangeLogHead::decode(get(&[CHANGE_LOG_HEAD_TAG])?.as_deref())?;
        let page_number = head.end / STORED_PAGE_BYTES;
        let row = get(&change_log_page_key(page_number))?;
        let (first_change_position, tail) = match head.end % STORED_PAGE_BYTES {
            0 => (None, &[][..]),
            _ => parse_page(page_number, row.as_deref(), head.end)?,
        };
        Ok(ChangeLog {
            head,
            last_batched_head: head,
            tail: tail.to_vec(),
            first_change_positions: first_change_position.into_iter().collect(),
        })
    }

    /// Returns an empty change log for the new group that a shard split creates. It inherits this
    /// log's recording deadline, so that no change is lost while watchers move to the new group.
    pub fn for_split_child(&self) -> ChangeLog {
        let mut child = ChangeLog::default();
        child.head.record_until = self.head.record_until;
        child
    }

    pub fn head(&self) -> ChangeLogHead {
        self.head
    }

    /// Returns the size of the changes since the last `add_to_write_batch`.
    pub fn pending_bytes(&self) -> usize {
        (self.head.end - self.last_batched_head.end) as usize
    }

    #[inline]
    pub fn is_recording(&self) -> bool {
        self.head.is_recording()
    }

    /// Keeps recording on for one retention period after `time`. Returns the position of the next
    /// change.
    pub fn extend_recording(&mut self, time: u64) -> u64 {
        self.head.record_until = Some(time + CHANGE_LOG_RETENTION_MS as u64);
        self.head.end
    }

    /// Advances `floor` past old changes. Changes carry no timestamps, so this notes `end` once per
    /// retention period, and discards up to the previous note. A change is thus retained for
    /// between one and two periods.
    pub fn discard_old(&mut self, time: u64) {
        let head = &mut self.head;
        if head.floor < head.end
            && time.saturating_sub(head.next_floor_time) >= CHANGE_LOG_RETENTION_MS as u64
        {
            head.floor = head.floor.max(head.next_floor);
            (head.next_floor, head.next_floor_time) = (head.end, time);
        }
    }

    /// Appends a change that was made at `time`. If the recording deadline has passed, stops
    /// recording instead.
    pub fn push(&mut self, change: Change<'_>, time: u64) {
        if self.head.record_until.is_none_or(|until| time >= until) {
            return self.stop_recording();
        }
        let head = &mut self.head;
        if self
            .first_change_positions
            .last()
            .is_none_or(|last| last / STORED_PAGE_BYTES < head.end / STORED_PAGE_BYTES)
        {
            self.first_change_positions.push(head.end);
        }
        change.encode(head.end, &mut self.tail);
        head.end += change.encoded_len() as u64;
        // Drop the oldest bytes if the log exceeds its size limit.
        head.floor = head
            .floor
            .max(head.end.saturating_sub(CHANGE_LOG_BYTES_MAX as u64));
    }

    /// Called when a change is not recorded. Turns recording off, and invalidates all positions
    /// issued so far.
    pub fn stop_recording(&mut self) {
        if self.is_recording() {
            // Pad the stream to the next page boundary and move `floor` there. At least one byte is
            // skipped, because a watcher may hold the current `end` as its position.
            let end = (self.head.end + 1).next_multiple_of(STORED_PAGE_BYTES);
            self.tail
                .resize(self.tail.len() + (end - self.head.end) as usize, 0);
            (self.head.floor, self.head.end, self.head.record_until) = (end, end, None);
        }
    }

    /// Discards the changes since `head()` returned `old_head`. They must not be in a write batch
    /// yet.
    pub fn undo(&mut self, old_head: ChangeLogHead) {
        debug_invariant!(
            old_head.end >= self.last_batched_head.end,
            "changes that are in a write batch must not be undone"
        );
        self.tail
            .truncate(self.tail.len() - (self.head.end - old_head.end) as usize);
        self.first_change_positions
            .retain(|start| *start < old_head.end);
        self.head = old_head;
    }

    /// Adds the changed head and pages to `write_batch`, and deletes obsolete pages. Afterwards
    /// exactly the pages from `floor` to `end` are stored, so the rows do not depend on how a
    /// replica batches its writes.
    pub fn add_to_write_batch(&mut self, group_keyspace: u32, write_batch: &mut WriteBatchBuilder) {
        let (head, old_head) = (self.head, self.last_batched_head);
        if head == old_head {
            return;
        }
        debug_invariant!(
            old_head.floor <= head.floor && head.floor <= head.end,
            "the floor must not decrease, or pass the end of the change log"
        );
        let prefix = group_prefix(group_keyspace);
        let first_page = head.floor / STORED_PAGE_BYTES;
        write_batch.put(
            &prefix,
            &[CHANGE_LOG_HEAD_TAG],
            /* header */ &[],
            head.encode().as_flattened(),
        );
        // Delete the stored pages that are now below `floor`.
        let old_first_page = old_head.floor / STORED_PAGE_BYTES;
        let old_end_page = old_head.end.div_ceil(STORED_PAGE_BYTES);
        for page_number in old_first_page..first_page.min(old_end_page) {
            write_batch.delete(&prefix, &change_log_page_key(page_number));
        }
        let pages =
            (old_head.end / STORED_PAGE_BYTES..).zip(self.tail.chunks(CHANGE_LOG_PAGE_BYTES));
        for (page_number, page) in pages.filter(|(page_number, _)| *page_number >= first_page) {
            let found = self
                .first_change_positions
                .binary_search_by_key(&page_number, |start| start / STORED_PAGE_BYTES);
            let first_change_offset = found.map_or(NO_CHANGE_BEGINS, |index| {
                (self.first_change_positions[index] % STORED_PAGE_BYTES) as u16
            });
            write_batch.put(
                &prefix,
                &change_log_page_key(page_number),
                /* header */ &first_change_offset.to_le_bytes(),
                page,
            );
        }
        // Keep only the last, partly filled page in memory.
        self.first_change_positions = self.first_change_positions.pop().into_iter().collect();
        self.tail = self.tail[self.tail.len() - (head.end % STORED_PAGE_BYTES) as usize..].to_vec();
        self.last_batched_head = head;
    }
}
