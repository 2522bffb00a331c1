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

use eraft_redis::ValueType;

use crate::bytes::nonzero;
use crate::command::limits::{CHANGE_LOG_BYTES_MAX, CHANGE_LOG_RETENTION_MS};
use crate::debug_invariant;
use crate::generated::command::eraft::command::ChangeHeader;
use crate::store::apply::outcome::Outcome;
use crate::store::apply::overlay::Overlay;
use crate::store::db::database::Database;
use crate::store::db::keys::{
    CHANGE_LOG_HEAD_BYTES, CHANGE_LOG_HEAD_TAG, CHANGE_LOG_PAGE_BYTES, change_log_page_key,
    group_prefix,
};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::encode::{append_expiry, expiry_bytes};
use crate::store::expiry::clock::{Expiry, ExpiryClock};
use crate::store::redis::page_buffer::{PageBuffer, PageEdit};
use crate::store::{KeyRange, ReadSnapshot, StoreError};

/// The page size as a `u64`, for arithmetic on positions.
pub(in crate::store) const STORED_PAGE_BYTES: u64 = CHANGE_LOG_PAGE_BYTES as u64;
pub(in crate::store) const CHANGE_HEADER_BYTES: usize = size_of::<ChangeHeader>();

/// Stored as the offset of a page's first change if no change begins in that page.
const NO_CHANGE_BEGINS: u16 = u16::MAX;

/// A flag in `ChangeHeader.kind_and_flags`: an expiry time follows the value.
const HAS_TTL: u8 = 1 << 7;
/// Bits 4 to 6 of `ChangeHeader.kind_and_flags` are the `ValueType`.
const TYPE_SHIFT: u8 = 4;
/// The kinds with which a lock's put and touch are stored, because their expiry is a log time.
/// Watchers receive them as an ordinary put and touch.
const LOCK_PUT: u8 = 9;
const LOCK_TOUCH: u8 = 10;

/// What happened. Each variant is a kind of `ChangeHeader`, with its operand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum ChangeKind {
    Put {
        revision: u64,
    },
    Delete {
        revision: u64,
    },
    /// The keys from the change's key upwards have moved to a new group.
    Split {
        child_group: u32,
    },
    /// Only the key's TTL changed.
    Touch {
        revision: u64,
    },
    /// A request is first in the wait queue of a distributed lock (`apply/locks.rs`). It may take
    /// the lock if there is no holder.
    LockAvailable {
        holder_token: Option<u64>,
    },
    /// A Redis pub/sub message.
    Message {
        revision: u64,
    },
    /// The value replaces this range of a page. Only incremental backups read page changes.
    PageSplice {
        start: u32,
        end: u32,
    },
    PageReplace,
}

impl ChangeKind {
    pub fn tag_and_operand(self) -> (u8, u64) {
        match self {
            ChangeKind::Put { revision } => (1, revision),
            ChangeKind::Delete { revision } => (2, revision),
            ChangeKind::Split { child_group } => (3, child_group.into()),
            ChangeKind::Touch { revision } => (4, revision),
            ChangeKind::LockAvailable { holder_token } => (5, holder_token.unwrap_or(0)),
            ChangeKind::Message { revision } => (6, revision),
            ChangeKind::PageSplice { start, end } => (7, u64::from(start) | u64::from(end) << 32),
            ChangeKind::PageReplace => (8, 0),
        }
    }

    fn decode(tag: u8, operand: u64) -> Option<ChangeKind> {
        let (low, high) = (operand as u32, (operand >> 32) as u32);
        Some(match tag {
            1 | LOCK_PUT => ChangeKind::Put { revision: operand },
            2 => ChangeKind::Delete { revision: operand },
            3 => ChangeKind::Split { child_group: low },
            4 | LOCK_TOUCH => ChangeKind::Touch { revision: operand },
            5 => ChangeKind::LockAvailable {
                holder_token: nonzero(operand),
            },
            6 => ChangeKind::Message { revision: operand },
            7 => ChangeKind::PageSplice {
                start: low,
                end: high,
            },
            8 => ChangeKind::PageReplace,
            _ => return None,
        })
    }

    pub fn revision(self) -> Option<u64> {
        match self {
            ChangeKind::Put { revision }
            | ChangeKind::Delete { revision }
            | ChangeKind::Touch { revision }
            | ChangeKind::Message { revision } => Some(revision),
            _ => None,
        }
    }
}

/// The values of `ChangeHeader.cause`, which says why a key changed. Values above `EXPIRED`
/// identify Redis commands.
pub(in crate::store) mod cause {
    pub const ORDINARY_WRITE: u8 = 0;
    pub const EXPIRED: u8 = 1;
}

