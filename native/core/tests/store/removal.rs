//! Removing a Raft group's replica from the store, and the effect on other groups in the same
//! keyspace (a RocksDB key prefix, which a split's child shares with its parent).
//!
//! `remove` deletes the state and leaves a tombstone with the replica's id, so that the replica is
//! not created again. `finish_removal` records that the group's log is deleted too.

use eraft_core::store::{AppliedPosition, CachedRead, KeyRange, StoreError};

use crate::support::batches::{self, Batch, GROUP, ScanRequest};
use crate::support::shards::ShardedStore;

/// As the `snapshot` of a scan request, reads the current state.
const NO_SNAPSHOT: u64 = 0;
/// As the `snapshot` of a scan request, pins a new snapshot. The response has its id.
const PIN_NEW_SNAPSHOT: u64 = 1;

const VALUE_BYTES: usize = 1000;

/// Returns an incompressible value that depends on `seed`.
fn value(seed: u64) -> Vec<u8> {
    let mut state = seed + 1;
    let next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(VALUE_BYTES).collect()
}

fn fill(shards: &mut ShardedStore, group: u32, prefix: &str) {
    for i in 0..100 {
        let key = format!("{prefix}{i:03}");
        let reply = shards.apply_one(group, Batch::new().put(key.as_bytes(), &value(i)));
        assert_eq!(reply.status, 0);
    }
}

/// Returns a store with keys `a…` in group 1 (`GROUP`), `h…` in group 2 and `p…` in group 3, all in
/// one keyspace.
fn three_groups() -> ShardedStore {
    let mut shards = ShardedStore::new();
    for prefix in ["a", "h", "p"] {
        fill(&mut shards, GROUP, prefix);
    }
    // `split(parent, child, key)` returns the groups that it created.
    assert_eq!(shards.split(GROUP, 2, b"h").len(), 1);
    assert_eq!(shards.split(2, 3, b"p").len(), 1);
    shards
}

/// Returns the size of the SST files after garbage collection and compaction.
fn sst_bytes(shards: &ShardedStore) -> u64 {
    // RocksDB compacts only after several flushes, and each flush needs something to write.
    for _ in 0..8 {
        shards.store().collect_garbage().unwrap();
        let store = shards.store();
        let staged = store.create_staged_state();
        // Writes a dummy row that no group sees: a staged state is the temporary target of a
        // snapshot install. The row has a valid encoding, but its content does not matter.
        let row = (&b"\x03k"[..], &b"\x01\0\0\0\0\0\0\0\0"[..]);
        store.add_rows(&staged, &mut [row].into_iter()).unwrap();
        store.discard_staged_state(staged);
        store.flush().unwrap();
    }
    shards.store().status().bytes
}

#[test]
fn removing_a_group_deletes_only_its_own_rows() {
    for crash in [false, true] {
        let mut shards = three_groups();
        let before = sst_bytes(&shards);
        let snapshot = shards.store().read_snapshot(2).unwrap();
        shards.store().remove(2, /* replica_id */ 7).unwrap();
        // The store has a key range only for a group whose state it holds.
        assert!(shards.store().key_range_and_size(2).is_none());
        // Each tombstone is listed as (group, replica id).
        assert_eq!(shards.store().removed_replicas(), [(2, 7)]);
        assert_eq!(shards.store().unfinished_removals(), [2]);
        shards.store().finish_removal(2).unwrap();
        // Deletes the test's Raft log of the group, so that `crash` does not replay it.
        shards.logs.remove(&2);
        if crash {
            drop(snapshot);
            shards.crash();
            assert_eq!(shards.store().removed_replicas(), [(2, 7)]);
            assert!(shards.store().unfinished_removals().is_empty());
        } else {
            shards.store().collect_garbage().unwrap();
            let mut out = Vec::new();
            let batch = batches::encode_read_batch(&[b"h000"], /* omit_values */ false);
            let tier = eraft_core::store::ReadTier::All;
            shards
                .store()
                .read(&snapshot, &batch, tier, &mut out)
                .unwrap();
            let (_revision, mut entries) = batches::decode_read_result(&out);
            let found = entries.remove(0).unwrap();
            assert!(
                found.value == Some(value(0)),
                "an existing read snapshot still sees the key"
            );
            drop(snapshot);
        }
        let after = sst_bytes(&shards);
        assert!(after < before * 3 / 4, "{before} bytes, then {after}");
        assert_eq!(
            (shards.entries(GROUP).len(), shards.entries(3).len()),
            (100, 100)
        );

        // Removing the last groups frees the whole keyspace.
        for group in [GROUP, 3] {
            shards.store().remove(group, /* replica_id */ 1).unwrap();
        }
        let final_bytes = sst_bytes(&shards);
        assert!(
            final_bytes < before / 10,
            "{before} bytes, then {final_bytes}"
        );
    }
}

#[test]
fn a_group_without_state_serves_no_reads() {
    let mut shards = three_groups();
    shards.store().remove(2, /* replica_id */ 7).unwrap();
    // Group 2 was removed, and group 9 never existed.
    for group in [2, 9] {
        assert!(shards.store().read_snapshot(group).is_none());
        // An export reads a group's rows for a Raft snapshot.
        assert!(shards.store().export(group).is_none());
        // `get_cached` reads one key from memory only.
        let cached = shards.store().get_cached(group, b"h000", &mut Vec::new());
        assert_eq!(
            cached,
            Ok(CachedRead::NotInMemory),
            "a cached read must not report the key as absent"
        );
        for snapshot in [NO_SNAPSHOT, PIN_NEW_SNAPSHOT] {
            let scan = ScanRequest {
                snapshot,
                ..ScanRequest::default()
            };
            let page = shards.scan(group, &scan);
            assert_eq!(page.err(), Some(StoreError::WrongShard));
        }
    }
    assert_eq!(shards.store().status().read_snapshots, 0);
    // The remaining groups still accept writes.
    fill(&mut shards, GROUP, "a");
}

#[test]
fn a_late_split_does_not_bring_a_removed_group_back() {
    let mut shards = ShardedStore::new();
    fill(&mut shards, GROUP, "a");
    fill(&mut shards, GROUP, "h");
    // As if a Raft snapshot had created group 2, and the replica had been removed again, all before
    // the split is applied here.
    shards.store().remove(2, /* replica_id */ 7).unwrap();
    shards.store().finish_removal(2).unwrap();
    let before = sst_bytes(&shards);
    assert!(shards.split(GROUP, 2, b"h").is_empty());
    assert!(shards.store().key_range_and_size(2).is_none());
    assert!(
        sst_bytes(&shards) < before * 3 / 4,
        "the child's rows are still deleted"
    );
    shards.crash();
    assert_eq!(shards.entries(GROUP).len(), 100);

    // Unlike a split, installing a Raft snapshot does recreate the group. The tombstone stays. The
    // snapshot here is empty, so no rows are added to `staged`.
    let staged = shards.store().create_staged_state();
    let applied = AppliedPosition {
        index: 3,
        term: 1,
        ..AppliedPosition::default()
    };
    let range = KeyRange {
        start: b"h".to_vec(),
        ..KeyRange::default()
    };
    shards
        .store()
        .install_state(
            2, &staged, range, applied, /* Raft log metadata, unused here */ b"",
        )
        .unwrap();
    assert_eq!(shards.store().applied(2), applied);
    assert_eq!(shards.store().removed_replicas(), [(2, 7)]);
    shards.store().remove(2, /* replica_id */ 5).unwrap();
    assert_eq!(
        shards.store().removed_replicas(),
        [(2, 7)],
        "the tombstone keeps the highest replica id"
    );
}
