//! Tests that the time during which a cluster is down counts towards the TTLs of its keys.
//!
//! A leader logs *clock readings*, each a lower and an upper bound on the Unix time. If more Unix
//! time than log time has passed between two readings, the store *credits* the difference as
//! downtime. Distributed locks are exempt: they expire by log time alone.
//!
//! Times are in milliseconds. In these tests, each log entry advances log time by 1 ms.

use eraft_core::record::KIND_NOOP;
use eraft_core::store::Deadlines;

use crate::support::batches::{Batch, GROUP};
use crate::support::lock_commands::LOCK_KEY;
use crate::support::shards::ShardedStore;

/// The Raft group that a shard split creates. It takes the keys from the split key upwards.
const CHILD: u32 = 2;
/// An arbitrary Unix time.
const NOON: u64 = 1_900_000_000_000;
const HOUR: u64 = 3_600_000;

#[derive(Clone, Copy)]
struct ClockReading {
    earliest: u64,
    latest: u64,
}

const UNKNOWN_TIME: ClockReading = between(0, 0);

const fn between(earliest: u64, latest: u64) -> ClockReading {
    ClockReading { earliest, latest }
}

fn exactly(unix_time: u64) -> ClockReading {
    between(unix_time, unix_time)
}

fn apply_clock_reading(shards: &mut ShardedStore, group: u32, reading: ClockReading) {
    // A clock reading is a no-op entry, whose payload starts with the cluster's id.
    let cluster_id = [0; 16];
    let payload = [
        &cluster_id[..],
        &reading.earliest.to_le_bytes(),
        &reading.latest.to_le_bytes(),
    ];
    shards
        .log(group)
        .append_without_commands(KIND_NOOP, &payload.concat());
    shards.apply_pending_records(group);
}

/// Returns a store with the key "k", which has a TTL of 10 s.
fn store_with_key_written_at(reading: ClockReading) -> ShardedStore {
    let mut shards = ShardedStore::new();
    apply_clock_reading(&mut shards, GROUP, reading);
    shards.apply(GROUP, Batch::new().put_with_ttl(b"k", b"1", 10_000));
    shards
}

/// Applies an exact clock reading, and returns the keys that have not expired. Also checks that a
/// direct read of "k" agrees with that list.
fn set_clock_and_list_keys(shards: &mut ShardedStore, group: u32, unix_time: u64) -> Vec<String> {
    apply_clock_reading(shards, group, exactly(unix_time));
    let keys = shards.keys(group);
    let is_listed = keys.iter().any(|key| key == "k");
    assert_eq!(
        shards.value(group, b"k").is_some(),
        is_listed,
        "gets and scans agree"
    );
    keys
}

#[test]
fn downtime_is_credited_once_across_crashes_and_splits() {
    let shards = &mut store_with_key_written_at(exactly(NOON));
    // If these 6 s were credited twice, the key would expire.
    for _ in 0..3 {
        assert_eq!(set_clock_and_list_keys(shards, GROUP, NOON + 6_000), ["k"]);
        shards.flush();
        shards.crash_and_replay();
    }
    shards.split(GROUP, CHILD, b"k"); // Moves "k" to the child.
    assert_eq!(set_clock_and_list_keys(shards, CHILD, NOON + 9_900), ["k"]);
    let deleted_count = shards.delete_expired_keys(CHILD);
    assert_eq!(deleted_count, 0);
    assert!(set_clock_and_list_keys(shards, CHILD, NOON + 10_100).is_empty());
    // A clock that goes back does not revive the key.
    assert!(set_clock_and_list_keys(shards, CHILD, NOON - HOUR).is_empty());

    // An expired key is invisible at once, but deleted separately.
    let deleted_count = shards.delete_expired_keys(CHILD);
    assert_eq!(deleted_count, 1);
}

