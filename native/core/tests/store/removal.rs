//! Tests the removal of a Raft group's replica from the store. The groups here come from shard
//! splits, so their keys are neighbours under one RocksDB key prefix.
//!
//! A removal leaves a tombstone, which bans the replica's id and all lower ones from this node. The
//! group can return to the node, as a replica with a higher id. The rows of a removed group stay
//! until `delete_unowned_rows`.

use eraft_core::store::{AppliedPosition, KeyRange, Store, StoreError};

use crate::support::batches::batch_status::APPLIED;
use crate::support::batches::{Batch, GROUP as FIRST_GROUP, ScanRequest};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::stores::{MemoryRead, data_row, incompressible_bytes};

const MIDDLE_GROUP: u32 = 2;
const LAST_GROUP: u32 = 3;
const REPLICA_ID: u64 = 7;
const KEYS_PER_GROUP: usize = 100;

fn value(n: usize) -> Vec<u8> {
    incompressible_bytes(/* seed */ n as u64, /* length */ 1000)
}

fn put_keys_in_first_group(shards: &mut ShardedStore, prefix: &str) {
    for n in 0..KEYS_PER_GROUP {
        let put = Batch::new().put(format!("{prefix}{n:03}").as_bytes(), &value(n));
        assert_eq!(shards.apply(FIRST_GROUP, put).status, APPLIED);
    }
}

/// Each split moves the keys from its split key upwards to the new group.
fn three_equal_groups() -> ShardedStore {
    let mut shards = ShardedStore::new();
    for prefix in ["a", "h", "p"] {
        put_keys_in_first_group(&mut shards, prefix);
    }
    shards.split(FIRST_GROUP, MIDDLE_GROUP, b"h").unwrap();
    shards.split(MIDDLE_GROUP, LAST_GROUP, b"p").unwrap();
    shards
}

/// Writes to RocksDB without changing any group. It uses a *staged state*, which holds the rows of
/// an incoming Raft snapshot until it is installed or discarded.
fn write_throwaway_row(store: &Store) {
    let staged = store.create_staged_state();
    store
        .stage_rows(&staged, &[data_row(b"dummy", b"", /* revision */ 0)])
        .unwrap();
    store.discard_staged_state(staged);
}

/// Deletes the rows that belong to no group, and makes RocksDB compact before measuring its size.
fn sst_bytes_after_cleanup(shards: &ShardedStore) -> u64 {
    let store = shards.store();
    // The test store compacts at four level-0 files, so eight flushes are more than enough. Each
    // flush needs something to write.
    for _ in 0..8 {
        store.delete_unowned_rows();
        write_throwaway_row(store);
        store.flush().unwrap();
    }
    store.sst_bytes()
}

fn remove_middle_group(shards: &mut ShardedStore) {
    let store = shards.store();
    store.remove(MIDDLE_GROUP, REPLICA_ID).unwrap();
    assert_eq!(store.key_range_of(MIDDLE_GROUP), None);
    assert_eq!(store.removed_replicas(), [(MIDDLE_GROUP, REPLICA_ID)]);
    assert_eq!(store.unfinished_removals(), [MIDDLE_GROUP]);
    store.finish_removal(MIDDLE_GROUP).unwrap();
    shards.logs.remove(&MIDDLE_GROUP); // Keeps `crash_and_replay` from replaying the group's log.
}

/// Checks that the middle group's third of the space is free. Then removes the other two groups,
/// and checks that this frees the rest.
fn check_space_is_freed(shards: &ShardedStore, initial_bytes: u64) {
    let bytes = sst_bytes_after_cleanup(shards);
    assert!(bytes < initial_bytes * 3 / 4, "{bytes} of {initial_bytes}");
    for group in [FIRST_GROUP, LAST_GROUP] {
        assert_eq!(shards.keys(group).len(), KEYS_PER_GROUP);
    }
    for group in [FIRST_GROUP, LAST_GROUP] {
        shards.store().remove(group, REPLICA_ID).unwrap();
    }
    let bytes = sst_bytes_after_cleanup(shards);
    assert!(bytes < initial_bytes / 10, "{bytes} of {initial_bytes}");
}

