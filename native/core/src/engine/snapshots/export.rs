//! Starts the exports from which streams and archives read, and builds their snapshot headers.
//!
//! SAFETY: a snapshot holds exactly the state after its last entry.
//! Claim:   its rows, index and revision come from one point between two store writes, and exclude
//!          later writes.
//! Why:     the rows and the applied index are read from one RocksDB snapshot, and each store write
//!          is atomic. Term, time and revision are stored with the index. The configuration is the
//!          latest one saved at or before that index.
//! Assumes: the applied index is written together with its rows (`store/store.rs`).
//! Tested:  tests/engine/snapshot.rs, which applies entries between any two chunks.

use std::sync::Arc;

use super::stream::stream_lost;
use crate::engine::error::EngineError;
use crate::engine::groups::Groups;
use crate::engine::store_slot::StoreSlot;
use crate::snapshot::{Header, SnapshotId, SnapshotKind};
use crate::store::{Export, IndexedConf, KeyRange};

/// The multiplier of Fibonacci hashing, 2^64 divided by the golden ratio. It spreads a small number
/// over all 64 bits.
pub(super) const HASH_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

pub(crate) struct Exporter {
    pub store: Arc<StoreSlot>,
    pub groups: Arc<Groups>,
    pub bootstrap_id: [u8; 16],
    pub directory_id: u64,
    /// Random numbers, new at each start.
    pub id_seed: [u64; 2],
    /// The number of exports since the engine was opened. Snapshot ids are derived from it.
    pub started_count: u64,
}

impl Exporter {
    /// Starts an export of the group's state in a cross-shard snapshot, or of its applied state
    /// without `cross_shard_snapshot_id`.
    ///
    /// @throws ERAFT_BAD_REQUEST if the group has no state on this node
    pub(super) fn start(
        &mut self,
        group: u32,
        cross_shard_snapshot_id: Option<u64>,
    ) -> Result<(Header, Export), EngineError> {
        let (export, conf) = match cross_shard_snapshot_id {
            Some(id) => {
                let part = self.store.get().cross_shard.export(id, group);
                part.ok_or_else(stream_lost)?
            }
            None => self.pin_applied_state(group).ok_or_else(|| {
                let message = "cannot create a snapshot: the group has not applied any entries";
                EngineError::bad_request(message)
            })?,
        };
        self.started_count += 1;
        Ok((self.build_header(group, &export, conf), export))
    }

    fn pin_applied_state(&self, group: u32) -> Option<(Export, Option<IndexedConf>)> {
        self.groups.get_or_create(group).pin_with_conf(|conf_at| {
            let export = self.store.get().export(group)?;
            let conf = conf_at(export.applied().index);
            Some((export, conf))
        })
    }

    /// Returns the approximate size of the group's keys and values on disk.
    pub(super) fn estimate_bytes(&self, group: u32) -> u64 {
        let size = self.store.get().key_range_and_size(group);
        size.map_or(0, |(_, bytes)| bytes)
    }

    fn build_header(&self, group: u32, export: &Export, conf: Option<IndexedConf>) -> Header {
        let applied = export.applied();
        let KeyRange { start, end, system } = export.key_range().clone();
        Header {
            kind: SnapshotKind::Raft,
            bootstrap_id: self.bootstrap_id,
            cluster_id: applied.cluster_id,
            group,
            id: self.generate_id(applied.index),
            index: applied.index,
            term: applied.term,
            time: applied.time,
            downtime: applied.real_time.downtime,
            unix_time: applied.real_time.unix_time,
            revision: applied.revision,
            next_revision: applied.revision + 1,
            conf,
            start,
            end,
            system,
        }
    }

    /// Generates an id that is unique across nodes, restarts and snapshots. `mix` is a
    /// multiplicative hash.
    fn generate_id(&self, index: u64) -> SnapshotId {
        let mix = |number: u64| number.wrapping_mul(HASH_MULTIPLIER).rotate_left(29);
        let first = self.id_seed[0] ^ mix(self.directory_id ^ mix(index));
        let second = self.id_seed[1] ^ mix(first ^ mix(self.started_count));
        let mut id = [0; 16];
        id[..8].copy_from_slice(&first.to_le_bytes());
        id[8..].copy_from_slice(&second.to_le_bytes());
        id
    }
}
