//! Tests the store's limits on log records, range deletions and replies.
//!
//! A record's cost budget of 64 MiB limits the bytes that its commands may read or copy. The
//! command that exhausts the budget is still accepted. Later ones that read or copy get the status
//! `RETRY_LATER`. A command that exceeds 64 MiB alone gets `OVER_LIMIT`.

use eraft_core::command::limits::VALUE_BYTES_MAX;
use eraft_core::store::StoreLimits;

use crate::support::batches::command_status::{OK, OVER_LIMIT, RETRY_LATER};
use crate::support::batches::{
    Batch, CommandResult, GROUP, LogBuilder, Reply, UNBOUNDED, parse_records,
};
use crate::support::stores::{StoreHelpers, TestStore, WITH_REPLIES, WITHOUT_REPLIES};

const MIB: usize = 1 << 20;
const COST_BUDGET: usize = 64 * MIB;
/// What a range deletion pays for each key, in addition to the key's length.
const COST_OVERHEAD_PER_KEY: usize = 256;
const RANGE_DELETIONS_PER_RECORD_MAX: usize = 64;
/// `key(n)` pads each key to this arbitrary length.
const KEY_BYTES: usize = 44;

/// Returns keys that sort by `n`.
fn key(n: u32) -> Vec<u8> {
    format!("{n:0KEY_BYTES$}").into_bytes()
}

fn put_keys(numbers: std::ops::Range<u32>) -> Batch {
    Batch::each(numbers, |batch, n| batch.put(&key(n), b"v"))
}

fn statuses(replies: &[Reply]) -> Vec<u8> {
    replies.iter().flat_map(Reply::command_statuses).collect()
}

/// Returns the statuses of `total` commands, of which only the first `accepted` succeed.
fn accepted_out_of(accepted: usize, total: usize) -> Vec<u8> {
    [vec![OK; accepted], vec![RETRY_LATER; total - accepted]].concat()
}

#[test]
fn appends_beyond_the_cost_budget_of_a_record_are_rejected() {
    let mut db = TestStore::new();
    let almost_1_mib = vec![b'x'; VALUE_BYTES_MAX - 8]; // Leaves room to append.
    for n in 0..80 {
        db.apply(Batch::new().put(&key(n), &almost_1_mib));
    }
    let appends = Batch::each(0..80, |batch, n| batch.append_to_value(&key(n), b"y"));
    let statuses = db
        .apply(appends.put(&key(0), b"").increment(&key(0), 1))
        .command_statuses();

    // Each append copies its value. 64 copies fit into the budget, and the 65th exhausts it.
    assert_eq!(statuses[..80], accepted_out_of(65, 80));
    // The put reads nothing, but the increment does.
    assert_eq!(statuses[80..], [OK, RETRY_LATER]);
    assert_eq!(db.value(&key(0)).unwrap(), b"");
}

/// Once an append has copied a value, further appends in the same record extend that copy.
#[test]
fn many_appends_to_one_large_value_keep_one_copy_in_memory() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"big", &vec![b'x'; 900_000]));
    let appends = || Batch::each(0..10_000, |batch, _| batch.append_to_value(b"big", b"y"));
    let record = db.append_to_log(&[appends(), appends()]);
    db.execute_records(&record, WITHOUT_REPLIES).unwrap();

    // In the open apply batch, one copy of the value takes 0.9 MB, and the bookkeeping of the
    // 20,000 appends about 1 MB.
    let apply_batch_bytes = db.store().apply_states.open_bytes(GROUP);
    assert!(apply_batch_bytes < 2_000_000, "{apply_batch_bytes}");
    db.write_buffered_changes().unwrap();
    assert_eq!(db.value(b"big").unwrap().len(), 920_000);
}

