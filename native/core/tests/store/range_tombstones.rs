//! Tests that the store (the state machine on RocksDB) writes a large range deletion as one range
//! tombstone, with the same effect as deleting each key.
//!
//! A `Batch` is a list of commands. `apply` runs it as one log entry of the Raft group `GROUP`.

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
    keys.iter()
        .fold(Batch::new(), |batch, key| batch.put(key.as_bytes(), b"v"))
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
        // Deletes "a" to "e", except for the expired "c". The store remembers this range as empty,
        // so that later deletions need not scan it in RocksDB.
        db.apply(Batch::new().delete_range(UNBOUNDED, b"f"));
        // `delete_all` finds the new "a" and "d" among this entry's own changes. It does not see
        // the "c" between them, because its scan of RocksDB starts at "f". Even so, its tombstone
        // must not delete "c". Nor may it delete the "y" that is put afterwards.
        db.apply(put_keys(&["a", "d"]).delete_all().put(b"y", b"v"));
    }
    assert_eq!(by_range.keys(), ["y"]);
    assert_eq!(by_range.entries(), by_key.entries());
    // Unlike the visible keys and values above, the checksum includes the expired "c".
    assert_eq!(by_range.checksum_of(GROUP), by_key.checksum_of(GROUP));
}

#[test]
fn a_large_deletion_does_not_write_one_tombstone_per_key() {
    let mut db = store_with_range_tombstone_threshold(100);
    db.apply((1..=200).fold(Batch::new(), |batch, key| batch.put(&[key], b"v")));
    // `written_bytes` adds up the sizes of the writes to RocksDB.
    let before = db.store().flusher.written_bytes();
    db.apply(Batch::new().delete_all());
    let deletion_bytes = db.store().flusher.written_bytes() - before;
    // 200 separate tombstones would take more than 2 bytes each.
    assert!(deletion_bytes < 200 * 2, "{deletion_bytes} bytes");
}
