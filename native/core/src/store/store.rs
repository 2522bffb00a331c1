//! The `Store` type: the key-value state machine of all Raft groups on a node. It applies *records*
//! (committed log entries) in two steps, *execute* and *write*.
//!
//! Execute (this file) computes the results of records, and collects their effects in memory, in
//! the group's *open apply batch*. Write (`Store::write_all`) *closes* that apply batch and writes
//! it to RocksDB. During the write, records that need no read from RocksDB continue to execute,
//! into a new open apply batch. The others must wait for the write.
//!
//! SAFETY: results are returned before anything is written.
//! Claim:   a returned result is the one that every replica computes for the record, including this
//!          replica after a crash.
//! Why:     the state consists of three layers: RocksDB, the closed apply batch and the open one. A
//!          lookup checks the open apply batch and then RocksDB. RocksDB is out of date until the
//!          closed apply batch is written, so a lookup that needs it then fails with `Busy`. A
//!          record therefore sees exactly the records before it, regardless of apply batch
//!          boundaries. An apply batch is written atomically with the applied index, so a crash
//!          loses all or none of it, and replaying the log produces the same results.
//! Assumes: the caller (`crate::engine`) passes in only records that are committed and locally
//!          durable (safety rule 4 in docs/design-safety.md). Results depend only on the log and
//!          the state.
//! Tested:  `tests/store/model.rs`, with random apply batch boundaries, writes and crashes;
//!          `tests/store/execute.rs`.
//!
//! Lock order: `writer` (held for a whole write), then the group's lock in `apply_states` (held for
//! a call of `execute`), then `published` (held briefly).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::apply::apply_state::{ApplyState, ApplyStates};
use super::apply::cost::CallLimits;
use super::apply::executor::{ExecutionContext, Executor};
use super::apply::writer::Writer;
use super::db::database::Database;
use super::db::keyspace::{Garbage, Keyspace};
use super::db::options::StoreLimits;
use super::db::orphans::find_orphans;
use super::db::reclaim::{DeletionSample, Reclaimer};
use super::db::status::{StoreStatus, status};
use super::read::cross_shard_snapshots::CrossShardSnapshots;
use super::read::row_cache::RowCache;
use super::read::scan_snapshots::ScanSnapshots;
use super::shard::descriptor::RangeDescriptor;
use super::shard::digest::{CachedDigest, IncrementalDigest};
use super::shard::group_state::{read_group_states, read_tombstones};
use super::shard::published::{PublishedGroup, PublishedState};
use super::txn::TxnLocks;
use super::watch::change_log::ChangeLog;
use super::{RealTime, StoreError, StoreOptions};
use crate::panics::catch_panic;
use crate::record::RecordView;

/// How far a group has applied its log. `index`, `term` and `time` are those of the last record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    pub index: u64,
    pub term: u64,
    /// Log time: a replicated clock in ms, which the leader stores in each record.
    pub time: u64,
    pub real_time: RealTime,
    /// Counts the group's commands, as in etcd.
    pub revision: u64,
    /// All zeros until the log's first no-op entry, which carries the id, is applied.
    pub cluster_id: [u8; 16],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyMode {
    /// If true, the results of all commands are encoded. If false, only those are encoded that a
    /// client session must keep in order to answer a retry.
    pub wants_results: bool,
    /// If true, an operation fails with `Busy` instead of waiting for a RocksDB stall or a disk
    /// read. Set it on a latency-sensitive thread, such as the JavaScript thread.
    pub no_slowdown: bool,
}

