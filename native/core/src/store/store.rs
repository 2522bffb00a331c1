//! The `Store` type: the key-value state machine of all Raft groups on a node. It applies committed
//! records in two steps, *execute* and *write*.
//!
//! Execute (`Executor`) computes the results of records, and collects their effects in memory, in
//! the group's *open apply batch*. Write (`write_all`) *closes* that apply batch and writes it to
//! RocksDB. During the write, records that need no read from RocksDB continue to execute, into a
//! new open apply batch. The others must wait for the write.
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
//!          durable (safety rule 4 in docs/internals/safety-rules.md). Results depend only on the
//!          log and the state.
//! Tested:  `tests/store/model.rs`, with random apply batch boundaries, writes and crashes;
//!          `tests/store/execute.rs`.
//!
//! Lock order: `writer` (held for a whole write), then the group's lock in `apply_states` (held for
//! a call of `execute`), then `published` (held briefly).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};

use parking_lot::Mutex;

use super::apply::apply_state::{ApplyState, ApplyStates, ClosedBatch};
use super::apply::cost::CallLimits;
use super::apply::executor::Executor;
use super::apply::overlay::{Overlay, Value};
use super::apply::stored_rows::{ExecutionObserver, StoredRows};
use super::backup::replay::BackupReplay;
use super::db::compaction_tuner::CompactionTuner;
use super::db::database::{Database, read_group_rows};
use super::db::flush::Flusher;
use super::db::keys::{
    METADATA_PREFIX, client_row_ranges, data_prefix, locate_exported_row, log_base_key,
    parse_log_base_key, state_key, tombstone_key,
};
use super::db::keyspace::Garbage;
use super::db::large_rows::with_bodies;
use super::db::options::StoreLimits;
use super::db::reclaim::{DeletionSample, Reclaimer};
use super::db::row_cache::RowCache;
use super::db::status::{StoreStatus, status};
use super::db::value::StoredValue;
use super::db::write_batch::WriteBatchBuilder;
use super::expiry::expiry_search;
use super::expiry::timer::NEVER;
use super::read::cross_shard_snapshots::CrossShardSnapshots;
use super::read::point::PointReader;
use super::read::prefetch::Prefetcher;
use super::read::scan::Scanner;
use super::read::scan_snapshots::ScanSnapshots;
use super::shard::descriptor::RangeDescriptor;
use super::shard::digest::Digests;
use super::shard::group_state::{Tombstone, put_group_state};
use super::shard::merge;
use super::shard::published::{PendingWrite, PublishedGroups, PublishedState};
use super::txn::lock_table::TxnLocks;
use super::watch::change_log::ChangeLog;
use super::{
    AppliedPosition, ApplyMode, Deadlines, Export, KeyRange, LogBase, ReadSnapshot, SplitChild,
    StagedState, StoreError, StoreOptions, TxnLockInfo,
};
use crate::debug_invariant;
use crate::record::RecordView;

/// The state machine of all groups of a node. Share it as `Arc<Store>`: reads run concurrently with
/// execution and writes. Its methods change the groups' state; its public fields read and maintain
/// that state.
///
/// Dropping the store does not flush it; unflushed records are applied again from the log. A
/// `ReadSnapshot` keeps the database open.
pub struct Store {
    pub reader: PointReader,
    pub scanner: Scanner,
    pub prefetcher: Prefetcher,
    pub cross_shard: Arc<CrossShardSnapshots>,
    pub digests: Digests,
    pub flusher: Flusher,
    pub reclaimer: Mutex<Reclaimer>,
    /// What each group needs in memory to execute records: its open apply batch, its client
    /// sessions, and an index of when its keys expire.
    pub apply_states: ApplyStates,
    /// Serializes all writes to RocksDB.
    writer: Mutex<Writer>,
    /// Each group's key range and applied position as readers see them, updated after each write.
    published: Arc<PublishedGroups>,
    database: Arc<Database>,
    tuner: CompactionTuner,
    row_cache: Arc<RowCache>,
    deletion_sample: Arc<Mutex<DeletionSample>>,
    limits: StoreLimits,
    /// The limit on the `PageBuffer`s of all groups together (see `StoreOptions::cache_bytes`).
    page_cache_bytes: usize,
    compactions_stopped: Once,
}

/// The database of a dropped store. Dropping this when it is unused closes the files.
pub struct ClosingStore(Arc<Database>);

