//! The effect and the result of each command.
//!
//! Every command takes the next revision, starting at 1. `get` returns (revision, value), and
//! `entries` returns (key, revision, value).

use eraft_core::command::limits;
use eraft_core::store::StoreLimits;

use crate::support::batches::{Batch, CommandResult, Entry, Reply};
use crate::support::stores::TestStore;

// The statuses of a failed command.
const NOT_A_NUMBER: u8 = 2;
const OVER_LIMIT: u8 = 3;

// Arguments of `delete_range`. An empty key as a bound means unbounded.
const NO_LIMIT: i64 = -1;
const FROM_START: bool = false;
const FROM_END: bool = true;

/// Returns the reply to an applied batch of `count` commands. `last_sequence` is 0 because these
/// batches belong to no client session.
fn success(first_revision: u64, count: u32, results: Vec<CommandResult>) -> Reply {
    Reply {
        status: 0,
        first_revision,
        count,
        last_sequence: 0,
        results,
    }
}

#[test]
fn a_batch_of_plain_puts_and_deletes_has_no_command_results() {
    let mut db = TestStore::new();
    // `apply_one` applies one batch of commands as a log entry, and returns its reply.
    assert_eq!(
        db.apply_one(Batch::new().put(b"a", b"1").put(b"b", b"").put(b"a", b"2")),
        success(/* first_revision */ 1, /* count */ 3, vec![])
    );
    assert_eq!(db.get(b"a"), Some((3, b"2".to_vec())));
    assert_eq!(db.get(b"b"), Some((2, vec![])));
    assert_eq!(
        db.apply_one(Batch::new().delete(b"a").delete(b"unknown")),
        success(/* first_revision */ 4, /* count */ 2, vec![])
    );
    assert_eq!(db.get(b"a"), None);
    assert_eq!(db.applied().revision, 5);
}

#[test]
fn the_previous_flag_returns_the_old_entry() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"a", b"old"));
    // The `_previous` commands return the key's old entry, or an empty result if it had none.
    let reply = db.apply_one(
        Batch::new()
            .put_previous(b"a", b"new")
            .put(b"b", b"x")
            .delete_previous(b"a")
            .delete_previous(b"a")
            .put_previous(b"c", b"y"),
    );
    let results = vec![
        CommandResult::entry(Entry::some(/* revision */ 1, b"old")),
        CommandResult::default(),
        CommandResult::entry(Entry::some(/* revision */ 2, b"new")),
        CommandResult::default(),
        CommandResult::default(),
    ];
    assert_eq!(
        reply,
        success(/* first_revision */ 2, /* count */ 5, results)
    );
    assert_eq!(
        db.entries(),
        [
            (b"b".to_vec(), 3, b"x".to_vec()),
            (b"c".to_vec(), 6, b"y".to_vec())
        ]
    );
}

#[test]
fn append_sees_earlier_commands_of_the_batch() {
    let mut db = TestStore::new();
    let reply = db.apply_one(
        Batch::new()
            .append(b"a", b"one")
            .append(b"a", b"+two")
            .put(b"a", b"p")
            .append(b"a", b"q")
            .append(b"a", b""),
    );
    assert_eq!(
        reply,
        success(
            /* first_revision */ 1,
            /* count */ 5,
            [3, 7, 0, 2, 2].map(CommandResult::number).to_vec()
        )
    );
    assert_eq!(db.get(b"a"), Some((5, b"pq".to_vec())));
    let reply = db.apply_one(
        Batch::new()
            .append(b"a", b"r")
            .delete(b"a")
            .append(b"a", b"s")
            .append(b"a", b"t"),
    );
    // An append returns the new length, and a put or a delete returns 0.
    assert_eq!(reply.results, [3, 0, 1, 2].map(CommandResult::number));
    assert_eq!(db.value(b"a"), Some(b"st".to_vec()));
}

#[test]
fn append_beyond_the_value_size_limit_fails() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"a", &vec![b'x'; limits::VALUE_BYTES_MAX - 2]));
    let reply = db.apply_one(
        Batch::new()
            .append(b"a", b"123")
            .append(b"a", b"12")
            .append(b"a", b"1"),
    );
    assert_eq!(
        reply.results,
        [
            CommandResult::status(OVER_LIMIT),
            CommandResult::number(limits::VALUE_BYTES_MAX as i64),
            CommandResult::status(OVER_LIMIT)
        ]
    );
    // Only the second append changed the key.
    let (revision, _value) = db.get(b"a").unwrap();
    assert_eq!(revision, 3);
}

#[test]
fn increment_stores_a_decimal_integer() {
    let mut db = TestStore::new();
    let reply = db.apply_one(
        Batch::new()
            .increment(b"n", 5)
            .increment(b"n", -7)
            .put(b"n", b"10")
            .increment(b"n", 0),
    );
    assert_eq!(reply.results, [5, -2, 0, 10].map(CommandResult::number));
    assert_eq!(
        db.apply_one(Batch::new().increment(b"n", 1)).results,
        [CommandResult::number(11)]
    );
    assert_eq!(db.get(b"n"), Some((5, b"11".to_vec())));
}

