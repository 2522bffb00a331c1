//! A large row is stored in two parts: a short *reference* under its own key, and a *body* in a
//! separate key range. That must be invisible to readers, and a body must not outlive its row.

use std::path::Path;

use eraft_core::store::internals::KEYSPACE_ID_BYTES;
use eraft_core::store::{Deadlines, Store, StoreLimits, StoreOptions, measure_live_bytes};
use rocksdb::IteratorMode;

use crate::support::batches::{Batch, GROUP, LogBuilder, ScanRequest, encode_read_without_values};
use crate::support::shards::ShardedStore;
use crate::support::stores::{
    IDENTITY, MemoryRead, StoreHelpers, TestStore, WITH_REPLIES, incompressible_bytes,
};

const MIB: usize = 1 << 20;
const CHILD: u32 = 2;
// In a row's key, the keyspace id is followed by a byte for its kind. A body has this flag in it.
const BODY_FLAG: u8 = 0x80;
const KIND_DATA: u8 = 3;
const NO_BODIES: [&str; 0] = [];

fn large(seed: u64) -> Vec<u8> {
    incompressible_bytes(seed, MIB)
}

fn put(key: &str, value: &[u8]) -> Batch {
    Batch::new().put(key.as_bytes(), value)
}

/// Returns the client keys that have a body in RocksDB.
fn bodies(store: &impl StoreHelpers) -> Vec<String> {
    let rows = store.store().raw_db().iterator(IteratorMode::Start);
    rows.filter_map(|row| {
        let (key, _) = row.unwrap();
        let key = key[KEYSPACE_ID_BYTES..].strip_prefix(&[KIND_DATA | BODY_FLAG])?;
        Some(String::from_utf8(key.to_vec()).unwrap())
    })
    .collect()
}

/// Returns the live bytes and the number of keys from `first` on.
fn measure(store: &Store, group: u32, first: &[u8]) -> (usize, u32) {
    let mut out = Vec::new();
    let snapshot = store.read_snapshot(group).unwrap();
    measure_live_bytes(&snapshot, first, usize::MAX, &mut out).unwrap();
    let bytes = u64::from_le_bytes(*out.first_chunk().unwrap());
    (
        bytes as usize,
        u32::from_le_bytes(*out[8..].first_chunk().unwrap()),
    )
}

fn estimated_mib(store: &Store, group: u32) -> usize {
    let (_, bytes) = store.key_range_and_size(group).unwrap();
    (bytes as usize + MIB / 2) / MIB
}

fn compact(store: &Store) {
    store.flush().unwrap();
    store.raw_db().compact_range::<&[u8], &[u8]>(None, None);
}

#[test]
fn a_large_value_is_returned_by_every_kind_of_read() {
    let (mut db, value) = (TestStore::new(), large(1));
    db.apply(put("a", b"small").put(b"b", &value).put(b"c", b"small"));
    assert_eq!(bodies(&db), ["b"]);
    assert!(db.get_from_memory(GROUP, b"b") == MemoryRead::Found(value.clone()));

    for _in_memtable_and_on_disk in 0..2 {
        let snapshot = db.read_snapshot();
        let read = db
            .read_in_snapshot(&snapshot, &["a", "b", "absent"])
            .entries;
        assert!(read[1].as_ref().unwrap().value.as_ref() == Some(&value));
        assert!(db.value(b"b").as_ref() == Some(&value));
        let request = encode_read_without_values(&[b"b"]);
        let head = db
            .read_encoded_in_snapshot(&snapshot, &request)
            .unwrap()
            .entries
            .remove(0)
            .unwrap();
        assert_eq!((head.revision, head.value), (2, Some(Vec::new())));
        drop(snapshot);

        for reverse in [false, true] {
            let scan = ScanRequest {
                first: b"b".to_vec(),
                end: b"c".to_vec(),
                reverse,
                ..ScanRequest::default()
            };
            assert!(db.scan(&scan).entries[0].value.as_ref() == Some(&value));
        }
        let keys_only = ScanRequest {
            keys_only: true,
            ..ScanRequest::default()
        };
        assert_eq!(db.scan(&keys_only).keys(), [b"a", b"b", b"c"]);
        db.flush_and_reopen();
    }
    let results = db.apply_for_results(Batch::new().put_returning_previous(b"b", b"small"));
    assert!(results[0].entry.as_ref().unwrap().value.as_ref() == Some(&value));
}

