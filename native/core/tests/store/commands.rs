//! Tests the effect and the result of each command. Every command, even one that fails, takes the
//! next revision, starting at 1.

use eraft_core::command::limits::VALUE_BYTES_MAX;
use eraft_core::store::StoreLimits;

use crate::support::batches::batch_status::APPLIED;
use crate::support::batches::command_status::{NOT_A_NUMBER, OVER_LIMIT};
use crate::support::batches::{Batch, CommandResult, Entry, Reply, UNBOUNDED};
use crate::support::stores::TestStore;

/// Counters are limited to JavaScript's safe integers.
const COUNTER_MAX: i64 = (1 << 53) - 1;

fn reply_for_revisions(
    revisions: std::ops::RangeInclusive<u64>,
    results: &[CommandResult],
) -> Reply {
    Reply {
        status: APPLIED,
        first_revision: *revisions.start(),
        command_count: revisions.count() as u32,
        last_sequence: 0, // Used only by client sessions, which these tests do not open.
        results: results.to_vec(),
    }
}

fn ok() -> CommandResult {
    CommandResult::ok()
}

fn failed(status: u8) -> CommandResult {
    CommandResult::status(status)
}

fn new_length(bytes: usize) -> CommandResult {
    CommandResult::number(bytes as i64)
}

fn new_value(value: i64) -> CommandResult {
    CommandResult::number(value)
}

fn deleted_keys(count: i64) -> CommandResult {
    CommandResult::number(count)
}

#[test]
fn a_batch_of_only_puts_and_deletes_has_no_command_results() {
    let mut db = TestStore::new();
    let reply = db.apply(Batch::new().put(b"a", b"1").put(b"b", b"").put(b"a", b"2"));
    assert_eq!(reply, reply_for_revisions(1..=3, &[]));
    assert_eq!(
        db.describe_contents(),
        ["a=2 (revision 3)", "b= (revision 2)"]
    );
    assert_eq!(db.value(b"b").unwrap(), b"");

    let reply = db.apply(Batch::new().delete(b"a").delete(b"unknown"));
    assert_eq!(reply, reply_for_revisions(4..=5, &[]));
    assert_eq!(db.value(b"a"), None);
    assert_eq!(db.applied().revision, 5);
}

#[test]
fn puts_and_deletes_can_return_the_previous_entry() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"a", b"old"));
    let batch = Batch::new()
        .put_returning_previous(b"a", b"new")
        .put(b"b", b"x")
        .delete_returning_previous(b"a")
        .delete_returning_previous(b"a")
        .put_returning_previous(b"c", b"y");
    let old = CommandResult::entry(Entry::with_value(b"old").at_revision(1));
    let new = CommandResult::entry(Entry::with_value(b"new").at_revision(2));
    let no_previous = CommandResult::ok; // A success without an entry.
    let results = [old, ok(), new, no_previous(), no_previous()];
    assert_eq!(db.apply(batch), reply_for_revisions(2..=6, &results));
    assert_eq!(
        db.describe_contents(),
        ["b=x (revision 3)", "c=y (revision 6)"]
    );
}

#[test]
fn append_sees_earlier_commands_of_the_batch() {
    let mut db = TestStore::new();
    let batch = Batch::new()
        .append_to_value(b"a", b"one")
        .append_to_value(b"a", b"+two")
        .put(b"a", b"p")
        .append_to_value(b"a", b"q")
        .append_to_value(b"a", b"");
    let results = [
        new_length(3),
        new_length(7),
        ok(),
        new_length(2),
        new_length(2),
    ];
    assert_eq!(db.apply(batch), reply_for_revisions(1..=5, &results));
    assert_eq!(db.describe_contents(), ["a=pq (revision 5)"]);

    let batch = Batch::new()
        .append_to_value(b"a", b"r")
        .delete(b"a")
        .append_to_value(b"a", b"s")
        .append_to_value(b"a", b"t");
    let results = [new_length(3), ok(), new_length(1), new_length(2)];
    assert_eq!(db.apply_for_results(batch), results);
    assert_eq!(db.value(b"a").unwrap(), b"st");
}

#[test]
fn append_beyond_the_value_size_limit_fails() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"a", &vec![b'x'; VALUE_BYTES_MAX - 2]));
    let batch = Batch::new()
        .append_to_value(b"a", b"123")
        .append_to_value(b"a", b"12")
        .append_to_value(b"a", b"1");
    let results = [
        failed(OVER_LIMIT),
        new_length(VALUE_BYTES_MAX),
        failed(OVER_LIMIT),
    ];
    assert_eq!(db.apply_for_results(batch), results);
    assert_eq!(db.revision_of(b"a"), Some(3), "set by the second append");
}

#[test]
fn increment_stores_a_decimal_integer() {
    let mut db = TestStore::new();
    let batch = Batch::new()
        .increment(b"n", 5)
        .increment(b"n", -7)
        .put(b"n", b"10")
        .increment(b"n", 0);
    let results = [new_value(5), new_value(-2), ok(), new_value(10)];
    assert_eq!(db.apply_for_results(batch), results);
    let batch = Batch::new().increment(b"n", 1);
    assert_eq!(db.apply_for_results(batch), [new_value(11)]);
    assert_eq!(db.describe_contents(), ["n=11 (revision 5)"]);
}

