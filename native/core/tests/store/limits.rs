//! The store's limits on log records, range deletions and replies.
//!
//! A record is a Raft log entry, and its *cost budget* limits the work that it may cause. An *apply
//! batch* is a run of records that are executed in memory and then written to RocksDB together.

use eraft_core::command::limits;
use eraft_core::store::StoreLimits;

use crate::support::batches::{
    Batch, CommandResult, GROUP, LogBuilder, Reply, decode_replies, parse_records,
};
use crate::support::stores::{TestStore, WITH_RESULTS, WITHOUT_RESULTS};

// The statuses of a command.
const OK: u8 = 0;
const OVER_LIMIT: u8 = 3;
const RETRY_LATER: u8 = 4;

/// Lets a range deletion delete any number of keys.
const NO_LIMIT: i64 = -1;

/// A record may read 64 MiB of values, plus the one value that crosses the limit.
#[test]
fn appends_beyond_the_cost_budget_of_a_record_are_rejected() {
    let key = |n: usize| format!("k{n:04}").into_bytes();
    let mut db = TestStore::new();
    for n in 0..80 {
        db.apply_one(Batch::new().put(&key(n), &vec![b'x'; limits::VALUE_BYTES_MAX - 8]));
    }
    let appends = (0..80).fold(Batch::new(), |batch, n| batch.append(&key(n), b"y"));
    let results = db
        .apply_one(appends.put(&key(0), b"").increment(&key(0), 1))
        .results;
    // Each value is almost 1 MiB, so 65 appends succeed. The put reads nothing, but the increment
    // does.
    let status: Vec<u8> = results.iter().map(|result| result.status).collect();
    assert_eq!(
        status,
        [vec![OK; 65], vec![RETRY_LATER; 15], vec![OK, RETRY_LATER]].concat()
    );
    assert_eq!(
        db.value(&key(0)),
        Some(vec![]),
        "a plain put is never rejected"
    );
}

/// Thousands of appends to one large value keep only one copy of it in memory.
#[test]
fn appends_to_one_large_value_share_its_bytes() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"log", &vec![b'x'; 900_000]));
    let appends = |_| (0..10_000).fold(Batch::new(), |batch, _| batch.append(b"log", b"y"));
    let record = db.log.record(&[0, 1].map(appends));
    db.store()
        .execute(
            GROUP,
            &mut parse_records(&record),
            WITHOUT_RESULTS,
            &mut Vec::new(),
        )
        .unwrap();
    // `execute` only buffers its changes in memory, and `write` below puts them into RocksDB.
    // `open_batch_bytes` is the size of that buffer.
    let open_bytes = db.store().open_batch_bytes(GROUP);
    assert!(open_bytes < 2_000_000, "{open_bytes}");
    db.store()
        .write(GROUP, /* fail on write stall */ false)
        .unwrap();
    assert_eq!(db.value(b"log").unwrap().len(), 920_000);
}

/// A transaction that exceeds the budget by itself would fail again, so it gets a permanent error.
/// The commands after it get a retryable one.
#[test]
fn conditions_on_a_large_value_count_towards_the_cost_budget() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"large", &vec![b'x'; 1 << 20]));
    // `transact(n)` makes the next n commands one transaction. The first has 100 conditions and a
    // put.
    let many = Batch::new().transact(101).absent(b"large");
    let many = (0..99).fold(many, |batch, _| batch.exists(b"large"));
    let batch = many
        .put(b"a", b"1")
        .transact(2)
        .absent(b"large")
        .put(b"b", b"1");
    let results = db
        .apply_one(batch.delete_previous(b"large").put(b"c", b"1"))
        .results;
    // The two transactions, the delete that returns the previous value, and the plain put.
    assert_eq!(
        results,
        [OVER_LIMIT, RETRY_LATER, RETRY_LATER, OK].map(CommandResult::status)
    );
    assert_eq!((db.value(b"a"), db.value(b"b")), (None, None));
    assert!(db.value(b"large").is_some() && db.value(b"c").is_some());
}

