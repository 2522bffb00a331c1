//! Reads, scans and status calls on several threads while another thread applies records.

use std::sync::atomic::{AtomicBool, Ordering};

use eraft_core::store::{Peek, ReadView, Store, Tier};

use crate::support::batches::{
    Batch, Entry, GROUP, Scan, read_batch, read_result, scan_page, views,
};
use crate::support::stores::{BLIND, Machine};

const KEYS: u8 = 20;
const RECORDS: u64 = 2000;

/// Each record writes its number to every key and uses `KEYS` revisions. A read is consistent if
/// all values equal the record number that its revision implies.
#[test]
fn views_are_whole_and_know_their_revision() {
    let mut m = Machine::new();
    let batch = |n: u64| {
        (0..KEYS).fold(Batch::new(), |batch, key| {
            batch.put(&[key], &n.to_le_bytes())
        })
    };
    let records: Vec<_> = (1..=RECORDS).map(|n| m.log.record(&[batch(n)])).collect();
    let done = AtomicBool::new(false);
    let store = m.store();
    let apply = |record| {
        store
            .apply(GROUP, &mut views(record), BLIND, &mut Vec::new())
            .unwrap();
    };
    apply(&records[0]); // A group without state cannot be read.
    std::thread::scope(|scope| {
        for look in [read, read_twice, scan] {
            let done = &done;
            scope.spawn(move || {
                let mut last = 0;
                while !done.load(Ordering::Acquire) {
                    let (revision, entries) = look(store);
                    let record = check(revision, &entries);
                    assert!(record >= last, "reads never go back in time");
                    last = record;
                    store.status();
                }
            });
        }
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                peek(store);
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
    assert_eq!(store.flushed(GROUP), RECORDS);
}

/// Checks that a cached read returns a value between those of read snapshots taken before and after
/// it.
fn peek(store: &Store) {
    let record = || store.view(GROUP).unwrap().revision() / u64::from(KEYS);
    let (before, mut value) = (record(), Vec::new());
    if store.peek(GROUP, &[0], &mut value).unwrap() == Peek::Found {
        let found = u64::from_le_bytes(value.try_into().unwrap());
        assert!((before..=record()).contains(&found), "{found}, {before}");
    }
}

fn read(store: &Store) -> (u64, Vec<Entry>) {
    let before = store.applied(GROUP).revision;
    let view = store.view(GROUP).unwrap();
    assert!(view.revision() >= before);
    read_over(store, &view, Tier::All)
}

/// Reads from a newer snapshot and then from an older one. The older read must not see values that
/// the newer one has cached.
fn read_twice(store: &Store) -> (u64, Vec<Entry>) {
    let older = store.view(GROUP).unwrap();
    let (revision, entries) = read_over(store, &store.view(GROUP).unwrap(), Tier::Memory);
    check(revision, &entries);
    read_over(store, &older, Tier::Memory)
}

fn read_over(store: &Store, view: &ReadView, tier: Tier) -> (u64, Vec<Entry>) {
    let keys: Vec<[u8; 1]> = (0..KEYS).map(|key| [key]).collect();
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let mut out = Vec::new();
    let batch = read_batch(&keys, false);
    let found = store.read(view, &batch, tier, &mut out).unwrap()
        || store.read(view, &batch, Tier::All, &mut out).unwrap();
    assert!(found);
    let (revision, entries) = read_result(&out);
    (revision, entries.into_iter().flatten().collect())
}

fn scan(store: &Store) -> (u64, Vec<Entry>) {
    let mut out = Vec::new();
    store
        .scan(GROUP, &Scan::default().encode(), 0, &mut out)
        .unwrap();
    let page = scan_page(&out);
    (page.revision, page.entries)
}

/// Checks that all entries come from the same record, and returns the number of that record.
fn check(revision: u64, entries: &[Entry]) -> u64 {
    let record = revision / u64::from(KEYS);
    assert_eq!(revision % u64::from(KEYS), 0, "the read saw a partly applied record");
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
