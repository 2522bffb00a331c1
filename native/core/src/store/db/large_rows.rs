//! Key-value separation, which keeps large rows out of the blocks of small ones.
//!
//! RocksDB reads whole blocks, and a block ends only after the row that fills it. A small row
//! beside a large one would therefore cost as much to read as both, which the cost budget cannot
//! charge (see `apply/cost.rs`). So a large row is stored in two parts. The *body* is the row
//! itself, under a key whose kind has `BODY_FLAG` set. The row's own key holds a short *reference*:
//!
//! ```text
//! | REFERENCE_MAGIC, 8 bytes | length of the row u32 LE | first 17 bytes of the row |
//! ```
//!
//! RocksDB's blob files would do the same, but its iterators read each blob, and its size estimates
//! omit them. Bodies are ordinary rows in the order of their keys, so a shard's bodies are one
//! range, which can be measured, split, deleted and compacted.
//!
//! SAFETY: separation is invisible above `Database`.
//! Claim:   a read returns the bytes that were last put.
//! Why:     a reference and its body are written in one write batch, and read at one point in time.
//!          A small row that looks like a reference is separated too. A body that has lost its
//!          reference is never read.
//! Assumes: a reader without a RocksDB snapshot reads only rows that no other thread is writing.
//!          Metadata rows are never separated, and none begins like a reference.
//! Tested:  tests/store/large_rows.rs; tests/store/model.rs.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};

use rocksdb::{DB, DBPinnableSlice, ErrorKind, ReadOptions};

use super::keys::{KEYSPACE_ID_BYTES, KIND_METADATA, PREFIX_BYTES, Prefix, RowRange};
use super::value::HEADER_BYTES_WITH_TTL;
use crate::debug_invariant;
use crate::store::StoreError;

/// A row of at least this size is separated, and then takes two lookups to read.
pub(in crate::store) const LARGE_ROW_BYTES_MIN: usize = 16 * 1024;

const BODY_FLAG: u8 = 0x80;
/// No `StoredValue` begins with the first byte.
const REFERENCE_MAGIC: [u8; 8] = *b"\xffbody\x9e\x37\x79";
const HEAD_BYTES: usize = HEADER_BYTES_WITH_TTL;
const REFERENCE_BYTES: usize = REFERENCE_MAGIC.len() + 4 + HEAD_BYTES;

/// Of this many searches for a body that memory cannot answer, one reads the disk. That loads the
/// Bloom filter which answers the others.
const UNCACHED_SEARCHES_PER_READ: u32 = 64;

/// What is known about a row without reading its body.
#[derive(Clone, Copy)]
pub(in crate::store) struct RowHead<'r> {
    /// A whole small row, or as much of a large one as holds the header of a `StoredValue`.
    pub bytes: &'r [u8],
    /// The length of the rest.
    pub omitted_bytes: usize,
}

impl<'r> RowHead<'r> {
    /// `stored` is what RocksDB has under the row's key.
    #[inline]
    pub fn of(stored: &'r [u8]) -> RowHead<'r> {
        let fields = (stored.len() == REFERENCE_BYTES)
            .then(|| stored.strip_prefix(&REFERENCE_MAGIC)?.split_first_chunk());
        let (bytes, length) = match fields.flatten() {
            Some((length, head)) => (head, u32::from_le_bytes(*length) as usize),
            None => (stored, stored.len()),
        };
        let omitted_bytes = length.saturating_sub(bytes.len());
        RowHead {
            bytes,
            omitted_bytes,
        }
    }

    pub fn row_bytes(self) -> usize {
        self.bytes.len() + self.omitted_bytes
    }
}

#[inline]
pub(in crate::store) fn is_reference(stored: &[u8]) -> bool {
    stored.len() == REFERENCE_BYTES && stored.starts_with(&REFERENCE_MAGIC)
}

/// Returns the reference for the row that consists of `header` and `value`, if it is separated.
#[inline]
pub(super) fn reference_for(prefix: &Prefix, header: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let length = header.len() + value.len();
    let row = header.iter().chain(value);
    let looks_like_reference =
        length == REFERENCE_BYTES && row.clone().take(REFERENCE_MAGIC.len()).eq(&REFERENCE_MAGIC);
    debug_invariant!(
        !looks_like_reference || prefix[KEYSPACE_ID_BYTES] != KIND_METADATA,
        "a metadata row must not look like a reference"
    );
    let is_separated = length >= LARGE_ROW_BYTES_MIN || looks_like_reference;
    (is_separated && prefix[KEYSPACE_ID_BYTES] != KIND_METADATA).then(|| {
        let mut reference = [&REFERENCE_MAGIC[..], &(length as u32).to_le_bytes()].concat();
        reference.extend(row.take(HEAD_BYTES));
        reference
    })
}

pub(super) fn is_body_key(key: &[u8]) -> bool {
    key[KEYSPACE_ID_BYTES] & BODY_FLAG != 0
}

pub(super) fn body_prefix(mut prefix: Prefix) -> Prefix {
    prefix[KEYSPACE_ID_BYTES] |= BODY_FLAG;
    prefix
}

pub(in crate::store) fn body_key(row_key: &[u8]) -> Vec<u8> {
    let mut key = row_key.to_vec();
    key[KEYSPACE_ID_BYTES] |= BODY_FLAG;
    key
}

/// Returns the range of the bodies of the rows in `[from, end)`, or `None` if that range extends
/// into the bodies itself. Both bounds must have the same keyspace id.
pub(in crate::store) fn body_range(from: &[u8], end: &[u8]) -> Option<RowRange> {
    debug_invariant!(from[..KEYSPACE_ID_BYTES] == end[..KEYSPACE_ID_BYTES]);
    (!is_body_key(end)).then(|| (body_key(from), body_key(end)))
}

/// Returns `range`, and then the range of its bodies.
pub(in crate::store) fn with_bodies(range: RowRange) -> impl Iterator<Item = RowRange> {
    let bodies = body_range(&range.0, &range.1);
    std::iter::once(range).chain(bodies)
}

/// Reads one RocksDB key. Fails with `Busy` if `options` allow only cached reads and it is not
/// cached.
#[inline]
pub(super) fn get_stored<'d>(
    db: &'d DB,
    key: &[u8],
    options: &ReadOptions,
) -> Result<Option<DBPinnableSlice<'d>>, StoreError> {
    match db.get_pinned_opt(key, options) {
        Err(error) if error.kind() == ErrorKind::Incomplete => Err(StoreError::Busy),
        found => Ok(found?),
    }
}

