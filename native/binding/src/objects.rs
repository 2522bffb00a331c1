//! The JavaScript objects that infrequent calls return.

use eraft_core::engine::{GroupRecovery, Hex, Identity};
use eraft_core::store::{KeyRange, SplitChild, StoreStatus, TxnLockInfo};
use eraft_core::wal::{DurableGroup, SYNC_BUCKET_MICROS, Vote, WalStatus};
use napi::bindgen_prelude::{Float64Array, Uint8Array, Uint32Array};
use napi_derive::napi;

use crate::convert::to_js_number;

/// Converts a vote for the Raft core, whose hard state has 0 for no vote.
fn vote_to_js(vote: Vote) -> f64 {
    to_js_number(vote.map_or(0, u64::from))
}

/// The identity of a data directory.
#[napi(object)]
pub struct EngineIdentity {
    /// 32 hexadecimal digits.
    pub bootstrap_id: String,
    pub node_id: u32,
    /// 16 hexadecimal digits.
    pub directory_id: String,
    pub uninitialized: bool,
    /// 32 random hexadecimal digits, new at each start. They become the cluster id if this node
    /// bootstraps the cluster.
    pub candidate_cluster_id: String,
}

impl EngineIdentity {
    pub fn new(identity: Identity, candidate_cluster_id: [u8; 16]) -> EngineIdentity {
        EngineIdentity {
            bootstrap_id: Hex(&identity.bootstrap_id).to_string(),
            node_id: identity.node_id,
            directory_id: identity.directory_id_hex(),
            uninitialized: identity.uninitialized,
            candidate_cluster_id: Hex(&candidate_cluster_id).to_string(),
        }
    }
}

/// The state of one Raft group in the WAL and the store at startup.
#[napi(object)]
pub struct EngineGroup {
    pub group: u32,
    pub term: f64,
    pub vote: f64,
    pub commit: f64,
    /// The index and term of the last entry that log compaction has discarded.
    pub compacted_index: f64,
    pub compacted_term: f64,
    pub last_index: f64,
    /// One pair (first index, term) for each run of entries with the same term, from compactedIndex
    /// + 1 to lastIndex.
    pub term_runs: Float64Array,
    /// The encoded size in bytes of each entry from compactedIndex + 1 to lastIndex.
    pub sizes: Uint32Array,
    /// The log time at the last entry, in milliseconds.
    pub last_time: f64,
    /// The lowest revision that the next entry may use.
    pub next_revision: f64,
    /// The log index up to which `conf`, the encoded Raft configuration that was saved last,
    /// accounts for the configuration entries.
    pub conf_index: f64,
    pub conf: Option<Uint8Array>,
    /// The configuration entries in the log after `confIndex`, committed or not, in ascending
    /// order.
    pub conf_records: Vec<EngineConf>,
    pub applied_index: f64,
    pub applied_revision: f64,
    /// The last applied index that the store has flushed to disk.
    pub flushed_index: f64,
    /// Set if the log may have lost entries. Only `EngineOptions.salvageLog` opens such a log.
    pub damaged: Option<EngineDamage>,
}

/// A configuration entry in the log.
#[napi(object)]
pub struct EngineConf {
    pub index: f64,
    pub conf: Uint8Array,
}

/// The reason why a log may have lost entries.
#[napi(object)]
pub struct EngineDamage {
    /// A human-readable description of the damage.
    pub description: String,
}

