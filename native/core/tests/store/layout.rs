//! Tests that the store's rows match docs/internals/log-format.md byte for byte, and that obsolete
//! rows are deleted.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use eraft_core::command::kind;
use eraft_core::store::internals::parse_page;
use eraft_core::store::{Store, StoreError, StoreOptions};

use crate::support::batches::{Batch, Command, GROUP, LogBuilder, START_TIME};
use crate::support::stores::StoreHelpers;

/// Opaque bytes that a store saves when it is created, to recognize its node later.
const IDENTITY: &[u8] = b"owner";
/// A session's id is the revision of the command that opens it.
const FIRST_SESSION_ID: u64 = 1;
/// A client protects its session with a secret number. This is the SipHash-2-4 of the fixed secret
/// that `Batch::open_session` sends, computed independently of eraft.
const SECRET_HASH: u64 = 0x95d2_f9f9_7315_48e1;

// A row's key starts with a 4-byte keyspace id, and a byte for its kind. Keyspace 0 belongs to the
// store itself, and keyspace 1 to the Raft group of these tests.
const STORE_METADATA: &[u8] = b"\0\0\0\0\x01";
const GROUP_SESSIONS: &[u8] = b"\0\0\0\x01\x02";
const GROUP_DATA: &[u8] = b"\0\0\0\x01\x03";
const GROUP_TIMERS: &[u8] = b"\0\0\0\x01\x04";
const GROUP_KEYSPACE_ID: u32 = 1;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Concatenates byte strings.
macro_rules! bytes {
    ($($part:expr),* $(,)?) => { [$(&$part[..]),*].concat() };
}

fn le32(number: u32) -> [u8; 4] {
    number.to_le_bytes()
}

fn le64(number: u64) -> [u8; 8] {
    number.to_le_bytes()
}

fn session_key(session_id: u64) -> Vec<u8> {
    let session_tag = b"h";
    bytes![GROUP_SESSIONS, session_tag, session_id.to_be_bytes()]
}

/// Returns the key of the stored results of the first session's batch number `sequence`.
fn results_key(sequence: u64) -> Vec<u8> {
    let results_tag = b"r";
    bytes![
        GROUP_SESSIONS,
        results_tag,
        FIRST_SESSION_ID.to_be_bytes(),
        sequence.to_be_bytes()
    ]
}

/// Opens the store, applies records, and returns all rows. Each element of `writes` holds the
/// records for one RocksDB write.
fn apply_and_dump(path: &Path, writes: &[Vec<u8>]) -> Rows {
    let mut options = StoreOptions::default();
    options.limits.sessions_max = 1; // So that opening a second session evicts the first.
    let store = Store::open(path, IDENTITY, options).unwrap();
    for records in writes {
        store.apply_records(records);
    }
    store.flush().unwrap();
    drop(store);

    let (options, error_if_wal_exists) = (rocksdb::Options::default(), false);
    let db = rocksdb::DB::open_for_read_only(&options, path, error_if_wal_exists).unwrap();
    let rows = db
        .iterator(rocksdb::IteratorMode::Start)
        .map(Result::unwrap);
    rows.map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

#[test]
fn keys_and_values_have_their_documented_form() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogBuilder {
        term: 4,
        ..LogBuilder::default()
    };
    let session_batch = |sequence| Batch::in_session(FIRST_SESSION_ID).sequence(sequence);
    let revisions_1_and_2 =
        log.record(&[Batch::open_session(), Batch::new().put(b"key", b"value")]);
    let revisions_3_and_4 = log.record(&[
        session_batch(1).increment(b"n", 7),
        session_batch(2).put(b"key", b"newer"),
    ]);
    let rows = apply_and_dump(dir.path(), &[revisions_1_and_2, revisions_3_and_4]);

    let identity = bytes![/* format version */ le32(13), IDENTITY];
    let group = bytes![
        [2],                     // Encoding version.
        le32(GROUP_KEYSPACE_ID), // Keyspace of the data rows.
        le32(GROUP_KEYSPACE_ID), // Keyspace of the session rows.
        [0],                     // The group holds client keys, not cluster metadata.
        [0, 0],                  // Length of the group's start key: no lower bound.
        [0, 0],                  // Length of the group's end key: no upper bound.
        le64(2),                 // Applied index.
        le64(4),                 // Applied term.
        le64(START_TIME + 2),    // The log's own clock, which here gains 1 ms per record.
        le64(4),                 // Last revision.
        [0; 16],                 // Cluster id, which no record has set.
        le64(0),                 // Total downtime of the cluster, which counts towards TTLs.
        le64(0),                 // Wall-clock time, which no record has set.
    ];
    let unacknowledged_batch = |first_revision, has_stored_results: bool| {
        let command_count = 1;
        bytes![
            le64(first_revision),
            le32(command_count),
            [u8::from(has_stored_results)]
        ]
    };
    let session = bytes![
        [2], // Encoding version.
        le64(SECRET_HASH),
        le64(2),                        // Last applied sequence number.
        le64(0),                        // Last acknowledged sequence number.
        le64(4),                        // Revision of the last use.
        le64(0),                        // No owner.
        le32(2),                        // Number of unacknowledged batches.
        unacknowledged_batch(3, true),  // The increment.
        unacknowledged_batch(4, false), // The put, which returns nothing.
    ];
    let increment_result = bytes![
        le32(24), // Length of the following fields.
        [3],      // The tag of a counter.
        [0; 7],   // Flags, condition index and value length.
        le64(7),  // The counter's new value.
        le64(0),  // The unused second operand.
    ];
    let stored_value =
        |value: &[u8], revision| bytes![/* encoding version */ [1], le64(revision), value];
    let expected = Rows::from([
        (bytes![STORE_METADATA, b"identity"], identity),
        (bytes![STORE_METADATA, b"group", GROUP.to_be_bytes()], group),
        (session_key(FIRST_SESSION_ID), session),
        (results_key(1), increment_result),
        (bytes![GROUP_DATA, b"key"], stored_value(b"newer", 4)),
        (bytes![GROUP_DATA, b"n"], stored_value(b"7", 3)),
    ]);
    assert_eq!(rows, expected);
}

