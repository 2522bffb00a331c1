//! Reads and scans: read snapshots (fixed views of the data), memory-only reads, paging, and pinned
//! scans, which read all their pages from one read snapshot.
//!
//! Each write takes the next revision, starting at 1. A decoded read result is the store's revision
//! and one entry per key; `Entry::some` takes a revision and a value.

use std::sync::Arc;

use eraft_core::command::limits;
use eraft_core::store::{CachedRead, ReadTier, StoreError};

use crate::support::batches::{
    self, Batch, Entry, GROUP, ScanRequest, decode_read_result, encode_read_batch,
};
use crate::support::stores::TestStore;

/// As the `snapshot` of a scan request, pins a new snapshot. The response has its id. The `now_ms`
/// argument of a scan serves only to expire idle pinned snapshots.
const PIN_NEW_SNAPSHOT: u64 = 1;
/// Lets a range deletion delete any number of keys.
const NO_LIMIT: i64 = -1;

fn store_with_keys(keys: u32) -> TestStore {
    let mut db = TestStore::new();
    for chunk in (0..keys).collect::<Vec<_>>().chunks(1000) {
        db.apply_one(
            chunk
                .iter()
                .fold(Batch::new(), |batch, n| batch.put(&key(*n), &[b'v'; 100])),
        );
    }
    db
}

fn key(n: u32) -> Vec<u8> {
    format!("key{n:06}").into_bytes()
}

#[test]
fn a_read_snapshot_does_not_see_later_writes() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"a", b"1").put(b"b", b"2"));
    let snapshot = db.store().read_snapshot(GROUP).unwrap();
    db.apply_one(Batch::new().put(b"a", b"3").delete(b"b"));
    let mut out = b"before".to_vec();
    // `read` returns true if it completed. With `ReadTier::Memory`, it gives up if it needs the
    // disk.
    assert!(
        db.store()
            .read(
                &snapshot,
                &encode_read_batch(&[b"a", b"b", b"c"], /* omit_values */ false),
                ReadTier::Memory,
                &mut out
            )
            .unwrap()
    );
    // A read appends to `out`, so its result starts after the 6 bytes of "before".
    let entries = vec![Entry::some(1, b"1"), Entry::some(2, b"2"), None];
    assert_eq!(decode_read_result(&out[6..]), (2, entries));
    assert_eq!(
        db.read(&[b"a", b"b"]),
        (4, vec![Entry::some(3, b"3"), None])
    );
}

#[test]
fn a_read_snapshot_outlives_its_store() {
    let mut db = store_with_keys(10);
    let snapshot = db.store().read_snapshot(GROUP).unwrap();
    // The thread becomes the store's only owner, so the store is dropped when the thread ends.
    let store = Arc::new(db.store.take().unwrap());
    let other = snapshot.clone();
    let reader = std::thread::spawn(move || {
        let mut out = Vec::new();
        store
            .read(
                &other,
                &encode_read_batch(&[&key(1)], /* omit_values */ false),
                ReadTier::All,
                &mut out,
            )
            .unwrap();
        let (_revision, entries) = decode_read_result(&out);
        entries.len()
    });
    assert_eq!(reader.join().unwrap(), 1);
    assert_eq!((snapshot.revision(), snapshot.group()), (10, GROUP));
}

#[test]
fn a_read_without_values_returns_only_revisions() {
    let db = store_with_keys(40);
    let keys: Vec<_> = (35..45).map(key).collect();
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let mut out = Vec::new();
    assert!(
        db.store()
            .read(
                &db.store().read_snapshot(GROUP).unwrap(),
                &encode_read_batch(&keys, /* omit_values */ true),
                ReadTier::All,
                &mut out
            )
            .unwrap()
    );
    let (_, entries) = decode_read_result(&out);
    let revisions: Vec<_> = entries
        .iter()
        .flatten()
        .map(|entry| entry.revision)
        .collect();
    assert_eq!(revisions, [36, 37, 38, 39, 40]);
    // The values come back empty. `None` would mean that a value did not fit in the reply.
    assert!(
        entries
            .iter()
            .flatten()
            .all(|entry| entry.value.as_deref() == Some(b""))
    );
    let (revision, none) = db.read(&[]);
    assert_eq!((revision, none.len()), (40, 0));
}

