//! A leader transfers a snapshot to a follower, which then installs it in place of its own state.
//! These tests make either stage fail or wait, and check that no data is lost.
//! `snapshot/receive.rs` has more tests of the transfer.
//!
//! The leader has applied 20 entries, and a follower starts with 6 other applied entries.

use eraft_core::engine::{Cause, ErrorCode};
use eraft_core::store::InjectedDamage;

use crate::support::data_dirs::DataDir;
use crate::support::engines::{assert_error, error_code};
use crate::support::install_fixtures::{
    KEY_ONLY_ON_FOLLOWER, LEADER_TERM, follower_with_entries_of_term, leader, outdated_follower,
};
use crate::support::test_engine::ResultMode::DiscardResults;
use crate::support::test_engine::{TestEngine, key, put, value};

/// The follower's entries have the leader's term, so appending more takes it to the snapshot's
/// index and term.
fn follower_that_can_catch_up() -> TestEngine {
    follower_with_entries_of_term(LEADER_TERM)
}

fn append_entries_up_to(follower: &mut TestEngine, last_index: u64) {
    for index in follower.last_log_index() + 1..=last_index {
        follower.append_durably(put(key(index), value(index)));
    }
}

#[track_caller]
fn assert_applies_new_entries(follower: &mut TestEngine) {
    follower.append_and_apply(put("a", "1"));
    assert_eq!(follower.applied_index(), follower.last_log_index());
}

#[test]
fn a_snapshot_not_newer_than_the_applied_index_is_rejected() {
    let snapshot = leader().export_snapshot();
    for applied_index in [snapshot.header.index, snapshot.header.index + 1] {
        // The follower catches up only after it has received the snapshot.
        let mut follower = follower_that_can_catch_up();
        let keyspace_count = follower.keyspace_count();
        follower.receive_whole_snapshot(&snapshot);
        append_entries_up_to(&mut follower, applied_index);
        follower.apply_whole_log();
        let state_before = follower.state_hash();
        assert_eq!(
            error_code(follower.install(&snapshot)),
            ErrorCode::BadRequest
        );
        assert_eq!(follower.state_hash(), state_before);
        assert_eq!(follower.keyspace_count(), keyspace_count);
        assert_applies_new_entries(&mut follower);
    }
}

#[test]
fn a_snapshot_is_rejected_if_the_applied_index_reaches_it_before_apply_is_suspended() {
    let snapshot = leader().export_snapshot();
    let index = snapshot.header.index;
    let mut follower = follower_that_can_catch_up();
    let keyspace_count = follower.keyspace_count();
    follower.receive_whole_snapshot(&snapshot);
    append_entries_up_to(&mut follower, index);

    let install = follower.start_install(&snapshot);
    // The first step only accepts the request. Entries can be applied until the second.
    follower.step().unwrap();
    follower.start_apply_up_to(index, DiscardResults);

    assert_eq!(
        error_code(follower.await_response(install)),
        ErrorCode::BadRequest
    );
    assert_eq!(follower.applied_index(), index);
    assert_eq!(follower.keyspace_count(), keyspace_count);
    assert_eq!(follower.get(key(index)), Some(value(index)));
    assert_applies_new_entries(&mut follower);
}

#[test]
fn a_missing_or_corrupted_snapshot_is_rejected_without_changing_state() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    let state_before = follower.state_hash();
    assert_eq!(
        error_code(follower.install(&snapshot)),
        ErrorCode::SnapshotLost,
        "the snapshot has not been received"
    );

    let arbitrary_offset = 30;
    for number in 0..snapshot.parts.len() {
        let mut corrupted = snapshot.clone();
        corrupted.parts[number][arbitrary_offset] ^= 1;
        assert_eq!(
            error_code(follower.receive_parts(&corrupted, number + 1)),
            ErrorCode::DataDamaged
        );
        assert_eq!(
            error_code(follower.install(&snapshot)),
            ErrorCode::SnapshotLost
        );
        assert_eq!(follower.state_hash(), state_before);
    }
    assert!(!follower.has_failed());
}

#[test]
fn a_snapshot_of_another_cluster_is_rejected() {
    let snapshot = leader().export_snapshot();
    let follower_id = 2;
    let node_of_another_cluster = DataDir::in_memory()
        .with_node_id(follower_id)
        .in_another_cluster()
        .open();

    assert_eq!(
        error_code(node_of_another_cluster.receive_parts(&snapshot, 1)),
        ErrorCode::DataMismatch
    );
    assert_eq!(
        error_code(node_of_another_cluster.install(&snapshot)),
        ErrorCode::SnapshotLost
    );
    assert_eq!(node_of_another_cluster.applied_index(), 0);
}

#[test]
fn an_out_of_order_or_unannounced_part_is_rejected() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    assert_eq!(
        error_code(follower.receive_one_part(&snapshot, 0)),
        ErrorCode::BadRequest
    );

    follower.receive_announcement(&snapshot).unwrap();
    assert_eq!(
        error_code(follower.receive_one_part(&snapshot, 1)),
        ErrorCode::DataDamaged
    );
    // The error has ended the transfer.
    assert_eq!(
        error_code(follower.receive_one_part(&snapshot, 0)),
        ErrorCode::BadRequest
    );
}

