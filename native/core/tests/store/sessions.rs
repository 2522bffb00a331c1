//! Exactly-once semantics of sessions: duplicate, out-of-order and acknowledged batches, and
//! crashes.
//!
//! A session numbers a client's batches of commands. The store saves each batch's results to answer
//! a retry, until a later batch acknowledges them. Each command uses one *revision*, the store's
//! command counter, even if its batch is rejected.

use eraft_core::store::StoreLimits;

use crate::support::batches::{
    self, Batch, CommandResult, GROUP, Reply, decode_replies, parse_records,
};
use crate::support::stores::{TestStore, WITH_RESULTS, WITHOUT_RESULTS};

// The statuses of a reply. A duplicate of an applied batch is `APPLIED` too.
const APPLIED: u8 = 0;
const UNKNOWN_SESSION: u8 = 1;
const SEQUENCE_GAP: u8 = 2;
const RESULTS_DISCARDED: u8 = 3;
const WRONG_SECRET: u8 = 4;

/// Creates a session and returns its id, which is the revision of the register command.
/// `Batch::in_session(id, sequence, acknowledged)` then builds the batches of that session.
fn register(db: &mut TestStore) -> u64 {
    let reply = db.apply_one(Batch::register());
    assert_eq!(
        (reply.status, reply.count, reply.results.len()),
        (APPLIED, 1, 0)
    );
    reply.first_revision
}

/// Returns the reply to a rejected batch of `count` commands. `last_sequence` is the session's last
/// applied batch, or 0 if the session is unknown or the secret is wrong.
fn rejected(status: u8, count: u32, last_sequence: u64) -> Reply {
    Reply {
        status,
        first_revision: 0,
        count,
        last_sequence,
        results: vec![],
    }
}

#[test]
fn batches_apply_in_sequence_and_once() {
    let mut db = TestStore::new();
    let id = register(&mut db);
    assert_eq!(id, 1);
    let increment = |sequence, acknowledged| {
        Batch::in_session(id, sequence, acknowledged)
            .increment(b"n", 1)
            .put(b"k", b"v")
    };
    let first = db.apply_one(increment(1, 0));
    assert_eq!(
        (first.status, first.first_revision, first.last_sequence),
        (APPLIED, 2, 1)
    );
    assert_eq!(
        db.apply_one(increment(3, 0)),
        rejected(
            SEQUENCE_GAP,
            /* commands */ 2,
            /* last_sequence */ 1
        )
    );
    let second = db.apply_one(increment(2, 0));
    assert_eq!(
        second.results,
        [CommandResult::number(2), CommandResult::default()]
    );
    // A duplicate gets the original reply, with the session's current sequence number.
    assert_eq!(
        db.apply_one(increment(1, 0)),
        Reply {
            last_sequence: 2,
            ..first
        }
    );
    assert_eq!(db.apply_one(increment(2, 1)), second);
    assert_eq!(db.value(b"n"), Some(b"2".to_vec()));
    // The third batch acknowledges the second.
    assert_eq!(
        db.apply_one(increment(3, 2)).results[0],
        CommandResult::number(3)
    );
    // The results of both earlier batches are now discarded.
    assert_eq!(
        db.apply_one(increment(2, 1)),
        rejected(
            RESULTS_DISCARDED,
            /* commands */ 2,
            /* last_sequence */ 3
        )
    );
    assert_eq!(
        db.apply_one(increment(1, 0)),
        rejected(
            RESULTS_DISCARDED,
            /* commands */ 2,
            /* last_sequence */ 3
        )
    );
}

#[test]
fn a_duplicate_of_a_plain_batch_gets_its_original_revision() {
    let mut db = TestStore::new();
    let id = register(&mut db);
    // These commands are plain: they return no values.
    let batch = || Batch::in_session(id, 1, 0).put(b"k", b"v").delete(b"l");
    let first = db.apply_one(batch());
    db.apply_one(Batch::new().put(b"k", b"newer"));
    assert_eq!(db.apply_one(batch()), first);
    assert_eq!(
        db.value(b"k"),
        Some(b"newer".to_vec()),
        "the duplicate changed nothing"
    );
    assert_eq!(
        db.applied().revision,
        6,
        "the duplicate still used its revisions"
    );
}

#[test]
fn a_batch_of_an_unknown_session_is_rejected() {
    let mut db = TestStore::new();
    let id = register(&mut db);
    assert_eq!(
        db.apply_one(Batch::in_session(id + 1, 1, 0).put(b"k", b"v")),
        rejected(
            UNKNOWN_SESSION,
            /* commands */ 1,
            /* last_sequence */ 0
        )
    );
    assert_eq!(db.get(b"k"), None);
}

