//! Drives a storage engine as the Raft code does. Methods act on the default Raft group, `GROUP`,
//! unless they take a group or its `LogBuilder`.
//!
//! By default the engine is in stepped mode, and each call of `step` does one unit of its
//! background work, such as one RocksDB write. The methods with `run` in their name call `step`,
//! and panic if the engine has threads. The `submit_...` and `start_...` methods may leave work for
//! later steps. `poll` does no work, and returns the status.

use std::cell::Cell;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use eraft_core::command::Split;
use eraft_core::engine::{Engine, EngineError, EngineHandle, GroupRecovery};
use eraft_core::record::KIND_SPLIT;
use eraft_core::store::KeyRange;
use eraft_core::wal::{GroupState, HardState};

use super::batches::{Batch, GROUP, LogBuilder};
use super::data_dirs::DataDir;
use super::waiting::HANG_TIMEOUT;

pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Batch {
    Batch::new().put(key.as_ref(), value.as_ref())
}

pub fn key(number: u64) -> String {
    format!("key-{number:04}")
}

pub fn value(number: u64) -> String {
    format!("value-{number}")
}

pub fn log_builder_for_group(group: u32) -> LogBuilder {
    LogBuilder {
        group,
        ..LogBuilder::default()
    }
}

/// Returns a builder for the entries that follow a log found on disk.
fn builder_that_continues(log: &GroupState) -> LogBuilder {
    // `term_runs` lists each term in the log with the index of its first entry.
    let last_term = log
        .term_runs
        .last()
        .map_or(log.compacted_term, |(_first_index, term)| *term);
    // Terms and revisions (which number the commands) start at 1, but an empty log may report 0.
    LogBuilder {
        group: log.group,
        index: log.last_index,
        term: last_term.max(log.hard_state.term).max(1),
        next_revision: log.next_revision.max(1),
    }
}

/// Lets the methods of `TestEngine` take either one batch or a list of them.
impl AsRef<[Batch]> for Batch {
    fn as_ref(&self) -> &[Batch] {
        std::slice::from_ref(self)
    }
}

/// The sequence number of a queued WAL write, for `is_durable`. It is not a log index.
pub type WalWrite = u64;

/// Whether the engine queues the result of each entry that it applies, for the test to take.
#[derive(Clone, Copy, PartialEq)]
pub enum ResultMode {
    KeepResults,
    DiscardResults,
}

/// Where the engine executes or applies the entries that a call asked for.
#[derive(Debug, PartialEq)]
pub enum Work {
    DoneOnCallingThread,
    QueuedForApplyThread,
}

impl Work {
    fn from_is_done(is_done: bool) -> Work {
        if is_done {
            Work::DoneOnCallingThread
        } else {
            Work::QueuedForApplyThread
        }
    }
}

/// Dereferences to `EngineHandle`, so it also has the engine's own methods, such as `step`.
pub struct TestEngine {
    handle: EngineHandle,
    /// Encodes the entries of `GROUP`, and remembers the index and term of the last one.
    log_builder: LogBuilder,
    pub dir: DataDir,
    /// A background request, such as a read from disk, has an id that its response repeats.
    pub(super) next_request_id: Cell<u32>,
    /// Receives a message when a background thread reports progress.
    notifications: Receiver<()>,
}

impl Deref for TestEngine {
    type Target = EngineHandle;

    fn deref(&self) -> &EngineHandle {
        &self.handle
    }
}

impl TestEngine {
    /// Opens an engine without threads in a new in-memory directory.
    pub fn in_memory() -> TestEngine {
        DataDir::in_memory().open()
    }

    /// Creates a new handle to an open engine. Each handle receives its own results, responses and
    /// progress notifications.
    pub fn attach(engine: Arc<Engine>, dir: &DataDir) -> Result<TestEngine, EngineError> {
        TestEngine::attach_with_callback(engine, dir, || ())
    }

