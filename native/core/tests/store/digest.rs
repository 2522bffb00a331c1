//! Tests that a Raft group's digest changes with its state, and depends on nothing else. The state
//! consists of the keys and values, the sessions, and the applied position in the log.

use std::collections::BTreeSet;

use eraft_core::store::StoreLimits;
use proptest::prelude::*;

use crate::support::batches::{Batch, GROUP};
use crate::support::seeds;
use crate::support::stores::{StoreHelpers, TestStore};

/// Returns a store with room for few sessions, so that random requests make it evict some.
fn new_store() -> TestStore {
    TestStore::with_limits(StoreLimits {
        sessions_max: 3,
        ..StoreLimits::default()
    })
}

fn digest(db: &TestStore) -> String {
    let (applied_position, digest) = db.store().digests.digest(GROUP).unwrap().unwrap();
    assert_eq!(applied_position, db.applied());
    digest
}

/// Adds commands to a batch, given a random key and value.
type AddCommands = fn(Batch, key: &[u8], value: &[u8]) -> Batch;

const SESSIONLESS_COMMANDS: &[AddCommands] = &[
    |batch, key, value| batch.put(key, value),
    |batch, key, _| batch.delete(key),
];

/// These commands return results, which their session stores to answer a retry.
const SESSION_COMMANDS: &[AddCommands] = &[
    |batch, key, value| batch.put(key, value).put_returning_previous(key, b"again"),
    |batch, key, value| {
        batch
            .append_to_value(key, value)
            .delete_returning_previous(key)
    },
    // The range covers all random keys, which start with "k". At most two are deleted.
    |batch, _, _| batch.delete_range(b"k", b"l").limit(2),
    |batch, key, value| batch.append_to_value(key, value).increment(b"n", 3),
    |batch, key, value| batch.put_returning_previous(key, value),
];

#[derive(Clone, Debug)]
enum Request {
    OpenSession,
    Sessionless(Batch),
    InSession {
        commands: Batch,
        /// Picks one of the sessions opened so far.
        session: prop::sample::Index,
        /// Reuses the last sequence number. The store recognizes a retry by that number alone.
        is_retry: bool,
        /// The number of batches, including this one, whose replies the client still awaits. It
        /// acknowledges all earlier replies, which lets the session discard them.
        in_flight: u64,
    },
}

fn commands(choices: &'static [AddCommands]) -> impl Strategy<Value = Batch> {
    (prop::sample::select(choices), 0u8..5, any::<u8>())
        .prop_map(|(add, key, value)| add(Batch::new(), &[b'k', key], &[value]))
}

fn request() -> impl Strategy<Value = Request> {
    let in_session = (
        commands(SESSION_COMMANDS),
        any::<prop::sample::Index>(),
        prop::bool::weighted(0.25),
        1u64..=3,
    )
        .prop_map(
            |(commands, session, is_retry, in_flight)| Request::InSession {
                commands,
                session,
                is_retry,
                in_flight,
            },
        );
    prop_oneof![
        1 => Just(Request::OpenSession),
        2 => commands(SESSIONLESS_COMMANDS).prop_map(Request::Sessionless),
        5 => in_session,
    ]
}

struct Session {
    id: u64,
    last_sequence: u64,
}

/// Returns a store whose log has one unapplied record for each request.
fn store_with_unapplied_log(requests: &[Request]) -> TestStore {
    let mut db = new_store();
    let mut sessions = Vec::new();
    for request in requests.iter().cloned() {
        let batch = match request {
            Request::OpenSession => {
                // Commands are numbered with revisions. A session's id is the revision of the
                // command that opens it.
                let id = db.log_builder.next_revision;
                sessions.push(Session {
                    id,
                    last_sequence: 0,
                });
                Batch::open_session()
            }
            Request::Sessionless(commands) => commands,
            // There is no session to pick yet, so the commands are sent without one.
            Request::InSession { commands, .. } if sessions.is_empty() => commands,
            Request::InSession {
                commands,
                session,
                is_retry,
                in_flight,
            } => {
                let session = session.get_mut(&mut sessions);
                if !is_retry {
                    session.last_sequence += 1;
                }
                // Sequence numbers start at 1, even for a "retry" in an unused session.
                Batch::in_session(session.id)
                    .sequence(session.last_sequence.max(1))
                    .acknowledging(session.last_sequence.saturating_sub(in_flight))
                    .extend(commands)
            }
        };
        db.append_to_log(&[batch]);
    }
    db
}

