//! Serves watches. A watcher polls for *pages* of changes, which come from the Raft group's change
//! log (see `change_log.rs`). A watcher may also ask for the *initial keys*, the keys that already
//! exist. They are sent in key order, interleaved with the changes. `next_unsent_key` marks how far
//! they have been sent, and is `None` when none remain.
//!
//! SAFETY: there is no gap between the initial keys and the stream of changes.
//! Claim:   a watcher that applies all pages in order knows the value, as of the last page's
//!          position, of every watched key except the initial keys that are still unsent.
//! Why:     a page includes changes only for keys below `next_unsent_key`. More initial keys are
//!          added only to a page that reached the end of the change log, and the keys and the
//!          changes are read from the same RocksDB snapshot.
//! Assumes: the group still serves the keys that it adds. A shard split is logged as a change, and
//!          a page stops there, so the watcher learns of it before it gets more initial keys.
//! Tested:  tests/store/change_log.rs

use eraft_redis::ValueType;
use flatbuffers::FlatBufferBuilder;

use super::change::{CHANGE_HEADER_BYTES, Change, ChangeKind};
use super::change_log::{ChangeLogHead, STORED_PAGE_BYTES, parse_page};
use crate::command::ParsedChangeRequest;
use crate::command::limits::{KEY_BYTES_MAX, REPLY_BYTES_MAX};
use crate::generated::command::eraft::command as fbs;
use crate::store::db::keys::{PREFIX_BYTES, change_log_page_key, data_row_range_between};
use crate::store::db::value::StoredValue;
use crate::store::expiry::clock::ExpiryClock;
use crate::store::{ReadSnapshot, StoreError};

/// The most bytes of changes or keys that are scanned for one page.
const SCAN_BYTES_MAX: usize = 1024 * 1024;
/// A page may grow to this size to keep the changes of one command together. It leaves room in the
/// response for `next_unsent_key` and the other fields.
const CHANGES_BYTES_MAX: usize = REPLY_BYTES_MAX - 2 * KEY_BYTES_MAX;

/// Implements `Scanner::changes`.
pub(in crate::store) fn read_change_page(
    snapshot: &ReadSnapshot,
    parsed: ParsedChangeRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let head = ChangeLogHead::read(snapshot)?;
    if parsed.position < head.floor {
        return Err(StoreError::HistoryLost);
    }
    let mut page = ChangePageBuilder {
        request: parsed,
        clock: snapshot.applied().clock(),
        position: parsed.position,
        next_unsent_key: parsed.next_unsent_key.map(<[u8]>::to_vec),
        changes: Vec::new(),
    };
    let mut reader = ChangeLogReader::open(snapshot, parsed.position, head.end)?;
    // `kinds` is a bit set of the wanted kinds of change, such as put and delete. If it is
    // empty, the caller only wants to learn where the change log ends.
    let is_caught_up = parsed.kinds != 0 && page.add_changes(&mut reader)?;
    if is_caught_up && let Some(next_unsent_key) = parsed.next_unsent_key {
        page.add_initial_keys(snapshot, next_unsent_key)?;
    }
    page.finish(head.end, out);
    Ok(())
}

struct ChangePageBuilder<'r> {
    request: ParsedChangeRequest<'r>,
    clock: ExpiryClock,
    position: u64,
    next_unsent_key: Option<Vec<u8>>,
    changes: Vec<u8>,
}

