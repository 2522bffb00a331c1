//! Tests that the store applies Raft log entries atomically, in order, and identically on all
//! replicas.
//!
//! A *record* is a log entry. It holds one `Batch` of commands per client request. The records that
//! are written to RocksDB together form an *apply batch*. Each command takes the next *revision*.

use std::collections::BTreeMap;

use eraft_core::engine::ErrorCode;
use eraft_core::record::{self, Header, KIND_COMMANDS, KIND_CONF, KIND_NOOP};
use eraft_core::store::{ApplyMode, StoreError};

use crate::support::batches::{
    Batch, Command, CommandResult, Entry, GROUP, LogBuilder, encode_payload,
};
use crate::support::stores::{NONBLOCKING, StoreHelpers, TestStore, WITH_RESULTS, WITHOUT_RESULTS};

const UNKNOWN_KIND: u8 = 99;
/// A valid header for the second record of a log in which each record has one command.
const SECOND_RECORD_HEADER: Header = Header {
    kind: KIND_COMMANDS,
    group: GROUP,
    index: 2,
    term: 1,
    time: 0,
    first_revision: 2,
    count: 1,
};

#[test]
fn noop_and_configuration_records_advance_the_applied_index() {
    let mut db = TestStore::new();
    let records = [
        db.log.record_without_commands(KIND_NOOP, b""),
        db.log.record(&[Batch::new().put(b"k", b"v")]),
        db.log.record_without_commands(KIND_CONF, b"members"),
    ];
    let executed = db
        .try_apply_records(&records.concat(), WITH_RESULTS)
        .unwrap();
    let reply_counts: Vec<_> = executed.replies_by_record.iter().map(Vec::len).collect();
    assert_eq!(reply_counts, [0, 1, 0]);
    assert_eq!((db.applied().index, db.applied().revision), (3, 1));
}

#[test]
fn revisions_may_leave_gaps() {
    let mut db = TestStore::new();
    db.apply(Batch::new().put(b"k", b"v"));
    db.log.next_revision = 1000;
    let reply = db.apply(Batch::new().put(b"k", b"w").put(b"l", b"w"));
    assert_eq!(reply.first_revision, 1000);
    assert_eq!(db.applied().revision, 1001);
}

#[test]
fn an_empty_apply_batch_changes_nothing() {
    let executed = TestStore::new()
        .try_apply_records(&[], WITH_RESULTS)
        .unwrap();
    assert_eq!(executed.position.index, 0);
    assert!(executed.replies_by_record.is_empty());
}

#[test]
fn commands_see_earlier_writes_of_the_same_apply_batch() {
    let mut db = TestStore::new();
    let first = db.log.record(&[
        Batch::new().put(b"n", b"1"),
        Batch::new().increment(b"n", 1).append(b"n", b"0"),
    ]);
    let second = db.log.record(&[
        Batch::new().transaction(|t| t.if_value_is(b"n", b"20").increment(b"n", 5)),
        Batch::new().put_returning_previous(b"n", b"x"),
    ]);
    let executed = db
        .try_apply_records(&[first, second].concat(), WITH_RESULTS)
        .unwrap();

    let [_put, increment_and_append, transaction, last_put] =
        &executed.replies_by_record.concat()[..]
    else {
        panic!("expected one reply per batch");
    };
    let (new_value, new_length) = (CommandResult::number(2), CommandResult::number(2));
    assert_eq!(increment_and_append.results, [new_value, new_length]);
    assert_eq!(transaction.results, [CommandResult::ok()]);
    let previous = Entry::with_value(b"25").at_revision(4);
    assert_eq!(last_put.results[0].entry, Some(previous));
    assert_eq!(db.describe_entries(), ["n=x (revision 5)"]);
}

/// The rollback includes client sessions, which number a client's batches to detect retries.
#[test]
fn an_invalid_record_rolls_back_the_whole_apply_batch() {
    let mut db = TestStore::new();
    let session = db.apply(Batch::open_session()).session_id();
    let before = db.applied();
    let increment = Batch::in_session(session).sequence(1).increment(b"n", 1);
    let valid = db.log.record(&[increment, Batch::open_session()]);
    let invalid = db.log.record_of_unknown_kind();

    let outcome = db.try_apply_records(&[&valid[..], &invalid].concat(), WITH_RESULTS);
    assert!(matches!(
        outcome,
        Err(StoreError::InvalidEntry { index: 3, .. })
    ));
    assert_eq!(db.applied(), before);
    assert_eq!(db.value(b"n"), None);
    assert_eq!(db.session_count(), 1);

    let retried = db.try_apply_records(&valid, WITH_RESULTS).unwrap();
    let increment_reply = &retried.replies_by_record[0][0];
    assert_eq!(increment_reply.last_sequence, 1);
    assert_eq!(db.session_count(), 2);
}