#[test]
fn a_removed_group_is_deleted_once_its_readers_are_done() {
    let mut shards = three_equal_groups();
    let initial_bytes = sst_bytes_after_cleanup(&shards);
    let rocksdb_snapshot = shards.store().read_snapshot(MIDDLE_GROUP).unwrap();
    remove_middle_group(&mut shards);
    shards.delete_unowned_rows();

    let entry = shards
        .read_in_snapshot(&rocksdb_snapshot, &["h000"])
        .entries
        .remove(0);
    assert_eq!(entry.unwrap().value, Some(value(0)));
    drop(rocksdb_snapshot);
    check_space_is_freed(&shards, initial_bytes);
}

#[test]
fn a_removed_group_is_deleted_after_a_crash() {
    let mut shards = three_equal_groups();
    let initial_bytes = sst_bytes_after_cleanup(&shards);
    remove_middle_group(&mut shards);
    shards.crash_and_replay();

    assert_eq!(
        shards.store().removed_replicas(),
        [(MIDDLE_GROUP, REPLICA_ID)]
    );
    assert!(shards.store().unfinished_removals().is_empty());
    check_space_is_freed(&shards, initial_bytes);
}

#[test]
fn a_group_without_state_serves_no_reads() {
    const NEVER_CREATED: u32 = 9;
    let mut shards = three_equal_groups();
    shards.store().remove(MIDDLE_GROUP, REPLICA_ID).unwrap();
    for group in [MIDDLE_GROUP, NEVER_CREATED] {
        assert!(shards.store().read_snapshot(group).is_none());
        let raft_snapshot = shards.store().export(group);
        assert!(raft_snapshot.is_none());
        // `NotInMemory` means "unknown". `Absent` would be wrong, as the key may be on another
        // node.
        assert_eq!(
            shards.get_from_memory(group, b"h000"),
            MemoryRead::NotInMemory
        );
        // A scan can *pin* its RocksDB snapshot, which keeps it open for reading further pages.
        for scan in [
            ScanRequest::all_keys(),
            ScanRequest::all_keys().pinning_snapshot(),
        ] {
            assert_eq!(
                shards.scan_group(group, &scan).err(),
                Some(StoreError::WrongShard)
            );
        }
    }
    assert_eq!(shards.pinned_snapshot_count(), 0);
    // The remaining groups still accept writes.
    put_keys_in_first_group(&mut shards, "a");
}

/// A lagging node can receive a group by Raft snapshot and remove it again, all before it applies
/// the split that creates the group.
#[test]
fn a_late_split_does_not_bring_a_removed_group_back() {
    let mut shards = ShardedStore::new();
    put_keys_in_first_group(&mut shards, "a");
    put_keys_in_first_group(&mut shards, "h");
    remove_middle_group(&mut shards); // The group has no state here yet, but gets a tombstone.
    let initial_bytes = sst_bytes_after_cleanup(&shards);

    let created_group = shards.split(FIRST_GROUP, MIDDLE_GROUP, b"h");
    assert!(created_group.is_none());
    assert_eq!(shards.key_range_of(MIDDLE_GROUP), None);
    // `FIRST_GROUP` still deletes the keys that it gave away.
    assert!(sst_bytes_after_cleanup(&shards) < initial_bytes * 3 / 4);
    shards.crash_and_replay();
    assert_eq!(shards.keys(FIRST_GROUP).len(), KEYS_PER_GROUP);
}

#[test]
fn a_raft_snapshot_recreates_a_removed_group_and_keeps_its_tombstone() {
    let mut shards = ShardedStore::new();
    remove_middle_group(&mut shards);
    shards.crash_and_replay();
    let store = shards.store();
    let empty_snapshot = store.create_staged_state();
    let range = KeyRange {
        start: b"h".to_vec(),
        ..KeyRange::default()
    };
    let position = AppliedPosition {
        index: 3,
        term: 1,
        ..AppliedPosition::default()
    };
    store.install_staged_state(MIDDLE_GROUP, &empty_snapshot, range, position);
    assert_eq!(store.applied(MIDDLE_GROUP), position);
    assert_eq!(store.removed_replicas(), [(MIDDLE_GROUP, REPLICA_ID)]);

    // The tombstone already bans this lower id, so it does not change.
    store.remove(MIDDLE_GROUP, REPLICA_ID - 1).unwrap();
    assert_eq!(store.removed_replicas(), [(MIDDLE_GROUP, REPLICA_ID)]);
}
