//! A store (the RocksDB state machine) on an in-memory disk, with a log for replay after a crash.
//!
//! A `Batch` holds the commands of one client request, and a record is an encoded log entry with
//! one or more batches. Each command gets a sequential number, its *revision*.

use std::path::Path;

use eraft_core::store::{
    AppliedPosition, ApplyMode, MemoryDisk, ReadTier, Store, StoreError, StoreLimits, StoreOptions,
};

use super::batches::{
    Batch, Entry, GROUP, LogBuilder, Page, Reply, ScanRequest, decode_read_result, decode_replies,
    decode_scan_page, encode_read_batch, parse_records,
};

pub const PATH: &str = "/store";
/// Identifies the owner of a store. The store treats it as opaque bytes.
pub const IDENTITY: &[u8] = b"a cluster and a replica";
/// Applies records and returns the replies to their batches. Waits if RocksDB stalls writes.
pub const WITH_RESULTS: ApplyMode = ApplyMode {
    wants_results: true,
    no_slowdown: false,
};
/// Like `WITH_RESULTS`, but returns no replies.
pub const WITHOUT_RESULTS: ApplyMode = ApplyMode {
    wants_results: false,
    no_slowdown: false,
};

/// Returns options with small caches and the given limits.
pub fn options(disk: &MemoryDisk, limits: StoreLimits) -> StoreOptions {
    StoreOptions {
        cache_bytes: 1 << 20,
        memtable_bytes: 4 << 20,
        memory_disk: Some(disk.clone()),
        limits,
        ..StoreOptions::default()
    }
}

/// A store that can simulate a crash: flushed state survives, and the remaining records are
/// replayed from the log.
pub struct TestStore {
    pub disk: MemoryDisk,
    pub limits: StoreLimits,
    /// `None` only during `reopen`.
    pub store: Option<Store>,
    /// Builds the next record, and tracks its index and revision.
    pub log: LogBuilder,
    /// All records of the log.
    pub records: Vec<Vec<u8>>,
}

impl TestStore {
    pub fn new() -> TestStore {
        TestStore::with_limits(StoreLimits::default())
    }

    pub fn with_limits(limits: StoreLimits) -> TestStore {
        let disk = MemoryDisk::new().unwrap();
        let store = Store::open(Path::new(PATH), IDENTITY, options(&disk, limits)).unwrap();
        TestStore {
            disk,
            limits,
            store: Some(store),
            log: LogBuilder::default(),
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
        let mut applied = self.apply_from(self.records.len() - 1);
        let (_index, replies) = applied.pop().expect("one record");
        replies
    }

    /// Applies a record with a single batch, and returns its reply.
    pub fn apply_one(&mut self, batch: Batch) -> Reply {
        self.apply(&[batch]).pop().unwrap()
    }

    /// Applies `records[position..]` in one write. Returns each record's log index and replies.
    pub fn apply_from(&mut self, position: usize) -> Vec<(u64, Vec<Reply>)> {
        let mut results = Vec::new();
        let bytes = self.records[position..].concat();
        let applied = self
            .store()
            .apply(
                GROUP,
                &mut parse_records(&bytes),
                WITH_RESULTS,
                &mut results,
            )
            .unwrap();
        assert_eq!(applied.index, self.log.index);
        assert_eq!(applied, self.store().applied(GROUP));
        decode_replies(&results)
    }

    /// Closes the store without a flush and reopens it, as after a crash.
    pub fn reopen(&mut self) {
        drop(self.store.take());
        let store =
            Store::open(Path::new(PATH), IDENTITY, options(&self.disk, self.limits)).unwrap();
        assert_eq!(store.applied(GROUP).index, store.flushed_index(GROUP));
        self.store = Some(store);
    }

    /// Simulates a crash, and replays the lost records in one write.
    pub fn crash_and_replay(&mut self) {
        self.reopen();
        let applied = self.applied();
        if applied.index < self.log.index {
            // Log indexes start at 1, so this is the position of the first unapplied record.
            self.apply_from(applied.index as usize);
        }
    }

    /// Returns the key's revision and value.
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

    /// Returns the store's revision and each key's entry. Tries RocksDB's caches first, then the
    /// disk.
    pub fn read(&self, keys: &[&[u8]]) -> (u64, Vec<Option<Entry>>) {
        let mut out = Vec::new();
        let snapshot = self.store().read_snapshot(GROUP).unwrap();
        let batch = encode_read_batch(keys, /* omit_values */ false);
        let mut read_from = |tier| {
            self.store()
                .read(&snapshot, &batch, tier, &mut out)
                .unwrap()
        };
        // `read` returns false if it would have to go to disk and `tier` does not allow that.
        assert!(read_from(ReadTier::Memory) || read_from(ReadTier::All));
        decode_read_result(&out)
    }

    /// Returns one page of a scan. The page is empty if the store has applied nothing.
    pub fn scan(&self, scan: &ScanRequest) -> Page {
        match self.applied().index {
            0 => Page::default(),
            _ => self.try_scan(scan, /* now_ms */ 0).unwrap(),
        }
    }

    /// Like `scan`, but returns errors. A scan keeps a RocksDB snapshot between its pages, and the
    /// store uses the current time, `now_ms`, to expire that snapshot.
    pub fn try_scan(&self, scan: &ScanRequest, now_ms: u64) -> Result<Page, StoreError> {
        let mut out = Vec::new();
        self.store().scan(GROUP, &scan.encode(), now_ms, &mut out)?;
        Ok(decode_scan_page(&out))
    }

    /// Returns all entries in key order, as (key, revision, value).
    pub fn entries(&self) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
        let page = self.scan(&ScanRequest {
            limit: 16_384,
            page_bytes: 4 << 20,
            ..ScanRequest::default()
        });
        assert!(!page.more);
        page.entries
            .into_iter()
            .map(|entry| (entry.key, entry.revision, entry.value.unwrap()))
            .collect()
    }

    pub fn applied(&self) -> AppliedPosition {
        self.store().applied(GROUP)
    }
}