#[test]
fn a_record_with_a_wrong_index_term_group_or_kind_is_rejected() {
    let mut db = TestStore::new();
    db.log.term = 5;
    db.apply(Batch::new().put(b"k", b"v"));
    let payload = encode_payload(&[Batch::new().put(b"k", b"w")]);
    let valid = Header {
        term: 5,
        ..SECOND_RECORD_HEADER
    };

    for (name, header) in [
        ("a skipped index", Header { index: 3, ..valid }),
        ("a repeated index", Header { index: 1, ..valid }),
        ("an older term", Header { term: 4, ..valid }),
        ("another group", Header { group: 2, ..valid }),
        (
            "an unknown kind",
            Header {
                kind: UNKNOWN_KIND,
                ..valid
            },
        ),
    ] {
        let record = record::build(&payload, &header);
        let error = db.try_apply_records(&record, WITHOUT_RESULTS).unwrap_err();
        // The error reports an index, which is between 1 and 3 in all of these cases.
        assert!(
            matches!(error, StoreError::InvalidEntry { index: 1..=3, .. }),
            "{name}: {error}"
        );
        assert_eq!(error.error_code(), ErrorCode::Failed as u16);
        assert_eq!(db.describe_entries(), ["k=v (revision 1)"], "{name}");
    }
    assert_eq!(db.apply_records(&record::build(&payload, &valid)).index, 2);
}

/// The second record of a log, and its expected effect. The first record takes revision 1.
#[derive(Clone, Copy)]
struct Case<'a> {
    payload: &'a [u8],
    header_first_revision: u64,
    header_command_count: u32,
    expected_puts: usize,
    /// The store's last revision after the record.
    expected_revision: u64,
}

/// Checks the effect of the record, and returns a checksum of the final state.
fn apply_case(name: &str, case: Case, mode: ApplyMode) -> String {
    let mut db = TestStore::new();
    let session = db.apply(Batch::open_session()).session_id();
    let header = Header {
        first_revision: case.header_first_revision,
        count: case.header_command_count,
        ..SECOND_RECORD_HEADER
    };
    let executed = db
        .try_apply_records(&record::build(case.payload, &header), mode)
        .unwrap();
    assert_eq!(executed.position.index, header.index, "{name}");
    assert_eq!(executed.position.revision, case.expected_revision, "{name}");
    assert_eq!(db.entries().len(), case.expected_puts, "{name}");
    if mode.wants_results {
        assert_eq!(
            executed.replies_by_record[0].len(),
            case.expected_puts,
            "{name}"
        );
    }

    // The store must still apply a third record. The second one bypassed `db.log`, so its index is
    // skipped here.
    db.log.index = header.index;
    let next = db.apply(Batch::in_session(session).sequence(1).put(b"m", b"x"));
    assert_eq!(next.first_revision, case.expected_revision + 1, "{name}");
    db.flush_and_restart();
    format!("{:?}", db.checksum_of(GROUP))
}

/// A faulty leader can commit any bytes, and every restart replays them, so they must not stop a
/// replica. Only the replica that answers the client applies `WITH_RESULTS`.
#[test]
fn a_malformed_committed_record_is_handled_identically_on_all_replicas() {
    let put = |key| Batch::new().put(key, b"w");
    let unknown_command = Batch::new().command(Command::new(UNKNOWN_KIND).key(b"k"));
    let two_puts = encode_payload(&[put(b"k"), put(b"l")]);
    let second_put_offset = encode_payload(&[put(b"k")]).len();
    let part_of_a_put_bytes = 16;
    let truncated = &two_puts[..second_put_offset + part_of_a_put_bytes];
    let with_unknown = &encode_payload(&[put(b"k"), unknown_command, put(b"k")]);
    let valid = Case {
        payload: &two_puts,
        header_first_revision: 2,
        header_command_count: 2,
        expected_puts: 2,
        expected_revision: 3,
    };
    let no_puts = Case {
        header_command_count: 1,
        expected_puts: 0,
        expected_revision: 2,
        ..valid
    };
    // A record takes as many revisions as its header counts commands. If its first revision is
    // already used or overflows, it takes the next free ones. It stops at the first invalid batch.
    #[rustfmt::skip]
    let cases = [
        ("well-formed", valid),
        ("a repeated revision", Case { header_first_revision: 1, ..valid }),
        ("a skipped revision", Case { header_first_revision: 7, expected_revision: 8, ..valid }),
        ("an overflowing revision", Case { header_first_revision: u64::MAX, ..valid }),
        ("a count too high", Case { header_command_count: 9, expected_revision: 10, ..valid }),
        ("a count too low",
            Case { header_command_count: 1, expected_puts: 1, expected_revision: 2, ..valid }),
        ("a count of zero", Case { header_command_count: 0, expected_revision: 1, ..no_puts }),
        ("a truncated second put", Case { payload: truncated, expected_puts: 1, ..valid }),
        ("an unknown command between the puts", Case {
            payload: with_unknown, header_command_count: 3, expected_puts: 1, expected_revision: 4,
            ..valid
        }),
        ("garbage", Case { payload: &[0x77; 64], ..no_puts }),
        ("no payload", Case { payload: &[], ..no_puts }),
    ];
    for (name, case) in cases {
        let checksum = |mode| apply_case(name, case, mode);
        assert_eq!(checksum(WITHOUT_RESULTS), checksum(WITH_RESULTS), "{name}");
    }
}

