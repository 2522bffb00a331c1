//! A group's digest is a checksum of its state. It must change with the state. It must not depend
//! on crashes, or on how many records each `Store::apply` call receives. A record is an encoded log
//! entry, and the records of one call are an *apply batch*.
//!
//! The type `Batch` holds the commands of one client request. Each command takes the next
//! *revision*, as in etcd. A client *session* numbers its requests, so that a retried one is
//! applied once.

use eraft_core::store::StoreLimits;
use proptest::prelude::*;

use crate::support::batches::{self, Batch, GROUP};
use crate::support::seeds;
use crate::support::stores::{self, TestStore};

fn new_store() -> TestStore {
    TestStore::with_limits(StoreLimits {
        sessions_max: 3,
        ..StoreLimits::default()
    })
}

fn digest(db: &TestStore) -> String {
    let (applied, digest) = db.store().digest(GROUP).unwrap();
    assert_eq!(applied, db.applied());
    digest
}

/// Four random bytes that select the command kind, session, key and value of a batch. The selected
/// session may have been evicted, and the batch may be a duplicate.
type BatchSpec = (u8, u8, u8, u8);

/// Returns a store whose log has one unapplied record for each spec.
fn store_with_unapplied_log(specs: &[BatchSpec]) -> TestStore {
    let mut db = new_store();
    // The id and the last sequence number of each session.
    let mut sessions: Vec<(u64, u64)> = Vec::new();
    for &(command_kind, session, key, value) in specs {
        let (key, value) = ([b'k', key % 5], [value]);
        let revision = db.log.next_revision;
        let mut new_batch = || match sessions.len() {
            0 => Batch::new(),
            count => {
                let (id, sequence) = &mut sessions[session as usize % count];
                *sequence += u64::from(session % 4 != 0); // Adding 0 produces a duplicate.
                // The highest sequence number whose reply the client has received.
                let acknowledged = sequence.saturating_sub(u64::from(session % 3) + 1);
                Batch::in_session(*id, (*sequence).max(1), acknowledged)
            }
        };
        let batch = match command_kind % 8 {
            0 => {
                // The revision of the register command becomes the id of the new session.
                sessions.push((revision, 0));
                Batch::register()
            }
            1 => Batch::new().put(&key, &value),
            // The `_previous` commands return the old value, which the session must store.
            2 => new_batch().put(&key, &value).put_previous(&key, b"again"),
            3 => new_batch().append(&key, &value).delete_previous(&key),
            4 => Batch::new().delete(&key),
            5 => {
                new_batch().delete_range(b"k", b"l", /* limit */ 2, /* from_end */ false)
            }
            6 => new_batch().append(&key, &value).increment(b"n", 3),
            _ => new_batch().put_previous(&key, &value),
        };
        let record = db.log.record(&[batch]);
        db.records.push(record);
    }
    db
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Applies up to this many records in one call.
    Apply(usize),
    Flush,
    Crash,
}

/// The steps that the test draws from. `Apply(1)` is listed twice to make it more likely.
const STEP_CHOICES: &[Step] = &[
    Step::Apply(1),
    Step::Apply(1),
    Step::Apply(2),
    Step::Apply(3),
    Step::Apply(7),
    Step::Flush,
    Step::Crash,
];

