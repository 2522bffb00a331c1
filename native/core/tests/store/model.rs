//! Checks the store against a reference model, with random log entries (*records*) and crashes.
//!
//! A record holds `Batch`es, each one client's list of commands. The store handles it in two steps.
//! *Executing* it computes its replies and buffers its changes in memory. *Writing* puts the
//! buffered changes into RocksDB, where reads see them.

use eraft_core::command::verify_batch;
use eraft_core::store::{ApplyMode, StoreError, StoreLimits};
use proptest::prelude::*;

use crate::support::batches::{Batch, GROUP, Reply, ScanRequest, decode_replies, parse_records};
use crate::support::model::{Model, keys_in_range};
use crate::support::seeds;
use crate::support::stores::{self, TestStore};
use crate::support::strategies::{BatchSpec, add_command, batch_spec, scan};

/// Limits that are small enough for random steps to reach.
const LIMITS: fn() -> StoreLimits = || StoreLimits {
    sessions_max: 3,
    delete_range_keys_max: 4,
    range_tombstone_keys_min: 2,
    ..StoreLimits::default()
};

#[derive(Clone, Debug)]
enum Step {
    /// Appends a record with these batches to the log, without executing it.
    Record(Vec<BatchSpec>),
    /// Executes the records that have not been executed yet.
    Execute,
    /// Writes the buffered changes to RocksDB.
    Write {
        succeeds: bool,
    },
    Flush,
    /// Crashes, and executes the lost records again.
    Crash {
        records_per_call: usize,
    },
    Scan(ScanRequest),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::collection::vec(batch_spec(), 1..4).prop_map(Step::Record),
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
    /// The ids of all client sessions, which deduplicate retried batches. They are in order of
    /// registration, and include evicted sessions.
    registered: Vec<u64>,
    /// The model's replies for each record.
    expected: Vec<Vec<Reply>>,
    /// The number of records executed.
    executed: usize,
    /// The number of records written to RocksDB, and so visible to reads.
    written: usize,
    /// True if the last store write failed.
    write_failed: bool,
}

impl Harness {
    fn new() -> Harness {
        let db = TestStore::with_limits(LIMITS());
        let model = Model {
            limits: LIMITS(),
            ..Model::default()
        };
        Harness {
            db,
            model,
            registered: Vec::new(),
            expected: Vec::new(),
            executed: 0,
            written: 0,
            write_failed: false,
        }
    }

    /// Builds a valid batch from `spec`, using the model's current sessions.
    fn batch(&self, spec: &BatchSpec) -> Batch {
        let BatchSpec::Commands {
            session,
            sequence_offset: offset,
            unacknowledged,
            commands,
        } = spec
        else {
            return Batch::register();
        };
        // `session` counts back from the newest session. Id 0 means no session.
        let id = session
            .and_then(|nth| self.registered.iter().rev().nth(nth))
            .copied()
            .unwrap_or(0);
        let empty_batch = if id == 0 {
            Batch::new()
        } else {
            let last = self
                .model
                .sessions
                .get(&id)
                .map_or(0, |session| session.sequence);
            // An offset of 0 gives the session's next batch, a negative one a duplicate, and a
            // positive one a gap.
            let sequence = last.saturating_add_signed(1 + offset).max(1);
            // The client still awaits the replies to the `unacknowledged` batches before this one.
            let acknowledged = (sequence - 1).saturating_sub(*unacknowledged);
            Batch::in_session(id, sequence, acknowledged)
        };
        commands.iter().fold(empty_batch, add_command)
    }

    fn append_record(&mut self, specs: &[BatchSpec]) {
        let mut revision = self.db.log.next_revision;
        let mut batches = Vec::new();
        let mut expected = Vec::new();
        for spec in specs {
            let batch = self.batch(spec);
            verify_batch(&batch.encode()).expect("a valid batch");
            if matches!(spec, BatchSpec::Register) {
                // A session's id is the revision (command number) of its registration.
                self.registered.push(revision);
            }
            expected.push(self.model.apply_batch(&batch, revision));
            revision += u64::from(batch.command_count());
            batches.push(batch);
        }
        let record = self.db.log.record(&batches);
        self.db.records.push(record);
        self.expected.push(expected);
    }