    pub fn attach_with_callback(
        engine: Arc<Engine>,
        dir: &DataDir,
        on_notification: impl Fn() + Send + Sync + 'static,
    ) -> Result<TestEngine, EngineError> {
        let (sender, notifications) = channel();
        let notify = move || {
            let _ = sender.send(());
            on_notification();
        };
        let has_threads = !dir.options.stepped;
        let handle = EngineHandle::new(engine, has_threads.then(|| Box::new(notify) as _))?;
        let recovered = handle
            .engine()
            .recovered()
            .iter()
            .find(|state| state.log.group == GROUP);
        let log_builder = recovered.map_or_else(LogBuilder::default, |state| {
            builder_that_continues(&state.log)
        });
        Ok(TestEngine {
            handle,
            log_builder,
            dir: dir.clone(),
            next_request_id: Cell::new(1),
            notifications,
        })
    }

    pub fn second_handle(&self) -> TestEngine {
        TestEngine::attach(self.engine().clone(), &self.dir).unwrap()
    }

    /// Returns each Raft group's log and applied index, as found on disk when the engine opened.
    pub fn recovered_groups(&self) -> &[GroupRecovery] {
        self.engine().recovered()
    }

    /// Like `recovered_groups`, for an engine that has exactly one group.
    #[track_caller]
    pub fn recovered_state(&self) -> &GroupRecovery {
        let [only_group] = self.recovered_groups() else {
            panic!("expected one group: {:?}", self.recovered_groups())
        };
        only_group
    }

    /// Returns the index of the last entry that the test has submitted or the engine found on disk.
    pub fn last_log_index(&self) -> u64 {
        self.log_builder.index
    }

    /// Returns the revision that the next command will get. Revisions number the commands from 1.
    pub fn next_revision(&self) -> u64 {
        self.log_builder.next_revision
    }

    pub fn term_of_new_entries(&self) -> u64 {
        self.log_builder.term
    }

    pub fn set_term_of_new_entries(&mut self, term: u64) {
        self.log_builder.term = term;
    }

    pub fn set_next_index_and_revision(&mut self, index: u64, revision: u64) {
        self.log_builder.index = index - 1;
        self.log_builder.next_revision = revision;
    }

    /// Skips `count` log indexes, which makes the next entry invalid.
    pub fn leave_index_gap_before_next_entry(&mut self, count: u64) {
        self.log_builder.index += count;
    }

    /// Numbers new entries from where the log of `other` ends. Copies no entries.
    pub fn number_new_entries_after(&mut self, other: &TestEngine) {
        self.log_builder = other.log_builder;
    }

    /// Encodes an entry that holds no client commands, for `submit_encoded`.
    pub fn encode_next_entry_of_kind(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        self.log_builder.record_without_commands(kind, payload)
    }

    pub fn encode_next_split_entry(&mut self, split_key: &str, new_group: u32) -> Vec<u8> {
        split_entry(&mut self.log_builder, split_key, new_group)
    }

    /// Returns the last applied index that RocksDB has flushed to disk.
    pub fn flushed_index(&self) -> u64 {
        self.with_store(|store| store.flushed_index(GROUP)).unwrap()
    }

    pub fn applied_index_for_group(&self, group: u32) -> Result<u64, EngineError> {
        Ok(self.group_progress(group)?.applied)
    }

    /// Returns the revision of the group's last applied command.
    pub fn revision(&self, group: u32) -> Result<u64, EngineError> {
        Ok(self.group_progress(group)?.revision)
    }

    pub fn key_range_and_size(&self, group: u32) -> Result<Option<(KeyRange, u64)>, EngineError> {
        self.with_store(|store| store.key_range_and_size(group))
    }

    /// Returns the group and the replica id of each tombstone.
    pub fn tombstones(&self) -> Result<Vec<(u32, u64)>, EngineError> {
        self.with_store(|store| store.removed_replicas())
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index_for_group(GROUP).unwrap()
    }

    /// Returns the applied index and a hash of the state.
    pub fn state_hash(&self) -> (u64, String) {
        self.state_hash_for_group(GROUP)
    }

    pub fn state_hash_for_group(&self, group: u32) -> (u64, String) {
        let (applied, digest) = self
            .try_with_store(|store| store.digests.digest(group))
            .unwrap()
            .unwrap_or_default();
        (applied.index, digest)
    }

    pub fn key_range_for_group(&self, group: u32) -> Option<KeyRange> {
        self.key_range_and_size(group)
            .unwrap()
            .map(|(range, _size)| range)
    }

    /// Durably records that the node takes part in Raft, which tells it apart from a node with a
    /// new, empty disk. A node does this before it first votes or acknowledges an entry.
    pub fn mark_as_having_voted(&self) -> Result<(), EngineError> {
        self.mark_initialized()
    }

