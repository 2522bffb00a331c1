//! Tests how the store applies records. A *record* is a Raft log entry, and holds client requests
//! (`Batch`), which are lists of commands. Each command takes one revision.
//!
//! The records that are written to RocksDB together form an *apply batch*, which is atomic and
//! ordered. A record with a wrong index, term, group or kind fails the apply batch, but a malformed
//! payload does not.

use eraft_core::record::{self, Header, KIND_COMMANDS, KIND_CONF, KIND_NOOP};
use eraft_core::store::{ApplyMode, StoreError};

use crate::support::batches::{
    self, Batch, CommandResult, GROUP, LogBuilder, decode_replies, parse_records,
};
use crate::support::stores::{TestStore, WITH_RESULTS, WITHOUT_RESULTS};

#[test]
fn noop_and_configuration_records_advance_the_applied_index() {
    let mut db = TestStore::new();
    // `db.log` builds consecutive records. `raw_record` takes the record's kind and payload.
    let noop = db.log.raw_record(KIND_NOOP, &[], /* command count */ 0);
    let commands = db.log.record(&[Batch::new().put(b"k", b"v")]);
    let conf = db
        .log
        .raw_record(KIND_CONF, b"members", /* command count */ 0);
    db.records = vec![noop, commands, conf];
    // Applies all of `db.records`, and counts the replies at each log index.
    let replies: Vec<_> = db
        .apply_from(0)
        .iter()
        .map(|(index, replies)| (*index, replies.len()))
        .collect();
    assert_eq!(replies, [(1, 0), (2, 1), (3, 0)]);
    assert_eq!((db.applied().index, db.applied().revision), (3, 1));
}

#[test]
fn revisions_may_leave_gaps() {
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"k", b"v"));
    db.log.next_revision = 1000;
    assert_eq!(
        db.apply_one(Batch::new().put(b"k", b"w").put(b"l", b"w"))
            .first_revision,
        1000
    );
    assert_eq!(db.applied().revision, 1001);
}

#[test]
fn an_empty_apply_batch_changes_nothing() {
    let db = TestStore::new();
    // `apply` appends the encoded replies to `out`. There are none, so `out` must stay as it is.
    let mut out = b"x".to_vec();
    let applied = db
        .store()
        .apply(GROUP, &mut std::iter::empty(), WITH_RESULTS, &mut out)
        .unwrap();
    assert_eq!((applied.index, out.len()), (0, 1));
}

#[test]
fn commands_see_earlier_writes_of_the_same_apply_batch() {
    let mut db = TestStore::new();
    db.records = vec![
        db.log.record(&[
            Batch::new().put(b"n", b"1"),
            Batch::new().increment(b"n", 1).append(b"n", b"0"),
        ]),
        db.log.record(&[
            // A transaction of two commands: if `n` is 20, add 5.
            Batch::new()
                .transact(/* commands */ 2)
                .value_is(b"n", b"20")
                .increment(b"n", 5),
            // A put that returns the key's previous entry.
            Batch::new().put_previous(b"n", b"x"),
        ]),
    ];
    let found = db.apply_from(0);
    let (_index, first_record_replies) = &found[0];
    let (_index, second_record_replies) = &found[1];
    // The counter's new value, and the length after the append.
    assert_eq!(
        first_record_replies[1].results,
        [CommandResult::number(2), CommandResult::number(2)]
    );
    assert_eq!(second_record_replies[0].results, [CommandResult::default()]);
    assert_eq!(
        second_record_replies[1].results[0].entry,
        batches::Entry::some(/* revision */ 4, b"25")
    );
    assert_eq!(db.get(b"n"), Some((5, b"x".to_vec())));
}

/// A record that cannot be applied rolls back the whole apply batch: data, sessions, results and
/// indexes.
#[test]
fn an_apply_batch_is_atomic() {
    let mut db = TestStore::new();
    // Opens a client session, which deduplicates requests. Its id is the revision of this command.
    let id = db.apply_one(Batch::register()).first_revision;
    let good = db.log.record(&[
        // The session's first request. `acked` is the last sequence number whose reply the client
        // has received.
        Batch::in_session(id, /* sequence */ 1, /* acked */ 0).increment(b"n", 1),
        Batch::register(),
    ]);
    let before = db.applied();
    let mut log = db.log;
    // 99 is an unknown record kind.
    let bad = log.raw_record(99, b"", /* command count */ 0);
    let mut out = b"kept".to_vec();
    let bytes = [&good[..], &bad].concat();
    let error = db
        .store()
        .apply(GROUP, &mut parse_records(&bytes), WITH_RESULTS, &mut out)
        .unwrap_err();
    assert!(
        matches!(error, StoreError::InvalidEntry { index: 3, .. }),
        "{error}"
    );
    assert_eq!(
        (db.applied(), &out[..], db.get(b"n")),
        (before, &b"kept"[..], None)
    );
    assert_eq!(db.store().status().sessions, Some(1));
    let mut out = Vec::new();
    db.store()
        .apply(GROUP, &mut parse_records(&good), WITH_RESULTS, &mut out)
        .unwrap();
    let (_index, replies) = decode_replies(&out).remove(0);
    assert_eq!(replies[0].last_sequence, 1);
    assert_eq!(db.store().status().sessions, Some(2));
}

