//! Splits in the store: key ownership, requests for keys of another shard, and crashes.

use eraft_core::command::Split;
use eraft_core::record::CONF_BYTES_MAX;
use eraft_core::store::{Applied, Peek, Scope, StoreError};

use crate::support::batches::{Batch, GROUP, Scan};
use crate::support::shards::Shards;

const NOT_HERE: u8 = 5;

fn put(keys: &[&str]) -> Batch {
    let batch = Batch::new();
    keys.iter()
        .fold(batch, |batch, key| batch.put(key.as_bytes(), b"1"))
}

fn keys(shards: &Shards, group: u32) -> Vec<String> {
    let entries = shards.entries(group).into_iter();
    entries
        .map(|(key, ..)| String::from_utf8(key).unwrap())
        .collect()
}

fn scope(start: &str, end: &str) -> Scope {
    Scope {
        start: start.into(),
        end: end.into(),
        system: false,
    }
}

fn scope_of(shards: &Shards, group: u32) -> Option<Scope> {
    shards.store().place(group).map(|(scope, _)| scope)
}

#[test]
fn a_group_parts_with_its_keys_from_the_split_on() {
    let mut shards = Shards::new();
    shards.one(GROUP, put(&["a", "m", "z"]));
    let births = shards.split(GROUP, 2, b"m");
    let applied = shards.store().applied(GROUP);
    assert_eq!((births[0].group, births[0].parent), (2, GROUP));
    assert_eq!(
        (births[0].applied, &births[0].conf[..]),
        (applied, &b"members"[..])
    );
    assert_eq!(shards.store().applied(2), applied);
    for crashed in [false, true] {
        assert_eq!(scope_of(&shards, GROUP), Some(scope("", "m")));
        assert_eq!(scope_of(&shards, 2), Some(scope("m", "")));
        assert_eq!(scope_of(&shards, 3), None);
        assert_eq!(
            (keys(&shards, GROUP), keys(&shards, 2)),
            (vec!["a".into()], vec!["m".into(), "z".into()])
        );
        if !crashed {
            shards.store().flush().unwrap();
            shards.crash();
        }
    }
    // Both groups continue from the same revision, each in its own log.
    assert_eq!(shards.one(GROUP, put(&["b"])).first_revision, 4);
    assert_eq!(shards.one(2, put(&["n", "o"])).first_revision, 4);
    assert_eq!(
        shards.read(2, &[b"o"]).unwrap()[0]
            .as_ref()
            .unwrap()
            .revision,
        5
    );
}

#[test]
fn a_batch_with_one_key_of_others_is_refused_as_a_whole() {
    let mut shards = Shards::new();
    shards.one(GROUP, put(&["a", "z"]));
    shards.split(GROUP, 2, b"m");
    let with_range = |first: &[u8], end: &[u8]| Batch::new().delete_range(first, end, -1, false);
    let transaction = |key: &[u8]| Batch::new().transact(2).exists(b"a").put(key, b"2");
    let refused = [
        put(&["a", "m"]),
        put(&["z"]),
        Batch::new().delete(b"z"),
        Batch::new().increment(b"z", 1),
        transaction(b"m"),
        Batch::new().transact(2).exists(b"z").put(b"a", b"2"),
        with_range(b"", b""),
        with_range(b"a", b"ma"),
        Batch {
            system: true,
            ..put(&["a"])
        },
    ];
    for batch in refused {
        let reply = shards.one(GROUP, batch.clone());
        assert_eq!(
            (reply.status, reply.first_revision),
            (NOT_HERE, 0),
            "{batch:?}"
        );
        assert!(reply.rows.is_empty());
    }
    assert_eq!(shards.value(GROUP, b"a").unwrap(), b"1");
    assert_eq!(shards.value(2, b"z").unwrap(), b"1");
    for batch in [
        transaction(b"lz"),
        with_range(b"", b"m"),
        with_range(b"b", b"c"),
    ] {
        assert_eq!(shards.one(GROUP, batch.clone()).status, 0, "{batch:?}");
    }
    for (batch, status) in [(with_range(b"m", b""), 0), (with_range(b"", b""), NOT_HERE)] {
        assert_eq!(shards.one(2, batch).status, status);
    }
}

#[test]
fn what_was_applied_before_its_keys_left_is_answered_as_applied() {
    let mut shards = Shards::new();
    let session = shards.one(GROUP, Batch::register()).first_revision;
    let batch = |sequence, key: &[u8]| Batch::of(session, sequence, 0).append(key, b"x");
    let first = shards.one(GROUP, batch(1, b"z"));
    shards.split(GROUP, 2, b"m");
    for _ in 0..2 {
        assert_eq!(shards.one(GROUP, batch(1, b"z")), first, "a duplicate");
        let refused = shards.one(GROUP, batch(2, b"z"));
        assert_eq!((refused.status, refused.last_sequence), (NOT_HERE, 1));
        let behind = shards.one(GROUP, batch(3, b"a"));
        assert_eq!((behind.status, behind.last_sequence), (2, 1), "a gap");
        let foreign = batch(2, b"z").with_secret(9);
        assert_eq!(
            shards.one(GROUP, foreign).status,
            4,
            "the secret is checked before the key range"
        );
        assert_eq!(shards.one(2, batch(1, b"z")).status, 1, "sessions stay with the parent");
        shards.crash();
    }
    let next = shards.one(GROUP, batch(2, b"a"));
    assert_eq!(
        (next.status, next.last_sequence),
        (0, 2),
        "the rejected batch used no sequence number"
    );
}

