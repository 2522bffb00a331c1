//! A test store with several groups, each with its own in-memory log.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::command::Split;
use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{Birth, MemoryDisk, Store, StoreError, StoreLimits, Tier};

use super::batches::{
    Batch, Entry, GROUP, Log, Page, Reply, Scan, read_batch, read_result, replies, scan_page, views,
};
use super::stores::{IDENTITY, PATH, WITH_RESULTS, options};

/// The log of one group. `records` holds the entries after index `base`.
pub struct Journal {
    pub base: u64,
    pub log: Log,
    pub records: Vec<Vec<u8>>,
}

pub struct Shards {
    pub disk: MemoryDisk,
    pub store: Option<Store>,
    pub journals: BTreeMap<u32, Journal>,
}

impl Shards {
    pub fn new() -> Shards {
        let disk = MemoryDisk::new().unwrap();
        let journal = Journal {
            base: 0,
            log: Log::default(),
            records: Vec::new(),
        };
        let mut shards = Shards {
            disk,
            store: None,
            journals: BTreeMap::from([(GROUP, journal)]),
        };
        shards.open();
        shards
    }

    fn open(&mut self) {
        let options = options(&self.disk, StoreLimits::default());
        self.store = Some(Store::open(Path::new(PATH), IDENTITY, options).unwrap());
    }

    pub fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    /// Applies one record with these batches, and returns their replies.
    pub fn apply(&mut self, group: u32, batches: &[Batch]) -> Vec<Reply> {
        let journal = self.journals.get_mut(&group).expect("a group");
        let record = journal.log.record(batches);
        journal.records.push(record);
        self.catch_up(group).pop().expect("one record").1
    }

    pub fn one(&mut self, group: u32, batch: Batch) -> Reply {
        self.apply(group, &[batch]).pop().unwrap()
    }

    /// Applies a split, and returns the child groups that it created.
    pub fn split(&mut self, group: u32, other: u32, key: &[u8]) -> Vec<Birth> {
        let split = Split {
            group: other,
            key: key.to_vec(),
            conf: b"members".to_vec(),
        };
        self.split_as(group, &split.encode())
    }

    pub fn split_as(&mut self, group: u32, payload: &[u8]) -> Vec<Birth> {
        let journal = self.journals.get_mut(&group).expect("a group");
        let record = journal.log.seal(KIND_SPLIT, payload, 0);
        journal.records.push(record);
        self.catch_up(group);
        self.adopt()
    }

    /// Creates a log for each child group that was created since the last call, and returns those
    /// children.
    pub fn adopt(&mut self) -> Vec<Birth> {
        let births = self.store().take_births();
        for birth in &births {
            let log = Log {
                group: birth.group,
                index: birth.applied.index,
                term: birth.applied.term,
                next_revision: birth.applied.revision + 1,
            };
            let journal = Journal {
                base: log.index,
                log,
                records: Vec::new(),
            };
            // A child that was lost in a crash is created again by replay, and keeps its log.
            self.journals.entry(birth.group).or_insert(journal);
        }
        births
    }

    /// Applies all unapplied records of the group, and returns their replies.
    pub fn catch_up(&mut self, group: u32) -> Vec<(u64, Vec<Reply>)> {
        let journal = &self.journals[&group];
        let mut results = Vec::new();
        loop {
            let applied = self.store().applied(group).index.max(journal.base);
            let bytes = journal.records[(applied - journal.base) as usize..].concat();
            if bytes.is_empty() {
                return replies(&results);
            }
            let records = &mut views(&bytes);
            let store = self.store();
            store
                .apply(group, records, WITH_RESULTS, &mut results)
                .unwrap();
        }
    }

    /// Simulates a crash: unflushed state is lost and replayed from the logs. A child whose state
    /// was lost is replayed after the split that creates it.
    pub fn crash(&mut self) {
        drop(self.store.take());
        self.open();
        let mut waiting: Vec<u32> = self.journals.keys().copied().collect();
        while !waiting.is_empty() {
            let before = waiting.len();
            waiting.retain(|group| {
                let is_here =
                    self.journals[group].base == 0 || self.store().place(*group).is_some();
                if is_here {
                    self.catch_up(*group);
                }
                !is_here
            });
            assert!(
                waiting.len() < before,
                "no split recreates the groups {waiting:?}"
            );
        }
        self.store().take_births();
    }

    pub fn read(&self, group: u32, keys: &[&[u8]]) -> Result<Vec<Option<Entry>>, StoreError> {
        let mut out = Vec::new();
        let view = self.store().view(group).unwrap();
        let batch = read_batch(keys, false);
        self.store().read(&view, &batch, Tier::All, &mut out)?;
        Ok(read_result(&out).1)
    }

    pub fn value(&self, group: u32, key: &[u8]) -> Option<Vec<u8>> {
        let entry = self.read(group, &[key]).unwrap().remove(0);
        entry.and_then(|entry| entry.value)
    }

    pub fn scan(&self, group: u32, scan: &Scan) -> Result<Page, StoreError> {
        let mut out = Vec::new();
        self.store().scan(group, &scan.encode(), 0, &mut out)?;
        Ok(scan_page(&out))
    }

    /// Returns all entries of the group, as (key, revision, value).
    pub fn entries(&self, group: u32) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
        let (scope, _) = self.store().place(group).expect("a state");
        let page = self.scan(
            group,
            &Scan {
                first: scope.start,
                end: scope.end,
                system: scope.system,
                ..Scan::default()
            },
        );
        let entries = page.unwrap().entries.into_iter();
        entries
            .map(|entry| (entry.key, entry.revision, entry.value.unwrap()))
            .collect()
    }
}