#[test]
fn conditions_on_a_large_value_count_towards_the_cost_budget() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"large", &vec![b'x'; MIB]));
    // Each `if_...` condition reads the whole 1 MiB value, even if an earlier one has failed.
    let many_conditions = Batch::each(0..99, |batch, _| batch.if_exists(b"large"));
    let batch = Batch::new()
        .transaction(|t| {
            t.if_absent(b"large")
                .extend(many_conditions)
                .put(b"a", b"1")
        })
        .transaction(|t| t.if_absent(b"large").put(b"b", b"1"))
        .delete_returning_previous(b"large")
        .put(b"c", b"1");

    // The first transaction exceeds the budget by itself, so a retry would not help.
    let expected = [OVER_LIMIT, RETRY_LATER, RETRY_LATER, OK];
    assert_eq!(
        db.apply_for_results(batch),
        expected.map(CommandResult::status)
    );
    assert_eq!(db.keys(), ["c", "large"]);
}

/// Returns a batch with 16 identical range deletions, the most that one batch may hold. Each is
/// limited to 10,000 keys, more than its callers write. Without a limit, a deletion would be
/// rejected as soon as its record has cost 8 MiB.
fn sixteen_deletions_from(first: &[u8]) -> Batch {
    Batch::each(0..16, |batch, _| {
        batch.delete_range(first, UNBOUNDED).limit(10_000)
    })
}

/// Each deletion pays for all keys in its range, even if the same record has already deleted them.
#[test]
fn range_deletions_count_towards_the_cost_budget() {
    let mut db = TestStore::new();
    db.apply(put_keys(0..8000));
    let replies = db.apply_in_one_record(&vec![sixteen_deletions_from(UNBOUNDED); 2]);

    let cost_per_deletion = 8000 * (KEY_BYTES + COST_OVERHEAD_PER_KEY);
    let accepted = COST_BUDGET.div_ceil(cost_per_deletion);
    assert_eq!(statuses(&replies), accepted_out_of(accepted, 2 * 16));
}

#[test]
fn range_deletions_in_a_record_are_limited_in_number() {
    let mut db = TestStore::new();
    let replies = db.apply_in_one_record(&vec![sixteen_deletions_from(b"x"); 5]);
    assert_eq!(
        statuses(&replies),
        accepted_out_of(RANGE_DELETIONS_PER_RECORD_MAX, 5 * 16)
    );
}

/// Replicas group records into apply batches differently, but must reject the same commands.
#[test]
fn the_cost_budget_does_not_depend_on_apply_batch_boundaries() {
    let mut log = LogBuilder::default();
    let large_key = |n: u8| [b'k', n];
    let almost_1_mib = vec![b'x'; MIB - 16]; // Leaves room to append.
    let setup: Vec<_> = (0..63)
        .map(|n| log.record(&[Batch::new().put(&large_key(n), &almost_1_mib)]))
        .collect();
    // This record changes two keys that the last record reads. In the same apply batch their values
    // are still in memory, which must not make them cheaper to read. The key "deleted" ends up
    // absent, but the apply batch still holds an earlier append to it.
    let previous = log.record(&[Batch::new()
        .append_to_value(&large_key(0), b"1")
        .delete(b"deleted")
        .append_to_value(b"deleted", b"")
        .delete(b"deleted")]);
    let spend_all_but_1_mib =
        Batch::each(0..63, |batch, n| batch.append_to_value(&large_key(n), b"2"));
    // The first append pays 600 KiB to create the value, and the second one pays as much to copy
    // it. That exhausts the budget, so the third one is rejected.
    let three_appends = Batch::new()
        .append_to_value(b"deleted", &vec![b'y'; 600 << 10])
        .append_to_value(b"deleted", b"3")
        .append_to_value(b"deleted", b"4");
    let last = log.record(&[spend_all_but_1_mib, three_appends]);

    let statuses_of_last_record = |apply_batches: &[&[u8]]| {
        let db = TestStore::new();
        for record in &setup {
            db.apply_records(record);
        }
        let mut replies_by_record: Vec<Vec<Reply>> = Vec::new();
        for records in apply_batches {
            let outcome = db.try_apply_records(records, WITH_REPLIES).unwrap();
            replies_by_record.extend(outcome.replies_by_record);
        }
        statuses(replies_by_record.last().unwrap())
    };
    let separately = statuses_of_last_record(&[&previous, &last]);
    let together = statuses_of_last_record(&[&[previous, last].concat()]);
    assert!(separately.ends_with(&[OK, OK, RETRY_LATER]));
    assert_eq!(together, separately);
}

