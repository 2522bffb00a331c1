//! The RocksDB snapshots that scans keep open (*pinned*) between pages. Their number and their idle
//! time are limited.

use std::hash::{DefaultHasher, Hasher};

use rustc_hash::FxHashMap;

use super::read_snapshot::ReadSnapshot;
use crate::store::StoreError;
use crate::store::db::options::StoreLimits;

/// The width of a snapshot id. With 53 bits, a JavaScript number represents it exactly.
const ID_BITS: u32 = 53;

pub(in crate::store) struct ScanSnapshots {
    pinned: FxHashMap<u64, PinnedSnapshot>,
    /// The random seed from which ids are derived. It must stay secret: a client that could guess
    /// an id could read or close another client's snapshot.
    seed: u64,
    id_counter: u64,
    limits: StoreLimits,
}

struct PinnedSnapshot {
    snapshot: ReadSnapshot,
    last_used_ms: u64,
}

impl ScanSnapshots {
    pub fn new(seed: u64, limits: StoreLimits) -> ScanSnapshots {
        ScanSnapshots {
            pinned: FxHashMap::default(),
            seed,
            id_counter: 0,
            limits,
        }
    }

    pub fn len(&self) -> usize {
        self.pinned.len()
    }

    /// Pins a snapshot and returns its id. At the limit, fails with `TooManySnapshots` rather than
    /// evicting the snapshot of a running scan.
    pub fn pin(&mut self, snapshot: ReadSnapshot, now_ms: u64) -> Result<u64, StoreError> {
        self.expire(now_ms);
        if self.pinned.len() >= self.limits.read_snapshots_max {
            return Err(StoreError::TooManySnapshots);
        }
        let id = self.generate_id();
        self.pinned.insert(
            id,
            PinnedSnapshot {
                snapshot,
                last_used_ms: now_ms,
            },
        );
        Ok(id)
    }

    /// Returns an unused id that reveals nothing about other ids: a SipHash of the seed and a
    /// counter.
    fn generate_id(&mut self) -> u64 {
        loop {
            self.id_counter += 1;
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(self.seed);
            hasher.write_u64(self.id_counter);
            let id = hasher.finish() >> (u64::BITS - ID_BITS);
            // In a scan request, 0 stands for no snapshot.
            if id != 0 && !self.pinned.contains_key(&id) {
                return id;
            }
        }
    }

    /// Returns the snapshot with this id, and resets its idle time. Fails if it has expired, or
    /// belongs to a Raft group other than `group`.
    pub fn get(&mut self, id: u64, group: u32, now_ms: u64) -> Result<ReadSnapshot, StoreError> {
        self.expire(now_ms);
        match self.pinned.get_mut(&id) {
            Some(pinned) if pinned.snapshot.group() == group => {
                pinned.last_used_ms = pinned.last_used_ms.max(now_ms);
                Ok(pinned.snapshot.clone())
            }
            _ => Err(StoreError::SnapshotLost),
        }
    }

    pub fn release(&mut self, id: u64) {
        self.pinned.remove(&id);
    }

    /// Releases the snapshots that have been idle for too long.
    pub fn expire(&mut self, now_ms: u64) {
        let idle_ms = self.limits.read_snapshot_idle_ms;
        self.pinned
            .retain(|_, pinned| now_ms.saturating_sub(pinned.last_used_ms) <= idle_ms);
    }
}
