//! Builds a RocksDB `WriteBatch` directly as bytes, with one copy per write and no FFI calls.
//!
//! ```text
//! 0          8       12
//! | sequence | count | records …
//! put:    | 1 | varint key length | key | varint value length | value |
//! delete: | 0 | varint key length | key |
//! range:  | 15 | varint length | start key | varint length | exclusive end key |
//! ```
//! A record for the change log's column family has the tag 5, 4 or 14, followed by the family's id.
//!
//! The layout comes from RocksDB's `db/write_batch.cc`. It is stable because RocksDB stores it in
//! its own write-ahead log.

use std::ops::Range;

use rocksdb::WriteBatch;

use super::change_log_family::CHANGE_LOG_FAMILY_ID;
use super::keys::{
    METADATA_PREFIX, PREFIX_BYTES, Prefix, is_change_log_page, is_data_key, page_prefix,
    timer_prefix,
};
use super::large_rows::{
    body_key, body_prefix, body_range, is_body_key, is_reference, reference_for,
};
use super::value::StoredValue;
use crate::store::apply::overlay::{Overlay, Value};
use crate::store::expiry::timer::Timer;

const COUNT_OFFSET: usize = 8;
const HEADER_BYTES: usize = 12;
const TAG_DELETE: u8 = 0;
const TAG_PUT: u8 = 1;
const TAG_FAMILY_DELETE: u8 = 4;
const TAG_FAMILY_PUT: u8 = 5;
const TAG_FAMILY_DELETE_RANGE: u8 = 14;
const TAG_DELETE_RANGE: u8 = 15;
/// The most buffer capacity that `start` keeps for the next batch.
const RETAINED_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Default)]
pub(in crate::store) struct WriteBatchBuilder {
    bytes: Vec<u8>,
    count: u32,
    deletions: u32,
    /// The overlay's writes in key order. It is a field so that its allocation is reused.
    sort_order: Vec<SortEntry>,
    /// The positions in `bytes` of the full RocksDB keys that `add_overlay` and `set_page` put.
    put_keys: Vec<Range<usize>>,
    /// The positions in `deleted_key_bytes` of the full RocksDB keys that `deleted_keys` returns.
    deleted_keys: Vec<Range<usize>>,
    /// A key that a range tombstone deletes has no record in `bytes`, so deleted keys are copied.
    deleted_key_bytes: Vec<u8>,
    /// The position in `bytes` at which the key of the last record ends.
    last_key_end: usize,
    has_large_rows: bool,
}

/// A reference to one write of an `Overlay`, for sorting by key.
#[derive(Clone, Copy)]
struct SortEntry {
    /// Eight bytes of the key as a number, which decides most comparisons. The leading bytes that
    /// all keys of the overlay share are skipped.
    sort_key: u64,
    write_index: u32,
}

impl WriteBatchBuilder {
    pub fn started() -> WriteBatchBuilder {
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        batch
    }