/// Every key that a range deletion scans counts towards the budget, even if it is already deleted.
/// The number of ranges is limited too.
#[test]
fn range_deletions_in_a_record_are_limited_in_cost_and_number() {
    let mut db = TestStore::new();
    let key = |n: u32| [&n.to_be_bytes()[..], &[b'k'; 40]].concat();
    let fill = (0..8000).fold(Batch::new(), |batch, n| batch.put(&key(n), b"v"));
    db.apply_one(fill.clone());
    // Returns 16 deletions of all keys from `from` upwards. An empty end means no upper bound.
    let ranges = |from: &[u8]| {
        (0..16).fold(Batch::new(), |batch, _| {
            batch.delete_range(
                from, b"", /* limit */ 10_000, /* from_end */ false,
            )
        })
    };
    let status = |replies: Vec<Reply>| -> Vec<u8> {
        let results = replies.into_iter().flat_map(|reply| reply.results);
        results.map(|result| result.status).collect()
    };
    // Each range scans 8,000 keys, which cost 44 bytes plus 256 bytes of overhead each.
    let ranges_within_budget = (64usize << 20).div_ceil(8000 * 300);
    let found = status(db.apply(&[ranges(b""), ranges(b"")]));
    assert_eq!(
        found,
        [
            vec![OK; ranges_within_budget],
            vec![RETRY_LATER; 32 - ranges_within_budget]
        ]
        .concat()
    );
    // These 80 ranges are empty, but a record may scan only 64 ranges.
    let found = status(db.apply(&[(); 5].map(|()| ranges(b"x"))));
    assert_eq!(found, [vec![OK; 64], vec![RETRY_LATER; 16]].concat());
}

/// The cost of a record must be the same on every replica. A value that the previous record deleted
/// or appended to costs the same whether it is still in the open apply batch or already in RocksDB.
#[test]
fn the_cost_budget_does_not_depend_on_apply_batch_boundaries() {
    const LARGE: usize = (1 << 20) - 16;
    let key = |n: usize| [b'k', n as u8];
    let mut log = LogBuilder::default();
    let mut records: Vec<_> = (0..63)
        .map(|n| log.record(&[Batch::new().put(&key(n), &vec![b'x'; LARGE])]))
        .collect();
    // The next record changes two keys that the last record uses: it appends to key 0, and leaves
    // `gone` deleted.
    let over_half_a_mib = vec![b'y'; 600 << 10];
    records.push(
        log.record(&[Batch::new()
            .append(&key(0), b"1")
            .delete(b"gone")
            .append(b"gone", b"")
            .delete(b"gone")]),
    );
    // Appends to 63 large values leave about 1 MiB of the budget. The first append to `gone` costs
    // 600 KiB. The second exhausts the budget, and the third is rejected.
    let appends = (0..63).fold(Batch::new(), |batch, n| batch.append(&key(n), b"2"));
    records.push(
        log.record(&[
            appends,
            Batch::new()
                .append(b"gone", &over_half_a_mib)
                .append(b"gone", b"3")
                .append(b"gone", b"4"),
        ]),
    );
    // Applies the last `last_batch_size` records as one apply batch. Returns the statuses of the
    // last record's commands, in one list for each of its two client batches.
    let last_record_statuses = |last_batch_size: usize| {
        let db = TestStore::new();
        for record in &records[..records.len() - last_batch_size] {
            db.store()
                .apply(
                    GROUP,
                    &mut parse_records(record),
                    WITHOUT_RESULTS,
                    &mut Vec::new(),
                )
                .unwrap();
        }
        let mut out = Vec::new();
        let remaining = records[records.len() - last_batch_size..].concat();
        db.store()
            .apply(
                GROUP,
                &mut parse_records(&remaining),
                WITH_RESULTS,
                &mut out,
            )
            .unwrap();
        let statuses = |results: &[CommandResult]| {
            results
                .iter()
                .map(|result| result.status)
                .collect::<Vec<_>>()
        };
        let (_index, replies) = decode_replies(&out).pop().unwrap();
        [statuses(&replies[0].results), statuses(&replies[1].results)]
    };
    let single_record = last_record_statuses(1);
    assert_eq!(single_record[1], [OK, OK, RETRY_LATER]);
    assert_eq!(last_record_statuses(2), single_record);
}