/// This limit on the memory of an apply batch is separate from the cost budget.
#[test]
fn an_apply_batch_ends_after_the_record_that_reaches_64_mib() {
    let mut db = TestStore::new();
    let value = vec![b'x'; MIB];
    for n in 0..100u8 {
        db.append_to_log(&[Batch::new().put(&[n], &value)]);
    }
    let log = db.log.concat();
    // The store takes only the records of one apply batch from this iterator.
    let mut records = parse_records(&log);
    let mut unused_replies = Vec::new();
    let applied = db
        .store()
        .apply(GROUP, &mut records, WITHOUT_REPLIES, &mut unused_replies)
        .unwrap();

    assert_eq!(applied.index, 64);
    assert_eq!(db.applied(), applied);
    assert_eq!(
        records.next().unwrap().header().index,
        65,
        "no record is skipped"
    );
    assert_eq!(db.apply_records(&db.log[64..].concat()).index, 100);
}

/// A range deletion without a limit on its number of keys may be large, so it starts only in a
/// record that has cost less than 8 MiB so far. Here the first deletion costs more than that.
#[test]
fn a_deletion_without_a_limit_is_rejected_after_a_large_one_in_the_same_record() {
    let mut db = TestStore::new();
    // 2,000 keys, each of which costs its 4,003 bytes plus `COST_OVERHEAD_PER_KEY`: 8.1 MiB.
    let mut long_keys = (0u16..).map(|n| [&b"a"[..], &n.to_be_bytes(), &[0; 4000]].concat());
    for _ in 0..10 {
        db.apply(Batch::each(long_keys.by_ref().take(200), |batch, key| {
            batch.put(&key, b"")
        }));
    }
    let large = Batch::new().delete_range(b"a", b"b");
    let without_limit = Batch::new().delete_range(b"b", b"c");
    let with_limit = Batch::new().delete_range(b"b", b"c").limit(1);
    let reply = db.apply(large.extend(without_limit).extend(with_limit));
    assert_eq!(reply.command_statuses(), [OK, RETRY_LATER, OK]);
}

/// The `middle` deletion has over 8,192 keys, so the store writes it as a RocksDB range tombstone.
#[test]
fn a_large_range_is_deleted_completely() {
    let mut db = TestStore::with_limits(StoreLimits {
        delete_range_keys_max: 20_000, // Enough for one command to delete all keys of this test.
        ..StoreLimits::default()
    });
    db.apply(put_keys(0..8000));
    db.apply(put_keys(8000..16_000));
    let middle = Batch::new().delete_range(&key(5), &key(10_000));
    let highest = Batch::new()
        .delete_range(&key(12_000), UNBOUNDED)
        .limit(1000)
        .highest_first();
    let lowest = Batch::new().delete_all().limit(2);
    let results = db.apply_for_results(
        middle
            .extend(highest)
            .extend(lowest)
            .append_to_value(&key(4), b"+"),
    );

    let (deleted_counts, append_result) = results.split_at(3);
    assert_eq!(deleted_counts, [9995, 1000, 2].map(CommandResult::number));
    assert_eq!(append_result, [CommandResult::number("v+".len() as i64)]);
    let remaining_keys = db.entries().into_iter().map(|key_value| key_value.key);
    assert!(remaining_keys.eq((2..5).chain(10_000..15_000).map(key)));
}

/// A reply must fit into one network message of 4 MiB, including its headers.
#[test]
fn values_that_exceed_the_reply_size_are_omitted() {
    let mut db = TestStore::new();
    for n in 0..5 {
        db.apply(Batch::new().put(&key(n), &vec![b'x'; MIB]));
    }
    let results = db.apply_for_results(Batch::each(0..5, |batch, n| {
        batch.delete_returning_previous(&key(n))
    }));

    let previous = || results.iter().map(|result| result.entry.as_ref().unwrap());
    let has_value: Vec<_> = previous().map(|entry| entry.value.is_some()).collect();
    assert_eq!(has_value, [true, true, true, false, false]);
    // Each result still has the key's revision, the number of the command that wrote the key.
    assert!(previous().map(|entry| entry.revision).eq(1..=5));
}