    /// Starts an empty batch. A default builder needs this call too, to reserve the header.
    pub fn start(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_BYTES_MAX);
        self.bytes.resize(HEADER_BYTES, 0);
        (self.count, self.deletions, self.has_large_rows) = (0, 0, false);
        self.put_keys.clear();
        self.deleted_keys.clear();
        self.deleted_key_bytes.clear();
        self.deleted_key_bytes.shrink_to(RETAINED_BYTES_MAX);
    }

    /// Returns the number of writes.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the size of the batch in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of deleted keys, not counting change log pages and `delete_range`.
    pub fn deletions(&self) -> u32 {
        self.deletions
    }

    /// Returns the full RocksDB keys that `add_overlay` and `set_page` put or deleted, so that the
    /// caller can invalidate them in the `RowCache`.
    pub fn written_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.put_keys().chain(self.deleted_keys())
    }

    /// Returns the full RocksDB keys that `add_overlay` and `set_page` put.
    pub fn put_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.put_keys.iter().map(|key| &self.bytes[key.clone()])
    }

    /// Returns the full RocksDB key and the row of each client key that `add_overlay` put, except
    /// for large rows. The batch has no later write of these keys.
    pub fn put_data_rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.put_keys.iter().filter_map(|range| {
            let key = &self.bytes[range.clone()];
            let row = take_field(&mut &self.bytes[range.end..])?;
            (is_data_key(key) && !is_reference(row)).then_some((key, row))
        })
    }

    /// Returns the full RocksDB keys that `add_overlay` and `set_page` deleted.
    pub fn deleted_keys(&self) -> impl Iterator<Item = &[u8]> {
        let keys = self.deleted_keys.iter();
        keys.map(|key| &self.deleted_key_bytes[key.clone()])
    }

    /// Adds a row whose key is `prefix` followed by `key`, and whose value is `header` followed by
    /// `value`.
    #[inline]
    pub fn put(&mut self, prefix: &Prefix, key: &[u8], header: &[u8], value: &[u8]) {
        if is_change_log_page(prefix, key) {
            self.begin_record(&[TAG_FAMILY_PUT, CHANGE_LOG_FAMILY_ID], prefix, key);
            self.push_value(header, value);
        } else if let Some(reference) = reference_for(prefix, header, value) {
            self.has_large_rows = true;
            self.begin_record(&[TAG_PUT], &body_prefix(*prefix), key);
            self.push_value(header, value);
            self.begin_record(&[TAG_PUT], prefix, key);
            self.push_value(&reference, &[]);
        } else {
            self.begin_record(&[TAG_PUT], prefix, key);
            self.push_value(header, value);
        }
    }

    #[inline]
    fn push_value(&mut self, header: &[u8], value: &[u8]) {
        push_varint(&mut self.bytes, header.len() + value.len());
        self.bytes.extend_from_slice(header);
        self.bytes.extend_from_slice(value);
    }

    /// Stores a page of a collection, or deletes it if `bytes` is empty.
    pub fn set_page(&mut self, keyspace: u32, page_key: &[u8], bytes: &[u8]) {
        let prefix = page_prefix(keyspace);
        match bytes {
            [] => self.add_tracked_deletion(&prefix, page_key, /* is_covered */ false),
            _ => {
                self.put(&prefix, page_key, /* header */ &[], bytes);
                self.record_last_put(page_key);
            }
        }
    }

    fn record_last_put(&mut self, key: &[u8]) {
        let key_start = self.last_key_end - key.len() - PREFIX_BYTES;
        self.put_keys.push(key_start..self.last_key_end);
    }

    /// Stores or deletes the row with the full RocksDB key `key`.
    pub fn set_row(&mut self, key: &[u8], row: Option<&[u8]>) {
        let (prefix, key) = key.split_first_chunk().expect("every row key has a prefix");
        match row {
            Some(row) => self.put(prefix, key, /* header */ &[], row),
            None => self.delete(prefix, key),
        }
    }

    pub fn put_metadata(&mut self, key: &[u8], value: &[u8]) {
        self.put(&METADATA_PREFIX, key, /* header */ &[], value);
    }

    /// Stores a client's value, with the header that holds its revision and expiry time.
    #[inline]
    pub fn put_value(&mut self, prefix: &Prefix, key: &[u8], value: StoredValue<'_>) {
        let (header, length) = value.header();
        self.put(prefix, key, &header[..length], value.bytes);
    }

    pub(in crate::store) fn put_timer(&mut self, keyspace: u32, key: &[u8], timer: Timer<'_>) {
        timer.encode(|[head, rest]| self.put(&timer_prefix(keyspace), key, head, rest));
    }

    #[inline]
    pub fn delete(&mut self, prefix: &Prefix, key: &[u8]) {
        if is_change_log_page(prefix, key) {
            return self.begin_record(&[TAG_FAMILY_DELETE, CHANGE_LOG_FAMILY_ID], prefix, key);
        }
        self.deletions += 1;
        self.begin_record(&[TAG_DELETE], prefix, key);
    }

    /// Deletes all keys in `[from, end)`, except for change log pages. Unlike in `put`, the bounds
    /// are full RocksDB keys.
    pub fn delete_range(&mut self, from: &[u8], end: &[u8]) {
        self.add_range_record(&[TAG_DELETE_RANGE], from, end);
        if let Some((from, end)) = body_range(from, end) {
            self.add_range_record(&[TAG_DELETE_RANGE], &from, &end);
        }
    }

    /// Deletes the change log pages in `[from, end)`.
    pub fn delete_change_log_range(&mut self, from: &[u8], end: &[u8]) {
        self.add_range_record(&[TAG_FAMILY_DELETE_RANGE, CHANGE_LOG_FAMILY_ID], from, end);
    }

    fn add_range_record(&mut self, tag: &[u8], from: &[u8], end: &[u8]) {
        self.count_record();
        self.bytes.extend_from_slice(tag);
        for key in [from, end] {
            push_varint(&mut self.bytes, key.len());
            self.bytes.extend_from_slice(key);
        }
    }

    #[inline]
    fn begin_record(&mut self, tag: &[u8], prefix: &Prefix, key: &[u8]) {
        self.count_record();
        self.bytes.extend_from_slice(tag);
        push_varint(&mut self.bytes, prefix.len() + key.len());
        self.bytes.extend_from_slice(prefix);
        self.bytes.extend_from_slice(key);
        self.last_key_end = self.bytes.len();
    }

    /// Adds the last write of each key in `overlay`, in key order. RocksDB inserts a sorted batch
    /// into the memtable faster. The overlay's range tombstones come first, so that they hide none
    /// of its puts, and they replace the deletions that they cover.
    pub fn add_overlay(&mut self, prefix: &Prefix, overlay: &Overlay) {
        let writes = overlay.writes();
        self.sort(overlay);
        let bytes = overlay.memory_bytes();
        if let Err(error) = self.bytes.try_reserve(bytes) {
            // A panic is caught and stops only this eraft node, whereas a failed allocation would
            // abort the whole process in which it is embedded.
            panic!("cannot allocate {bytes} bytes for a write batch: {error}");
        }
        let mut tombstones: Vec<_> = overlay.range_tombstones().collect();
        tombstones.sort_unstable();
        for (first, end) in &tombstones {
            self.delete_range(
                &[&prefix[..], *first].concat(),
                &[&prefix[..], *end].concat(),
            );
        }
        let mut tombstones = tombstones.into_iter().peekable();
        let sort_order = std::mem::take(&mut self.sort_order);
        for (position, entry) in sort_order.iter().enumerate() {
            let write = &writes[entry.write_index as usize];
            let key = overlay.key(write);
            let next = sort_order.get(position + 1);
            if next.is_some_and(|next| {
                next.sort_key == entry.sort_key
                    && overlay.key(&writes[next.write_index as usize]) == key
            }) {
                continue; // superseded by a later write of the same key
            }
            if let Some(value) = overlay.stored_value(write) {
                match write.value {
                    Value::Row(_) => self.put(prefix, key, /* header */ &[], value.bytes),
                    _ => self.put_value(prefix, key, value),
                }
                self.record_last_put(key);
            } else {
                while tombstones.next_if(|(_, end)| *end <= key).is_some() {}
                let is_covered = tombstones.peek().is_some_and(|(first, _)| *first <= key);
                self.add_tracked_deletion(prefix, key, is_covered);
            }
        }
        self.sort_order = sort_order;
    }

    /// Deletes a key, and adds it to `deleted_keys`. `is_covered` is true if a range tombstone of
    /// this batch already deletes the key.
    fn add_tracked_deletion(&mut self, prefix: &Prefix, key: &[u8], is_covered: bool) {
        match is_covered {
            true => self.deletions += 1,
            false => self.delete(prefix, key),
        }
        let start = self.deleted_key_bytes.len();
        self.deleted_key_bytes.extend_from_slice(prefix);
        self.deleted_key_bytes.extend_from_slice(key);
        self.deleted_keys.push(start..self.deleted_key_bytes.len());
    }

    /// Sorts the overlay's writes by key, then by log order.
    fn sort(&mut self, overlay: &Overlay) {
        let writes = overlay.writes();
        let key = |write_index: u32| overlay.key(&writes[write_index as usize]);
        let common_length = common_prefix_length(overlay);
        self.sort_order.clear();
        self.sort_order
            .extend((0..writes.len() as u32).map(|write_index| SortEntry {
                sort_key: sort_key(&key(write_index)[common_length..]),
                write_index,
            }));
        self.sort_order.sort_unstable_by(|a, b| {
            a.sort_key
                .cmp(&b.sort_key)
                .then_with(|| key(a.write_index).cmp(key(b.write_index)))
                .then(a.write_index.cmp(&b.write_index))
        });
    }

    pub fn has_large_rows(&self) -> bool {
        self.has_large_rows
    }

    /// Returns the key of each put and deletion in the default column family, in order, and whether
    /// it puts the reference of a large row.
    pub fn point_writes(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let mut rest = &self.bytes[HEADER_BYTES..];
        let records = std::iter::from_fn(move || {
            let tag = *rest.split_off_first()?;
            if matches!(
                tag,
                TAG_FAMILY_PUT | TAG_FAMILY_DELETE | TAG_FAMILY_DELETE_RANGE
            ) {
                rest.split_off_first();
            }
            let key = take_field(&mut rest)?;
            let value = match tag {
                TAG_DELETE | TAG_FAMILY_DELETE => &[],
                _ => take_field(&mut rest)?,
            };
            Some((tag, key, value))
        });
        records
            .filter(|(tag, ..)| matches!(*tag, TAG_PUT | TAG_DELETE))
            .map(|(_, key, value)| (key, is_reference(value) && !is_body_key(key)))
    }

    /// Returns a copy of the batch, which also deletes the bodies of `replaced_rows`.
    pub fn finish<'k>(&self, replaced_rows: impl IntoIterator<Item = &'k [u8]>) -> WriteBatch {
        let mut batch = WriteBatch::from_data(&self.bytes);
        for row_key in replaced_rows {
            batch.delete(body_key(row_key));
        }
        batch
    }

    #[inline]
    fn count_record(&mut self) {
        self.count += 1;
        self.bytes[COUNT_OFFSET..HEADER_BYTES].copy_from_slice(&self.count.to_le_bytes());
    }
}

/// Removes a varint length and that many bytes from the front of `bytes`, and returns the latter.
fn take_field<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let varint = bytes.split_off(..=bytes.iter().position(|byte| *byte < 0x80)?)?;
    let digits = varint.iter().rev().map(|byte| usize::from(byte & 0x7f));
    bytes.split_off(..digits.fold(0, |length, digit| length << 7 | digit))
}

/// Returns the length of the prefix that all keys share.
fn common_prefix_length(overlay: &Overlay) -> usize {
    let mut keys = overlay.writes().iter().map(|write| overlay.key(write));
    let Some(first) = keys.next() else {
        return 0;
    };
    keys.fold(first.len(), |common_length, key| {
        let pairs = first[..common_length].iter().zip(key);
        pairs.take_while(|(a, b)| a == b).count()
    })
}

/// Returns the first eight bytes of `key` as a number with the same sort order.
fn sort_key(key: &[u8]) -> u64 {
    match key.first_chunk::<8>() {
        Some(chunk) => u64::from_be_bytes(*chunk),
        None => {
            let mut chunk = [0; 8];
            chunk[..key.len()].copy_from_slice(key);
            u64::from_be_bytes(chunk)
        }
    }
}

#[inline]
fn push_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