impl ClosingStore {
    pub fn is_unused(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

#[derive(Default)]
struct Writer {
    /// The next RocksDB write batch.
    write_batch: WriteBatchBuilder,
    /// The closed, unwritten apply batches whose writes are in `write_batch`. There is at most one
    /// per group.
    closed_batches: Vec<ClosedBatch>,
}

impl Store {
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
        let published = PublishedState::load(&database)?;
        let apply_states = ApplyStates::default();
        for (group, state) in &published.groups {
            let state = ApplyState::load(&database, state.descriptor.clone(), state.applied)?;
            apply_states.insert(*group, state);
        }
        let published = Arc::new(PublishedGroups::new(database.clone(), published));
        // The cache gives clients tokens that show whether a key has changed. The seed is random
        // for each open, so a token from before a restart never matches a new one.
        let seed = options.random_seed;
        let row_cache = Arc::new(RowCache::new(options.row_cache_bytes(), seed));
        let cross_shard = Arc::new(CrossShardSnapshots::new(published.clone()));
        let deletion_sample: Arc<Mutex<DeletionSample>> = Arc::default();
        Ok(Store {
            reader: PointReader {
                published: published.clone(),
                row_cache: row_cache.clone(),
                cross_shard: cross_shard.clone(),
            },
            scanner: Scanner {
                published: published.clone(),
                pinned: Mutex::new(ScanSnapshots::new(seed, options.limits)),
                cross_shard: cross_shard.clone(),
            },
            prefetcher: Prefetcher::new(database.clone(), published.clone()),
            cross_shard,
            digests: Digests::new(published.clone()),
            flusher: Flusher::new(database.clone(), published.clone()),
            reclaimer: Mutex::new(Reclaimer::new(database.clone(), deletion_sample.clone())),
            apply_states,
            writer: Mutex::default(),
            published,
            database,
            tuner: CompactionTuner::new(&options),
            row_cache,
            deletion_sample,
            limits: options.limits,
            page_cache_bytes: options.cache_bytes / 2,
            compactions_stopped: Once::new(),
        })
    }

    /// Returns the ids of the groups whose applied index is above zero, in ascending order.
    pub fn groups(&self) -> Vec<u32> {
        self.published.groups()
    }

    /// Returns the position up to which the group's records are written to RocksDB and visible to
    /// reads. Does no I/O.
    pub fn applied(&self, group: u32) -> AppliedPosition {
        self.published.applied(group)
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
            .execute_within((limits, &()), group, records, mode, results)?
            .0)
    }

