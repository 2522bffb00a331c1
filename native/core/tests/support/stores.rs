//! A store on an in-memory disk, with a log for replay after a crash. Everything here uses one Raft
//! group, `GROUP`.

use std::path::Path;

use eraft_core::command::limits::{SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX};
use eraft_core::store::{
    AppliedPosition, MemoryDisk, ReadSnapshot, Store, StoreError, StoreLimits, StoreOptions,
};

use super::batches::{Batch, CommandResult, Entry, GROUP, LogBuilder, Page, Reply, ScanRequest};
pub use super::store_helpers::*;

/// Opaque bytes that a store saves when it is created, and checks whenever it is reopened.
pub const IDENTITY: &[u8] = b"a cluster and a node";

/// Replaces the cache and memtable sizes in `options` with small, fixed ones.
pub fn open_in_memory(disk: &MemoryDisk, options: StoreOptions) -> Store {
    let options = StoreOptions {
        cache_bytes: 1 << 20,
        memtable_bytes: 4 << 20,
        memory_disk: Some(disk.clone()),
        ..options
    };
    Store::open(Path::new("/store"), IDENTITY, options).unwrap()
}

pub struct TestStore {
    pub disk: MemoryDisk,
    options: StoreOptions,
    /// `None` only during `crash_and_reopen`.
    store: Option<Store>,
    /// Gives each new record its index and revisions.
    pub log_builder: LogBuilder,
    /// The records from `append_to_log`, which `crash_and_replay` applies again.
    pub log: Vec<Vec<u8>>,
}

/// Adds the methods that work on any `Store`, such as `try_apply_records` and `scan_group`.
impl StoreHelpers for TestStore {
    fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }
}

impl TestStore {
    pub fn new() -> TestStore {
        TestStore::with_options(StoreOptions::default())
    }

    pub fn with_limits(limits: StoreLimits) -> TestStore {
        TestStore::with_options(StoreOptions {
            limits,
            ..StoreOptions::default()
        })
    }

    pub fn with_options(options: StoreOptions) -> TestStore {
        let disk = MemoryDisk::new().unwrap();
        TestStore {
            store: Some(open_in_memory(&disk, options.clone())),
            disk,
            options,
            log_builder: LogBuilder::default(),
            log: Vec::new(),
        }
    }

    /// Appends a record to the log without applying it, and returns the record.
    pub fn append_to_log(&mut self, batches: &[Batch]) -> Vec<u8> {
        let record = self.log_builder.record(batches);
        self.log.push(record.clone());
        record
    }

    /// Appends a record to the log and applies it. Returns one reply per batch.
    pub fn apply_in_one_record(&mut self, batches: &[Batch]) -> Vec<Reply> {
        let record = self.append_to_log(batches);
        self.apply_rest_of_log(&record).remove(0)
    }

    /// Appends a record with one batch to the log, executes it, and writes its changes to RocksDB.
    pub fn apply(&mut self, batch: Batch) -> Reply {
        self.apply_in_one_record(&[batch]).remove(0)
    }

    /// Like `apply`, but returns only the part of the reply with each command's result.
    pub fn apply_for_results(&mut self, batch: Batch) -> Vec<CommandResult> {
        self.apply(batch).results
    }

    /// `records` must be the whole unapplied part of the log. Returns the replies of each record.
    fn apply_rest_of_log(&self, records: &[u8]) -> Vec<Vec<Reply>> {
        let outcome = self.try_apply_records(records, WITH_REPLIES).unwrap();
        let last_log_index = self.log_builder.index;
        assert_eq!(outcome.position.index, last_log_index);
        assert_eq!(outcome.position, self.applied());
        outcome.replies_by_record
    }

    /// Returns the index, term and last revision of the last applied record.
    pub fn applied(&self) -> AppliedPosition {
        self.store().applied(GROUP)
    }

    pub fn flush(&self) {
        self.store().flush().unwrap();
    }

    /// Reopens the store. It loses all changes since the last flush, because RocksDB's WAL is off.
    pub fn crash_and_reopen(&mut self) {
        drop(self.store.take());
        self.store = Some(open_in_memory(&self.disk, self.options.clone()));
        assert_eq!(self.applied().index, self.store().flushed_index(GROUP));
    }

    pub fn flush_and_reopen(&mut self) {
        self.flush();
        self.crash_and_reopen();
    }

    pub fn crash_and_replay(&mut self) {
        self.crash_and_reopen();
        let lost_records = &self.log[self.applied().index as usize..];
        if !lost_records.is_empty() {
            self.apply_rest_of_log(&lost_records.concat());
        }
    }

    /// Takes a RocksDB snapshot to read from.
    pub fn read_snapshot(&self) -> ReadSnapshot {
        self.store().read_snapshot(GROUP).unwrap()
    }

    /// Reads the current state. As in production, it tries the memtables and caches before the
    /// disk.
    pub fn read_latest(&self, keys: &[impl AsRef<[u8]>]) -> ReadResult {
        let snapshot = self.read_snapshot();
        self.read_in_snapshot_memory_only(&snapshot, keys)
            .unwrap_or_else(|| self.read_in_snapshot(&snapshot, keys))
    }

    pub fn value(&self, key: &[u8]) -> Option<Vec<u8>> {
        let entry = self.read_latest(&[key]).entries.remove(0)?;
        Some(entry.value.expect("the value fits into the response"))
    }

    pub fn revision_of(&self, key: &[u8]) -> Option<u64> {
        Some(self.read_latest(&[key]).entries.remove(0)?.revision)
    }

    /// Returns one page of a scan. The page is empty if no record has been applied, because the
    /// store does not know the group until then, and would reject the scan.
    pub fn scan(&self, scan: &ScanRequest) -> Page {
        match self.applied().index {
            0 => Page::default(),
            _ => self.try_scan(scan).unwrap(),
        }
    }

    pub fn try_scan(&self, scan: &ScanRequest) -> Result<Page, StoreError> {
        self.scan_group(GROUP, scan)
    }

    pub fn entries(&self) -> Vec<Entry> {
        let page = self.scan(&ScanRequest {
            limit: SCAN_PAGE_ENTRIES_MAX as u32,
            page_bytes: SCAN_PAGE_BYTES_MAX as u32,
            ..ScanRequest::default()
        });
        assert!(!page.has_more);
        page.entries
    }

    pub fn keys(&self) -> Vec<String> {
        self.entries().iter().map(Entry::key_text).collect()
    }

    /// Formats each entry as "key=value (revision n)".
    pub fn describe_contents(&self) -> Vec<String> {
        let format = |entry: &Entry| {
            let value = entry.value.as_ref().unwrap().escape_ascii();
            format!("{}={value} (revision {})", entry.key_text(), entry.revision)
        };
        self.entries().iter().map(format).collect()
    }

    /// Counts the client sessions, with which the store detects retried batches.
    pub fn session_count(&self) -> u64 {
        self.store().status().sessions.unwrap()
    }
}

/// Returns pseudo-random bytes that depend only on `seed`.
pub fn incompressible_bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed + 1;
    let next_byte = || {
        // A linear congruential generator.
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next_byte).take(length).collect()
}
