//! Checks the store against the reference model. Random records with every command and with
//! sessions are executed and written at random points, with crashes in between.

use eraft_core::command::verify_batch;
use eraft_core::store::{ApplyMode, StoreError, StoreLimits};
use proptest::prelude::*;

use crate::support::batches::{Batch, GROUP, Reply, Scan, replies, views};
use crate::support::drafts::{Draft, add, draft, scan};
use crate::support::model::{Model, range};
use crate::support::seeds;
use crate::support::stores::{self, Machine};

const LIMITS: fn() -> StoreLimits = || StoreLimits {
    sessions_max: 3,
    delete_range_keys_max: 4,
    ..StoreLimits::default()
};

#[derive(Clone, Debug)]
enum Step {
    /// Appends a record with these batches to the log, without executing it.
    Record(Vec<Draft>),
    /// Executes the pending records into the open apply batch.
    Evaluate,
    /// Writes the open apply batch. With `false`, the write fails.
    Write(bool),
    Flush,
    /// Crashes, and executes the lost records again, this many per call.
    Crash(usize),
    Scan(Scan),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::collection::vec(draft(), 1..4).prop_map(Step::Record),
        6 => Just(Step::Evaluate),
        3 => any::<bool>().prop_map(Step::Write),
        1 => Just(Step::Flush),
        2 => (1usize..4).prop_map(Step::Crash),
        2 => scan().prop_map(Step::Scan),
    ]
}

/// The store and the model, side by side.
struct Pair {
    machine: Machine,
    model: Model,
    /// All session ids in order of registration, including evicted ones.
    registered: Vec<u64>,
    /// The model's replies for each record.
    expected: Vec<Vec<Reply>>,
    /// The number of records executed. `written` counts those that are visible to reads.
    evaluated: usize,
    written: usize,
    /// True if the last store write failed.
    closed: bool,
}

impl Pair {
    fn new() -> Pair {
        let machine = Machine::with(LIMITS());
        let model = Model {
            limits: LIMITS(),
            ..Model::default()
        };
        Pair {
            machine,
            model,
            registered: Vec::new(),
            expected: Vec::new(),
            evaluated: 0,
            written: 0,
            closed: false,
        }
    }

    /// Builds a valid batch from `spec`, using the model's current sessions.
    fn batch(&self, draft: &Draft) -> Batch {
        let Draft::Of {
            session,
            ahead,
            unacknowledged,
            commands,
        } = draft
        else {
            return Batch::register();
        };
        let id = session
            .and_then(|nth| self.registered.iter().rev().nth(nth))
            .copied()
            .unwrap_or(0);
        let head = if id == 0 {
            Batch::new()
        } else {
            let last = self
                .model
                .sessions
                .get(&id)
                .map_or(0, |session| session.sequence);
            let sequence = last.saturating_add_signed(1 + ahead).max(1);
            Batch::of(id, sequence, (sequence - 1).saturating_sub(*unacknowledged))
        };
        commands.iter().fold(head, add)
    }

    fn record(&mut self, drafts: &[Draft]) {
        let mut revision = self.machine.log.next_revision;
        let mut batches = Vec::new();
        let mut expected = Vec::new();
        for draft in drafts {
            let batch = self.batch(draft);
            verify_batch(&batch.encode()).expect("a valid batch");
            if matches!(draft, Draft::Register) {
                self.registered.push(revision);
            }
            expected.push(self.model.apply_batch(&batch, revision));
            revision += u64::from(batch.count());
            batches.push(batch);
        }
        let record = self.machine.log.record(&batches);
        self.machine.records.push(record);
        self.expected.push(expected);
    }

