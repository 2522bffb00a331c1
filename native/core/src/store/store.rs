//! The `Store` type: the key-value state machine of all Raft groups on a node. It applies *records*
//! (committed log entries) in two steps, *execute* and *write*.
//!
//! Execute (`Executor`) computes the results of records, and collects their effects in memory, in
//! the group's *open apply batch*. Write (`Writer`) *closes* that apply batch and writes it to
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
//!          durable (safety rule 4 in docs/design-safety.md). Results depend only on the log and
//!          the state.
//! Tested:  `tests/store/model.rs`, with random apply batch boundaries, writes and crashes;
//!          `tests/store/execute.rs`.
//!
//! Lock order: `writer` (held for a whole write), then the group's lock in `apply_states` (held for
//! a call of `execute`), then `published` (held briefly).

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::apply::apply_state::{ApplyState, ApplyStates};
use super::apply::cost::CallLimits;
use super::apply::executor::Executor;
use super::apply::staged_data::StoredRows;
use super::apply::writer::Writer;
use super::db::database::{Database, read_metadata_rows};
use super::db::flush::Flusher;
use super::db::keys::{METADATA_PREFIX, NEVER, data_row_range, log_base_key, parse_log_base_key};
use super::db::keyspace::Garbage;
use super::db::options::StoreLimits;
use super::db::reclaim::Reclaimer;
use super::db::status::{StoreStatus, status};
use super::db::write_batch::WriteBatchBuilder;
use super::expiry::expiry_search;
use super::read::cross_shard_snapshots::CrossShardSnapshots;
use super::read::point::{self, read_from_disk, read_from_memory};
use super::read::row_cache::RowCache;
use super::read::scan;
use super::read::scan_snapshots::ScanSnapshots;
use super::shard::digest::{Digests, IncrementalDigest};
use super::shard::published::{PublishedGroups, PublishedState};
use super::shard::replace::{self, is_valid_row};
use super::shard::{merge, removal, size};
use super::txn::payload::LockId;
use super::watch::change_log::ChangeLog;
use super::watch::pages::read_change_page;
use super::{
    AppliedPosition, ApplyMode, CachedRead, Deadlines, Export, KeyRange, ReadSnapshot, ReadTier,
    SplitChild, StagedState, StoreError, StoreOptions, TxnLockInfo,
};
use crate::command::{parse_changes, parse_read};
use crate::record::RecordView;

