//! Fuzz targets for the decoders of the store's rows, and for a small store that receives arbitrary
//! command batches, reads and snapshot rows. Each check returns true if it accepted its input.
//!
//! test/unit/fuzz/complete.test.ts reads this comment to check that every parser is fuzzed. The
//! targets reach the following parsers. Files: change_log.rs, idempotency.rs, keys.rs, log_base.rs,
//! pages.rs, execution.rs, rows.rs, sessions.rs, group_state.rs, payload.rs, page_hint.rs and
//! page_reclamation.rs. Functions: Predecessor::decode, StoredValue::decode,
//! parse_if_live, decode_session, decode_applied_batch, decode_applied, decode_row, decode_items,
//! decode_lock_requests, TxnItem::decode, ReadSet::decode, WriteSetChunk::decode and
//! ChangeKind::decode (change.rs). Checking snapshot rows also reaches lock_table.rs,
//! absent_keys.rs, Timer::parse and QueuedEntry::parse.

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::path::Path;

use eraft_core::command::parse_batch;
use eraft_core::generated::command::eraft::command as fbs;
use eraft_core::record::{KIND_COMMANDS, records_without_checksum_check};
use eraft_core::store::internals::{
    CHANGE_LOG_FAMILY, ChangeLogHead, FORMAT_VERSION, GroupState, KEYSPACE_ID_BYTES, StoredValue,
    Tombstone, decode_identity_row, decode_stored_results, decode_walks, parse_log_base_key,
    parse_page, parse_state_key, parse_tombstone_key, row_key, row_type,
};
use eraft_core::store::{
    AppliedPosition, ApplyMode, IncrementReader, LogBase, MemoryDisk, Predecessor, Store,
    StoreError, StoreOptions, is_valid_row,
};

use crate::command::{
    build_payload, sample_batches, sample_changes, sample_read, sample_record, sample_redis_read,
    sample_scan,
};
use crate::decoder::{Decoder, Samples, Target};

pub(crate) const ROWS: Target = &[
    Decoder::new("row", sample_rows, fuzz_row),
    Decoder::new(
        "page-hint",
        || vec![vec![1; 32]],
        |bytes| {
            for encoded in decode_walks(bytes).map(|walk| walk.encode()) {
                let round_trip = decode_walks(&encoded).map(|walk| walk.encode());
                assert!(round_trip.eq([encoded]));
            }
            decode_walks(bytes).next().is_some()
        },
    ),
    Decoder::new("increment", sample_increments, fuzz_increment),
    Decoder::new(
        "state",
        || vec![GroupState::default().encode()],
        |bytes| {
            GroupState::decode(bytes)
                .map(|state| assert_eq!(state.encode(), bytes))
                .is_ok()
        },
    ),
    Decoder::new(
        "identity-row",
        || vec![[&FORMAT_VERSION.to_le_bytes()[..], b"identity"].concat()],
        |bytes| decode_identity_row(bytes).is_ok(),
    ),
    Decoder::new(
        "tombstone",
        || {
            vec![
                Tombstone {
                    replica_id: 3,
                    is_removal_in_progress: true,
                }
                .encode()
                .into(),
            ]
        },
        |bytes| {
            Tombstone::decode(bytes)
                .map(|tombstone| {
                    assert_eq!(Tombstone::decode(&tombstone.encode()).ok(), Some(tombstone))
                })
                .is_ok()
        },
    ),
    // The row that says where the Raft log begins after a snapshot was installed.
    Decoder::new(
        "log-base",
        || {
            // The log index of a Raft configuration, and its encoding.
            let configuration = (1, b"members".to_vec());
            vec![LogBase::after(&AppliedPosition::default(), Some(configuration)).encode()]
        },
        |bytes| {
            LogBase::decode(bytes)
                .map(|base| assert_eq!(base.encode(), bytes))
                .is_some()
        },
    ),
];
/// Executes any valid command batch, which must not fail.
pub(crate) const EXECUTE: Decoder = Decoder::new("execute", sample_batches, |batch| {
    parse_batch(batch)
        .map(|_| with_store(|store| execute_and_undo(store, &[&*batch]).unwrap()))
        .is_ok()
})
.with_base_allowance(STORE_ALLOWANCE_BYTES);
/// Sends arbitrary bytes as a get, a scan and a watch's request for changes.
pub(crate) const READ_REQUESTS: Decoder = Decoder::new(
    "read-request",
    || {
        vec![
            sample_read(),
            sample_redis_read(),
            sample_scan(),
            sample_changes(),
        ]
    },
    |request| with_store(|store| fuzz_read_request(store, request)),
)
.with_base_allowance(STORE_ALLOWANCE_BYTES);
/// Plants a well-formed row with arbitrary contents, as a bad Raft snapshot could.
pub(crate) const FORGED_ROWS: Decoder = Decoder::new("forged-row", sample_rows, |bytes| {
    fuzz_row(bytes) && with_store(|store| fuzz_forged_row(store, bytes))
})
.with_base_allowance(STORE_ALLOWANCE_BYTES);