#[derive(Clone, Copy)]
pub(in crate::store) struct Change<'c> {
    pub kind: ChangeKind,
    pub cause: u8,
    pub key: &'c [u8],
    pub value_type: ValueType,
    pub value: &'c [u8],
    /// `Never`, except in a put or touch of a key with a TTL.
    pub expiry: Expiry,
}

fn header_of(encoded: &[u8]) -> ChangeHeader {
    ChangeHeader(*encoded.first_chunk().expect("the caller has read a header"))
}

impl<'c> Change<'c> {
    /// Returns a change that has no cause, value type or expiry time.
    pub fn new(kind: ChangeKind, key: &'c [u8], value: &'c [u8]) -> Change<'c> {
        Change {
            kind,
            cause: cause::ORDINARY_WRITE,
            key,
            value_type: ValueType::String,
            value,
            expiry: Expiry::Never,
        }
    }

    /// Returns the length of the change whose header begins `bytes`, if it belongs at `position`.
    pub fn length_at(bytes: &[u8], position: u64) -> Option<usize> {
        let header = header_of(bytes);
        let expiry_length = usize::from(header.kind_and_flags() & HAS_TTL != 0) * size_of::<u64>();
        let length = usize::from(header.key_length()) + header.value_length() as usize;
        (header.position() == position).then_some(CHANGE_HEADER_BYTES + length + expiry_length)
    }

    /// `encoded` must have the length that `length_at` returned. Returns `None` for an unknown
    /// kind.
    pub fn from_encoded(encoded: &[u8]) -> Option<Change<'_>> {
        let header = header_of(encoded);
        let (key, rest) = encoded[CHANGE_HEADER_BYTES..].split_at(header.key_length().into());
        let (value, expiry) = rest.split_at(header.value_length() as usize);
        let bits = header.kind_and_flags() & !HAS_TTL;
        let tag = bits & ((1 << TYPE_SHIFT) - 1);
        let time = expiry.try_into().ok().map(u64::from_le_bytes);
        Some(Change {
            kind: ChangeKind::decode(tag, header.operand())?,
            value_type: ValueType::from_u8(bits >> TYPE_SHIFT)?,
            cause: header.cause(),
            key,
            value,
            expiry: match tag {
                LOCK_PUT | LOCK_TOUCH => Expiry::Lock(time?),
                _ => Expiry::from_ttl_time(time),
            },
        })
    }

    pub fn from_page_edit(edit: PageEdit<'_>) -> Change<'_> {
        let kind = edit.range.map_or(ChangeKind::PageReplace, |range| {
            let (start, end) = (range.start as u32, range.end as u32);
            ChangeKind::PageSplice { start, end }
        });
        Change::new(kind, edit.page_key, edit.bytes)
    }

    pub fn to_page_edit(self) -> Option<PageEdit<'c>> {
        let range = match self.kind {
            ChangeKind::PageSplice { start, end } => Some(start as usize..end as usize),
            ChangeKind::PageReplace => None,
            _ => return None,
        };
        Some(PageEdit {
            page_key: self.key,
            range,
            bytes: self.value,
        })
    }

    pub fn encoded_len(&self) -> usize {
        CHANGE_HEADER_BYTES + self.key.len() + self.value.len() + expiry_bytes(self.expiry.time())
    }

    /// Appends the change as it is stored.
    pub fn encode(&self, position: u64, out: &mut Vec<u8>) {
        let tag = match (self.kind, self.expiry) {
            (ChangeKind::Put { .. }, Expiry::Lock(_)) => LOCK_PUT,
            (ChangeKind::Touch { .. }, Expiry::Lock(_)) => LOCK_TOUCH,
            (kind, _) => kind.tag_and_operand().0,
        };
        self.encode_as(tag, self.expiry.time(), position, out);
    }

    /// Appends the change as a read reports it, with its expiry in log time.
    pub fn encode_for_client(&self, clock: ExpiryClock, position: u64, out: &mut Vec<u8>) {
        let expires_at = match self.kind {
            ChangeKind::Touch { .. } => None, // stored only for incremental backups
            _ => clock.to_log_time(self.expiry),
        };
        self.encode_as(self.kind.tag_and_operand().0, expires_at, position, out);
    }

    fn encode_as(&self, tag: u8, expires_at: Option<u64>, position: u64, out: &mut Vec<u8>) {
        let (key_length, value_length) = (self.key.len() as u16, self.value.len() as u32);
        let (_, operand) = self.kind.tag_and_operand();
        let ttl_flag = if expires_at.is_some() { HAS_TTL } else { 0 };
        let bits = tag | (self.value_type as u8) << TYPE_SHIFT | ttl_flag;
        let header = ChangeHeader::new(
            bits,
            self.cause,
            key_length,
            value_length,
            operand,
            position,
        );
        out.extend_from_slice(&header.0);
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
        append_expiry(out, expires_at);
    }
}