/// Returns one batch per sequence number. Each acknowledges the results up to batch `acknowledged`.
fn increments(sequences: RangeInclusive<u64>, acknowledged: u64) -> Vec<Batch> {
    let session = Batch::in_session(FIRST_SESSION_ID).acknowledging(acknowledged);
    sequences
        .map(|n| session.clone().sequence(n).increment(b"n", 1))
        .collect()
}

#[test]
fn acknowledged_results_and_evicted_sessions_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogBuilder::default();
    let session_and_result_keys_after = |writes: &[Vec<u8>]| -> Vec<Vec<u8>> {
        let keys = apply_and_dump(dir.path(), writes).into_keys();
        keys.filter(|key| key.starts_with(GROUP_SESSIONS)).collect()
    };
    let first_session = || session_key(FIRST_SESSION_ID);

    let keys = session_and_result_keys_after(&[
        log.record(&[Batch::open_session()]),
        log.record(&increments(1..=5, /* acknowledged */ 0)),
        log.record(&increments(6..=6, /* acknowledged */ 4)),
    ]);
    assert_eq!(keys, [first_session(), results_key(5), results_key(6)]);

    // The results of batches 7 and 8 are produced and acknowledged within one RocksDB write.
    let produce = log.record(&increments(7..=8, /* acknowledged */ 6));
    let acknowledge = log.record(&increments(9..=9, /* acknowledged */ 8));
    let keys = session_and_result_keys_after(&[bytes![produce, acknowledge]]);
    assert_eq!(keys, [first_session(), results_key(9)]);

    // The store has room for one session, so a second one evicts the first.
    let second_session_id = log.next_revision;
    let keys = session_and_result_keys_after(&[log.record(&[Batch::open_session()])]);
    assert_eq!(keys, [session_key(second_session_id)]);
}

#[test]
fn expiring_keys_and_locks_have_their_documented_form() {
    let dir = tempfile::tempdir().unwrap();
    let (holder, waiter) = ([0; 16], [7; 16]);
    let command = |kind, key: &[u8], value: &[u8], ttl_ms| {
        Batch::new().command(Command::new(kind).key(key).value(value).operand(ttl_ms))
    };
    let record = LogBuilder::default().record(&[
        command(kind::PUT, b"key", b"v", 10),
        command(kind::LOCK, b"held", &holder, 20),
        command(kind::LOCK, b"held", &waiter, 30),
        command(kind::LOCK, b"free", &holder, 20),
        command(kind::LOCK, b"free", &waiter, 30),
        command(kind::UNLOCK, b"free", &holder, 0),
    ]);
    let mut rows = apply_and_dump(dir.path(), &[record]);
    rows.retain(|key, _| key.starts_with(GROUP_DATA) || key.starts_with(GROUP_TIMERS));

    // The first byte of a data row, which is followed by the revision and the expiry time.
    let (expiring, lock) = ([2], [3]);
    // In the timer row of a lock, this byte follows the due time.
    let (no_holder, has_holder) = ([0], [1]);
    let after = |ms| le64(START_TIME + 1 + ms);
    let queue = bytes![waiter, after(30)];
    let expected = Rows::from([
        (
            bytes![GROUP_DATA, b"key"],
            bytes![expiring, le64(1), after(10), b"v"],
        ),
        (
            bytes![GROUP_DATA, b"held"],
            bytes![lock, le64(2), after(20)],
        ),
        (bytes![GROUP_TIMERS, b"key"], bytes![after(10)]),
        (
            bytes![GROUP_TIMERS, b"held"],
            bytes![after(20), has_holder, holder, le64(2), queue],
        ),
        (
            bytes![GROUP_TIMERS, b"free"],
            bytes![after(30), no_holder, queue],
        ),
    ]);
    assert_eq!(rows, expected);
}

/// The row of a page starts with the offset of the first change that begins in the page.
#[test]
fn a_change_log_page_whose_first_change_is_outside_it_is_corrupted() {
    const PAGE_BYTES: u16 = 4_096;
    const NO_CHANGE_BEGINS: u16 = u16::MAX;
    let first_change_at = |offset: u16| {
        let row = bytes![offset.to_le_bytes(), [0; PAGE_BYTES as usize]];
        let (page_number, log_end) = (0, u64::from(PAGE_BYTES));
        parse_page(page_number, Some(&row), log_end).map(|(position, _)| position)
    };
    for offset in [0, PAGE_BYTES - 1] {
        assert_eq!(first_change_at(offset), Ok(Some(u64::from(offset))));
    }
    assert_eq!(first_change_at(NO_CHANGE_BEGINS), Ok(None));
    for offset in [PAGE_BYTES, NO_CHANGE_BEGINS - 1] {
        let outcome = first_change_at(offset);
        assert!(matches!(outcome, Err(StoreError::Corrupted { .. })));
    }
}
