//! Checks the store against a reference model, with random records and crashes. In the code,
//! `Entry` and `entries` mean keys with their values and revisions, not log entries.

use eraft_core::command::parse_batch;
use eraft_core::store::{StoreError, StoreLimits};
use proptest::prelude::*;

use crate::support::batches::{Batch, Entry, Reply, ScanRequest};
use crate::support::model::{Model, keys_in_range};
use crate::support::seeds;
use crate::support::stores::{NONBLOCKING, StoreHelpers, TestStore, WITH_REPLIES};
use crate::support::strategies::{BatchSpec, add_command, batch_spec, scan};

/// Returns limits that are small enough for random steps to reach.
fn small_limits() -> StoreLimits {
    StoreLimits {
        sessions_max: 3,
        delete_range_keys_max: 4,
        // A range deletion of this many keys is written as a RocksDB range tombstone.
        range_tombstone_keys_min: 2,
        ..StoreLimits::default()
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends a record with these batches to the log, without executing it.
    AppendRecord(Vec<BatchSpec>),
    /// Executes the records that have not been executed yet.
    Execute,
    /// Writes the buffered changes to RocksDB.
    Write { succeeds: bool },
    /// Flushes the memtables. Only that makes changes survive a crash, as RocksDB's WAL is off.
    Flush,
    /// Crashes, and executes all unflushed records, passing the store `records_per_call` at a time.
    Crash { records_per_call: usize },
    /// Executes and writes all records, and then compares one page of a scan with the model.
    Scan(ScanRequest),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::collection::vec(batch_spec(), 1..4).prop_map(Step::AppendRecord),
        6 => Just(Step::Execute),
        3 => any::<bool>().prop_map(|succeeds| Step::Write { succeeds }),
        1 => Just(Step::Flush),
        2 => (1usize..4).prop_map(|records_per_call| Step::Crash { records_per_call }),
        2 => scan().prop_map(Step::Scan),
    ]
}

/// The store and the model, side by side.
struct Harness {
    db: TestStore,
    model: Model,
    /// The ids of all sessions ever opened, oldest first.
    session_ids: Vec<u64>,
    /// The model's replies for each record.
    expected_replies: Vec<Vec<Reply>>,
    /// The number of records executed.
    executed_count: usize,
    /// The number of records written to RocksDB, and so visible to reads.
    written_count: usize,
    /// True if the last store write failed.
    write_failed: bool,
}

impl Harness {
    fn new() -> Harness {
        let db = TestStore::with_limits(small_limits());
        let model = Model {
            limits: small_limits(),
            ..Model::default()
        };
        Harness {
            db,
            model,
            session_ids: Vec::new(),
            expected_replies: Vec::new(),
            executed_count: 0,
            written_count: 0,
            write_failed: false,
        }
    }

    /// Builds a valid batch from the random `spec`, by filling in a real session id and sequence
    /// number.
    fn build_batch(&self, spec: &BatchSpec) -> Batch {
        let BatchSpec::Commands {
            session: session_rank,
            sequence_offset,
            unacknowledged,
            commands,
        } = spec
        else {
            // The owner decides which session is evicted. This picks 1, 2 or none (0) arbitrarily.
            let owner = self.session_ids.last().map_or(0, |id| id % 3);
            return Batch::open_session_of(owner as i64);
        };
        let commands = commands.iter().fold(Batch::new(), add_command);
        let nth_newest_session = |n| self.session_ids.iter().rev().nth(n);
        let Some(&id) = session_rank.and_then(nth_newest_session) else {
            // The spec asks for no session, or for one that has not been opened.
            return commands;
        };
        // The model no longer has the session if it was evicted to stay within `sessions_max`.
        let next_sequence = self
            .model
            .sessions
            .get(&id)
            .map_or(0, |session| session.last_sequence)
            + 1;
        // A negative offset makes the batch a duplicate, and a positive one leaves a gap.
        let sequence = next_sequence.saturating_add_signed(*sequence_offset).max(1);
        // The client still awaits the replies to the `unacknowledged` batches before this one.
        let acknowledged = (sequence - 1).saturating_sub(*unacknowledged);
        Batch::in_session(id)
            .sequence(sequence)
            .acknowledging(acknowledged)
            .extend(commands)
    }

    fn append_record(&mut self, specs: &[BatchSpec]) {
        let mut revision = self.db.log_builder.next_revision;
        let mut batches = Vec::new();
        let mut expected = Vec::new();
        for spec in specs {
            let batch = self.build_batch(spec);
            parse_batch(&batch.encode()).expect("a valid batch");
            if matches!(spec, BatchSpec::OpenSession) {
                // A session's id is the revision of the command that opens it.
                self.session_ids.push(revision);
            }
            expected.push(self.model.apply_batch(&batch, revision));
            revision += u64::from(batch.command_count());
            batches.push(batch);
        }
        self.db.append_to_log(&batches);
        self.expected_replies.push(expected);
    }