    pub fn is_marked_as_having_voted(&self) -> bool {
        !self.identity().unwrap().uninitialized
    }

    pub fn has_failed(&self) -> bool {
        self.poll().has_failed
    }

    /// Does the queued background work (WAL writes, applies, flushes, reads and snapshots), until
    /// none of it can make progress.
    pub fn run_until_idle(&self) {
        while self.step().expect("an open, stepped engine") {}
    }

    pub fn run_steps(&self, count: u32) {
        for _ in 0..count {
            self.step().unwrap();
        }
    }

    /// Blocks until `is_done`, which is checked after each notification from a background thread.
    /// Panics if no notification arrives within `HANG_TIMEOUT`.
    pub fn wait_until(&self, is_done: impl Fn() -> bool) {
        loop {
            // After a notification, the engine sends no further one until it is polled.
            self.poll();
            if is_done() {
                return;
            }
            self.wait_for_notification();
        }
    }

    pub fn wait_for_notification(&self) {
        self.notifications.recv_timeout(HANG_TIMEOUT).unwrap();
    }

    /// Waits for `is_done` if the engine has threads. A stepped engine instead runs until it is
    /// idle, without checking `is_done`.
    pub fn step_to_idle_or_wait_until(&self, is_done: impl Fn() -> bool) {
        if self.dir.options.stepped {
            self.run_until_idle()
        } else {
            self.wait_until(is_done)
        }
    }

    /// Queues encoded entries for the WAL.
    pub fn submit_encoded(&self, entries: &[u8]) -> Result<WalWrite, EngineError> {
        self.submit(entries, /* hard_states */ Vec::new())
    }

    /// Queues a new entry for the WAL. A rejected entry does not use up a log index.
    pub fn try_submit_entry(
        &mut self,
        batches: impl AsRef<[Batch]>,
    ) -> Result<WalWrite, EngineError> {
        let mut builder_copy = self.log_builder;
        let wal_write = self.submit_encoded(&builder_copy.record(batches.as_ref()))?;
        self.log_builder = builder_copy;
        Ok(wal_write)
    }

    /// Only queues the entry for the WAL. `append_durably` also waits for the write.
    pub fn submit_entry(&mut self, batches: impl AsRef<[Batch]>) -> WalWrite {
        self.try_submit_entry(batches).unwrap()
    }

    pub fn submit_entry_with_hard_state(
        &mut self,
        batch: Batch,
        hard_state: HardState,
    ) -> WalWrite {
        let entry = self.log_builder.record(&[batch]);
        self.submit(&entry, vec![(GROUP, hard_state)]).unwrap()
    }

    pub fn submit_hard_state(
        &self,
        group: u32,
        hard_state: HardState,
    ) -> Result<WalWrite, EngineError> {
        self.submit(/* entries */ &[], vec![(group, hard_state)])
    }

    /// Submits a vote for node 1, and makes `term` the term of new entries.
    pub fn submit_vote_in_term(&mut self, term: u64) -> Result<WalWrite, EngineError> {
        self.log_builder.term = term;
        self.submit_hard_state(
            GROUP,
            HardState {
                term,
                vote: std::num::NonZeroU64::new(1),
                commit: 0,
            },
        )
    }

    pub fn is_durable(&self, wal_write: WalWrite) -> bool {
        self.poll().durable_seq >= wal_write
    }

    pub fn wait_until_durable(&self, wal_write: WalWrite) {
        if !self.dir.options.stepped {
            // `submit` only queues a write. This call wakes the WAL thread to perform it.
            self.start_wal_write().unwrap();
        }
        self.step_to_idle_or_wait_until(|| self.is_durable(wal_write));
    }

    /// Adds an entry to the log, and waits for the WAL. Returns the entry's index.
    pub fn append_durably(&mut self, batches: impl AsRef<[Batch]>) -> u64 {
        let wal_write = self.submit_entry(batches);
        self.wait_until_durable(wal_write);
        self.log_builder.index
    }

    pub fn append_durably_for_group(&self, log: &mut LogBuilder, batches: impl AsRef<[Batch]>) {
        self.wait_until_durable(self.submit_encoded(&log.record(batches.as_ref())).unwrap());
    }

