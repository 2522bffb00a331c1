//! Uses a shard on a second thread while it splits. Read snapshots show a split as soon as it is in
//! RocksDB, which is shortly before the store publishes the new key ranges.

use std::sync::Barrier;

use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{Store, StoreError};

use crate::support::batches::{Batch, GROUP, parse_records, split_at};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::stores::WITH_REPLIES;

const CHILD: u32 = 2;
/// Each repetition gives the threads another chance to interleave.
const REPETITIONS: usize = 100;

/// Splits off a shard with one expired key, and repeats `action` until the split has ended.
fn split_during(action: impl Fn(&Store)) -> ShardedStore {
    let mut shards = ShardedStore::new();
    shards.apply(GROUP, Batch::new().put_with_ttl(b"z", b"", /* ttl_ms */ 1));
    shards.advance_time(GROUP, 2);
    let log = shards.log(GROUP);
    log.append_without_commands(KIND_SPLIT, &split_at(b"m", CHILD).encode());
    let record = log.records.last().unwrap().clone();
    let store = shards.store();
    let start = Barrier::new(2);
    std::thread::scope(|scope| {
        let split = scope.spawn(|| {
            start.wait();
            let records = &mut parse_records(&record);
            store
                .apply(GROUP, records, WITH_REPLIES, &mut Vec::new())
                .unwrap();
        });
        start.wait();
        while !split.is_finished() {
            action(store);
        }
    });
    shards.create_log_for_new_child().unwrap();
    shards
}

#[test]
fn a_child_finds_its_expired_keys_although_the_parent_searched_during_the_split() {
    for _ in 0..REPETITIONS {
        let mut shards = split_during(|store| {
            store
                .find_expired_keys(GROUP, /* keys_wanted */ 128, &mut Vec::new())
                .unwrap();
        });
        assert_eq!(shards.delete_expired_keys(CHILD), 1);
    }
}

/// The caller of a cross-shard snapshot detects splits by the published key range. The store must
/// therefore refuse to pin a shard whose split is written, but not yet published.
#[test]
fn a_pinned_state_shows_no_split_that_the_published_key_range_lacks() {
    const SNAPSHOT_ID: u64 = 1;
    for _ in 0..REPETITIONS {
        split_during(|store| {
            if let Err(error) = store.cross_shard.pin(SNAPSHOT_ID, GROUP, |_| None) {
                assert_eq!(error, StoreError::WrongShard);
                return;
            }
            let (published, _) = store.key_range_and_size(GROUP).unwrap();
            let (pinned, _) = store.cross_shard.export(SNAPSHOT_ID, GROUP).unwrap();
            let predates_split = pinned.key_range().end.is_empty();
            assert!(predates_split || *pinned.key_range() == published);
        });
    }
}