#[derive(Clone, Copy, Debug)]
enum Step {
    ApplyInOneRocksDbWrite { record_count: usize },
    Flush,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    let record_count = prop_oneof![2 => Just(1usize), 1 => Just(2), 1 => Just(3), 1 => Just(7)];
    prop_oneof![
        5 => record_count.prop_map(|record_count| Step::ApplyInOneRocksDbWrite { record_count }),
        1 => Just(Step::Flush),
        1 => Just(Step::Crash),
    ]
}

fn apply_at_once(requests: &[Request]) -> TestStore {
    let db = store_with_unapplied_log(requests);
    db.apply_records(&db.log.concat());
    db
}

/// Cycles through `steps` until the whole log is applied.
fn apply_in_steps(requests: &[Request], steps: &[Step]) -> TestStore {
    let mut db = store_with_unapplied_log(requests);
    for step in steps.iter().cycle() {
        let unapplied = &db.log[db.applied().index as usize..];
        if unapplied.is_empty() {
            break;
        }
        match *step {
            Step::ApplyInOneRocksDbWrite { record_count } => {
                db.apply_records(&unapplied[..record_count.min(unapplied.len())].concat());
            }
            Step::Flush => db.flush(),
            Step::Crash => db.crash_and_reopen(),
        }
    }
    db
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 200))]

    #[test]
    fn the_digest_does_not_depend_on_the_grouping_of_writes_or_on_crashes(
        requests in prop::collection::vec(request(), 1..40),
        mut steps in prop::collection::vec(step(), 1..8),
    ) {
        // A crash loses the unflushed writes. These two steps let each cycle make progress anyway.
        steps.extend([Step::ApplyInOneRocksDbWrite { record_count: 2 }, Step::Flush]);
        let expected = digest(&apply_at_once(&requests));
        prop_assert_eq!(digest(&apply_in_steps(&requests, &steps)), expected);
    }

    #[test]
    fn one_different_value_byte_changes_the_digest(
        requests in prop::collection::vec(request(), 1..20),
        byte_offset in 0usize..64,
        mask in 1u8..=255,
    ) {
        let value = [7; 64];
        let mut other = value;
        other[byte_offset] ^= mask;
        let digest_with = |value: &[u8]| {
            let mut db = apply_at_once(&requests);
            db.apply(Batch::new().put(b"key", value));
            digest(&db)
        };
        prop_assert_ne!(digest_with(&value), digest_with(&other));
    }
}

/// `TestStore` runs a RocksDB compaction whenever flushes have produced four level-0 files.
#[test]
fn the_digest_does_not_depend_on_flushes_or_compactions() {
    let mut flushed = new_store();
    let mut unflushed = new_store();
    for n in 0..20u8 {
        for db in [&mut flushed, &mut unflushed] {
            db.apply(Batch::new().put(&[b'k', n % 3], &[n]));
        }
        assert_eq!(digest(&flushed), digest(&unflushed));
        flushed.flush();
        assert_eq!(digest(&flushed), digest(&unflushed));
    }
    flushed.crash_and_reopen();
    assert_eq!(digest(&flushed), digest(&unflushed));
}

#[test]
fn every_applied_record_changes_the_digest() {
    let mut db = new_store();
    let mut digests = BTreeSet::new();
    let mut apply_expecting_new_digest = |batch| {
        let reply = db.apply(batch);
        assert!(digests.insert(digest(&db)));
        reply
    };
    apply_expecting_new_digest(Batch::new().put(b"k", b"v"));
    let session = apply_expecting_new_digest(Batch::open_session()).session_id();
    let put = Batch::in_session(session).sequence(1).put(b"k", b"v");
    apply_expecting_new_digest(put.clone());
    // The retry changes no key, but advances the applied index.
    apply_expecting_new_digest(put);
}

#[test]
fn the_state_of_a_session_affects_the_digest() {
    // Both stores open a session and put the same key, but only one uses its session for the put.
    let (mut used, mut unused) = (new_store(), new_store());
    let session = used.apply(Batch::open_session()).session_id();
    used.apply(Batch::in_session(session).sequence(1).put(b"k", b"v"));
    unused.apply(Batch::open_session());
    unused.apply(Batch::new().put(b"k", b"v"));
    assert_eq!(used.applied(), unused.applied());
    assert_ne!(digest(&used), digest(&unused));
}

#[test]
fn a_group_without_state_has_no_digest() {
    const UNKNOWN_GROUP: u32 = 9;
    let mut db = new_store();
    db.apply(Batch::new().put(b"k", b"v"));
    let before = digest(&db);
    assert!(db.store().digests.digest(UNKNOWN_GROUP).unwrap().is_none());
    assert_eq!(db.store().digests.start(UNKNOWN_GROUP), None);
    assert_eq!(digest(&db), before, "computing a digest changes nothing");
}