const GROUP: u32 = 1;
/// The memory that a target with a store may allocate, regardless of the input's size.
const STORE_ALLOWANCE_BYTES: usize = 16 << 20;
/// The store is recreated after this many inputs, because overwritten rows accumulate in it.
const USES_MAX: usize = 2_000;

/// Splits a fuzz input of the form `| key length u8 | key | value |`. A key has at least the length
/// of its keyspace id.
fn split_row(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(length).max(KEYSPACE_ID_BYTES))
}

/// Passes the key to every key parser, of which at most one may accept it, and the value to every
/// value decoder.
fn fuzz_row(bytes: &mut [u8]) -> bool {
    let Some((key, value)) = split_row(bytes) else {
        return false;
    };
    let parsed = [
        parse_state_key(key),
        parse_log_base_key(key),
        parse_tombstone_key(key),
    ];
    assert!(parsed.iter().flatten().count() <= 1);
    if let Ok(stored) = StoredValue::parse(value) {
        let (header, _length) = stored.header();
        let revision_bytes = 1..9;
        assert!(value.ends_with(stored.bytes));
        assert_eq!(header[revision_bytes.clone()], value[revision_bytes]);
    }
    if let Ok(head) = ChangeLogHead::decode(Some(value)) {
        // `floor` is the oldest readable position of the change log.
        assert!(head.floor <= head.end);
    }
    if let Ok((results, data)) = decode_stored_results(value) {
        // The encoding starts with a 4-byte length.
        assert_eq!(4 + results.len() + data.len(), value.len());
    }
    // Parse the value as the only page of a change log. A page has a two-byte header.
    let log_end = value.len().saturating_sub(2) as u64;
    if let Ok((_, page)) = parse_page(/* page number */ 0, Some(value), log_end) {
        assert!(value.ends_with(page));
    }
    is_valid_row(&key[KEYSPACE_ID_BYTES..], value)
}

