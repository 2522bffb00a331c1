//! Cuts the power at every point of a workload. The storage engine must recover everything that it
//! reported as durable, and its store must match a prefix of the log. The last test fills the disk
//! instead of cutting the power.

use std::collections::BTreeMap;

use eraft_core::engine::{EngineError, ErrorCode, GroupRecovery, SavedUsers};
use eraft_core::sys::Fault;
use eraft_core::wal::HardState;

use crate::support::batches::{Batch, GROUP};
use crate::support::data_dirs::DataDir;
use crate::support::test_engine::ResultMode::{DiscardResults, KeepResults};
use crate::support::test_engine::{TestEngine, key, put, value};

const TERMS: u64 = 4;
const ENTRIES_PER_TERM: u64 = 10;
const PADDING_BYTES: usize = 700;

/// Runs the workload, and records what it submitted and what the engine reported before the power
/// loss.
#[derive(Default)]
struct Workload {
    /// A random id that the data directory gets when it is first opened.
    directory_id: Option<u64>,
    /// Before its first vote, a node sets a mark on disk, which distinguishes it from a new node.
    is_marked_as_having_voted: bool,
    wal_writes: Vec<WalWrite>,
    submitted_index: u64,
    durable_term: u64,
    durable_index: u64,
    applied_index: u64,
}

struct WalWrite {
    /// The WAL numbers its writes in the order of submission.
    seq: u64,
    term: u64,
    /// `None` for a vote.
    entry_index: Option<u64>,
}

/// Returns two client requests (`Batch`es) of two commands each. The padding makes the log span
/// several WAL segments.
fn commands_of_entry(index: u64) -> [Batch; 2] {
    [
        put(key(index), value(index)).put(b"last index", index.to_string().as_bytes()),
        put("padding", [index as u8; PADDING_BYTES])
            .append_to_value(b"all indexes", &[index as u8]),
    ]
}

fn expected_state_after(last_index: u64) -> BTreeMap<String, Option<Vec<u8>>> {
    let mut state = BTreeMap::from([("never written".into(), None)]);
    for index in 1..=last_index {
        state.insert(key(index), Some(value(index).into()));
        state.insert("last index".into(), Some(index.to_string().into()));
        state.insert("padding".into(), Some(vec![index as u8; PADDING_BYTES]));
        state.insert("all indexes".into(), Some((1..=index as u8).collect()));
    }
    state
}

fn new_dir() -> DataDir {
    // Some of the workload's RocksDB writes exceed 2,000 bytes, and so become background work.
    DataDir::in_memory()
        .with_small_wal_segments()
        .applying_on_the_apply_thread_above_bytes(2_000)
}

impl Workload {
    fn submit_vote(&mut self, engine: &mut TestEngine, term: u64) -> Result<(), EngineError> {
        let commit = engine.last_log_index();
        let seq = engine.submit_hard_state(
            GROUP,
            HardState {
                term,
                vote: std::num::NonZeroU64::new(1),
                commit,
            },
        )?;
        engine.set_term_of_new_entries(term);
        self.wal_writes.push(WalWrite {
            seq,
            term,
            entry_index: None,
        });
        Ok(())
    }

    fn submit_next_entry(&mut self, engine: &mut TestEngine) -> Result<(), EngineError> {
        let index = engine.last_log_index() + 1;
        let seq = engine.try_submit_entry(commands_of_entry(index))?;
        self.submitted_index = index;
        self.wal_writes.push(WalWrite {
            seq,
            term: engine.term_of_new_entries(),
            entry_index: Some(index),
        });
        Ok(())
    }

    /// Runs one step and records the progress. Returns false if the engine was idle.
    fn step(&mut self, engine: &TestEngine) -> Result<bool, EngineError> {
        let did_work = engine.step()?;
        let durable_seq = engine.poll().durable_seq;
        for write in self
            .wal_writes
            .iter()
            .filter(|write| write.seq <= durable_seq)
        {
            self.durable_term = write.term;
            self.durable_index = write.entry_index.unwrap_or(self.durable_index);
        }
        self.applied_index = engine.applied_index_for_group(GROUP)?;
        match engine.failure() {
            Some(failure) => Err(failure),
            None => Ok(did_work),
        }
    }

