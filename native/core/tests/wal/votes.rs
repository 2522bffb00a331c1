//! A vote never waits for queued records (log entries), and never carries a commit index that is
//! ahead of the durable log.
//!
//! Each submission returns a sequence number. `durable_seq` covers whole submissions, and
//! `durable_votes_seq` only their terms and votes. `wal.step()` writes and syncs one *frame*, the
//! WAL's unit of writing. `term_runs` lists the (first index, term) of each run of entries with the
//! same term.
//!
//! Helpers: `entries(group, indexes, term)`, `hard_state(group, term, vote, commit)`, `open(fs,
//! salt)` with a salt that differs for each open, and `fs.crash(seed)`, which returns the disk
//! after a power loss.

use std::sync::Arc;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;
use parking_lot::Mutex;

use crate::support::wals::*;

#[test]
fn a_vote_overtakes_queued_records() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    run_until_idle(&wal);
    let records_seq = wal.submit(entries(1, 1..=100, 1)).unwrap();
    let vote_seq = wal.submit(hard_state(1, 9, 2, 0)).unwrap();
    assert!(wal.step());
    assert!(wal.durable_seq() < records_seq);
    assert_eq!(wal.durable_votes_seq(), vote_seq);
    drop(wal);
    // The new salt, 2, lets the WAL tell its new frames from stale ones in a recycled segment.
    let (_, groups) = open(&fs.crash(3), 2).unwrap();
    assert_eq!(
        groups[0].hard_state,
        HardState {
            term: 9,
            vote: 2,
            commit: 0
        }
    );
    assert!(groups[0].last_index < 100);
}

/// Entries 1 to 10 are on disk. Their replacements and the new commit index are still queued. The
/// vote that overtakes them must not mark the old entries as committed.
#[test]
fn a_vote_that_overtakes_records_carries_the_old_commit_index() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=10, 1)).unwrap();
    wal.submit(hard_state(1, 1, 1, 2)).unwrap();
    run_until_idle(&wal);
    // Another group's records keep group 1's out of the next frame.
    wal.submit(entries(2, 1..=50, 1)).unwrap();
    wal.submit(entries(1, 3..=10, 2)).unwrap();
    let commit_seq = wal.submit(hard_state(1, 2, 1, 10)).unwrap();
    assert!(wal.step());
    assert!(wal.durable_seq() < commit_seq && wal.durable_votes_seq() == commit_seq);
    let (_, groups) = open(&fs.crash(1), 2).unwrap();
    assert_eq!(
        groups[0].hard_state,
        HardState {
            term: 2,
            vote: 1,
            commit: 2
        }
    );
    assert_eq!(groups[0].term_runs, [(1, 1)]);
    step_until_durable(&wal, commit_seq);
    let (_, groups) = open(&fs.crash(1), 2).unwrap();
    assert_eq!(
        groups[0].hard_state,
        HardState {
            term: 2,
            vote: 1,
            commit: 10
        }
    );
    assert_eq!(groups[0].term_runs, [(1, 1), (3, 2)]);
}

/// Several votes of one group are queued before each frame, and that frame makes all of them
/// durable.
#[test]
fn the_latest_of_several_queued_votes_is_recovered() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    for term in 1..=20 {
        let seq = wal.submit(hard_state(1, term, 1 + term % 3, 0)).unwrap();
        if term % 3 == 0 {
            assert!(wal.step());
            assert_eq!((wal.durable_seq(), wal.durable_votes_seq()), (seq, seq));
        }
    }
    run_until_idle(&wal);
    let (_, groups) = open(&fs.crash(1), 2).unwrap();
    assert_eq!(
        groups[0].hard_state,
        HardState {
            term: 20,
            vote: 3,
            commit: 0
        }
    );
}

/// A vote arrives while a frame with an older vote of the same group is being synced. It must not
/// be reported as durable before the next frame.
#[test]
fn a_vote_submitted_during_a_sync_becomes_durable_with_the_next_frame() {
    type Hook = Box<dyn FnOnce() + Send>;
    let hook: Arc<Mutex<Option<Hook>>> = Arc::default();
    let clock_hook = hook.clone();
    // The WAL reads the clock around each sync, so the hook runs after the frame was built.
    let clock = move || {
        let hook = clock_hook.lock().take();
        hook.into_iter().for_each(|hook| hook());
        0
    };
    let fs = MemoryFileSystem::new();
    let options = WalOptions {
        clock_micros: Arc::new(clock),
        ..options(1)
    };
    let wal = Arc::new(open_with(&fs, options).unwrap().0);
    let first_seq = wal.submit(hard_state(1, 1, 1, 0)).unwrap();
    let submitter = wal.clone();
    *hook.lock() = Some(Box::new(move || {
        submitter.submit(entries(2, 1..=50, 1)).unwrap();
        submitter.submit(hard_state(1, 2, 3, 0)).unwrap();
    }));
    assert!(wal.step());
    assert_eq!(
        (wal.durable_seq(), wal.durable_votes_seq()),
        (first_seq, first_seq)
    );
    assert!(wal.step());
    assert_eq!(
        (wal.durable_seq(), wal.durable_votes_seq()),
        (first_seq, first_seq + 2)
    );
    let (_, groups) = open(&fs.crash(1), 2).unwrap();
    assert_eq!(
        groups[0].hard_state,
        HardState {
            term: 2,
            vote: 3,
            commit: 0
        }
    );
}

/// An idle group's vote survives the deletion of the segment in which it was written.
#[test]
fn an_idle_group_keeps_its_vote() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(hard_state(5, 4, 3, 0)).unwrap();
    for index in 1..=300 {
        wal.submit(entries(1, index..=index, 1)).unwrap();
        wal.compact(1, index - 1);
        run_until_idle(&wal);
    }
    // Even the oldest remaining segment file is well past the first one, which had the vote.
    assert!(files(&fs).keys().next().unwrap().as_str() > "0000000000000005.log");
    let (_, groups) = open(&fs.crash(1), 2).unwrap();
    let idle = groups.iter().find(|state| state.group == 5).unwrap();
    assert_eq!(
        idle.hard_state,
        HardState {
            term: 4,
            vote: 3,
            commit: 0
        }
    );
}
