//! A cache of recently used rows. A hit costs one hash table lookup instead of a search through
//! RocksDB's memtables and files. In this file, "snapshot" and "sequence number" refer to those of
//! RocksDB.
//!
//! Writes do not remove cache entries. Instead, a write records its sequence number in the array
//! `write_stamps`, at the hash of its key. A lookup checks this *stamp* to detect a stale entry.
//! After the write, `refresh` updates the entries of its keys, so that a row which is both read and
//! written stays cached. The stamps also show that an absent key was not written between two reads
//! (see `absence_token`).
//!
//! SAFETY: a cached value is the one that the reader's snapshot holds.
//! Claim:   `find` returns a value for sequence number `n` only if a snapshot at `n` has that value
//!          under the key.
//! Why:     an entry has the value that its key had at a sequence number `m`. Before a write goes to
//!          RocksDB, the stamp of each of its keys is set to the sequence number at which the write
//!          becomes visible. An entry is used only if its key's stamp is at most `min(n, m)`, so no
//!          write to the key lies between the two snapshots.
//! Assumes: there is one writer, and its sequence numbers increase. Stamping precedes the write, so
//!          a reader whose snapshot contains the write also sees the stamp. Keys that share a stamp
//!          only cause extra misses.
//! Tested:  `tests/store/concurrent.rs`, where readers share cached values during writes; the tests
//!          below.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::bytes::{u32_at, u64_at};
use crate::store::keyed_hash::KeyedHasher;

/// There is one stamp for each slot, but at least this many. With fewer, a write would often
/// invalidate the entries of other keys.
const WRITE_STAMPS_MIN: usize = 1 << 16;
/// `refresh` excludes readers for this many rows at a time.
const REFRESH_STEP_ROWS: usize = 32;
/// One bucket has the size of a CPU cache line.
const SLOTS_PER_BUCKET: usize = 4;
/// The table has one slot for this many bytes of capacity.
const BYTES_PER_SLOT: usize = 128;
/// An entry larger than the capacity divided by this number is not cached, because it would evict
/// too many others.
const ENTRY_SIZE_DIVISOR: usize = 64;
/// Positions in the ring advance by this much each time it wraps around. It exceeds any capacity.
const LAP: u64 = 1 << 32;
const CACHE_LINE_BYTES: usize = 64;
/// Only this many CPU cache lines of an entry are prefetched. The hardware prefetches the others.
const PREFETCH_LINES: usize = 6;
/// The sequence number and the key length; see `EntryRing`.
const ENTRY_HEADER_BYTES: usize = 12;

pub(in crate::store) struct RowCache {
    write_stamps: Box<[AtomicU64]>,
    ring: RwLock<EntryRing>,
    /// Keeps a result of `absence_token` from matching one from another node or an earlier start.
    seed: u64,
    /// Keyed, so that a client cannot choose keys that evict or invalidate the rows of another. Its
    /// seed is injected, because a collision of write stamps changes an `absence_token`.
    hasher: KeyedHasher,
}

/// A ring buffer of entries in insertion order, and a hash table that points into it.
///
/// ```text
/// entry: | sequence number u64 | key length u32 | key | value as stored |
/// ```
pub(in crate::store) struct EntryRing {
    capacity: usize,
    /// Allocated on the first insert.
    memory: Vec<u8>,
    buckets: Vec<[Slot; SLOTS_PER_BUCKET]>,
    /// The position of the next entry. Its offset in `memory` is this, modulo `LAP`.
    end: u64,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    /// The value of `EntryRing::end` at which the entry starts.
    position: u64,
    /// Zero if the slot is empty.
    length: u32,
    /// Some bits of the key's hash, to reject most other keys without reading the entry.
    tag: u32,
}

impl RowCache {
    /// Creates a cache for `capacity` bytes of entries. The slots and stamps take a fifth more.
    /// `seed` must be different each time a store is opened.
    pub fn new(capacity: usize, seed: u64) -> RowCache {
        let stamp_count = (capacity / BYTES_PER_SLOT).max(WRITE_STAMPS_MIN);
        RowCache {
            seed,
            hasher: KeyedHasher::new(seed),
            write_stamps: (0..stamp_count).map(|_| AtomicU64::new(0)).collect(),
            ring: RwLock::new(EntryRing {
                capacity,
                memory: Vec::new(),
                buckets: Vec::new(),
                end: 0,
            }),
        }
    }