    fn run_until_idle(&mut self, engine: &TestEngine) -> Result<(), EngineError> {
        while self.step(engine)? {}
        Ok(())
    }

    fn run_term(&mut self, engine: &mut TestEngine, term: u64) -> Result<(), EngineError> {
        self.submit_vote(engine, term)?;
        for _ in 0..ENTRIES_PER_TERM {
            self.submit_next_entry(engine)?;
            // Applies every third entry together with those before it.
            if self.submitted_index.is_multiple_of(3) {
                self.run_until_idle(engine)?;
                // Alternates between keeping and discarding the replies to the commands.
                let mode = if self.submitted_index.is_multiple_of(2) {
                    KeepResults
                } else {
                    DiscardResults
                };
                engine.try_start_apply_up_to(self.durable_index, mode)?;
            }
        }
        self.run_until_idle(engine)?;
        engine.try_start_apply_up_to(self.durable_index, KeepResults)?;
        self.run_until_idle(engine)?;
        // Allows the engine to discard all applied log entries. It must nevertheless keep those
        // whose changes RocksDB has not flushed.
        engine.allow_compaction(GROUP, self.applied_index)?;
        self.run_until_idle(engine)
    }

    fn run(&mut self, dir: &DataDir) -> Result<(), EngineError> {
        let mut engine = dir.try_open()?;
        self.directory_id = Some(engine.identity()?.directory_id);
        engine.mark_as_having_voted()?;
        self.is_marked_as_having_voted = true;
        for term in 1..=TERMS {
            self.run_term(&mut engine, term)?;
            if term.is_multiple_of(2) {
                engine.start_store_flush()?;
                self.run_until_idle(&engine)?;
            }
        }
        engine.close();
        Ok(())
    }
}

fn assert_state_after(engine: &TestEngine, index: u64) {
    if index == 0 {
        return; // A group cannot be read before it has applied an entry.
    }
    let expected = expected_state_after(index);
    let found = engine
        .read_allowing_disk_io(&Vec::from_iter(expected.keys()))
        .values();
    assert_eq!(
        found,
        Vec::from_iter(expected.into_values()),
        "after entry {index}"
    );
}

fn assert_recovers(dir: &DataDir, workload: &Workload) {
    let mut engine = dir.open();
    if let Some(directory_id) = workload.directory_id {
        assert_eq!(engine.identity().unwrap().directory_id, directory_id);
    }
    if workload.is_marked_as_having_voted {
        assert!(engine.is_marked_as_having_voted());
    }
    if engine.recovered_groups().is_empty() {
        // The power failed before the Raft group's first write became durable.
        assert_eq!((workload.durable_term, workload.durable_index), (0, 0));
        return;
    }

    let GroupRecovery {
        log,
        applied,
        flushed: flushed_index,
        ..
    } = engine.recovered_state().clone(); // The state of the only group.
    assert!(
        log.hard_state.term >= workload.durable_term,
        "a vote was lost"
    );
    assert!((workload.durable_index..=workload.submitted_index).contains(&log.last_index));
    assert!((log.compacted_index..=log.last_index).contains(&flushed_index));
    // Only what RocksDB has flushed survives a restart. The rest is applied again from the log.
    assert_eq!(applied.index, flushed_index);
    assert_state_after(&engine, applied.index);

    engine.apply_whole_log();
    assert_eq!(engine.failure(), None);
    assert_state_after(&engine, log.last_index);

    // The recovered engine also accepts a new entry.
    let new_index = log.last_index + 1;
    let _replies = engine.append_and_apply_for_replies(commands_of_entry(new_index));
    assert_state_after(&engine, new_index);
    engine.close();
}

#[test]
fn the_workload_completes_and_compacts_the_log_without_faults() {
    let (dir, mut workload) = (new_dir(), Workload::default());
    workload.run(&dir).unwrap();

    let last_index = TERMS * ENTRIES_PER_TERM;
    assert_eq!(workload.durable_term, TERMS);
    assert_eq!(workload.durable_index, last_index);
    assert_eq!(workload.applied_index, last_index);
    let state = dir.open().recovered_state().clone();
    assert!(state.log.compacted_index > 0);
    assert_eq!(state.applied.index, last_index);
    let flushed_index = state.flushed;
    assert_eq!(flushed_index, last_index);
}

