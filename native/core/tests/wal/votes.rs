//! The WAL writes a vote ahead of queued records (log entries). The commit index that it writes
//! with the vote is never ahead of the durable log.
//!
//! Each submission returns a sequence number. Submissions up to `durable_seq` are fully durable. Up
//! to `durable_votes_seq`, at least their terms and votes are.
//!
//! The WAL has no threads here. Each `wal.step()` makes one write of limited size, a *frame*, and
//! syncs it. Batches are built by `entries(group, indexes, term)` and `hard_state(group, term,
//! vote, commit)`.

use std::sync::Arc;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;
use parking_lot::Mutex;

use crate::support::wals::*;

/// The WAL stamps a salt on its frames, to tell them from stale bytes in a reused segment file, so
/// each open of a disk needs a new one.
const FIRST_SALT: u64 = 1;
const SECOND_SALT: u64 = 2;

/// Returns the state of each Raft group that a restart would find if the power failed now. `seed`
/// decides which unsynced writes survive. `fs` is not changed.
fn recover_after_power_loss(fs: &MemoryFileSystem, seed: u64) -> Vec<GroupState> {
    let (_wal, groups) = open(&fs.crash(seed), SECOND_SALT).unwrap();
    groups
}

#[test]
fn a_vote_overtakes_queued_records() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, FIRST_SALT).unwrap();
    run_until_idle(&wal);
    // The 100 entries need several frames, and the test lets the WAL write only the first.
    let records_seq = wal.submit(entries(1, 1..=100, 1)).unwrap();
    let vote_seq = wal.submit(hard_state(1, 9, 2, 0)).unwrap();
    assert!(wal.step());
    assert!(wal.durable_seq() < records_seq);
    assert_eq!(wal.durable_votes_seq(), vote_seq);
    drop(wal);
    let groups = recover_after_power_loss(&fs, /* seed */ 3);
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

/// Entries 1 to 10 are on disk. New entries 3 to 10 are queued, and so is a vote with commit index
/// 10. The vote is written first, and must not mark the old entries 3 to 10 as committed.
#[test]
fn a_vote_that_overtakes_records_carries_the_old_commit_index() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, FIRST_SALT).unwrap();
    wal.submit(entries(1, 1..=10, 1)).unwrap();
    wal.submit(hard_state(1, 1, 1, 2)).unwrap();
    run_until_idle(&wal);
    // Group 2's records fill the next frame, so that group 1's new entries stay queued.
    wal.submit(entries(2, 1..=50, 1)).unwrap();
    wal.submit(entries(1, 3..=10, 2)).unwrap();
    let commit_seq = wal.submit(hard_state(1, 2, 1, 10)).unwrap();
    assert!(wal.step());
    assert!(wal.durable_seq() < commit_seq && wal.durable_votes_seq() == commit_seq);
    let groups = recover_after_power_loss(&fs, /* seed */ 1);
    assert_eq!(
        groups[0].hard_state,
        HardState {
            term: 2,
            vote: 1,
            commit: 2
        }
    );
    // `term_runs` has the first index and the term of each run of entries with the same term.
    assert_eq!(groups[0].term_runs, [(1, 1)]);
    step_until_durable(&wal, commit_seq);
    let groups = recover_after_power_loss(&fs, /* seed */ 1);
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
    let (wal, _) = open(&fs, FIRST_SALT).unwrap();
    for term in 1..=20 {
        let candidate = 1 + term % 3;
        let seq = wal.submit(hard_state(1, term, candidate, 0)).unwrap();
        if term % 3 == 0 {
            assert!(wal.step());
            assert_eq!((wal.durable_seq(), wal.durable_votes_seq()), (seq, seq));
        }
    }
    run_until_idle(&wal);
    let groups = recover_after_power_loss(&fs, /* seed */ 1);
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
    // The WAL reads the clock to time each sync, after it has built the frame. The test uses that
    // call to run a hook, once, at exactly this moment.
    let clock = move || {
        let hook = clock_hook.lock().take();
        if let Some(hook) = hook {
            hook();
        }
        0 // The time does not matter.
    };
    let fs = MemoryFileSystem::new();
    let options = WalOptions {
        clock_micros: Arc::new(clock),
        ..options(FIRST_SALT)
    };
    let (wal, _) = open_with(&fs, options).unwrap();
    let wal = Arc::new(wal);
    let first_vote_seq = wal.submit(hard_state(1, 1, 1, 0)).unwrap();
    let submitter = wal.clone();
    *hook.lock() = Some(Box::new(move || {
        submitter.submit(entries(2, 1..=50, 1)).unwrap();
        submitter.submit(hard_state(1, 2, 3, 0)).unwrap();
    }));
    // The hook's vote is the second submission after the first vote.
    let second_vote_seq = first_vote_seq + 2;
    assert!(wal.step());
    assert_eq!(
        (wal.durable_seq(), wal.durable_votes_seq()),
        (first_vote_seq, first_vote_seq)
    );
    // The next frame has the second vote, but not all of the 50 entries that precede it.
    assert!(wal.step());
    assert_eq!(
        (wal.durable_seq(), wal.durable_votes_seq()),
        (first_vote_seq, second_vote_seq)
    );
    let groups = recover_after_power_loss(&fs, /* seed */ 1);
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
    let (wal, _) = open(&fs, FIRST_SALT).unwrap();
    wal.submit(hard_state(5, 4, 3, 0)).unwrap();
    for index in 1..=300 {
        wal.submit(entries(1, index..=index, 1)).unwrap();
        // Discards group 1's earlier entries, so that old segment files are deleted.
        wal.compact(1, index - 1);
        run_until_idle(&wal);
    }
    // The vote was written to segment 1. The sorted file names show that it has been deleted.
    let oldest_segment = files(&fs).into_keys().next().unwrap();
    assert!(oldest_segment.as_str() > "0000000000000005.log");
    let groups = recover_after_power_loss(&fs, /* seed */ 1);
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