fn push_batches(payload: &mut Vec<u8>, batches: &[Batch]) {
    for batch in batches {
        eraft_core::command::push_batch(payload, &batch.encode());
    }
}

#[test]
fn records_that_cannot_be_applied_stop_apply() {
    let mut db = TestStore::new();
    db.log.term = 5;
    db.apply_one(Batch::new().put(b"k", b"v"));
    let mut payload = Vec::new();
    push_batches(&mut payload, &[Batch::new().put(b"k", b"w")]);
    let good = Header {
        kind: KIND_COMMANDS,
        group: GROUP,
        index: 2,
        term: 5,
        time: 0,
        first_revision: 2,
        count: 1,
    };
    let cases = [
        ("a skipped index", Header { index: 3, ..good }, &payload[..]),
        ("a repeated index", Header { index: 1, ..good }, &payload),
        ("an older term", Header { term: 4, ..good }, &payload),
        ("another group", Header { group: 2, ..good }, &payload),
        ("an unknown kind", Header { kind: 9, ..good }, &payload),
    ];
    for (name, header, payload) in cases {
        let record = record::build(payload, &header);
        let error = db
            .store()
            .apply(
                GROUP,
                &mut parse_records(&record),
                WITHOUT_RESULTS,
                &mut Vec::new(),
            )
            .unwrap_err();
        assert!(
            matches!(error, StoreError::InvalidEntry { index: 1..=3, .. }),
            "{name}: {error}"
        );
        // 48 is `ErrorCode::Failed`.
        assert_eq!(error.error_code(), 48);
        assert_eq!(db.get(b"k"), Some((1, b"v".to_vec())), "{name}");
    }
    let record = record::build(&payload, &good);
    assert_eq!(
        db.store()
            .apply(
                GROUP,
                &mut parse_records(&record),
                WITHOUT_RESULTS,
                &mut Vec::new()
            )
            .unwrap()
            .index,
        2
    );
}

/// A faulty or malicious leader can commit any bytes. Every restart would replay such a record, so
/// it must not fail a replica.
#[test]
fn a_malformed_committed_record_is_handled_identically_on_all_replicas() {
    let mut payload = Vec::new();
    push_batches(&mut payload, &[Batch::new().put(b"k", b"w")]);
    let second_batch_offset = payload.len();
    push_batches(&mut payload, &[Batch::new().put(b"l", b"w")]);
    let single = &payload[..second_batch_offset];
    let mut unknown = single.to_vec();
    push_batches(
        &mut unknown,
        // A command of the unknown kind 99 on the key "k". Its other fields are zero or empty.
        &[Batch::new().command(
            /* kind */ 99, /* flags */ 0, /* sub-commands */ 0, b"k", b"",
            /* numeric argument */ 0,
        )],
    );
    unknown.extend_from_slice(single);
    // Each case has a name, the header's (first revision, command count), the payload, the expected
    // number of replies and the expected last revision. Only the first case is well-formed.
    let cases = [
        ("well-formed", (2, 2), &payload[..], 2, 3),
        ("a repeated revision", (1, 2), &payload, 2, 3),
        ("a skipped revision", (7, 2), &payload, 2, 8),
        ("an overflowing revision", (u64::MAX, 2), &payload, 2, 3),
        ("a count too high", (2, 9), &payload, 2, 10),
        ("a count too low", (2, 1), &payload, 1, 2),
        ("a count of zero", (2, 0), &payload, 0, 1),
        (
            "a truncated batch",
            (2, 2),
            &payload[..second_batch_offset + 16],
            1,
            3,
        ),
        ("an unknown command", (2, 3), &unknown, 1, 4),
        ("garbage", (2, 1), &[0x77; 64], 0, 2),
        ("nothing", (2, 1), &[], 0, 2),
    ];
    for (name, (first_revision, count), payload, reply_count, revision) in cases {
        // A digest is a checksum of the state. Only the replica that answers the client computes
        // results, and that must not affect it.
        let mut digests = Vec::new();
        for mode in [WITHOUT_RESULTS, WITH_RESULTS] {
            let mut db = TestStore::new();
            let id = db.apply_one(Batch::register()).first_revision;
            let header = Header {
                kind: KIND_COMMANDS,
                group: GROUP,
                index: 2,
                term: db.log.term,
                time: 0,
                first_revision,
                count,
            };
            let record = record::build(payload, &header);
            let mut out = Vec::new();
            let applied = db
                .store()
                .apply(GROUP, &mut parse_records(&record), mode, &mut out);
            let applied = applied.unwrap();
            assert_eq!((applied.index, applied.revision), (2, revision), "{name}");
            if mode.wants_results {
                let (_index, replies) = decode_replies(&out).remove(0);
                assert_eq!(replies.len(), reply_count, "{name}");
            }
            assert_eq!(db.entries().len(), reply_count, "{name}");
            // Later revisions continue from the store's revision, whatever the next record's header
            // says.
            db.log.index = 2;
            let next = db
                .apply_one(Batch::in_session(id, /* sequence */ 1, /* acked */ 0).put(b"m", b"x"));
            assert_eq!(next.first_revision, revision + 1, "{name}");
            db.store().flush().unwrap();
            db.reopen();
            digests.push(db.store().digest(GROUP).unwrap());
        }
        assert_eq!(digests[0], digests[1], "{name}");
    }
}