impl From<&GroupRecovery> for EngineGroup {
    fn from(recovered: &GroupRecovery) -> EngineGroup {
        let log = &recovered.log;
        let (conf_index, conf) = log.conf.clone().unzip();
        let runs: Vec<f64> = log
            .term_runs
            .iter()
            .flat_map(|&(first, term)| [to_js_number(first), to_js_number(term)])
            .collect();
        EngineGroup {
            group: log.group,
            term: to_js_number(log.hard_state.term),
            vote: vote_to_js(log.hard_state.vote),
            commit: to_js_number(log.hard_state.commit),
            compacted_index: to_js_number(log.compacted_index),
            compacted_term: to_js_number(log.compacted_term),
            last_index: to_js_number(log.last_index),
            term_runs: Float64Array::new(runs),
            sizes: Uint32Array::new(log.sizes.clone()),
            last_time: to_js_number(log.last_time),
            next_revision: to_js_number(log.next_revision),
            conf_index: to_js_number(conf_index.unwrap_or(0)),
            conf: conf.map(Uint8Array::new),
            conf_records: log
                .conf_records
                .iter()
                .map(|(index, conf)| EngineConf {
                    index: to_js_number(*index),
                    conf: Uint8Array::new(conf.clone()),
                })
                .collect(),
            applied_index: to_js_number(recovered.applied.index),
            applied_revision: to_js_number(recovered.applied.revision),
            flushed_index: to_js_number(recovered.flushed),
            damaged: log
                .damage
                .clone()
                .map(|description| EngineDamage { description }),
        }
    }
}

/// The part of a group's log that is known to be durable, because its fsync has completed. More may
/// survive a crash.
#[napi(object)]
pub struct EngineDurable {
    pub term: f64,
    pub vote: f64,
    pub commit: f64,
    /// The first index in the log, or `last` + 1 if the log is empty.
    pub first: f64,
    pub last: f64,
    pub last_term: f64,
}

impl From<DurableGroup> for EngineDurable {
    fn from(durable: DurableGroup) -> EngineDurable {
        EngineDurable {
            term: to_js_number(durable.hard_state.term),
            vote: vote_to_js(durable.hard_state.vote),
            commit: to_js_number(durable.hard_state.commit),
            first: to_js_number(durable.first_index),
            last: to_js_number(durable.last_index),
            last_term: to_js_number(durable.last_term),
        }
    }
}

/// A hash of a group's state, for comparing replicas.
#[napi(object)]
pub struct EngineDigest {
    /// The applied index at which the hash was computed.
    pub applied: f64,
    /// 24 hexadecimal digits, equal on all replicas at this index.
    pub digest: String,
}

/// Statistics for metrics. The `log` and `sync` fields describe the WAL, and the `store` fields
/// RocksDB. Counters start at zero when the engine is opened.
#[napi(object)]
pub struct EngineStats {
    /// The size of the WAL in bytes.
    pub log_bytes: f64,
    /// The number of WAL segments.
    pub log_segments: f64,
    /// The total time that the WAL thread has spent busy-polling.
    pub log_polled_micros: f64,
    /// The number of WAL syncs.
    pub sync_count: f64,
    /// The total duration of all WAL syncs.
    pub sync_micros: f64,
    /// A histogram of sync durations. `syncBucketMicros` has the upper bounds; the last bucket is
    /// unbounded.
    pub sync_buckets: Vec<f64>,
    /// The upper bounds of `syncBuckets`, in microseconds.
    pub sync_bucket_micros: Vec<f64>,
    /// The size of RocksDB's table files in bytes.
    pub store_bytes: f64,
    /// The size of RocksDB's memtables in bytes.
    pub store_memtable_bytes: f64,
    /// The bytes in use in RocksDB's block cache.
    pub store_cache_bytes: f64,
    /// RocksDB's estimate of its number of keys.
    pub store_keys_estimate: f64,
    /// RocksDB's estimate of the bytes that compaction has yet to rewrite.
    pub store_compaction_pending_bytes: f64,
    /// True if RocksDB has slowed down or stopped writes.
    pub store_stalled: bool,
    /// The number of RocksDB snapshots that scans have pinned.
    pub store_read_snapshots: f64,
    /// The size of the idempotency table in bytes.
    pub store_idempotency_bytes: f64,
}