/// The state machine of all groups of a node. Share it as `Arc<Store>`: reads run concurrently with
/// execution and writes.
///
/// Dropping the store does not flush it; unflushed records are applied again from the log. A
/// `ReadSnapshot` keeps the database open.
pub struct Store {
    /// The RocksDB snapshots that scans keep open.
    scan_snapshots: Mutex<ScanSnapshots>,
    /// The RocksDB snapshots of reads that span several shards.
    pub(super) cross_shard_snapshots: Mutex<CrossShardSnapshots>,
    pub(super) writer: Mutex<Writer>,
    /// What each group needs in memory to execute records: its open apply batch, its client
    /// sessions, and an index of when its keys expire.
    pub(super) apply_states: ApplyStates,
    /// Each group's key range and applied position as readers see them, updated after each write.
    pub(super) published: Mutex<PublishedState>,
    pub(super) database: Arc<Database>,
    pub(super) row_cache: RowCache,
    /// The last result of `digest`, a hash of a group's state for comparing replicas.
    pub(super) cached_digest: Mutex<Option<CachedDigest>>,
    /// The digests that consistency checks are computing, by group.
    pub(super) started_digests: Mutex<FxHashMap<u32, IncrementalDigest>>,
    pub(super) deletion_sample: Mutex<DeletionSample>,
    pub(super) reclaimer: Mutex<Reclaimer>,
    pub(super) deletions_since_flush: AtomicU32,
    pub(super) bytes_since_flush: AtomicU64,
    /// RocksDB's super version number as of the last `reload_flushed_indexes_if_stale`. Each flush
    /// changes the number, so it shows whether there has been a flush since then.
    pub(super) checked_super_version: AtomicU64,
    limits: StoreLimits,
}

impl Store {
    /// Lets `native/fuzz` read and forge rows.
    #[doc(hidden)]
    pub fn raw_db(&self) -> &rocksdb::DB {
        &self.database.db
    }

    /// Opens or creates the store in `path`, and loads the session tables of all groups.
    ///
    /// `identity` has 1 to 64 bytes and identifies the cluster and the node. It is written into a
    /// new store. An existing store with another identity fails with `IdentityMismatch`. The errors
    /// `UnsupportedFormat`, `Corrupted`, `DiskFull` and `Io` leave the store unchanged.
    pub fn open(path: &Path, identity: &[u8], options: StoreOptions) -> Result<Store, StoreError> {
        assert!(
            (1..=64).contains(&identity.len()),
            "the store identity must have 1 to 64 bytes, but has {}",
            identity.len()
        );
        let database = Arc::new(Database::open(path, identity, &options)?);
        let groups = read_group_states(&database.db)?;
        let mut published = PublishedState {
            // These tombstones mark the groups whose replica was removed from this node.
            tombstones: read_tombstones(&database.db)?.into_iter().collect(),
            ..PublishedState::default()
        };
        // Queue the rows that no group owns for deletion. A keyspace is a numeric prefix of RocksDB
        // keys. Each group has one for its data, and one for its client sessions and other state.
        for (keyspace_id, rows) in find_orphans(&database.db, &groups)? {
            let keyspace = published.keyspaces.register_existing(keyspace_id);
            published.keyspaces.add_garbage(Garbage {
                keyspace,
                rows,
                // The write that orphaned the rows is durable, so a crash cannot make them needed
                // again.
                is_durably_orphaned: true,
            });
        }
        let apply_states = ApplyStates::default();
        let mut keyspaces: FxHashMap<u32, Keyspace> = FxHashMap::default();
        for (group, state) in groups {
            let [data_keyspace, group_keyspace] =
                [state.data_keyspace, state.group_keyspace].map(|keyspace_id| {
                    let register = || published.keyspaces.register_existing(keyspace_id);
                    keyspaces
                        .entry(keyspace_id)
                        .or_insert_with(register)
                        .clone()
                });
            // The keys that cross-shard transactions have locked.
            let txn_locks = TxnLocks::load(&database, state.group_keyspace)?;
            let (descriptor, applied) = (
                RangeDescriptor::new(data_keyspace, group_keyspace, state.key_range)
                    .with_txn_locks(txn_locks),
                state.applied,
            );
            apply_states.insert(
                group,
                ApplyState::load(&database, descriptor.clone(), applied)?,
            );
            let published_group = PublishedGroup {
                descriptor,
                applied,
                flushed_index: applied.index,
            };
            published.groups.insert(group, published_group);
        }
        Ok(Store {
            scan_snapshots: Mutex::new(ScanSnapshots::new(
                options.snapshot_id_seed,
                options.limits,
            )),
            cross_shard_snapshots: Mutex::default(),
            writer: Mutex::default(),
            apply_states,
            published: Mutex::new(published),
            deletion_sample: Mutex::default(),
            reclaimer: Mutex::new(Reclaimer::new(database.clone())),
            database,
            // The cache gives clients tokens that show whether a key has changed. The seed is
            // random for each open, so a token from before a restart never matches a new one.
            row_cache: RowCache::new(options.row_cache_bytes(), options.snapshot_id_seed),
            cached_digest: Mutex::default(),
            started_digests: Mutex::default(),
            deletions_since_flush: AtomicU32::new(0),
            bytes_since_flush: AtomicU64::new(0),
            checked_super_version: AtomicU64::new(0),
            limits: options.limits,
        })
    }