/// Only time that has certainly passed counts: from the `latest` of one reading to the `earliest`
/// of the next.
#[test]
fn the_uncertainty_of_a_clock_reading_is_not_credited() {
    for reading in [
        between(NOON - HOUR, NOON),
        between(NOON, NOON + HOUR),
        UNKNOWN_TIME,
    ] {
        // None of these readings proves that the key was written before noon.
        let shards = &mut store_with_key_written_at(reading);
        assert_eq!(set_clock_and_list_keys(shards, GROUP, NOON + 10), ["k"]);
        // An hour may have passed by this reading, but only 10 ms are certain.
        apply_clock_reading(shards, GROUP, between(NOON + 20, NOON + HOUR));
        assert_eq!(set_clock_and_list_keys(shards, GROUP, NOON + 30), ["k"]);
        // The exact readings prove that more than the TTL has passed.
        assert!(set_clock_and_list_keys(shards, GROUP, NOON + 11_000).is_empty());
    }
}

#[test]
fn downtime_expires_neither_a_lock_nor_its_waiters() {
    // `lock_with_ttl` requests the distributed lock stored under `LOCK_KEY`, which is "lock". It
    // returns a fencing token, or `None` if the client has to queue. The TTL also limits the time
    // in the queue.
    let shards = &mut store_with_key_written_at(exactly(NOON));
    let alice_token = shards.lock_with_ttl("alice", 20).unwrap();
    assert_eq!(shards.lock_with_ttl("bob", 100), None, "bob must wait");

    // An hour of downtime expires "k", but not the lock.
    assert_eq!(
        set_clock_and_list_keys(shards, GROUP, NOON + HOUR),
        ["lock"]
    );
    shards.delete_expired_keys(GROUP);
    assert_eq!(shards.renew_with_ttl("alice", 20), Some(alice_token));
    assert_eq!(
        set_clock_and_list_keys(shards, GROUP, NOON + 2 * HOUR),
        ["lock"]
    );

    // 20 ms of log time do expire the lock. Bob is still first in its queue, ahead of carol.
    shards.advance_time(GROUP, 20);
    assert_eq!(shards.value(GROUP, LOCK_KEY), None);
    assert_eq!(shards.lock_with_ttl("carol", 100), None);
    assert!(shards.lock_with_ttl("bob", 100).unwrap() > alice_token);
}

/// Merges two shards, as the restore of a backup does. One holds "a" and the other "k", and both
/// keys expire at `NOON` + 10 s. Only the shard of "a" has seen `NOON` + 5 s, so "a" has 5 s left
/// and "k" has 10 s left.
fn merged_store(deadlines: Deadlines) -> ShardedStore {
    let shards = &mut store_with_key_written_at(exactly(NOON));
    shards.apply(GROUP, Batch::new().put_with_ttl(b"a", b"1", 10_000));
    shards.split(GROUP, CHILD, b"k");
    apply_clock_reading(shards, GROUP, exactly(NOON + 5_000));
    // Each pair is a group and the store to copy it from.
    ShardedStore::merge(&[(GROUP, shards), (CHILD, shards)], deadlines)
}

#[test]
fn a_merge_keeps_deadlines_or_remaining_times() {
    // Each key keeps the Unix time at which it expires.
    let merged = &mut merged_store(Deadlines::Absolute);
    assert_eq!(
        set_clock_and_list_keys(merged, GROUP, NOON + 9_900),
        ["a", "k"]
    );
    assert!(set_clock_and_list_keys(merged, GROUP, NOON + 10_100).is_empty());

    // Each key keeps the time that it had left, counted from the first reading after the merge.
    let merged = &mut merged_store(Deadlines::Remaining);
    let restart = NOON + HOUR;
    assert_eq!(set_clock_and_list_keys(merged, GROUP, restart), ["a", "k"]);
    assert_eq!(
        set_clock_and_list_keys(merged, GROUP, restart + 5_100),
        ["k"]
    );
    assert!(set_clock_and_list_keys(merged, GROUP, restart + 10_100).is_empty());
}
