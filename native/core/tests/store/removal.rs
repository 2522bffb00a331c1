//! Removing a group from the store, and the effect on other groups in the same keyspace.

use eraft_core::store::{Applied, Peek, Scope, StoreError};

use crate::support::batches::{self, Batch, GROUP, Scan};
use crate::support::shards::Shards;

const VALUE: usize = 1000;

/// Returns an incompressible value that depends on `seed`.
fn value(seed: u64) -> Vec<u8> {
    let mut state = seed + 1;
    let next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(VALUE).collect()
}

fn fill(shards: &mut Shards, group: u32, prefix: &str) {
    for at in 0..100 {
        let key = format!("{prefix}{at:03}");
        let reply = shards.one(group, Batch::new().put(key.as_bytes(), &value(at)));
        assert_eq!(reply.status, 0);
    }
}

/// Returns a store with keys `a…` in group 1, `h…` in group 2 and `p…` in group 3, all in one
/// keyspace.
fn siblings() -> Shards {
    let mut shards = Shards::new();
    for prefix in ["a", "h", "p"] {
        fill(&mut shards, GROUP, prefix);
    }
    assert_eq!(shards.split(GROUP, 2, b"h").len(), 1);
    assert_eq!(shards.split(2, 3, b"p").len(), 1);
    shards
}

/// Returns the size of the SST files after garbage collection and compaction.
fn table_bytes(shards: &Shards) -> u64 {
    for _ in 0..8 {
        // The in-memory store compacts once flushes have created enough files.
        shards.store().clear_left().unwrap();
        let store = shards.store();
        let other = store.successor();
        let row = (&b"\x03k"[..], &b"\x01\0\0\0\0\0\0\0\0"[..]);
        store.add_rows(&other, &mut [row].into_iter()).unwrap();
        store.give_up(other);
        store.flush().unwrap();
    }
    shards.store().status().bytes
}

#[test]
fn the_rows_of_a_removed_group_go_and_its_siblings_keep_theirs() {
    for crash in [false, true] {
        let mut shards = siblings();
        let before = table_bytes(&shards);
        let view = shards.store().view(2).unwrap();
        shards.store().remove(2, 7).unwrap();
        assert!(shards.store().place(2).is_none());
        assert_eq!(shards.store().removed(), [(2, 7)]);
        assert_eq!(shards.store().removals_underway(), [2]);
        shards.store().finish_removal(2).unwrap();
        shards.journals.remove(&2);
        if crash {
            drop(view);
            shards.crash();
            assert_eq!(shards.store().removed(), [(2, 7)]);
            assert!(shards.store().removals_underway().is_empty());
        } else {
            shards.store().clear_left().unwrap();
            let mut out = Vec::new();
            let batch = batches::read_batch(&[b"h000"], false);
            let tier = eraft_core::store::Tier::All;
            shards.store().read(&view, &batch, tier, &mut out).unwrap();
            let found = batches::read_result(&out).1.remove(0).unwrap();
            assert!(found.value == Some(value(0)), "an existing read snapshot still sees the key");
            drop(view);
        }
        let after = table_bytes(&shards);
        assert!(after < before * 3 / 4, "{before} bytes, then {after}");
        assert_eq!(
            (shards.entries(GROUP).len(), shards.entries(3).len()),
            (100, 100)
        );

        // Removing the last groups frees the whole keyspace.
        for group in [GROUP, 3] {
            shards.store().remove(group, 1).unwrap();
        }
        let rest = table_bytes(&shards);
        assert!(rest < before / 10, "{before} bytes, then {rest}");
    }
}

#[test]
fn a_group_without_a_state_has_nothing_to_say() {
    let mut shards = siblings();
    shards.store().remove(2, 7).unwrap();
    for group in [2, 9] {
        assert!(shards.store().view(group).is_none());
        assert!(shards.store().export(group).is_none());
        let peeked = shards.store().peek(group, b"h000", &mut Vec::new());
        assert_eq!(
            peeked,
            Ok(Peek::NotInMemory),
            "a cached read must not report the key as absent"
        );
        for snapshot in [0, 1] {
            let scan = Scan {
                snapshot,
                ..Scan::default()
            };
            let page = shards.scan(group, &scan);
            assert_eq!(page.err(), Some(StoreError::NotHere));
        }
    }
    assert_eq!(shards.store().status().views, 0);
    fill(&mut shards, GROUP, "a");
}

#[test]
fn a_late_split_does_not_bring_a_removed_group_back() {
    let mut shards = Shards::new();
    fill(&mut shards, GROUP, "a");
    fill(&mut shards, GROUP, "h");
    shards.store().remove(2, 7).unwrap(); // As if a snapshot had created it earlier.
    shards.store().finish_removal(2).unwrap();
    let before = table_bytes(&shards);
    assert!(shards.split(GROUP, 2, b"h").is_empty());
    assert!(shards.store().place(2).is_none());
    assert!(
        table_bytes(&shards) < before * 3 / 4,
        "the child's rows are still deleted"
    );
    shards.crash();
    assert_eq!(shards.entries(GROUP).len(), 100);

    // A snapshot at any index recreates the group, and the tombstone stays.
    let successor = shards.store().successor();
    let applied = Applied {
        index: 3,
        term: 1,
        ..Applied::default()
    };
    let scope = Scope {
        start: b"h".to_vec(),
        ..Scope::default()
    };
    shards
        .store()
        .succeed(2, &successor, scope, applied, b"")
        .unwrap();
    assert_eq!(shards.store().applied(2), applied);
    assert_eq!(shards.store().removed(), [(2, 7)]);
    shards.store().remove(2, 5).unwrap();
    assert_eq!(shards.store().removed(), [(2, 7)], "the tombstone keeps the highest replica id");
}