#[test]
fn increment_fails_on_a_non_integer_or_on_overflow() {
    let mut db = TestStore::new();
    // Counters are limited to JavaScript's safe integers.
    let max_safe = (1i64 << 53) - 1;
    for text in ["", "x", "01", "1.5", "99999999999999999999"] {
        let results = db
            .apply_one(Batch::new().put(b"n", text.as_bytes()).increment(b"n", 1))
            .results;
        assert_eq!(results[1], CommandResult::status(NOT_A_NUMBER), "{text:?}");
        assert_eq!(db.value(b"n"), Some(text.as_bytes().to_vec()));
    }
    let results = db
        .apply_one(
            Batch::new()
                .delete(b"n")
                .increment(b"n", max_safe)
                .increment(b"n", 1)
                .increment(b"n", -1),
        )
        .results;
    assert_eq!(
        results[1..],
        [
            CommandResult::number(max_safe),
            CommandResult::status(OVER_LIMIT),
            CommandResult::number(max_safe - 1)
        ]
    );
    let results = db
        .apply_one(
            Batch::new()
                .put(b"n", i64::MIN.to_string().as_bytes())
                .increment(b"n", -1)
                .increment(b"n", max_safe),
        )
        .results;
    assert_eq!(
        results[1..],
        [
            CommandResult::status(OVER_LIMIT),
            CommandResult::status(OVER_LIMIT)
        ]
    );
}

#[test]
fn delete_range_respects_its_bounds_limit_and_direction() {
    let mut db = TestStore::new();
    let keys = [&b"a"[..], b"b", b"c", b"d", b"e"];
    let fill = keys
        .iter()
        .fold(Batch::new(), |batch, key| batch.put(key, b"v"));
    db.apply_one(fill.clone());
    let remaining_keys = |db: &TestStore| {
        db.entries()
            .into_iter()
            .map(|(key, ..)| key)
            .collect::<Vec<_>>()
            .concat()
    };
    let deleted_count = |reply: Reply| reply.results[0].number;
    assert_eq!(
        deleted_count(db.apply_one(Batch::new().delete_range(b"b", b"d", NO_LIMIT, FROM_START))),
        2
    );
    assert_eq!(remaining_keys(&db), b"ade");
    assert_eq!(
        deleted_count(db.apply_one(Batch::new().delete_range(b"", b"", /* limit */ 1, FROM_END))),
        1
    );
    assert_eq!(remaining_keys(&db), b"ad");
    assert_eq!(
        deleted_count(db.apply_one(Batch::new().delete_range(b"", b"", /* limit */ 1, FROM_START))),
        1
    );
    assert_eq!(remaining_keys(&db), b"d");
    for (first, end, limit) in [
        (&b"x"[..], &b""[..], NO_LIMIT),
        (b"d", b"d", NO_LIMIT),
        (b"e", b"a", NO_LIMIT),
        (b"", b"", 0),
    ] {
        assert_eq!(
            deleted_count(db.apply_one(Batch::new().delete_range(first, end, limit, FROM_START))),
            0
        );
    }
    assert_eq!(
        deleted_count(db.apply_one(Batch::new().delete_range(b"", b"", NO_LIMIT, FROM_START))),
        1
    );
    assert_eq!(remaining_keys(&db), b"");
}

// The apply batch holds the executed changes that are not yet written to RocksDB.
#[test]
fn delete_range_sees_earlier_writes_of_the_apply_batch() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"b", b"old").put(b"d", b"old"));
    let batch = Batch::new()
        .put(b"a", b"new")
        .delete(b"b")
        .put(b"c", b"new")
        .delete_range(b"a", b"d", NO_LIMIT, FROM_START)
        .put(b"c", b"after");
    assert_eq!(db.apply_one(batch).results[3], CommandResult::number(2));
    assert_eq!(db.entries().len(), 2);
    let from_end = Batch::new()
        .put(b"x", b"")
        .put(b"y", b"")
        .delete(b"d")
        .delete_range(b"", b"", /* limit */ 2, FROM_END);
    assert_eq!(db.apply_one(from_end).results[3], CommandResult::number(2));
    assert_eq!(db.entries(), [(b"c".to_vec(), 7, b"after".to_vec())]);
    // The next 3 commands form a transaction, which fails at its increment. The range deletion
    // after it must not see the rolled-back puts.
    let rolled_back = Batch::new()
        .transact(/* commands */ 3)
        .put(b"c", b"no")
        .put(b"z", b"no")
        .increment(b"c", 1)
        .delete_range(b"", b"", NO_LIMIT, FROM_START);
    assert_eq!(
        db.apply_one(rolled_back).results,
        [
            CommandResult {
                number: 2, // The index of the failed command within the transaction.
                ..CommandResult::status(NOT_A_NUMBER)
            },
            CommandResult::number(1)
        ]
    );
    assert_eq!(db.entries(), []);
}

#[test]
fn delete_range_over_too_many_keys_fails() {
    let mut db = TestStore::with_limits(StoreLimits {
        delete_range_keys_max: 3,
        ..StoreLimits::default()
    });
    db.apply_one((0..4u8).fold(Batch::new(), |batch, key| batch.put(&[key], b"v")));
    assert_eq!(
        db.apply_one(Batch::new().delete_range(b"", b"", NO_LIMIT, FROM_START))
            .results,
        [CommandResult::status(OVER_LIMIT)]
    );
    assert_eq!(db.entries().len(), 4);
    assert_eq!(
        db.apply_one(
            Batch::new()
                .delete(&[0])
                .delete_range(b"", b"", NO_LIMIT, FROM_START)
        )
        .results[1],
        CommandResult::number(3)
    );
    assert_eq!(db.entries().len(), 0);
}
