//! Tests keys with a TTL: their visibility, and how expired keys are found and deleted.
//!
//! Times are in milliseconds. Setting a TTL *schedules an expiry*: a time at which to check the
//! key. An expired key is invisible at once. The leader later searches for the keys that are due,
//! and proposes an *expire command* for each.

use eraft_core::command::parse_batch;

use crate::support::batches::{Batch, CommandResult, GROUP};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::stores::MemoryRead;

/// The Raft group that a shard split creates. It takes the keys from the split key upwards.
const CHILD: u32 = 2;

fn put_all_with_ttl(keys: &[&str], value: &[u8], ttl_ms: i64) -> Batch {
    Batch::each(keys, |batch, key| {
        batch.put_with_ttl(key.as_bytes(), value, ttl_ms)
    })
}

fn has_scheduled_expiry(shards: &ShardedStore, group: u32) -> bool {
    shards.store().earliest_expiry(group).is_some()
}

#[test]
fn an_expired_key_is_absent_for_all_commands_before_it_is_deleted() {
    let mut shards = ShardedStore::new();
    let keys = ["a", "b", "c", "d", "e", "f"];
    shards.apply(GROUP, put_all_with_ttl(&keys, b"7", /* ttl_ms */ 10));
    shards.advance_time(GROUP, 9);
    assert_eq!(shards.keys(GROUP), keys);

    shards.advance_time(GROUP, 1);
    assert!(shards.keys(GROUP).is_empty());
    assert_eq!(shards.value(GROUP, b"a"), None);
    // Reads that avoid the disk have their own code path.
    assert_eq!(shards.get_from_memory(GROUP, b"a"), MemoryRead::Absent);

    const REVISION_OF_ABSENT_KEY: u64 = 0;
    let batch = Batch::new()
        .delete_all()
        .increment(b"a", 1)
        .append_to_value(b"b", b"xy")
        .put_returning_previous(b"c", b"")
        .remove_ttl(b"d")
        .transaction(|t| {
            t.if_absent(b"e")
                .if_revision_is(b"f", REVISION_OF_ABSENT_KEY)
        });
    let expected = [
        CommandResult::number(0), // Keys deleted.
        CommandResult::number(1), // The new value of "a".
        CommandResult::number(2), // The new length of "b".
        CommandResult::ok(),      // No previous entry.
        CommandResult {
            is_no_match: true,
            ..CommandResult::ok()
        }, // No TTL was removed.
        CommandResult::ok(),      // Both conditions hold.
    ];
    assert_eq!(shards.apply(GROUP, batch).results, expected);

    // Every key gets an expire command, but those that were written again survive it.
    assert_eq!(shards.delete_expired_keys(GROUP), keys.len());
    assert_eq!(shards.keys(GROUP), ["a", "b", "c"]);
    assert!(!has_scheduled_expiry(&shards, GROUP));
}

#[test]
fn append_and_increment_keep_the_ttl_while_put_and_set_ttl_replace_it() {
    let mut shards = ShardedStore::new();
    let keys = [
        "appended",
        "extended",
        "overwritten",
        "ttl removed",
        "rolled back",
    ];
    let (amount, short_ttl, long_ttl) = (1, 10, 100);
    let create = put_all_with_ttl(&keys, b"x", short_ttl);
    shards.apply(
        GROUP,
        create.increment_with_ttl(b"counter", amount, short_ttl),
    );
    let update = Batch::new()
        // An increment sets a TTL only if the key has none, so the counter keeps the short one.
        .increment_with_ttl(b"counter", amount, long_ttl)
        .append_to_value(b"appended", b"y")
        .put(b"overwritten", b"y")
        .set_ttl(b"extended", long_ttl)
        .remove_ttl(b"ttl removed")
        // This transaction fails, because "y" is not a number.
        .transaction(|t| {
            t.put_with_ttl(b"rolled back", b"y", /* ttl_ms */ 1_000)
                .increment(b"overwritten", amount)
        });
    shards.apply(GROUP, update);
    let entries_before_expiry = shards.entries(GROUP);

    shards.advance_time(GROUP, short_ttl as usize);
    shards.delete_expired_keys(GROUP);
    assert_eq!(
        shards.keys(GROUP),
        ["extended", "overwritten", "ttl removed"]
    );
    shards.advance_time(GROUP, long_ttl as usize);
    shards.delete_expired_keys(GROUP);
    assert_eq!(shards.keys(GROUP), ["overwritten", "ttl removed"]);
    for survivor in shards.entries(GROUP) {
        assert!(
            entries_before_expiry.contains(&survivor),
            "expiry leaves the other keys unchanged"
        );
    }
    assert!(!has_scheduled_expiry(&shards, GROUP));
}

#[test]
fn changing_a_ttl_keeps_the_revision_of_the_key() {
    let mut shards = ShardedStore::new();
    shards.apply(GROUP, put_all_with_ttl(&["a", "b"], b"x", /* ttl_ms */ 10));
    let before = shards.entries(GROUP);
    shards.apply(
        GROUP,
        Batch::new()
            .set_ttl(b"a", /* ttl_ms */ 100)
            .remove_ttl(b"b"),
    );
    assert_eq!(shards.entries(GROUP), before);
}

