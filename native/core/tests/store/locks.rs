//! Locks in the state machine: acquisition order, fencing tokens and notification of the next
//! waiter.

use eraft_core::command::kind::{LOCK, RENEW, UNLOCK};

use crate::support::batches::{Batch, GROUP};
use crate::support::shards::ShardedStore;
use crate::support::time_and_watch::Watcher;

fn lock_command(shards: &mut ShardedStore, kind: u8, client: u8, ms: i64) -> i64 {
    let group = *shards.store().groups().last().unwrap_or(&GROUP);
    shards
        .apply_one(
            group,
            Batch::new().command(kind, 0, 0, b"lock", &[client; 16], ms),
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
    shards.split(GROUP, 2, b"l");
    shards.crash();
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
