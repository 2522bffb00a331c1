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
//! Nodes of different versions compare their digests (docs/internals/consistency-checks.md). A
//! change to the hash, or to the encoding of any row, therefore needs a new feature level.

use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::group_state::encode_applied;
use super::published::PublishedGroups;
use crate::store::{AppliedPosition, Export, KeyRange, StoreError};

/// The work of one `IncrementalDigest::advance`, which takes a few milliseconds. Each row counts
/// as its size plus `ROW_COST_BYTES`, because visiting it has a cost of its own.
const STEP_BYTES: usize = 1024 * 1024;
const ROW_COST_BYTES: usize = 128;

/// The offset basis and the prime of 64-bit FNV-1a.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// The last result of `Digests::digest`. It is valid while RocksDB's sequence number, which every
/// write advances, equals `sequence`. A flush also drops it, so that the next digest checks the
/// rows as they are on disk.
struct CachedDigest {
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
        if is_done {
            export.verify_files()?;
        }
        Ok(is_done.then(|| format!("{:08x}{:016x}", hasher.crc32c, hasher.fnv)))
    }
}

pub struct Digests {
    published: Arc<PublishedGroups>,
    cached: Mutex<Option<CachedDigest>>,
    /// The digests that consistency checks are computing, by group.
    started: Mutex<FxHashMap<u32, IncrementalDigest>>,
}

impl Digests {
    pub(in crate::store) fn new(published: Arc<PublishedGroups>) -> Digests {
        Digests {
            published,
            cached: Mutex::default(),
            started: Mutex::default(),
        }
    }

    /// Returns the group's applied position and a digest of 24 hexadecimal digits, which is equal
    /// on all replicas at that position. Without a valid `CachedDigest`, this reads every row of
    /// the group, possibly from disk. Log entries whose effects are not yet written to RocksDB are
    /// not included. Returns `None` if the group has no state on this node.
    pub fn digest(&self, group: u32) -> Result<Option<(AppliedPosition, String)>, StoreError> {
        // Read the sequence number before taking the RocksDB snapshot. A write in
        // between then only causes a later cache miss, not a wrong result.
        let sequence = self.published.latest_sequence_number();
        if let Some(cached) = &*self.cached.lock()
            && (cached.group, cached.sequence) == (group, sequence)
        {
            return Ok(Some((cached.applied, cached.digest.clone())));
        }
        let Ok(export) = self.published.snapshot(group).map(Export::new) else {
            return Ok(None);
        };
        let applied = export.applied();
        let steps = IncrementalDigest::new(export);
        let digest = loop {
            if let Some(digest) = steps.advance()? {
                break digest;
            }
        };
        *self.cached.lock() = Some(CachedDigest {
            group,
            sequence,
            applied,
            digest: digest.clone(),
        });
        Ok(Some((applied, digest)))
    }

    /// Starts a digest of the group's applied state, which replaces any earlier one of the group.
    /// Later writes do not affect it. Returns the applied index that it describes, or `None` if
    /// the group has no state on this node. Does no I/O.
    pub fn start(&self, group: u32) -> Option<u64> {
        let export = Export::new(self.published.snapshot(group).ok()?);
        let index = export.applied().index;
        let digest = IncrementalDigest::new(export);
        self.started.lock().insert(group, digest);
        Some(index)
    }

    pub fn started(&self, group: u32) -> Option<IncrementalDigest> {
        self.started.lock().get(&group).cloned()
    }

    /// Releases the RocksDB snapshot of the group's digest, if one was started.
    pub fn stop(&self, group: u32) {
        self.started.lock().remove(&group);
    }

    pub(in crate::store) fn clear_cache(&self) {
        *self.cached.lock() = None;
    }
}
