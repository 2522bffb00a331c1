//! Tests reads, scans and status calls on several threads, while another thread applies records.
//!
//! Record n writes the value n to every key. The store's revision counts the puts, so a consistent
//! read at revision `n * KEY_COUNT` finds n in every key. A *snapshot* here is a RocksDB snapshot.

use std::sync::atomic::{AtomicBool, Ordering};

use eraft_core::store::{ReadSnapshot, Store, StoreError};

use crate::support::batches::{Batch, GROUP, ScanRequest};
use crate::support::stores::{MemoryRead, ReadResult, StoreHelpers, TestStore};

const KEY_COUNT: u64 = 20;
const RECORD_COUNT: u64 = 2000;
const RECORDS_PER_FLUSH: u64 = 500;

fn all_keys() -> Vec<[u8; 1]> {
    (0..KEY_COUNT as u8).map(|key| [key]).collect()
}

fn put_to_every_key(value: u64) -> Batch {
    let mut batch = Batch::new();
    for key in all_keys() {
        batch = batch.put(&key, &value.to_le_bytes());
    }
    batch
}

#[test]
fn a_nonblocking_write_does_not_wait_for_another_writer() {
    let db = TestStore::new();
    let store: &Store = db.store();
    let write = || store.write_all(&[GROUP], /* no_slowdown */ true);
    // `add_rows` takes its rows while it holds the writer lock.
    let mut rows = std::iter::from_fn(|| -> Option<(&[u8], &[u8])> {
        assert!(matches!(write(), Err(StoreError::Busy)));
        None
    });
    store
        .add_rows(&store.create_staged_state(), &mut rows)
        .unwrap();
    write().unwrap();
}

#[test]
fn concurrent_reads_see_whole_records_and_report_the_matching_revision() {
    let mut db = TestStore::new();
    db.apply(put_to_every_key(1));
    // Only encodes the remaining records. They are applied below, while the readers run.
    let records: Vec<_> = (2..=RECORD_COUNT)
        .map(|n| db.log_builder.record(&[put_to_every_key(n)]))
        .collect();
    let store: &Store = db.store();
    let done = &AtomicBool::new(false);

    std::thread::scope(|scope| {
        for reader in [read_latest, read_older_after_newer, scan_all] {
            scope.spawn(move || {
                let mut previous = 0;
                while !done.load(Ordering::Acquire) {
                    let record_number = check_consistent(reader(store));
                    assert!(record_number >= previous, "reads never go back in time");
                    previous = record_number;
                    store.status(); // Reading the statistics must be safe during an apply.
                }
            });
        }
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                check_read_without_snapshot(store);
            }
        });
        for record in &records {
            let applied_index = store.apply_records(record).index;
            if applied_index.is_multiple_of(RECORDS_PER_FLUSH) {
                store.flush().unwrap();
            }
        }
        done.store(true, Ordering::Release);
    });
    assert_eq!(store.applied(GROUP).index, RECORD_COUNT);
    assert_eq!(store.flushed_index(GROUP), RECORD_COUNT);
}

fn snapshot(store: &Store) -> ReadSnapshot {
    store.read_snapshot(GROUP).unwrap()
}

fn read_latest(store: &Store) -> ReadResult {
    let applied_revision = store.applied(GROUP).revision;
    let snapshot = snapshot(store);
    assert!(snapshot.revision() >= applied_revision);
    store.read_in_snapshot(&snapshot, &all_keys())
}

/// The read of the older snapshot must not see values that the read of the newer one has cached.
fn read_older_after_newer(store: &Store) -> ReadResult {
    // As in production, a read tries the caches and memtables before the disk.
    let read = |snapshot| {
        let from_memory = store.read_in_snapshot_memory_only(snapshot, &all_keys());
        from_memory.unwrap_or_else(|| store.read_in_snapshot(snapshot, &all_keys()))
    };
    let (older, newer) = (snapshot(store), snapshot(store));
    check_consistent(read(&newer));
    read(&older)
}

fn scan_all(store: &Store) -> ReadResult {
    let page = store.scan_group(GROUP, &ScanRequest::all_keys()).unwrap();
    ReadResult {
        revision: page.revision,
        entries: page.entries.into_iter().map(Some).collect(),
    }
}

/// Checks that all values come from the same record, and returns the number of that record.
fn check_consistent(ReadResult { revision, entries }: ReadResult) -> u64 {
    assert_eq!(
        revision % KEY_COUNT,
        0,
        "the read saw a partly applied record"
    );
    let record_number = revision / KEY_COUNT;
    assert_eq!(entries.len() as u64, KEY_COUNT);
    for entry in entries {
        assert_eq!(entry.unwrap().value.unwrap(), record_number.to_le_bytes());
    }
    record_number
}

/// `get_from_memory` reads the caches and memtables without a snapshot. If it finds the key, it
/// must return a value that was current during the call.
fn check_read_without_snapshot(store: &Store) {
    let last_record_number = || snapshot(store).revision() / KEY_COUNT;
    let before = last_record_number();
    if let MemoryRead::Found(value) = store.get_from_memory(GROUP, &all_keys()[0]) {
        let found = u64::from_le_bytes(value.try_into().unwrap());
        let after = last_record_number();
        assert!(
            (before..=after).contains(&found),
            "read the value {found}, expected {before}..={after}"
        );
    }
}
