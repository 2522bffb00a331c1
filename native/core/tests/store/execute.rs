//! The store applies a record (a log entry) in two steps. `execute` computes its replies and adds
//! its changes to the in-memory *apply batch*, and `write` writes that to RocksDB. Executed but
//! unwritten records are invisible to reads, and are executed again after a crash.
//!
//! A record holds `Batch`es, each of which is one client's list of commands. `apply_one` executes
//! and writes a record with one of them.

use eraft_core::store::{ApplyMode, StoreError};

use crate::support::batches::{
    Batch, CommandResult, GROUP, Reply, ScanRequest, decode_replies, parse_records,
};
use crate::support::stores::{TestStore, WITH_RESULTS};

/// A value for `no_slowdown`. If that is true, a call returns `Busy` instead of waiting for a
/// RocksDB write stall or a disk read.
const MAY_WAIT: bool = false;

/// Appends a record with these batches to the log, executes it and returns its replies.
fn execute(db: &mut TestStore, batches: &[Batch]) -> Vec<Reply> {
    let record = db.log.record(batches);
    db.records.push(record);
    execute_last(db).expect("executed")
}

/// Executes the last record of the log, and returns its replies.
fn execute_last(db: &TestStore) -> Result<Vec<Reply>, StoreError> {
    let record = db.records.last().expect("a record");
    let mut results = Vec::new();
    let store = db.store();
    store.execute(
        GROUP,
        &mut parse_records(record),
        WITH_RESULTS,
        &mut results,
    )?;
    let (_index, replies) = decode_replies(&results).pop().expect("one record");
    Ok(replies)
}

/// Attempts to write the apply batch, and makes that fail.
fn fail_to_write(db: &TestStore) {
    db.disk.fail_next_writes(1);
    let outcome = db.store().write(GROUP, MAY_WAIT);
    assert!(matches!(outcome, Err(StoreError::Io { .. })), "{outcome:?}");
}

#[test]
fn executed_records_become_visible_atomically_when_written() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"k", b"old"));
    let before = db.applied();
    execute(&mut db, &[Batch::new().put(b"k", b"new").put(b"l", b"new")]);
    execute(&mut db, &[Batch::new().delete(b"l").increment(b"n", 2)]);
    assert_eq!((db.applied(), db.entries().len()), (before, 1));
    assert_eq!(db.get(b"k"), Some((1, b"old".to_vec())));
    let mut value = Vec::new();
    // A read from memory only does not see the unwritten value either.
    db.store().get_cached(GROUP, b"k", &mut value).unwrap();
    assert_eq!(value, b"old");
    let applied = db.store().write(GROUP, MAY_WAIT).unwrap();
    assert_eq!((applied.index, applied.revision), (3, 5));
    assert_eq!(db.applied(), applied);
    let expected = [
        (b"k".to_vec(), 2, b"new".to_vec()),
        (b"n".to_vec(), 5, b"2".to_vec()),
    ];
    assert_eq!(db.entries(), expected);
}

#[test]
fn a_record_sees_earlier_records_whether_written_or_not() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"n", b"1"));
    for n in 2..20 {
        let found = execute(&mut db, &[Batch::new().increment(b"n", 1)]);
        assert_eq!(found[0].results, [CommandResult::number(n)]);
        if n % 3 == 0 {
            db.store()
                .write(GROUP, /* no_slowdown */ n % 2 == 0)
                .unwrap();
        }
    }
    assert_eq!(db.value(b"n"), Some(b"18".to_vec()));
}

