//! Tests the two steps in which the store handles a record: it executes the record, and later
//! writes the buffered changes to RocksDB.
//!
//! A *duplicate* is a retry of a batch, which its session answers with the stored reply.

use eraft_core::store::{AppliedPosition, StoreError};

use crate::support::batches::{Batch, CommandResult, GROUP, Reply, parse_records};
use crate::support::stores::{MemoryRead, NONBLOCKING, StoreHelpers, TestStore, WITH_REPLIES};

fn log_and_execute(db: &mut TestStore, batch: Batch) -> Reply {
    let record = db.append_to_log(&[batch]);
    try_execute(db, &record).unwrap()
}

/// Executes a record that is already in the log, and returns the reply to its first batch.
fn try_execute(db: &TestStore, record: &[u8]) -> Result<Reply, StoreError> {
    let mut executed = db.execute_records(record, WITH_REPLIES)?;
    Ok(executed.replies_by_record.remove(0).remove(0))
}

fn write(db: &TestStore) -> AppliedPosition {
    db.write_buffered_changes().unwrap()
}

fn write_with_disk_error(db: &TestStore) {
    db.disk.fail_next_writes(1);
    let outcome = db.write_buffered_changes();
    assert!(matches!(outcome, Err(StoreError::Io { .. })), "{outcome:?}");
}

fn last_log_index(db: &TestStore) -> u64 {
    db.log.len() as u64
}

/// The result of `append_to_value`.
fn new_length(bytes: i64) -> CommandResult {
    CommandResult::number(bytes)
}

fn deleted_keys(count: i64) -> CommandResult {
    CommandResult::number(count)
}

#[test]
fn executed_records_become_visible_atomically_when_written() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"k", b"old"));
    let before = db.applied();
    log_and_execute(&mut db, Batch::new().put(b"k", b"new").put(b"l", b"new"));
    log_and_execute(&mut db, Batch::new().delete(b"l").increment(b"n", 2));

    assert_eq!(db.applied(), before);
    // Each command takes the next revision, starting at 1.
    assert_eq!(db.describe_contents(), ["k=old (revision 1)"]);
    assert_eq!(db.value(b"k").unwrap(), b"old");
    // The fast read path, which uses only memtables and caches, ignores buffered changes too.
    assert_eq!(
        db.get_from_memory(GROUP, b"k"),
        MemoryRead::Found(b"old".into())
    );

    let written = write(&db);
    assert_eq!((written.index, written.revision), (3, 5));
    assert_eq!(db.applied(), written);
    assert_eq!(
        db.describe_contents(),
        ["k=new (revision 2)", "n=2 (revision 5)"]
    );
}

#[test]
fn a_record_sees_earlier_records_whether_written_or_not() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"n", b"0"));
    let mut count = 0;
    let mut increment_three_times = |db: &mut TestStore| {
        for _ in 0..3 {
            count += 1;
            let reply = log_and_execute(db, Batch::new().increment(b"n", 1));
            assert_eq!(reply.results, [CommandResult::number(count)]);
        }
    };
    // A write either waits for a RocksDB write stall or fails on it. No stall occurs here, so both
    // must succeed.
    for fail_on_write_stall in [false, true, false, true] {
        increment_three_times(&mut db);
        db.store().write(GROUP, fail_on_write_stall).unwrap();
    }
    increment_three_times(&mut db);
    assert_eq!(
        db.value(b"n").unwrap(),
        b"12",
        "the last three are unwritten"
    );
}

/// The changes of a failed write are already encoded for RocksDB, so the store cannot look up keys
/// in them. Until the write succeeds, a command that reads a key returns `Busy`.
#[test]
fn a_failed_write_is_retried_before_later_ones() {
    let mut db = TestStore::new();
    log_and_execute(&mut db, Batch::new().put(b"k", b"1").put(b"l", b"1"));
    write_with_disk_error(&db);
    assert_eq!(db.applied().index, 0);
    assert!(db.keys().is_empty());

    log_and_execute(&mut db, Batch::new().put(b"k", b"2"));
    write_with_disk_error(&db);
    let reads_a_key = db.append_to_log(&[Batch::new().put(b"m", b"3").append_to_value(b"l", b"3")]);
    assert_eq!(try_execute(&db, &reads_a_key), Err(StoreError::Busy));

    db.store().free_spare_buffers(); // must keep both the failed write and the open apply batch
    assert_eq!(write(&db).index, 2);
    assert_eq!(db.value(b"l").unwrap(), b"1");
    db.store().free_spare_buffers();
    let reply = try_execute(&db, &reads_a_key).unwrap();
    assert_eq!(reply.results, [CommandResult::ok(), new_length(2)]);
    write(&db);
    assert_eq!(
        db.describe_contents(),
        ["k=2 (revision 3)", "l=13 (revision 5)", "m=3 (revision 4)"]
    );
}

