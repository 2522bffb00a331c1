//! Tests reads and scans: RocksDB snapshots, memory-only reads, paging and size limits.
//!
//! Reads use a RocksDB snapshot. Only a *get*, which reads one key, needs none. A scan can *pin* a
//! snapshot to read all its pages from it.

use eraft_core::command::limits::READ_KEYS_MAX;
use eraft_core::engine::ErrorCode;
use eraft_core::store::StoreError;

use crate::support::batches::{
    Batch, Entry, GROUP, ScanRequest, decode_scan_page, encode_read_request,
    encode_read_without_values,
};
use crate::support::stores::{MemoryRead, StoreHelpers, TestStore, as_slices};

const MIB: usize = 1 << 20;
const SMALL_VALUE: &[u8] = &[b'v'; 100];

fn key(n: u64) -> Vec<u8> {
    format!("key{n:06}").into_bytes()
}

fn keys(numbers: impl Iterator<Item = u64>) -> Vec<Vec<u8>> {
    numbers.map(key).collect()
}

/// Returns a store with the keys 1 to `count`. Key n has revision n.
fn store_with_keys(count: u64) -> TestStore {
    let mut db = TestStore::new();
    for chunk in keys(1..=count).chunks(1000) {
        db.apply(Batch::each(chunk, |batch, key| batch.put(key, SMALL_VALUE)));
    }
    db
}

/// Like `store_with_keys`, with values of 1 MiB.
fn store_with_large_values(count: u64) -> TestStore {
    let mut db = TestStore::new();
    for n in 1..=count {
        db.apply(Batch::new().put(&key(n), &vec![b'x'; MIB]));
    }
    db
}

fn read_with_values(db: &TestStore, keys: &[Vec<u8>]) -> Vec<Option<Entry>> {
    db.read_in_snapshot(&db.read_snapshot(), keys).entries
}

fn read_without_values(db: &TestStore, keys: &[Vec<u8>]) -> Vec<Option<Entry>> {
    let request = encode_read_without_values(&as_slices(keys));
    let result = db.read_encoded_in_snapshot(&db.read_snapshot(), &request);
    result.unwrap().entries
}

/// Skips absent keys.
fn revisions(entries: &[Option<Entry>]) -> Vec<u64> {
    entries
        .iter()
        .flatten()
        .map(|entry| entry.revision)
        .collect()
}

#[test]
fn a_read_snapshot_does_not_see_later_writes() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"a", b"old").put(b"b", b"old"));
    let snapshot = db.read_snapshot();
    db.apply(Batch::new().put(b"a", b"new").delete(b"b"));

    let old = db
        .read_in_snapshot_memory_only(&snapshot, &["a", "b", "c"])
        .unwrap();
    let old_at = |revision| Some(Entry::with_value(b"old").at_revision(revision));
    assert_eq!(old.revision, 2);
    assert_eq!(old.entries, [old_at(1), old_at(2), None]);

    let new = db.read_latest(&["a", "b"]);
    assert_eq!(new.revision, 4);
    assert_eq!(
        new.entries,
        [Some(Entry::with_value(b"new").at_revision(3)), None]
    );
}

#[test]
fn a_read_snapshot_outlives_its_store() {
    let db = store_with_keys(10);
    let snapshot = db.read_snapshot();
    let copy = snapshot.clone();
    // A snapshot can also be sent to another thread, as it is for reads from disk.
    let read_and_drop_the_store = move || db.read_in_snapshot(&copy, &[key(1)]);
    let result = std::thread::spawn(read_and_drop_the_store).join().unwrap();
    assert_eq!(result.entries.len(), 1);
    assert_eq!((snapshot.revision(), snapshot.group()), (10, GROUP));
}

#[test]
fn a_read_without_values_returns_only_revisions() {
    let db = store_with_keys(40);
    let entries = read_without_values(&db, &keys(36..=45));
    assert_eq!(revisions(&entries), [36, 37, 38, 39, 40]);
    for entry in entries.into_iter().flatten() {
        // The value is empty rather than `None`, which would mean that it did not fit in the reply.
        assert_eq!(entry.value.unwrap(), b"");
    }
}

#[test]
fn a_read_of_no_keys_returns_the_revision_of_the_store() {
    let result = store_with_keys(40).read_latest(&Vec::<&[u8]>::new());
    assert_eq!(result.revision, 40);
    assert!(result.entries.is_empty());
}

