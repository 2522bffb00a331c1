//! Fixtures for snapshot installation: a leader that creates a snapshot, and a follower that
//! receives it.

use eraft_core::engine::{Attachment, Options, SnapshotInfo};

use super::batches::{self, Batch, GROUP, Log};
use super::engines::*;
use super::snapshots::*;

/// Submits and applies one record, and returns its replies.
pub fn write(held: &Attachment, log: &mut Log, batches: &[Batch]) -> Vec<batches::Reply> {
    let (_, index) = submit(held, log, batches).unwrap();
    settle(held);
    held.apply(GROUP, index, true).unwrap();
    settle(held);
    take_results(held).pop().expect("applied").2
}

/// Returns a leader with 20 applied entries: puts of keys 0 to 16, and a session that has sent two
/// batches.
pub fn leader(name: &str) -> (Attachment, Log) {
    let held = open(memory(name)).unwrap();
    let mut log = Log {
        term: 3,
        ..Log::default()
    };
    held.submit(&[], hard_state(3, 1, 0)).unwrap();
    for n in 0..17 {
        write(&held, &mut log, &[put(n, n)]);
    }
    let session = write(&held, &mut log, &[Batch::register()])[0].first_revision;
    assert_eq!(session, 18);
    for sequence in 1..=2 {
        write(
            &held,
            &mut log,
            &[Batch::of(18, sequence, 0).increment(b"counter", 1)],
        );
    }
    held.save_conf(GROUP, 5, b"members").unwrap();
    settle(&held);
    (held, log)
}

pub fn second(name: &str) -> Options {
    Options {
        replica: 2,
        ..memory(name)
    }
}

/// Returns a follower with `entries` applied entries that differ from the leader's: other keys, and
/// its own session.
pub fn follower(name: &str, entries: u64, term: u64) -> (Attachment, Log) {
    let held = open(second(name)).unwrap();
    let mut log = Log {
        term,
        ..Log::default()
    };
    held.submit(&[], hard_state(4, 0, 0)).unwrap();
    for n in 0..entries {
        let batch = match n {
            2 => Batch::register(),
            _ => put(100 + n, n),
        };
        write(&held, &mut log, &[batch]);
    }
    (held, log)
}

pub fn transfer(from: &Attachment, to: &Attachment) -> SnapshotInfo {
    let info = create(from);
    send(&parts(from, &info), &info, to);
    info
}