#[test]
fn a_nonblocking_apply_that_needs_the_disk_returns_busy() {
    let mut db = TestStore::new();
    let session = db.apply(Batch::open_session()).session_id();
    let request = |sequence| Batch::in_session(session).sequence(sequence);
    let add_filler = |batch: Batch, n: u32| batch.put(&n.to_be_bytes(), &[b'x'; 500]);
    db.apply((0..1000).fold(request(1), add_filler).put(b"n", b"1"));
    db.flush_and_restart(); // Empties the caches.
    let before = db.applied();
    let try_as_next_record = |batch| {
        let mut copy_of_log = db.log;
        db.try_apply_records(&copy_of_log.record(&[batch]), NONBLOCKING)
    };

    for needs_a_read in [
        request(2).put(b"x", b"y").increment(b"n", 1),
        Batch::new().put_returning_previous(b"n", b"y"),
        Batch::new().transaction(|t| t.if_exists(b"n")),
        Batch::new().delete_all(),
    ] {
        assert_eq!(try_as_next_record(needs_a_read), Err(StoreError::Busy));
        assert_eq!(db.applied(), before);
    }
    let needs_no_read = request(2).put(b"x", b"y");
    assert!(try_as_next_record(needs_no_read).is_ok());
}

/// The store may reorder writes inside the RocksDB write batch. That must not change the result,
/// even for keys with a common prefix.
#[test]
fn the_last_write_of_a_key_wins() {
    let keys: [&[u8]; 8] = [
        b"k",
        b"k\0",
        b"k\0\0",
        b"key1",
        b"key11111111",
        b"key111111112",
        b"ke",
        &[b'k'; 300],
    ];
    let mut batch = Batch::new();
    let mut expected = BTreeMap::new();
    let mut revision = 0;
    for round in 0..50 {
        for step in 0..keys.len() {
            // Each round visits all keys in a scrambled order, and deletes some of them.
            let key = keys[(round * 5 + step * 3) % keys.len()];
            revision += 1;
            if (round + step) % 7 == 0 {
                batch = batch.delete(key);
                expected.remove(key);
            } else {
                let value = vec![round as u8, step as u8];
                batch = batch.put(key, &value);
                expected.insert(
                    key,
                    Entry {
                        key: key.to_vec(),
                        revision,
                        value: Some(value),
                    },
                );
            }
        }
    }
    let mut db = TestStore::new();
    db.apply(batch);
    assert_eq!(db.entries(), Vec::from_iter(expected.into_values()));
}

/// Returns arbitrary commands on a few keys, so that records depend on each other.
fn mixed_commands(n: u8) -> [Batch; 2] {
    let (key, deleted_key, letter) = (&[n % 7], n % 5, b'a' + n % 20);
    [
        Batch::new()
            .append(key, &[letter])
            .increment(b"n", 1)
            .delete_range(&[deleted_key], &[deleted_key + 1]),
        Batch::new().transaction(|t| t.if_exists(key).append(key, b"t").increment(key, 1)),
    ]
}

#[test]
fn the_state_does_not_depend_on_apply_batch_boundaries() {
    let mut log = LogBuilder::default();
    let records: Vec<_> = (0..60).map(|n| log.record(&mixed_commands(n))).collect();
    let entries_and_replies = |records_per_apply_batch: usize| {
        let db = TestStore::new();
        let mut replies = Vec::new();
        for chunk in records.chunks(records_per_apply_batch) {
            let executed = db.try_apply_records(&chunk.concat(), WITH_RESULTS).unwrap();
            replies.extend(executed.replies_by_record);
        }
        (db.entries(), replies)
    };
    let one_by_one = entries_and_replies(1);
    for size in [2, 7, 60] {
        assert!(entries_and_replies(size) == one_by_one, "{size} records");
    }
}