#[test]
fn an_apply_batch_whose_write_failed_is_retried_before_later_ones() {
    let mut db = TestStore::new();
    execute(&mut db, &[Batch::new().put(b"k", b"1").put(b"l", b"1")]);
    fail_to_write(&db);
    assert_eq!((db.applied().index, db.entries().len()), (0, 0));
    // The unwritten changes cannot be searched until the write is retried. So a put can still be
    // executed, but a command that must read a key (here, `append`) returns `Busy` and has no
    // effect.
    execute(&mut db, &[Batch::new().put(b"k", b"2")]);
    fail_to_write(&db);
    let batch = Batch::new().put(b"m", b"3").append(b"l", b"3");
    let record = db.log.record(&[batch]);
    db.records.push(record);
    assert_eq!(execute_last(&db), Err(StoreError::Busy));
    assert_eq!(db.store().write(GROUP, MAY_WAIT).unwrap().index, 2);
    assert_eq!(db.value(b"l"), Some(b"1".to_vec()));
    assert_eq!(
        execute_last(&db).unwrap()[0].results[1],
        CommandResult::number(2)
    );
    db.store().write(GROUP, MAY_WAIT).unwrap();
    let expected = [
        (b"k".to_vec(), 3, b"2".to_vec()),
        (b"l".to_vec(), 5, b"13".to_vec()),
        (b"m".to_vec(), 4, b"3".to_vec()),
    ];
    assert_eq!(db.entries(), expected);
}

// The pending write is one that has failed and has not been retried yet.
#[test]
fn range_deletions_and_duplicates_wait_for_a_pending_write() {
    let mut db = TestStore::new();
    // Opens a client session, which deduplicates requests. Its id is the revision of this command.
    let id = db.apply_one(Batch::register()).first_revision;
    // The session's first request. `acked` is the last sequence number whose reply the client has
    // received.
    let first = Batch::in_session(id, /* sequence */ 1, /* acked */ 0).increment(b"n", 5);
    let original_reply = execute(&mut db, std::slice::from_ref(&first));
    fail_to_write(&db);
    for batch in [
        Batch::new().delete_range(b"", b"", /* no limit */ -1, /* from_end */ false),
        first,
    ] {
        let record = db.log.record(&[batch]);
        db.records.push(record);
        assert_eq!(execute_last(&db), Err(StoreError::Busy));
        db.store().write(GROUP, MAY_WAIT).unwrap();
        execute_last(&db).unwrap();
        fail_to_write(&db);
    }
    db.store().write(GROUP, MAY_WAIT).unwrap();
    let duplicate = Batch::in_session(id, /* sequence */ 1, /* acked */ 0).increment(b"n", 5);
    assert_eq!(execute(&mut db, &[duplicate]), original_reply);
    db.store().write(GROUP, MAY_WAIT).unwrap();
    assert_eq!(db.entries(), []);
}

/// A crash loses unwritten and unflushed state. Replaying the log restores both with the same
/// replies, also for duplicates.
#[test]
fn replay_after_a_crash_produces_the_same_replies() {
    let mut db = TestStore::new();
    let id = db.apply_one(Batch::register()).first_revision;
    let mut original_replies = Vec::new();
    for n in 1..=12u64 {
        // The last four batches stay unacknowledged, so the store keeps their replies.
        let batch = Batch::in_session(id, n, n.saturating_sub(4)).increment(b"n", 1);
        original_replies.push(execute(&mut db, &[batch.put_previous(b"k", &[n as u8])]));
        match n {
            4 => db.store().flush().unwrap(), // Nothing has been written yet.
            6 => assert_eq!(db.store().write(GROUP, MAY_WAIT).unwrap().index, 7),
            7 => db.store().flush().unwrap(),
            9 => assert_eq!(db.store().write(GROUP, MAY_WAIT).unwrap().index, 10),
            _ => {}
        }
    }
    let duplicate = |db: &mut TestStore, n: u64| {
        let batch = Batch::in_session(id, n, /* acked */ 8).increment(b"n", 1);
        execute(db, &[batch.put_previous(b"k", &[n as u8])])
    };
    let duplicate_replies: Vec<_> = (9..=12).map(|n| duplicate(&mut db, n)).collect();
    fail_to_write(&db);
    db.reopen(); // Does not flush, so it acts as a crash.
    assert_eq!(db.applied().index, 7, "only flushed state is recovered");
    // Record 0 is the registration, records 1 to 12 are the originals, and 13 to 16 the duplicates.
    // The first seven were flushed.
    let lost_records = db.records.split_off(7);
    for (n, record) in (7..).zip(lost_records) {
        db.records.push(record);
        let found = execute_last(&db).unwrap();
        match n {
            0..13 => assert_eq!(found, original_replies[n - 1], "record {n}"),
            _ => assert_eq!(found, duplicate_replies[n - 13], "duplicate in record {n}"),
        }
    }
    for n in 9..=12 {
        assert_eq!(
            duplicate(&mut db, n)[0].results,
            original_replies[n as usize - 1][0].results
        );
    }
    db.store().write(GROUP, MAY_WAIT).unwrap();
    assert_eq!(db.value(b"n"), Some(b"12".to_vec()));
    assert_eq!(db.value(b"k"), Some(vec![12]));
}