/// Nothing is cached after a restart. A memory-only read reports a miss and writes no output, and a
/// full read of the same snapshot succeeds.
#[test]
fn a_memory_only_read_misses_on_uncached_keys() {
    let mut db = store_with_keys(20_000);
    db.store().flush().unwrap();
    db.reopen();
    let many: Vec<_> = (0..100).map(|n| key(n * 150)).collect();
    let many: Vec<&[u8]> = many.iter().map(|key| &key[..]).collect();
    for keys in [&many[1..2], &many] {
        let snapshot = db.store().read_snapshot(GROUP).unwrap();
        let mut out = b"before".to_vec();
        let batch = encode_read_batch(keys, /* omit_values */ false);
        assert!(
            !db.store()
                .read(&snapshot, &batch, ReadTier::Memory, &mut out)
                .unwrap()
        );
        assert_eq!(out, b"before");
        assert_eq!(
            // `get_cached` is the memory-only read of a single key.
            db.store().get_cached(GROUP, keys[keys.len() - 1], &mut out),
            Ok(CachedRead::NotInMemory)
        );
        assert!(
            db.store()
                .read(&snapshot, &batch, ReadTier::All, &mut out)
                .unwrap()
        );
        let (_revision, entries) = decode_read_result(&out[6..]);
        assert!(entries.iter().all(Option::is_some));
        // The full read has filled the cache.
        let mut cached = Vec::new();
        assert!(
            db.store()
                .read(&snapshot, &batch, ReadTier::Memory, &mut cached)
                .unwrap()
        );
        assert_eq!(cached, out[6..]);
        drop(snapshot); // The snapshot keeps the database files open.
        db.reopen();
    }
}

#[test]
fn a_cached_read_sees_the_latest_applied_state() {
    let mut db = store_with_keys(3);
    let mut out = b"+".to_vec();
    assert_eq!(
        db.store().get_cached(GROUP, &key(1), &mut out),
        Ok(CachedRead::Found)
    );
    // The value's 100 bytes were appended to the "+".
    assert_eq!(out.len(), 101);
    assert_eq!(
        db.store().get_cached(GROUP, b"nothing", &mut out),
        Ok(CachedRead::Absent)
    );
    db.apply_one(Batch::new().delete(&key(1)));
    assert_eq!(
        db.store().get_cached(GROUP, &key(1), &mut out),
        Ok(CachedRead::Absent)
    );
}

#[test]
fn values_that_exceed_the_reply_size_are_omitted() {
    let mut db = TestStore::new();
    for n in 0..5 {
        db.apply_one(Batch::new().put(&key(n), &vec![b'x'; limits::VALUE_BYTES_MAX]));
    }
    db.apply_one(Batch::new().put(&key(5), b"small"));
    let keys: Vec<_> = (0..6).map(key).collect();
    let (_, entries) = db.read(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
    let has_value: Vec<_> = entries
        .iter()
        .flatten()
        .map(|entry| entry.value.is_some())
        .collect();
    // A reply has less than 4 MiB, so only three of the 1 MiB values fit, and then the small one.
    assert_eq!(has_value, [true, true, true, false, false, true]);
}

#[test]
fn malformed_reads_are_request_errors() {
    let db = store_with_keys(1);
    let mut out = Vec::new();
    // 25 is ERAFT_BAD_REQUEST, and 20 is ERAFT_KEY_EMPTY.
    let error_code =
        |found: Result<_, StoreError>| found.map(|_: bool| ()).unwrap_err().error_code();
    assert_eq!(
        error_code(db.store().read(
            &db.store().read_snapshot(GROUP).unwrap(),
            b"garbage",
            ReadTier::All,
            &mut out
        )),
        25
    );
    assert_eq!(
        error_code(db.store().read(
            &db.store().read_snapshot(GROUP).unwrap(),
            &encode_read_batch(&[b""], /* omit_values */ false),
            ReadTier::All,
            &mut out
        )),
        20
    );
    assert_eq!(
        db.store()
            .scan(GROUP, b"garbage", /* now_ms */ 0, &mut out)
            .unwrap_err()
            .error_code(),
        25
    );
    assert!(out.is_empty());
}

#[test]
fn paging_returns_every_key_in_both_directions() {
    let db = store_with_keys(2500);
    for (reverse, keys_only) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut scan = ScanRequest {
            reverse,
            keys_only,
            limit: 400,
            page_bytes: 20_000,
            ..ScanRequest::default()
        };
        let mut found = Vec::new();
        loop {
            let page = db.scan(&scan);
            assert!(page.entries.len() <= 400);
            found.extend(page.entries.iter().map(|entry| entry.key.clone()));
            if !page.more {
                break;
            }
            let last = found.last().unwrap().clone();
            if reverse {
                scan.end = last
            } else {
                scan.first = [&last[..], &[0]].concat()
            }
        }
        let mut expected: Vec<_> = (0..2500).map(key).collect();
        if reverse {
            expected.reverse();
        }
        assert!(found == expected, "reverse {reverse}");
    }
}

#[test]
fn pages_are_bounded_in_bytes_but_never_empty() {
    let mut db = TestStore::new();
    db.apply_one(
        Batch::new()
            .put(b"a", &[0; 5000])
            .put(b"b", &[0; 10])
            .put(b"c", &[0; 10]),
    );
    // Returns the number of entries and the encoded size of the first page.
    let count_and_size = |page_bytes| {
        let mut out = Vec::new();
        db.store()
            .scan(
                GROUP,
                &ScanRequest {
                    page_bytes,
                    ..ScanRequest::default()
                }
                .encode(),
                /* now_ms */ 0,
                &mut out,
            )
            .unwrap();
        (batches::decode_scan_page(&out).entries.len(), out.len())
    };
    assert_eq!(count_and_size(0).0, 1);
    let (entries, bytes) = count_and_size(u32::MAX);
    assert_eq!(entries, 3);
    assert_eq!(count_and_size(bytes as u32), (3, bytes));
    assert_eq!(count_and_size(bytes as u32 - 1).0, 2);
}

