//! All Raft groups of a node share one WAL. These tests remove a group from it, and create the
//! group again by writing under the same id. They include crashes and corruption.
//!
//! The WAL has no thread here. Writes and removals are queued until `run_until_idle` performs them.

use eraft_core::wal::{WalError, WalOptions};
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_driver::*;
use crate::support::wal_history::{RecordingWal, options_with_small_segments};
use crate::support::wals::*;

/// Returns actions for a `WalDriver`, which checks the WAL against a model at each restart. They
/// include appends, votes, group removals, and resets of a log to the end of a Raft snapshot.
fn random_actions(mut prng: Prng, count: usize) -> Vec<Action> {
    (0..count)
        .map(|_| prng.action_including_snapshots_and_removals())
        .collect()
}

#[test]
fn group_removals_survive_a_power_loss_at_any_disk_operation() {
    let actions = random_actions(Prng::from_seed(3), /* count */ 160);
    let operations = WalDriver::after_performing(&actions).disk.operation_count();
    assert!(operations > 300, "the workload is too short");

    // The disk stops working in the middle of `actions`. `seed` decides which unsynced writes
    // survive, and selects the actions after the restart.
    with_power_loss_at_each_operation(operations, |driver, seed| {
        let _interrupted = driver.open_and_perform(&actions);
        driver.restart_after_power_loss(seed).unwrap();
        driver
            .perform_all(&random_actions(Prng::from_seed(seed), /* count */ 8))
            .unwrap();
        driver.restart_after_power_loss(seed).unwrap();
    });
}

fn any_actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        12 => any::<u64>().prop_map(|seed| Prng::from_seed(seed).action_including_snapshots()),
        2 => any_group().prop_map(|group| Action::RemoveGroup { group }),
        3 => any_restart(),
    ];
    prop::collection::vec(action, 1..60)
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 300))]

    #[test]
    fn random_actions_with_group_removals_match_the_model(actions in any_actions()) {
        let mut driver = WalDriver::after_performing(&actions);
        // These restarts make the driver check the final state.
        driver.perform(&Action::CloseAndReopen).unwrap();
        driver.perform(&Action::KillAndReopen).unwrap();
    }
}

/// A `RecordingWal` remembers what was written. A flip is harmless if all of that is recovered,
/// and detected if the WAL refuses to open because of the corruption.
#[test]
fn a_flipped_bit_in_any_byte_is_detected_or_harmless() {
    let mut recorder = RecordingWal::new();
    for index in 1..=12 {
        recorder.write(entry(GROUP_1, index).term(1));
        recorder.write(entry(GROUP_2, index).term(2));
    }
    recorder.write(hard_state(GROUP_1).term(5).vote_for(2).commit(4));
    recorder.remove_group(GROUP_1);
    recorder.write(entries(GROUP_2, 13..=15).term(2));
    // Creates group 1 again. Its old entries and its old vote must not come back.
    recorder.write(entries(GROUP_1, 1..=2).term(1));

    let flips = recorder
        .close()
        .assert_each_bit_flip_is_detected_or_harmless();

    // The loose bounds only show that both detected and harmless flips occurred.
    assert!(flips.detected > 2000 && flips.harmless > 100, "{flips:?}");
}

#[test]
fn after_a_salvage_a_removed_group_is_absent_or_marked_as_damaged() {
    let mut recorder = RecordingWal::new();
    for index in 1..=40 {
        recorder.write(entry(GROUP_2, index));
    }
    // This frees the segments with the first entries of the group, but not the one with its last.
    recorder.remove_group(GROUP_2);
    recorder.write(entries(GROUP_1, 1..=2));
    recorder.wal.run_until_idle();

    let mut salvages_without_group = 0;
    recorder.close().for_each_bit_flip(|corrupted, context| {
        let options = || WalOptions {
            salvage_groups: Some(vec![GROUP_1]),
            ..options_with_small_segments()
        };
        let disk = corrupted.copy_with_all_writes_synced();
        let wal = TestWal::open(&disk, options()).expect(context);
        match wal.recovered_groups.iter().find(|log| log.group == GROUP_2) {
            // The flip has hit the removal.
            Some(log) => assert!(log.damage.is_some(), "{context}"),
            None => salvages_without_group += u32::from(wal.recovered(GROUP_1).damage.is_some()),
        }
        let reopened = TestWal::open(&disk.after_power_loss(), options()).expect(context);
        assert_eq!(reopened.recovered_groups, wal.recovered_groups, "{context}");
    });
    assert!(salvages_without_group > 100);
}

#[test]
fn removed_groups_use_no_space() {
    const ARBITRARY_REPLICA_ID: u64 = 1 << 50;
    let wal = TestWal::with_options(options_with_small_segments());
    // So many groups that even a few leftover bytes of each would overflow three 4 KiB segments.
    for group in GROUP_2..3000 {
        wal.submit(entries(group, 1..=3));
        wal.submit(
            hard_state(group)
                .term(4)
                .vote_for(ARBITRARY_REPLICA_ID)
                .commit(3),
        );
        // Until `run_until_idle` has written the removal, the WAL rejects writes to the group.
        wal.remove_group(group).unwrap();
        let during_removal = wal.try_submit(entry(group, /* index */ 4).term(5));
        assert!(matches!(during_removal, Err(WalError::InvalidBatch { .. })));
        wal.run_until_idle();
    }
    // Group 1 is the only one that is not removed.
    wal.submit_and_run_until_idle(entry(GROUP_1, /* index */ 1));

    let status = wal.status();
    assert_eq!(wal.logs().len(), 1, "{:?}", wal.logs());
    assert!(status.segments <= 3, "{status:?}");
    let wal = wal.kill_and_reopen();
    let ids: Vec<u32> = wal.recovered_groups.iter().map(|log| log.group).collect();
    assert_eq!(ids, [GROUP_1]);
}
