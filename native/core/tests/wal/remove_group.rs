//! Removing a Raft group's log from the WAL, which all groups of a node share, and creating it
//! again under the same id, with crashes and corruption.
//!
//! `WalDriver` performs actions on a WAL. After each restart, it checks the WAL against an
//! in-memory model of what was written.
//!
//! Batches are built by `entries(group, indexes, term)` and `hard_state(group, term, vote,
//! commit)`. The WAL has no threads here: `step_until_durable` and `run_until_idle` do its work.

use std::path::Path;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_driver::{Action, Prng, WalDriver, power_loss_at_every_operation};
use crate::support::wals::*;

fn random_actions(seed: u64, length: usize) -> Vec<Action> {
    let mut prng = Prng(seed);
    (0..length)
        .map(|_| prng.action_including_removals())
        .collect()
}

#[test]
fn group_removals_survive_a_power_loss_at_any_operation() {
    let actions = random_actions(/* seed */ 3, /* length */ 160);
    let fault_free = MemoryFileSystem::new();
    let mut driver = WalDriver::new(fault_free.clone());
    driver.run(&actions);
    assert_eq!(driver.wal.as_ref().unwrap().failure(), None);
    // The number of file system calls. Each one is a point at which the power can fail.
    let operations = fault_free.operation_count();
    assert!(operations > 300, "{operations}");
    // Runs the closure once per file system call, on a new disk that loses power at that call.
    power_loss_at_every_operation(operations, |driver, operation| {
        driver.run(&actions);
        // `crash` returns the disk after the power loss. The seed picks the writes that survive.
        let seed = operation;
        driver.restart(driver.fs.crash(seed)).unwrap();
        // The recovered WAL must accept more work, and survive a second power loss.
        for action in random_actions(seed, /* length */ 8) {
            driver.perform(&action).unwrap();
        }
        driver.perform(&Action::PowerLoss { seed }).unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        // Appends, votes, compactions and the like. A rebase is the installation of a snapshot.
        12 => any::<u64>().prop_map(|seed| Prng(seed).action_or_rebase()),
        // `Forget` calls `Wal::remove_group`.
        2 => (1u32..4).prop_map(|group| Action::Forget { group }),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        // A process crash. Unlike in a power loss, unsynced writes survive.
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(/* test cases to generate */ 300))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn random_actions_with_group_removals_match_the_model(actions in prop::collection::vec(any_action(), 1..60)) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.perform(action).unwrap();
        }
        // Checks against the model after a clean restart, and again after a process crash.
        driver.perform(&Action::Reopen).unwrap();
        driver.perform(&Action::Kill).unwrap();
    }
}

/// Returns options with small segment files. `salt` must differ for each open, so that stale bytes
/// in a reused file are not taken for new data.
fn small_options(salt: u64) -> WalOptions {
    WalOptions {
        segment_bytes: 4096,
        ..options(salt)
    }
}

#[test]
fn a_flipped_bit_in_any_byte_is_detected_or_harmless() {
    let fs = MemoryFileSystem::new();
    // An in-memory record of what the WAL should contain.
    let mut model = Model::default();
    let (wal, _) = open_with(&fs, small_options(/* salt */ 77)).unwrap();
    let submit = |model: &mut Model, batch: Batch| {
        model.apply(&batch);
        step_until_durable(&wal, wal.submit(batch).unwrap());
    };
    for index in 1..=12 {
        submit(&mut model, entries(1, index..=index, 1));
        submit(&mut model, entries(2, index..=index, 2));
    }
    submit(&mut model, hard_state(1, 5, 2, 4));
    step_until_durable(&wal, wal.remove_group(1).unwrap());
    model.groups.remove(&1);
    submit(&mut model, entries(2, 13..=15, 2));
    // Creates group 1 again. Its old entries and its old vote must not come back.
    submit(&mut model, entries(1, 1..=2, 1));
    wal.close().unwrap();
    let (mut intact, mut rejected) = (0, 0);
    for (name, bytes) in files(&fs).iter().filter(|(name, _)| name.ends_with(".log")) {
        for position in 0..bytes.len() {
            // Copies the disk, unsynced writes included, and flips one bit of the copy.
            let corrupted = fs.clean_copy();
            corrupted.flip_bits(
                &Path::new(DIR).join(name),
                position as u64,
                1 << (position % 8),
            );
            match open_with(&corrupted, small_options(/* salt */ 78)) {
                Ok((wal, groups)) => {
                    // Nothing may be lost. `matches` compares the logs, but not the votes.
                    model.matches(&wal, &groups).unwrap();
                    assert!(model.votes_match(&groups), "{name} {position}");
                    intact += 1;
                }
                Err(WalError::Corrupted { .. }) => rejected += 1,
                Err(error) => panic!("{name} {position}: {error}"),
            }
        }
    }
    // The bounds only show that both outcomes are common.
    assert!(rejected > 2000 && intact > 100, "{rejected} and {intact}");
}

/// A node runs for years while shards move, so removed groups must not accumulate.
#[test]
fn removed_groups_use_no_space() {
    /// The id of the replica that is voted for. Its value does not matter.
    const CANDIDATE_ID: u64 = 1 << 50;
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small_options(/* salt */ 1)).unwrap();
    for group in 2..3000 {
        wal.submit(entries(group, 1..=3, 1)).unwrap();
        wal.submit(hard_state(group, 4, CANDIDATE_ID, 3)).unwrap();
        // The WAL rejects submissions for a group until its removal is durable.
        let outcomes = [
            wal.remove_group(group),
            wal.submit(entries(group, 4..=4, 5)),
        ];
        assert!(matches!(
            outcomes,
            [Ok(_), Err(WalError::InvalidBatch { .. })]
        ));
        run_until_idle(&wal);
    }
    wal.submit(entries(1, 1..=1, 1)).unwrap();
    run_until_idle(&wal);
    let status = wal.status();
    assert_eq!(status.groups.len(), 1, "{status:?}");
    // Only a few segment files remain, although about 3,000 groups were written.
    assert!(status.segments <= 3, "{status:?}");
    drop(wal);
    let (_, groups) = open_with(&fs, small_options(/* salt */ 2)).unwrap();
    assert_eq!(groups.iter().map(|g| g.group).collect::<Vec<_>>(), [1]);
}