#[test]
fn an_install_on_a_full_disk_waits_and_the_old_state_stays_readable() {
    let (leader, follower) = (leader(), outdated_follower());
    let snapshot = leader.export_snapshot();
    follower.receive_whole_snapshot(&snapshot);
    assert_ne!(follower.state_hash(), leader.state_hash());

    // Only RocksDB runs out of space. The WAL is on another disk.
    follower.dir.fill_store_disk();
    let install = follower.start_install(&snapshot);
    follower.run_until_idle();
    assert!(!follower.has_response() && !follower.has_failed());
    assert!(follower.poll().disk_full);
    let initial_value = "old";
    assert_eq!(follower.get(KEY_ONLY_ON_FOLLOWER).unwrap(), initial_value);

    follower.dir.free_store_disk();
    follower.await_response(install).unwrap();
    assert!(!follower.poll().disk_full);
    assert_eq!(follower.state_hash(), leader.state_hash());
}

/// The failed write only stages rows. The flush makes the switch to the snapshot's state
/// durable, so after it fails, a restart may find either state.
#[test]
fn a_failed_write_aborts_a_transfer_but_a_failed_flush_fails_the_engine() {
    let (leader, mut follower) = (leader(), outdated_follower());
    let snapshot = leader.export_snapshot();
    let state_before = follower.state_hash();

    follower.dir.fail_next_store_writes(1);
    assert_eq!(
        error_code(follower.receive_parts(&snapshot, 2)),
        ErrorCode::Io
    );
    assert_eq!(follower.state_hash(), state_before);
    assert!(!follower.has_failed());
    assert_applies_new_entries(&mut follower);

    follower.receive_whole_snapshot(&snapshot);
    follower.start_install(&snapshot);
    follower.dir.fail_next_store_flush();
    while !follower.has_failed() {
        follower.step().unwrap();
    }
    assert_error(
        &follower.failure().unwrap(),
        ErrorCode::Failed,
        Cause::SnapshotInstallFailed,
    );

    let own_last_index = follower.last_log_index();
    let follower = follower.restart();
    let has_new_state = follower.state_hash() == leader.state_hash();
    // The restart loses unflushed changes, so the old state is recognized by its index, not by its
    // hash. The snapshot's index is higher than `own_last_index`.
    let has_old_state = follower.applied_index() <= own_last_index;
    assert!(has_new_state || has_old_state);
}

/// The engine must keep running, so that the node can rebuild its store.
#[test]
fn damage_during_an_install_leaves_the_engine_running_with_one_whole_state() {
    let leader = leader();
    let snapshot = leader.export_snapshot();
    let mut installed_by_step = Vec::new();
    for step_count in 0..8 {
        let follower = outdated_follower();
        let old_state = (follower.state_hash(), follower.last_log_index());
        follower.receive_whole_snapshot(&snapshot);
        let install = follower.start_install(&snapshot);
        follower.run_steps(step_count);
        follower
            .dir
            .inject_store_damage(Some(InjectedDamage::Compaction));

        let outcome = follower.await_response(install);
        if let Err(error) = &outcome {
            assert_eq!(error.code, ErrorCode::DataDamaged);
        }
        assert!(!follower.has_failed(), "after {step_count} steps");

        follower.dir.inject_store_damage(None);
        let follower = follower.restart();
        follower.apply_whole_log();
        let expected = match outcome {
            Ok(_) => (leader.state_hash(), snapshot.header.index),
            Err(_) => old_state,
        };
        let state = (follower.state_hash(), follower.last_log_index());
        assert_eq!(state, expected, "after {step_count} steps");
        installed_by_step.push(outcome.is_ok());
    }
    installed_by_step.dedup();
    assert_eq!(installed_by_step, [false, true]);
}

#[test]
fn an_install_waits_for_an_apply_that_is_blocked_by_a_full_disk() {
    let (leader, mut follower) = (leader(), outdated_follower());
    let snapshot = leader.export_snapshot();
    follower.receive_whole_snapshot(&snapshot);
    follower.dir.fill_store_disk();
    // After a flush has hit the full disk, RocksDB rejects writes.
    follower.start_store_flush().unwrap();
    let blocked_index = follower.append_durably(put("blocked", "1"));
    follower.start_apply_up_to(blocked_index, DiscardResults);
    follower.run_until_idle();
    assert_eq!(
        follower.applied_index(),
        blocked_index - 1,
        "the new entry is not applied"
    );

    let install = follower.start_install(&snapshot);
    follower.run_until_idle();
    assert!(!follower.has_response());

    follower.dir.free_store_disk();
    let response_body = follower.await_response(install).unwrap();
    assert!(response_body.is_empty());
    assert_eq!(follower.state_hash(), leader.state_hash());
}

#[test]
fn an_aborted_transfer_does_not_leave_the_disk_reported_as_full() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    follower.dir.fill_store_disk();
    // Like a flush that RocksDB starts itself, this one fails without the engine noticing.
    assert!(follower.with_store(|store| store.flush()).unwrap().is_err());
    assert_eq!(
        error_code(follower.receive_parts(&snapshot, 2)),
        ErrorCode::DiskFull
    );

    follower.dir.free_store_disk();
    // The engine checks for free space once per second.
    follower.set_clock_ms_and_run(2_000);
    assert!(!follower.poll().disk_full && !follower.has_failed());
}