/// The state machine of all groups of a node. Share it as `Arc<Store>`: reads run concurrently with
/// execution and writes.
///
/// Dropping the store does not flush it; unflushed records are applied again from the log. A
/// `ReadSnapshot` keeps the database open.
pub struct Store {
    /// The RocksDB snapshots that scans keep open.
    scan_snapshots: Mutex<ScanSnapshots>,
    /// The RocksDB snapshots of reads that span several shards.
    cross_shard: CrossShardSnapshots,
    writer: Mutex<Writer>,
    /// What each group needs in memory to execute records: its open apply batch, its client
    /// sessions, and an index of when its keys expire.
    apply_states: Arc<ApplyStates>,
    /// Each group's key range and applied position as readers see them, updated after each write.
    published: Arc<PublishedGroups>,
    database: Arc<Database>,
    row_cache: Arc<RowCache>,
    digests: Digests,
    flusher: Arc<Flusher>,
    reclaimer: Mutex<Reclaimer>,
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
        let published = PublishedState::load(&database)?;
        let apply_states = Arc::new(ApplyStates::default());
        for (group, state) in &published.groups {
            let state = ApplyState::load(&database, state.descriptor.clone(), state.applied)?;
            apply_states.insert(*group, state);
        }
        let published = Arc::new(PublishedGroups::new(database.clone(), published));
        // The cache gives clients tokens that show whether a key has changed. The seed is random
        // for each open, so a token from before a restart never matches a new one.
        let seed = options.snapshot_id_seed;
        let row_cache = Arc::new(RowCache::new(options.row_cache_bytes(), seed));
        let flusher = Arc::new(Flusher::new(database.clone(), published.clone()));
        let deletion_sample = Arc::default();
        Ok(Store {
            writer: Mutex::new(Writer::new(
                database.clone(),
                published.clone(),
                apply_states.clone(),
                row_cache.clone(),
                flusher.clone(),
                Arc::clone(&deletion_sample),
            )),
            reclaimer: Mutex::new(Reclaimer::new(database.clone(), deletion_sample)),
            scan_snapshots: Mutex::new(ScanSnapshots::new(seed, options.limits)),
            cross_shard: CrossShardSnapshots::default(),
            digests: Digests::default(),
            apply_states,
            published,
            database,
            row_cache,
            flusher,
            limits: options.limits,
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
        let is_written = state.closed_index <= self.applied(group).index;
        let stored = StoredRows::new(is_written.then_some(&self.database), mode.no_slowdown);
        let timers_start = state.apply_batch.timers.writes().len();
        let executor = Executor::new(group, state, stored, mode, &self.limits, limits);
        let result = executor.execute(records, results);
        self.apply_states
            .set_open_bytes(&group_entry, state.apply_batch.memory_bytes());
        let cost = result?;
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

    /// Compactions are normally throttled. This lets them run at full speed while RocksDB has too
    /// many level-0 files. Call this about once per second. Takes a few microseconds.
    pub fn update_compaction_throttle(&self) {
        self.database.compaction_urgency.update(&self.database.db);
    }

    /// Returns statistics for metrics. Takes a few microseconds.
    pub fn status(&self) -> StoreStatus {
        let sessions = self.apply_states.session_count();
        let snapshot_count = self.scan_snapshots.lock().len() + self.cross_shard.len();
        status(&self.database, snapshot_count, sessions)
    }

    // Writes and flushes.

    /// Calls `write_all` for one group, and returns its new applied position (the index, term and
    /// revision of its last applied entry).
    pub fn write(&self, group: u32, no_slowdown: bool) -> Result<AppliedPosition, StoreError> {
        self.write_all(&[group], no_slowdown)?;
        Ok(self.applied(group))
    }

    /// Writes everything that these groups executed before the call, in one write batch. Concurrent
    /// calls are serialized.
    ///
    /// A write can fail with a disk error, or with `Busy` if `no_slowdown` is set and RocksDB would
    /// stall. The apply batches then stay closed, and the next call for any group retries them
    /// first. They cannot be discarded, because their results may already have been sent to
    /// clients.
    pub fn write_all(&self, groups: &[u32], no_slowdown: bool) -> Result<(), StoreError> {
        self.writer.lock().write_all(groups, no_slowdown)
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
        // Replicas are compared by a hash of their data, the digest. Drop the cached one, so that
        // the next comparison checks the rows as they are on disk.
        self.digests.clear_cache();
        self.flusher.flush()
    }

    /// Updates the flushed indexes after flushes that RocksDB started itself. May read from disk,
    /// so do not call it on the Node.js event loop thread.
    pub fn reload_flushed_indexes_if_stale(&self) -> Result<(), StoreError> {
        self.flusher.reload_flushed_indexes_if_stale()
    }

    /// Returns true if a flush would speed up scans. A scan has to skip every tombstone in the
    /// memtables, and compactions drop tombstones only from table files.
    pub fn has_many_deletions(&self) -> bool {
        self.flusher.has_many_deletions()
    }

    /// Returns the bytes written since the last explicit flush. Flushes that RocksDB starts itself
    /// do not reset this count. The call is cheap.
    pub fn written_bytes(&self) -> u64 {
        self.flusher.written_bytes()
    }

    /// Returns an upper bound on the bytes that are written but not flushed. Unlike
    /// `written_bytes`, it also falls when RocksDB flushes by itself.
    pub fn unflushed_bytes(&self) -> u64 {
        self.flusher.unflushed_bytes()
    }

    /// Updates the estimate of the garbage, and returns true if the caller should flush and then
    /// call `start_reclaim`. Call it about once a second. Also call it with `will_flush` before a
    /// flush for any other reason, after which the deleted rows could no longer be looked up. May
    /// read from disk.
    pub fn is_reclaim_due(&self, now_ms: u64, will_flush: bool) -> bool {
        self.reclaimer.lock().is_due(now_ms, will_flush)
    }

    /// Starts to compact the key range of the garbage in the background.
    pub fn start_reclaim(&self) {
        self.reclaimer.lock().start();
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

    /// Handles an encoded `ReadBatch` and appends a `ReadResult` to `out`. Values that would exceed
    /// the size limit of a response are omitted and flagged.
    ///
    /// With `ReadTier::Memory`, returns false and appends nothing if a key is not cached. Fails
    /// with `InvalidRequest` if the batch is malformed, and with `WrongShard` if another group
    /// serves its keys.
    pub fn read(
        &self,
        snapshot: &ReadSnapshot,
        batch: &[u8],
        tier: ReadTier,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        match tier {
            ReadTier::Memory => {
                let mut unlimited_budget = usize::MAX;
                self.read_cached_within(snapshot, batch, &mut unlimited_budget, out)
            }
            ReadTier::All => {
                let request = parse_read(batch)?;
                let snapshot = &*self.cross_shard.select(&request, snapshot)?;
                let start = out.len();
                let result = read_from_disk(snapshot, &self.row_cache, &request, out);
                if result.is_err() {
                    out.truncate(start);
                }
                result.map(|()| true)
            }
        }
    }

    /// Like `read` with `ReadTier::Memory`, for a latency-sensitive thread. Also returns false if
    /// the values exceed `budget_bytes`. The budget is reduced by the bytes examined, even if the
    /// read does not complete.
    pub fn read_cached_within(
        &self,
        snapshot: &ReadSnapshot,
        batch: &[u8],
        budget_bytes: &mut usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        let request = parse_read(batch)?;
        let snapshot = &*self.cross_shard.select(&request, snapshot)?;
        let start = out.len();
        let result = read_from_memory(snapshot, &self.row_cache, &request, budget_bytes, out);
        if !matches!(result, Ok(true)) {
            out.truncate(start);
        }
        result
    }

    /// Appends the current value of `key` to `out`, reading only from memory. `NotInMemory` tells
    /// the caller to fall back to `read`. It is returned if the key is not cached, is not served by
    /// this group, or is locked by a transaction.
    pub fn get_cached(
        &self,
        group: u32,
        key: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<CachedRead, StoreError> {
        point::get_cached(&self.published, &self.row_cache, group, key, out)
    }

    /// Handles a `ScanRequest` and appends a `ScanPage` to `out`. May read from disk.
    ///
    /// `now_ms` comes from any monotonic clock, and is used to expire idle snapshots. A pinned
    /// snapshot is released after its last page.
    ///
    /// Fails with `SnapshotLost` if the snapshot was released or belongs to another group, and with
    /// `TooManySnapshots` if no more can be pinned. Fails with `WrongShard` if the group does not
    /// serve the whole range, or has no state on this node.
    pub fn scan(
        &self,
        group: u32,
        request: &[u8],
        now_ms: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let (published, pinned, cross_shard) =
            (&self.published, &self.scan_snapshots, &self.cross_shard);
        scan::scan(published, pinned, cross_shard, group, request, now_ms, out)
    }

    /// Releases a pinned read snapshot. Unknown ids are ignored.
    pub fn close_scan_snapshot(&self, id: u64) {
        self.scan_snapshots.lock().release(id);
    }

    /// Releases the pinned read snapshots that have been idle for too long. `scan` does this too.
    pub fn expire_scan_snapshots(&self, now_ms: u64) {
        self.scan_snapshots.lock().expire(now_ms);
    }

    /// Handles a `ChangeRequest` and appends a `ChangePage` to `out`. May read from disk. The page
    /// is empty if this replica has not reached the requested position.
    ///
    /// Fails with `HistoryLost` if the position is too old or invalid, and with `WrongShard` if the
    /// group has no state on this node.
    pub fn changes(&self, group: u32, request: &[u8], out: &mut Vec<u8>) -> Result<(), StoreError> {
        let request = parse_changes(request)?;
        read_change_page(&self.published.snapshot(group)?, request, out)
    }

    /// Scans the keys of the shard with id `group`, starting at the key `first`. Stops once it has
    /// seen `target_bytes` of live (unexpired) keys and values, or reaches `ROWS_MAX` or
    /// `BYTES_MAX`. May read from disk.
    ///
    /// Appends to `out` the number of live bytes, as a little-endian u32, and then the last key
    /// scanned. The caller continues after that key, or splits the shard there once it has counted
    /// enough bytes. Appends nothing if there are no keys, or if `first` is outside the shard.
    pub fn measure_live_bytes(
        &self,
        group: u32,
        first: &[u8],
        target_bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        size::measure_live_bytes(&self.published.snapshot(group)?, first, target_bytes, out)
    }

    /// Returns a Raft group's key range and the approximate size of its data on disk. Returns
    /// `None` if the group has not applied an entry or installed a snapshot on this node. Takes a
    /// few microseconds.
    pub fn key_range_and_size(&self, group: u32) -> Option<(KeyRange, u64)> {
        let descriptor = self.published.descriptor(group)?;
        let key_range = descriptor.key_range.clone();
        let rocksdb_key_prefix = descriptor.data_keyspace.id();
        let (from, end) = data_row_range(rocksdb_key_prefix, &key_range);
        Some((key_range, self.database.disk_bytes_in_range(&from, &end)))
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
    pub fn find_expired_keys(&self, group: u32, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let state = self.apply_states.find(group);
        let state = state.ok_or(StoreError::WrongShard)?;
        expiry_search::find_expired_keys(&self.published, &state, group, out)
    }

    // Cross-shard transactions and snapshots.

    /// Returns the group's prepared and imported locks, as of the last write to RocksDB. Does no
    /// I/O.
    pub fn txn_locks(&self, group: u32) -> Vec<TxnLockInfo> {
        self.published.txn_locks(group).infos()
    }

    /// Adds the current state of `group` to a cross-shard snapshot, which is created if the id is
    /// new. That state stays readable even if the group is split or removed. Returns the locks on
    /// its keys.
    pub fn pin_cross_shard_snapshot(
        &self,
        snapshot_id: u64,
        group: u32,
    ) -> Result<Vec<TxnLockInfo>, StoreError> {
        let snapshot = self.published.snapshot(group)?;
        Ok(self.cross_shard.pin(snapshot_id, snapshot))
    }

    /// Returns one chunk of a lock's write set, as the snapshot's part of `coordinator` has it.
    pub fn pinned_write_set(
        &self,
        snapshot_id: u64,
        coordinator: u32,
        lock_id: &[u8],
        chunk_index: usize,
    ) -> Result<Vec<u8>, StoreError> {
        let lock_id = lock_id.try_into().map_err(|_| StoreError::SnapshotLost)?;
        let snapshot = self.cross_shard.part_for_group(snapshot_id, coordinator);
        let snapshot = snapshot.ok_or(StoreError::SnapshotLost)?;
        let txn_locks = &snapshot.descriptor().txn_locks;
        Ok(txn_locks
            .write_set_chunk(LockId(lock_id), chunk_index as u64)
            .encode())
    }

    /// Makes the snapshot's part of `group` show the writes in `chunk`, a result of
    /// `pinned_write_set`. The chunks of a lock must be passed in order.
    pub fn resolve_pinned_lock(
        &self,
        snapshot_id: u64,
        group: u32,
        chunk: &[u8],
    ) -> Result<(), StoreError> {
        self.cross_shard.resolve_lock(snapshot_id, group, chunk)
    }

    /// Releases a cross-shard snapshot. Unknown ids are ignored.
    pub fn close_cross_shard_snapshot(&self, snapshot_id: u64) {
        self.cross_shard.close(snapshot_id);
    }

    // Raft snapshots, merges and the removal of replicas.

    /// Starts an export of the group's applied state. Log entries whose effects are not yet written
    /// to RocksDB are not included. Returns `None` if the group has no state on this node.
    pub fn export(&self, group: u32) -> Option<Export> {
        self.read_snapshot(group).map(Export::new)
    }

    /// Like `export`, but reads the group's state from a cross-shard snapshot: a point-in-time view
    /// of several shards (groups). Returns `None` if this node does not hold that view of the
    /// group.
    pub fn export_cross_shard_snapshot(&self, snapshot_id: u64, group: u32) -> Option<Export> {
        self.cross_shard
            .part_for_group(snapshot_id, group)
            .map(Export::new)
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
        let mut batch = staged.write_batch(rows);
        self.flusher.count_write(&batch);
        self.database.write(batch.finish(), /* no_slowdown */ false)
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
    /// written. `log_base` is an encoded `LogBase`, the point at which the group's Raft log must
    /// now begin. It is stored until `delete_log_base`.
    ///
    /// After an error, call this again, because the old state may already be lost.
    pub fn install_state(
        &self,
        group: u32,
        staged: &StagedState,
        key_range: KeyRange,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        let descriptor = staged.descriptor(key_range);
        let mut writer = self.writer.lock();
        writer.replace_group(group, descriptor, applied, log_base)
    }

    /// Durably overwrites the group's stored applied position, and stores `log_base` as
    /// `install_state` does. Used when a backup is restored. The state in memory is not updated, so
    /// close the store afterwards.
    pub fn override_applied_position(
        &self,
        group: u32,
        applied: AppliedPosition,
        log_base: &[u8],
    ) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        // The group is missing if it has no applied state on this node.
        let descriptor = self.published.descriptor(group);
        let descriptor = descriptor.ok_or(StoreError::WrongShard)?;
        writer.write_state(group, &descriptor, applied, log_base)
    }

    /// Returns each stored `LogBase`, encoded, with its group. After a crash, the group's Raft log
    /// may not have been reset to it yet.
    pub fn pending_log_bases(&self) -> Result<Vec<(u32, Vec<u8>)>, StoreError> {
        let rows = read_metadata_rows(&self.database.db)?.into_iter();
        Ok(rows
            .filter_map(|(key, value)| Some((parse_log_base_key(&key)?, value)))
            .collect())
    }

    /// Deletes a log base once the group's Raft log has been durably reset to it. The deletion is
    /// not flushed, because handling a log base twice is harmless.
    pub fn delete_log_base(&self, group: u32) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut batch = WriteBatchBuilder::started();
        batch.delete(&METADATA_PREFIX, &log_base_key(group));
        self.database.write(batch.finish(), /* no_slowdown */ false)
    }

    /// Returns true if a row from an untrusted source, such as a received snapshot, is well-formed.
    /// `key` excludes the keyspace id.
    pub fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
        is_valid_row(key, value)
    }

    /// Deletes rows that no group owns any more, unless readers still need them. Cheap if there are
    /// none.
    pub fn collect_garbage(&self) -> Result<(), StoreError> {
        replace::collect_garbage(&self.published, &self.writer, &self.database, &self.flusher)
    }

    /// Returns the keyspaces into which to load one shard. Its client keys go into the data
    /// keyspace of `merged`. Set `is_meta_group` for the group that remains after the merge. The
    /// sessions and other per-group rows of any other shard go into a scratch keyspace, which the
    /// merged group does not use.
    ///
    /// Load a parent shard before the children that were split off from it. If the parent's state
    /// predates the split, it has stale copies of a child's keys. Staging the child deletes them,
    /// along with all other rows in `key_range`.
    pub fn stage_shard_for_merge(
        &self,
        merged: &StagedState,
        key_range: &KeyRange,
        is_meta_group: bool,
    ) -> Result<StagedState, StoreError> {
        let _writer = self.writer.lock();
        let (database, published) = (&self.database, &self.published);
        merge::stage_shard(database, published, merged, key_range, is_meta_group)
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
        self.install_state(group, merged, all_keys, applied, /* log_base */ &[])
    }

    /// Deletes the group's state, and writes a tombstone that bans `replica_id` and all lower ids
    /// from this node. The node can still rejoin the group, because it then gets a higher replica
    /// id. Both changes are durable on return. Call `finish_removal` after deleting the log. After
    /// an error, call `remove` again.
    pub fn remove(&self, group: u32, replica_id: u64) -> Result<(), StoreError> {
        let (writer, states) = (&mut self.writer.lock(), &self.apply_states);
        removal::remove(writer, states, &self.published, group, replica_id)
    }

    /// Durably records that the group's log is deleted. From then on, a new replica of the group
    /// may be created.
    pub fn finish_removal(&self, group: u32) -> Result<(), StoreError> {
        removal::finish_removal(&mut self.writer.lock(), &self.published, group)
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

    // Consistency checks.

    /// Returns the group's applied position and a digest of 24 hexadecimal digits, which is equal
    /// on all replicas at that position. Without a valid `CachedDigest`, this reads every row of
    /// the group, possibly from disk. Log entries whose effects are not yet written to RocksDB are
    /// not included. A group without state on this node yields the default position and an empty
    /// string.
    pub fn digest(&self, group: u32) -> Result<(AppliedPosition, String), StoreError> {
        self.digests.digest(&self.published, group)
    }

    /// Starts a digest of the group's applied state, which replaces any earlier one of the group.
    /// Later writes do not affect it. Returns the applied index that it describes, or 0 if the
    /// group has no state on this node. Does no I/O.
    pub fn start_digest(&self, group: u32) -> u64 {
        let export = self.export(group);
        export.map_or(0, |export| self.digests.start(group, export))
    }

    pub fn started_digest(&self, group: u32) -> Option<IncrementalDigest> {
        self.digests.started(group)
    }

    /// Releases the RocksDB snapshot of the group's digest, if one was started.
    pub fn stop_digest(&self, group: u32) {
        self.digests.stop(group);
    }

    /// Fault injection: flips a bit of a key's value, durably and without a log entry. Returns
    /// false if the group has no such key, or its value is empty.
    pub fn alter_value(&self, group: u32, key: &[u8]) -> Result<bool, StoreError> {
        self.writer.lock().alter_value(group, key)
    }
}
