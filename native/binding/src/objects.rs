//! The JavaScript objects that infrequent calls return: identity, recovered state, digests and
//! statistics.

use eraft_core::engine::{GroupRecovery, Hex, Identity, Stats};
use eraft_core::wal::DurableGroup;
use napi::bindgen_prelude::{Float64Array, Uint8Array, Uint32Array};
use napi_derive::napi;

use crate::convert::to_js_number;

/// The identity of a data directory.
#[napi(object)]
pub struct EngineIdentity {
    /// A hash of the cluster's name and initial members, as 32 hexadecimal digits. Equal on all
    /// nodes that may bootstrap a cluster together.
    pub bootstrap_id: String,
    pub node_id: u32,
    /// A random id that the directory received when it was created, as 16 hexadecimal digits.
    pub directory_id: String,
    /// True if the node has never voted or acknowledged an entry.
    pub uninitialized: bool,
    /// 32 random hexadecimal digits, new at each start. They become the cluster id if this node
    /// bootstraps the cluster.
    pub candidate_cluster_id: String,
}

impl EngineIdentity {
    pub fn new(identity: Identity, candidate_cluster_id: [u8; 16]) -> EngineIdentity {
        EngineIdentity {
            bootstrap_id: identity.bootstrap_id_hex(),
            node_id: identity.node_id,
            directory_id: identity.directory_id_hex(),
            uninitialized: identity.uninitialized,
            candidate_cluster_id: Hex(&candidate_cluster_id).to_string(),
        }
    }
}

/// The state of one Raft group in the WAL and the store (RocksDB) at startup.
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
    /// The log time at the last entry, in milliseconds. Log time is a clock that the leader stores
    /// in each entry.
    pub last_time: f64,
    /// The lowest revision (a per-group command counter, as in etcd) that the next entry may use.
    pub next_revision: f64,
    /// The log index of `conf`, the encoded Raft configuration that was saved last. Zero if none
    /// was saved.
    pub conf_index: f64,
    pub conf: Option<Uint8Array>,
    /// The configuration entries in the log after `confIndex`, committed or not, in ascending
    /// order.
    pub conf_records: Vec<EngineConf>,
    pub applied_index: f64,
    pub applied_revision: f64,
    /// The last applied index that the store has flushed to disk.
    pub flushed_index: f64,
    /// Set if the log may have lost entries or votes. It stays set until `Engine.setRepaired` is
    /// called, after the replica has recovered from its peers.
    pub damaged: Option<EngineDamage>,
}

/// A configuration entry in the log.
#[napi(object)]
pub struct EngineConf {
    pub index: f64,
    pub conf: Uint8Array,
}

/// An estimate of what a group's log contained before it was damaged.
#[napi(object)]
pub struct EngineDamage {
    /// A human-readable description of the damage.
    pub description: String,
    /// The highest index that the log is known to have reached, judging by its readable parts and
    /// by the store's applied index.
    pub highest_index: f64,
    /// The highest term found in the readable parts of the log; `highestTermVote` is the vote in
    /// that term. `EngineGroup.term` and `EngineGroup.vote` already reflect both values.
    pub highest_term: f64,
    pub highest_term_vote: f64,
    /// True if `highestIndex` and `highestTerm` are exact. False if later entries or votes may have
    /// been lost without a trace, so that they are only lower bounds.
    pub known: bool,
    /// True if, at this start, the store had applied more entries than could be read from the
    /// damaged log. The log is now empty and starts after the store's applied index.
    pub store_ahead: bool,
}

