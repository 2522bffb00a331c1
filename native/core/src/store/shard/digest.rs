//! Computes a short hash of a Raft group's whole state, for comparing replicas. It concatenates two
//! hashes of the same bytes, a CRC-32C and a 64-bit FNV-1a, to make collisions less likely.
//!
//! SAFETY: replicas that applied the same log entries have the same digest.
//! Claim:   the digest depends only on the log up to the applied index, and changing any one byte
//!          of the state changes it.
//! Why:     it covers the applied position, the key range and all RocksDB rows of the group. Each
//!          of these depends only on the log, not on how a replica batched its writes. The keyspace
//!          id that prefixes each key differs between replicas, and is excluded. Each step of both
//!          hash functions is injective, so a single differing byte always changes the result.
//! Assumes: execution is deterministic (see `store.rs`), and nothing else writes under a group's
//!          prefixes.
//! Tested:  tests/store/digest.rs.

use rocksdb::ReadOptions;

use super::group_state::encode_applied;
use crate::store::db::keys::KEYSPACE_ID_BYTES;
use crate::store::{AppliedPosition, KeyRange, Store, StoreError};

/// The offset basis and the prime of 64-bit FNV-1a.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// The last result of `Store::digest`. It is valid while RocksDB's sequence number, which every
/// write advances, equals `sequence`. A flush also drops it, so that the next digest checks the
/// rows as they are on disk.
pub(in crate::store) struct CachedDigest {
    group: u32,
    sequence: u64,
    applied: AppliedPosition,
    digest: String,
}

struct DigestHasher {
    crc32c: u32,
    fnv: u64,
}

impl DigestHasher {
    fn add(&mut self, bytes: &[u8]) {
        self.crc32c = crc32c::crc32c_append(self.crc32c, bytes);
        for byte in bytes {
            self.fnv = (self.fnv ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    }

    /// Adds a key or value with a length prefix, so that field boundaries affect the hash.
    fn add_field(&mut self, bytes: &[u8]) {
        self.add(&(bytes.len() as u32).to_le_bytes());
        self.add(bytes);
    }
}

impl Store {
    /// Returns the group's applied position and a digest of 24 hexadecimal digits, which is equal
    /// on all replicas at that position. Without a valid `CachedDigest`, this reads every row of
    /// the group, possibly from disk. Log entries whose effects are not yet written to RocksDB are
    /// not included. A group without state on this node yields the default position and an empty
    /// string.
    pub fn digest(&self, group: u32) -> Result<(AppliedPosition, String), StoreError> {
        // Read the sequence number before `compute_digest` takes its RocksDB snapshot. A write in
        // between then only causes a later cache miss, not a wrong result.
        let sequence = self.database().db.latest_sequence_number();
        if let Some(cached) = &*self.cached_digest.lock()
            && (cached.group, cached.sequence) == (group, sequence)
        {
            return Ok((cached.applied, cached.digest.clone()));
        }
        let (applied, digest) = self.compute_digest(group)?;
        *self.cached_digest.lock() = Some(CachedDigest {
            group,
            sequence,
            applied,
            digest: digest.clone(),
        });
        Ok((applied, digest))
    }

    fn compute_digest(&self, group: u32) -> Result<(AppliedPosition, String), StoreError> {
        let Some(snapshot) = self.read_snapshot(group) else {
            return Ok((AppliedPosition::default(), String::new()));
        };
        let applied = snapshot.applied();
        let mut hasher = DigestHasher {
            crc32c: 0,
            fnv: FNV_OFFSET,
        };
        hasher.add_field(&encode_applied(applied));
        let KeyRange { start, end, system } = &snapshot.descriptor().key_range;
        hasher.add_field(start);
        hasher.add_field(end);
        // `system` is true if the group holds cluster metadata instead of client keys.
        hasher.add(&[u8::from(*system)]);
        // The ranges hold the group's client sessions, its key-value pairs and its expiry timers.
        for (from, end) in snapshot.descriptor().row_ranges() {
            let mut options = ReadOptions::default();
            options.set_snapshot(snapshot.rocksdb_snapshot());
            options.set_iterate_lower_bound(from);
            options.set_iterate_upper_bound(end);
            options.fill_cache(false);
            let mut rows = snapshot.database().db.raw_iterator_opt(options);
            rows.seek_to_first();
            while let Some((key, value)) = rows.item() {
                hasher.add_field(&key[KEYSPACE_ID_BYTES..]);
                hasher.add_field(value);
                rows.next();
            }
            rows.status()?;
        }
        Ok((applied, format!("{:08x}{:016x}", hasher.crc32c, hasher.fnv)))
    }
}