/// Reads the body of a row that has a reference.
pub(in crate::store) fn read_body<'d>(
    db: &'d DB,
    row_key: &[u8],
    options: &ReadOptions,
) -> Result<DBPinnableSlice<'d>, StoreError> {
    get_stored(db, &body_key(row_key), options)?
        .ok_or_else(|| StoreError::corrupted("the body of a large row is missing"))
}

/// Finds the bodies that a write batch makes obsolete, by deleting their rows or replacing them
/// with small ones. Such a write does not read its row, and should not wait for the disk. So a body
/// that the cache cannot rule out is usually deleted without a check.
pub(super) struct ObsoleteBodies {
    /// A bit for each kind of row that may have bodies. Writes of other kinds need no search.
    kinds: AtomicU8,
    uncached_searches: AtomicU32,
}

impl ObsoleteBodies {
    pub fn load(db: &DB) -> ObsoleteBodies {
        ObsoleteBodies {
            kinds: AtomicU8::new(kinds_with_bodies(db).unwrap_or(u8::MAX)),
            uncached_searches: AtomicU32::new(0),
        }
    }

    /// Returns true if the store may have any bodies. Even if it has none, `find` must see each
    /// batch that puts a reference, in order to update `kinds`.
    pub fn is_search_needed(&self) -> bool {
        self.kinds.load(Ordering::Relaxed) != 0
    }

    /// Returns the keys of the rows whose body must be deleted after the batch, which may include
    /// some that have none. `writes` has the key of each write, and whether it puts a reference.
    /// `disk` is `None` if the thread must not block.
    pub fn find<'b>(
        &self,
        db: &DB,
        writes: impl Iterator<Item = (&'b [u8], bool)>,
        (cache_only, disk): (&ReadOptions, Option<&ReadOptions>),
    ) -> BTreeSet<&'b [u8]> {
        let may_have_body = |row_key: &[u8]| {
            let key = body_key(row_key);
            let found = get_stored(db, &key, cache_only).or_else(|error| {
                let count = self.uncached_searches.fetch_add(1, Ordering::Relaxed);
                let disk = disk.filter(|_| count.is_multiple_of(UNCACHED_SEARCHES_PER_READ));
                get_stored(db, &key, disk.ok_or(error)?)
            });
            !matches!(found, Ok(None))
        };
        let (mut obsolete, mut separated) = (BTreeSet::new(), BTreeSet::new());
        for (key, is_reference) in writes {
            let kind = key[KEYSPACE_ID_BYTES];
            if is_reference {
                self.kinds.fetch_or(kind_bit(kind), Ordering::Relaxed);
                separated.insert(key);
                obsolete.remove(key);
            } else if !is_body_key(key)
                && self.kinds.load(Ordering::Relaxed) & kind_bit(kind) != 0
                && (separated.contains(key) || may_have_body(key))
            {
                obsolete.insert(key);
            }
        }
        obsolete
    }
}

/// All kinds are below 8, so the remainder only removes `BODY_FLAG`.
fn kind_bit(kind: u8) -> u8 {
    1 << (kind % 8)
}

/// Returns the `kind_bit` of each kind that has bodies, or `None` after an error. Costs one seek
/// per keyspace, and one per kind that has bodies.
fn kinds_with_bodies(db: &DB) -> Option<u8> {
    let mut rows = db.raw_iterator();
    let mut kinds = 0;
    rows.seek_to_first();
    while let Some(key) = rows.key() {
        let mut next = *key.first_chunk::<PREFIX_BYTES>()?;
        next[KEYSPACE_ID_BYTES] = match next[KEYSPACE_ID_BYTES] {
            ..BODY_FLAG => BODY_FLAG,
            kind => {
                kinds |= kind_bit(kind);
                kind.checked_add(1)?
            }
        };
        rows.seek(next);
    }
    rows.status().ok().map(|()| kinds)
}