impl From<&GroupRecovery> for EngineGroup {
    fn from(recovered: &GroupRecovery) -> EngineGroup {
        let log = &recovered.log;
        let runs: Vec<f64> = log
            .term_runs
            .iter()
            .flat_map(|&(first, term)| [to_js_number(first), to_js_number(term)])
            .collect();
        EngineGroup {
            group: log.group,
            term: to_js_number(log.hard_state.term),
            vote: to_js_number(log.hard_state.vote),
            commit: to_js_number(log.hard_state.commit),
            compacted_index: to_js_number(log.compacted_index),
            compacted_term: to_js_number(log.compacted_term),
            last_index: to_js_number(log.last_index),
            term_runs: Float64Array::new(runs),
            sizes: Uint32Array::new(log.sizes.clone()),
            last_time: to_js_number(log.last_time),
            next_revision: to_js_number(log.next_revision),
            conf_index: log
                .conf
                .as_ref()
                .map_or(0.0, |(index, _)| to_js_number(*index)),
            conf: log
                .conf
                .as_ref()
                .map(|(_, bytes)| Uint8Array::new(bytes.clone())),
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
            damaged: log.damage.as_ref().map(|damage| EngineDamage {
                description: damage.description.clone(),
                highest_index: to_js_number(damage.highest_index.max(recovered.applied.index)),
                highest_term: to_js_number(damage.highest_term),
                highest_term_vote: to_js_number(damage.highest_term_vote),
                known: damage.is_exact,
                store_ahead: recovered.store_ahead,
            }),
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
            vote: to_js_number(durable.hard_state.vote),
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
    pub log_bytes: f64,
    pub log_segments: f64,
    /// The bytes submitted to the WAL that are not yet durable.
    pub log_queued_bytes: f64,
    /// The bytes of recent log entries that are kept in memory.
    pub log_tail_bytes: f64,
    pub sync_count: f64,
    /// The total duration of all WAL syncs.
    pub sync_micros: f64,
    /// A histogram of sync durations. `syncBucketMicros` has the upper bounds; the last bucket is
    /// unbounded.
    pub sync_buckets: Vec<f64>,
    pub sync_bucket_micros: Vec<f64>,
    pub store_bytes: f64,
    pub store_memtable_bytes: f64,
    pub store_cache_bytes: f64,
    pub store_keys_estimate: f64,
    pub store_flushes_running: f64,
    pub store_compactions_running: f64,
    pub store_compaction_pending_bytes: f64,
    pub store_background_errors: f64,
    /// The number of flushes that failed because the disk was full.
    pub store_flush_disk_full_count: f64,
    /// True if RocksDB has slowed down or stopped writes.
    pub store_stalled: bool,
    /// The number of RocksDB snapshots that scans have pinned.
    pub store_read_snapshots: f64,
    /// The number of client sessions, which deduplicate retried writes. Absent while the store is
    /// busy applying entries.
    pub store_sessions: Option<f64>,
}

impl From<&Stats> for EngineStats {
    fn from(stats: &Stats) -> EngineStats {
        let (log, store) = (&stats.log, &stats.store);
        EngineStats {
            log_bytes: to_js_number(log.bytes),
            log_segments: log.segments as f64,
            log_queued_bytes: log.queued_bytes as f64,
            log_tail_bytes: log.tail_bytes as f64,
            sync_count: to_js_number(log.sync_count),
            sync_micros: to_js_number(log.sync_micros),
            sync_buckets: log
                .sync_buckets
                .iter()
                .map(|&count| to_js_number(count))
                .collect(),
            sync_bucket_micros: eraft_core::wal::SYNC_BUCKET_MICROS
                .iter()
                .map(|&bound| to_js_number(bound))
                .collect(),
            store_bytes: store.bytes as f64,
            store_memtable_bytes: store.memtable_bytes as f64,
            store_cache_bytes: store.cache_bytes as f64,
            store_keys_estimate: store.keys_estimate as f64,
            store_flushes_running: store.flushes_running as f64,
            store_compactions_running: store.compactions_running as f64,
            store_compaction_pending_bytes: store.compaction_pending_bytes as f64,
            store_background_errors: store.background_errors as f64,
            store_flush_disk_full_count: to_js_number(stats.flush_disk_full_count),
            store_stalled: store.stalled,
            store_read_snapshots: store.read_snapshots as f64,
            store_sessions: store.sessions.map(to_js_number),
        }
    }
}