    /// Executes the next `count` records, and compares every reply with the model's.
    fn evaluate(&mut self, count: usize) -> Result<(), TestCaseError> {
        let end = self.expected.len().min(self.evaluated + count);
        let bytes = self.machine.records[self.evaluated..end].concat();
        let mut results = Vec::new();
        // Follows the engine: try inline first, then in the mode that may read the disk. If the
        // store is still busy, retry the failed write.
        let inline = ApplyMode {
            results: true,
            no_slowdown: true,
        };
        let mut done = Err(StoreError::Busy);
        for mode in [inline, stores::WITH_RESULTS] {
            if done == Err(StoreError::Busy) {
                prop_assert!(results.is_empty());
                let store = self.machine.store();
                done = store.evaluate(GROUP, &mut views(&bytes), mode, &mut results);
            }
        }
        if done == Err(StoreError::Busy) {
            prop_assert!(self.closed, "the store is busy although no write has failed");
            self.write()?;
            return self.evaluate(count);
        }
        prop_assert_eq!(done.map(|evaluated| evaluated.index), Ok(end as u64));
        let found: Vec<_> = replies(&results)
            .into_iter()
            .map(|(_, replies)| replies)
            .collect();
        prop_assert_eq!(&found[..], &self.expected[self.evaluated..end]);
        self.evaluated = end;
        prop_assert_eq!(self.machine.applied().index, self.written as u64);
        Ok(())
    }

    fn write(&mut self) -> Result<(), TestCaseError> {
        let written = self.machine.store().write(GROUP, false);
        prop_assert_eq!(written, Ok(self.machine.applied()));
        (self.written, self.closed) = (self.evaluated, false);
        prop_assert_eq!(self.machine.applied().index, self.written as u64);
        Ok(())
    }

    fn refused_write(&mut self) -> Result<(), TestCaseError> {
        self.machine.disk.refuse_writes(1);
        let written = self.machine.store().write(GROUP, false);
        self.machine.disk.refuse_writes(0);
        let nothing_to_write = self.written == self.evaluated;
        prop_assert_eq!(written.is_ok(), nothing_to_write);
        self.closed = !nothing_to_write;
        prop_assert_eq!(self.machine.applied().index, self.written as u64);
        Ok(())
    }

    fn apply_all(&mut self) -> Result<(), TestCaseError> {
        self.evaluate(self.expected.len())?;
        self.write()
    }

    fn crash(&mut self, burst: usize) -> Result<(), TestCaseError> {
        self.machine.reopen();
        self.written = self.machine.applied().index as usize;
        (self.evaluated, self.closed) = (self.written, false);
        while self.evaluated < self.expected.len() {
            self.evaluate(burst)?;
        }
        Ok(())
    }

    fn scan(&self, scan: &Scan) -> Result<(), TestCaseError> {
        let mut wanted = range(&self.model.entries, &scan.first, &scan.end);
        if scan.reverse {
            wanted.reverse();
        }
        let page = self.machine.scan(scan);
        prop_assert_eq!(page.more, wanted.len() > scan.limit as usize);
        wanted.truncate(scan.limit as usize);
        prop_assert_eq!(
            page.keys(),
            wanted.iter().map(|key| &key[..]).collect::<Vec<_>>()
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

    fn check(&self) -> Result<(), TestCaseError> {
        let wanted: Vec<_> = self
            .model
            .entries
            .iter()
            .map(|(key, (revision, value))| (key.clone(), *revision, value.clone()))
            .collect();
        prop_assert_eq!(self.machine.entries(), wanted);
        prop_assert_eq!(
            self.machine.applied().revision,
            self.machine.log.next_revision - 1
        );
        prop_assert_eq!(
            self.machine.store().status().sessions,
            Some(self.model.sessions.len() as u64)
        );
        Ok(())
    }
}

proptest! {
    #![proptest_config(seeds::config(400))]

    #[test]
    fn the_store_does_what_the_model_does(steps in prop::collection::vec(step(), 1..40)) {
        let mut pair = Pair::new();
        for step in &steps {
            match step {
                Step::Record(drafts) => pair.record(drafts),
                Step::Evaluate => pair.evaluate(steps.len())?,
                Step::Write(false) => pair.refused_write()?,
                Step::Write(true) => pair.write()?,
                Step::Flush => pair.machine.store().flush().unwrap(),
                Step::Crash(burst) => pair.crash(*burst)?,
                Step::Scan(scan) => {
                    pair.apply_all()?;
                    pair.scan(scan)?;
                }
            }
        }
        pair.apply_all()?;
        pair.check()?;
        pair.crash(2)?;
        pair.write()?;
        pair.check()?;
    }
}