    /// Executes up to `count` further records, and compares every reply with the model's.
    fn execute(&mut self, count: usize) -> Result<(), TestCaseError> {
        let end = self.db.log.len().min(self.executed_count + count);
        let records = self.db.log[self.executed_count..end].concat();
        // As in production, the first attempt returns `Busy` instead of waiting for the disk, and
        // the second one may wait. Both modes return replies.
        let mut outcome = self.db.execute_records(&records, NONBLOCKING);
        if outcome == Err(StoreError::Busy) {
            outcome = self.db.execute_records(&records, WITH_REPLIES);
        }
        // The store also returns `Busy` if it needs the changes of a write that has failed. That
        // write must be retried first.
        if outcome == Err(StoreError::Busy) {
            prop_assert!(
                self.write_failed,
                "the store is busy although no write has failed"
            );
            self.write()?;
            return self.execute(count);
        }
        let outcome = outcome.unwrap();
        prop_assert_eq!(outcome.position.index, end as u64);
        prop_assert_eq!(
            outcome.replies_by_record,
            &self.expected_replies[self.executed_count..end]
        );
        self.executed_count = end;
        prop_assert_eq!(self.db.applied().index, self.written_count as u64);
        Ok(())
    }

    fn write(&mut self) -> Result<(), TestCaseError> {
        let new_applied_position = self.db.write_buffered_changes();
        prop_assert_eq!(new_applied_position, Ok(self.db.applied()));
        (self.written_count, self.write_failed) = (self.executed_count, false);
        prop_assert_eq!(self.db.applied().index, self.written_count as u64);
        Ok(())
    }

    fn write_with_disk_error(&mut self) -> Result<(), TestCaseError> {
        self.db.disk.fail_next_writes(1);
        let written = self.db.write_buffered_changes();
        // Cancels the injected failure, in case nothing was written.
        self.db.disk.fail_next_writes(0);
        let nothing_to_write = self.written_count == self.executed_count;
        prop_assert_eq!(written.is_ok(), nothing_to_write);
        self.write_failed = !nothing_to_write;
        prop_assert_eq!(self.db.applied().index, self.written_count as u64);
        Ok(())
    }

    fn execute_all(&mut self) -> Result<(), TestCaseError> {
        self.execute(self.db.log.len())
    }

    fn execute_and_write_all(&mut self) -> Result<(), TestCaseError> {
        self.execute_all()?;
        self.write()
    }

    fn crash_and_reexecute(&mut self, records_per_call: usize) -> Result<(), TestCaseError> {
        self.db.crash_and_reopen(); // Loses all changes since the last flush.
        self.written_count = self.db.applied().index as usize;
        (self.executed_count, self.write_failed) = (self.written_count, false);
        while self.executed_count < self.db.log.len() {
            self.execute(records_per_call)?;
        }
        Ok(())
    }

    fn check_scan(&self, scan: &ScanRequest) -> Result<(), TestCaseError> {
        let mut expected = keys_in_range(&self.model.entries, &scan.first, &scan.end);
        if scan.reverse {
            expected.reverse();
        }
        let page = self.db.scan(scan);
        prop_assert_eq!(page.has_more, expected.len() > scan.limit as usize);
        expected.truncate(scan.limit as usize);
        prop_assert_eq!(
            page.keys(),
            expected.iter().map(|key| &key[..]).collect::<Vec<_>>()
        );
        for entry in &page.entries {
            let (revision, value) = &self.model.entries[&entry.key];
            prop_assert_eq!(entry.revision, *revision);
            prop_assert_eq!(
                entry.value.as_deref().unwrap(),
                if scan.keys_only { &[] } else { &value[..] }
            );
        }
        Ok(())
    }

    /// Compares the store's keys, revision and number of sessions with the model's.
    fn check_state(&self) -> Result<(), TestCaseError> {
        let expected: Vec<_> = self
            .model
            .entries
            .iter()
            .map(|(key, (revision, value))| Entry {
                key: key.clone(),
                revision: *revision,
                value: Some(value.clone()),
            })
            .collect();
        prop_assert_eq!(self.db.entries(), expected);
        prop_assert_eq!(
            self.db.applied().revision,
            self.db.log_builder.next_revision - 1
        );
        prop_assert_eq!(self.db.session_count(), self.model.sessions.len() as u64);
        Ok(())
    }
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 400))]

    #[test]
    fn the_store_matches_the_model_for_random_steps(steps in prop::collection::vec(step(), 1..40)) {
        let mut harness = Harness::new();
        for step in &steps {
            match step {
                Step::AppendRecord(specs) => harness.append_record(specs),
                Step::Execute => harness.execute_all()?,
                Step::Write { succeeds: false } => harness.write_with_disk_error()?,
                Step::Write { succeeds: true } => harness.write()?,
                Step::Flush => harness.db.flush(),
                Step::Crash { records_per_call } => {
                    harness.crash_and_reexecute(*records_per_call)?;
                }
                Step::Scan(scan) => {
                    harness.execute_and_write_all()?;
                    harness.check_scan(scan)?;
                }
            }
        }
        harness.execute_and_write_all()?;
        harness.check_state()?;
        harness.crash_and_reexecute(/* records_per_call */ 2)?;
        harness.write()?;
        harness.check_state()?;
    }
}
