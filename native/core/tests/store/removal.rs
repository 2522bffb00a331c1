//! Tests the removal of a Raft group's replica from the store. The groups here come from shard
//! splits, so their keys are neighbours under one RocksDB key prefix.
//!
//! `remove` deletes the state and leaves a *tombstone* with the replica's id, so that the replica
//! is not created again. `finish_removal` records that the group's Raft log is deleted too.

use eraft_core::store::{AppliedPosition, KeyRange, Store, StoreError};

use crate::support::batches::batch_status::APPLIED;
use crate::support::batches::{Batch, GROUP as FIRST, ScanRequest};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::stores::{MemoryRead, data_row, incompressible_bytes};

const MIDDLE: u32 = 2;
const LAST: u32 = 3;
const REPLICA_ID: u64 = 7;
const KEYS_PER_GROUP: usize = 100;

fn value(n: usize) -> Vec<u8> {
    incompressible_bytes(n as u64, 1000)
}

fn put_keys_with_prefix(shards: &mut ShardedStore, prefix: &str) {
    for n in 0..KEYS_PER_GROUP {
        let put = Batch::new().put(format!("{prefix}{n:03}").as_bytes(), &value(n));
        assert_eq!(shards.apply(FIRST, put).status, APPLIED);
    }
}

fn three_equal_groups() -> ShardedStore {
    let mut shards = ShardedStore::new();
    for prefix in ["a", "h", "p"] {
        put_keys_with_prefix(&mut shards, prefix);
    }
    shards.split(FIRST, MIDDLE, b"h").unwrap();
    shards.split(MIDDLE, LAST, b"p").unwrap();
    shards
}

/// Writes to RocksDB without changing any group: it stages a row, as the receiver of a Raft
/// snapshot does, and then discards it.
fn write_throwaway_row(store: &Store) {
    let staged = store.create_staged_state();
    store
        .stage_rows(&staged, &[data_row(b"dummy", b"", /* revision */ 0)])
        .unwrap();
    store.discard_staged_state(staged);
}

fn sst_bytes_after_compaction(shards: &ShardedStore) -> u64 {
    let store = shards.store();
    // RocksDB compacts only after several flushes, and each flush needs something to write.
    for _ in 0..8 {
        store.delete_unowned_rows();
        write_throwaway_row(store);
        store.flush().unwrap();
    }
    store.sst_bytes()
}

fn remove_middle_group(shards: &mut ShardedStore) {
    let store = shards.store();
    store.remove(MIDDLE, REPLICA_ID).unwrap();
    assert_eq!(store.key_range_of(MIDDLE), None);
    assert_eq!(store.removed_replicas(), [(MIDDLE, REPLICA_ID)]);
    assert_eq!(store.unfinished_removals(), [MIDDLE]);
    store.finish_removal(MIDDLE).unwrap();
    shards.logs.remove(&MIDDLE);
}

/// Checks that only the middle group's space is free, and that removing the others frees the rest.
fn check_space_is_freed(shards: &ShardedStore, initial_bytes: u64) {
    let bytes = sst_bytes_after_compaction(shards);
    assert!(bytes < initial_bytes * 3 / 4, "{bytes} of {initial_bytes}");
    for group in [FIRST, LAST] {
        assert_eq!(shards.keys(group).len(), KEYS_PER_GROUP);
    }
    for group in [FIRST, LAST] {
        shards.store().remove(group, REPLICA_ID).unwrap();
    }
    let bytes = sst_bytes_after_compaction(shards);
    assert!(bytes < initial_bytes / 10, "{bytes} of {initial_bytes}");
}

#[test]
fn a_removed_group_is_deleted_once_its_readers_are_done() {
    let mut shards = three_equal_groups();
    let initial_bytes = sst_bytes_after_compaction(&shards);
    let snapshot = shards.store().read_snapshot(MIDDLE).unwrap();
    remove_middle_group(&mut shards);
    shards.delete_unowned_rows();

    let entry = shards
        .read_in_snapshot(&snapshot, &["h000"])
        .entries
        .remove(0);
    assert_eq!(entry.unwrap().value, Some(value(0)));
    drop(snapshot);
    check_space_is_freed(&shards, initial_bytes);
}

#[test]
fn a_removed_group_is_deleted_after_a_crash() {
    let mut shards = three_equal_groups();
    let initial_bytes = sst_bytes_after_compaction(&shards);
    remove_middle_group(&mut shards);
    shards.crash_and_replay();

    assert_eq!(shards.store().removed_replicas(), [(MIDDLE, REPLICA_ID)]);
    assert!(shards.store().unfinished_removals().is_empty());
    check_space_is_freed(&shards, initial_bytes);
}

#[test]
fn a_group_without_state_serves_no_reads() {
    const NEVER_CREATED: u32 = 9;
    let mut shards = three_equal_groups();
    shards.store().remove(MIDDLE, REPLICA_ID).unwrap();
    for group in [MIDDLE, NEVER_CREATED] {
        assert!(shards.store().read_snapshot(group).is_none());
        let raft_snapshot = shards.store().export(group);
        assert!(raft_snapshot.is_none());
        // The store must not report the key as absent, because it may exist on another node.
        assert_eq!(
            shards.get_from_memory(group, b"h000"),
            MemoryRead::NotInMemory
        );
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
    put_keys_with_prefix(&mut shards, "a");
}

/// A lagging node can receive a group by Raft snapshot and remove it again, all before it applies
/// the split that creates the group.
#[test]
fn a_late_split_does_not_bring_a_removed_group_back() {
    let mut shards = ShardedStore::new();
    put_keys_with_prefix(&mut shards, "a");
    put_keys_with_prefix(&mut shards, "h");
    remove_middle_group(&mut shards); // The group has no state here yet, but gets a tombstone.
    let initial_bytes = sst_bytes_after_compaction(&shards);

    let created_child = shards.split(FIRST, MIDDLE, b"h");
    assert!(created_child.is_none());
    assert_eq!(shards.key_range_of(MIDDLE), None);
    // The parent still deletes the keys that it gave away.
    assert!(sst_bytes_after_compaction(&shards) < initial_bytes * 3 / 4);
    shards.crash_and_replay();
    assert_eq!(shards.keys(FIRST).len(), KEYS_PER_GROUP);
}

#[test]
fn a_raft_snapshot_recreates_a_removed_group_and_keeps_its_tombstone() {
    let mut shards = ShardedStore::new();
    remove_middle_group(&mut shards);
    shards.crash_and_replay();
    let store = shards.store();
    // A staged state holds the rows of a Raft snapshot until it is installed.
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
    store.install(MIDDLE, &empty_snapshot, range, position);
    assert_eq!(store.applied(MIDDLE), position);
    assert_eq!(store.removed_replicas(), [(MIDDLE, REPLICA_ID)]);

    // A replica that is added later has a higher id. The tombstone keeps the highest one.
    store.remove(MIDDLE, REPLICA_ID - 2).unwrap();
    assert_eq!(store.removed_replicas(), [(MIDDLE, REPLICA_ID)]);
}
