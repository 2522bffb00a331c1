//! Drives a storage engine (a node's WAL and RocksDB store) as the Raft code does. Methods without
//! a group or log argument act on the default Raft group, `GROUP`.
//!
//! The content of a log entry is one or more batches of client commands. The engine *executes* a
//! committed entry by computing its changes and its replies in memory, and *applies* it by also
//! writing the changes to RocksDB.

use std::cell::Cell;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use eraft_core::command::Split;
use eraft_core::engine::{Engine, EngineError, EngineHandle, GroupRecovery};
use eraft_core::record::KIND_SPLIT;
use eraft_core::store::KeyRange;
use eraft_core::wal::HardState;

use super::batches::{Batch, GROUP, LogBuilder};
use super::data_dirs::DataDir;
use super::engines::run_until_idle;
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

pub fn incompressible_bytes(length: usize, seed: u64) -> Vec<u8> {
    // A linear congruential generator.
    let mut state = seed;
    let next_byte = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next_byte).take(length).collect()
}

pub fn empty_log_of(group: u32) -> LogBuilder {
    LogBuilder {
        group,
        ..LogBuilder::default()
    }
}

/// Lets the methods below take either one batch or a list of them.
impl AsRef<[Batch]> for Batch {
    fn as_ref(&self) -> &[Batch] {
        std::slice::from_ref(self)
    }
}

/// Where the engine executes or applies the entries that a call asked for.
#[derive(Debug, PartialEq)]
pub enum Work {
    DoneOnCallingThread,
    QueuedForApplyThread,
}

impl Work {
    fn new(is_done: bool) -> Work {
        if is_done {
            Work::DoneOnCallingThread
        } else {
            Work::QueuedForApplyThread
        }
    }
}

pub struct TestEngine {
    handle: EngineHandle,
    /// Encodes the entries of `GROUP`, and remembers the index and term of the last one.
    log_builder: LogBuilder,
    pub dir: DataDir,
    pub next_request_id: Cell<u32>,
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