/// Session ids are revisions, so they can be guessed. A client therefore picks a secret when it
/// registers. Without that secret, another client cannot use the session, learn its sequence number
/// or keep it alive.
#[test]
fn a_batch_with_the_wrong_secret_is_rejected() {
    let mut db = TestStore::with_limits(StoreLimits {
        sessions_max: 2,
        ..StoreLimits::default()
    });
    let id = register(&mut db);
    assert_eq!(
        db.apply_one(Batch::in_session(id, 1, 0).put(b"k", b"mine"))
            .status,
        APPLIED
    );
    let with_wrong_secret = |sequence| {
        Batch::in_session(id, sequence, 0)
            .put(b"k", b"theirs")
            .with_secret(77)
    };
    for sequence in 1..=3 {
        assert_eq!(
            db.apply_one(with_wrong_secret(sequence)),
            rejected(
                WRONG_SECRET,
                /* commands */ 1,
                /* last_sequence */ 0
            )
        );
    }
    // The same holds for a session that was used earlier in the same log entry.
    let replies = db.apply(&[
        Batch::in_session(id, 2, 1).put(b"k", b"mine again"),
        with_wrong_secret(3),
        Batch::in_session(id, 3, 2).increment(b"n", 1),
    ]);
    assert_eq!(
        replies.iter().map(|reply| reply.status).collect::<Vec<_>>(),
        [APPLIED, WRONG_SECRET, APPLIED]
    );
    assert_eq!(db.value(b"k"), Some(b"mine again".to_vec()));
    db.store().flush().unwrap();
    db.reopen();
    assert_eq!(
        db.apply_one(with_wrong_secret(4)),
        rejected(
            WRONG_SECRET,
            /* commands */ 1,
            /* last_sequence */ 0
        )
    );
    assert_eq!(
        db.apply_one(Batch::in_session(id, 4, 3).put(b"k", b""))
            .last_sequence,
        4
    );
    // A batch with the wrong secret does not count as a use, so the session is still evicted first.
    register(&mut db);
    db.apply_one(with_wrong_secret(5));
    register(&mut db);
    assert_eq!(
        db.apply_one(with_wrong_secret(5)),
        rejected(
            UNKNOWN_SESSION,
            /* commands */ 1,
            /* last_sequence */ 0
        )
    );
    assert_eq!(
        db.apply_one(Batch::in_session(id, 5, 4).put(b"k", b"")),
        rejected(
            UNKNOWN_SESSION,
            /* commands */ 1,
            /* last_sequence */ 0
        )
    );
}

/// An apply batch is the log entries that are written to RocksDB together, here a single one.
#[test]
fn duplicates_within_one_apply_batch_are_applied_once() {
    let mut db = TestStore::new();
    let id = register(&mut db);
    let batch = || Batch::in_session(id, 1, 0).increment(b"n", 1);
    let batches = [
        batch(),
        batch(),
        Batch::in_session(id, 2, 1).increment(b"n", 1),
        batch(),
        Batch::in_session(id, 4, 1).put(b"k", b""),
    ];
    let replies = db.apply(&batches);
    assert_eq!(replies[0], replies[1]);
    assert_eq!(replies[2].results, [CommandResult::number(2)]);
    assert_eq!(
        replies[3],
        rejected(
            RESULTS_DISCARDED,
            /* commands */ 1,
            /* last_sequence */ 2
        )
    );
    assert_eq!(
        replies[4],
        rejected(
            SEQUENCE_GAP,
            /* commands */ 1,
            /* last_sequence */ 2
        )
    );
    assert_eq!(db.value(b"n"), Some(b"2".to_vec()));
}

#[test]
fn results_survive_a_flush_and_a_crash() {
    for flush in [false, true] {
        let mut db = TestStore::new();
        let id = register(&mut db);
        db.apply_one(Batch::new().put(b"k", b"old"));
        // `put_previous` is a put that returns the key's previous value.
        let batch = || {
            Batch::in_session(id, 1, 0)
                .put_previous(b"k", b"new")
                .increment(b"n", 4)
        };
        let first = db.apply_one(batch());
        if flush {
            db.store().flush().unwrap();
        }
        db.crash_and_replay();
        assert_eq!(db.apply_one(batch()), first, "flushed: {flush}");
        db.apply_one(Batch::in_session(id, 2, 1).put(b"x", b"y"));
        db.store().flush().unwrap();
        db.crash_and_replay();
        assert_eq!(
            db.apply_one(batch()),
            rejected(
                RESULTS_DISCARDED,
                /* commands */ 2,
                /* last_sequence */ 2
            )
        );
    }
}

