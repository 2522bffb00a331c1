//! A scenario with two shard splits, which result in three Raft groups. It holds the log records of
//! each group, and the digest (a hash of the state) that the group had after each record.

use std::collections::BTreeMap;

use eraft_core::command::Split;
use eraft_core::engine::{EngineError, EngineHandle, Options};
use eraft_core::record::KIND_SPLIT;

use super::batches::{Batch, LogBuilder};
use super::engines::*;

/// The last log index of groups 1, 2 and 3. A new group continues from the index of its split
/// entry.
pub const LAST_INDEXES: [u64; 3] = [10, 13, 15];

pub struct SplitScenario {
    /// Keyed by group and log index.
    records: BTreeMap<(u32, u64), Vec<u8>>,
    /// Keyed like `records`. Filled in the first time that an index is reached.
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

fn put(key: &str) -> Batch {
    Batch::new().put(key.as_bytes(), &[7; 300])
}

impl SplitScenario {
    /// Builds the scenario. Group 1 splits at `h` into group 2, which then splits at `p` into group
    /// 3.
    pub fn new(flushes: bool) -> SplitScenario {
        let mut records = BTreeMap::new();
        let mut write = |log: &mut LogBuilder, keys: &[&str]| {
            for key in keys {
                let record = log.record(&[put(key)]);
                records.insert((log.group, log.index), record);
            }
        };
        // Appends a split entry to `log`. Returns a builder for the log of the new `group`, and the
        // entry's record.
        let split = |log: &mut LogBuilder, group: u32, key: &str| {
            let payload = Split {
                group,
                key: key.into(),
                // The new group's Raft configuration, which the engine does not interpret.
                conf: b"members".to_vec(),
            };
            // A split entry holds no client commands.
            let record = log.raw_record(KIND_SPLIT, &payload.encode(), /* command count */ 0);
            // The new group's log continues at the same index and term.
            (LogBuilder { group, ..*log }, record)
        };
        let mut log1 = LogBuilder::default();
        write(&mut log1, &["a", "h", "p", "b", "i", "q"]);
        let (mut log2, first_split) = split(&mut log1, 2, "h");
        write(&mut log1, &["a", "c", "d"]);
        write(&mut log2, &["p", "j", "h"]);
        let (mut log3, second_split) = split(&mut log2, 3, "p");
        write(&mut log2, &["h", "k"]);
        write(&mut log3, &["p", "r", "s", "q"]);
        // The splits are entry 7 of group 1 and entry 11 of group 2.
        records.extend([((1, 7), first_split), ((2, 11), second_split)]);
        let scenario = SplitScenario {
            records,
            digests: BTreeMap::new(),
            flushes,
        };
        assert_eq!([log1.index, log2.index, log3.index], LAST_INDEXES);
        scenario
    }

    /// Runs the scenario from the engine's current state to the end. Stores in `acknowledged` the
    /// last index of each group that the WAL has reported as durable.
    pub fn run(
        &mut self,
        handle: &EngineHandle,
        acknowledged: &mut BTreeMap<u32, u64>,
    ) -> Result<(), EngineError> {
        loop {
            let mut is_done = true;
            for group in 1..=3 {
                // Groups 2 and 3 exist only once their split entry has been applied. Until then,
                // the engine has no key range for them.
                if group == 1 || handle.key_range_and_size(group)?.is_some() {
                    let has_advanced = self.advance(handle, group, acknowledged)?;
                    is_done &= !has_advanced;
                }
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// Submits and applies the group's next record. Returns false if no record is left.
    pub fn advance(
        &mut self,
        handle: &EngineHandle,
        group: u32,
        acknowledged: &mut BTreeMap<u32, u64>,
    ) -> Result<bool, EngineError> {
        let index = handle.applied(group)? + 1;
        let Some(record) = self.records.get(&(group, index)) else {
            return Ok(false);
        };
        // After a restart, the record may already be in the log.
        if handle.durable_log(group)?.last_index < index {
            handle.submit(record, /* Raft hard states to save */ Vec::new())?;
            // `submit` only queues the record. `start_wal_write` wakes the WAL's writer thread, if
            // there is one. Without threads, `run_until_idle` does the write.
            handle.start_wal_write()?;
            run_until_idle(handle);
            if let Some(failure) = handle.failure() {
                return Err(failure);
            }
            acknowledged.insert(group, index);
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
            handle.allow_compaction(group, index)?;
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
}
