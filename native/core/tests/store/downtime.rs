//! No-op records carry bounds of the Unix time, from which the store credits downtime to TTLs. In
//! these tests, each record also advances log time by one millisecond.

use eraft_core::command::kind::{LOCK, RENEW};
use eraft_core::record::KIND_NOOP;
use eraft_core::store::Deadlines;

use super::locks::lock_command;
use super::txn::merge;
use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::shards::{GroupLog, ShardedStore};

const NOON: u64 = 1_900_000_000_000;
const HOUR: u64 = 3_600_000;
const UNKNOWN: u64 = 0;

fn noop(shards: &mut ShardedStore, group: u32, earliest: u64, latest: u64) {
    let payload = [&[0; 16][..], &earliest.to_le_bytes(), &latest.to_le_bytes()].concat();
    let log = shards.logs.get_mut(&group).unwrap();
    let record = log
        .builder
        .raw_record(KIND_NOOP, &payload, /* revisions */ 0);
    log.records.push(record);
    shards.catch_up(group);
}

/// Returns a store in which the key "k" was written at `NOON`, with a TTL of 10 s.
fn store_with_key(earliest: u64, latest: u64) -> ShardedStore {
    let mut shards = ShardedStore::new();
    noop(&mut shards, GROUP, earliest, latest);
    shards.apply_one(GROUP, Batch::new().put_with_ttl(b"k", b"1", 10_000));
    shards
}

fn is_live_at(shards: &mut ShardedStore, group: u32, key: &[u8], unix_time: u64) -> bool {
    noop(shards, group, unix_time, unix_time);
    shards.value(group, key).is_some()
}

#[test]
fn downtime_is_credited_once_across_crashes_and_splits() {
    let shards = &mut store_with_key(NOON, NOON);
    for _ in 0..3 {
        assert!(is_live_at(shards, GROUP, b"k", NOON + 6_000));
        shards.store().flush().unwrap();
        shards.crash();
    }
    shards.split(GROUP, 2, b"k");
    assert!(is_live_at(shards, 2, b"k", NOON + 9_900));
    assert_eq!(shards.expire_due_keys(2), 0);
    assert!(!is_live_at(shards, 2, b"k", NOON + 10_100));
    assert_eq!(shards.expire_due_keys(2), 1);
    assert!(
        !is_live_at(shards, 2, b"k", NOON - HOUR),
        "time never goes back"
    );
}

#[test]
fn clocks_that_disagree_or_are_unknown_credit_nothing() {
    for (earliest, latest) in [(NOON - HOUR, NOON), (NOON, NOON + HOUR), (UNKNOWN, UNKNOWN)] {
        let shards = &mut store_with_key(earliest, latest);
        assert!(is_live_at(shards, GROUP, b"k", NOON + 10));
        noop(shards, GROUP, NOON + 20, NOON + HOUR);
        assert!(is_live_at(shards, GROUP, b"k", NOON + 30));
        assert!(!is_live_at(shards, GROUP, b"k", NOON + 11_000));
    }
}

#[test]
fn downtime_expires_neither_a_lock_nor_its_waiters() {
    let shards = &mut store_with_key(NOON, NOON);
    let token = lock_command(shards, LOCK, b'a', 20);
    assert_eq!(lock_command(shards, LOCK, b'b', 100), 0);
    assert!(is_live_at(shards, GROUP, b"lock", NOON + HOUR));
    shards.expire_due_keys(GROUP);
    assert_eq!(lock_command(shards, RENEW, b'a', 20), token);
    assert!(is_live_at(shards, GROUP, b"lock", NOON + 2 * HOUR));
    shards.advance_time(GROUP, 20);
    assert_eq!(shards.value(GROUP, b"lock"), None);
    assert_eq!(lock_command(shards, LOCK, b'c', 100), 0);
    assert!(lock_command(shards, LOCK, b'b', 100) > token);
}

/// Merges two shards whose last records are 5 s apart. The key "a" expires at `NOON` + 10 s and has
/// 5 s left, and "k" expires at the same time and has 10 s left.
fn merged_store(deadlines: Deadlines) -> ShardedStore {
    let shards = &mut store_with_key(NOON, NOON);
    shards.apply_one(GROUP, Batch::new().put_with_ttl(b"a", b"1", 10_000));
    shards.split(GROUP, 2, b"k");
    noop(shards, GROUP, NOON + 5_000, NOON + 5_000);
    let mut merged = merge(&[(GROUP, shards), (2, shards)], deadlines);
    let applied = merged.store().applied(GROUP);
    let builder = LogBuilder {
        index: applied.index,
        next_revision: applied.revision + 1,
        ..LogBuilder::default()
    };
    let log = GroupLog {
        base: applied.index,
        builder,
        records: Vec::new(),
    };
    merged.logs.insert(GROUP, log);
    merged
}

fn live_keys_at(shards: &mut ShardedStore, unix_time: u64) -> [bool; 2] {
    [b"a", b"k"].map(|key| is_live_at(shards, GROUP, key, unix_time))
}

#[test]
fn a_merge_keeps_deadlines_or_remaining_times() {
    let absolute = &mut merged_store(Deadlines::Absolute);
    assert_eq!(live_keys_at(absolute, NOON + 9_900), [true, true]);
    assert_eq!(live_keys_at(absolute, NOON + 10_100), [false, false]);
    let remaining = &mut merged_store(Deadlines::Remaining);
    assert_eq!(live_keys_at(remaining, NOON + HOUR), [true, true]);
    assert_eq!(live_keys_at(remaining, NOON + HOUR + 5_100), [false, true]);
    assert_eq!(
        live_keys_at(remaining, NOON + HOUR + 10_100),
        [false, false]
    );
}