#[test]
fn only_the_last_write_of_a_key_is_stored() {
    let mut db = TestStore::new();
    for n in 0..100u8 {
        execute(&mut db, &[Batch::new().put(&[n % 7], &[n]).delete(b"gone")]);
    }
    db.store().write(GROUP, MAY_WAIT).unwrap();
    db.store().flush().unwrap();
    let found: Vec<_> = db
        .entries()
        .into_iter()
        .map(|(key, _, value)| (key, value))
        .collect();
    // The value of key k is the largest n below 100 with n % 7 == k.
    let expected = (0..7u8).map(|k| (vec![k], vec![if k < 2 { 98 + k } else { 91 + k }]));
    assert_eq!(found, expected.collect::<Vec<_>>());
}

/// An invalid record rolls back only the current call. Records from earlier calls stay in the apply
/// batch.
#[test]
fn a_failed_call_leaves_the_open_apply_batch_unchanged() {
    let mut db = TestStore::new();
    let id = db.apply_one(Batch::register()).first_revision;
    db.store().flush().unwrap();
    let first = execute(
        &mut db,
        &[Batch::in_session(id, /* sequence */ 1, /* acked */ 0).append(b"k", b"a")],
    );
    let good = db.log.record(&[
        Batch::in_session(id, /* sequence */ 2, /* acked */ 1).append(b"k", b"b"),
        Batch::register(),
    ]);
    // A record of an unknown kind, with an empty payload and no commands.
    let bad = db.log.raw_record(/* invalid kind */ 99, b"", 0);
    let mut results = b"kept".to_vec();
    let mode = ApplyMode {
        wants_results: true,
        no_slowdown: true,
    };
    let bytes = [&good[..], &bad].concat();
    let outcome = db
        .store()
        .execute(GROUP, &mut parse_records(&bytes), mode, &mut results);
    assert!(
        matches!(outcome, Err(StoreError::InvalidEntry { index: 4, .. })),
        "{outcome:?}"
    );
    assert_eq!(
        (&results[..], db.store().status().sessions),
        (&b"kept"[..], Some(1))
    );
    db.records.push(good);
    let found = execute_last(&db).unwrap();
    assert_eq!(
        (found[0].last_sequence, &found[0].results[..]),
        (2, &[CommandResult::number(2)][..])
    );
    assert_eq!(first[0].results, [CommandResult::number(1)]);
    db.store().write(GROUP, MAY_WAIT).unwrap();
    assert_eq!(db.value(b"k"), Some(b"ab".to_vec()));
    assert_eq!(db.scan(&ScanRequest::default()).entries.len(), 1);
    assert_eq!(db.store().status().sessions, Some(2));
}

/// A bug during execution is reported like any other error: nothing changes, and the process
/// survives.
#[test]
fn a_panic_during_execution_becomes_an_error_for_that_record() {
    const PAYLOAD: &str = "injected panic";
    let mut db = TestStore::new();
    let first = db.log.record(&[Batch::new().append(b"k", b"a")]);
    let mut records =
        parse_records(&first).chain(std::iter::from_fn(|| -> Option<_> { panic!("{PAYLOAD}") }));
    let mut results = Vec::new();
    let outcome = db
        .store()
        .execute(GROUP, &mut records, WITH_RESULTS, &mut results);
    let Err(StoreError::InvalidEntry {
        index: 2,
        reason: message,
    }) = outcome
    else {
        panic!("{outcome:?}")
    };
    assert!(message.contains(PAYLOAD), "{message}");
    assert!(results.is_empty());
    drop(records);
    db.records.push(first);
    assert_eq!(
        execute_last(&db).unwrap()[0].results,
        [CommandResult::number(1)]
    );
}