#[test]
fn every_key_expires_exactly_once_across_splits_and_crashes() {
    let shards = &mut ShardedStore::new();
    let puts = Batch::each(0..10_000, |batch, n| {
        // Multiplying by a prime scatters the TTLs over 1 to 1,000 ms.
        batch.put_with_ttl(format!("{n:04}").as_bytes(), b"", 1 + n * 7_919 % 1_000)
    });
    shards.apply(GROUP, puts);
    let mut expired_count = 0;
    let mut run_for_ms = |shards: &mut ShardedStore, duration_ms: usize| {
        for _ in (0..duration_ms).step_by(100) {
            for group in shards.store().groups() {
                shards.advance_time(group, 100);
                expired_count += shards.delete_expired_keys(group);
            }
        }
    };

    run_for_ms(shards, 200);
    // Moves the keys "6000" to "9999".
    shards.split(GROUP, CHILD, b"6");
    run_for_ms(shards, 200);
    shards.flush(); // The crash returns to this state, and replays the next 200 ms from the log.
    run_for_ms(shards, 200);
    shards.crash_and_replay();
    run_for_ms(shards, 600);

    assert_eq!(expired_count, 10_000);
    assert!(!has_scheduled_expiry(shards, GROUP));
    assert!(!has_scheduled_expiry(shards, CHILD));
}

#[test]
fn a_scheduled_expiry_moves_to_the_child_of_a_split() {
    let mut shards = ShardedStore::new();
    shards.apply(
        GROUP,
        Batch::new().put_with_ttl(b"z", b"", /* ttl_ms */ 1_000_000),
    );
    shards.split(GROUP, CHILD, b"m");
    // No key is due, but each group updates its schedule only in its first search after the split.
    assert_eq!(shards.delete_expired_keys(GROUP), 0);
    assert_eq!(shards.delete_expired_keys(CHILD), 0);
    assert!(!has_scheduled_expiry(&shards, GROUP));
    assert!(has_scheduled_expiry(&shards, CHILD));
}

/// One search for expired keys yields about `keys_wanted + 2 * rate` expire commands, where `rate`
/// is the number of TTLs set between two searches. To ignore a single burst, the store takes the
/// lower rate of the last two intervals.
#[test]
fn batches_of_expire_commands_grow_only_under_sustained_load() {
    let mut shards = ShardedStore::new();
    // Returns the size in bytes of the batch of expire commands. That batch is never applied, so
    // each search has thousands of expired keys to choose from.
    let mut set_ttls_and_search = |keys: std::ops::Range<u32>| {
        let puts = Batch::each(keys, |batch, n| {
            batch.put_with_ttl(&n.to_be_bytes(), b"", /* ttl_ms */ 1)
        });
        // The extra put keeps the request valid when `keys` is empty.
        shards.apply(GROUP, puts.put(b"without a TTL", b""));
        shards.advance_time(GROUP, 1);
        let mut encoded_batch = Vec::new();
        shards
            .store()
            .find_expired_keys(GROUP, /* keys_wanted */ 128, &mut encoded_batch)
            .unwrap();
        encoded_batch.len()
    };
    let bytes_after_first_burst = set_ttls_and_search(0..5_000); // rate = min(0, 5000)
    let bytes_after_second_burst = set_ttls_and_search(5_000..6_000); // rate = min(5000, 1000)
    let bytes_without_new_ttls = set_ttls_and_search(0..0); // rate = min(1000, 0)
    assert!(bytes_after_second_burst > 10 * bytes_after_first_burst);
    assert_eq!(bytes_without_new_ttls, bytes_after_first_burst);
}

fn put_expired_keys(shards: &mut ShardedStore, keys: std::ops::Range<u32>) {
    let puts = Batch::each(keys, |batch, n| {
        batch.put_with_ttl(&n.to_be_bytes(), b"", /* ttl_ms */ 1)
    });
    shards.apply(GROUP, puts);
    shards.advance_time(GROUP, 1);
}

/// Returns the keys that one *sweep* finds, without deleting them. A sweep is a series of searches
/// that each continue after the previous one, until one finds fewer keys than it wanted.
fn sweep(shards: &ShardedStore) -> Vec<Vec<u8>> {
    const KEYS_WANTED: usize = 256;
    let mut keys = Vec::new();
    loop {
        let mut encoded = Vec::new();
        shards
            .store()
            .find_expired_keys(GROUP, KEYS_WANTED, &mut encoded)
            .unwrap();
        let batch = parse_batch(&encoded).unwrap();
        keys.extend(batch.commands().map(|command| command.key.to_vec()));
        if (batch.count as usize) < KEYS_WANTED {
            return keys;
        }
    }
}

#[test]
fn the_next_sweep_finds_keys_whose_deletion_was_lost() {
    let mut shards = ShardedStore::new();
    put_expired_keys(&mut shards, 0..1_000);
    let each_key_once: Vec<_> = (0..1_000).map(u32::to_be_bytes).collect();
    assert_eq!(sweep(&shards), each_key_once);
    assert_eq!(sweep(&shards), each_key_once);
}

/// The store normally asks for a flush after 32,768 RocksDB tombstones, and each expired key leaves
/// two. It postpones that flush until a second passes in which few keys are deleted.
#[test]
fn a_mass_expiry_asks_for_a_flush_only_when_it_has_ended() {
    let mut shards = ShardedStore::new();
    put_expired_keys(&mut shards, 0..10_000);
    put_expired_keys(&mut shards, 10_000..20_000);
    shards.delete_expired_keys(GROUP);
    assert!(!shards.store().flusher.poll_deletions(/* now_ms */ 0));
    assert!(shards.store().flusher.poll_deletions(/* now_ms */ 1_000));
}

/// The five rounds leave 50,000 RocksDB tombstones. They are no mass expiry, because each round
/// writes the same keys again.
#[test]
fn expired_keys_that_writers_replace_do_not_postpone_a_flush() {
    let mut shards = ShardedStore::new();
    for _ in 0..5 {
        put_expired_keys(&mut shards, 0..5_000);
        shards.delete_expired_keys(GROUP);
    }
    assert!(shards.store().flusher.has_many_deletions());
}