/// The header of a change log: its bounds and retention state. Stored as five little-endian u64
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

/// If the changes of one record exceed this size, the change log stops recording, so that every
/// current watch fails instead of silently missing changes. Even a small record can reach this
/// size, because a command that appends to a value logs the whole new value.
const RECORD_BYTES_MAX: usize = CHANGE_LOG_BYTES_MAX;
/// The most bytes per record that are copied into the change log while executing on a thread that
/// must not block (`ApplyMode::no_slowdown`). Beyond that, execution fails with `Busy` and is
/// retried on another thread.
const NON_BLOCKING_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Adds the changes of one record to the change log.
pub(in crate::store) struct ChangeCapture<'a> {
    pub change_log: &'a mut ChangeLog,
    /// The size of the record's writes in the change log so far.
    pub record_bytes: &'a mut usize,
    pub log_time: u64,
    pub no_slowdown: bool,
    pub cluster_id: [u8; 16],
    pub group: u32,
    pub key_range: &'a KeyRange,
}

impl ChangeCapture<'_> {
    /// Logs the writes of a finished command. `overlay` lists the writes that are not yet in
    /// RocksDB, and the command's own begin at index `first_write`.
    ///
    /// Does nothing unless a watch has turned recording on. A `system` range holds cluster
    /// metadata, whose writes are never logged.
    #[inline]
    pub fn capture_writes(
        &mut self,
        overlay: &Overlay,
        first_write: usize,
    ) -> Result<(), StoreError> {
        if !self.change_log.is_recording() || self.key_range.system {
            return Ok(());
        }
        for write in &overlay.writes()[first_write..] {
            let revision = write.revision;
            let (kind, value, expiry) = match overlay.value_bytes(write.value) {
                None => (ChangeKind::Delete { revision }, &[][..], Expiry::Never),
                // A touch changes only the key's TTL.
                Some(_) if write.is_ttl_only => {
                    (ChangeKind::Touch { revision }, &[][..], write.expiry)
                }
                Some(value) => (ChangeKind::Put { revision }, value, write.expiry),
            };
            let change = Change {
                kind,
                cause: write.cause,
                key: overlay.key(write),
                value_type: write.value_type,
                value,
                expiry,
            };
            self.capture(change)?;
        }
        Ok(())
    }

    /// Logs the page edits of a finished command, which began at `savepoint`.
    #[inline]
    pub fn capture_page_edits(
        &mut self,
        pages: &PageBuffer,
        savepoint: usize,
    ) -> Result<(), StoreError> {
        if !self.change_log.is_recording() {
            return Ok(());
        }
        pages
            .edits_since(savepoint)
            .try_for_each(|edit| self.capture(Change::from_page_edit(edit)))
    }

    #[inline]
    fn capture(&mut self, change: Change<'_>) -> Result<(), StoreError> {
        *self.record_bytes += change.encoded_len();
        if self.no_slowdown && *self.record_bytes > NON_BLOCKING_BYTES_MAX {
            return Err(StoreError::Busy);
        }
        match *self.record_bytes <= RECORD_BYTES_MAX {
            true => self.change_log.push(change, self.log_time),
            false => self.change_log.stop_recording(),
        }
        Ok(())
    }

    /// Logs an event that is not a write, such as a pub/sub message. When a command fails, its
    /// writes are undone but its events are not, so call this only once it is certain to succeed.
    pub fn emit_event(&mut self, kind: ChangeKind, key: &[u8], value: &[u8]) {
        self.change_log
            .push(Change::new(kind, key, value), self.log_time);
    }

    /// Executes the command that starts a watch. It keeps the change log recording for another
    /// `CHANGE_LOG_RETENTION_MS`, and tells the client the position in the change log from which to
    /// read.
    pub fn start_watch(&mut self) -> Outcome<'static> {
        Outcome::ChangeLogEnd {
            position: self.change_log.extend_recording(self.log_time),
            group: self.group,
            // The client needs the end of the range to find the next shard to watch.
            shard: [&self.cluster_id[..], &self.key_range.end].concat(),
        }
    }
}