#[test]
fn results_too_large_to_store_are_discarded() {
    let mut db = TestStore::new();
    let id = register(&mut db);
    // `delete_previous` returns this value, which exceeds the size limit for saved results.
    db.apply_one(Batch::new().put(b"k", &vec![b'x'; 70_000]));
    let batch = || Batch::in_session(id, 1, 0).delete_previous(b"k");
    let first = db.apply_one(batch());
    assert_eq!(
        first.results[0]
            .entry
            .as_ref()
            .unwrap()
            .value
            .as_ref()
            .unwrap()
            .len(),
        70_000
    );
    let duplicate = db.apply_one(batch());
    assert_eq!(
        (
            duplicate.status,
            duplicate.first_revision,
            duplicate.results.len()
        ),
        (RESULTS_DISCARDED, first.first_revision, 0)
    );
}

#[test]
fn the_least_recently_used_session_is_evicted() {
    let limits = StoreLimits {
        sessions_max: 2,
        ..StoreLimits::default()
    };
    let mut db = TestStore::with_limits(limits);
    let (a, b) = (register(&mut db), register(&mut db));
    db.apply_one(Batch::in_session(a, 1, 0).put(b"k", b"a"));
    let c = register(&mut db);
    assert_eq!(
        db.apply_one(Batch::in_session(b, 1, 0).put(b"k", b"b"))
            .status,
        UNKNOWN_SESSION
    );
    assert_eq!(
        db.apply_one(Batch::in_session(a, 2, 0).put(b"k", b"a"))
            .status,
        APPLIED
    );
    assert_eq!(db.store().status().sessions, Some(2));
    // Eviction also works within one log entry, and after a crash.
    db.store().flush().unwrap();
    db.crash_and_replay();
    let replies = db.apply(&[
        Batch::register(),
        Batch::in_session(c, 1, 0).put(b"k", b"c"),
        Batch::register(),
        Batch::register(),
    ]);
    let (d, e, f) = (
        replies[0].first_revision,
        replies[2].first_revision,
        replies[3].first_revision,
    );
    assert_eq!(
        replies[1].status, UNKNOWN_SESSION,
        "c was used less recently than a"
    );
    for (id, status) in [
        (a, UNKNOWN_SESSION),
        (d, UNKNOWN_SESSION),
        (e, APPLIED),
        (f, APPLIED),
    ] {
        assert_eq!(
            db.apply_one(Batch::in_session(id, 1, 0).put(b"k", b"x"))
                .status,
            status
        );
    }
}

/// A follower, which returns no results, must keep the same session state as the leader.
#[test]
fn results_are_stored_even_if_the_caller_does_not_request_them() {
    let (mut leader, follower) = (TestStore::new(), TestStore::new());
    let id = register(&mut leader);
    leader.apply_one(
        Batch::in_session(id, 1, 0)
            .increment(b"n", 3)
            .put_previous(b"n", b"x"),
    );
    let bytes = leader.records.concat();
    let mut no_results = Vec::new();
    follower
        .store()
        .apply(
            GROUP,
            &mut parse_records(&bytes),
            WITHOUT_RESULTS,
            &mut no_results,
        )
        .unwrap();
    assert!(no_results.is_empty());
    let duplicate = leader.log.record(&[Batch::in_session(id, 1, 0)
        .increment(b"n", 3)
        .put_previous(b"n", b"x")]);
    let duplicate_replies = [&leader, &follower].map(|db| {
        let mut results = Vec::new();
        db.store()
            .apply(
                GROUP,
                &mut parse_records(&duplicate),
                WITH_RESULTS,
                &mut results,
            )
            .unwrap();
        decode_replies(&results)
    });
    // The leader's reply to the duplicate has both results.
    let (_index, leader_replies) = &duplicate_replies[0][0];
    assert_eq!(leader_replies[0].results.len(), 2);
    assert_eq!(duplicate_replies[0], duplicate_replies[1]);
}

/// Backups contain the session rows, so those must not reveal secrets.
#[test]
fn no_row_contains_a_session_secret() {
    let mut db = TestStore::new();
    let id = register(&mut db);
    db.apply_one(Batch::in_session(id, 1, 0).increment(b"n", 1));
    // An export reads all of the group's RocksDB rows, as a backup does.
    let mut export = db.store().export(GROUP).unwrap();
    let mut rows = Vec::new();
    export
        .visit_rows(&mut |key, value| {
            rows.extend_from_slice(&[key, value].concat());
            // Continue with the next row. Returning true would pause the export.
            false
        })
        .unwrap();
    for secret in [batches::SECRET.to_le_bytes(), batches::SECRET.to_be_bytes()] {
        assert!(!rows.windows(8).any(|bytes| bytes == secret));
    }
}
