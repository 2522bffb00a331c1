//! Reads, scans and status calls on several threads while another thread applies records (Raft log
//! entries).

use std::sync::atomic::{AtomicBool, Ordering};

use eraft_core::store::{CachedRead, ReadSnapshot, ReadTier, Store};

use crate::support::batches::{
    Batch, Entry, GROUP, ScanRequest, decode_read_result, decode_scan_page, encode_read_batch,
    parse_records,
};
use crate::support::stores::{TestStore, WITHOUT_RESULTS};

const KEYS: u8 = 20;
const RECORDS: u64 = 2000;

/// Record n writes the value n to every key. Each write takes one revision, so a consistent read at
/// revision `n * KEYS` finds n in every key.
#[test]
fn concurrent_reads_see_whole_records_and_report_the_matching_revision() {
    let mut db = TestStore::new();
    let batch = |n: u64| {
        (0..KEYS).fold(Batch::new(), |batch, key| {
            batch.put(&[key], &n.to_le_bytes())
        })
    };
    let records: Vec<_> = (1..=RECORDS).map(|n| db.log.record(&[batch(n)])).collect();
    let done = AtomicBool::new(false);
    let store = db.store();
    let apply = |record| {
        store
            .apply(
                GROUP,
                &mut parse_records(record),
                WITHOUT_RESULTS,
                &mut Vec::new(),
            )
            .unwrap();
    };
    apply(&records[0]); // A group cannot be read until it has applied a record.
    std::thread::scope(|scope| {
        for reader in [read, read_twice, scan] {
            let done = &done;
            scope.spawn(move || {
                let mut last = 0;
                while !done.load(Ordering::Acquire) {
                    let (revision, entries) = reader(store);
                    let record = check_consistent(revision, &entries);
                    assert!(record >= last, "reads never go back in time");
                    last = record;
                    store.status(); // Only checks that the call is safe during an apply.
                }
            });
        }
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                check_cached_read(store);
            }
        });
        for (n, record) in records.iter().enumerate().skip(1) {
            apply(record);
            if n % 500 == 499 {
                store.flush().unwrap();
            }
        }
        done.store(true, Ordering::Release);
    });
    assert_eq!(store.applied(GROUP).index, RECORDS);
    assert_eq!(store.flushed_index(GROUP), RECORDS);
}

/// Checks that a cached read (from memory only, without a snapshot) returns a record number between
/// those of two read snapshots, one taken before it and one after.
fn check_cached_read(store: &Store) {
    let current_record = || store.read_snapshot(GROUP).unwrap().revision() / u64::from(KEYS);
    let (before, mut value) = (current_record(), Vec::new());
    if store.get_cached(GROUP, /* key */ &[0], &mut value).unwrap() == CachedRead::Found {
        let found = u64::from_le_bytes(value.try_into().unwrap());
        assert!(
            (before..=current_record()).contains(&found),
            "{found}, {before}"
        );
    }
}

fn read(store: &Store) -> (u64, Vec<Entry>) {
    let before = store.applied(GROUP).revision;
    let snapshot = store.read_snapshot(GROUP).unwrap();
    assert!(snapshot.revision() >= before);
    read_from_snapshot(store, &snapshot, ReadTier::All)
}

/// Reads from a newer snapshot and then from an older one. The older read must not see values that
/// the newer one has cached.
fn read_twice(store: &Store) -> (u64, Vec<Entry>) {
    let older = store.read_snapshot(GROUP).unwrap();
    let (revision, entries) = read_from_snapshot(
        store,
        &store.read_snapshot(GROUP).unwrap(),
        ReadTier::Memory,
    );
    check_consistent(revision, &entries);
    read_from_snapshot(store, &older, ReadTier::Memory)
}

fn read_from_snapshot(store: &Store, snapshot: &ReadSnapshot, tier: ReadTier) -> (u64, Vec<Entry>) {
    let keys: Vec<[u8; 1]> = (0..KEYS).map(|key| [key]).collect();
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let mut out = Vec::new();
    let batch = encode_read_batch(&keys, /* omit_values */ false);
    // `read` returns false if `tier` is `Memory` and a key is not cached. Then retry with disk
    // access.
    let is_served = store.read(snapshot, &batch, tier, &mut out).unwrap()
        || store
            .read(snapshot, &batch, ReadTier::All, &mut out)
            .unwrap();
    assert!(is_served);
    let (revision, entries) = decode_read_result(&out);
    (revision, entries.into_iter().flatten().collect())
}

fn scan(store: &Store) -> (u64, Vec<Entry>) {
    let mut out = Vec::new();
    store
        .scan(
            GROUP,
            // Scans all keys.
            &ScanRequest::default().encode(),
            // The clock only expires idle multi-page scans, so it does not matter here.
            /* now_ms */
            0,
            &mut out,
        )
        .unwrap();
    let page = decode_scan_page(&out);
    (page.revision, page.entries)
}

/// Checks that all entries come from the same record, and returns the number of that record.
fn check_consistent(revision: u64, entries: &[Entry]) -> u64 {
    let record = revision / u64::from(KEYS);
    assert_eq!(
        revision % u64::from(KEYS),
        0,
        "the read saw a partly applied record"
    );
    assert_eq!(
        entries.len(),
        if record == 0 { 0 } else { usize::from(KEYS) }
    );
    for entry in entries {
        assert_eq!(
            entry.value.as_deref(),
            Some(&record.to_le_bytes()[..]),
            "revision {revision}"
        );
    }
    record
}
