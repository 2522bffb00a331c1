//! The WAL writes a term and a vote ahead of queued log entries, so that elections need not wait
//! for them. It writes the commit index, which it stores with them, in submission order.
//!
//! A frame is limited to about six entries here.

use std::sync::Arc;

use eraft_core::wal::WalOptions;
use parking_lot::Mutex;

use crate::support::wals::*;

fn write_one_frame(wal: &TestWal) {
    // `step` does the WAL's next unit of work, which is a frame whenever a batch is queued.
    assert!(wal.step());
}

fn several_frames_of_entries(group: u32) -> Entries {
    entries(group, 1..=100)
}

#[test]
fn a_vote_overtakes_queued_entries() {
    let wal = TestWal::new();
    wal.run_until_idle(); // Lets the new WAL preallocate its next file.
    let vote = hard_state(GROUP_1).term(9).vote_for(2);
    let entries_seq = wal.submit(several_frames_of_entries(GROUP_1));
    let vote_seq = wal.submit(vote);

    write_one_frame(&wal);

    assert!(!wal.is_durable(entries_seq));
    assert!(wal.is_vote_durable(vote_seq));
    let restarted = wal.open_copy_after_power_loss();
    restarted.assert_recovered_hard_state(vote);
    assert!(restarted.recovered(GROUP_1).last_index < 100);
}

/// The vote is submitted with commit index 10. If the WAL wrote that index ahead of the queued
/// entries, it would commit entries 3 to 10 of term 1, which are about to be replaced.
#[test]
fn a_vote_that_overtakes_entries_carries_the_old_commit_index() {
    let wal = TestWal::new();
    wal.submit(entries(GROUP_1, 1..=10).term(1));
    wal.submit_and_run_until_idle(hard_state(GROUP_1).term(1).vote_for(1).commit(2));
    // Another Raft group's entries keep the entries of term 2 out of the next frame.
    wal.submit(several_frames_of_entries(GROUP_2));
    wal.submit(entries(GROUP_1, 3..=10).term(2));
    let vote = hard_state(GROUP_1).term(2).vote_for(1);
    let seq = wal.submit(vote.commit(10));

    write_one_frame(&wal);

    assert!(wal.is_vote_durable(seq) && !wal.is_durable(seq));
    let after_one_frame = wal.open_copy_after_power_loss();
    after_one_frame.assert_recovered_hard_state(vote.commit(2));
    after_one_frame.assert_contains(entries(GROUP_1, 1..=10).term(1));
    // `term_runs` lists each term that occurs in the log.
    assert_eq!(
        after_one_frame.recovered(GROUP_1).term_runs,
        [term(1).starting_at_index(1)]
    );

    wal.run_until_durable(seq);

    let after_all_frames = wal.open_copy_after_power_loss();
    after_all_frames.assert_recovered_hard_state(vote.commit(10));
    let terms = [term(1).starting_at_index(1), term(2).starting_at_index(3)];
    assert_eq!(after_all_frames.recovered(GROUP_1).term_runs, terms);
}

#[test]
fn one_frame_makes_several_queued_votes_durable_and_the_latest_is_recovered() {
    let wal = TestWal::new();
    let arbitrary_candidate = |term: u64| 1 + term % 3;
    let vote_in_term = |term| {
        hard_state(GROUP_1)
            .term(term)
            .vote_for(arbitrary_candidate(term))
    };
    // Each frame must cover all three queued votes. The number of rounds is arbitrary.
    for term in (1..=18).step_by(3) {
        wal.submit(vote_in_term(term));
        wal.submit(vote_in_term(term + 1));
        let seq = wal.submit(vote_in_term(term + 2));
        write_one_frame(&wal);
        assert!(wal.is_durable(seq) && wal.is_vote_durable(seq));
    }
    // Of two votes that are queued together, recovery must return the later one.
    wal.submit(vote_in_term(19));
    wal.submit_and_run_until_idle(vote_in_term(20));

    wal.open_copy_after_power_loss()
        .assert_recovered_hard_state(vote_in_term(20));
}

type Callback = Box<dyn FnOnce() + Send>;

/// Runs a callback during the WAL's next sync. The WAL reads its clock to time each sync, so the
/// hook supplies a clock that runs the callback.
#[derive(Clone, Default)]
struct SyncHook(Arc<Mutex<Option<Callback>>>);

impl SyncHook {
    fn wal_options(&self) -> WalOptions {
        let hook = self.clone();
        let clock = move || {
            let callback = hook.0.lock().take();
            if let Some(callback) = callback {
                callback();
            }
            0 // The time does not matter.
        };
        WalOptions {
            clock_micros: Arc::new(clock),
            ..default_options()
        }
    }

    fn during_next_sync(&self, callback: impl FnOnce() + Send + 'static) {
        *self.0.lock() = Some(Box::new(callback));
    }
}

#[test]
fn a_vote_submitted_during_a_sync_becomes_durable_with_the_next_frame() {
    let hook = SyncHook::default();
    let wal = Arc::new(TestWal::with_options(hook.wal_options()));
    let second_vote = hard_state(GROUP_1).term(2).vote_for(3);
    let first_vote_seq = wal.submit(hard_state(GROUP_1).term(1).vote_for(1));
    // The sequence numbers that the callback's two submissions will get.
    let (entries_seq, second_vote_seq) = (first_vote_seq + 1, first_vote_seq + 2);
    let shared_wal = wal.clone();
    hook.during_next_sync(move || {
        assert_eq!(
            shared_wal.submit(several_frames_of_entries(GROUP_2)),
            entries_seq
        );
        assert_eq!(shared_wal.submit(second_vote), second_vote_seq);
    });

    write_one_frame(&wal);
    assert_eq!(wal.durable_seq(), first_vote_seq);
    assert_eq!(wal.progress().durable_votes_seq, first_vote_seq);

    // The second frame holds the second vote, but only some of the entries.
    write_one_frame(&wal);
    assert_eq!(wal.durable_seq(), first_vote_seq);
    assert_eq!(wal.progress().durable_votes_seq, second_vote_seq);
    wal.open_copy_after_power_loss()
        .assert_recovered_hard_state(second_vote);
}

/// Each new segment file starts with a copy of every group's hard state.
#[test]
fn an_idle_group_keeps_its_vote_when_the_segment_with_that_vote_is_deleted() {
    let wal = TestWal::new();
    let vote = hard_state(GROUP_2).term(4).vote_for(3);
    wal.submit(vote);

    for index in 1..=300 {
        wal.submit(entry(GROUP_1, index));
        wal.compact_through(GROUP_1, index - 1);
        wal.run_until_idle();
    }

    // The vote was written to segment 1. Paths sort by segment number.
    let oldest_segment = &segments(&wal.disk)[0];
    assert!(
        oldest_segment.path > segment_path(5),
        "the vote's segment and several later ones must have been deleted"
    );
    wal.open_copy_after_power_loss()
        .assert_recovered_hard_state(vote);
}