    /// Returns the ids of the groups whose applied index is above zero, in ascending order.
    pub fn groups(&self) -> Vec<u32> {
        let published = self.published.lock();
        let groups = published.groups.iter();
        let applied = groups.filter(|(_, published_group)| published_group.applied.index > 0);
        let mut groups: Vec<u32> = applied.map(|(group, _)| *group).collect();
        groups.sort_unstable();
        groups
    }

    /// Returns the position up to which the group's records are written to RocksDB and visible to
    /// reads. Does no I/O.
    pub fn applied(&self, group: u32) -> AppliedPosition {
        self.published.lock().applied(group)
    }

    /// Returns the applied index that would survive a crash, as last seen by `open`, `flush` or
    /// `reload_flushed_indexes_if_stale`. Does no I/O.
    pub fn flushed_index(&self, group: u32) -> u64 {
        self.published
            .lock()
            .groups
            .get(&group)
            .map_or(0, |published_group| published_group.flushed_index)
    }

    /// Executes consecutive records that follow the last executed one, and returns the new
    /// position.
    ///
    /// The call stops early, at a record boundary, when the open apply batch is full. Check the
    /// returned index, write the apply batch, and call again with the remaining records. If
    /// `mode.wants_results` is set, each record's encoded results are appended to `results` (see
    /// `Executor::execute_record`). These results are final, even if the later write fails.
    ///
    /// On an error, nothing has changed, including `results`:
    /// - `Busy`: a closed apply batch or a pending shard split must be written first, or
    ///   `no_slowdown` is set and the work would block.
    /// - `InvalidEntry`: a record can never be applied. A panic during execution is reported this
    ///   way too.
    pub fn execute<'r>(
        &self,
        group: u32,
        records: &mut dyn Iterator<Item = RecordView<'r>>,
        mode: ApplyMode,
        results: &mut Vec<u8>,
    ) -> Result<AppliedPosition, StoreError> {
        let limits = match mode.no_slowdown {
            true => CallLimits::NONBLOCKING,
            false => CallLimits::RELAXED,
        };
        Ok(self
            .execute_within(limits, group, records, mode, results)?
            .0)
    }

    /// Like `execute`, with the given limits on the work of the call. Also returns the cost of that
    /// work (see `cost.rs`).
    pub fn execute_within<'r>(
        &self,
        limits: CallLimits,
        group: u32,
        records: &mut dyn Iterator<Item = RecordView<'r>>,
        mode: ApplyMode,
        results: &mut Vec<u8>,
    ) -> Result<(AppliedPosition, usize), StoreError> {
        let group_entry = self.apply_states.find_or_create(group, || {
            let descriptor = self.published.lock().create_group(group);
            ApplyState::new(descriptor, AppliedPosition::default(), ChangeLog::default())
        });
        let state = &mut *group_entry.lock();
        if state.apply_batch.split.is_some() {
            return Err(StoreError::Busy);
        }
        let context = ExecutionContext {
            database: &self.database,
            sessions: &state.sessions,
            group,
            descriptor: &state.descriptor,
            mode,
            limits: self.limits,
            has_unwritten_closed_batch: state.closed_index > self.applied(group).index,
        };
        let results_start = results.len();
        let savepoint = state.apply_batch.begin();
        let timers_start = state.apply_batch.timers.writes().len();
        let mut executor = Executor::new(context, &mut state.apply_batch, limits);
        let result = catch_panic(|| {
            while !executor.is_full(results.len() - results_start) {
                let Some(record) = records.next() else { break };
                executor.execute_record(record, results)?;
            }
            Ok(())
        });
        let cost = executor.budget.call_cost();
        let index = state.apply_batch.applied.index + 1;
        let result = result.unwrap_or_else(|panic| {
            Err(StoreError::invalid_entry(
                index,
                format!("internal error (a bug in eraft): {panic}"),
            ))
        });
        if let Err(error) = result {
            state.apply_batch.undo(savepoint);
            results.truncate(results_start);
            self.apply_states
                .set_open_bytes(&group_entry, state.apply_batch.memory_bytes());
            return Err(error);
        }
        self.apply_states
            .set_open_bytes(&group_entry, state.apply_batch.memory_bytes());
        // A timer records when a key expires. Add this call's timers to the index that finds
        // expired keys.
        group_entry
            .expiry_index
            .lock()
            .on_executed(&state.apply_batch.timers.writes()[timers_start..]);
        Ok((state.apply_batch.applied, cost))
    }

    /// Returns the approximate memory use of the group's open apply batch.
    pub fn open_batch_bytes(&self, group: u32) -> usize {
        self.apply_states.open_bytes(group)
    }

    /// Returns true if the last executed record splits the shard. It must be written before
    /// execution continues.
    pub fn has_pending_split(&self, group: u32) -> bool {
        let group_entry = self.apply_states.find(group);
        group_entry.is_some_and(|entry| entry.lock().apply_batch.split.is_some())
    }

    /// Returns the memory use of the open apply batches of all groups except `excluded`.
    pub fn open_batch_bytes_excluding(&self, excluded: &[u32]) -> usize {
        self.apply_states.open_bytes_excluding(excluded)
    }

    /// Returns the group with the largest open apply batch, ignoring `excluded`.
    pub fn largest_group_excluding(&self, excluded: &[u32]) -> Option<u32> {
        self.apply_states.largest_group_excluding(excluded)
    }

    /// Executes and then writes, for callers that do not need the results early. Returns the errors
    /// of either step.
    pub fn apply<'r>(
        &self,
        group: u32,
        records: &mut dyn Iterator<Item = RecordView<'r>>,
        mode: ApplyMode,
        results: &mut Vec<u8>,
    ) -> Result<AppliedPosition, StoreError> {
        self.execute(group, records, mode, results)?;
        self.write(group, mode.no_slowdown)
    }

    pub(super) fn database(&self) -> &Database {
        &self.database
    }

    pub(super) fn row_cache(&self) -> &RowCache {
        &self.row_cache
    }

    pub(super) fn scan_snapshots(&self) -> &Mutex<ScanSnapshots> {
        &self.scan_snapshots
    }

    /// Compactions are normally throttled. This lets them run at full speed while RocksDB has too
    /// many level-0 files. Call this about once per second. Takes a few microseconds.
    pub fn update_compaction_throttle(&self) {
        self.database.compaction_urgency.update(&self.database);
    }

    /// Returns statistics for metrics. Takes a few microseconds.
    pub fn status(&self) -> StoreStatus {
        let sessions = self.apply_states.session_count();
        let snapshot_count =
            self.scan_snapshots.lock().len() + self.cross_shard_snapshots.lock().len();
        status(&self.database, snapshot_count, sessions)
    }

    /// Returns true if RocksDB has slowed down or stopped writes because flushes or compactions are
    /// lagging.
    pub fn is_stalled(&self) -> bool {
        super::db::status::is_stalled(&self.database)
    }
}