    /// Hashes a full RocksDB key.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash(key)
    }

    /// Stamps these full RocksDB keys for a write that will become visible at `sequence`.
    pub fn record_writes<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>, sequence: u64) {
        for key in keys {
            stamp_of(&self.write_stamps, self.hash(key)).store(sequence, Ordering::Release);
        }
    }

    /// Returns a token for a key that is absent in the snapshot at `sequence`. A client compares
    /// two tokens to learn whether the key was written between two reads. Only the write stamps can
    /// tell, because an absent key has no row. Returns `None` if the stamp is newer than the
    /// snapshot, and so says nothing about it.
    ///
    /// SAFETY: equal tokens rule out that the key was created and deleted between two reads.
    /// Claim:   if two snapshots yield the same token, the key was not written between them, except
    ///          with probability 2^-52.
    /// Why:     the token is a hash of the seed, the write stamp and `row_key`, which begins
    ///          with a keyspace id (a prefix that identifies the shard's state). Equal tokens thus
    ///          come from the same run of the store and the same keyspace, where every write is
    ///          stamped. They also have the same stamp, so the last write precedes both snapshots.
    /// Assumes: installing a Raft snapshot, whose writes are not stamped, uses a new keyspace id.
    /// Tested:  test/unit/scenarios/shards/get-many.test.ts
    pub fn absence_token(&self, row_key: &[u8], sequence: u64) -> Option<u64> {
        let last_write = stamp_of(&self.write_stamps, self.hash(row_key)).load(Ordering::Acquire);
        if last_write > sequence {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (self.seed, row_key, last_write).hash(&mut hasher);
        // Keep 53 bits, which JavaScript represents exactly, and avoid zero.
        Some((hasher.finish() >> (u64::BITS - 53)) | 1)
    }

    /// Caches the value that `key` has in the snapshot at `sequence`, unless a thread is using the
    /// cache at the moment. That includes a `RowCacheGuard` of the calling thread.
    pub fn try_insert(&self, key: &[u8], hash: u64, sequence: u64, value: &[u8]) {
        if let Some(mut ring) = self.ring.try_write() {
            ring.insert(key, hash, sequence, value);
        }
    }

    /// Updates the cached ones among `rows`, which are the keys and values that a write has made
    /// visible at `sequence`. An entry stays stale if the size of its value has changed, or if
    /// another thread is using the cache.
    ///
    /// With `adds_rows`, the rows that are not updated are added as new entries, until the cache is
    /// full for the first time.
    pub fn refresh<'r>(
        &self,
        mut rows: impl Iterator<Item = (&'r [u8], &'r [u8])>,
        sequence: u64,
        adds_rows: bool,
    ) {
        if !adds_rows && self.try_read().is_some_and(|cache| cache.ring.end == 0) {
            return;
        }
        let mut step = Vec::new();
        loop {
            let next_rows = rows.by_ref().take(REFRESH_STEP_ROWS);
            step.clear();
            step.extend(next_rows.map(|(key, value)| (self.hash(key), key, value)));
            if step.is_empty() {
                return;
            }
            if let Some(mut ring) = self.ring.try_write() {
                ring.prefetch(step.iter().map(|row| row.0));
                for &(hash, key, value) in &step {
                    if !ring.try_update(key, hash, sequence, value)
                        && adds_rows
                        && ring.has_unused_space()
                    {
                        ring.insert(key, hash, sequence, value);
                    }
                }
            }
        }
    }

    /// Any number of threads can read at once. Returns `None` while a thread inserts. The caller
    /// then bypasses the cache, so that no reader ever waits for it.
    pub fn try_read(&self) -> Option<RowCacheGuard<'_>> {
        let ring = self.ring.try_read()?;
        Some(RowCacheGuard {
            write_stamps: &self.write_stamps,
            ring,
        })
    }
}

/// Maps `bits` evenly to a number below `count`. That is much faster than a division.
fn index_below(count: usize, bits: u32) -> usize {
    ((u64::from(bits) * count as u64) >> 32) as usize
}

fn stamp_of(write_stamps: &[AtomicU64], hash: u64) -> &AtomicU64 {
    &write_stamps[index_below(write_stamps.len(), tag_of(hash))]
}

pub(in crate::store) struct RowCacheGuard<'c> {
    write_stamps: &'c [AtomicU64],
    ring: RwLockReadGuard<'c, EntryRing>,
}

impl RowCacheGuard<'_> {
    /// Loads the memory that `find` will read for these keys into the CPU cache. The cache misses
    /// overlap here, whereas in `find` they would be sequential.
    pub fn prefetch(&self, hashes: &[u64]) {
        for &hash in hashes {
            prefetch_line(stamp_of(self.write_stamps, hash));
        }
        self.ring.prefetch(hashes.iter().copied());
    }

    /// Returns the value of `key` in the snapshot at `sequence`, if it is cached.
    pub fn find(&self, key: &[u8], hash: u64, sequence: u64) -> Option<&[u8]> {
        let entry = &self.ring.memory[self.ring.find(key, hash)?];
        let last_write = stamp_of(self.write_stamps, hash).load(Ordering::Acquire);
        let (cached_sequence, value) = (u64_at(entry, 0), &entry[ENTRY_HEADER_BYTES + key.len()..]);
        (last_write <= sequence.min(cached_sequence)).then_some(value)
    }
}

