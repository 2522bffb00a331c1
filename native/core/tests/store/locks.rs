//! The store's lock commands: acquisition order, fencing tokens and notification of the next
//! waiter.
//!
//! Each Raft group has a *change log* of recent events, which clients watch. An event there tells a
//! waiter that its turn has come, and the waiter then repeats its `LOCK`.

use eraft_core::command::kind::{LOCK, RENEW, UNLOCK};

use crate::support::batches::{Batch, GROUP};
use crate::support::shards::ShardedStore;
use crate::support::time_and_watch::Watcher;

/// The result of a `LOCK` or `RENEW` by a client that does not hold the lock.
const NOT_HELD: i64 = 0;
const PAGE_BYTES: u32 = 1_000;

/// Applies a command to the key "lock". `client` is repeated to form the requester's 16-byte id.
///
/// `LOCK` and `RENEW` return the fencing token or `NOT_HELD`. A `LOCK` that fails joins the queue.
/// `UNLOCK` returns 1 on success, and otherwise 0.
pub fn lock_command(shards: &mut ShardedStore, kind: u8, client: u8, ttl_ms: i64) -> i64 {
    // After a split, the lock is in the newest group.
    let group = *shards.store().groups().last().unwrap_or(&GROUP);
    shards
        .apply_one(
            group,
            Batch::new().command(
                kind,
                /* flags */ 0,
                /* subcommands */ 0,
                b"lock",
                &[client; 16],
                ttl_ms,
            ),
        )
        .results[0]
        .number
}

#[test]
fn waiters_acquire_in_fifo_order_with_increasing_tokens_across_a_split() {
    let shards = &mut ShardedStore::new();
    let first_token = lock_command(shards, LOCK, b'a', 100);
    assert_eq!(
        [b'b', b'c', b'b', b'a'].map(|client| lock_command(shards, LOCK, client, 100)),
        [NOT_HELD, NOT_HELD, NOT_HELD, first_token]
    );
    assert_eq!(
        [
            lock_command(shards, RENEW, b'b', 100),
            lock_command(shards, UNLOCK, b'x', 0)
        ],
        [NOT_HELD, 0]
    );
    // A split at "l" moves the lock to group 2. Holder and queue must survive that, and a crash.
    shards.split(GROUP, 2, b"l");
    shards.crash();
    assert_eq!(lock_command(shards, UNLOCK, b'a', 0), 1);
    // A `LOCK` that has to wait turns the change log on, and group 2 has inherited that setting.
    // Each event is formatted as "kind key=value". A "turn" event has the waiter's id as its key.
    assert_eq!(
        Watcher::default()
            .next_page(shards.store(), 2, PAGE_BYTES)
            .unwrap(),
        ["turn bbbbbbbbbbbbbbbb=", "delete lock="]
    );
    assert_eq!(
        [b'c', b'd'].map(|client| lock_command(shards, LOCK, client, 100)),
        [NOT_HELD, NOT_HELD]
    );
    assert!(lock_command(shards, LOCK, b'b', 100) > first_token);
}

#[test]
fn expired_holders_and_waiters_are_skipped_and_cannot_renew() {
    let shards = &mut ShardedStore::new();
    let first_token = lock_command(shards, LOCK, b'a', 10);
    assert_eq!(
        [
            lock_command(shards, LOCK, b'b', 50),
            lock_command(shards, LOCK, b'c', 500)
        ],
        [NOT_HELD, NOT_HELD]
    );
    assert_eq!(lock_command(shards, RENEW, b'a', 20), first_token);
    // `retain_changes` turns on the group's change log and returns its current end, where the
    // watcher starts. The log covers all keys: a command needs a key, but any of the group's will
    // do.
    let mut watcher = Watcher {
        position: shards.retain_changes(GROUP, b"k"),
        ..Watcher::default()
    };
    let mut changes_after = |ms| {
        // Advances the group's clock, and then applies the expiry commands that a leader would.
        shards.advance_time(GROUP, ms);
        shards.expire_due_keys(GROUP);
        watcher
            .next_page(shards.store(), GROUP, PAGE_BYTES)
            .unwrap()
            .join(", ")
    };
    assert_eq!(
        // Each number is a further step in ms. After the first nothing has expired, after the
        // second holder a has (TTL 20), and after the third waiter b has (TTL 50).
        [12, 12, 30].map(&mut changes_after),
        [
            "",
            "turn bbbbbbbbbbbbbbbb=, delete lock=",
            "turn cccccccccccccccc="
        ]
    );
    assert_eq!(lock_command(shards, RENEW, b'a', 20), NOT_HELD);
    let token = lock_command(shards, LOCK, b'c', 500);
    assert_eq!(
        [
            lock_command(shards, UNLOCK, b'a', 0),
            lock_command(shards, RENEW, b'c', 500)
        ],
        [0, token]
    );
    // An ordinary put to the key takes the lock away from its holder.
    shards.apply_one(GROUP, Batch::new().put(b"lock", b"by hand"));
    assert_eq!(
        [
            lock_command(shards, RENEW, b'c', 500),
            lock_command(shards, UNLOCK, b'c', 0)
        ],
        [NOT_HELD, 0]
    );
    assert_eq!(shards.value(GROUP, b"lock").unwrap(), b"by hand");
}