#[test]
fn a_large_apply_batch_ends_early_at_a_record_boundary() {
    let mut db = TestStore::new();
    let value = vec![b'x'; 1 << 20];
    for n in 0..100u8 {
        let record = db.log.record(&[Batch::new().put(&[n], &value)]);
        db.records.push(record);
    }
    let bytes = db.records.concat();
    let mut consumed = 0;
    let mut records = parse_records(&bytes).inspect(|_| consumed += 1);
    let applied = db
        .store()
        .apply(GROUP, &mut records, WITHOUT_RESULTS, &mut Vec::new())
        .unwrap();
    drop(records);
    // An apply batch ends at 64 MiB.
    assert_eq!(applied.index, 64);
    assert_eq!(
        consumed, 64,
        "every record taken from the iterator is applied"
    );
    assert_eq!(db.applied(), applied);
    let remaining = db.records[64..].concat();
    assert_eq!(
        db.store()
            .apply(
                GROUP,
                &mut parse_records(&remaining),
                WITHOUT_RESULTS,
                &mut Vec::new()
            )
            .unwrap()
            .index,
        100
    );
}

#[test]
fn a_deletion_without_a_limit_does_not_follow_a_large_one_in_the_same_record() {
    let mut db = TestStore::new();
    let key = |n: u16| [&b"a"[..], &n.to_be_bytes(), &[0; 4000]].concat();
    for part in 0..10 {
        db.apply_one((0..200).fold(Batch::new(), |batch, n| {
            batch.put(&key(part * 200 + n), b"")
        }));
    }
    let ranges = Batch::new()
        .delete_range(b"a", b"b", NO_LIMIT, /* from_end */ false)
        .delete_range(b"b", b"c", NO_LIMIT, /* from_end */ false)
        .delete_range(b"b", b"c", /* limit */ 1, /* from_end */ false);
    let results = db.apply_one(ranges).results;
    let statuses: Vec<u8> = results.iter().map(|result| result.status).collect();
    assert_eq!(statuses, [OK, RETRY_LATER, OK]);
}

#[test]
fn a_large_range_is_deleted_completely() {
    let limits = StoreLimits {
        delete_range_keys_max: 20_000,
        ..StoreLimits::default()
    };
    let mut db = TestStore::with_limits(limits);
    let key = |n: u32| [&n.to_be_bytes()[..], &[b'k'; 40]].concat();
    for half in 0..2 {
        db.apply_one((0..8000).fold(Batch::new(), |batch, n| {
            batch.put(&key(half * 8000 + n), b"v")
        }));
    }
    // The results are the three counts of deleted keys, and the length after the append.
    let ranges = Batch::new()
        .delete_range(&key(5), &key(10_000), NO_LIMIT, /* from_end */ false)
        .delete_range(
            &key(12_000),
            b"",
            /* limit */ 1000,
            /* from_end */ true,
        )
        .delete_range(b"", b"", /* limit */ 2, /* from_end */ false)
        .append(&key(4), b"+");
    assert_eq!(
        db.apply_one(ranges).results,
        [9995, 1000, 2, 2].map(CommandResult::number)
    );
    let remaining: Vec<_> = db.entries().into_iter().map(|(key, ..)| key).collect();
    assert_eq!(remaining.len(), 16_000 - 9995 - 1000 - 2);
    assert_eq!(
        (&remaining[0], &remaining[3], remaining.last().unwrap()),
        (&key(2), &key(10_000), &key(14_999))
    );
}

/// A reply must fit into one network message of 4 MiB. Values that do not fit are marked as
/// omitted, but their revisions are returned.
#[test]
fn values_that_exceed_the_reply_size_are_omitted() {
    let mut db = TestStore::new();
    let large = vec![b'x'; limits::VALUE_BYTES_MAX];
    for key in 0..5u8 {
        db.apply_one(Batch::new().put(&[key], &large));
    }
    // `delete_previous` deletes a key and returns the value that it had.
    let results = db
        .apply_one((0..5u8).fold(Batch::new(), |batch, key| batch.delete_previous(&[key])))
        .results;
    let revision_and_has_value: Vec<_> = results
        .iter()
        .map(|result| result.entry.as_ref().unwrap())
        .map(|entry| (entry.revision, entry.value.is_some()))
        .collect();
    assert_eq!(
        revision_and_has_value,
        [(1, true), (2, true), (3, true), (4, false), (5, false)]
    );
}