impl EntryRing {
    fn bucket(&self, hash: u64) -> &[Slot] {
        let index = index_below(self.buckets.len(), hash as u32);
        self.buckets.get(index).map_or(&[], |bucket| bucket)
    }

    fn prefetch(&self, hashes: impl Iterator<Item = u64> + Clone) {
        for hash in hashes.clone() {
            // Load both ends of the bucket, because it may straddle two cache lines.
            if let [first, .., last] = self.bucket(hash) {
                prefetch_line(&first.position);
                prefetch_line(&last.tag);
            }
        }
        for hash in hashes {
            let entry = &self.memory[self.candidates(hash).next().unwrap_or_default()];
            for byte in entry.iter().step_by(CACHE_LINE_BYTES).take(PREFETCH_LINES) {
                prefetch_line(byte);
            }
            if let Some(last) = entry.last() {
                prefetch_line(last);
            }
        }
    }

    /// Returns where in `memory` the entry of `key` is. It may be stale.
    fn find(&self, key: &[u8], hash: u64) -> Option<Range<usize>> {
        self.candidates(hash).find(|range| {
            let (header, bytes) = self.memory[range.clone()].split_at(ENTRY_HEADER_BYTES);
            u32_at(header, 8) as usize == key.len() && bytes.starts_with(key)
        })
    }

    /// Returns where the entries with the tag of `hash` are, except those that were overwritten.
    fn candidates(&self, hash: u64) -> impl Iterator<Item = Range<usize>> {
        let slots = self.bucket(hash).iter();
        slots
            .filter(move |slot| slot.length > 0 && slot.tag == tag_of(hash) && self.is_intact(slot))
            .map(|slot| {
                let offset = (slot.position % LAP) as usize;
                offset..offset + slot.length as usize
            })
    }

    /// Replaces the value of `key` in place, if it has an entry of the same size.
    fn try_update(&mut self, key: &[u8], hash: u64, sequence: u64, value: &[u8]) -> bool {
        let value_start = ENTRY_HEADER_BYTES + key.len();
        let entry = self.find(key, hash).map(|range| &mut self.memory[range]);
        let Some(entry) = entry.filter(|entry| entry.len() == value_start + value.len()) else {
            return false;
        };
        entry[..8].copy_from_slice(&sequence.to_le_bytes());
        entry[value_start..].copy_from_slice(value);
        true
    }

    /// Returns true if the next entry overwrites no other.
    fn has_unused_space(&self) -> bool {
        self.end < (self.capacity - self.capacity / ENTRY_SIZE_DIVISOR) as u64
    }

    /// Returns true if the ring has not yet wrapped around and overwritten the slot's entry.
    fn is_intact(&self, slot: &Slot) -> bool {
        slot.position + LAP >= self.end
    }

    fn insert(&mut self, key: &[u8], hash: u64, sequence: u64, value: &[u8]) {
        let length = ENTRY_HEADER_BYTES + key.len() + value.len();
        if length > self.capacity / ENTRY_SIZE_DIVISOR {
            return;
        }
        if self.buckets.is_empty() {
            self.memory = vec![0; self.capacity];
            let buckets = (self.capacity / BYTES_PER_SLOT / SLOTS_PER_BUCKET).max(1);
            self.buckets = vec![Default::default(); buckets];
        }
        let mut offset = (self.end % LAP) as usize;
        if offset + length > self.capacity {
            self.end += LAP - offset as u64; // an entry never wraps around
            offset = 0;
        }
        let (header, bytes) = self.memory[offset..offset + length].split_at_mut(ENTRY_HEADER_BYTES);
        header[..8].copy_from_slice(&sequence.to_le_bytes());
        header[8..].copy_from_slice(&(key.len() as u32).to_le_bytes());
        bytes[..key.len()].copy_from_slice(key);
        bytes[key.len()..].copy_from_slice(value);
        let slot = Slot {
            position: self.end,
            length: length as u32,
            tag: tag_of(hash),
        };
        self.end += length as u64;
        let buckets = self.buckets.len();
        let bucket = &mut self.buckets[index_below(buckets, hash as u32)];
        // Replace the slot with the same tag, which most likely has the same key. Otherwise replace
        // the oldest slot; an empty slot counts as oldest.
        let same_tag = bucket.iter().position(|old| old.tag == slot.tag);
        let oldest = || {
            (0..SLOTS_PER_BUCKET)
                .min_by_key(|&slot_index| bucket[slot_index].position)
                .unwrap_or(0)
        };
        bucket[same_tag.unwrap_or_else(oldest)] = slot;
    }
}

