//! The read snapshots that scans pin: their number, lifetime and ids.

use eraft_core::store::{StoreError, StoreLimits};

use crate::support::batches::{Batch, Scan};
use crate::support::stores::{self, Machine};

#[test]
fn pinned_views_are_bounded_in_number_and_life() {
    let limits = StoreLimits {
        views_max: 2,
        view_idle_ms: 100,
        ..StoreLimits::default()
    };
    let mut m = Machine::with(limits);
    m.one(Batch::new().put(b"a", b"").put(b"b", b""));
    let pin = Scan {
        limit: 1,
        snapshot: 1,
        ..Scan::default()
    };
    let page = |id| Scan {
        limit: 1,
        snapshot: id,
        ..Scan::default()
    };
    let a = m.try_scan(&pin, 0).unwrap().snapshot;
    let b = m.try_scan(&pin, 0).unwrap().snapshot;
    assert_ne!(a, b);
    assert_eq!(m.try_scan(&pin, 50).err(), Some(StoreError::TooManyViews));
    assert!(m.try_scan(&page(a), 100).is_ok());
    assert_eq!(
        m.try_scan(&page(b), 101).err(),
        Some(StoreError::SnapshotLost)
    );
    assert!(m.try_scan(&page(a), 200).is_ok());
    assert!(m.try_scan(&pin, 200).is_ok());
    m.store().close_view(a);
    assert_eq!(
        m.try_scan(&page(a), 200).err(),
        Some(StoreError::SnapshotLost)
    );
    m.store().expire_views(301);
    assert_eq!(m.store().status().views, 0);
}

/// A client must not be able to derive other clients' snapshot ids from its own.
#[test]
fn ids_of_views_cannot_be_counted_up() {
    let mut m = Machine::new();
    m.one(Batch::new().put(b"a", b"").put(b"b", b""));
    let pin = Scan {
        limit: 1,
        snapshot: 1,
        ..Scan::default()
    };
    let ids: Vec<u64> = (0..8).map(|_| m.scan(&pin).snapshot).collect();
    for pair in ids.windows(2) {
        assert!(pair[0].abs_diff(pair[1]) > 1 << 20, "{ids:?}");
    }
}

/// An id from before a restart, or from another replica, must not resolve to another client's
/// snapshot.
#[test]
fn ids_of_views_differ_between_openings() {
    let open = |seed| {
        let disk = eraft_core::store::MemoryDisk::new().unwrap();
        let options = eraft_core::store::StoreOptions {
            view_seed: seed,
            ..stores::options(&disk, StoreLimits::default())
        };
        let store =
            eraft_core::store::Store::open(std::path::Path::new("/s"), b"x", options).unwrap();
        let mut m = Machine {
            store: Some(store),
            disk,
            ..Machine::new()
        };
        m.one(Batch::new().put(b"a", b"").put(b"b", b""));
        m.scan(&Scan {
            limit: 1,
            snapshot: 1,
            ..Scan::default()
        })
        .snapshot
    };
    let ids = [0, 1, u64::MAX].map(open);
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids.iter().all(|id| (2..1 << 53).contains(id)));
}