impl ChangePageBuilder<'_> {
    /// Adds matching changes until the page is full. Returns true if it reached the end of the
    /// change log.
    fn add_changes(&mut self, reader: &mut ChangeLogReader<'_>) -> Result<bool, StoreError> {
        let mut last_added_revision = None;
        while self.position < reader.end {
            let next_change = reader.change_at(self.position)?;
            let scanned_bytes = (self.position - self.request.position) as usize;
            let is_over_limit = scanned_bytes >= SCAN_BYTES_MAX || self.is_full();
            // All changes of a command have the same revision. A page may exceed its limit to keep
            // them together, so that the watcher sees the command as a whole. A request for keys
            // without values does not get this guarantee.
            let revision = next_change.kind.revision();
            let is_same_command =
                revision.is_some() && revision == last_added_revision && !self.request.keys_only;
            if (is_over_limit && !is_same_command)
                || self.changes.len() + next_change.encoded_len() > CHANGES_BYTES_MAX
            {
                return Ok(false);
            }
            let is_wanted = self.matches_filter(&next_change);
            if is_wanted {
                self.add(next_change);
                last_added_revision = revision;
            }
            self.position += next_change.encoded_len() as u64;
            if is_wanted && matches!(next_change.kind, ChangeKind::Split { .. }) {
                return Ok(false);
            }
        }
        Ok(self.position == reader.end)
    }

    fn matches_filter(&self, next_change: &Change<'_>) -> bool {
        let request = &self.request;
        let is_below = |bound: &[u8]| bound.is_empty() || next_change.key < bound;
        // Every watcher must learn of a split, to follow the keys that moved.
        if matches!(next_change.kind, ChangeKind::Split { .. }) {
            return true;
        }
        // Bit n of `kinds` selects changes of kind n.
        let (tag, _) = next_change.kind.tag_and_operand();
        let is_wanted_kind = request.kinds.unbounded_shr(tag.into()) & 1 == 1
            && next_change.to_page_edit().is_none();
        is_wanted_kind
            && next_change.key >= request.first
            && is_below(request.end)
            && request.next_unsent_key.is_none_or(is_below)
    }

    fn add_initial_keys(
        &mut self,
        snapshot: &ReadSnapshot,
        next_unsent_key: &[u8],
    ) -> Result<(), StoreError> {
        let descriptor = snapshot.descriptor();
        let end = self.request.end;
        // Fail if the group no longer serves these keys. The watcher must then start over, as after
        // lost history.
        if descriptor.key_range.system || !descriptor.key_range.covers(next_unsent_key, end) {
            return Err(StoreError::HistoryLost);
        }
        let range = data_row_range_between(descriptor.data_keyspace.id(), next_unsent_key, end);
        let mut rows = snapshot.iterator(range);
        let mut scanned_bytes = self.changes.len();
        while let Some((key, row)) = rows.next_row()? {
            let key = &key[PREFIX_BYTES..];
            if scanned_bytes >= SCAN_BYTES_MAX || self.is_full() {
                self.next_unsent_key = Some(key.to_vec());
                return Ok(());
            }
            scanned_bytes += CHANGE_HEADER_BYTES + key.len() + row.len();
            if let Some(stored) = StoredValue::parse_if_live(row, self.clock)? {
                let revision = stored.revision;
                self.add(Change {
                    value_type: stored.value_type,
                    expiry: stored.expiry,
                    ..Change::new(ChangeKind::Put { revision }, key, stored.bytes)
                });
            }
        }
        self.next_unsent_key = None;
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.changes.len() > self.request.page_bytes
    }

    fn add(&mut self, mut change: Change<'_>) {
        if self.request.keys_only || change.value_type != ValueType::String {
            change.value = &[];
        }
        change.encode_for_client(self.clock, self.position, &mut self.changes);
    }

    fn finish(&self, log_end: u64, out: &mut Vec<u8>) {
        const FIXED_FIELDS_BYTES: usize = 128;
        let next_unsent_key = self.next_unsent_key.as_deref().unwrap_or_default();
        let capacity = self.changes.len() + next_unsent_key.len() + FIXED_FIELDS_BYTES;
        let mut builder = FlatBufferBuilder::with_capacity(capacity);
        let fields = fbs::ChangePageArgs {
            position: self.position,
            // The position just after the newest change.
            last: log_end,
            next_unsent_key: Some(builder.create_vector(next_unsent_key)),
            changes: Some(builder.create_vector(&self.changes)),
            // The node sets it when it sends the page.
            log_time: Some(0),
        };
        let page = fbs::ChangePage::create(&mut builder, &fields);
        builder.finish_minimal(page);
        out.extend_from_slice(builder.finished_data());
    }
}

/// Reads a change log sequentially. The log is stored in fixed-size RocksDB rows, the *stored
/// pages*, which `parse_page` decodes. They are unrelated to the pages that are sent to watchers.
struct ChangeLogReader<'v> {
    snapshot: &'v ReadSnapshot,
    end: u64,
    /// The position of `bytes[0]`. It is always the start of a stored page.
    buffer_start: u64,
    bytes: Vec<u8>,
}

impl<'v> ChangeLogReader<'v> {
    /// Fails with `HistoryLost` unless a change begins at `position`. To check that, it walks
    /// forward from the first change of the stored page. Looking only at `position` is not enough,
    /// because a value can contain bytes that resemble a change header.
    fn open(
        snapshot: &'v ReadSnapshot,
        position: u64,
        end: u64,
    ) -> Result<ChangeLogReader<'v>, StoreError> {
        let mut reader = ChangeLogReader {
            snapshot,
            end,
            buffer_start: position - position % STORED_PAGE_BYTES,
            bytes: Vec::new(),
        };
        if position >= end {
            return Ok(reader);
        }
        let mut change_start = reader
            .load_next_stored_page()?
            .ok_or(StoreError::HistoryLost)?;
        while change_start < position {
            change_start += reader.change_at(change_start)?.encoded_len() as u64;
        }
        (change_start == position)
            .then_some(reader)
            .ok_or(StoreError::HistoryLost)
    }

    fn change_at(&mut self, position: u64) -> Result<Change<'_>, StoreError> {
        let header = self.read(position, CHANGE_HEADER_BYTES)?;
        let length =
            Change::length_at(header, position).filter(|length| *length <= CHANGES_BYTES_MAX);
        let encoded = self.read(position, length.ok_or(StoreError::HistoryLost)?)?;
        Change::from_encoded(encoded).ok_or(StoreError::HistoryLost)
    }

    fn read(&mut self, position: u64, length: usize) -> Result<&[u8], StoreError> {
        if position + length as u64 > self.end {
            return Err(StoreError::HistoryLost);
        }
        // Drop the buffered pages before the one that contains `position`.
        let offset = (position % STORED_PAGE_BYTES) as usize;
        let consumed_bytes = position - offset as u64 - self.buffer_start;
        self.bytes
            .drain(..self.bytes.len().min(consumed_bytes as usize));
        self.buffer_start += consumed_bytes;
        while self.bytes.len() < offset + length {
            self.load_next_stored_page()?;
        }
        Ok(&self.bytes[offset..offset + length])
    }

    /// Appends the next stored page to the buffer. Returns the position of the first change that
    /// begins in it, if any.
    fn load_next_stored_page(&mut self) -> Result<Option<u64>, StoreError> {
        let page_number = (self.buffer_start + self.bytes.len() as u64) / STORED_PAGE_BYTES;
        let row = self.snapshot.group_row(&change_log_page_key(page_number))?;
        let (start, bytes) = parse_page(page_number, row.as_deref(), self.end)?;
        self.bytes.extend_from_slice(bytes);
        Ok(start)
    }
}
