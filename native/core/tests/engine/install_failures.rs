//! A leader *transfers* a Raft snapshot to a follower, which then *installs* it in place of its own
//! state. These tests make either stage fail or wait, and check that no data is lost.
//!
//! Each node is only a storage engine: a WAL and a store (RocksDB). `leader()` has applied 20
//! entries, and a follower starts with 6 other applied entries.
//!
//! A transfer starts with an *announcement* that describes the snapshot, and continues with the
//! numbered *parts* of its file. The follower answers each with the number of the next part that
//! it needs. Parts are numbered from 0.
//!
//! The engine has no background threads here. Each call of `step` does one unit of their work, such
//! as one RocksDB write, and returns whether it made progress. `run_until_idle` and
//! `await_response` call `step` until it makes none. `poll` only reports the engine's status.

use eraft_core::engine::{Cause, ErrorCode};

use crate::support::data_dirs::DataDir;
use crate::support::engines::{assert_error, error_code};
use crate::support::install_fixtures::{
    KEY_ONLY_ON_FOLLOWER, LEADER_TERM, follower_with_entries_of_term, leader, outdated_follower,
};
use crate::support::snapshot_files::snapshot_file_name;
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
    for applied_index in [snapshot.info.index, snapshot.info.index + 1] {
        let catch_up = |follower: &mut TestEngine| {
            append_entries_up_to(follower, applied_index);
            follower.apply_whole_log();
        };

        let mut follower = follower_that_can_catch_up();
        catch_up(&mut follower);
        assert_eq!(
            error_code(follower.receive_announcement(&snapshot)),
            ErrorCode::BadRequest
        );

        // This follower catches up only after it has received the snapshot.
        let mut follower = follower_that_can_catch_up();
        follower.receive_whole_snapshot(&snapshot);
        catch_up(&mut follower);
        let state_before = follower.state_hash();
        assert_eq!(
            error_code(follower.install(&snapshot)),
            ErrorCode::BadRequest
        );
        assert_eq!(follower.state_hash(), state_before);
        assert_applies_new_entries(&mut follower);
    }
}

#[test]
fn a_snapshot_is_rejected_if_the_applied_index_reaches_it_during_verification() {
    let snapshot = leader().export_snapshot();
    let index = snapshot.info.index;
    let mut follower = follower_that_can_catch_up();
    follower.receive_whole_snapshot(&snapshot);
    append_entries_up_to(&mut follower, index);

    let install = follower.start_install(&snapshot);
    // An installation begins by verifying the snapshot file, and entries can be applied meanwhile.
    follower.step().unwrap();
    follower.start_apply_up_to(index, DiscardResults);

    assert_eq!(
        error_code(follower.await_response(install)),
        ErrorCode::BadRequest
    );
    assert_eq!(follower.applied_index(), index);
    assert_eq!(follower.get(key(index)), Some(value(index)));
    assert_applies_new_entries(&mut follower);
}

#[test]
fn a_missing_or_corrupted_snapshot_is_rejected_without_changing_state() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    let state_before = follower.state_hash();
    assert_eq!(
        error_code(follower.install(&snapshot)),
        ErrorCode::Io,
        "the snapshot file has not been received"
    );

    let length = snapshot.file_bytes().len();
    let arbitrary_offsets = [30, 200, length - 60, length - 1];
    for offset in arbitrary_offsets {
        follower.receive_whole_snapshot(&snapshot);
        follower
            .dir
            .flip_bit(&follower.dir.snapshot_path(&snapshot.info), offset);
        assert_eq!(
            error_code(follower.install(&snapshot)),
            ErrorCode::DataDamaged,
            "byte {offset}"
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
    node_of_another_cluster.receive_whole_snapshot(&snapshot);

    assert_eq!(
        error_code(node_of_another_cluster.install(&snapshot)),
        ErrorCode::DataMismatch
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

    assert_eq!(follower.receive_announcement(&snapshot), Ok(0));
    assert_eq!(
        error_code(follower.receive_one_part(&snapshot, 1)),
        ErrorCode::BadRequest
    );
    assert_eq!(follower.receive_one_part(&snapshot, 0), Ok(1));
}

#[test]
fn a_transfer_resumes_after_a_restart_until_another_snapshot_is_announced() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    follower.receive_announcement(&snapshot).unwrap();
    follower.receive_one_part(&snapshot, 0).unwrap();

    let follower = follower.restart();
    assert_eq!(follower.receive_announcement(&snapshot), Ok(1));

    let mut newer = snapshot.clone();
    newer.info.id = [1; 16];
    newer.info.index += 1;
    assert_eq!(follower.receive_announcement(&newer), Ok(0));
    // Only the partly received file of the newer snapshot remains.
    assert_eq!(
        follower.dir.snapshot_files(),
        [snapshot_file_name(&newer.info) + ".part"]
    );

    // The first snapshot can still be transferred again.
    follower.receive_whole_snapshot(&snapshot);
    assert_eq!(
        follower.receive_announcement(&snapshot),
        Ok(snapshot.info.part_count),
        "no part is missing"
    );
}

#[test]
fn an_install_on_a_full_disk_waits_and_the_old_state_stays_readable() {
    let (leader, follower) = (leader(), outdated_follower());
    let snapshot = leader.export_snapshot();
    follower.receive_whole_snapshot(&snapshot);
    assert_ne!(follower.state_hash(), leader.state_hash());

    // Only RocksDB runs out of space. The WAL and the snapshot file are on another disk.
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

/// The failed write comes before the store switches to the snapshot's state. The flush makes that
/// switch durable, so after it fails, a restart may find either state.
#[test]
fn a_failed_write_aborts_an_install_but_a_failed_flush_fails_the_engine() {
    let (leader, mut follower) = (leader(), outdated_follower());
    let snapshot = leader.export_snapshot();
    follower.receive_whole_snapshot(&snapshot);
    let state_before = follower.state_hash();

    follower.dir.fail_next_store_writes(1);
    assert_eq!(error_code(follower.install(&snapshot)), ErrorCode::Io);
    assert_eq!(follower.state_hash(), state_before);
    assert!(!follower.has_failed());
    assert_applies_new_entries(&mut follower);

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
    assert_eq!(follower.failure().unwrap().code, ErrorCode::Failed);

    let own_last_index = follower.last_log_index();
    let follower = follower.restart();
    let has_new_state = follower.state_hash() == leader.state_hash();
    // The restart loses unflushed changes, so the old state is recognized by its index, not by its
    // hash. The snapshot's index is higher than `own_last_index`.
    let has_old_state = follower.applied_index() <= own_last_index;
    assert!(has_new_state || has_old_state);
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
fn an_aborted_install_does_not_leave_the_disk_reported_as_full() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    follower.receive_whole_snapshot(&snapshot);
    follower.dir.fill_store_disk();
    // Like a flush that RocksDB starts itself, this one fails without the engine noticing.
    assert!(follower.with_store(|store| store.flush()).unwrap().is_err());
    let install = follower.start_install(&snapshot);
    follower.run_until_idle();
    assert!(follower.poll().disk_full);

    follower.dir.fail_next_store_writes(1);
    assert_eq!(error_code(follower.await_response(install)), ErrorCode::Io);
    follower.set_clock_ms_and_run(1_000);
    assert!(follower.poll().disk_full, "no space has been freed yet");

    follower.dir.free_store_disk();
    follower.set_clock_ms_and_run(2_000);
    assert!(!follower.poll().disk_full && !follower.has_failed());
}
