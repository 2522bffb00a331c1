//! An in-memory store with a log from which it can be replayed.

use std::path::Path;

use eraft_core::store::{
    Applied, ApplyMode, MemoryDisk, Store, StoreError, StoreLimits, StoreOptions, Tier,
};

use super::batches::{
    Batch, Entry, GROUP, Log, Page, Reply, Scan, read_batch, read_result, replies, scan_page, views,
};

pub const PATH: &str = "/store";
pub const IDENTITY: &[u8] = b"a cluster and a replica";
pub const WITH_RESULTS: ApplyMode = ApplyMode {
    results: true,
    no_slowdown: false,
};
pub const BLIND: ApplyMode = ApplyMode {
    results: false,
    no_slowdown: false,
};

/// Returns options with small caches and the given limits.
pub fn options(disk: &MemoryDisk, limits: StoreLimits) -> StoreOptions {
    StoreOptions {
        cache_bytes: 1 << 20,
        memtable_bytes: 4 << 20,
        memory: Some(disk.clone()),
        limits,
        ..StoreOptions::default()
    }
}

/// A store that can simulate a crash: flushed state survives, and the remaining records are
/// replayed from the log.
pub struct Machine {
    pub disk: MemoryDisk,
    pub limits: StoreLimits,
    pub store: Option<Store>,
    pub log: Log,
    /// All records of the log.
    pub records: Vec<Vec<u8>>,
}

impl Machine {
    pub fn new() -> Machine {
        Machine::with(StoreLimits::default())
    }

    pub fn with(limits: StoreLimits) -> Machine {
        let disk = MemoryDisk::new().unwrap();
        let store = Store::open(Path::new(PATH), IDENTITY, options(&disk, limits)).unwrap();
        Machine {
            disk,
            limits,
            store: Some(store),
            log: Log::default(),
            records: Vec::new(),
        }
    }

    pub fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    /// Applies one record with these batches, and returns their replies.
    pub fn apply(&mut self, batches: &[Batch]) -> Vec<Reply> {
        let record = self.log.record(batches);
        self.records.push(record);
        self.apply_from(self.records.len() - 1)
            .pop()
            .expect("one record")
            .1
    }

    /// Applies a record with a single batch, and returns its reply.
    pub fn one(&mut self, batch: Batch) -> Reply {
        self.apply(&[batch]).pop().unwrap()
    }

    /// Applies the records from `position` to the end as one apply batch.
    pub fn apply_from(&mut self, position: usize) -> Vec<(u64, Vec<Reply>)> {
        let mut results = Vec::new();
        let bytes = self.records[position..].concat();
        let applied = self
            .store()
            .apply(GROUP, &mut views(&bytes), WITH_RESULTS, &mut results)
            .unwrap();
        assert_eq!(applied.index, self.log.index);
        assert_eq!(applied, self.store().applied(GROUP));
        replies(&results)
    }

    /// Closes the store without a flush and reopens it, as after a crash.
    pub fn reopen(&mut self) {
        drop(self.store.take());
        let store =
            Store::open(Path::new(PATH), IDENTITY, options(&self.disk, self.limits)).unwrap();
        assert_eq!(store.applied(GROUP).index, store.flushed(GROUP));
        self.store = Some(store);
    }

    /// Simulates a crash, and replays the lost records as one apply batch.
    pub fn crash(&mut self) {
        self.reopen();
        let applied = self.applied();
        if applied.index < self.log.index {
            self.apply_from(applied.index as usize);
        }
    }

    pub fn get(&self, key: &[u8]) -> Option<(u64, Vec<u8>)> {
        let (_, mut entries) = self.read(&[key]);
        entries
            .pop()
            .unwrap()
            .map(|entry| (entry.revision, entry.value.unwrap()))
    }

    pub fn value(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.get(key).map(|(_, value)| value)
    }

    pub fn read(&self, keys: &[&[u8]]) -> (u64, Vec<Option<Entry>>) {
        let mut out = Vec::new();
        let view = self.store().view(GROUP).unwrap();
        let batch = read_batch(keys, false);
        let mut look = |tier| self.store().read(&view, &batch, tier, &mut out).unwrap();
        assert!(look(Tier::Memory) || look(Tier::All));
        read_result(&out)
    }

    /// Returns one page. The page is empty if the store has applied nothing.
    pub fn scan(&self, scan: &Scan) -> Page {
        match self.applied().index {
            0 => Page::default(),
            _ => self.try_scan(scan, 0).unwrap(),
        }
    }

    pub fn try_scan(&self, scan: &Scan, now_ms: u64) -> Result<Page, StoreError> {
        let mut out = Vec::new();
        self.store().scan(GROUP, &scan.encode(), now_ms, &mut out)?;
        Ok(scan_page(&out))
    }

    /// Returns all entries in key order, as (key, revision, value).
    pub fn entries(&self) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
        let page = self.scan(&Scan {
            limit: 16_384,
            page_bytes: 4 << 20,
            ..Scan::default()
        });
        assert!(!page.more);
        page.entries
            .into_iter()
            .map(|entry| (entry.key, entry.revision, entry.value.unwrap()))
            .collect()
    }

    pub fn applied(&self) -> Applied {
        self.store().applied(GROUP)
    }
}
