//! A large range deletion is written as a RocksDB range tombstone, which must not change the state.

use eraft_core::store::StoreLimits;

use crate::support::batches::{Batch, GROUP, LogBuilder, parse_records};
use crate::support::stores::{TestStore, WITHOUT_RESULTS};

/// Applies one record for each batch, 1 ms apart, and returns the store.
fn apply_all(range_tombstone_keys_min: usize, batches: &[Batch]) -> TestStore {
    let db = TestStore::with_limits(StoreLimits {
        range_tombstone_keys_min,
        ..StoreLimits::default()
    });
    let mut log = LogBuilder::default();
    for batch in batches {
        let record = log.record(std::slice::from_ref(batch));
        let mut records = parse_records(&record);
        db.store()
            .apply(GROUP, &mut records, WITHOUT_RESULTS, &mut Vec::new())
            .unwrap();
    }
    db
}

fn put_all(batch: Batch, keys: &[u8]) -> Batch {
    keys.iter().fold(batch, |all, key| all.put(&[*key], b"v"))
}

fn delete_all(batch: Batch) -> Batch {
    batch.delete_range(b"", b"", /* no limit */ -1, /* from_end */ false)
}

/// The digest covers expired rows, so it shows whether a tombstone has removed one too early.
#[test]
fn a_range_tombstone_keeps_expired_rows_and_later_puts() {
    let batches = [
        put_all(Batch::new().put_with_ttl(b"c", b"v", 1), b"abdexyz"),
        // The scan passes the expired key, whose range is then cached as empty.
        Batch::new().delete_range(b"", b"f", /* no limit */ -1, /* from_end */ false),
        // These deletions surround the expired key, but the scan of RocksDB starts after it.
        put_all(delete_all(put_all(Batch::new(), b"ad")), b"y"),
    ];
    let (ranged, pointwise) = (apply_all(2, &batches), apply_all(usize::MAX, &batches));
    assert_eq!(ranged.entries(), pointwise.entries());
    assert_eq!(ranged.entries().len(), 1);
    assert_eq!(
        ranged.store().digest(GROUP),
        pointwise.store().digest(GROUP)
    );
}

#[test]
fn a_large_deletion_writes_no_tombstone_for_each_key() {
    let keys: Vec<u8> = (1..=200).collect();
    let fill = || put_all(Batch::new(), &keys);
    let written = |batches: &[Batch]| apply_all(100, batches).store().written_bytes();
    let deletion_bytes = written(&[fill(), delete_all(Batch::new())]) - written(&[fill()]);
    assert!(deletion_bytes < 400, "{deletion_bytes} bytes");
}
