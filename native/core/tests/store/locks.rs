//! Locks in the state machine: acquisition order, fencing tokens and notification of the next
//! waiter.

use eraft_core::command::kind::{LOCK, RENEW, UNLOCK};

use crate::support::batches::{Batch, GROUP};
use crate::support::lasting::Watcher;
use crate::support::shards::Shards;

fn ask(shards: &mut Shards, kind: u8, who: u8, ms: i64) -> i64 {
    let group = *shards.store().groups().last().unwrap_or(&GROUP);
    shards
        .one(
            group,
            Batch::new().command(kind, 0, 0, b"lock", &[who; 16], ms),
        )
        .rows[0]
        .number
}

#[test]
fn waiters_get_it_in_order_with_rising_tokens_across_a_split() {
    let shards = &mut Shards::new();
    let first = ask(shards, LOCK, b'a', 100);
    assert_eq!(
        [b'b', b'c', b'b', b'a'].map(|who| ask(shards, LOCK, who, 100)),
        [0, 0, 0, first]
    );
    assert_eq!(
        [ask(shards, RENEW, b'b', 100), ask(shards, UNLOCK, b'x', 0)],
        [0, 0]
    );
    shards.split(GROUP, 2, b"l");
    shards.crash();
    assert_eq!(ask(shards, UNLOCK, b'a', 0), 1);
    assert_eq!(
        Watcher::default().next(shards.store(), 2, 1_000).unwrap(),
        ["turn bbbbbbbbbbbbbbbb=", "delete lock="]
    );
    assert_eq!([b'c', b'd'].map(|who| ask(shards, LOCK, who, 100)), [0, 0]);
    assert!(ask(shards, LOCK, b'b', 100) > first);
}

#[test]
fn who_is_not_heard_of_is_passed_over_and_gets_nothing_back() {
    let shards = &mut Shards::new();
    let first = ask(shards, LOCK, b'a', 10);
    assert_eq!(
        [ask(shards, LOCK, b'b', 50), ask(shards, LOCK, b'c', 500)],
        [0, 0]
    );
    assert_eq!(ask(shards, RENEW, b'a', 20), first);
    let mut watcher = Watcher {
        position: shards.keep(GROUP, b"k"),
        ..Watcher::default()
    };
    let mut after = |ms| {
        shards.pass(GROUP, ms);
        shards.sweep(GROUP);
        watcher
            .next(shards.store(), GROUP, 1_000)
            .unwrap()
            .join(", ")
    };
    assert_eq!(
        [12, 12, 30].map(&mut after),
        [
            "",
            "turn bbbbbbbbbbbbbbbb=, delete lock=",
            "turn cccccccccccccccc="
        ]
    );
    assert_eq!(ask(shards, RENEW, b'a', 20), 0);
    let token = ask(shards, LOCK, b'c', 500);
    assert_eq!(
        [ask(shards, UNLOCK, b'a', 0), ask(shards, RENEW, b'c', 500)],
        [0, token]
    );
    shards.one(GROUP, Batch::new().put(b"lock", b"by hand"));
    assert_eq!(
        [ask(shards, RENEW, b'c', 500), ask(shards, UNLOCK, b'c', 0)],
        [0, 0]
    );
    assert_eq!(shards.value(GROUP, b"lock").unwrap(), b"by hand");
}
