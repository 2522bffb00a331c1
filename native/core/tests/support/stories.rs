//! A store that is split twice, as one replica lives through it: the records of three groups, and their states after each.

use std::collections::BTreeMap;

use eraft_core::command::Split;
use eraft_core::engine::{Attachment, EngineError, Options};
use eraft_core::record::KIND_SPLIT;

use super::batches::{Batch, Log};
use super::engines::*;

/// The last entry of the groups 1 to 3.
pub const LASTS: [u64; 3] = [10, 13, 15];

pub struct Story {
    /// By group and index.
    records: BTreeMap<(u32, u64), Vec<u8>>,
    digests: BTreeMap<(u32, u64), String>,
    /// Flush and truncate now and then.
    pub flushes: bool,
}

/// Small memtables, so that RocksDB flushes by itself in the middle of things.
pub fn small(name: &str) -> Options {
    Options {
        segment_bytes: 8 * 1024,
        tail_bytes: 4 * 1024,
        frame_bytes_max: 4 * 1024,
        memtable_bytes: 64 * 1024,
        ..memory(name)
    }
}

fn put(key: &str) -> Batch {
    Batch::new().put(key.as_bytes(), &[7; 300])
}

impl Story {
    /// Group 1 parts with everything from `h` on, and that one with everything from `p` on.
    pub fn new(flushes: bool) -> Story {
        let mut records = BTreeMap::new();
        let mut write = |log: &mut Log, keys: &[&str]| {
            for key in keys {
                let record = log.record(&[put(key)]);
                records.insert((log.group, log.index), record);
            }
        };
        let split = |log: &mut Log, group: u32, key: &str| {
            let payload = Split {
                group,
                key: key.into(),
                conf: b"members".to_vec(),
            };
            let record = log.seal(KIND_SPLIT, &payload.encode(), 0);
            (Log { group, ..*log }, record)
        };
        let mut first = Log::default();
        write(&mut first, &["a", "h", "p", "b", "i", "q"]);
        let (mut second, record) = split(&mut first, 2, "h");
        write(&mut first, &["a", "c", "d"]);
        write(&mut second, &["p", "j", "h"]);
        let (mut third, other) = split(&mut second, 3, "p");
        write(&mut second, &["h", "k"]);
        write(&mut third, &["p", "r", "s", "q"]);
        records.extend([((1, 7), record), ((2, 11), other)]);
        let story = Story {
            records,
            digests: BTreeMap::new(),
            flushes,
        };
        assert_eq!([first.index, second.index, third.index], LASTS);
        story
    }

    /// Lives on from wherever the replica is, to the end. `told`: the last entry of each group that was acknowledged.
    pub fn live(
        &mut self,
        held: &Attachment,
        told: &mut BTreeMap<u32, u64>,
    ) -> Result<(), EngineError> {
        loop {
            let mut is_done = true;
            for group in 1..=3 {
                if group == 1 || held.place(group)?.is_some() {
                    is_done &= !self.advance(held, group, told)?;
                }
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// The next record of a group. False: there is none.
    pub fn advance(
        &mut self,
        held: &Attachment,
        group: u32,
        told: &mut BTreeMap<u32, u64>,
    ) -> Result<bool, EngineError> {
        let index = held.applied(group)? + 1;
        let Some(record) = self.records.get(&(group, index)) else {
            return Ok(false);
        };
        if held.durable(group)?.last_index < index {
            held.submit(record, Vec::new())?;
            held.write()?;
            settle(held);
            if let Some(failure) = held.failure() {
                return Err(failure);
            }
            told.insert(group, index);
        }
        held.apply(group, index, false)?;
        settle(held);
        if held.applied(group)? < index {
            return Err(held.failure().expect("it is applied, or has failed"));
        }
        self.check(held, group)?;
        if self.flushes && index.is_multiple_of(3) {
            held.flush()?;
            settle(held);
            held.truncate(group, index)?;
            settle(held);
        }
        Ok(true)
    }

    /// What a group has follows from its log alone, whatever has happened in between.
    pub fn check(&mut self, held: &Attachment, group: u32) -> Result<(), EngineError> {
        let (index, digest) = held.digest(group)?;
        let known = self.digests.entry((group, index)).or_insert(digest.clone());
        assert_eq!(*known, digest, "group {group} after entry {index}");
        Ok(())
    }
}