#[test]
fn reads_of_others_keys_are_refused_by_the_bounds_of_their_view() {
    let mut shards = Shards::new();
    shards.one(GROUP, put(&["a", "z"]));
    let page = |snapshot| Scan {
        limit: 1,
        snapshot,
        ..Scan::default()
    };
    let pinned = shards.scan(GROUP, &page(1)).unwrap().snapshot;
    shards.split(GROUP, 2, b"m");
    let not_here = |found: Result<_, StoreError>| matches!(found, Err(StoreError::NotHere));
    assert!(not_here(shards.read(GROUP, &[b"a", b"z"]).map(drop)));
    assert!(not_here(shards.scan(GROUP, &page(0)).map(drop)));
    let system = Scan {
        end: b"m".to_vec(),
        system: true,
        ..Scan::default()
    };
    assert!(not_here(shards.scan(GROUP, &system).map(drop)));
    let rest = shards.scan(GROUP, &page(pinned)).unwrap();
    assert_eq!(rest.entries.len(), 1, "the pinned snapshot predates the split");
    let mut out = Vec::new();
    let mut peek = |group, key| shards.store().peek(group, key, &mut out).unwrap();
    assert_eq!(peek(GROUP, b"z"), Peek::NotInMemory);
    assert_eq!(
        (peek(GROUP, b"a"), peek(2, b"z")),
        (Peek::Found, Peek::Found)
    );
}

#[test]
fn an_empty_key_splits_off_everything_and_leaves_a_group_for_the_cluster_itself() {
    let mut shards = Shards::new();
    let session = shards.one(GROUP, Batch::register()).first_revision;
    shards.one(GROUP, put(&["a", "z"]));
    assert_eq!(shards.split(GROUP, 2, b"").len(), 1);
    let system = |batch: Batch| Batch {
        system: true,
        ..batch
    };
    assert_eq!(shards.one(GROUP, put(&["b"])).status, NOT_HERE);
    assert_eq!(shards.one(GROUP, system(put(&["a"]))).status, 0);
    let batch = system(Batch::of(session, 1, 0).put(b"s", b"1"));
    assert_eq!(shards.one(GROUP, batch).status, 0, "sessions stay with the meta group");
    for flush in [true, false, true] {
        assert_eq!(keys(&shards, GROUP), ["a", "s"]);
        assert_eq!(keys(&shards, 2), ["a", "z"]);
        let whole = scope("", "");
        assert_eq!(
            scope_of(&shards, GROUP),
            Some(Scope {
                system: true,
                ..whole.clone()
            })
        );
        assert_eq!(scope_of(&shards, 2), Some(whole));
        if flush {
            shards.store().flush().unwrap();
        }
        shards.store().clear_left().unwrap();
        shards.crash();
    }
    assert!(shards.split(GROUP, 3, b"").is_empty(), "the empty key can be split off only once");
    assert_eq!(shards.split(2, 3, b"b").len(), 1);
}

#[test]
fn a_split_that_cannot_be_done_changes_nothing() {
    let mut shards = Shards::new();
    shards.one(GROUP, put(&["a", "z"]));
    shards.split(GROUP, 2, b"m");
    let split = |group: u32, key: &[u8]| Split {
        group,
        key: key.to_vec(),
        conf: b"members".to_vec(),
    };
    let good = split(3, b"c").encode();
    let large = Split {
        conf: vec![0; CONF_BYTES_MAX + 1],
        ..split(3, b"c")
    };
    let mut newer = good.clone();
    newer[0] = 2;
    let bad = [
        split(GROUP, b"c").encode(),
        split(0, b"c").encode(),
        split(3, b"m").encode(),
        split(3, b"x").encode(),
        split(3, b"").encode(),
        split(3, &[b'c'; 4097]).encode(),
        large.encode(),
        newer,
        good[..good.len() - 1].to_vec(),
        [&good[..], &[0]].concat(),
        Vec::new(),
    ];
    for (at, payload) in bad.into_iter().enumerate() {
        assert!(shards.split_as(GROUP, &payload).is_empty(), "case {at}");
        assert_eq!(scope_of(&shards, GROUP), Some(scope("", "m")), "case {at}");
    }
    assert_eq!(shards.split_as(GROUP, &good).len(), 1);
}

/// On a lagging node, a snapshot may create the child before the parent applies the split. The
/// parent then only drops the child's rows.
#[test]
fn a_late_split_leaves_the_new_group_as_it_is() {
    let mut shards = Shards::new();
    shards.one(GROUP, put(&["a", "m", "z"]));
    let store = shards.store();
    let successor = store.successor();
    let applied = Applied {
        index: 90,
        term: 1,
        revision: 90,
        ..Applied::default()
    };
    let value = [&[1][..], &90u64.to_le_bytes(), b"newer"].concat();
    let row = (&b"\x03m"[..], &value[..]);
    store.add_rows(&successor, &mut [row].into_iter()).unwrap();
    store
        .succeed(2, &successor, scope("m", ""), applied, b"note")
        .unwrap();
    assert!(shards.split(GROUP, 2, b"m").is_empty());
    for _ in 0..2 {
        assert_eq!(shards.store().applied(2), applied);
        assert_eq!(shards.value(2, b"m").unwrap(), b"newer");
        assert_eq!(
            (keys(&shards, GROUP), keys(&shards, 2)),
            (vec!["a".into()], vec!["m".into()])
        );
        shards.store().clear_left().unwrap();
        shards.store().flush().unwrap();
        shards.crash();
    }
}
