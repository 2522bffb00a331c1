//! Keys with a TTL: their visibility, and how expired keys are found and deleted.

use eraft_core::command::kind;
use eraft_core::store::Peek;

use crate::support::batches::{Batch, GROUP, Row};
use crate::support::shards::Shards;

#[test]
fn an_expired_key_is_absent_for_everybody_before_it_is_deleted() {
    let mut shards = Shards::new();
    let keys = [b"a", b"b", b"c", b"d", b"e", b"f"];
    shards.one(
        GROUP,
        keys.iter()
            .fold(Batch::new(), |batch, key| batch.put_for(*key, b"7", 10)),
    );
    shards.pass(GROUP, 9);
    assert_eq!(shards.entries(GROUP).len(), 6);
    shards.pass(GROUP, 1);
    assert_eq!(
        (shards.entries(GROUP), shards.value(GROUP, b"a")),
        (vec![], None)
    );
    assert_eq!(
        shards.store().peek(GROUP, b"a", &mut Vec::new()),
        Ok(Peek::Absent)
    );
    let batch = Batch::new()
        .delete_range(b"", b"", -1, false)
        .increment(b"a", 1)
        .append(b"b", b"xy");
    let batch = batch
        .put_previous(b"c", b"")
        .on(kind::TOUCH, b"d", 0)
        .transact(2)
        .absent(b"e")
        .revision_is(b"f", 0);
    assert_eq!(
        shards.one(GROUP, batch).rows,
        [0, 1, 2, 0, 0, 0].map(Row::number)
    );
    assert_eq!(shards.sweep(GROUP), 6);
    assert_eq!(
        shards.entries(GROUP).len(),
        3,
        "the keys that were written again remain"
    );
    assert_eq!(shards.store().due_at(GROUP), None);
}

#[test]
fn who_keeps_the_time_of_a_key_and_who_sets_it() {
    let mut shards = Shards::new();
    let count = |batch: Batch, ms: u64| {
        batch.command(kind::INCREMENT, 0, 0, b"counted", &ms.to_le_bytes(), 1)
    };
    let keys: [&[u8]; 5] = [b"appended", b"put", b"touched", b"kept", b"undone"];
    shards.one(
        GROUP,
        keys.iter().fold(count(Batch::new(), 10), |batch, key| {
            batch.put_for(key, b"x", 10)
        }),
    );
    let batch = count(Batch::new(), 100)
        .append(b"appended", b"y")
        .put(b"put", b"y");
    let batch = batch
        .on(kind::TOUCH, b"touched", 100)
        .on(kind::TOUCH, b"kept", 0);
    shards.one(
        GROUP,
        batch
            .transact(2)
            .put_for(b"undone", b"y", 1_000)
            .increment(b"put", 1),
    );
    let mut left_after = |ms| {
        shards.pass(GROUP, ms);
        shards.sweep(GROUP);
        let entries = shards.entries(GROUP).into_iter();
        entries
            .map(|(key, revision, _)| format!("{} {revision}", key.escape_ascii()))
            .collect::<Vec<_>>()
    };
    assert_eq!(left_after(10), ["kept 5", "put 9", "touched 4"]);
    assert_eq!(left_after(100), ["kept 5", "put 9"]);
    assert_eq!(shards.store().due_at(GROUP), None);
}

#[test]
fn every_key_is_found_once_through_splits_and_crashes() {
    let mut shards = Shards::new();
    let put = |batch: Batch, i: i64| {
        batch.put_for(format!("{i:04}").as_bytes(), b"", 1 + i * 7_919 % 1_000)
    };
    shards.one(GROUP, (0..10_000).fold(Batch::new(), put));
    let mut found = 0;
    for round in 0..12 {
        match round {
            2 => drop(shards.split(GROUP, 2, b"6")),
            4 => shards.store().flush().unwrap(),
            6 => shards.crash(),
            _ => {}
        }
        for group in shards.store().groups() {
            shards.pass(group, 100);
            found += shards.sweep(group);
        }
    }
    assert_eq!(found, 10_000);
    assert_eq!(
        [GROUP, 2].map(|group| shards.store().due_at(group)),
        [None; 2]
    );
}

#[test]
fn a_group_whose_timers_have_all_left_it_has_nothing_to_do() {
    let mut shards = Shards::new();
    shards.one(GROUP, Batch::new().put_for(b"z", b"", 1_000_000));
    shards.split(GROUP, 2, b"m");
    assert_eq!([GROUP, 2].map(|group| shards.sweep(group)), [0, 0]);
    assert_eq!(
        [GROUP, 2].map(|group| shards.store().due_at(group).is_some()),
        [false, true]
    );
}

#[test]
fn searches_are_small_unless_writers_would_outrun_them() {
    let mut shards = Shards::new();
    let mut found_after = |keys: std::ops::Range<u32>| {
        let batch = Batch::new().put(b"other", b"");
        shards.one(
            GROUP,
            keys.fold(batch, |batch, i| batch.put_for(&i.to_be_bytes(), b"", 1)),
        );
        shards.pass(GROUP, 1);
        let mut batch = Vec::new();
        shards.store().expired(GROUP, &mut batch).unwrap();
        batch.len()
    };
    let at_once = found_after(0..5_000);
    assert!(found_after(5_000..6_000) > 10 * at_once);
    assert_eq!(found_after(0..0), at_once);
}
