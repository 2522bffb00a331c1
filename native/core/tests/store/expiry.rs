//! Keys with a TTL: their visibility, and how expired keys are found and deleted.
//!
//! Times are in milliseconds. An expired key is invisible at once, and is deleted later by an
//! *expire command*. `expire_due_keys` applies one for each key that is due, and returns their
//! number.

use eraft_core::command::kind;
use eraft_core::store::CachedRead;

use crate::support::batches::{Batch, CommandResult, GROUP};
use crate::support::shards::ShardedStore;

/// The `TOUCH` command sets a key's TTL. This value removes it.
const NO_TTL: i64 = 0;

#[test]
fn an_expired_key_is_absent_for_all_commands_before_it_is_deleted() {
    let mut shards = ShardedStore::new();
    let keys = [b"a", b"b", b"c", b"d", b"e", b"f"];
    shards.apply_one(
        GROUP,
        keys.iter().fold(Batch::new(), |batch, key| {
            batch.put_with_ttl(*key, b"7", 10)
        }),
    );
    // The TTLs are 10 ms. They follow a clock in the group's Raft log, which this advances by 9 ms.
    shards.advance_time(GROUP, 9);
    assert_eq!(shards.entries(GROUP).len(), 6);
    shards.advance_time(GROUP, 1);
    assert_eq!(
        (shards.entries(GROUP), shards.value(GROUP, b"a")),
        (vec![], None)
    );
    assert_eq!(
        // A read from memory only.
        shards.store().get_cached(GROUP, b"a", &mut Vec::new()),
        Ok(CachedRead::Absent)
    );
    let batch = Batch::new()
        .delete_range(b"", b"", /* no limit */ -1, /* from_end */ false)
        .increment(b"a", 1)
        .append(b"b", b"xy");
    let batch = batch
        .put_previous(b"c", b"")
        .key_command(kind::TOUCH, b"d", NO_TTL)
        // A transaction of two conditions. Revision 0 also means that the key is absent.
        .transact(/* commands */ 2)
        .absent(b"e")
        .revision_is(b"f", 0);
    // The commands treat each key as absent: nothing is deleted, the increment yields 1, and the
    // append yields length 2. The put, the touch and the transaction yield 0.
    assert_eq!(
        shards.apply_one(GROUP, batch).results,
        [0, 1, 2, 0, 0, 0].map(CommandResult::number)
    );
    // All six keys get an expire command, including the three that were written again.
    assert_eq!(shards.expire_due_keys(GROUP), 6);
    assert_eq!(
        shards.entries(GROUP).len(),
        3,
        "the keys that were written again remain"
    );
    // No key is left that waits to expire.
    assert_eq!(shards.store().earliest_expiry(GROUP), None);
}

#[test]
fn append_and_increment_keep_the_ttl_while_put_and_touch_replace_it() {
    let mut shards = ShardedStore::new();
    // Increments the key "counted" by 1. An increment carries its TTL in the value field, and the
    // TTL applies only if it creates the key.
    let increment_with_ttl = |batch: Batch, ms: u64| {
        let (flags, sub_commands, by) = (0, 0, 1);
        let ttl = ms.to_le_bytes();
        batch.command(kind::INCREMENT, flags, sub_commands, b"counted", &ttl, by)
    };
    let keys: [&[u8]; 5] = [b"appended", b"put", b"touched", b"kept", b"undone"];
    shards.apply_one(
        GROUP,
        keys.iter()
            .fold(increment_with_ttl(Batch::new(), 10), |batch, key| {
                batch.put_with_ttl(key, b"x", 10)
            }),
    );
    let batch = increment_with_ttl(Batch::new(), 100)
        .append(b"appended", b"y")
        .put(b"put", b"y");
    let batch = batch
        .key_command(kind::TOUCH, b"touched", /* ttl */ 100)
        .key_command(kind::TOUCH, b"kept", NO_TTL);
    shards.apply_one(
        GROUP,
        batch
            .transact(/* commands */ 2)
            .put_with_ttl(b"undone", b"y", 1_000)
            .increment(b"put", 1),
    );
    let mut keys_after = |ms| {
        shards.advance_time(GROUP, ms);
        shards.expire_due_keys(GROUP);
        let entries = shards.entries(GROUP).into_iter();
        entries
            .map(|(key, revision, _)| format!("{} {revision}", key.escape_ascii()))
            .collect::<Vec<_>>()
    };
    // Each string is a remaining key and its revision. "kept" remains because its TTL was removed.
    // "undone" expires because its transaction failed: the value "y" cannot be incremented. `TOUCH`
    // does not change the revision.
    assert_eq!(keys_after(10), ["kept 5", "put 9", "touched 4"]);
    assert_eq!(keys_after(100), ["kept 5", "put 9"]);
    assert_eq!(shards.store().earliest_expiry(GROUP), None);
}

#[test]
fn every_key_expires_exactly_once_across_splits_and_crashes() {
    let mut shards = ShardedStore::new();
    let put = |batch: Batch, i: i64| {
        // Multiplying by a prime scatters the TTLs over 1 to 1,000 ms.
        batch.put_with_ttl(format!("{i:04}").as_bytes(), b"", 1 + i * 7_919 % 1_000)
    };
    shards.apply_one(GROUP, (0..10_000).fold(Batch::new(), put));
    let mut expired_count = 0;
    for round in 0..12 {
        match round {
            2 => drop(shards.split(GROUP, /* new group */ 2, /* its first key */ b"6")),
            4 => shards.store().flush().unwrap(),
            6 => shards.crash(),
            _ => {}
        }
        for group in shards.store().groups() {
            shards.advance_time(group, 100);
            expired_count += shards.expire_due_keys(group);
        }
    }
    assert_eq!(expired_count, 10_000);
    assert_eq!(
        [GROUP, 2].map(|group| shards.store().earliest_expiry(group)),
        [None; 2]
    );
}

#[test]
fn a_group_whose_expiring_keys_were_split_off_has_no_timer() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, Batch::new().put_with_ttl(b"z", b"", 1_000_000));
    // The key's expiry timer moves with it, so only group 2 has an `earliest_expiry` afterwards.
    shards.split(GROUP, /* new group */ 2, /* its first key */ b"m");
    assert_eq!(
        [GROUP, 2].map(|group| shards.expire_due_keys(group)),
        [0, 0]
    );
    assert_eq!(
        [GROUP, 2].map(|group| shards.store().earliest_expiry(group).is_some()),
        [false, true]
    );
}

#[test]
fn expiry_batches_grow_only_when_writes_outpace_them() {
    let mut shards = ShardedStore::new();
    let mut expiry_batch_bytes_after = |keys: std::ops::Range<u32>| {
        let batch = Batch::new().put(b"other", b"");
        shards.apply_one(
            GROUP,
            keys.fold(batch, |batch, i| {
                batch.put_with_ttl(&i.to_be_bytes(), b"", 1)
            }),
        );
        shards.advance_time(GROUP, 1);
        let mut batch = Vec::new();
        shards.store().find_expired_keys(GROUP, &mut batch).unwrap();
        batch.len()
    };
    // `find_expired_keys` returns a batch of expire commands, whose size limit follows the rate at
    // which TTLs are set. To ignore a single burst, the store takes the lower rate of the last two
    // intervals between calls. Only the second call follows two busy intervals.
    let normal_bytes = expiry_batch_bytes_after(0..5_000);
    assert!(expiry_batch_bytes_after(5_000..6_000) > 10 * normal_bytes);
    assert_eq!(expiry_batch_bytes_after(0..0), normal_bytes);
}