#[test]
fn values_around_the_size_limit_and_values_that_resemble_a_reference_read_back() {
    const REFERENCE_MAGIC: &[u8] = b"\xffbody\x9e\x37\x79";
    // A row is large from 16 KiB on, including the 9-byte header of its value.
    const LARGE_VALUE_BYTES_MIN: usize = 16 * 1024 - 9;
    let mut db = TestStore::new();
    let lookalikes = (0..24).map(|padding| [REFERENCE_MAGIC, &vec![1; padding]].concat());
    let lengths = LARGE_VALUE_BYTES_MIN - 3..LARGE_VALUE_BYTES_MIN + 3;
    let near_limit = lengths.map(|length| vec![2; length]);
    for value in near_limit.chain(lookalikes) {
        db.apply(put("a", &value));
        assert_eq!(db.value(b"a"), Some(value));
    }
    assert_eq!(bodies(&db), NO_BODIES);
}

#[test]
fn a_replaced_or_deleted_row_leaves_no_body() {
    let value = large(1);
    let removals = [
        put("a", b"small"),
        Batch::new().delete(b"a"),
        Batch::new().delete_range(b"a", b"b"),
        Batch::new().delete_all(),
        Batch::new().transaction(|t| t.if_exists(b"a").put(b"a", b"small")),
        Batch::new().transaction(|t| t.put(b"a", &large(2)).delete(b"a")),
    ];
    // A deletion of at least this many keys is written as a range tombstone.
    for range_tombstone_keys_min in [1, 1000] {
        let mut db = TestStore::with_limits(StoreLimits {
            range_tombstone_keys_min,
            ..StoreLimits::default()
        });
        for removal in &removals {
            for is_cold in [false, true] {
                db.apply(put("a", &value));
                if is_cold {
                    db.flush_and_reopen();
                }
                assert_eq!(bodies(&db), ["a"]);
                db.apply(removal.clone());
                assert_eq!(bodies(&db), NO_BODIES);
                assert!(db.value(b"a").is_none_or(|value| value == b"small"));
            }
        }
        db.apply(Batch::new().delete_all().put(b"a", &value));
        assert!(db.value(b"a").as_ref() == Some(&value));
    }
}

#[test]
fn the_last_of_several_changes_in_one_write_decides_whether_there_is_a_body() {
    let mut db = TestStore::new();
    for values in [[large(1), vec![1], large(2)], [vec![2], large(3), vec![3]]] {
        let records = values
            .each_ref()
            .map(|value| db.append_to_log(&[put("a", value)]));
        for record in records {
            db.execute_records(&record, WITH_REPLIES).unwrap();
        }
        db.write_buffered_changes().unwrap();
        assert!(db.value(b"a").as_ref() == Some(&values[2]));
        let is_last_value_large = values[2].len() == MIB;
        assert_eq!(bodies(&db).len(), usize::from(is_last_value_large));
    }
}

#[test]
fn a_failed_transaction_leaves_the_bodies_unchanged() {
    let (mut db, value) = (TestStore::new(), large(1));
    db.apply(put("a", &value));
    db.apply(Batch::new().transaction(|t| t.delete(b"a").put(b"b", &value).increment(b"b", 1)));
    assert_eq!(bodies(&db), ["a"]);
}

#[test]
fn a_read_snapshot_keeps_a_deleted_body() {
    let (mut db, value) = (TestStore::new(), large(1));
    db.apply(put("a", &value));
    let snapshot = db.read_snapshot();
    db.apply(put("a", b"small"));
    compact(db.store());
    let entry = db.read_in_snapshot(&snapshot, &["a"]).entries.remove(0);
    assert!(entry.unwrap().value == Some(value));
}

#[test]
fn an_expired_row_is_hidden_and_then_leaves_no_body() {
    let mut shards = ShardedStore::new();
    shards.apply(GROUP, Batch::new().put_with_ttl(b"a", &large(1), 1000));
    shards.apply(GROUP, Batch::new().set_ttl(b"a", 5));
    assert!(shards.value(GROUP, b"a") == Some(large(1)));

    shards.advance_time(GROUP, 10);
    assert!(shards.keys(GROUP).is_empty());
    assert_eq!(measure(shards.store(), GROUP, b""), (0, 0));
    assert_eq!(shards.delete_expired_keys(GROUP), 1);
    assert_eq!(bodies(&shards), NO_BODIES);
}

