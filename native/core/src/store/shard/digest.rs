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
//!
//! Nodes of different versions compare their digests (docs/design-consistency.md). A change to the
//! hash, or to the encoding of any row, therefore needs a new feature level.

use std::sync::Arc;

use parking_lot::Mutex;

use super::group_state::encode_applied;
use crate::store::db::keys::{StoredValue, data_prefix};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::{AppliedPosition, Export, KeyRange, Store, StoreError};

/// The work of one `IncrementalDigest::advance`, which takes a few milliseconds. Each row counts
/// as its size plus `ROW_COST_BYTES`, because visiting it has a cost of its own.
const STEP_BYTES: usize = 1024 * 1024;
const ROW_COST_BYTES: usize = 128;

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

/// A digest that is computed in steps, from one RocksDB snapshot. Clones share their progress.
#[derive(Clone)]
pub struct IncrementalDigest(Arc<Mutex<(Export, DigestHasher)>>);

impl IncrementalDigest {
    fn new(export: Export) -> IncrementalDigest {
        let mut hasher = DigestHasher {
            crc32c: 0,
            fnv: FNV_OFFSET,
        };
        hasher.add_field(&encode_applied(export.applied()));
        let KeyRange { start, end, system } = export.key_range();
        hasher.add_field(start);
        hasher.add_field(end);
        // `system` is true if the group holds cluster metadata instead of client keys.
        hasher.add(&[u8::from(*system)]);
        IncrementalDigest(Arc::new(Mutex::new((export, hasher))))
    }

    /// Hashes the next rows, and returns the digest if there are no more. May read from disk. After
    /// an error, the digest must be discarded, because the rows that failed would be skipped.
    pub fn advance(&self) -> Result<Option<String>, StoreError> {
        let (export, hasher) = &mut *self.0.lock();
        let mut cost = 0;
        let is_done = export.visit_rows(&mut |key, value| {
            hasher.add_field(key);
            hasher.add_field(value);
            cost += key.len() + value.len() + ROW_COST_BYTES;
            cost >= STEP_BYTES
        })?;
        Ok(is_done.then(|| format!("{:08x}{:016x}", hasher.crc32c, hasher.fnv)))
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
        let Some(export) = self.export(group) else {
            return Ok((AppliedPosition::default(), String::new()));
        };
        let (applied, digest) = (export.applied(), IncrementalDigest::new(export));
        loop {
            if let Some(digest) = digest.advance()? {
                return Ok((applied, digest));
            }
        }
    }

    /// Starts a digest of the group's applied state, which replaces any earlier one of the group.
    /// Later writes do not affect it. Returns the applied index that it describes, or 0 if the
    /// group has no state on this node. Does no I/O.
    pub fn start_digest(&self, group: u32) -> u64 {
        let Some(export) = self.export(group) else {
            return 0;
        };
        let index = export.applied().index;
        let digest = IncrementalDigest::new(export);
        self.started_digests.lock().insert(group, digest);
        index
    }

    pub fn started_digest(&self, group: u32) -> Option<IncrementalDigest> {
        self.started_digests.lock().get(&group).cloned()
    }

    /// Releases the RocksDB snapshot of the group's digest, if one was started.
    pub fn stop_digest(&self, group: u32) {
        self.started_digests.lock().remove(&group);
    }

    /// Fault injection: flips a bit of a key's value, durably and without a log entry. Returns
    /// false if the group has no such key, or its value is empty.
    pub fn alter_value(&self, group: u32, key: &[u8]) -> Result<bool, StoreError> {
        let _writer = self.writer.lock();
        let Some(snapshot) = self.read_snapshot(group) else {
            return Ok(false);
        };
        let prefix = data_prefix(snapshot.descriptor().data_keyspace.id());
        let Some(mut row) = snapshot.get(&prefix, key)?.map(|row| row.to_vec()) else {
            return Ok(false);
        };
        if StoredValue::parse(&row)?.bytes.is_empty() {
            return Ok(false);
        }
        *row.last_mut().expect("the value is not empty") ^= 1;
        let mut batch = WriteBatchBuilder::default();
        batch.start();
        batch.put(&prefix, key, /* value_header */ &[], &row);
        let visible_from = self.database.db.latest_sequence_number() + 1;
        self.row_cache
            .record_writes([&[&prefix[..], key].concat()[..]], visible_from);
        self.database
            .write(batch.finish(), /* no_slowdown */ false)?;
        self.flush_memtables()?;
        Ok(true)
    }
}
