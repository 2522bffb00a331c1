//! Transactions: conditions, operations that see each other's writes, and rollback when one
//! operation fails.
//!
//! `transact(n)` makes the next n commands one transaction. Each transaction, and each command
//! outside one, consumes a revision, even if it fails. Revision 0 means that a key is absent.
//!
//! A command that succeeds without returning a value has the result `CommandResult::default()`.

use crate::support::batches::{Batch, CommandResult, Entry};
use crate::support::stores::TestStore;

const CONDITION_FAILED: u8 = 1;
const NOT_A_NUMBER: u8 = 2;
const OVER_LIMIT: u8 = 3;

/// Returns the result of a transaction in which `count` conditions failed. In a reply, one
/// `failed_condition` for each of them follows it.
fn conditions_failed(count: u16) -> CommandResult {
    CommandResult {
        count,
        ..CommandResult::status(CONDITION_FAILED)
    }
}

/// Returns the result of a transaction whose operation at `position` failed with `status`.
fn operation_failed(position: i64, status: u8) -> CommandResult {
    CommandResult {
        number: position,
        ..CommandResult::status(status)
    }
}

/// Returns the result for the condition at `position` in its transaction. `entry` is the current
/// revision and value of its key.
fn failed_condition(position: u16, entry: Option<Entry>) -> CommandResult {
    CommandResult {
        status: CONDITION_FAILED,
        count: position,
        is_condition: true,
        entry,
        ..CommandResult::default()
    }
}

#[test]
fn a_failed_compare_and_swap_returns_the_current_entry() {
    let mut db = TestStore::new();
    let swap = |revision| {
        Batch::new()
            .transact(2)
            .revision_is(b"k", revision)
            .put(b"k", b"v")
    };
    assert_eq!(
        db.apply_one(swap(1)).results,
        [conditions_failed(1), failed_condition(0, None)]
    );
    let reply = db.apply_one(swap(0));
    // The transaction counts as one command, and the failed attempt has consumed revision 1.
    assert_eq!((reply.status, reply.first_revision, reply.count), (0, 2, 1));
    assert_eq!(reply.results, [CommandResult::default()]);
    assert_eq!(
        db.apply_one(swap(0)).results,
        [
            conditions_failed(1),
            failed_condition(0, Entry::some(2, b"v"))
        ]
    );
    assert_eq!(db.apply_one(swap(2)).results, [CommandResult::default()]);
    assert_eq!(db.get(b"k"), Some((4, b"v".to_vec())));
}

#[test]
fn every_failed_condition_is_reported() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"a", b"1"));
    let batch = Batch::new()
        .put(b"b", b"2")
        .transact(7)
        .exists(b"a")
        .absent(b"a")
        .value_is(b"b", b"2")
        .value_is(b"b", b"x")
        .value_is(b"c", b"")
        .exists(b"c")
        .put(b"d", b"never")
        .put(b"e", b"3");
    let results = db.apply_one(batch).results;
    let expected = [
        CommandResult::default(),
        conditions_failed(4),
        failed_condition(1, Entry::some(1, b"1")),
        failed_condition(3, Entry::some(2, b"2")),
        failed_condition(4, None),
        failed_condition(5, None),
        CommandResult::default(),
    ];
    assert_eq!(results, expected);
    assert_eq!(db.get(b"d"), None);
    let (revision, _value) = db.get(b"e").unwrap();
    assert_eq!(revision, 4);
}

#[test]
fn operations_of_a_transaction_see_each_other_and_share_a_revision() {
    let mut db = TestStore::new();
    let batch = Batch::new()
        .transact(6)
        .absent(b"n")
        .increment(b"n", 2)
        .increment(b"n", 3)
        .append(b"s", b"a")
        .append(b"s", b"b")
        .delete(b"x");
    assert_eq!(db.apply_one(batch).results, [CommandResult::default()]);
    assert_eq!(
        db.entries(),
        [
            (b"n".to_vec(), 1, b"5".to_vec()),
            (b"s".to_vec(), 1, b"ab".to_vec())
        ]
    );
}

#[test]
fn a_failing_operation_undoes_the_whole_transaction() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"s", b"text").append(b"t", b"12"));
    // The transaction fails at its increment. The appends before and after it succeed, and return
    // the value's new length.
    let batch = Batch::new()
        .append(b"t", b"34")
        .transact(5)
        .append(b"t", b"lost")
        .put(b"u", b"lost")
        .delete(b"s")
        .put(b"s", b"again")
        .increment(b"s", 1)
        .append(b"t", b"56");
    let results = db.apply_one(batch).results;
    assert_eq!(
        results,
        [
            CommandResult::number(4),
            operation_failed(4, NOT_A_NUMBER),
            CommandResult::number(6)
        ]
    );
    assert_eq!(db.value(b"t"), Some(b"123456".to_vec()));
    assert_eq!(db.get(b"u"), None);
    assert_eq!(db.get(b"s"), Some((1, b"text".to_vec())));
    // The value is 2^53 - 1, the largest that an increment may produce.
    let overflowing = Batch::new()
        .transact(2)
        .put(b"n", b"9007199254740991")
        .increment(b"n", 1);
    assert_eq!(
        db.apply_one(overflowing).results,
        [operation_failed(1, OVER_LIMIT)]
    );
    assert_eq!(db.get(b"n"), None);
}
