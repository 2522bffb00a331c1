//! The store's rows match docs/log-format.md byte for byte, and obsolete rows are deleted.
//!
//! A row is a RocksDB key with its value. The key starts with a 4-byte keyspace id, which is 0 for
//! the store's own metadata and 1 for the group in these tests. A byte for the kind of row follows:
//! 1 metadata, 2 session, 3 data.
//!
//! A client session numbers its batches of commands, so that a retried batch is applied only once.
//! The store keeps a batch's results until the client acknowledges them.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::store::{Store, StoreOptions};

use crate::support::batches::{Batch, GROUP, LogBuilder, START_TIME, parse_records};
use crate::support::stores::WITHOUT_RESULTS;

/// The id of the first session. An id is the revision (command number) of the registration.
const SESSION: u64 = 1;
/// The position of the kind byte in a row's key, and its value for sessions and their results.
const KIND_OFFSET: usize = 4;
const KIND_SESSION: u8 = 2;

type RawRows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A client proves that it owns a session with a secret, of which the store keeps only a hash. This
/// is the SipHash-2-4 of the secret that `Batch` uses, computed independently of eraft.
const SECRET_HASH: u64 = 0x95d2_f9f9_7315_48e1;

/// Applies `records`, flushes, and returns all RocksDB rows. Each element holds one or more log
/// records, and is applied in one RocksDB write, an *apply batch*.
fn apply_and_dump(path: &Path, records: &[Vec<u8>]) -> RawRows {
    let store = Store::open(path, b"owner", StoreOptions::default()).unwrap();
    for record in records {
        store
            .apply(
                GROUP,
                &mut parse_records(record),
                WITHOUT_RESULTS,
                /* buffer for results */ &mut Vec::new(),
            )
            .unwrap();
    }
    store.flush().unwrap();
    drop(store);
    // `false` is RocksDB's `error_if_log_file_exist`.
    let db = rocksdb::DB::open_for_read_only(&rocksdb::Options::default(), path, false).unwrap();
    let entries = db
        .iterator(rocksdb::IteratorMode::Start)
        .map(Result::unwrap);
    entries
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

fn u64_bytes(values: &[u64]) -> Vec<u8> {
    values
        .iter()
        .flat_map(|value| value.to_le_bytes())
        .collect()
}

#[test]
fn keys_and_values_have_their_documented_form() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogBuilder {
        term: 4,
        ..LogBuilder::default()
    };
    let records = [
        log.record(&[Batch::register(), Batch::new().put(b"key", b"value")]),
        log.record(&[
            // Batches 1 and 2 of the session. `acknowledged` is the last batch whose results the
            // client has received.
            Batch::in_session(SESSION, 1, /* acknowledged */ 0).increment(b"n", 7),
            Batch::in_session(SESSION, 2, /* acknowledged */ 0).put(b"key", b"newer"),
        ]),
    ];
    // The stored result of the increment is a length (24) and one `CommandResult`. All its fields
    // are zero except the last, which is the new value 7.
    let result = [&[24, 0, 0, 0][..], &[0; 16], &7u64.to_le_bytes()].concat();
    // For each unacknowledged batch: its first revision, its command count (u32), and whether its
    // results are stored (u8).
    let unacknowledged_batches = [
        &u64_bytes(&[3])[..],
        &[1, 0, 0, 0, 1],
        &u64_bytes(&[4]),
        &[1, 0, 0, 0, 0],
    ]
    .concat();
    // The row's encoding version, secret hash, last sequence, acknowledged sequence, revision of
    // the last use, and the number of unacknowledged batches, followed by those batches.
    let session = [
        &[1][..],
        &u64_bytes(&[SECRET_HASH, 2, 0, 4]),
        &[2, 0, 0, 0],
        &unacknowledged_batches,
    ]
    .concat();
    let expected: RawRows = [
        (
            b"\0\0\0\0\x01identity".to_vec(),
            // Format version 4 (u32), and the identity that was passed to `Store::open`.
            b"\x04\0\0\0owner".to_vec(),
        ),
        (
            b"\0\0\0\0\x01group\0\0\0\x01".to_vec(),
            [
                &[2][..],      // Encoding version.
                &[1, 0, 0, 0], // Keyspace of the client keys.
                &[1, 0, 0, 0], // Keyspace of the sessions.
                &[0],          // The group holds client keys, not cluster metadata.
                &[0, 0, 0, 0], // Lengths of the start and end keys of its range (u16 each).
                // Index, term, time and revision of the last applied entry.
                &u64_bytes(&[2, 4, START_TIME + 2, 4]),
                &[0; 16],            // Cluster id.
                &u64_bytes(&[0, 0]), // Downtime and Unix time.
            ]
            .concat(),
        ),
        // `h` and a session id: the session. `r`, a session id and a sequence number: the results
        // of that batch.
        (b"\0\0\0\x01\x02h\0\0\0\0\0\0\0\x01".to_vec(), session),
        (
            b"\0\0\0\x01\x02r\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01".to_vec(),
            result,
        ),
        // A data value is an encoding version, a revision and the client's value.
        (
            b"\0\0\0\x01\x03key".to_vec(),
            b"\x01\x04\0\0\0\0\0\0\0newer".to_vec(),
        ),
        (
            b"\0\0\0\x01\x03n".to_vec(),
            b"\x01\x03\0\0\0\0\0\0\x007".to_vec(),
        ),
    ]
    .into();
    assert_eq!(apply_and_dump(dir.path(), &records), expected);
}

#[test]
fn acknowledged_results_and_evicted_sessions_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogBuilder::default();
    let increments = |log: &mut LogBuilder, sequences: std::ops::Range<u64>, acknowledged: u64| {
        let batches: Vec<_> = sequences
            .map(|sequence| Batch::in_session(SESSION, sequence, acknowledged).increment(b"n", 1))
            .collect();
        log.record(&batches)
    };
    let records = [
        log.record(&[Batch::register()]),
        increments(&mut log, 1..6, /* acknowledged */ 0),
        increments(&mut log, 6..7, /* acknowledged */ 4),
    ];
    let stored_result_sequences = |raw: &RawRows| -> Vec<u8> {
        raw.keys()
            .filter(|key| key[KIND_OFFSET] == KIND_SESSION && key[KIND_OFFSET + 1] == b'r')
            .map(|key| *key.last().unwrap())
            .collect()
    };
    assert_eq!(
        stored_result_sequences(&apply_and_dump(dir.path(), &records)),
        [5, 6]
    );
    // A result that is acknowledged within the same apply batch is never written.
    let apply_batch = [
        increments(&mut log, 7..9, /* acknowledged */ 6),
        increments(&mut log, 9..10, /* acknowledged */ 8),
    ]
    .concat();
    assert_eq!(
        stored_result_sequences(&apply_and_dump(dir.path(), &[apply_batch])),
        [9]
    );
    // With room for only one session, a second registration evicts the first.
    let mut options = StoreOptions::default();
    options.limits.sessions_max = 1;
    let store = Store::open(dir.path(), b"owner", options).unwrap();
    store
        .apply(
            GROUP,
            &mut parse_records(&log.record(&[Batch::register()])),
            WITHOUT_RESULTS,
            &mut Vec::new(),
        )
        .unwrap();
    store.flush().unwrap();
    drop(store);
    let raw = apply_and_dump(dir.path(), &[]);
    assert!(stored_result_sequences(&raw).is_empty());
    assert_eq!(
        raw.keys()
            .filter(|key| key[KIND_OFFSET] == KIND_SESSION)
            .count(),
        1,
        "only the new session remains"
    );
}
