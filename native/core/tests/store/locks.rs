//! The store's lock commands: acquisition order, fencing tokens and notification of the next
//! waiter.
//!
//! A waiter is notified by an event in the group's change log, and then repeats its `LOCK`. The
//! tests show events as "kind key=value": "turn <id>=" says that it is this waiter's turn, and
//! "delete lock=" that the lock's key was deleted.

use eraft_core::command::kind::{LOCK, RENEW, UNLOCK};

use crate::support::batches::{Batch, GROUP};
use crate::support::shards::ShardedStore;
use crate::support::time_and_watch::Watcher;

/// Applies a command to the key "lock" in the newest group. `client` is repeated to form the
/// 16-byte id of the requester. `LOCK` and `RENEW` return the fencing token, or 0 if the client
/// does not hold the lock; such a `LOCK` joins the queue. `UNLOCK` returns 1 on success, and
/// otherwise 0.
fn lock_command(shards: &mut ShardedStore, kind: u8, client: u8, ttl_ms: i64) -> i64 {
    let group = *shards.store().groups().last().unwrap_or(&GROUP);
    shards
        .apply_one(
            group,
            Batch::new().command(kind, 0, 0, b"lock", &[client; 16], ttl_ms),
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
        [0, 0, 0, first_token]
    );
    assert_eq!(
        [
            lock_command(shards, RENEW, b'b', 100),
            lock_command(shards, UNLOCK, b'x', 0)
        ],
        [0, 0]
    );
    // Moves the lock to group 2. The holder and the queue must survive that, and a crash.
    shards.split(GROUP, 2, b"l");
    shards.crash();
    // A `LOCK` that has to wait starts the recording of changes. The watcher below reads up to
    // 1,000 bytes from the start of group 2's change log.
    assert_eq!(lock_command(shards, UNLOCK, b'a', 0), 1);
    assert_eq!(
        Watcher::default()
            .next_page(shards.store(), 2, 1_000)
            .unwrap(),
        ["turn bbbbbbbbbbbbbbbb=", "delete lock="]
    );
    assert_eq!(
        [b'c', b'd'].map(|client| lock_command(shards, LOCK, client, 100)),
        [0, 0]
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
        [0, 0]
    );
    assert_eq!(lock_command(shards, RENEW, b'a', 20), first_token);
    // Starts recording changes, and watches from the current end of the change log. The key only
    // selects the shard.
    let mut watcher = Watcher {
        position: shards.retain_changes(GROUP, b"k"),
        ..Watcher::default()
    };
    let mut changes_after = |ms| {
        shards.advance_time(GROUP, ms);
        shards.expire_due_keys(GROUP);
        watcher
            .next_page(shards.store(), GROUP, 1_000)
            .unwrap()
            .join(", ")
    };
    assert_eq!(
        // At 12 ms nothing has expired, at 24 ms holder a has, and at 54 ms waiter b has.
        [12, 12, 30].map(&mut changes_after),
        [
            "",
            "turn bbbbbbbbbbbbbbbb=, delete lock=",
            "turn cccccccccccccccc="
        ]
    );
    assert_eq!(lock_command(shards, RENEW, b'a', 20), 0);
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
        [0, 0]
    );
    assert_eq!(shards.value(GROUP, b"lock").unwrap(), b"by hand");
}
