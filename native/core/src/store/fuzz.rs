//! Fuzz targets for the store's row decoders, and for a small store that receives arbitrary
//! batches, reads and snapshot rows.
//!
//! Reaches: staged_sessions.rs change_log.rs keys.rs log_base.rs redis.rs sessions.rs
//! group_state.rs payload.rs StoredValue::decode parse_if_live decode_session decode_applied_batch
//! decode_applied decode_row decode_items decode_lock_requests TxnItem::decode TxnPayload::decode

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::path::Path;

use super::drafts::open_results;
use super::history::{Head, open_page};
use super::keys::{SPACE_BYTES, Stored, group_of_note, group_of_state, group_of_tombstone};
use super::state::{State, Tombstone};
use super::{Applied, ApplyMode, LogBase, MemoryDisk, Store, StoreError, StoreOptions, Tier};
use crate::command::fuzz::{
    payload_of, sample_batches, sample_changes, sample_read, sample_record, sample_scan,
};
use crate::command::parse_batch;
use crate::fuzz::{Decoder, Samples, Target};
use crate::generated::command::eraft::command as fbs;
use crate::record::{KIND_COMMANDS, records_trusted};

pub(crate) const ROWS: Target = &[
    Decoder::new("row", sample_rows, row),
    Decoder::new(
        "state",
        || vec![State::default().encode()],
        |bytes| {
            State::decode(bytes)
                .map(|state| assert_eq!(state.encode(), bytes))
                .is_ok()
        },
    ),
    Decoder::new(
        "tombstone",
        || {
            vec![
                Tombstone {
                    replica: 3,
                    is_underway: true,
                }
                .encode()
                .into(),
            ]
        },
        |bytes| {
            Tombstone::decode(bytes)
                .map(|stone| assert_eq!(Tombstone::decode(&stone.encode()).ok(), Some(stone)))
                .is_ok()
        },
    ),
    Decoder::new(
        "log-base",
        || vec![LogBase::behind(&Applied::default(), (1, "members".into())).encode()],
        |bytes| {
            LogBase::decode(bytes)
                .map(|base| assert_eq!(base.encode(), bytes))
                .is_some()
        },
    ),
];
pub(crate) const EVALUATE: Decoder = Decoder::new("evaluate", sample_batches, |batch| {
    parse_batch(batch)
        .map(|_| with_store(|store| evaluate(store, &[&*batch]).unwrap()))
        .is_ok()
})
.with_memory(STORE_BYTES);
pub(crate) const ANSWER: Decoder = Decoder::new(
    "answer",
    || vec![sample_read(), sample_scan(), sample_changes()],
    |request| with_store(|store| answer(store, request)),
)
.with_memory(STORE_BYTES);
pub(crate) const FORGED: Decoder = Decoder::new("forged-row", sample_rows, |bytes| {
    row(bytes) && with_store(|store| forged(store, bytes))
})
.with_memory(STORE_BYTES);

const GROUP: u32 = 1;
const STORE_BYTES: usize = 16 << 20;
/// The store is recreated after this many inputs, because overwritten rows accumulate in it.
const USES_MAX: usize = 2_000;

/// Splits `| key length u8 | key, including its keyspace id | value |`.
fn key_and_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(length).max(SPACE_BYTES))
}

/// Passes the value to every decoder, regardless of the key.
fn row(bytes: &mut [u8]) -> bool {
    let Some((key, value)) = key_and_value(bytes) else {
        return false;
    };
    assert!(
        [
            group_of_state(key),
            group_of_note(key),
            group_of_tombstone(key)
        ]
        .iter()
        .flatten()
        .count()
            <= 1
    );
    if let Ok(stored) = Stored::open(value) {
        assert!(value.ends_with(stored.bytes) && stored.header().0[1..9] == value[1..9]);
    }
    if let Ok(head) = Head::decode(Some(value)) {
        assert!(head.floor <= head.end);
    }
    if let Ok((results, data)) = open_results(value) {
        assert_eq!(4 + results.len() + data.len(), value.len());
    }
    if let Ok((_, page)) = open_page(0, Some(value), value.len().saturating_sub(2) as u64) {
        assert!(value.ends_with(page));
    }
    Store::is_row(&key[SPACE_BYTES..], value)
}