/// A range deletion must read its keys from RocksDB, and a duplicate must read its stored reply.
#[test]
fn range_deletions_and_duplicates_wait_until_a_failed_write_is_retried() {
    let mut db = TestStore::new();
    let session = db.apply(Batch::open_session()).session_id();
    let increment = || Batch::in_session(session).sequence(1).increment(b"n", 5);
    let original_reply = log_and_execute(&mut db, increment());

    let (range_deletion, duplicate) = (Batch::new().delete_all(), increment());
    for batch in [range_deletion, duplicate] {
        // Fails to write the previous record, which is executed but still buffered.
        write_with_disk_error(&db);
        let record = db.append_to_log(&[batch]);
        assert_eq!(try_execute(&db, &record), Err(StoreError::Busy));
        write(&db);
        try_execute(&db, &record).unwrap();
    }

    // The stored reply also survives a further failed write.
    write_with_disk_error(&db);
    write(&db);
    assert_eq!(log_and_execute(&mut db, increment()), original_reply);
    write(&db);
    assert!(
        db.keys().is_empty(),
        "no duplicate has recreated the deleted counter"
    );
}

#[test]
fn replay_after_a_crash_produces_the_same_replies() {
    let mut db = TestStore::new();
    let session = db.apply(Batch::open_session()).session_id();
    let execute_requests =
        |db: &mut TestStore, sequences: std::ops::RangeInclusive<u64>| -> Vec<Reply> {
            // The last four replies stay unacknowledged, so the session keeps them.
            let request = |n: u64| {
                let batch = Batch::in_session(session)
                    .sequence(n)
                    .acknowledging(n.saturating_sub(4));
                batch
                    .increment(b"n", 1)
                    .put_returning_previous(b"k", &[n as u8])
            };
            sequences.map(|n| log_and_execute(db, request(n))).collect()
        };

    // This flush saves no request, because they are only buffered.
    execute_requests(&mut db, 1..=4);
    db.flush();

    // This flush saves requests 1 to 6, but not the buffered request 7.
    execute_requests(&mut db, 5..=6);
    let flushed = write(&db);
    assert_eq!(flushed.index, last_log_index(&db));
    let mut unflushed_replies = execute_requests(&mut db, 7..=7);
    db.flush();

    // Requests 7 to 9 are written but not flushed.
    unflushed_replies.extend(execute_requests(&mut db, 8..=9));
    assert_eq!(write(&db).index, last_log_index(&db));

    // Requests 10 to 12 and four duplicates are executed, but their write fails.
    unflushed_replies.extend(execute_requests(&mut db, 10..=12));
    let originals_9_to_12 = unflushed_replies[unflushed_replies.len() - 4..].to_vec();
    let duplicates = execute_requests(&mut db, 9..=12);
    unflushed_replies.extend(duplicates);
    write_with_disk_error(&db);

    db.crash_and_reopen();
    assert_eq!(db.applied(), flushed);
    let flushed_record_count = flushed.index as usize;
    let lost_records = db.log[flushed_record_count..].iter();
    let replayed: Vec<_> = lost_records
        .map(|record| try_execute(&db, record).unwrap())
        .collect();
    assert_eq!(replayed, unflushed_replies);
    for (duplicate, original) in execute_requests(&mut db, 9..=12)
        .iter()
        .zip(&originals_9_to_12)
    {
        assert_eq!(duplicate.results, original.results);
    }
    write(&db);
    assert_eq!(db.value(b"n").unwrap(), b"12");
    assert_eq!(db.value(b"k").unwrap(), [12]);
}

#[test]
fn only_the_last_buffered_value_of_a_key_is_stored() {
    let mut db = TestStore::new();
    let keys = ["a", "b", "c", "d", "e", "f", "g"];
    let last_value = 14;
    for value in 1..=last_value {
        for key in keys {
            // Repeatedly deleting a key that never existed must not make that key appear.
            log_and_execute(
                &mut db,
                Batch::new().put(key.as_bytes(), &[value]).delete(b"absent"),
            );
        }
    }
    write(&db);
    db.flush();
    assert_eq!(db.keys(), keys);
    assert!(
        db.entries()
            .iter()
            .all(|entry| entry.value == Some(vec![last_value]))
    );
}

#[test]
fn an_invalid_record_rolls_back_only_the_records_executed_together_with_it() {
    let mut db = TestStore::new();
    let session = db.apply(Batch::open_session()).session_id();
    let request = |sequence| Batch::in_session(session).sequence(sequence);
    db.flush(); // The session is now on disk, while request 1 will only be buffered.
    let earlier = log_and_execute(&mut db, request(1).append_to_value(b"k", b"a"));
    assert_eq!(earlier.results, [new_length(1)]);
    let append = request(2).acknowledging(1).append_to_value(b"k", b"b");
    let valid = db.append_to_log(&[append, Batch::open_session()]);
    let invalid = db.log_builder.record_of_unknown_kind();

    // Covers the rollback in the mode that forbids disk reads. These records need none.
    let outcome = db.execute_records(&[&valid[..], &invalid].concat(), NONBLOCKING);
    assert!(matches!(
        outcome,
        Err(StoreError::InvalidEntry { index: 4, .. })
    ));
    assert_eq!(db.session_count(), 1);

    let retried = try_execute(&db, &valid).unwrap();
    assert_eq!(retried.last_sequence, 2);
    assert_eq!(retried.results, [new_length(2)]);
    write(&db);
    assert_eq!(db.keys(), ["k"]);
    assert_eq!(db.value(b"k").unwrap(), b"ab");
    assert_eq!(db.session_count(), 2);
}