#[test]
fn increment_fails_on_a_non_integer() {
    let mut db = TestStore::new();
    for text in ["", "x", "01", "1.5", "99999999999999999999"] {
        let batch = Batch::new().put(b"n", text.as_bytes()).increment(b"n", 1);
        assert_eq!(
            db.apply_for_results(batch),
            [ok(), failed(NOT_A_NUMBER)],
            "{text}"
        );
        assert_eq!(db.value(b"n").unwrap(), text.as_bytes());
    }
}

#[test]
fn increment_fails_on_overflow() {
    let mut db = TestStore::new();
    let batch = Batch::new()
        .increment(b"n", COUNTER_MAX)
        .increment(b"n", 1)
        .increment(b"n", -1);
    let results = [
        new_value(COUNTER_MAX),
        failed(OVER_LIMIT),
        new_value(COUNTER_MAX - 1),
    ];
    assert_eq!(db.apply_for_results(batch), results);

    // `i64::MIN - 1` overflows an i64. `i64::MIN + COUNTER_MAX` fits, but is below `-COUNTER_MAX`.
    let batch = Batch::new()
        .put(b"n", i64::MIN.to_string().as_bytes())
        .increment(b"n", -1)
        .increment(b"n", COUNTER_MAX);
    let results = [ok(), failed(OVER_LIMIT), failed(OVER_LIMIT)];
    assert_eq!(db.apply_for_results(batch), results);
}

fn put_keys(keys: &[&str]) -> Batch {
    Batch::each(keys, |batch, key| batch.put(key.as_bytes(), b"v"))
}

/// `delete_all` is a `delete_range` without bounds. `limit` and `highest_first` modify the deletion
/// that they follow.
#[test]
fn delete_range_respects_its_bounds_limit_and_direction() {
    let mut db = TestStore::new();
    db.apply(put_keys(&["a", "b", "c", "d", "e"]));
    let mut apply_and_expect = |deletion: Batch, deleted_count: i64, remaining: &[&str]| {
        assert_eq!(
            db.apply_for_results(deletion),
            [deleted_keys(deleted_count)]
        );
        assert_eq!(db.keys(), remaining);
    };
    apply_and_expect(Batch::new().delete_range(b"b", b"d"), 2, &["a", "d", "e"]);
    apply_and_expect(
        Batch::new().delete_all().limit(1).highest_first(),
        1,
        &["a", "d"],
    );
    apply_and_expect(Batch::new().delete_all().limit(1), 1, &["d"]);
    apply_and_expect(Batch::new().delete_range(b"x", UNBOUNDED), 0, &["d"]);
    apply_and_expect(Batch::new().delete_range(b"d", b"d"), 0, &["d"]);
    apply_and_expect(Batch::new().delete_range(b"e", b"a"), 0, &["d"]);
    apply_and_expect(Batch::new().delete_all().limit(0), 0, &["d"]);
    apply_and_expect(Batch::new().delete_all(), 1, &[]);
}

#[test]
fn delete_range_sees_earlier_commands_of_the_batch() {
    let mut db = TestStore::new();
    db.apply(put_keys(&["b", "d"]));
    let batch = Batch::new()
        .put(b"a", b"new")
        .delete(b"b")
        .put(b"c", b"new")
        .delete_range(b"a", b"d")
        .put(b"c", b"after");
    assert_eq!(
        db.apply_for_results(batch),
        [ok(), ok(), ok(), deleted_keys(2), ok()]
    );
    assert_eq!(db.keys(), ["c", "d"]);

    let batch = put_keys(&["x", "y"])
        .delete(b"d")
        .delete_all()
        .limit(2)
        .highest_first();
    assert_eq!(
        db.apply_for_results(batch),
        [ok(), ok(), ok(), deleted_keys(2)]
    );
    assert_eq!(db.describe_contents(), ["c=after (revision 7)"]);
}

#[test]
fn delete_range_does_not_see_the_puts_of_a_failed_transaction() {
    let mut db = TestStore::new();
    db.apply(put_keys(&["c"]));
    let batch = Batch::new()
        .transaction(|t| {
            t.put(b"c", b"not a number")
                .put(b"z", b"v")
                .increment(b"c", 1)
        })
        .delete_all();
    let position_of_increment = 2;
    let failure = CommandResult::transaction_failed_at(position_of_increment, NOT_A_NUMBER);
    // The deletion finds "c", but not "z".
    assert_eq!(db.apply_for_results(batch), [failure, deleted_keys(1)]);
    assert!(db.keys().is_empty());
}

#[test]
fn delete_range_over_too_many_keys_fails() {
    let mut db = TestStore::with_limits(StoreLimits {
        delete_range_keys_max: 3,
        ..StoreLimits::default()
    });
    db.apply(put_keys(&["a", "b", "c", "d"]));
    assert_eq!(
        db.apply_for_results(Batch::new().delete_all()),
        [failed(OVER_LIMIT)]
    );
    assert_eq!(db.keys().len(), 4);

    let batch = Batch::new().delete(b"a").delete_all();
    assert_eq!(db.apply_for_results(batch), [ok(), deleted_keys(3)]);
    assert!(db.keys().is_empty());
}
