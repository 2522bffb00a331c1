//! Tests the number, lifetime and ids of the read snapshots that the store keeps open for scans.

use eraft_core::store::StoreError::{SnapshotLost, TooManySnapshots};
use eraft_core::store::{StoreError, StoreLimits, StoreOptions};

use crate::support::batches::{Batch, GROUP, ScanRequest, decode_scan_page};
use crate::support::stores::{StoreHelpers, TestStore};

/// The current time, which the store takes from its caller.
#[derive(Clone, Copy)]
struct AtMs(u64);

/// Returns a store with two keys, so that a scan with one key per page needs a second page.
fn store_with_two_keys(options: StoreOptions) -> TestStore {
    let mut db = TestStore::with_options(options);
    db.apply(Batch::new().put(b"a", b"").put(b"b", b""));
    db
}

/// Reads the first of the two pages, so that the scan stays unfinished, and returns the id of the
/// snapshot that it used.
fn read_first_page(
    db: &TestStore,
    request: ScanRequest,
    AtMs(now): AtMs,
) -> Result<u64, StoreError> {
    let request = request.limit(1);
    let mut page = Vec::new();
    db.store()
        .scanner
        .scan(GROUP, &request.encode(), now, &mut page)?;
    Ok(decode_scan_page(&page).snapshot_id)
}

/// Starts a scan in a new snapshot, and returns the id of that snapshot.
fn pin_snapshot(db: &TestStore, now: AtMs) -> Result<u64, StoreError> {
    read_first_page(db, ScanRequest::all_keys().pinning_snapshot(), now)
}

#[test]
fn scan_snapshots_are_limited_in_number_and_expire_when_idle() {
    let limits = StoreLimits {
        read_snapshots_max: 2,
        read_snapshot_idle_ms: 100,
        ..StoreLimits::default()
    };
    let db = &store_with_two_keys(StoreOptions {
        limits,
        ..StoreOptions::default()
    });
    let active = pin_snapshot(db, AtMs(0)).unwrap();
    let idle = pin_snapshot(db, AtMs(0)).unwrap();
    assert_ne!(active, idle);
    assert_eq!(pin_snapshot(db, AtMs(50)), Err(TooManySnapshots));

    // Each read restarts the idle timer of its snapshot, even a read of the same page.
    assert!(read_first_page(db, ScanRequest::all_keys().in_snapshot(active), AtMs(100)).is_ok());
    assert_eq!(
        read_first_page(db, ScanRequest::all_keys().in_snapshot(idle), AtMs(101)),
        Err(SnapshotLost)
    );
    assert!(read_first_page(db, ScanRequest::all_keys().in_snapshot(active), AtMs(200)).is_ok());
    // The expiry of `idle` has made room for another snapshot.
    let _abandoned = pin_snapshot(db, AtMs(200)).unwrap();

    db.store().scanner.close_scan_snapshot(active);
    assert_eq!(
        read_first_page(db, ScanRequest::all_keys().in_snapshot(active), AtMs(200)),
        Err(SnapshotLost)
    );
    // The abandoned snapshot has now been idle for 101 ms.
    db.store().scanner.expire_scan_snapshots(/* now_ms */ 301);
    assert_eq!(db.pinned_snapshot_count(), 0);
}

/// A client must not be able to derive other clients' snapshot ids from its own.
#[test]
fn scan_snapshot_ids_are_not_sequential() {
    let db = &store_with_two_keys(StoreOptions::default());
    let ids: Vec<u64> = (0..8).map(|_| pin_snapshot(db, AtMs(0)).unwrap()).collect();
    for pair in ids.windows(2) {
        assert!(pair[0].abs_diff(pair[1]) > 1 << 20, "{ids:?}");
    }
}

/// Ids are derived from a seed that is random for each start of a node. An id from before a restart
/// therefore does not match a snapshot that was pinned after it.
#[test]
fn scan_snapshot_ids_differ_between_restarts() {
    const JAVASCRIPT_SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;
    let ids = [0, 1, u64::MAX].map(|random_seed| {
        let db = store_with_two_keys(StoreOptions {
            random_seed,
            ..StoreOptions::default()
        });
        pin_snapshot(&db, AtMs(0)).unwrap()
    });
    assert!(ids[0] != ids[1] && ids[1] != ids[2]);
    for id in ids {
        assert_ne!(id, 0);
        // Clients hold the id in a JavaScript number.
        assert!(id <= JAVASCRIPT_SAFE_INTEGER_MAX);
    }
}