/// Cycles through `steps` until all records are applied. If there are no steps, applies all records
/// at once.
fn apply_in_batches(specs: &[BatchSpec], steps: &[Step]) -> TestStore {
    let mut db = store_with_unapplied_log(specs);
    let mut steps = steps.iter().cycle();
    while (db.applied().index as usize) < db.records.len() {
        let start = db.applied().index as usize;
        let apply_all = Step::Apply(db.records.len());
        match steps.next().copied().unwrap_or(apply_all) {
            Step::Crash => db.reopen(), // Loses everything that was not flushed.
            Step::Flush => db.store().flush().unwrap(),
            Step::Apply(count) => {
                let end = db.records.len().min(start + count);
                let bytes = db.records[start..end].concat();
                let mut records = batches::parse_records(&bytes);
                let store = db.store();
                store
                    .apply(
                        GROUP,
                        &mut records,
                        stores::WITHOUT_RESULTS,
                        &mut Vec::new(),
                    )
                    .unwrap();
            }
        }
    }
    db
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 200))]

    #[test]
    fn the_digest_does_not_depend_on_apply_batches_or_crashes(
        specs in prop::collection::vec(any::<BatchSpec>(), 1..40),
        steps in prop::collection::vec(prop::sample::select(STEP_CHOICES), 1..8),
    ) {
        let whole = digest(&apply_in_batches(&specs, &[]));
        // End each cycle with an apply and a flush, so that it makes progress despite crashes.
        let steps = [&steps[..], &[Step::Apply(2), Step::Flush][..]].concat();
        prop_assert_eq!(digest(&apply_in_batches(&specs, &steps)), whole);
    }

    #[test]
    fn one_different_value_byte_changes_the_digest(
        specs in prop::collection::vec(any::<BatchSpec>(), 1..20),
        position in 0usize..64,
        mask in 1u8..=255,
    ) {
        let value = [7; 64];
        let mut other = value;
        other[position] ^= mask;
        let digest_of = |value: &[u8]| {
            let mut db = apply_in_batches(&specs, &[]);
            db.apply_one(Batch::new().put(b"the value", value));
            digest(&db)
        };
        prop_assert_ne!(digest_of(&value), digest_of(&other));
    }
}

/// `TestStore` runs on an in-memory file system, where each flush also runs a RocksDB compaction.
/// The store caches the digest, so this also checks that the cached value is never stale.
#[test]
fn the_digest_does_not_depend_on_flushes_or_compactions() {
    let mut flushed = new_store();
    let mut unflushed = new_store();
    for n in 0..20u8 {
        for db in [&mut flushed, &mut unflushed] {
            db.apply_one(Batch::new().put(&[b'k', n % 3], &[n]));
        }
        assert_eq!(digest(&flushed), digest(&unflushed));
        flushed.store().flush().unwrap();
        assert_eq!(digest(&flushed), digest(&unflushed));
    }
    flushed.reopen();
    assert_eq!(digest(&flushed), digest(&unflushed));
}

/// The digest covers all state that affects how later entries are applied, not only the keys.
#[test]
fn sessions_and_the_applied_index_affect_the_digest() {
    let mut digests = std::collections::BTreeSet::new();
    let mut db = new_store();
    db.apply_one(Batch::new().put(b"k", b"v"));
    digests.insert(digest(&db));
    db.apply_one(Batch::register());
    digests.insert(digest(&db));
    let id = db.applied().revision;
    // The session's first request. `acked` is the last sequence number whose reply the client has
    // received.
    db.apply_one(Batch::in_session(id, /* sequence */ 1, /* acked */ 0).put(b"k", b"v"));
    digests.insert(digest(&db));
    // A duplicate, but the applied index advances.
    db.apply_one(Batch::in_session(id, /* sequence */ 1, /* acked */ 0).put(b"k", b"v"));
    digests.insert(digest(&db));
    assert_eq!(digests.len(), 4);
    // The same data at the same index and revision, written with and without a session.
    let digest_after_put = |new_batch: fn(u64) -> Batch| {
        let mut db = new_store();
        db.apply_one(Batch::register());
        db.apply_one(new_batch(/* session id */ 1).put(b"k", b"v"));
        assert_eq!(db.applied().revision, 2);
        digest(&db)
    };
    assert_ne!(
        digest_after_put(|id| Batch::in_session(id, /* sequence */ 1, /* acked */ 0)),
        digest_after_put(|_| Batch::new())
    );
    // An empty store and an unknown group have a digest too, at applied index 0.
    let (applied, _digest) = new_store().store().digest(GROUP).unwrap();
    assert_eq!(applied.index, 0);
    let untouched = digest(&db);
    let (applied, _digest) = db.store().digest(GROUP + 1).unwrap();
    assert_eq!(applied.index, 0);
    assert_eq!(digest(&db), untouched, "computing a digest changes nothing");
}
