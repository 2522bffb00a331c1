//! A scenario with two shard splits, which result in three Raft groups. It runs on an *engine*: a
//! node's write-ahead log (WAL) together with its RocksDB store. A *record* is an encoded log
//! entry, and a *digest* is a hash of a group's state.

use std::collections::BTreeMap;

use eraft_core::engine::{EngineError, EngineHandle, Options};
use eraft_core::record::KIND_SPLIT;

use super::batches::{Batch, LogBuilder, split_at};
use super::engines::*;

/// The last log index of groups 1, 2 and 3. A new group continues from the index of its split
/// entry.
pub const LAST_INDEXES: [u64; 3] = [10, 13, 15];

pub struct SplitScenario {
    /// Keyed by group and log index.
    records: BTreeMap<(u32, u64), Vec<u8>>,
    /// The digest that each group had when it first reached each index. Later visits to the index,
    /// such as after a crash, must produce the same digest.
    digests: BTreeMap<(u32, u64), String>,
    /// If true, the scenario flushes the store and compacts the log after every third entry.
    pub flushes: bool,
}

/// Returns options with small memtables, so that RocksDB flushes on its own during a test.
pub fn small_options(name: &str) -> Options {
    Options {
        segment_bytes: 8 * 1024,
        // The cache of recent log records.
        tail_bytes: 4 * 1024,
        // The maximum size of one WAL write.
        frame_bytes_max: 4 * 1024,
        memtable_bytes: 64 * 1024,
        ..memory_options(name)
    }
}

impl SplitScenario {
    /// Builds the scenario. Group 1 splits at `h` into group 2, which then splits at `p` into group
    /// 3.
    pub fn new(flushes: bool) -> SplitScenario {
        let mut scenario = SplitScenario {
            records: BTreeMap::new(),
            digests: BTreeMap::new(),
            flushes,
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

    fn add_puts(&mut self, log: &mut LogBuilder, keys: &[&str]) {
        for key in keys {
            let record = log.record(&[Batch::new().put(key.as_bytes(), &[7; 300])]);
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

    /// Runs the scenario from the engine's current state to the end. Sets `durable_indexes` to the
    /// last index of each group that the WAL has reported as durable.
    pub fn run(
        &mut self,
        handle: &EngineHandle,
        durable_indexes: &mut BTreeMap<u32, u64>,
    ) -> Result<(), EngineError> {
        loop {
            let mut is_done = true;
            for group in 1..=3 {
                // Groups 2 and 3 exist only once their split entry has been applied. Until then,
                // the engine has no key range for them.
                if group == 1 || handle.key_range_and_size(group)?.is_some() {
                    let has_advanced = self.advance(handle, group, durable_indexes)?;
                    is_done &= !has_advanced;
                }
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// Logs and applies the group's next record. Returns false if no record is left.
    pub fn advance(
        &mut self,
        handle: &EngineHandle,
        group: u32,
        durable_indexes: &mut BTreeMap<u32, u64>,
    ) -> Result<bool, EngineError> {
        let index = handle.applied(group)? + 1;
        let Some(record) = self.records.get(&(group, index)) else {
            return Ok(false);
        };
        // After a restart, the record may already be in the log.
        if handle.durable_log(group)?.last_index < index {
            let no_hard_state_changes = Vec::new();
            handle.submit(record, no_hard_state_changes)?;
            handle.start_wal_write()?;
            run_until_idle(handle);
            if let Some(failure) = handle.failure() {
                return Err(failure);
            }
            durable_indexes.insert(group, index);
        }
        handle.apply(group, index, /* want_results */ false)?;
        run_until_idle(handle);
        if handle.applied(group)? < index {
            return Err(handle
                .failure()
                .expect("the entry is applied unless the engine has failed"));
        }
        self.check_digest(handle, group)?;
        if self.flushes && index.is_multiple_of(3) {
            handle.flush()?;
            run_until_idle(handle);
            handle.allow_compaction(group, index)?; // Compacts the Raft log up to `index`.
            run_until_idle(handle);
        }
        Ok(true)
    }

    /// Checks that the group's digest equals the one seen earlier at the same index: the state must
    /// depend only on the log.
    pub fn check_digest(&mut self, handle: &EngineHandle, group: u32) -> Result<(), EngineError> {
        let (index, digest) = handle.digest(group)?;
        let expected = self.digests.entry((group, index)).or_insert(digest.clone());
        assert_eq!(*expected, digest, "group {group} after entry {index}");
        Ok(())
    }

    pub fn with_flushes() -> SplitScenario {
        SplitScenario::new(/* flushes */ true)
    }

    pub fn without_flushes() -> SplitScenario {
        SplitScenario::new(/* flushes */ false)
    }
}