#[test]
fn a_memory_only_read_misses_until_the_keys_are_cached() {
    // The keys fill many SST blocks. Opening the store may cache the first and the last block, so
    // the test reads keys from the blocks in between.
    let mut db = store_with_keys(20_000);
    db.flush();
    let one_key = vec![key(151)];
    let scattered_keys = keys((1..=15_000).step_by(150));
    for keys in [one_key, scattered_keys] {
        db.crash_and_reopen(); // Empties the caches.
        let snapshot = db.read_snapshot();
        assert_eq!(db.read_in_snapshot_memory_only(&snapshot, &keys), None);
        assert_eq!(
            db.get_from_memory(GROUP, keys.last().unwrap()),
            MemoryRead::NotInMemory
        );

        let from_disk = db.read_in_snapshot(&snapshot, &keys);
        assert!(from_disk.entries.iter().all(Option::is_some));
        assert_eq!(
            db.read_in_snapshot_memory_only(&snapshot, &keys),
            Some(from_disk)
        );
    }
}

#[test]
fn a_memory_only_get_sees_the_latest_applied_state() {
    let mut db = store_with_keys(3);
    assert_eq!(
        db.get_from_memory(GROUP, &key(1)),
        MemoryRead::Found(SMALL_VALUE.into())
    );
    assert_eq!(db.get_from_memory(GROUP, b"unknown"), MemoryRead::Absent);
    db.apply(Batch::new().delete(&key(1)));
    assert_eq!(db.get_from_memory(GROUP, &key(1)), MemoryRead::Absent);
}

#[test]
fn malformed_reads_are_request_errors() {
    let db = store_with_keys(1);
    let read_error = |request: &[u8]| {
        let result = db.read_encoded_in_snapshot(&db.read_snapshot(), request);
        result.unwrap_err().error_code()
    };
    assert_eq!(read_error(b"garbage"), ErrorCode::BadRequest as u16);
    assert_eq!(
        read_error(&encode_read_request(&[b""])),
        ErrorCode::KeyEmpty as u16
    );
    let scan_error = db.scan_encoded(GROUP, b"garbage").unwrap_err();
    assert_eq!(scan_error.error_code(), ErrorCode::BadRequest as u16);
}

fn keys_of_all_pages(db: &TestStore, mut scan: ScanRequest) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    loop {
        let page = db.scan(&scan);
        assert!(page.entries.len() <= scan.limit as usize);
        found.extend(page.entries.into_iter().map(|entry| entry.key));
        if !page.has_more {
            return found;
        }
        let last_key = found.last().unwrap();
        if scan.reverse {
            scan.end = last_key.clone(); // `end` is exclusive.
        } else {
            let next_possible_key = [&last_key[..], b"\0"].concat();
            scan.first = next_possible_key;
        }
    }
}

#[test]
fn paging_returns_every_key_in_both_directions() {
    // With these sizes, a scan without values reaches `limit` first, and a scan with values
    // reaches `page_bytes` first.
    let db = store_with_keys(2500);
    for keys_only in [false, true] {
        let forwards = ScanRequest {
            keys_only,
            limit: 400,
            page_bytes: 20_000,
            ..ScanRequest::all_keys()
        };
        let backwards = ScanRequest {
            reverse: true,
            ..forwards.clone()
        };
        assert!(keys_of_all_pages(&db, forwards) == keys(1..=2500));
        assert!(keys_of_all_pages(&db, backwards) == keys((1..=2500).rev()));
    }
}

#[test]
fn pages_are_bounded_in_bytes_but_never_empty() {
    let mut db = TestStore::new();
    db.apply(
        Batch::new()
            .put(b"a", &[0; 5000])
            .put(b"b", &[0; 10])
            .put(b"c", &[0; 10]),
    );
    let first_page = |page_bytes| {
        let scan = ScanRequest {
            page_bytes,
            ..ScanRequest::all_keys()
        };
        db.scan_encoded(GROUP, &scan.encode()).unwrap()
    };
    let entry_count = |page: &[u8]| decode_scan_page(page).entries.len();

    let complete = first_page(u32::MAX);
    let complete_bytes = complete.len() as u32;
    assert_eq!(entry_count(&complete), 3);
    assert_eq!(first_page(complete_bytes), complete);
    assert_eq!(entry_count(&first_page(complete_bytes - 1)), 2);
    assert_eq!(entry_count(&first_page(0)), 1);
}

