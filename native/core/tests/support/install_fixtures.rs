//! Fixtures for snapshot installation: a leader that creates a snapshot, and a follower that
//! receives it.

use eraft_core::engine::{EngineHandle, Options, SnapshotInfo};

use super::batches::{self, Batch, GROUP, LogBuilder};
use super::engines::*;
use super::snapshots::*;

/// Submits and applies one record, and returns its replies.
pub fn submit_and_apply(
    handle: &EngineHandle,
    log: &mut LogBuilder,
    batches: &[Batch],
) -> Vec<batches::Reply> {
    let (_, index) = submit(handle, log, batches).unwrap();
    run_until_idle(handle);
    handle.apply(GROUP, index, true).unwrap();
    run_until_idle(handle);
    take_results(handle).pop().expect("applied").2
}

/// Returns a leader with 20 applied entries: puts of keys 0 to 16, and a session that has sent two
/// batches.
pub fn leader(name: &str) -> (EngineHandle, LogBuilder) {
    let handle = open(memory_options(name)).unwrap();
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    handle.submit(&[], hard_state(3, 1, 0)).unwrap();
    for n in 0..17 {
        submit_and_apply(&handle, &mut log, &[put(n, n)]);
    }
    let session = submit_and_apply(&handle, &mut log, &[Batch::register()])[0].first_revision;
    assert_eq!(session, 18);
    for sequence in 1..=2 {
        submit_and_apply(
            &handle,
            &mut log,
            &[Batch::in_session(18, sequence, 0).increment(b"counter", 1)],
        );
    }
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

/// Returns a follower with `entries` applied entries that differ from the leader's: other keys, and
/// its own session.
pub fn follower(name: &str, entries: u64, term: u64) -> (EngineHandle, LogBuilder) {
    let handle = open(follower_options(name)).unwrap();
    let mut log = LogBuilder {
        term,
        ..LogBuilder::default()
    };
    handle.submit(&[], hard_state(4, 0, 0)).unwrap();
    for n in 0..entries {
        let batch = match n {
            2 => Batch::register(),
            _ => put(100 + n, n),
        };
        submit_and_apply(&handle, &mut log, &[batch]);
    }
    (handle, log)
}

pub fn transfer_snapshot(from: &EngineHandle, to: &EngineHandle) -> SnapshotInfo {
    let info = create_snapshot(from);
    send_snapshot(&read_parts(from, &info), &info, to);
    info
}
