//! Builds a RocksDB `WriteBatch` directly as bytes, with one copy per write and no FFI calls.
//!
//! ```text
//! 0          8       12
//! | sequence | count | records …
//! put:    | 1 | varint key length | key | varint value length | value |
//! delete: | 0 | varint key length | key |
//! range:  | 15 | varint length | start key | varint length | exclusive end key |
//! ```
//! Source: RocksDB `db/write_batch.cc`. The layout is stable because RocksDB stores it in its own
//!         write-ahead log.

use rocksdb::WriteBatch;

use super::keys::{PREFIX_BYTES, Prefix, Stored};
use super::overlay::Overlay;
use super::recent::hash;

const HEADER_BYTES: usize = 12;
const TAG_DELETE: u8 = 0;
const TAG_PUT: u8 = 1;
const TAG_DELETE_RANGE: u8 = 15;
/// The capacity that `clear` retains for the next batch.
const KEEP_BYTES: usize = 16 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Representation {
    bytes: Vec<u8>,
    count: u32,
    deletions: u32,
    order: Vec<Place>,
    /// The hashes of the full RocksDB keys that `add_overlay` added.
    hashes: Vec<u64>,
}

/// A reference to an overlay write, for sorting by key.
#[derive(Clone, Copy)]
struct Place {
    /// The first eight bytes after the prefix that all keys share, as a number. It decides most
    /// comparisons.
    head: u64,
    at: u32,
}

impl Representation {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEEP_BYTES);
        self.bytes.resize(HEADER_BYTES, 0);
        (self.count, self.deletions) = (0, 0);
        self.hashes.clear();
    }

    /// Returns the number of writes. Each one consumes a RocksDB sequence number.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of point deletions.
    pub(super) fn deletions(&self) -> u32 {
        self.deletions
    }

    /// Returns the key hashes for invalidating the row cache.
    pub(super) fn hashes(&self) -> &[u64] {
        &self.hashes
    }

    #[inline]
    pub(super) fn put(&mut self, prefix: &Prefix, key: &[u8], header: &[u8], value: &[u8]) {
        self.record(TAG_PUT, prefix, key);
        varint(&mut self.bytes, header.len() + value.len());
        self.bytes.extend_from_slice(header);
        self.bytes.extend_from_slice(value);
    }

    #[inline]
    pub(super) fn put_value(&mut self, prefix: &Prefix, key: &[u8], value: Stored<'_>) {
        let (header, length) = value.header();
        self.put(prefix, key, &header[..length], value.bytes);
    }

    #[inline]
    pub(super) fn delete(&mut self, prefix: &Prefix, key: &[u8]) {
        self.deletions += 1;
        self.record(TAG_DELETE, prefix, key);
    }

    /// Deletes all keys in `[from, end)`. Both bounds include their prefix.
    pub(super) fn delete_range(&mut self, from: &[u8], end: &[u8]) {
        self.count += 1;
        self.bytes.push(TAG_DELETE_RANGE);
        for key in [from, end] {
            varint(&mut self.bytes, key.len());
            self.bytes.extend_from_slice(key);
        }
    }

    #[inline]
    fn record(&mut self, tag: u8, prefix: &Prefix, key: &[u8]) {
        self.count += 1;
        self.bytes.push(tag);
        varint(&mut self.bytes, prefix.len() + key.len());
        self.bytes.extend_from_slice(prefix);
        self.bytes.extend_from_slice(key);
    }

    /// Adds the last write of each key, in key order. RocksDB inserts a sorted batch into the
    /// memtable faster.
    pub(super) fn overlay(&mut self, prefix: &Prefix, overlay: &Overlay) {
        let writes = overlay.writes();
        self.sort(overlay);
        let bytes = overlay.held_bytes();
        if let Err(error) = self.bytes.try_reserve(bytes) {
            // A panic stops only the node, whereas a failed allocation would abort the process.
            panic!("cannot allocate {bytes} bytes for a write batch: {error}");
        }
        let order = std::mem::take(&mut self.order);
        let mut stored_key = prefix.to_vec();
        for (position, place) in order.iter().enumerate() {
            let write = &writes[place.at as usize];
            let key = overlay.key(write);
            let next = order.get(position + 1);
            if next.is_some_and(|next| {
                next.head == place.head && overlay.key(&writes[next.at as usize]) == key
            }) {
                continue; // superseded by a later write of the same key
            }
            stored_key.truncate(PREFIX_BYTES);
            stored_key.extend_from_slice(key);
            self.hashes.push(hash(&stored_key));
            match overlay.left_by(write) {
                None => self.delete(prefix, key),
                Some(value) => self.put_value(prefix, key, value),
            }
        }
        self.order = order;
    }

    /// Sorts the overlay's writes by key, then by log order.
    fn sort(&mut self, overlay: &Overlay) {
        let writes = overlay.writes();
        let key = |at: u32| overlay.key(&writes[at as usize]);
        let common = common_prefix(overlay);
        self.order.clear();
        self.order.extend((0..writes.len() as u32).map(|at| Place {
            head: head(&key(at)[common..]),
            at,
        }));
        self.order.sort_unstable_by(|a, b| {
            a.head
                .cmp(&b.head)
                .then_with(|| key(a.at).cmp(key(b.at)))
                .then(a.at.cmp(&b.at))
        });
    }

    /// Returns a `WriteBatch` with a copy of the bytes.
    pub(super) fn finish(&mut self) -> WriteBatch {
        self.bytes[8..HEADER_BYTES].copy_from_slice(&self.count.to_le_bytes());
        WriteBatch::from_data(&self.bytes)
    }
}

/// Returns the length of the prefix that all keys share.
fn common_prefix(overlay: &Overlay) -> usize {
    let mut keys = overlay.writes().iter().map(|write| overlay.key(write));
    let Some(first) = keys.next() else {
        return 0;
    };
    keys.fold(first.len(), |common, key| {
        let pairs = first[..common].iter().zip(key);
        pairs.take_while(|(a, b)| a == b).count()
    })
}

/// Returns the first eight bytes of `key` as a number with the same sort order.
fn head(key: &[u8]) -> u64 {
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
fn varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
