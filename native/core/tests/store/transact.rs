//! Tests transactions within one shard. A transaction has conditions, and *operations* (writes)
//! that run only if all conditions hold.
//!
//! Each transaction, and each command outside one, takes the next revision, even if it fails. A
//! result names a failed condition or operation by its index in the transaction, from 0.

use crate::support::batches::batch_status::APPLIED;
use crate::support::batches::command_status::{CONDITION_FAILED, NOT_A_NUMBER, OVER_LIMIT};
use crate::support::batches::{Batch, CommandResult, Entry};
use crate::support::stores::TestStore;

const REVISION_OF_ABSENT_KEY: u64 = 0;

/// The first result of a transaction whose conditions have failed. One more result follows it for
/// each failed condition.
fn summary_of_failed_conditions(count: u16) -> CommandResult {
    CommandResult {
        failed_condition_count: count,
        ..CommandResult::status(CONDITION_FAILED)
    }
}

fn condition_failed_at(index: u16, current_entry: Option<Entry>) -> CommandResult {
    CommandResult {
        condition_index: Some(index),
        entry: current_entry,
        ..CommandResult::status(CONDITION_FAILED)
    }
}

#[test]
fn a_failed_compare_and_swap_returns_the_current_entry() {
    let mut db = TestStore::new();
    let put_if_revision_is =
        |revision| Batch::new().transaction(|t| t.if_revision_is(b"k", revision).put(b"k", b"v"));
    let failure_with = |entry| {
        [
            summary_of_failed_conditions(1),
            condition_failed_at(0, entry),
        ]
    };
    assert_eq!(
        db.apply_for_results(put_if_revision_is(1)),
        failure_with(None)
    );

    let created = db.apply(put_if_revision_is(REVISION_OF_ABSENT_KEY));
    assert_eq!(created.status, APPLIED);
    // This is the revision of the batch's first command. The failed attempt took revision 1.
    assert_eq!(created.first_revision, 2);
    assert_eq!(
        created.command_count, 1,
        "a transaction counts as one command"
    );
    assert_eq!(created.results, [CommandResult::ok()]);

    let current = Entry::with_value(b"v").at_revision(2);
    let results = db.apply_for_results(put_if_revision_is(REVISION_OF_ABSENT_KEY));
    assert_eq!(results, failure_with(Some(current)));
    assert_eq!(
        db.apply_for_results(put_if_revision_is(2)),
        [CommandResult::ok()]
    );
    assert_eq!(db.describe_contents(), ["k=v (revision 4)"]);
}

#[test]
fn every_failed_condition_is_reported() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"a", b"1"));
    let batch = Batch::new()
        .put(b"b", b"2")
        .transaction(|t| {
            t.if_exists(b"a")
                .if_absent(b"a")
                .if_value_is(b"b", b"2")
                .if_value_is(b"b", b"x")
                .if_value_is(b"c", b"")
                .if_exists(b"c")
                .put(b"d", b"never")
        })
        .put(b"e", b"3");
    let expected = [
        CommandResult::ok(),
        summary_of_failed_conditions(4),
        condition_failed_at(1, Some(Entry::with_value(b"1").at_revision(1))),
        condition_failed_at(3, Some(Entry::with_value(b"2").at_revision(2))),
        condition_failed_at(4, None),
        condition_failed_at(5, None),
        CommandResult::ok(),
    ];
    assert_eq!(db.apply_for_results(batch), expected);
    assert_eq!(db.value(b"d"), None);
    assert_eq!(db.revision_of(b"e"), Some(4));
}

#[test]
fn operations_of_a_transaction_see_each_other_and_share_a_revision() {
    let mut db = TestStore::new();
    let batch = Batch::new().transaction(|t| {
        t.if_absent(b"n")
            .increment(b"n", 2)
            .increment(b"n", 3)
            .append_to_value(b"s", b"a")
            .append_to_value(b"s", b"b")
            .delete(b"x")
    });
    assert_eq!(db.apply_for_results(batch), [CommandResult::ok()]);
    assert_eq!(
        db.describe_contents(),
        ["n=5 (revision 1)", "s=ab (revision 1)"]
    );
}

#[test]
fn a_failing_operation_undoes_the_whole_transaction() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"s", b"text").append_to_value(b"t", b"12"));
    let batch = Batch::new()
        .append_to_value(b"t", b"34")
        .transaction(|t| {
            t.append_to_value(b"t", b"lost")
                .put(b"u", b"lost")
                .delete(b"s")
                .put(b"s", b"not a number")
                .increment(b"s", 1)
        })
        .append_to_value(b"t", b"56");
    let new_length = CommandResult::number;
    let index_of_increment = 4;
    let failure = CommandResult::transaction_failed_at(index_of_increment, NOT_A_NUMBER);
    assert_eq!(
        db.apply_for_results(batch),
        [new_length(4), failure, new_length(6)]
    );
    assert_eq!(
        db.describe_contents(),
        ["s=text (revision 1)", "t=123456 (revision 5)"]
    );
}

#[test]
fn an_overflowing_increment_undoes_the_whole_transaction() {
    let mut db = TestStore::new();
    // Counters are limited to JavaScript's safe integers.
    let counter_max = ((1u64 << 53) - 1).to_string();
    let batch =
        Batch::new().transaction(|t| t.put(b"n", counter_max.as_bytes()).increment(b"n", 1));
    let index_of_increment = 1;
    let failure = CommandResult::transaction_failed_at(index_of_increment, OVER_LIMIT);
    assert_eq!(db.apply_for_results(batch), [failure]);
    assert_eq!(db.value(b"n"), None);
}