impl From<(WalStatus, StoreStatus)> for EngineStats {
    fn from((log, store): (WalStatus, StoreStatus)) -> EngineStats {
        EngineStats {
            log_bytes: to_js_number(log.bytes),
            log_segments: log.segments as f64,
            log_polled_micros: to_js_number(log.polled_micros),
            sync_count: to_js_number(log.sync_count),
            sync_micros: to_js_number(log.sync_micros),
            sync_buckets: log.sync_buckets.map(to_js_number).into(),
            sync_bucket_micros: SYNC_BUCKET_MICROS.map(to_js_number).into(),
            store_bytes: store.bytes as f64,
            store_memtable_bytes: store.memtable_bytes as f64,
            store_cache_bytes: store.cache_bytes as f64,
            store_keys_estimate: store.keys_estimate as f64,
            store_compaction_pending_bytes: store.compaction_pending_bytes as f64,
            store_stalled: store.stalled,
            store_read_snapshots: store.read_snapshots as f64,
            store_idempotency_bytes: store.idempotency_bytes as f64,
        }
    }
}

/// A group that a split has created on this node.
#[napi(object)]
pub struct EngineSplitChild {
    pub group: u32,
    /// The group that was split.
    pub parent: u32,
    /// The log index of the parent's entry that made the split. The child's log starts after it.
    pub index: f64,
    pub term: f64,
    /// The log time at the split entry, in milliseconds.
    pub time: f64,
    /// The last revision assigned before the split.
    pub revision: f64,
    /// The child's initial Raft configuration, encoded.
    pub conf: Uint8Array,
}

impl From<SplitChild> for EngineSplitChild {
    fn from(child: SplitChild) -> EngineSplitChild {
        EngineSplitChild {
            group: child.group,
            parent: child.parent,
            index: to_js_number(child.applied.index),
            term: to_js_number(child.applied.term),
            time: to_js_number(child.applied.time),
            revision: to_js_number(child.applied.revision),
            conf: Uint8Array::new(child.conf),
        }
    }
}

/// A group's key range and size.
#[napi(object)]
pub struct EngineDescriptor {
    /// The inclusive lower bound. Empty means unbounded.
    pub start: Uint8Array,
    /// The exclusive upper bound. Empty means unbounded.
    pub end: Uint8Array,
    /// True if the group holds system keys rather than client data.
    pub system: bool,
    /// The approximate size of the keys and values on disk.
    pub bytes: f64,
}

impl From<(KeyRange, u64)> for EngineDescriptor {
    fn from((key_range, bytes): (KeyRange, u64)) -> EngineDescriptor {
        EngineDescriptor {
            start: Uint8Array::new(key_range.start),
            end: Uint8Array::new(key_range.end),
            system: key_range.system,
            bytes: to_js_number(bytes),
        }
    }
}

/// A lock of a cross-shard transaction, in which this group is a participant or the coordinator.
#[napi(object)]
pub struct EngineTxnLock {
    /// The lock's unique 16-byte id, which the TypeScript code calls its name.
    pub name: Uint8Array,
    /// The coordinator's group id.
    pub coordinator: u32,
    /// The lowest locked key. A participant's lock covers only the keys in its own range.
    pub first: Uint8Array,
    /// The highest locked key.
    pub last: Uint8Array,
}

impl From<TxnLockInfo> for EngineTxnLock {
    fn from(lock: TxnLockInfo) -> EngineTxnLock {
        let [first, last] = lock.key_bounds.map(Uint8Array::new);
        EngineTxnLock {
            name: Uint8Array::new(lock.lock_id.to_vec()),
            coordinator: lock.coordinator,
            first,
            last,
        }
    }
}

/// The tombstone of a replica that was removed from this node.
#[napi(object)]
pub struct EngineTombstone {
    pub group: u32,
    /// The removed replica's id. This is not a node id: each replica that is added to a group gets
    /// a higher id than the earlier ones. The tombstone also applies to all lower ids.
    pub replica_id: f64,
}