#[test]
fn a_pinned_scan_keeps_its_snapshot_until_the_last_page() {
    let mut db = store_with_keys(5);
    let first = db.scan(&ScanRequest {
        limit: 2,
        snapshot: PIN_NEW_SNAPSHOT,
        ..ScanRequest::default()
    });
    // The response has the snapshot's id, which must fit a JavaScript number. 0 means no snapshot.
    assert!(first.more && first.snapshot > 1 && first.snapshot < 1 << 53);
    // Empty bounds select all keys.
    db.apply_one(Batch::new().delete_range(b"", b"", NO_LIMIT, /* from_end */ false));
    let next_page = ScanRequest {
        first: b"key000002".to_vec(),
        limit: 2,
        snapshot: first.snapshot,
        ..ScanRequest::default()
    };
    let second = db.scan(&next_page);
    assert_eq!(
        (second.keys().len(), second.revision, second.snapshot),
        (2, 5, first.snapshot)
    );
    let last = db.scan(&ScanRequest {
        limit: 3,
        ..next_page.clone()
    });
    assert_eq!((last.keys().len(), last.more, last.snapshot), (3, false, 0));
    assert_eq!(db.store().status().read_snapshots, 0);
    assert_eq!(
        db.try_scan(&next_page, /* now_ms */ 0).err(),
        Some(StoreError::SnapshotLost)
    );
    assert_eq!(db.scan(&ScanRequest::default()).keys().len(), 0);
    // A scan that fits into one page pins no snapshot.
    let single_page = db.scan(&ScanRequest {
        snapshot: PIN_NEW_SNAPSHOT,
        ..ScanRequest::default()
    });
    assert_eq!(
        (
            single_page.more,
            single_page.snapshot,
            db.store().status().read_snapshots
        ),
        (false, 0, 0)
    );
}

/// One request fetches at most 32 MiB of values from RocksDB, and a repeated key counts once. Keys
/// beyond that are left for a later request. This limit is separate from the 4 MiB of a reply: a
/// value that was fetched but does not fit is omitted, and only its revision is returned.
#[test]
fn the_bytes_fetched_for_one_read_are_bounded() {
    let mut db = TestStore::new();
    let large = vec![b'x'; 1 << 20];
    for key in 0..40u8 {
        db.apply_one(Batch::new().put(&[key], &large));
    }
    let snapshot = db.store().read_snapshot(GROUP).unwrap();
    let read = |keys: &[&[u8]], no_values: bool| {
        let (mut out, batch) = (Vec::new(), encode_read_batch(keys, no_values));
        assert!(
            db.store()
                .read(&snapshot, &batch, ReadTier::All, &mut out)
                .unwrap()
        );
        let (_revision, entries) = decode_read_result(&out);
        entries
            .into_iter()
            .map(Option::unwrap)
            .collect::<Vec<Entry>>()
    };
    let repeated_key = vec![&[7u8][..]; 16_384];
    let entries = read(&repeated_key, /* omit_values */ false);
    // Only three copies of the value fit in the reply. Key 7 was the eighth write.
    assert_eq!(entries.iter().filter(|e| e.value.is_some()).count(), 3);
    assert!(entries.iter().all(|entry| entry.revision == 8));
    assert!(
        read(&repeated_key, /* omit_values */ true)
            .iter()
            .all(|entry| entry.revision == 8)
    );
    let keys: Vec<[u8; 1]> = (0..40u8).map(|key| [key]).collect();
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let revisions: Vec<u64> = read(&keys, /* omit_values */ false)
        .iter()
        .map(|e| e.revision)
        .collect();
    let expected_revisions: Vec<u64> = (1..=32).chain([0; 8]).collect();
    assert_eq!(
        revisions, expected_revisions,
        "revision 0 means that the key must be requested again"
    );
    assert!(
        read(&keys, /* omit_values */ true)
            .iter()
            .all(|entry| entry.revision > 0)
    );
    // `read_cached_within` reads from memory within a budget of bytes, and returns false once a
    // read no longer fits. A stored value has a small header, so only two 1 MiB values fit in 3
    // MiB.
    let (mut budget, mut out) = (3 << 20, Vec::new());
    let one_key_batch = encode_read_batch(&[&[39]], /* omit_values */ false);
    let mut fits = || {
        let store = db.store();
        store
            .read_cached_within(&snapshot, &one_key_batch, &mut budget, &mut out)
            .unwrap()
    };
    assert_eq!([(); 4].map(|()| fits()), [true, true, false, false]);
}