#[test]
fn a_power_loss_at_any_file_operation_loses_nothing_acknowledged() {
    let fault_free_dir = new_dir();
    Workload::default().run(&fault_free_dir).unwrap();
    for operation in 1..=fault_free_dir.file_system().operation_count() {
        println!("power loss at file operation {operation}");
        let (dir, mut workload) = (new_dir(), Workload::default());
        dir.file_system().fail_at(operation, Fault::PowerLoss);
        // The workload may succeed if the power fails during one of its last operations.
        let _ = workload.run(&dir);
        // The fault only makes file operations fail. This call discards some of the unsynced
        // writes, which the seed selects.
        dir.lose_unsynced_writes(/* seed */ operation);
        assert_recovers(&dir, &workload);
    }
}

/// Creates the users file and then overwrites it. Records the last revision that became durable.
fn save_two_user_tables(dir: &DataDir, durable: &mut Option<u64>) -> Result<(), EngineError> {
    let engine = dir.try_open()?;
    for revision in 1..=2 {
        let table = value(revision).into();
        engine.save_users(SavedUsers { revision, table })?;
        while engine.step()? {}
        *durable = engine.saved_users(|users| users.revision)?;
    }
    Ok(())
}

#[test]
fn a_power_loss_at_any_file_operation_leaves_the_users_file_absent_or_intact() {
    let (fault_free_dir, mut durable) = (new_dir(), None);
    save_two_user_tables(&fault_free_dir, &mut durable).unwrap();
    assert_eq!(durable, Some(2));
    for operation in 1..=fault_free_dir.file_system().operation_count() {
        println!("power loss at file operation {operation}");
        let (dir, mut durable) = (new_dir(), None);
        dir.file_system().fail_at(operation, Fault::PowerLoss);
        let _ = save_two_user_tables(&dir, &mut durable);
        dir.lose_unsynced_writes(/* seed */ operation);
        let recovered = dir.open().saved_users(SavedUsers::clone).unwrap();
        assert!(recovered.as_ref().map(|users| users.revision) >= durable);
        if let Some(SavedUsers { revision, table }) = recovered {
            assert_eq!(table, Vec::from(value(revision)));
        }
    }
}

#[test]
fn a_power_loss_between_any_two_steps_loses_nothing_acknowledged() {
    for step_count in 0..60 {
        println!("power loss after {step_count} steps");
        let mut engine = new_dir().open();
        let mut workload = Workload {
            directory_id: Some(engine.identity().unwrap().directory_id),
            ..Workload::default()
        };
        workload.submit_vote(&mut engine, /* term */ 1).unwrap();
        for step in 1..=step_count {
            workload.submit_next_entry(&mut engine).unwrap();
            workload.step(&engine).unwrap();
            // The intervals are arbitrary. They mix applies and flushes with the WAL writes.
            if step % 4 == 0 {
                engine.start_apply_up_to(workload.durable_index, DiscardResults);
            }
            if step % 10 == 0 {
                engine.start_store_flush().unwrap();
            }
        }
        engine.cut_power(/* seed */ step_count);
        // Cutting the power also closes the engine.
        assert_eq!(engine.failure().unwrap().code, ErrorCode::Closed);
        assert_recovers(&engine.dir, &workload);
    }
}

#[test]
fn entries_accepted_on_a_full_disk_become_durable_once_space_is_free() {
    let mut engine = new_dir().open();
    let files = engine.dir.file_system();
    files.set_capacity(Some(files.used_bytes() + 8 * 1024));
    let mut last_seq = 0;
    while !engine.poll().disk_full {
        assert!(engine.last_log_index() < 500, "the disk never became full");
        last_seq = engine.submit_entry(commands_of_entry(engine.last_log_index() + 1));
        engine.run_until_idle();
    }
    assert!(!engine.has_failed());
    // An entry that was durable before the disk filled up can still be applied and read.
    engine.apply_up_to(1);
    assert_eq!(engine.get(key(1)), Some(value(1)));

    files.set_capacity(None);
    engine.run_until_idle();
    assert!(!engine.poll().disk_full);
    assert_eq!(engine.poll().durable_seq, last_seq);
}
