//! Tests the store's distributed locks: order of acquisition, fencing tokens and expiry. Times are
//! in milliseconds.
//!
//! The store does not hand a released lock over. It deletes the key, and tells the first waiter to
//! try again. A `Watcher` reports these changes as "delete lock" and "wake lock waiter NAME".

use crate::support::batches::{Batch, GROUP};
use crate::support::lock_commands::LOCK_KEY;
use crate::support::shards::ShardedStore;
use crate::support::time_and_watch::Watcher;

#[test]
fn waiters_acquire_in_fifo_order_with_increasing_tokens_across_a_split() {
    const CHILD: u32 = 2;
    let mut shards = ShardedStore::new();
    let alice_token = shards.lock_with_ttl("alice", 100).unwrap();
    assert_eq!(shards.lock_with_ttl("bob", 100), None);
    assert_eq!(shards.lock_with_ttl("carol", 100), None);
    // Repeated requests change nothing, and only the holder can renew or unlock.
    assert_eq!(shards.lock_with_ttl("bob", 100), None);
    assert_eq!(shards.lock_with_ttl("alice", 100), Some(alice_token));
    assert_eq!(shards.renew_with_ttl("bob", 100), None);
    assert!(!shards.unlock("stranger"));

    // Moves the keys >= "l", including "lock", to the new Raft group `CHILD`.
    shards.split(GROUP, CHILD, b"l");
    shards.crash_and_replay(); // Rebuilds the lock and its queue from the Raft log.
    assert!(shards.unlock("alice"));

    let changes = Watcher::from_start(CHILD).next_changes(&shards).unwrap();
    assert_eq!(changes, ["wake lock waiter bob", "delete lock"]);
    // The lock is free, but reserved for bob, who is first in the queue.
    assert_eq!(shards.lock_with_ttl("carol", 100), None);
    assert_eq!(shards.lock_with_ttl("dave", 100), None);
    assert!(shards.lock_with_ttl("bob", 100).unwrap() > alice_token);
}

/// The TTL of a request also limits how long its client stays in the queue.
#[test]
fn expired_holders_and_waiters_are_skipped_and_cannot_renew() {
    let mut shards = ShardedStore::new();
    let alice_token = shards.lock_with_ttl("alice", 10).unwrap();
    assert_eq!(shards.lock_with_ttl("bob", 50), None);
    assert_eq!(shards.lock_with_ttl("carol", 500), None);
    assert_eq!(shards.renew_with_ttl("alice", 20), Some(alice_token));
    let mut watcher = shards.watch_from_now(GROUP);
    let mut changes_after_advancing_ms = |duration_ms| {
        shards.advance_time(GROUP, duration_ms);
        shards.delete_expired_keys(GROUP);
        watcher.next_changes(&shards).unwrap()
    };

    assert!(
        changes_after_advancing_ms(12).is_empty(),
        "alice has extended her TTL from 10 to 20 ms"
    );
    // At 24 ms, the extended TTL has run out too.
    let alice_expires = changes_after_advancing_ms(12);
    assert_eq!(alice_expires, ["wake lock waiter bob", "delete lock"]);
    // Bob does not try again. At 54 ms, his 50 ms in the queue have run out.
    let bob_expires = changes_after_advancing_ms(30);
    assert_eq!(bob_expires, ["wake lock waiter carol"]);

    assert_eq!(shards.renew_with_ttl("alice", 20), None);
    let carol_token = shards.lock_with_ttl("carol", 500).unwrap();
    assert!(!shards.unlock("alice"));
    assert_eq!(shards.renew_with_ttl("carol", 500), Some(carol_token));
}

#[test]
fn a_put_to_the_key_takes_the_lock_away_from_its_holder() {
    let mut shards = ShardedStore::new();
    shards.lock_with_ttl("alice", 500).unwrap();
    shards.apply(GROUP, Batch::new().put(LOCK_KEY, b"ordinary value"));
    assert_eq!(shards.renew_with_ttl("alice", 500), None);
    assert!(!shards.unlock("alice"));
    assert_eq!(shards.value(GROUP, LOCK_KEY).unwrap(), b"ordinary value");
}