#[test]
fn a_panic_during_execution_becomes_an_error_and_changes_nothing() {
    let mut db = TestStore::new();
    let first = db.append_to_log(&[Batch::new().append_to_value(b"k", b"a")]);
    let panicking_second = std::iter::from_fn(|| panic!("injected panic"));
    let mut records = parse_records(&first).chain(panicking_second);
    let mut encoded_replies = Vec::new();

    let outcome = db
        .store()
        .execute(GROUP, &mut records, WITH_REPLIES, &mut encoded_replies);
    let Err(StoreError::InvalidEntry { index: 2, reason }) = outcome else {
        panic!("{outcome:?}")
    };
    assert!(reason.contains("injected panic"), "{reason}");
    assert!(encoded_replies.is_empty());
    assert_eq!(try_execute(&db, &first).unwrap().results, [new_length(1)]);
}

/// In production, `NONBLOCKING` execution runs on the server's event loop, so it must be quick. One
/// call may read at most 4 MiB, and may not scan a range.
#[test]
fn nonblocking_execution_returns_busy_for_expensive_commands() {
    let mut db = TestStore::new();
    db.apply(
        Batch::new()
            .put(b"large", &vec![b'x'; 1 << 20])
            .put(b"a", b""),
    );
    // Each `if_exists` condition of the transaction reads the whole 1 MiB value.
    let large_reads = (0..8).fold(Batch::new(), |batch, _| batch.if_exists(b"large"));
    let transaction = Batch::new().transaction(|t| t.extend(large_reads).put(b"a", b"1"));
    let range_deletion = Batch::new().delete_range(b"a", b"b");

    for (batch, result) in [
        (transaction, CommandResult::ok()),
        (range_deletion, deleted_keys(1)),
    ] {
        let record = db.append_to_log(&[batch]);
        assert_eq!(
            db.execute_records(&record, NONBLOCKING),
            Err(StoreError::Busy)
        );
        assert_eq!(try_execute(&db, &record).unwrap().results, [result]);
    }
}

/// Returns a store with the keys "1" to "9", and the key "z".
fn store_with_digits() -> TestStore {
    let mut db = TestStore::new();
    let add_put = |batch: Batch, &key: &u8| batch.put(&[key], b"");
    db.apply(b"123456789z".iter().fold(Batch::new(), add_put));
    db
}

fn delete_digits() -> Batch {
    Batch::new().delete_range(b"0", b"z")
}

/// The store caches the ranges that a deletion has emptied, and later deletions skip them.
#[test]
fn a_put_invalidates_the_empty_range_cache() {
    let db = &mut store_with_digits();
    let deleted_count =
        |db: &mut TestStore, deletion| log_and_execute(db, deletion).results[0].number;
    // Each round deletes the lowest and the highest digit, puts "1" back, deletes the two lowest
    // digits, and puts "9" back.
    for (write_after_putting_1, remaining_keys) in
        [(true, "3456789z"), (false, "56789z"), (true, "789z")]
    {
        assert_eq!(deleted_count(db, delete_digits().limit(1)), 1);
        assert_eq!(
            deleted_count(db, delete_digits().limit(1).highest_first()),
            1
        );
        // Both ends of the range are now cached as empty. The next deletion must still find this
        // "1", whether it is written or only buffered.
        log_and_execute(db, Batch::new().put(b"1", b"again"));
        if write_after_putting_1 {
            write(db);
        }
        assert_eq!(deleted_count(db, delete_digits().limit(2)), 2);
        log_and_execute(db, Batch::new().put(b"9", b"again"));
        write(db);
        assert_eq!(db.keys().concat(), remaining_keys);
    }
    // The last deletion finds "1", "7", "8" and "9".
    log_and_execute(db, Batch::new().put(b"1", b"unwritten"));
    assert_eq!(deleted_count(db, delete_digits()), 4);
}

#[test]
fn a_rolled_back_deletion_does_not_cache_its_range_as_empty() {
    let mut db = store_with_digits();
    // Gives the cache an empty range to begin with, which the two puts then invalidate.
    db.apply(delete_digits());
    db.apply(Batch::new().put(b"1", b"").put(b"2", b""));
    let deletion = db.append_to_log(&[delete_digits()]);
    let invalid = db.log_builder.record_of_unknown_kind();
    let outcome = db.execute_records(&[&deletion[..], &invalid].concat(), WITH_REPLIES);
    assert!(matches!(outcome, Err(StoreError::InvalidEntry { .. })));

    assert_eq!(
        try_execute(&db, &deletion).unwrap().results,
        [deleted_keys(2)]
    );
    write(&db);
    assert_eq!(db.keys(), ["z"]);
}