    /// Executes the entries at once if that is cheap, and otherwise hands them to the apply thread.
    pub fn start_execute_up_to(&self, last_index: u64) -> Work {
        Work::from_is_done(self.execute(GROUP, last_index).unwrap())
    }

    /// Applies the entries at once if that is cheap, and otherwise hands them to the apply thread.
    pub fn start_apply_up_to(&self, last_index: u64, mode: ResultMode) -> Work {
        self.try_start_apply_up_to(last_index, mode).unwrap()
    }

    pub fn try_start_apply_up_to(
        &self,
        last_index: u64,
        mode: ResultMode,
    ) -> Result<Work, EngineError> {
        let want_results = mode == ResultMode::KeepResults;
        self.apply(GROUP, last_index, want_results, /* is_urgent */ true)
            .map(Work::from_is_done)
    }

    /// Queues the entries for the apply thread without waking it. When the thread next runs, it can
    /// combine the queued entries of several groups in one RocksDB write. Returns
    /// `DoneOnCallingThread` only if the entries were already applied.
    pub fn queue_apply_for_group(&self, group: u32, last_index: u64) -> Work {
        let is_done = self.apply(
            group, last_index, /* want_results */ false, /* is_urgent */ false,
        );
        Work::from_is_done(is_done.unwrap())
    }

    fn apply_and_wait(&self, group: u32, last_index: u64) {
        self.apply(
            group, last_index, /* want_results */ false, /* is_urgent */ true,
        )
        .unwrap();
        let is_applied = || self.applied_index_for_group(group).unwrap() >= last_index;
        self.step_to_idle_or_wait_until(is_applied);
    }

    /// Unlike `start_apply_up_to`, waits for the entries to be applied.
    pub fn apply_up_to(&self, last_index: u64) {
        self.apply_and_wait(GROUP, last_index);
    }

    pub fn apply_whole_log(&self) {
        self.apply_and_wait(GROUP, self.last_log_index());
    }

    pub fn apply_whole_log_for_group(&self, log: &LogBuilder) {
        self.apply_and_wait(log.group, log.index);
    }

    pub fn append_and_apply(&mut self, batches: impl AsRef<[Batch]>) {
        self.append_durably(batches);
        self.apply_whole_log();
    }

    pub fn start_store_flush(&self) -> Result<(), EngineError> {
        self.flush()
    }

    pub fn run_store_flush(&self) {
        self.start_store_flush().unwrap();
        self.run_until_idle();
    }

    /// Lets the engine discard the log entries up to `last_index`, except those whose changes
    /// RocksDB has not flushed yet.
    pub fn run_log_compaction_up_to(&self, last_index: u64) {
        self.allow_compaction(GROUP, last_index).unwrap();
        self.run_until_idle();
    }

    /// Runs the maintenance that an engine with threads does once per second, which deletes the
    /// rows that no group owns. A stepped engine does it only on a request, such as for a flush.
    pub fn run_maintenance(&self) {
        self.run_store_flush();
    }

    pub fn set_clock_ms_and_run(&self, now_ms: u64) {
        self.set_now(now_ms).unwrap();
        self.run_until_idle();
    }

    /// Flushes RocksDB's memtables, and closes the engine.
    pub fn close(&self) {
        self.engine().close(/* flush */ true);
    }

    pub fn close_and_get_dir(self) -> DataDir {
        self.close();
        self.dir
    }

    pub fn close_without_flush(&self) {
        self.engine().close(/* flush */ false);
    }

    /// Simulates a power loss, which also closes the engine. `seed` selects the unsynced writes
    /// that are lost.
    pub fn cut_power(&self, seed: u64) {
        self.engine().crash(seed).unwrap();
    }

    pub fn restart(self) -> TestEngine {
        self.close();
        self.dir.open()
    }

    pub fn restart_after_power_loss(self, seed: u64) -> TestEngine {
        self.cut_power(seed);
        self.dir.open()
    }
}

/// Encodes the next entry of `log`: a split that gives `new_group` all keys >= `split_key`.
pub fn split_entry(log: &mut LogBuilder, split_key: &str, new_group: u32) -> Vec<u8> {
    let arbitrary_raft_conf = vec![1; 100];
    let split = Split {
        group: new_group,
        key: split_key.into(),
        conf: arbitrary_raft_conf,
    };
    log.record_without_commands(KIND_SPLIT, &split.encode())
}