/// Executes `batches`, followed by a record of an unknown kind, whose error reverts the whole call.
fn evaluate(store: &Store, batches: &[impl AsRef<[u8]>]) -> Result<(), StoreError> {
    let records = [
        sample_record(KIND_COMMANDS, 2, &payload_of(batches)),
        sample_record(u8::MAX, 3, b""),
    ]
    .concat();
    let mode = ApplyMode {
        results: true,
        no_slowdown: true,
    };
    match store.evaluate(
        GROUP,
        &mut records_trusted(&records).flatten(),
        mode,
        &mut Vec::new(),
    ) {
        Ok(_) => store.write(GROUP, false).map(drop), // a full apply batch ended the call early
        Err(StoreError::Log { index: 3, .. } | StoreError::Busy) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Tries `request` as each kind of read. No request may make a healthy store report corruption.
fn answer(store: &Store, request: &[u8]) -> bool {
    let (view, [mut read, mut page, mut changes]) =
        (store.view(GROUP).unwrap(), [const { Vec::new() }; 3]);
    let answers = [
        store
            .read(&view, request, Tier::All, &mut read)
            .map(|_| flatbuffers::root::<fbs::ReadResult>(&read).is_ok()),
        store
            .scan(GROUP, request, 0, &mut page)
            .map(|_| flatbuffers::root::<fbs::ScanPage>(&page).is_ok()),
        store
            .changes(GROUP, request, &mut changes)
            .map(|_| flatbuffers::root::<fbs::ChangePage>(&changes).is_ok()),
    ];
    store.expire_views(u64::MAX);
    for answer in &answers {
        assert!(
            !matches!(
                answer,
                Ok(false) | Err(StoreError::Damaged { .. } | StoreError::Io { .. })
            ),
            "{answer:?}"
        );
    }
    answers.iter().any(Result::is_ok)
}

/// Replaces the value of one row. The store may report corruption, but must not panic.
fn forged(store: &Store, bytes: &[u8]) -> bool {
    thread_local!(static BATCHES: Samples = sample_batches());
    let (db, (key, value)) = (&store.database.db, key_and_value(bytes).unwrap());
    let Some(before) = db.get(key).unwrap() else {
        return false;
    };
    db.put(key, value).unwrap();
    let changes = store.changes(GROUP, &sample_changes(), &mut Vec::new());
    let evaluated = BATCHES.with(|batches| evaluate(store, batches));
    assert!(
        matches!(evaluated, Ok(()) | Err(StoreError::Damaged { .. })),
        "{evaluated:?}"
    );
    db.put(key, before).unwrap();
    changes.is_ok()
}

/// Runs `action` on a store that has the same state for every input.
fn with_store<R>(work: impl FnOnce(&Store) -> R) -> R {
    // Not dropped at thread exit, because RocksDB's own thread-locals may already be destroyed.
    thread_local!(static KEPT: Cell<Option<(ManuallyDrop<Store>, usize)>> = const { Cell::new(None) });
    let kept = KEPT
        .take()
        .map(|(store, uses)| (ManuallyDrop::into_inner(store), uses));
    let (store, uses) = kept.unwrap_or_else(|| (sample_store(), 0));
    let result = work(&store);
    if uses < USES_MAX && store.applied(GROUP).index == 1 {
        KEPT.set(Some((ManuallyDrop::new(store), uses + 1)));
    }
    result
}

fn sample_store() -> Store {
    let options = StoreOptions {
        cache_bytes: 1 << 20,
        memtable_bytes: 8 << 20,
        memory: Some(MemoryDisk::new().unwrap()),
        ..StoreOptions::default()
    };
    let store = Store::open(Path::new("/store"), b"fuzz", options).unwrap();
    let record = sample_record(KIND_COMMANDS, 1, &payload_of(&sample_batches()));
    let mode = ApplyMode {
        results: false,
        no_slowdown: false,
    };
    store
        .apply(
            GROUP,
            &mut records_trusted(&record).flatten(),
            mode,
            &mut Vec::new(),
        )
        .unwrap();
    store
}

fn sample_rows() -> Samples {
    let store = sample_store();
    let all = store
        .database
        .db
        .iterator(rocksdb::IteratorMode::Start)
        .flatten();
    all.filter(|(key, value)| Store::is_row(&key[SPACE_BYTES..], value))
        .map(|(key, value)| [&[key.len() as u8], &key[..], &value].concat())
        .collect()
}