    /// Creates a new handle to an open engine. Each handle has its own queues and notifications.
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
        // New entries continue the log that the engine found on disk.
        let mut log = LogBuilder::default();
        if let Some(found) = handle
            .recovered()
            .iter()
            .find(|found| found.log.group == GROUP)
        {
            log.index = found.log.last_index;
            let last_term = found
                .log
                .term_runs
                .last()
                .map_or(found.log.compacted_term, |(_first_index, term)| *term);
            log.term = last_term.max(found.log.hard_state.term).max(1);
            log.next_revision = found.log.next_revision.max(1);
        }
        Ok(TestEngine {
            handle,
            log_builder: log,
            dir: dir.clone(),
            next_request_id: Cell::new(1),
            notifications,
        })
    }

    pub fn second_handle(&self) -> TestEngine {
        TestEngine::attach(self.engine().clone(), &self.dir).unwrap()
    }

    /// Returns the state of every Raft group as it was found on disk.
    pub fn groups_at_open(&self) -> &[GroupRecovery] {
        self.recovered()
    }

    #[track_caller]
    pub fn state_at_open(&self) -> &GroupRecovery {
        let [only_group] = self.groups_at_open() else {
            panic!("expected one group: {:?}", self.groups_at_open())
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

    pub fn set_next_entry(&mut self, index: u64, revision: u64) {
        self.log_builder.index = index - 1;
        self.log_builder.next_revision = revision;
    }

    pub fn skip_log_indexes(&mut self, count: u64) {
        self.log_builder.index += count;
    }

    /// Makes the next entry of this engine follow the last entry of `other`.
    pub fn continue_log_of(&mut self, other: &TestEngine) {
        self.log_builder = other.log_builder;
    }

    /// Encodes an entry that holds no client commands, for `submit_encoded`.
    pub fn encode_next_entry(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        entry_of_kind(&mut self.log_builder, kind, payload)
    }

    pub fn encode_next_split_entry(&mut self, first_key: &str, new_group: u32) -> Vec<u8> {
        split_entry(&mut self.log_builder, first_key, new_group)
    }

    /// Returns the last applied index that RocksDB has flushed to disk.
    pub fn flushed_index(&self) -> u64 {
        self.flushed(GROUP).unwrap()
    }

    pub fn applied_index_of(&self, group: u32) -> Result<u64, EngineError> {
        self.applied(group)
    }

    pub fn applied_index(&self) -> u64 {
        self.applied(GROUP).unwrap()
    }

    /// Returns the applied index and a hash of the state.
    pub fn state_hash(&self) -> (u64, String) {
        self.state_hash_of(GROUP)
    }

    pub fn state_hash_of(&self, group: u32) -> (u64, String) {
        self.digest(group).unwrap()
    }

    pub fn key_range_of(&self, group: u32) -> Option<KeyRange> {
        self.key_range_and_size(group)
            .unwrap()
            .map(|(range, _size)| range)
    }

    /// Durably records that the node may have voted or acknowledged entries.
    pub fn mark_as_cluster_member(&self) -> Result<(), EngineError> {
        self.mark_initialized()
    }

    pub fn is_cluster_member(&self) -> bool {
        !self.identity().unwrap().uninitialized
    }

    pub fn has_failed(&self) -> bool {
        self.poll().failure_code != 0
    }

    pub fn run_until_idle(&self) {
        run_until_idle(self);
    }

    pub fn run_steps(&self, count: u32) {
        for _ in 0..count {
            self.step().unwrap();
        }
    }

    /// Checks `is_done` after each notification of progress. If the engine fails to send one, the
    /// test times out.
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

    /// Waits for `is_done` if the engine has threads. Otherwise runs the engine until it is idle.
    pub fn run_or_wait_until(&self, is_done: impl Fn() -> bool) {
        if self.dir.options.stepped {
            self.run_until_idle()
        } else {
            self.wait_until(is_done)
        }
    }

    /// Queues encoded entries for the WAL. Returns the write's sequence number, for `is_durable`.
    pub fn submit_encoded(&self, entries: &[u8]) -> Result<u64, EngineError> {
        self.submit(entries, /* hard_states */ Vec::new())
    }

    pub fn try_submit_entry(&mut self, batches: impl AsRef<[Batch]>) -> Result<u64, EngineError> {
        let mut extended_log = self.log_builder;
        let wal_write = self.submit_encoded(&extended_log.record(batches.as_ref()))?;
        self.log_builder = extended_log;
        Ok(wal_write)
    }

    pub fn submit_entry(&mut self, batches: impl AsRef<[Batch]>) -> u64 {
        self.try_submit_entry(batches).unwrap()
    }

    pub fn submit_entry_with_hard_state(&mut self, batch: Batch, hard_state: HardState) -> u64 {
        let entry = self.log_builder.record(&[batch]);
        self.submit(&entry, vec![(GROUP, hard_state)]).unwrap()
    }

    pub fn submit_hard_state(&self, group: u32, hard_state: HardState) -> Result<u64, EngineError> {
        self.submit(/* entries */ &[], vec![(group, hard_state)])
    }

    /// Submits a vote for node 1. Later entries have the same term.
    pub fn submit_vote_in_term(&mut self, term: u64) -> Result<u64, EngineError> {
        self.log_builder.term = term;
        self.submit_hard_state(
            GROUP,
            HardState {
                term,
                vote: 1,
                commit: 0,
            },
        )
    }

    pub fn is_durable(&self, wal_write: u64) -> bool {
        self.poll().durable_seq >= wal_write
    }

    pub fn wait_until_durable(&self, wal_write: u64) {
        if !self.dir.options.stepped {
            // Submitting a write does not wake the WAL thread.
            self.start_wal_write().unwrap();
        }
        self.run_or_wait_until(|| self.is_durable(wal_write));
    }

    /// Adds an entry to the log, and waits for the WAL. Returns the entry's index.
    pub fn append_durably(&mut self, batches: impl AsRef<[Batch]>) -> u64 {
        let wal_write = self.submit_entry(batches);
        self.wait_until_durable(wal_write);
        self.log_builder.index
    }

    pub fn append_durably_to(&self, log: &mut LogBuilder, batches: impl AsRef<[Batch]>) {
        self.wait_until_durable(self.submit_encoded(&log.record(batches.as_ref())).unwrap());
    }

    pub fn start_execute_up_to(&self, last_index: u64) -> Work {
        Work::new(self.execute(GROUP, last_index).unwrap())
    }

    pub fn start_apply_up_to(&self, last_index: u64) -> Work {
        self.try_start_apply_up_to(last_index).unwrap()
    }

    pub fn try_start_apply_up_to(&self, last_index: u64) -> Result<Work, EngineError> {
        self.start_apply_in(GROUP, last_index, /* want_results */ false)
    }

    pub fn start_apply_in(
        &self,
        group: u32,
        last_index: u64,
        want_results: bool,
    ) -> Result<Work, EngineError> {
        self.apply(group, last_index, want_results).map(Work::new)
    }

    /// Also makes the engine queue each entry's replies, for `take_entry_results`.
    pub fn start_apply_with_results_up_to(&self, last_index: u64) -> Result<Work, EngineError> {
        self.start_apply_in(GROUP, last_index, /* want_results */ true)
    }

    /// Like `start_apply_up_to`, but does not wake the apply thread, so that it can write the
    /// entries of several groups together.
    pub fn queue_apply_up_to(&self, group: u32, last_index: u64) -> Work {
        Work::new(
            self.apply_deferred(group, last_index, /* want_results */ false)
                .unwrap(),
        )
    }

    pub fn apply_up_to(&self, index: u64) {
        self.apply_whole_log_of(&LogBuilder {
            index,
            ..self.log_builder
        });
    }

    pub fn apply_whole_log(&self) {
        self.apply_whole_log_of(&self.log_builder);
    }

    pub fn apply_whole_log_of(&self, log: &LogBuilder) {
        self.apply(log.group, log.index, /* want_results */ false)
            .unwrap();
        self.run_or_wait_until(|| self.applied(log.group).unwrap() >= log.index);
    }

    pub fn append_and_apply(&mut self, batches: impl AsRef<[Batch]>) {
        self.append_durably(batches);
        self.apply_whole_log();
    }

    pub fn start_store_flush(&self) -> Result<(), EngineError> {
        self.flush()
    }

    pub fn flush_store_and_wait(&self) {
        self.start_store_flush().unwrap();
        self.run_until_idle();
    }

    /// The engine keeps the entries that RocksDB has not flushed yet.
    pub fn run_log_compaction_up_to(&self, last_index: u64) {
        self.allow_compaction(GROUP, last_index).unwrap();
        self.run_until_idle();
    }

    pub fn set_clock_ms_and_run(&self, now_ms: u64) {
        self.set_now(now_ms).unwrap();
        self.run_until_idle();
    }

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

    /// `seed` selects the unsynced writes that are lost.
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

/// Encodes the next entry of `log`: a split that moves the keys from `first_key` on to `new_group`.
pub fn split_entry(log: &mut LogBuilder, first_key: &str, new_group: u32) -> Vec<u8> {
    let arbitrary_raft_conf = vec![1; 100];
    let split = Split {
        group: new_group,
        key: first_key.into(),
        conf: arbitrary_raft_conf,
    };
    entry_of_kind(log, KIND_SPLIT, &split.encode())
}

/// Encodes the next entry of `log`, which holds no client commands.
fn entry_of_kind(log: &mut LogBuilder, kind: u8, payload: &[u8]) -> Vec<u8> {
    log.raw_record(kind, payload, /* command count */ 0)
}