#[test]
fn a_pinned_scan_keeps_its_snapshot_until_the_last_page() {
    const JAVASCRIPT_SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;
    let mut db = store_with_keys(5);
    let first = db.scan(&ScanRequest::all_keys().limit(2).pinning_snapshot());
    let id = first.snapshot_id;
    assert!(first.has_more);
    assert_ne!(id, 0);
    // Clients hold the id in a JavaScript number.
    assert!(id <= JAVASCRIPT_SAFE_INTEGER_MAX);
    db.apply(Batch::new().delete_all());
    let from_key_3 = || ScanRequest {
        first: key(3),
        ..ScanRequest::all_keys().in_snapshot(id)
    };

    let partial = db.scan(&from_key_3().limit(2));
    assert_eq!(partial.keys(), keys(3..=4));
    assert_eq!((partial.revision, partial.snapshot_id), (5, id));

    let last = db.scan(&from_key_3().limit(3));
    assert_eq!(last.keys(), keys(3..=5));
    assert_eq!((last.has_more, last.snapshot_id), (false, 0));
    assert_eq!(db.pinned_snapshot_count(), 0);
    assert_eq!(
        db.try_scan(&from_key_3()).err(),
        Some(StoreError::SnapshotLost)
    );
    assert!(db.keys().is_empty());
}

#[test]
fn a_scan_that_fits_into_one_page_pins_no_snapshot() {
    let db = store_with_keys(5);
    let page = db.scan(&ScanRequest::all_keys().pinning_snapshot());
    assert_eq!((page.has_more, page.snapshot_id), (false, 0));
    assert_eq!(db.pinned_snapshot_count(), 0);
}

/// A reply holds less than 4 MiB, so only three of the large values fit.
#[test]
fn values_that_exceed_the_reply_size_are_omitted() {
    let mut db = store_with_large_values(5);
    db.apply(Batch::new().put(&key(6), SMALL_VALUE));
    let entries = db.read_latest(&keys(1..=6)).entries.into_iter().flatten();
    let has_value: Vec<_> = entries.map(|entry| entry.value.is_some()).collect();
    assert_eq!(has_value, [true, true, true, false, false, true]);
}

/// A read also fetches the values that no longer fit into its reply, to report their lengths.
#[test]
fn one_read_fetches_at_most_32_mib_from_rocksdb() {
    /// The revision reported for a key beyond the limit. The client must request that key again.
    const NOT_FETCHED: u64 = 0;
    let db = store_with_large_values(40);
    let found = revisions(&read_with_values(&db, &keys(1..=40)));
    assert_eq!(found[..32], Vec::from_iter(1..=32));
    assert_eq!(found[32..], [NOT_FETCHED; 8]);

    // The limit does not apply to a read without values.
    let found = revisions(&read_without_values(&db, &keys(1..=40)));
    assert_eq!(found, Vec::from_iter(1..=40));
}

/// If each repetition were fetched, the read would stop at 32 MiB and report revision 0 for the
/// rest.
#[test]
fn a_repeated_key_is_fetched_only_once() {
    let db = store_with_large_values(1);
    let repeated_key = vec![key(1); READ_KEYS_MAX];
    let entries = read_with_values(&db, &repeated_key);
    assert_eq!(revisions(&entries), [1; READ_KEYS_MAX]);
    let values = entries.into_iter().filter_map(|entry| entry?.value);
    assert_eq!(values.count(), 3, "only three copies fit into the reply");
    assert_eq!(
        revisions(&read_without_values(&db, &repeated_key)),
        [1; READ_KEYS_MAX]
    );
}

/// The caller passes one budget to several reads, to bound how long they occupy its thread.
#[test]
fn memory_only_reads_stop_when_their_shared_byte_budget_is_spent() {
    let db = store_with_large_values(1);
    let snapshot = db.read_snapshot();
    // Each value has a small header, so the third read exceeds this.
    let mut budget_bytes = 3 * MIB;
    let try_read = |_| db.try_memory_only_read_with_budget(&snapshot, &[key(1)], &mut budget_bytes);
    let completed: Vec<bool> = (0..4).map(try_read).collect();
    assert_eq!(completed, [true, true, false, false]);
}