/// Starts to load the CPU cache line of `value`.
#[inline(always)]
fn prefetch_line<T>(value: &T) {
    let address = std::ptr::from_ref(value);
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch has no visible effect, and every x86-64 CPU has this instruction.
    unsafe {
        std::arch::x86_64::_mm_prefetch(address.cast(), std::arch::x86_64::_MM_HINT_T0)
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a prefetch has no visible effect.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags))
    }
    _ = address; // unused on other architectures
}

/// Returns the upper half of the hash. The lower half selects the bucket.
fn tag_of(hash: u64) -> u32 {
    (hash >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::RowCache;

    fn find(cache: &RowCache, key: &[u8], sequence: u64) -> Option<Vec<u8>> {
        let guard = cache.try_read().expect("the cache is not locked");
        guard
            .find(key, cache.hash(key), sequence)
            .map(<[u8]>::to_vec)
    }

    fn insert(cache: &RowCache, key: &[u8], sequence: u64, value: &[u8]) {
        cache.try_insert(key, cache.hash(key), sequence, value);
    }

    #[test]
    fn an_entry_is_served_only_if_no_write_separates_it_from_the_reader() {
        let cache = RowCache::new(1 << 20, /* seed */ 0);
        insert(&cache, b"key", 10, b"old");
        assert_eq!(find(&cache, b"key", 9), Some(b"old".to_vec()));
        assert_eq!(find(&cache, b"key", 30), Some(b"old".to_vec()));
        cache.record_writes([&b"key"[..]], 20);
        for sequence in [10, 19, 20, 30] {
            assert_eq!(find(&cache, b"key", sequence), None, "{sequence}");
        }
        insert(&cache, b"key", 25, b"new");
        assert_eq!(find(&cache, b"key", 20), Some(b"new".to_vec()));
        assert_eq!(find(&cache, b"key", 19), None);
        insert(&cache, b"key", 19, b"old"); // inserted by a reader with an older snapshot
        for sequence in [18, 19, 20, 25] {
            assert_eq!(find(&cache, b"key", sequence), None, "{sequence}");
        }
    }

    #[test]
    fn a_write_updates_cached_rows_and_adds_others_only_to_unused_space() {
        let cache = RowCache::new(1 << 20, /* seed */ 0);
        let write = |key: &[u8], value: &[u8], sequence, adds_rows| {
            cache.record_writes([key], sequence);
            cache.refresh([(key, value)].into_iter(), sequence, adds_rows);
            assert_eq!(find(&cache, key, sequence - 1), None);
            find(&cache, key, sequence)
        };
        const ADD: bool = true;
        const UPDATE_ONLY: bool = false;
        assert_eq!(write(b"key", b"1", 1, UPDATE_ONLY), None);
        assert_eq!(write(b"key", b"2", 2, ADD), Some(b"2".to_vec()));
        // A value of another size cannot be updated in place.
        assert_eq!(write(b"key", b"longer", 3, UPDATE_ONLY), None);
        // Each entry takes 10,020 bytes, so 104 of them fit into 1 MiB.
        let added = (4..200u64).filter_map(|n| write(&n.to_be_bytes(), &[0; 10_000], n, ADD));
        assert_eq!(added.count(), 104);
        // The other rows have not evicted the entry of "key".
        assert_eq!(write(b"key", b"3", 200, UPDATE_ONLY), Some(b"3".to_vec()));
    }

    #[test]
    fn readers_do_not_exclude_each_other() {
        let cache = RowCache::new(1 << 20, /* seed */ 0);
        insert(&cache, b"key", 1, b"value");
        let _other_reader = cache.try_read();
        assert_eq!(find(&cache, b"key", 1), Some(b"value".to_vec()));
    }

    #[test]
    fn a_full_cache_evicts_entries_and_never_returns_a_wrong_value() {
        let cache = RowCache::new(64 * 1024, /* seed */ 0);
        let value = |index: u32, bytes: usize| vec![index as u8; bytes];
        let mut found = 0;
        for index in 0..20_000u32 {
            let key = index.to_be_bytes();
            insert(&cache, &key, 1, &value(index, index as usize % 900));
            assert_eq!(
                find(&cache, &key, 1),
                Some(value(index, index as usize % 900))
            );
            let other = index / 2;
            let cached = find(&cache, &other.to_be_bytes(), 1);
            found += u32::from(cached.is_some());
            assert!(cached.is_none_or(|cached| cached == value(other, other as usize % 900)));
        }
        // The cache holds few entries, so the old key `index / 2` has nearly always been evicted.
        assert!(found < 20_000 / 10, "{found}");
        // Larger than the capacity divided by `ENTRY_SIZE_DIVISOR`.
        insert(&cache, b"large", 1, &[0; 2048]);
        assert_eq!(find(&cache, b"large", 1), None);
    }
}