/// Executes `batches` as the log entry at index 2, after the sample store's only entry. An entry of
/// an unknown kind follows at index 3. Its error reverts the whole call, which leaves the store
/// unchanged for the next input.
fn execute_and_undo(store: &Store, batches: &[impl AsRef<[u8]>]) -> Result<(), StoreError> {
    const UNKNOWN_KIND: u8 = u8::MAX;
    let records = [
        sample_record(KIND_COMMANDS, 2, &build_payload(batches)),
        sample_record(UNKNOWN_KIND, 3, b""),
    ]
    .concat();
    let mode = ApplyMode {
        wants_results: true,
        no_slowdown: true,
    };
    match store.execute(
        GROUP,
        &mut records_without_checksum_check(&records).flatten(),
        mode,
        &mut Vec::new(),
    ) {
        // Execution stopped at its memory limit before index 3, so nothing was reverted. Writing
        // the changes advances the applied index, which tells `with_store` not to reuse this store.
        Ok(_) => store.write(GROUP, /* no_slowdown */ false).map(drop),
        // `Busy` means that execution would have had to wait, and has changed nothing either.
        Err(StoreError::InvalidEntry { index: 3, .. } | StoreError::Busy) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Tries `request` as each kind of read. No request may make a healthy store report corruption.
fn fuzz_read_request(store: &Store, request: &[u8]) -> bool {
    let snapshot = store.read_snapshot(GROUP).unwrap();
    let [mut read, mut page, mut changes] = [const { Vec::new() }; 3];
    let responses = [
        store
            .reader
            .read(&snapshot, request, &mut read)
            .map(|_| flatbuffers::root::<fbs::ReadResult>(&read).is_ok()),
        store
            .scanner
            .scan(GROUP, request, /* now_ms */ 0, &mut page)
            .map(|_| flatbuffers::root::<fbs::ScanPage>(&page).is_ok()),
        store
            .scanner
            .changes(GROUP, request, &mut changes)
            .map(|_| flatbuffers::root::<fbs::ChangePage>(&changes).is_ok()),
    ];
    store.scanner.expire_scan_snapshots(/* now_ms */ u64::MAX);
    for response in &responses {
        assert!(
            !matches!(
                response,
                Ok(false) | Err(StoreError::Corrupted { .. } | StoreError::Io { .. })
            ),
            "{response:?}"
        );
    }
    responses.iter().any(Result::is_ok)
}

fn column_families(db: &rocksdb::DB) -> impl Iterator<Item = &rocksdb::ColumnFamily> {
    let names = [rocksdb::DEFAULT_COLUMN_FAMILY_NAME, CHANGE_LOG_FAMILY];
    names.into_iter().map(|name| db.cf_handle(name).unwrap())
}

/// Replaces the value of one row. The store may report corruption, but must not panic.
fn fuzz_forged_row(store: &Store, bytes: &[u8]) -> bool {
    thread_local!(static BATCHES: Samples = sample_batches());
    let db = store.raw_db();
    let (key, value) = split_row(bytes).unwrap();
    let found =
        column_families(db).find_map(|family| Some((family, db.get_cf(family, key).unwrap()?)));
    let Some((family, original)) = found else {
        return false;
    };
    db.put_cf(family, key, value).unwrap();
    let changes = store
        .scanner
        .changes(GROUP, &sample_changes(), &mut Vec::new());
    let executed = BATCHES.with(|batches| execute_and_undo(store, batches));
    assert!(
        matches!(executed, Ok(()) | Err(StoreError::Corrupted { .. })),
        "{executed:?}"
    );
    db.put_cf(family, key, original).unwrap();
    changes.is_ok()
}

/// Runs `action` on a store that has the same state for every input.
fn with_store<R>(action: impl FnOnce(&Store) -> R) -> R {
    // Not dropped at thread exit, because RocksDB's own thread-locals may already be destroyed.
    thread_local!(static CACHED_STORE: Cell<Option<(ManuallyDrop<Store>, usize)>> = const { Cell::new(None) });
    let cached = CACHED_STORE
        .take()
        .map(|(store, uses)| (ManuallyDrop::into_inner(store), uses));
    let (store, uses) = cached.unwrap_or_else(|| (sample_store(), 0));
    let result = action(&store);
    // Reuse the store only if `action` has applied nothing beyond the initial entry.
    if uses < USES_MAX && store.applied(GROUP).index == 1 {
        CACHED_STORE.set(Some((ManuallyDrop::new(store), uses + 1)));
    }
    result
}

fn sample_store() -> Store {
    let options = StoreOptions {
        cache_bytes: 1 << 20,
        memtable_bytes: 8 << 20,
        memory_disk: Some(MemoryDisk::new().unwrap()),
        ..StoreOptions::default()
    };
    let store = Store::open(Path::new("/store"), b"fuzz", options).unwrap();
    let record = sample_record(KIND_COMMANDS, 1, &build_payload(&sample_batches()));
    let mode = ApplyMode {
        wants_results: false,
        no_slowdown: false,
    };
    store
        .apply(
            GROUP,
            &mut records_without_checksum_check(&record).flatten(),
            mode,
            &mut Vec::new(),
        )
        .unwrap();
    store
}

fn sample_rows() -> Samples {
    let store = sample_store();
    let db = store.raw_db();
    let all = column_families(db)
        .flat_map(|family| db.iterator_cf(family, rocksdb::IteratorMode::Start))
        .flatten();
    all.filter(|(key, value)| is_valid_row(&key[KEYSPACE_ID_BYTES..], value))
        .map(|(key, value)| [&[key.len() as u8], &key[..], &value].concat())
        .collect()
}

/// Reads rows of an incremental backup, each as
/// `| type | key length | value length | key | value |`.
fn fuzz_increment(bytes: &mut [u8]) -> bool {
    let mut reader = IncrementReader::default();
    let mut rest = &*bytes;
    while let Some(&[row_type, key_length, value_length]) = rest.split_off(..3) {
        let lengths = [key_length, value_length].map(usize::from);
        let [Some(key), Some(value)] = lengths.map(|length| rest.split_off(..length)) else {
            return false;
        };
        let key = row_key(/* sequence */ 0, row_type, key);
        if !reader.accept(&key, value) {
            return false;
        }
    }
    reader.finish().is_some()
}

/// Returns a predecessor, a put that spans two rows, a data row and a deletion.
fn sample_increments() -> Samples {
    let row = |row_type: u8, key: &[u8], value: &[u8]| {
        [
            &[row_type, key.len() as u8, value.len() as u8][..],
            key,
            value,
        ]
        .concat()
    };
    // A put (kind 1) of a one-byte key and a one-byte value, at revision 7.
    let put = fbs::ChangeHeader::new(1, 0, 1, 1, 7, 0);
    // The data row (kind 3) of the key `k`. Its value has a 9-byte header without a TTL.
    let data_key = b"\x03k";
    let stored_value = [1; 10];
    let rows = [
        row(row_type::PREDECESSOR, &[], &Predecessor::default().encode()),
        row(row_type::CHANGES, &[], &put.0),
        row(row_type::CHANGES, &[], b"kv"),
        row(row_type::PUT, data_key, &stored_value),
        row(row_type::DELETE, data_key, &[]),
    ];
    vec![rows.concat()]
}
