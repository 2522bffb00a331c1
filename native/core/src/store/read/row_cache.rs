//! A cache of recently read rows. A hit costs one hash table lookup instead of a search through
//! RocksDB's memtables and files. In this file, "snapshot" and "sequence number" refer to those of
//! RocksDB.
//!
//! Writes do not remove cache entries. Instead, a write records its sequence number in the array
//! `write_stamps`, at the hash of its key. A lookup checks this *stamp* to detect a stale entry.
//!
//! SAFETY: a cached value is the one that the reader's snapshot holds.
//! Claim:   `find` returns a value for sequence number `n` only if a snapshot at `n` has that value
//!          under the key.
//! Why:     an entry was read from a snapshot at some sequence number `m`. Before a write goes to
//!          RocksDB, the stamp of each of its keys is set to the sequence number at which the write
//!          becomes visible. An entry is used only if its key's stamp is at most `min(n, m)`, so no
//!          write to the key lies between the two snapshots.
//! Assumes: there is one writer, and its sequence numbers increase. Stamping precedes the write, so
//!          a reader whose snapshot contains the write also sees the stamp. Keys that share a stamp
//!          only cause extra misses.
//! Tested:  `tests/store/concurrent.rs`, where readers share cached values during writes; the tests
//!          below.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::store::keyed_hash::KeyedHasher;

const WRITE_STAMP_COUNT: usize = 1 << 16;
/// One bucket has the size of a CPU cache line.
const SLOTS_PER_BUCKET: usize = 4;
/// The table has one slot for this many bytes of capacity.
const BYTES_PER_SLOT: usize = 128;
/// An entry larger than the capacity divided by this number is not cached, because it would evict
/// too many others.
const ENTRY_SIZE_DIVISOR: usize = 64;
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
    /// The total bytes ever used. The next entry starts at this position, modulo the capacity.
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
    /// Creates a cache of about `capacity` bytes. `seed` must be different each time a store is
    /// opened.
    pub fn new(capacity: usize, seed: u64) -> RowCache {
        RowCache {
            seed,
            hasher: KeyedHasher::new(seed),
            write_stamps: (0..WRITE_STAMP_COUNT).map(|_| AtomicU64::new(0)).collect(),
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
            self.write_stamps[stamp_index(self.hash(key))].store(sequence, Ordering::Release);
        }
    }

    /// Returns a token for a key that is absent in the snapshot at `sequence`. A client compares
    /// two tokens to learn whether the key was written between two reads. Only the write stamps can
    /// tell, because an absent key has no row. Returns zero if the stamp is newer than the
    /// snapshot, and so says nothing about it.
    ///
    /// SAFETY: equal tokens rule out that the key was created and deleted between two reads.
    /// Claim:   if two snapshots yield the same token, the key was not written between them, except
    ///          with probability 2^-52.
    /// Why:     the token is a hash of the seed, the write stamp and `stored_key`, which begins
    ///          with a keyspace id (a prefix that identifies the shard's state). Equal tokens thus
    ///          come from the same run of the store and the same keyspace, where every write is
    ///          stamped. They also have the same stamp, so the last write precedes both snapshots.
    /// Assumes: installing a Raft snapshot, whose writes are not stamped, uses a new keyspace id.
    /// Tested:  test/unit/scenarios/shards/get-many.test.ts
    pub fn absence_token(&self, stored_key: &[u8], sequence: u64) -> Option<u64> {
        let last_write =
            self.write_stamps[stamp_index(self.hash(stored_key))].load(Ordering::Acquire);
        if last_write > sequence {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (self.seed, stored_key, last_write).hash(&mut hasher);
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

    /// Any number of threads can read at once. Returns `None` while one inserts. The caller then
    /// bypasses the cache, so that no reader ever waits for it.
    pub fn try_read(&self) -> Option<RowCacheGuard<'_>> {
        let ring = self.ring.try_read()?;
        Some(RowCacheGuard {
            write_stamps: &self.write_stamps,
            ring,
        })
    }
}

/// Uses the top 16 bits of the hash. `tag_of` uses the 32 bits below them.
fn stamp_index(hash: u64) -> usize {
    (hash >> 48) as usize % WRITE_STAMP_COUNT
}

pub(in crate::store) struct RowCacheGuard<'c> {
    write_stamps: &'c [AtomicU64],
    ring: RwLockReadGuard<'c, EntryRing>,
}

impl RowCacheGuard<'_> {
    /// Loads the memory that `find` will read for these keys into the CPU cache. The cache misses
    /// overlap here, whereas in `find` they would be sequential.
    pub fn prefetch(&self, hashes: &[u64]) {
        let ring = &*self.ring;
        if ring.buckets.is_empty() {
            return;
        }
        let bucket = |hash: u64| &ring.buckets[hash as usize % ring.buckets.len()];
        for &hash in hashes {
            // `black_box` keeps the compiler from removing these otherwise unused loads.
            // Load both ends of the bucket, because it may straddle two cache lines.
            let [first, .., last] = bucket(hash);
            black_box((
                first.position,
                last.tag,
                self.write_stamps[stamp_index(hash)].load(Ordering::Relaxed),
            ));
        }
        for &hash in hashes {
            let entry = bucket(hash).iter().find_map(|slot| ring.entry(slot, hash));
            for byte in entry
                .unwrap_or_default()
                .iter()
                .step_by(CACHE_LINE_BYTES)
                .take(PREFETCH_LINES)
            {
                black_box(*byte);
            }
        }
    }

    /// Returns the value of `key` in the snapshot at `sequence`, if it is cached.
    pub fn find(&self, key: &[u8], hash: u64, sequence: u64) -> Option<&[u8]> {
        let (cached_sequence, value) = self.ring.find(key, hash)?;
        let last_write = self.write_stamps[stamp_index(hash)].load(Ordering::Acquire);
        (last_write <= sequence.min(cached_sequence)).then_some(value)
    }
}

impl EntryRing {
    /// Returns the sequence number at which the key was cached, and its value.
    fn find(&self, key: &[u8], hash: u64) -> Option<(u64, &[u8])> {
        if self.buckets.is_empty() {
            return None;
        }
        let bucket = &self.buckets[hash as usize % self.buckets.len()];
        bucket.iter().find_map(|slot| {
            let entry = self.entry(slot, hash)?;
            let (sequence, rest) = entry.split_first_chunk()?;
            let (length, rest) = rest.split_first_chunk()?;
            let (cached_key, value) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            (cached_key == key).then_some((u64::from_le_bytes(*sequence), value))
        })
    }

    /// Returns the bytes of a slot's entry, or `None` if the slot is empty, has another tag, or its
    /// entry was overwritten.
    fn entry(&self, slot: &Slot, hash: u64) -> Option<&[u8]> {
        if slot.length == 0 || slot.tag != tag_of(hash) || !self.is_intact(slot) {
            return None;
        }
        let offset = (slot.position % self.capacity as u64) as usize;
        Some(&self.memory[offset..offset + slot.length as usize])
    }

    /// Returns true if the ring has not yet wrapped around and overwritten the slot's entry.
    fn is_intact(&self, slot: &Slot) -> bool {
        slot.position + self.capacity as u64 >= self.end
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
        let mut offset = (self.end % self.capacity as u64) as usize;
        if offset + length > self.capacity {
            self.end += (self.capacity - offset) as u64; // an entry never wraps around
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
        let bucket = &mut self.buckets[hash as usize % buckets];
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

fn tag_of(hash: u64) -> u32 {
    (hash >> 16) as u32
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
