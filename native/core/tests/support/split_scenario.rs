//! A scenario with two shard splits, which result in three Raft groups. It is a fixed workload of
//! puts in term 1, and runs on a storage engine in stepped mode.

use std::collections::BTreeMap;

use eraft_core::engine::EngineError;
use eraft_core::record::KIND_SPLIT;

use super::batches::{Batch, LogBuilder, split_at};
use super::test_engine::TestEngine;

/// The last log index of groups 1, 2 and 3. A child's log does not start at 1, but right after the
/// index of the split entry that created it.
pub const LAST_INDEXES: [u64; 3] = [10, 13, 15];

const ARBITRARY_VALUE: [u8; 300] = [7; 300];

pub struct SplitScenario {
    /// Keyed by group and log index.
    records: BTreeMap<(u32, u64), Vec<u8>>,
    /// The hash of each group's state when it first applied each index. Applying that index again,
    /// after a crash or on another engine, must produce the same hash.
    state_hashes: BTreeMap<(u32, u64), String>,
    /// If true, the scenario flushes the store and compacts the log after every third entry.
    should_flush: bool,
}

impl SplitScenario {
    pub fn with_flushes() -> SplitScenario {
        SplitScenario::new(/* should_flush */ true)
    }

    pub fn without_flushes() -> SplitScenario {
        SplitScenario::new(/* should_flush */ false)
    }

    /// Builds the scenario. Group 1 gives the keys >= "h" to group 2, which later gives the keys >=
    /// "p" to group 3.
    fn new(should_flush: bool) -> SplitScenario {
        let mut scenario = SplitScenario {
            records: BTreeMap::new(),
            state_hashes: BTreeMap::new(),
            should_flush,
        };
        let mut log1 = LogBuilder::default();
        scenario.add_puts(&mut log1, &["a", "h", "p", "b", "i", "q"]);
        let mut log2 = scenario.add_split(&mut log1, "h");
        scenario.add_puts(&mut log1, &["a", "c", "d"]);
        scenario.add_puts(&mut log2, &["p", "j", "h"]);
        let mut log3 = scenario.add_split(&mut log2, "p");
        scenario.add_puts(&mut log2, &["h", "k"]);
        scenario.add_puts(&mut log3, &["p", "r", "s", "q"]);
        assert_eq!([log1.index, log2.index, log3.index], LAST_INDEXES);
        scenario
    }

    /// Appends one record per key. A `LogBuilder` holds the index of the last record that it built.
    fn add_puts(&mut self, log: &mut LogBuilder, keys: &[&str]) {
        for key in keys {
            let record = log.record(&[Batch::new().put(key.as_bytes(), &ARBITRARY_VALUE)]);
            self.records.insert((log.group, log.index), record);
        }
    }

    /// Appends a split entry to the parent's log, and returns the log of the new group.
    fn add_split(&mut self, parent: &mut LogBuilder, key: &str) -> LogBuilder {
        let child = parent.group + 1;
        let split = split_at(key.as_bytes(), child);
        let record = parent.record_without_commands(KIND_SPLIT, &split.encode());
        self.records.insert((parent.group, parent.index), record);
        LogBuilder {
            group: child,
            ..*parent
        }
    }

    /// Runs the scenario from the engine's current state to the end. Keeps each group's last
    /// durable log index in `durable_indexes`, where the caller can read it even after an error.
    pub fn run(
        &mut self,
        engine: &TestEngine,
        durable_indexes: &mut BTreeMap<u32, u64>,
    ) -> Result<(), EngineError> {
        loop {
            let mut has_advanced = false;
            for group in 1..=3 {
                // Groups 2 and 3 exist only once their split entry has been applied. Until then,
                // the engine has no key range for them.
                if group == 1 || engine.key_range_and_size(group)?.is_some() {
                    has_advanced |= self.apply_next_record(engine, group, durable_indexes)?;
                }
            }
            if !has_advanced {
                return Ok(());
            }
        }
    }

    /// Writes the group's next record to the WAL, and applies it. Returns false if no record is
    /// left.
    pub fn apply_next_record(
        &mut self,
        engine: &TestEngine,
        group: u32,
        durable_indexes: &mut BTreeMap<u32, u64>,
    ) -> Result<bool, EngineError> {
        let index = engine.applied_index_for_group(group)? + 1;
        let Some(record) = self.records.get(&(group, index)) else {
            return Ok(false);
        };
        // After a restart, the record may already be in the log.
        if engine.durable_log(group)?.last_index < index {
            engine.submit_encoded(record)?;
            engine.start_wal_write()?;
            engine.run_until_idle();
            if let Some(failure) = engine.failure() {
                return Err(failure);
            }
            durable_indexes.insert(group, index);
        }
        // Starts to apply the record, without keeping the replies to its commands.
        engine.apply(
            group, index, /* want_results */ false, /* is_urgent */ true,
        )?;
        engine.run_until_idle();
        if engine.applied_index_for_group(group)? < index {
            return Err(engine
                .failure()
                .expect("the entry is applied unless the engine has failed"));
        }
        self.check_state_hash(engine, group)?;
        if self.should_flush && index.is_multiple_of(3) {
            engine.start_store_flush()?;
            engine.run_until_idle();
            engine.allow_compaction(group, index)?; // Compacts the Raft log up to `index`.
            engine.run_until_idle();
        }
        Ok(true)
    }

    /// Checks that the group's state hash equals the one seen earlier at the same index: the state
    /// must depend only on the log. The first call for an index only records the hash.
    pub fn check_state_hash(&mut self, engine: &TestEngine, group: u32) -> Result<(), EngineError> {
        let (applied, hash) = engine
            .try_with_store(|store| store.digests.digest(group))?
            .unwrap_or_default();
        let applied_index = applied.index;
        let expected = self
            .state_hashes
            .entry((group, applied_index))
            .or_insert(hash.clone());
        assert_eq!(*expected, hash, "group {group} after entry {applied_index}");
        Ok(())
    }
}