    /// Like `execute`, with the given limits on the work of the call. Also returns the cost of that
    /// work (see `cost.rs`).
    pub fn execute_within<'r>(
        &self,
        (limits, observer): (CallLimits, &dyn ExecutionObserver),
        group: u32,
        records: &mut dyn Iterator<Item = RecordView<'r>>,
        mode: ApplyMode,
        results: &mut Vec<u8>,
    ) -> Result<(AppliedPosition, usize), StoreError> {
        let shared = self.apply_states.find_or_create(group, || {
            let descriptor = self.published.lock().create_group(group);
            ApplyState::new(descriptor, AppliedPosition::default(), ChangeLog::default())
        });
        let state = &mut *shared.lock();
        if state.split.is_some() {
            return Err(StoreError::Busy);
        }
        let is_written = state.closed_index <= self.applied(group).index;
        let database = is_written.then_some(&*self.database);
        let stored = StoredRows::new(database, &self.row_cache, mode.no_slowdown, observer);
        let timers_start = state.timers.writes().len();
        self.apply_states
            .overlay_pool
            .acquire_into(&mut state.overlay);
        let executor = Executor::new(group, state, stored, mode, &self.limits, limits);
        let result = executor.execute(records, results);
        if result.is_err() && state.overlay.writes().is_empty() {
            let unused = std::mem::take(&mut state.overlay);
            self.apply_states.overlay_pool.release(unused);
        }
        self.apply_states
            .set_open_bytes(&shared, state.memory_bytes());
        let cost = result?;
        // Add this call's timers to the index that finds expired keys.
        shared
            .expiry_index
            .lock()
            .on_executed(&state.timers, timers_start);
        Ok((state.applied, cost))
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

    /// Compactions are normally throttled. This lets them run at full speed while they have a
    /// backlog. It also has them free the space of old change log pages when that is
    /// due. Call this about once per second, but not after `stop_compactions`. May write to disk.
    pub fn adjust_compactions(&self, now_ms: u64) {
        self.tuner.adjust(&self.database, now_ms);
    }

    /// Returns how far compactions are behind, from 0 to 1, as of `adjust_compactions`.
    pub fn compaction_backlog(&self) -> f64 {
        self.tuner.backlog()
    }

    /// Returns the disk space that compactions use and need. Lists the store's directory.
    pub fn compaction_space(&self) -> super::CompactionSpace {
        super::db::status::compaction_space(&self.database)
    }

    /// Returns statistics for metrics. Takes a few microseconds.
    pub fn status(&self) -> StoreStatus {
        StoreStatus {
            read_snapshots: self.scanner.open_snapshot_count() as u64,
            sessions: self.apply_states.session_count().map(|count| count as u64),
            idempotency_bytes: self.apply_states.idempotency_bytes(),
            ..status(&self.database)
        }
    }

    // Writes and flushes.

    /// Calls `write_all` for one group, and returns its new applied position.
    pub fn write(&self, group: u32, no_slowdown: bool) -> Result<AppliedPosition, StoreError> {
        self.write_all(&[group], no_slowdown)?;
        Ok(self.applied(group))
    }

    /// Writes everything that these groups executed before the call, in one write batch. Concurrent
    /// calls are serialized.
    ///
    /// A write can fail with a disk error, or with `Busy` if `no_slowdown` is set and it would wait
    /// for RocksDB or for another writer. Apply batches that are already closed stay closed, and
    /// the next call for any group retries them first. They cannot be discarded, because their
    /// results may already have been sent to clients.
    pub fn write_all(&self, groups: &[u32], no_slowdown: bool) -> Result<(), StoreError> {
        // An install or a removal holds the lock for a whole flush.
        let writer = &mut *match no_slowdown {
            true => self.writer.try_lock().ok_or(StoreError::Busy)?,
            false => self.writer.lock(),
        };
        self.write_closed_batches(writer, no_slowdown)?;
        writer.write_batch.start();
        for group in groups {
            self.close_apply_batch(writer, *group);
        }
        self.write_closed_batches(writer, no_slowdown)
    }

    /// Frees the buffers that are kept for the next apply batches and the next write, and that
    /// would otherwise keep the size of the largest batches. Skips those that are in use.
    pub fn free_spare_buffers(&self) {
        self.apply_states.overlay_pool.clear();
        // The write batch is still needed if its write has failed.
        let spare = (self.writer.try_lock())
            .filter(|writer| writer.closed_batches.is_empty())
            .map(|mut writer| std::mem::take(&mut writer.write_batch));
        drop(spare); // outside the lock
    }

    /// Closes the group's open apply batch, unless it is empty, and adds its writes to the write
    /// batch. Later log entries go into a new apply batch.
    fn close_apply_batch(&self, writer: &mut Writer, group: u32) {
        let Some(shared) = self.apply_states.find(group) else {
            return;
        };
        let mut state = shared.lock();
        if state.applied.index == state.closed_index {
            return;
        }
        debug_invariant!(
            state.closed_index == self.applied(group).index,
            "an apply batch must be written before the next one is closed"
        );
        let mut overlay = Overlay::default();
        let batch = &mut writer.write_batch;
        let mut closed = state.close(group, &self.published, &mut overlay, batch);
        if closed.uses_pages {
            let bytes =
                self.apply_states
                    .limit_page_caches(group, &mut state.pages, self.page_cache_bytes);
            self.database.reduce_block_cache(bytes);
        }
        closed.group_had_timers = shared.expiry_index.lock().on_apply_batch_closed() != NEVER;
        self.apply_states
            .set_open_bytes(&shared, state.memory_bytes());
        drop(state); // execution may continue while the rows are encoded
        closed.add_rows(&overlay, batch);
        self.apply_states.overlay_pool.release(overlay);
        writer.closed_batches.push(closed);
    }

    /// Writes the closed apply batches, if any. Then *publishes* them: makes them and their split
    /// children visible to readers atomically.
    fn write_closed_batches(
        &self,
        writer: &mut Writer,
        no_slowdown: bool,
    ) -> Result<(), StoreError> {
        if writer.closed_batches.is_empty() {
            return Ok(());
        }
        self.write_to_rocksdb(writer, no_slowdown)?;
        let mut written = std::mem::take(&mut writer.closed_batches);
        for closed in &mut written {
            self.apply_states.on_batch_written(closed);
        }
        let mut published = self.published.lock();
        published.pending_write = None;
        for closed in written {
            published.on_batch_written(closed.state_after_write(), closed.split_off);
        }
        Ok(())
    }

    /// Writes the write batch to RocksDB.
    ///
    /// SAFETY: a read snapshot's revision matches its contents exactly, even during a concurrent
    /// write.
    /// Claim:   a snapshot from `read_snapshot` contains all commands up to its revision, and no
    ///          others.
    /// Why:     each put or deletion consumes one RocksDB sequence number, so `visible_from`, the
    ///          number at which the batch becomes visible, is known in advance. `pending_write`
    ///          announces it with the new revisions until they are published. A snapshot that has
    ///          reached `visible_from` contains the whole batch, and takes its revision from
    ///          `pending_write`. Any other snapshot contains none of the batch.
    /// Assumes: RocksDB makes a batch visible atomically. All apply batches are written here, one
    ///          write at a time. Snapshots are taken under the `published` lock.
    /// Tested:  the assertion below; `tests/store/concurrent.rs`, read snapshots during writes.
    fn write_to_rocksdb(&self, writer: &Writer, no_slowdown: bool) -> Result<(), StoreError> {
        let (closed, batch) = (&writer.closed_batches, &writer.write_batch);
        let replaced_rows = self.database.replaced_large_rows(batch, no_slowdown);
        let encoded = batch.finish(replaced_rows.iter().copied());
        let visible_from = self.database.db.latest_sequence_number() + encoded.len() as u64;
        debug_invariant!(
            self.published.lock().pending_write.is_none(),
            "only one write may be in progress"
        );
        self.published.lock().pending_write = Some(PendingWrite {
            visible_from,
            groups: closed.iter().map(ClosedBatch::state_after_write).collect(),
        });
        // Invalidates the cached rows of the keys that `batch` writes.
        self.row_cache
            .record_writes(batch.written_keys(), visible_from);
        let result = self.database.write(encoded, no_slowdown);
        if result.is_err() {
            self.published.lock().pending_write = None;
        }
        result?;
        assert_eq!(
            self.database.db.latest_sequence_number(),
            visible_from,
            "RocksDB was written to without holding the writer lock"
        );
        // Redis clients expect their data in memory. Other workloads do not pay for a second copy.
        let adds_rows = closed.iter().any(|closed| closed.has_redis_traffic);
        self.tuner
            .has_redis_traffic
            .fetch_or(adds_rows, Ordering::Relaxed);
        self.row_cache
            .refresh(batch.put_data_rows(), visible_from, adds_rows);
        self.count_write(writer, &replaced_rows);
        Ok(())
    }

    /// Reports a finished write to the flusher and the reclaimer, which schedule their work by it.
    fn count_write(&self, writer: &Writer, replaced_rows: &BTreeSet<&[u8]>) {
        let (closed, batch) = (&writer.closed_batches, &writer.write_batch);
        for timers in closed.iter().map(|closed| closed.timers.writes()) {
            let deleted = timers
                .iter()
                .filter(|timer| matches!(timer.value, Value::Absent))
                .count();
            self.flusher
                .count_timers((timers.len() - deleted) as u32, deleted as u32);
        }
        if batch.deletions() > 0 || !replaced_rows.is_empty() {
            let mut sample = self.deletion_sample.lock();
            let overwritten = batch.put_keys().filter(|key| replaced_rows.contains(key));
            let obsolete = batch.deleted_keys().chain(overwritten);
            obsolete.for_each(|key| sample.add(key));
        }
        self.flusher.count_write(batch);
    }

    /// Writes rows that do not come from the log, and flushes them. RocksDB's WAL is off, so only a
    /// flush makes a write durable. The caller holds the `writer` lock.
    fn write_durably(&self, mut batch: WriteBatchBuilder) -> Result<(), StoreError> {
        self.database.write_rows(&mut batch)?;
        self.flusher.flush_memtables()
    }

    /// Durably stores a group's `GroupState` and `LogBase`. Changes nothing in memory but
    /// the flushed indexes.
    fn write_state(
        &self,
        group: u32,
        descriptor: &RangeDescriptor,
        applied: AppliedPosition,
        log_base: Option<&LogBase>,
    ) -> Result<(), StoreError> {
        let mut batch = WriteBatchBuilder::started();
        put_group_state(&mut batch, group, descriptor, applied);
        match log_base {
            Some(log_base) => batch.put_metadata(&log_base_key(group), &log_base.encode()),
            None => batch.delete(&METADATA_PREFIX, &log_base_key(group)),
        }
        self.write_durably(batch)?;
        // The flush also persisted all other groups, so update the last durable index of each.
        self.flusher.reload_flushed_indexes()
    }

    /// Returns true if `take_split_children` would return a group.
    pub fn has_split_children(&self) -> bool {
        !self.published.lock().split_children.is_empty()
    }

    /// Returns the groups that splits have created since the last call. Groups that existed when
    /// the store was opened are not included.
    pub fn take_split_children(&self) -> Vec<SplitChild> {
        std::mem::take(&mut self.published.lock().split_children)
    }

    /// Writes the memtables to disk and waits. Afterwards each group's flushed index is at least
    /// its applied index before the call.
    pub fn flush(&self) -> Result<(), StoreError> {
        // Drop the cached digest, so that the next comparison checks the rows as they are on disk.
        self.digests.clear_cache();
        self.flusher.flush()
    }

    // Reads.

    /// Takes a snapshot of the group's applied state. Callers share one snapshot among all reads of
    /// an event-loop iteration, and drop it when the last of those reads has finished. If a Raft
    /// snapshot replaces the group's state later, this snapshot still sees the old state.
    ///
    /// Returns `None` if the group has no state on this node. Do not treat that as an empty group.
    pub fn read_snapshot(&self, group: u32) -> Option<ReadSnapshot> {
        self.published.snapshot(group).ok()
    }

    /// Returns a Raft group's key range and the approximate size of its data on disk. Returns
    /// `None` if the group has not applied an entry or installed a snapshot on this node. Takes a
    /// few microseconds.
    pub fn key_range_and_size(&self, group: u32) -> Option<(KeyRange, u64)> {
        let descriptor = self.published.descriptor(group)?;
        let key_range = descriptor.key_range.clone();
        let keyspace = descriptor.data_keyspace.id();
        let [data, _, pages] = client_row_ranges(keyspace, &key_range);
        let ranges = [data, pages].into_iter().flat_map(with_bodies);
        let sizes = ranges.map(|(from, end)| self.database.disk_bytes_in_range(&from, &end));
        Some((key_range, sizes.sum()))
    }

    /// Returns a log time before which no key of the group expires, including keys that are not yet
    /// written to RocksDB. It holds until more downtime is applied. Returns `None` if the group has
    /// no timers. Does no I/O.
    pub fn earliest_expiry(&self, group: u32) -> Option<u64> {
        let due = self
            .apply_states
            .find(group)?
            .expiry_index
            .lock()
            .earliest_due();
        (due != NEVER).then(|| due.saturating_sub(self.applied(group).real_time.downtime))
    }

    /// Appends to `out` a `CommandBatch` of expire commands for keys that are due at the time
    /// of the last applied entry. Appends nothing if there are none. If `earliest_expiry` is still
    /// in the past afterwards, more keys may be due. Reads from disk.
    ///
    /// After a batch of at least `keys_wanted` commands, the next call continues with other keys.
    /// After a smaller one it may start over, and repeat the keys whose deletion is not written.
    pub fn find_expired_keys(
        &self,
        group: u32,
        keys_wanted: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let state = self.apply_states.find(group);
        let state = state.ok_or(StoreError::WrongShard)?;
        expiry_search::find_expired_keys(&self.published, &state, group, keys_wanted, out)
    }

    /// Returns the group's prepared and imported locks, as of the last write to RocksDB. Does no
    /// I/O.
    pub fn txn_locks(&self, group: u32) -> Vec<TxnLockInfo> {
        self.published.txn_locks(group).infos()
    }

    // Raft snapshots, merges and the removal of replicas.

    /// Starts an export of the group's applied state. Log entries whose effects are not yet written
    /// to RocksDB are not included. Returns `None` if the group has no state on this node.
    pub fn export(&self, group: u32) -> Option<Export> {
        self.read_snapshot(group).map(Export::new)
    }

    /// Creates an empty staged state. Pass it to `install_state` or `discard_staged_state`. After a
    /// crash, its rows are deleted when the store is reopened.
    pub fn create_staged_state(&self) -> StagedState {
        let keyspace = self.published.lock().keyspaces.allocate();
        StagedState {
            data_keyspace: keyspace.clone(),
            group_keyspace: keyspace,
        }
    }

    /// Adds rows that have passed `is_valid_row`. After an error, call this again with the same
    /// rows.
    pub fn add_rows<'r>(
        &self,
        staged: &StagedState,
        rows: &mut dyn Iterator<Item = (&'r [u8], &'r [u8])>,
    ) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut batch = WriteBatchBuilder::started();
        let (data_keyspace, group_keyspace) =
            (staged.data_keyspace.id(), staged.group_keyspace.id());
        for (key, value) in rows {
            // A row exported into a Raft snapshot has no keyspace id. Choose the keyspace to which
            // this kind of row belongs.
            let (prefix, suffix) = locate_exported_row(key, data_keyspace, group_keyspace);
            batch.put(&prefix, suffix, /* header */ &[], value);
        }
        self.flusher.count_write(&batch);
        self.database.write_rows(&mut batch)
    }

    /// Returns a writer of backups into `staged`. Nothing else may be writing to the store.
    pub fn replay_backup(&self, staged: &StagedState) -> BackupReplay<'_> {
        BackupReplay::new(&self.database, staged)
    }

    /// Schedules the deletion of a staged state that will not be installed.
    pub fn discard_staged_state(&self, staged: StagedState) {
        self.published.lock().keyspaces.add_garbage(Garbage {
            keyspace: staged.data_keyspace,
            // `None` means the whole keyspace.
            rows: None,
            // No group state on disk refers to this keyspace, so it can be deleted without a flush
            // first.
            is_durably_orphaned: true,
        });
    }

    /// Durably makes the staged rows the state of `group`, with the given key range and applied
    /// position. Discards the effects of log entries that the group has executed but not yet
    /// written. `log_base` is the point at which the group's Raft log must now begin. It is stored
    /// until `delete_log_base`.
    ///
    /// After an error, call this again, because the old state may already be lost.
    ///
    /// SAFETY: a mixture of the two states is never visible.
    /// Claim:   reads, the execution of log entries and a reopened store see either the old state
    ///          or the new one.
    /// Why:     the new state is written into a fresh keyspace that has no readers. Then a single
    ///          metadata row switches the group's keyspace and applied position (its last applied
    ///          log entry). RocksDB flushes memtables in order, so a crash leaves either the old
    ///          row, or the new row with all of the new state. Existing readers continue in the old
    ///          keyspace, which is kept until they finish.
    /// Assumes: the group's log entries are not applied during the switch (`ApplyQueue::suspend`).
    /// Tested:  `tests/store/replace.rs`; `tests/snapshot/crash.rs`, which crashes between any two
    ///          steps.
    pub fn install_state(
        &self,
        group: u32,
        staged: &StagedState,
        key_range: KeyRange,
        applied: AppliedPosition,
        log_base: Option<&LogBase>,
    ) -> Result<(), StoreError> {
        let writer = &mut *self.writer.lock();
        // The new state supersedes this group's closed apply batch, so all closed apply batches are
        // dropped below. Write them first if they hold another group's changes, or a split.
        let must_write_first =
            |closed: &ClosedBatch| closed.group != group || closed.split_off.is_some();
        if writer.closed_batches.iter().any(must_write_first) {
            self.write_closed_batches(writer, /* no_slowdown */ false)?;
        }
        // The new state may contain locks of cross-shard transactions.
        let StagedState {
            data_keyspace,
            group_keyspace,
        } = staged.clone();
        let txn_locks = TxnLocks::load(&self.database, group_keyspace.id())?;
        let descriptor = RangeDescriptor::new(data_keyspace, group_keyspace, key_range, txn_locks);
        self.write_state(group, &descriptor, applied, log_base)?;
        let apply_state = ApplyState::load(&self.database, descriptor.clone(), applied)?;
        writer.closed_batches.clear();
        // Publish first. Otherwise a search could fill the new expiry index from the old rows.
        self.published.lock().install(group, descriptor, applied);
        self.apply_states.insert(group, apply_state);
        Ok(())
    }

    /// Durably overwrites the group's stored applied position, and stores `log_base` as
    /// `install_state` does. Used when a backup is restored. The state in memory is not updated, so
    /// close the store afterwards.
    pub fn override_applied_position(
        &self,
        group: u32,
        applied: AppliedPosition,
        log_base: &LogBase,
    ) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        // The group is missing if it has no applied state on this node.
        let descriptor = self.published.descriptor(group);
        let descriptor = descriptor.ok_or(StoreError::WrongShard)?;
        self.write_state(group, &descriptor, applied, Some(log_base))
    }

    /// Returns each stored `LogBase` with its group. After a crash, the group's Raft log
    /// may not have been reset to it yet.
    pub fn pending_log_bases(&self) -> Result<Vec<(u32, LogBase)>, StoreError> {
        read_group_rows(&self.database.db, parse_log_base_key, |value| {
            LogBase::decode(value).ok_or_else(|| StoreError::corrupted("a log base is malformed"))
        })
    }

    /// Deletes a log base once the group's Raft log has been durably reset to it. The deletion is
    /// not flushed, because handling a log base twice is harmless.
    pub fn delete_log_base(&self, group: u32) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut batch = WriteBatchBuilder::started();
        batch.delete(&METADATA_PREFIX, &log_base_key(group));
        self.database.write_rows(&mut batch)
    }

    /// Deletes rows that no group owns any more, unless readers still need them. Cheap if there are
    /// none.
    pub fn collect_garbage(&self) -> Result<(), StoreError> {
        let mut wants_flush = false;
        loop {
            let next = self.published.lock().keyspaces.take_deletable_garbage();
            let Some(garbage) = next else { break };
            match self.delete_garbage(&garbage) {
                Ok(is_large) => wants_flush |= is_large,
                Err(error) => {
                    self.published.lock().keyspaces.add_garbage(garbage);
                    return Err(error);
                }
            }
        }
        if wants_flush {
            self.flusher.flush_memtables()?;
        }
        Ok(())
    }

    /// Returns true if the deleted range was large. The caller then flushes, because compaction
    /// reclaims the disk space only once the deletion has left the memtable.
    fn delete_garbage(&self, garbage: &Garbage) -> Result<bool, StoreError> {
        let _writer = self.writer.lock();
        if let Some((from, end)) = &garbage.rows {
            return self.database.delete_rows(from, end);
        }
        // `delete_keyspace` deletes table files, which a crash does not undo. So first flush the
        // write by which the group gave up the keyspace, unless that is known to be durable.
        // Otherwise a crash could restore a group state that refers to those files.
        if !garbage.is_durably_orphaned {
            self.flusher.flush_memtables()?;
        }
        self.database.delete_keyspace(garbage.keyspace.id())
    }

    /// Returns the keyspaces into which to load one shard. Its client keys go into the data
    /// keyspace of `merged`. Set `is_meta_group` for the group that remains after the merge. The
    /// sessions and other per-group rows of any other shard go into a scratch keyspace, which the
    /// merged group does not use.
    ///
    /// The key ranges of the shards must be disjoint.
    pub fn stage_shard_for_merge(
        &self,
        merged: &StagedState,
        key_range: &KeyRange,
        is_meta_group: bool,
    ) -> StagedState {
        let group_keyspace = match is_meta_group {
            true => merged.group_keyspace.clone(),
            false => self.published.lock().keyspaces.allocate(),
        };
        let data_keyspace = match key_range.system {
            // This group has only system keys, which describe the placement of the old shards. They
            // are obsolete after the merge, so they go into a scratch keyspace.
            true => self.published.lock().keyspaces.allocate(),
            false => merged.data_keyspace.clone(),
        };
        StagedState {
            data_keyspace,
            group_keyspace,
        }
    }

    /// Makes `merged` the state of `group`, which then serves all keys, and deletes the state of
    /// all other groups. Afterwards, call `override_applied_position` to store where the new Raft
    /// log starts, and close the store.
    pub fn merge_shards(
        &self,
        group: u32,
        merged: &StagedState,
        deadlines: Deadlines,
    ) -> Result<(), StoreError> {
        let has_ttls = |group| self.earliest_expiry(group).is_some();
        let (database, published) = (&self.database, &self.published);
        let applied = merge::merge_rows(database, published, has_ttls, group, merged, deadlines)?;
        let all_keys = KeyRange::default();
        self.install_state(group, merged, all_keys, applied, /* log_base */ None)
    }

    /// Deletes the group's state, and writes a tombstone that bans `replica_id` and all lower ids
    /// from this node. The node can still rejoin the group, because it then gets a higher replica
    /// id. Both changes are durable on return. Call `finish_removal` after deleting the log. After
    /// an error, call `remove` again.
    ///
    /// SAFETY: a removed replica does not come back.
    /// Claim:   after a crash, the group is either unchanged, or deleted and covered by a
    ///          tombstone.
    /// Why:     one flushed write deletes the metadata row and stores the tombstone. The group's
    ///          Raft log is deleted only afterwards; until then the tombstone is marked as in
    ///          progress. A group that was split off from this one does not need the deleted log to
    ///          be created again after a crash, because the same flush makes its state durable too.
    /// Assumes: the group's log is not applied concurrently (`ApplyQueue::suspend`).
    /// Tested:  tests/store/removal.rs; tests/engine/remove.rs, which simulates a power failure at
    ///          every file operation.
    pub fn remove(&self, group: u32, replica_id: u64) -> Result<(), StoreError> {
        let writer = &mut *self.writer.lock();
        // First write the closed apply batches. If they were written after the removal, they could
        // recreate the group.
        self.write_closed_batches(writer, /* no_slowdown */ false)?;
        let previous = self.published.lock().tombstones.get(&group).copied();
        let tombstone = Tombstone {
            replica_id: replica_id.max(previous.map_or(0, |tombstone| tombstone.replica_id)),
            is_removal_in_progress: true,
        };
        let mut batch = WriteBatchBuilder::started();
        batch.delete(&METADATA_PREFIX, &state_key(group));
        batch.delete(&METADATA_PREFIX, &log_base_key(group));
        batch.put_metadata(&tombstone_key(group), &tombstone.encode());
        self.write_durably(batch)?;
        // Forget the group in memory too: in `apply_states`, which applying the log uses, and in
        // `published`, which readers use. Then schedule the deletion of its data.
        self.apply_states.remove(group);
        self.published.lock().remove(group, tombstone);
        Ok(())
    }

    /// Durably records that the group's log is deleted. From then on, a new replica of the group
    /// may be created.
    pub fn finish_removal(&self, group: u32) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let tombstone = self.published.lock().tombstones.get(&group).copied();
        let Some(tombstone) = tombstone.filter(|tombstone| tombstone.is_removal_in_progress) else {
            return Ok(());
        };
        let finished = Tombstone {
            is_removal_in_progress: false,
            ..tombstone
        };
        let mut batch = WriteBatchBuilder::started();
        batch.put_metadata(&tombstone_key(group), &finished.encode());
        self.write_durably(batch)?;
        self.published.lock().tombstones.insert(group, finished);
        Ok(())
    }

    /// Returns each group that has a tombstone, with the highest removed replica id.
    pub fn removed_replicas(&self) -> Vec<(u32, u64)> {
        let published = self.published.lock();
        let tombstones = published.tombstones.iter();
        let mut removed_replicas: Vec<_> = tombstones
            .map(|(group, tombstone)| (*group, tombstone.replica_id))
            .collect();
        removed_replicas.sort_unstable();
        removed_replicas
    }

    /// Returns the removed groups whose log is not deleted yet.
    pub fn unfinished_removals(&self) -> Vec<u32> {
        let published = self.published.lock();
        let tombstones = published.tombstones.iter();
        let unfinished = tombstones.filter(|(_, tombstone)| tombstone.is_removal_in_progress);
        unfinished.map(|(group, _)| *group).collect()
    }

    // Damaged files.

    /// Fails if a compaction has met a damaged file.
    pub fn check_compactions(&self) -> Result<(), StoreError> {
        self.database.check_compactions()
    }

    /// Keeps a damaged store writable: once a compaction meets the damage, RocksDB refuses writes.
    pub fn stop_compactions(&self) {
        self.compactions_stopped.call_once(|| {
            for family in self.database.families() {
                // An error means only that RocksDB could not save its options in a file.
                let _ = self
                    .database
                    .db
                    .set_options_cf(family, &[("disable_auto_compactions", "true")]);
            }
        });
    }

    /// Returns true if every row of every group can be read, and `verify_files` finds no damage.
    pub fn is_readable(&self) -> bool {
        let mut exports = self.groups().into_iter().filter_map(|id| self.export(id));
        exports.all(|mut export| export.visit_rows(&mut |_, _| false).is_ok())
            && self.verify_files().is_ok()
    }

    /// Looks for damage that reading the rows does not show. May take seconds.
    pub fn verify_files(&self) -> Result<(), StoreError> {
        self.database.verify_files()
    }

    /// Call this before dropping the store, to learn when its last reader has finished.
    pub fn begin_close(&self) -> ClosingStore {
        ClosingStore(self.database.clone())
    }

    /// Durably deletes the files of a closed store.
    pub fn destroy(path: &Path, options: &StoreOptions) -> Result<(), StoreError> {
        Database::destroy(path, options)
    }

    /// Notes that these groups had state in an earlier store, so that no split creates them again.
    /// Ignores those that have since been installed or removed.
    pub fn mark_discarded(&self, groups: &BTreeSet<u32>) {
        let mut published = self.published.lock();
        for &group in groups {
            if !published.has_or_had_replica(group) {
                published.discarded.insert(group);
            }
        }
    }

    pub fn is_discarded(&self, group: u32) -> bool {
        self.published.lock().discarded.contains(&group)
    }

    // Testing.

    /// Lets `native/fuzz` read and forge rows.
    #[doc(hidden)]
    pub fn raw_db(&self) -> &rocksdb::DB {
        &self.database.db
    }

    /// Fault injection: flips a bit of a key's value, durably and without a log entry. Returns
    /// false if the group has no such key, or its value is empty.
    pub fn alter_value(&self, group: u32, key: &[u8]) -> Result<bool, StoreError> {
        let _writer = self.writer.lock();
        let Ok(snapshot) = self.published.snapshot(group) else {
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
        let mut batch = WriteBatchBuilder::started();
        batch.put(&prefix, key, /* header */ &[], &row);
        let visible_from = self.database.db.latest_sequence_number() + u64::from(batch.count());
        self.row_cache
            .record_writes([&[&prefix[..], key].concat()[..]], visible_from);
        self.write_durably(batch)?;
        Ok(true)
    }
}
