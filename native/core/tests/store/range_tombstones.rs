//! Tests that a large range deletion is written as one RocksDB range tombstone, with the same
//! effect as deleting each key.

use eraft_core::store::StoreLimits;

use crate::support::batches::{Batch, GROUP, UNBOUNDED};
use crate::support::stores::{StoreHelpers, TestStore};

fn store_with_range_tombstone_threshold(deleted_keys_min: usize) -> TestStore {
    TestStore::with_limits(StoreLimits {
        range_tombstone_keys_min: deleted_keys_min,
        ..StoreLimits::default()
    })
}

fn put_keys(keys: &[&str]) -> Batch {
    Batch::each(keys, |batch, key| batch.put(key.as_bytes(), b"v"))
}

/// An expired key is invisible, but stays in RocksDB until the leader removes it. Deleting a range
/// key by key skips such a key. A range tombstone must spare it too, or the two methods would leave
/// different states.
#[test]
fn a_range_tombstone_keeps_expired_keys_and_later_puts() {
    let mut by_range = store_with_range_tombstone_threshold(2);
    let mut by_key = store_with_range_tombstone_threshold(usize::MAX);
    for db in [&mut by_range, &mut by_key] {
        // Each log entry advances the time by 1 ms, so "c" has expired by the next one.
        db.apply(
            put_keys(&["a", "b", "d", "e", "x", "y", "z"])
                .put_with_ttl(b"c", b"v", /* ttl_ms */ 1),
        );
        // Deletes "a" to "e", except for the expired "c". The store caches this range as empty.
        db.apply(Batch::new().delete_range(UNBOUNDED, b"f"));
        // `delete_all` deletes keys on both sides of "c", but does not scan the cached range in
        // RocksDB and so never sees "c". Its tombstone must cover neither "c" nor the new "y".
        db.apply(put_keys(&["a", "d"]).delete_all().put(b"y", b"v"));
    }
    assert_eq!(by_range.keys(), ["y"]);
    assert_eq!(by_range.entries(), by_key.entries());
    assert_eq!(by_range.checksum_of(GROUP), by_key.checksum_of(GROUP));
}

#[test]
fn a_large_deletion_does_not_write_one_tombstone_per_key() {
    let mut db = store_with_range_tombstone_threshold(100);
    db.apply(Batch::each(1..=200, |batch, key| batch.put(&[key], b"v")));
    let before = db.store().written_bytes();
    db.apply(Batch::new().delete_all());
    let deletion_bytes = db.store().written_bytes() - before;
    // 200 separate tombstones would take more than 2 bytes each.
    assert!(deletion_bytes < 200 * 2, "{deletion_bytes} bytes");
}