    /// Executes up to `count` further records, and compares every reply with the model's.
    fn execute(&mut self, count: usize) -> Result<(), TestCaseError> {
        let end = self.expected.len().min(self.executed + count);
        let bytes = self.db.records[self.executed..end].concat();
        let mut results = Vec::new();
        // Like the storage engine, first tries a mode that must not wait for a disk read or a write
        // stall. Then tries one that may wait. If the store is still busy, an earlier write has
        // failed and must be retried first.
        let non_blocking = ApplyMode {
            wants_results: true,
            no_slowdown: true,
        };
        let mut outcome = Err(StoreError::Busy);
        let blocking = stores::WITH_RESULTS;
        for mode in [non_blocking, blocking] {
            if outcome == Err(StoreError::Busy) {
                prop_assert!(results.is_empty());
                let store = self.db.store();
                outcome = store.execute(GROUP, &mut parse_records(&bytes), mode, &mut results);
            }
        }
        if outcome == Err(StoreError::Busy) {
            prop_assert!(
                self.write_failed,
                "the store is busy although no write has failed"
            );
            self.write()?;
            return self.execute(count);
        }
        prop_assert_eq!(outcome.map(|executed| executed.index), Ok(end as u64));
        let found: Vec<_> = decode_replies(&results)
            .into_iter()
            .map(|(_, replies)| replies)
            .collect();
        prop_assert_eq!(&found[..], &self.expected[self.executed..end]);
        self.executed = end;
        prop_assert_eq!(self.db.applied().index, self.written as u64);
        Ok(())
    }

    fn write(&mut self) -> Result<(), TestCaseError> {
        let written = self
            .db
            .store()
            .write(GROUP, /* fail on write stall */ false);
        prop_assert_eq!(written, Ok(self.db.applied()));
        (self.written, self.write_failed) = (self.executed, false);
        prop_assert_eq!(self.db.applied().index, self.written as u64);
        Ok(())
    }

    fn failed_write(&mut self) -> Result<(), TestCaseError> {
        self.db.disk.fail_next_writes(1);
        let written = self
            .db
            .store()
            .write(GROUP, /* fail on write stall */ false);
        // Cancels the injected failure, in case nothing was written.
        self.db.disk.fail_next_writes(0);
        let nothing_to_write = self.written == self.executed;
        prop_assert_eq!(written.is_ok(), nothing_to_write);
        self.write_failed = !nothing_to_write;
        prop_assert_eq!(self.db.applied().index, self.written as u64);
        Ok(())
    }

    fn apply_all(&mut self) -> Result<(), TestCaseError> {
        self.execute(self.expected.len())?;
        self.write()
    }

    fn crash(&mut self, records_per_call: usize) -> Result<(), TestCaseError> {
        // Reopens without a flush. The store does not use RocksDB's WAL, so unflushed writes are
        // lost.
        self.db.reopen();
        self.written = self.db.applied().index as usize;
        (self.executed, self.write_failed) = (self.written, false);
        while self.executed < self.expected.len() {
            self.execute(records_per_call)?;
        }
        Ok(())
    }

    fn scan(&self, scan: &ScanRequest) -> Result<(), TestCaseError> {
        let mut expected = keys_in_range(&self.model.entries, &scan.first, &scan.end);
        if scan.reverse {
            expected.reverse();
        }
        let page = self.db.scan(scan);
        prop_assert_eq!(page.more, expected.len() > scan.limit as usize);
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
    fn check(&self) -> Result<(), TestCaseError> {
        let expected: Vec<_> = self
            .model
            .entries
            .iter()
            .map(|(key, (revision, value))| (key.clone(), *revision, value.clone()))
            .collect();
        prop_assert_eq!(self.db.entries(), expected);
        prop_assert_eq!(self.db.applied().revision, self.db.log.next_revision - 1);
        prop_assert_eq!(
            self.db.store().status().sessions,
            Some(self.model.sessions.len() as u64)
        );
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
                Step::Record(specs) => harness.append_record(specs),
                // There are never more records than steps, so this executes all of them.
                Step::Execute => harness.execute(steps.len())?,
                Step::Write { succeeds: false } => harness.failed_write()?,
                Step::Write { succeeds: true } => harness.write()?,
                Step::Flush => harness.db.store().flush().unwrap(),
                Step::Crash { records_per_call } => harness.crash(*records_per_call)?,
                Step::Scan(scan) => {
                    harness.apply_all()?;
                    harness.scan(scan)?;
                }
            }
        }
        harness.apply_all()?;
        harness.check()?;
        harness.crash(/* records_per_call */ 2)?;
        harness.write()?;
        harness.check()?;
    }
}