/// With `no_slowdown`, which forbids waiting for the disk, an apply batch that needs uncached data
/// returns `Busy` and changes nothing.
#[test]
fn a_nonblocking_apply_that_needs_the_disk_returns_busy() {
    let mut db = TestStore::new();
    let id = db.apply_one(Batch::register()).first_revision;
    let filler = |batch: Batch, n: u32| batch.put(&n.to_be_bytes(), &[b'x'; 500]);
    db.apply_one(
        (0..1000)
            .fold(
                Batch::in_session(id, /* sequence */ 1, /* acked */ 0),
                filler,
            )
            .put(b"n", b"1"),
    );
    db.store().flush().unwrap();
    db.reopen();
    let before = db.applied();
    let mode = ApplyMode {
        wants_results: true,
        no_slowdown: true,
    };
    for batch in [
        Batch::in_session(id, /* sequence */ 2, /* acked */ 0)
            .put(b"x", b"y")
            .increment(b"n", 1),
        Batch::new().put_previous(b"n", b"y"),
        Batch::new().transact(/* commands */ 1).exists(b"n"),
        Batch::new().delete_range(b"", b"", /* no limit */ -1, /* from_end */ false),
    ] {
        let mut log = db.log;
        let record = log.record(&[batch]);
        let mut out = Vec::new();
        assert_eq!(
            db.store()
                .apply(GROUP, &mut parse_records(&record), mode, &mut out),
            Err(StoreError::Busy)
        );
        assert_eq!((db.applied(), out.len()), (before, 0));
    }
    let record = db
        .log
        .record(&[Batch::in_session(id, /* sequence */ 2, /* acked */ 0).put(b"x", b"y")]);
    assert!(
        db.store()
            .apply(GROUP, &mut parse_records(&record), mode, &mut Vec::new())
            .is_ok(),
        "blind writes need no read"
    );
}

/// Writes may be reordered inside the RocksDB write batch. That must not change the result, even
/// for keys with a common prefix.
#[test]
fn the_last_write_of_a_key_wins() {
    let mut db = TestStore::new();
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
    for round in 0..50usize {
        for step in 0..keys.len() {
            let key = keys[(round * 5 + step * 3) % keys.len()];
            batch = if (round + step) % 7 == 0 {
                batch.delete(key)
            } else {
                batch.put(key, &[round as u8, step as u8])
            };
        }
    }
    let mut model = expected_entries(&batch);
    db.apply_one(batch);
    model.sort();
    assert_eq!(db.entries(), model);
}

/// Returns the (key, revision, value) entries that a batch of puts and deletes must leave
/// in an empty store.
fn expected_entries(batch: &Batch) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
    let mut entries = std::collections::BTreeMap::new();
    let mut data = &batch.data[..];
    for (revision, header) in batch.headers.iter().enumerate() {
        let (key, remaining) = data.split_at(header.key_length() as usize);
        let (value, remaining) = remaining.split_at(header.value_length() as usize);
        data = remaining;
        match header.kind() {
            eraft_core::command::kind::PUT => {
                entries.insert(key.to_vec(), (revision as u64 + 1, value.to_vec()))
            }
            _ => entries.remove(key),
        };
    }
    entries
        .into_iter()
        .map(|(key, (revision, value))| (key, revision, value))
        .collect()
}

#[test]
fn the_state_does_not_depend_on_apply_batch_boundaries() {
    let mut log = LogBuilder::default();
    let records: Vec<_> = (0..60u8)
        .map(|n| {
            log.record(&[
                Batch::new()
                    .append(&[n % 7], &[b'a' + n % 20])
                    .increment(b"n", 1)
                    .delete_range(
                        &[n % 5],
                        &[n % 5 + 1],
                        /* no limit */ -1,
                        /* from_end */ false,
                    ),
                Batch::new()
                    .transact(/* commands */ 3)
                    .exists(&[n % 7])
                    .append(&[n % 7], b"t")
                    .increment(&[n % 7], 1),
            ])
        })
        .collect();
    let state = |batch_size: usize| {
        let db = TestStore::new();
        let mut out = Vec::new();
        for records in records.chunks(batch_size) {
            db.store()
                .apply(
                    GROUP,
                    &mut parse_records(&records.concat()),
                    WITH_RESULTS,
                    &mut out,
                )
                .unwrap();
        }
        (db.entries(), out)
    };
    let single = state(1);
    for batch_size in [2, 7, 60] {
        assert!(
            state(batch_size) == single,
            "apply batches of {batch_size} records"
        );
    }
}