/// With `no_slowdown`, execution runs inline on Node.js's event loop and blocks it, so it must not
/// iterate over a range or read many large values.
#[test]
fn inline_execution_returns_busy_for_expensive_commands() {
    let mut db = TestStore::new();
    db.apply_one(
        Batch::new()
            .put(b"large", &vec![b'x'; 1 << 20])
            .put(b"a", b""),
    );
    let inline = ApplyMode {
        wants_results: true,
        no_slowdown: true,
    };
    // A transaction of nine commands: eight conditions, and the put that is added below.
    let conditions = (0..8).fold(Batch::new().transact(9), |batch, _| batch.exists(b"large"));
    let range = Batch::new().delete_range(
        b"a", b"b", /* no limit */ -1, /* from_end */ false,
    );
    for (batch, expected) in [
        (conditions.put(b"a", b"1"), CommandResult::default()),
        (range, CommandResult::number(1)),
    ] {
        let record = db.log.record(&[batch]);
        let mut results = Vec::new();
        let mut execute = |mode| {
            db.store()
                .execute(GROUP, &mut parse_records(&record), mode, &mut results)
        };
        assert_eq!(execute(inline), Err(StoreError::Busy));
        execute(WITH_RESULTS).unwrap();
        let (_index, replies) = decode_replies(&results).remove(0);
        assert_eq!(replies[0].results, [expected]);
    }
}

/// Range deletion skips ranges that are cached as empty. The cache must stay correct after new puts
/// and after a rolled-back call.
#[test]
fn a_put_invalidates_the_empty_range_cache() {
    let mut db = TestStore::new();
    let delete_range = |db: &mut TestStore, limit, from_end| {
        let range = Batch::new().delete_range(b"q/", b"q0", limit, from_end);
        execute(db, &[range])[0].results[0].clone()
    };
    // A queue of nine keys with the prefix `q/`. The key `q0` is the first one after that prefix.
    let jobs = (0..9u8).fold(Batch::new(), |batch, n| batch.put(&[b'q', b'/', n], b""));
    execute(&mut db, &[jobs.put(b"q0", b"")]);
    // Each round deletes a key at each end, and puts `q/\0` back into the part that was just
    // emptied. The next deletion must find it. A round removes four keys and adds two, so three
    // keys remain.
    for is_put_written in [true, false, true] {
        db.store().write(GROUP, MAY_WAIT).unwrap();
        assert_eq!(
            delete_range(&mut db, /* limit */ 1, /* from_end */ false),
            CommandResult::number(1)
        );
        assert_eq!(
            delete_range(&mut db, /* limit */ 1, /* from_end */ true),
            CommandResult::number(1)
        );
        execute(&mut db, &[Batch::new().put(b"q/\0", b"again")]);
        if is_put_written {
            db.store().write(GROUP, MAY_WAIT).unwrap();
        }
        assert_eq!(
            delete_range(&mut db, /* limit */ 2, /* from_end */ false),
            CommandResult::number(2)
        );
        execute(&mut db, &[Batch::new().put(b"q/\x08", b"again")]);
    }
    assert_eq!(
        delete_range(&mut db, /* no limit */ -1, /* from_end */ false),
        CommandResult::number(3)
    );
    db.store().write(GROUP, MAY_WAIT).unwrap();
    execute(&mut db, &[Batch::new().put(b"q/a", b"").put(b"q/b", b"")]);
    db.store().write(GROUP, MAY_WAIT).unwrap();
    // The range deletion of a failed call is rolled back.
    let range = Batch::new().delete_range(
        b"q/", b"q0", /* no limit */ -1, /* from_end */ false,
    );
    let good = db.log.record(&[range]);
    // The second record makes the call fail. It has an empty payload and no commands.
    let bytes = [&good[..], &db.log.raw_record(/* invalid kind */ 99, b"", 0)].concat();
    let outcome = db.store().execute(
        GROUP,
        &mut parse_records(&bytes),
        WITH_RESULTS,
        &mut Vec::new(),
    );
    assert!(
        matches!(outcome, Err(StoreError::InvalidEntry { .. })),
        "{outcome:?}"
    );
    db.records.push(good);
    assert_eq!(
        execute_last(&db).unwrap()[0].results,
        [CommandResult::number(2)]
    );
    db.store().write(GROUP, MAY_WAIT).unwrap();
    assert_eq!(db.entries().len(), 1);
}
