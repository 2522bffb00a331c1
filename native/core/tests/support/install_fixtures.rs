//! Fixtures for snapshot installation: a leader that creates a snapshot, and a follower that
//! receives it.

use eraft_core::engine::{EngineHandle, Options, SnapshotInfo};

use super::batches::{self, Batch, GROUP, LogBuilder};
use super::engines::*;
use super::snapshots::*;

/// Writes `batches` to the WAL as the next log entry, applies it, and returns one reply per batch.
pub fn submit_and_apply(
    handle: &EngineHandle,
    log: &mut LogBuilder,
    batches: &[Batch],
) -> Vec<batches::Reply> {
    let (_, index) = submit(handle, log, batches).unwrap();
    run_until_idle(handle);
    // Applies the log up to `index`, as Raft does once that entry is committed.
    handle.apply(GROUP, index, /* want_results */ true).unwrap();
    run_until_idle(handle);
    let (_index, _group, replies) = take_results(handle).pop().expect("applied");
    replies
}

/// Returns a leader of term 3 with 20 applied entries: puts of keys 0 to 16, the registration of a
/// client session, and two increments in that session. `name` identifies its in-memory disk.
pub fn leader(name: &str) -> (EngineHandle, LogBuilder) {
    let handle = open(memory_options(name)).unwrap();
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    // Writes only the Raft hard state to the WAL, without log entries.
    handle
        .submit(
            /* records */ &[],
            hard_state(/* term */ 3, /* vote */ 1, /* commit */ 0),
        )
        .unwrap();
    for n in 0..17 {
        submit_and_apply(&handle, &mut log, &[put(n, n)]);
    }
    let session = submit_and_apply(&handle, &mut log, &[Batch::register()])[0].first_revision;
    // A session's id is the revision of its registration, which is the 18th command.
    assert_eq!(session, 18);
    for sequence in 1..=2 {
        submit_and_apply(
            &handle,
            &mut log,
            &[Batch::in_session(session, sequence, /* acknowledged */ 0).increment(b"counter", 1)],
        );
    }
    // The Raft configuration as of index 5. The engine treats it as opaque bytes.
    handle.save_conf(GROUP, 5, b"members").unwrap();
    run_until_idle(&handle);
    (handle, log)
}

pub fn follower_options(name: &str) -> Options {
    Options {
        node_id: 2,
        ..memory_options(name)
    }
}

/// Returns a follower whose log differs from the leader's. `entries` is the number of entries that
/// it has applied, and `term` is the term of those entries. They are puts of other keys, except
/// that the third registers a session. The follower's current term is always 4.
pub fn follower(name: &str, entries: u64, term: u64) -> (EngineHandle, LogBuilder) {
    let handle = open(follower_options(name)).unwrap();
    let mut log = LogBuilder {
        term,
        ..LogBuilder::default()
    };
    handle
        .submit(
            /* records */ &[],
            hard_state(/* term */ 4, /* vote */ 0, /* commit */ 0),
        )
        .unwrap();
    for n in 0..entries {
        let batch = match n {
            2 => Batch::register(),
            _ => put(100 + n, n),
        };
        submit_and_apply(&handle, &mut log, &[batch]);
    }
    (handle, log)
}

/// Creates a snapshot on `from` and sends it to `to`, without installing it.
pub fn transfer_snapshot(from: &EngineHandle, to: &EngineHandle) -> SnapshotInfo {
    let info = create_snapshot(from);
    // A snapshot is transferred in several parts. This reads all of them.
    let snapshot_contents = read_parts(from, &info);
    send_snapshot(&snapshot_contents, &info, to);
    info
}