/// "a" has one large value and stays in `GROUP`. "x" and "y" move to `CHILD`.
fn split_store() -> ShardedStore {
    let mut shards = ShardedStore::new();
    for (seed, key) in (0..).zip(["a", "x", "y"]) {
        shards.apply(GROUP, put(key, &large(seed)));
    }
    shards.flush();
    assert_eq!(estimated_mib(shards.store(), GROUP), 3);
    assert_eq!(measure(shards.store(), GROUP, b""), (3 * (1 + MIB), 3));
    shards.split(GROUP, CHILD, b"m").unwrap();
    shards
}

#[test]
fn a_split_divides_the_values_and_their_sizes() {
    let mut shards = split_store();
    shards.flush();
    shards.crash_and_replay();
    shards.delete_unowned_rows();

    assert!(shards.value(GROUP, b"a") == Some(large(0)));
    assert!(shards.value(CHILD, b"y") == Some(large(2)));
    let store = shards.store();
    assert_eq!(
        [GROUP, CHILD].map(|group| estimated_mib(store, group)),
        [1, 2]
    );
    assert_eq!(measure(store, GROUP, b""), (1 + MIB, 1));
    assert_eq!(measure(store, CHILD, b"m"), (2 * (1 + MIB), 2));
}

#[test]
fn removing_one_half_of_a_split_keeps_the_bodies_of_the_other() {
    for (removed, kept, kept_keys) in [(GROUP, CHILD, &["x", "y"][..]), (CHILD, GROUP, &["a"])] {
        // After a crash, the rows of the removed half are found as orphans.
        for crashes in [false, true] {
            let mut shards = split_store();
            let checksum = shards.checksum_of(kept);
            shards.store().remove(removed, /* replica_id */ 1).unwrap();
            shards.logs.remove(&removed);
            if crashes {
                shards.crash_and_replay();
            }
            shards.delete_unowned_rows();
            assert_eq!(bodies(&shards), kept_keys);
            assert_eq!(shards.checksum_of(kept), checksum);
        }
    }
}

#[test]
fn merged_shards_keep_their_large_values() {
    let shards = split_store();
    let merged = ShardedStore::merge(&[(GROUP, &shards), (CHILD, &shards)], Deadlines::Absolute);
    assert_eq!(bodies(&merged), ["a", "x", "y"]);
    assert!(merged.value(GROUP, b"x") == Some(large(1)));
}

#[test]
fn a_compaction_frees_the_space_of_replaced_and_deleted_values() {
    let mut db = TestStore::new();
    for (seed, key) in (0..).zip(["a", "b", "c"]) {
        db.apply(put(key, &large(seed)));
    }
    db.flush_and_reopen();
    assert!(db.sst_bytes() > 3 * MIB as u64);
    db.apply(put("a", b"small").delete(b"b").delete_range(b"c", b"d"));
    compact(db.store());
    assert!(db.sst_bytes() < MIB as u64 / 8);
}

fn open(path: &Path) -> Store {
    Store::open(path, IDENTITY, StoreOptions::default()).unwrap()
}

#[test]
#[cfg(target_os = "linux")]
fn passing_over_keys_does_not_read_their_bodies() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), LogBuilder::default());
    let store = open(dir.path());
    for n in 0..4 {
        let batch =
            put(&format!("{n}-large"), &large(n)).put(format!("{n}-small").as_bytes(), b"1");
        store.apply_records(&log.record(&[batch]));
    }
    store.flush().unwrap();
    drop(store);
    let store = open(dir.path());

    let before = super::compactions::bytes_read_by_this_thread();
    let snapshot = store.read_snapshot(GROUP).unwrap();
    store.read_in_snapshot(&snapshot, &["0-small", "1-small", "3-small"]);
    let request = encode_read_without_values(&[b"1-large", b"2-large"]);
    store.read_encoded_in_snapshot(&snapshot, &request).unwrap();
    let keys_only = ScanRequest {
        keys_only: true,
        ..ScanRequest::default()
    };
    assert_eq!(
        store.scan_group(GROUP, &keys_only).unwrap().entries.len(),
        8
    );
    assert_eq!(measure(&store, GROUP, b"").1, 8);
    // Execution lists a range in the same way for a deletion and for a count.
    let record = log.record(&[Batch::new().delete_all()]);
    let executed = store.execute_records(&record, WITH_REPLIES).unwrap();
    assert_eq!(executed.replies_by_record[0][0].results[0].number, 8);
    let bytes = super::compactions::bytes_read_by_this_thread() - before;
    assert!(bytes < MIB as u64 / 2, "{bytes} bytes were read");
}
