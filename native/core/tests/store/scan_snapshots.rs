//! The RocksDB snapshots that scans pin to read several pages from one state: their number,
//! lifetime and ids. The store calls them both scan snapshots and read snapshots.

use eraft_core::store::{StoreError, StoreLimits};

use crate::support::batches::{Batch, ScanRequest};
use crate::support::stores::{self, TestStore};

/// As the `snapshot` of a scan request, pins a new snapshot. The response has its id.
const PIN_NEW_SNAPSHOT: u64 = 1;

#[test]
fn scan_snapshots_are_limited_in_number_and_expire_when_idle() {
    let limits = StoreLimits {
        read_snapshots_max: 2,
        read_snapshot_idle_ms: 100,
        ..StoreLimits::default()
    };
    let mut db = TestStore::with_limits(limits);
    db.apply_one(Batch::new().put(b"a", b"").put(b"b", b""));
    let pin_request = ScanRequest {
        limit: 1,
        snapshot: PIN_NEW_SNAPSHOT,
        ..ScanRequest::default()
    };
    let page_request = |id| ScanRequest {
        limit: 1,
        snapshot: id,
        ..ScanRequest::default()
    };
    // The store measures a snapshot's idle time by the `now_ms` that each call passes.
    let a = db.try_scan(&pin_request, /* now_ms */ 0).unwrap().snapshot;
    let b = db.try_scan(&pin_request, /* now_ms */ 0).unwrap().snapshot;
    assert_ne!(a, b);
    assert_eq!(
        db.try_scan(&pin_request, /* now_ms */ 50).err(),
        Some(StoreError::TooManySnapshots)
    );
    // Each page restarts a snapshot's idle time, so `a` survives while `b` expires.
    assert!(db.try_scan(&page_request(a), /* now_ms */ 100).is_ok());
    assert_eq!(
        db.try_scan(&page_request(b), /* now_ms */ 101).err(),
        Some(StoreError::SnapshotLost)
    );
    assert!(db.try_scan(&page_request(a), /* now_ms */ 200).is_ok());
    assert!(db.try_scan(&pin_request, /* now_ms */ 200).is_ok());
    db.store().close_scan_snapshot(a);
    assert_eq!(
        db.try_scan(&page_request(a), /* now_ms */ 200).err(),
        Some(StoreError::SnapshotLost)
    );
    // Releases the remaining snapshot, which has been idle since 200 ms.
    db.store().expire_scan_snapshots(/* now_ms */ 301);
    assert_eq!(db.store().status().read_snapshots, 0);
}

/// A client must not be able to derive other clients' snapshot ids from its own.
#[test]
fn scan_snapshot_ids_are_not_sequential() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"a", b"").put(b"b", b""));
    let pin_request = ScanRequest {
        limit: 1,
        snapshot: PIN_NEW_SNAPSHOT,
        ..ScanRequest::default()
    };
    let ids: Vec<u64> = (0..8).map(|_| db.scan(&pin_request).snapshot).collect();
    for pair in ids.windows(2) {
        assert!(pair[0].abs_diff(pair[1]) > 1 << 20, "{ids:?}");
    }
}

/// An id from before a restart, or from another replica, must not resolve to another client's
/// snapshot.
#[test]
fn scan_snapshot_ids_differ_between_restarts() {
    let first_id_with_seed = |seed| {
        let disk = eraft_core::store::MemoryDisk::new().unwrap();
        let options = eraft_core::store::StoreOptions {
            snapshot_id_seed: seed,
            ..stores::options(&disk, StoreLimits::default())
        };
        let store = eraft_core::store::Store::open(
            std::path::Path::new("/s"),
            /* identity */ b"x",
            options,
        )
        .unwrap();
        // Wraps this store instead of the default one, to use the helpers of `TestStore`.
        let mut db = TestStore {
            store: Some(store),
            disk,
            ..TestStore::new()
        };
        db.apply_one(Batch::new().put(b"a", b"").put(b"b", b""));
        db.scan(&ScanRequest {
            limit: 1,
            snapshot: PIN_NEW_SNAPSHOT,
            ..ScanRequest::default()
        })
        .snapshot
    };
    // Each start of a node uses a new seed.
    let ids = [0, 1, u64::MAX].map(first_id_with_seed);
    // Ids 0 and 1 are reserved, and an id must be a safe integer in JavaScript.
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids.iter().all(|id| (2..1 << 53).contains(id)));
}
