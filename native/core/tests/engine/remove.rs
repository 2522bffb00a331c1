//! Tests removing the replica of one Raft group from a node. After any failure, either the whole
//! replica or only its tombstone remains. The other groups keep their data.
//!
//! The removed group is always group 2 of `SplitScenario`.

use std::collections::BTreeMap;

use eraft_core::engine::{EngineError, ErrorCode};
use eraft_core::sys::Fault;
use eraft_core::wal::HardState;

use crate::support::data_dirs::DataDir;
use crate::support::snapshots::try_await_response;
use crate::support::split_scenario::{LAST_INDEXES, SplitScenario};
use crate::support::test_engine::TestEngine;

const REMOVED_GROUP: u32 = 2;
const OTHER_GROUPS: [u32; 2] = [1, 3];
/// The id of the removed replica, which its tombstone records. The value is large, so that the
/// tests would notice a truncation to 32 bits.
const REPLICA_ID: u64 = 0x7_0000_0001;

/// Runs the part of the workload that the engine has not applied yet, or has lost in a power loss.
fn finish_scenario(scenario: &mut SplitScenario, engine: &TestEngine) {
    // `run` reports here how far each log became durable, which matters only if it fails.
    let mut ignored_durable_indexes = BTreeMap::new();
    scenario.run(engine, &mut ignored_durable_indexes).unwrap();
}

fn engine_with_three_groups(scenario: &mut SplitScenario) -> TestEngine {
    let engine = DataDir::in_memory_with_small_buffers().open();
    finish_scenario(scenario, &engine);
    engine
}

/// Returns the request id.
fn start_removal(engine: &TestEngine) -> u32 {
    engine.start_request(|request_id| engine.remove_group(REMOVED_GROUP, REPLICA_ID, request_id))
}

fn remove(engine: &TestEngine) -> Result<(), EngineError> {
    try_await_response(engine, start_removal(engine)).map(drop)
}

fn is_replica_in_rocksdb(engine: &TestEngine) -> bool {
    engine.key_range_and_size(REMOVED_GROUP).unwrap().is_some()
}

fn only_tombstone_remains(engine: &TestEngine) -> bool {
    engine.tombstones().unwrap() == [(REMOVED_GROUP, REPLICA_ID)]
        && !is_replica_in_rocksdb(engine)
        && engine.durable_log(REMOVED_GROUP).unwrap().last_index == 0
}

/// `scenario` records a hash of each group's state when it first applies an entry. Each group must
/// be at its last entry, and still have the hash recorded there.
#[track_caller]
fn assert_at_end_of_scenario(scenario: &mut SplitScenario, engine: &TestEngine, groups: &[u32]) {
    for &group in groups {
        let last_index = LAST_INDEXES[group as usize - 1]; // Group ids start at 1.
        assert_eq!(engine.applied_index_for_group(group), Ok(last_index));
        scenario.check_state_hash(engine, group).unwrap();
    }
}

#[test]
fn a_removed_replica_can_be_recreated_from_a_snapshot() {
    let vote_for = |candidate_id, term| HardState {
        term,
        vote: std::num::NonZeroU64::new(candidate_id),
        commit: 0,
    };
    let mut scenario = SplitScenario::without_flushes();
    let engine = engine_with_three_groups(&mut scenario);
    let snapshot = engine.export_snapshot_for_group(REMOVED_GROUP);
    let original_state = engine.state_hash_for_group(REMOVED_GROUP);
    engine
        .submit_hard_state(REMOVED_GROUP, vote_for(/* candidate */ 10, /* term */ 9))
        .unwrap();

    remove(&engine).unwrap();
    assert!(only_tombstone_remains(&engine));
    // Checks again, because merely asking about a removed group must not recreate it.
    assert!(only_tombstone_remains(&engine));
    assert_at_end_of_scenario(&mut scenario, &engine, &OTHER_GROUPS);

    // The new replica knows nothing of term 9, so it can vote in a lower term.
    let new_vote = vote_for(/* candidate */ 4, /* term */ 3);
    engine.submit_hard_state(REMOVED_GROUP, new_vote).unwrap();
    engine.run_until_idle();
    assert_eq!(
        engine.durable_log(REMOVED_GROUP).unwrap().hard_state,
        new_vote
    );
    let engine = engine.restart_after_power_loss(/* seed */ 1);
    assert_eq!(
        engine.durable_log(REMOVED_GROUP).unwrap().hard_state,
        new_vote
    );

    engine.receive_and_install(&snapshot);
    assert_eq!(engine.state_hash_for_group(REMOVED_GROUP), original_state);
    // The tombstone stays, because it refers to the old replica.
    assert_eq!(engine.tombstones().unwrap(), [(REMOVED_GROUP, REPLICA_ID)]);
    let engine = engine.restart();
    assert_eq!(engine.state_hash_for_group(REMOVED_GROUP), original_state);
    assert_at_end_of_scenario(&mut scenario, &engine, &[1, 2, 3]);
}

#[test]
fn a_tombstone_prevents_a_later_split_from_creating_the_group() {
    let engine = DataDir::in_memory_with_small_buffers().open();
    remove(&engine).unwrap();

    let mut scenario = SplitScenario::without_flushes();
    finish_scenario(&mut scenario, &engine);

    assert_at_end_of_scenario(&mut scenario, &engine, &[1]);
    assert!(only_tombstone_remains(&engine));
    let groups_created_by_splits = engine.take_split_children().unwrap();
    assert!(groups_created_by_splits.is_empty());
}

/// The removed log holds the split entry that created group 3.
#[test]
fn removing_a_group_keeps_the_group_that_was_split_off_from_it() {
    let mut scenario = SplitScenario::without_flushes();
    let engine = engine_with_three_groups(&mut scenario);
    remove(&engine).unwrap();

    let engine = engine.restart_after_power_loss(/* seed */ 3);
    assert!(only_tombstone_remains(&engine));
    finish_scenario(&mut scenario, &engine);
    assert_at_end_of_scenario(&mut scenario, &engine, &OTHER_GROUPS);
}

/// Reopens `dir` after an attempted removal. Also checks that repeating the removal succeeds.
/// `was_acknowledged` is true if the engine had reported the first attempt as successful.
fn assert_intact_or_fully_removed(
    dir: &DataDir,
    scenario: &mut SplitScenario,
    was_acknowledged: bool,
) {
    let engine = dir.open();
    let expected_groups: &[u32] = if only_tombstone_remains(&engine) {
        &OTHER_GROUPS
    } else {
        assert!(!was_acknowledged, "an acknowledged removal was undone");
        assert_eq!(
            engine.tombstones().unwrap(),
            [],
            "a replica that is not fully removed must have no tombstone"
        );
        &[1, 2, 3]
    };
    let groups = engine
        .recovered_groups()
        .iter()
        .map(|state| state.log.group);
    assert_eq!(Vec::from_iter(groups), expected_groups);
    finish_scenario(scenario, &engine);
    assert_at_end_of_scenario(scenario, &engine, expected_groups);

    remove(&engine).unwrap();
    assert!(only_tombstone_remains(&engine));
}

/// Counts the file operations of a fault-free removal, and then injects `fault` into each in turn.
fn assert_atomic_under_fault(mut scenario: SplitScenario, fault: Fault) {
    let engine = engine_with_three_groups(&mut scenario);
    let operation_count = engine
        .dir
        .count_file_operations(|| remove(&engine).unwrap());
    assert!(
        operation_count > 1,
        "too few operations to test: {operation_count}"
    );
    engine.cut_power(/* seed */ 0);
    assert_intact_or_fully_removed(&engine.dir, &mut scenario, /* was_acknowledged */ true);

    for operation in 1..=operation_count {
        println!("{fault:?} at file operation {operation}");
        let engine = engine_with_three_groups(&mut scenario);
        engine
            .dir
            .fail_nth_file_operation_from_now(operation, fault);
        let was_acknowledged = remove(&engine).is_ok();
        engine.cut_power(/* seed */ operation);
        assert_intact_or_fully_removed(&engine.dir, &mut scenario, was_acknowledged);
    }
}

#[test]
fn removal_is_atomic_under_a_power_loss_at_any_operation() {
    assert_atomic_under_fault(SplitScenario::without_flushes(), Fault::PowerLoss);
    assert_atomic_under_fault(SplitScenario::with_flushes(), Fault::PowerLoss);
}

#[test]
fn removal_is_atomic_under_an_io_error_at_any_operation() {
    assert_atomic_under_fault(SplitScenario::with_flushes(), Fault::Error);
}

#[test]
fn removal_is_atomic_under_a_power_loss_or_shutdown_between_any_two_steps() {
    let mut scenario = SplitScenario::without_flushes();
    for step_count in 0.. {
        println!("stop after {step_count} steps");
        let engine = engine_with_three_groups(&mut scenario);
        start_removal(&engine);
        let did_every_step_find_work = (0..step_count).all(|_| engine.step().unwrap());
        let was_acknowledged = engine.has_response();
        // Alternates between a power loss and a clean shutdown.
        if step_count % 2 == 0 {
            engine.cut_power(/* seed */ step_count);
        } else {
            engine.close();
        }
        assert_intact_or_fully_removed(&engine.dir, &mut scenario, was_acknowledged);
        if !did_every_step_find_work {
            assert!(step_count > 5, "a removal takes several steps");
            break;
        }
    }
}

/// Cuts the power as soon as the replica is gone from RocksDB. Its log is deleted only after that.
fn dir_with_interrupted_removal(scenario: &mut SplitScenario) -> DataDir {
    let engine = engine_with_three_groups(scenario);
    start_removal(&engine);
    while is_replica_in_rocksdb(&engine) {
        engine.step().unwrap();
    }
    engine.cut_power(/* seed */ 1);
    engine.dir.clone()
}

#[test]
fn a_removal_resumed_at_startup_survives_another_power_loss() {
    let mut scenario = SplitScenario::without_flushes();
    let dir = dir_with_interrupted_removal(&mut scenario);
    let startup_operations = dir.count_file_operations(|| drop(dir.open()));

    for operation in 1..=startup_operations {
        println!("power loss at file operation {operation}");
        let dir = dir_with_interrupted_removal(&mut scenario);
        dir.fail_nth_file_operation_from_now(operation, Fault::PowerLoss);
        // Discards unsynced writes, whether or not the engine has managed to open.
        match dir.try_open() {
            Ok(engine) => engine.cut_power(/* seed */ operation),
            Err(_) => dir.lose_unsynced_writes(/* seed */ operation),
        }
        assert!(only_tombstone_remains(&dir.open()));
    }
}

/// `Overloaded` is the code for a request that the engine is too busy to accept.
#[test]
fn requests_for_a_group_that_is_being_removed_are_rejected() {
    let engine = engine_with_three_groups(&mut SplitScenario::without_flushes());
    let removal = start_removal(&engine);
    let second_removal = start_removal(&engine);
    let archive = engine.start_request(|request_id| engine.archive(REMOVED_GROUP, request_id));
    engine.run_until_idle();

    let outcomes = BTreeMap::from_iter(engine.take_request_outcomes());
    assert_eq!(outcomes[&removal], Ok(()));
    assert_eq!(outcomes[&second_removal], Err(ErrorCode::Overloaded));
    assert_eq!(outcomes[&archive], Err(ErrorCode::Overloaded));
    assert!(!engine.has_failed());
    assert!(only_tombstone_remains(&engine));
}

#[test]
fn a_removal_that_waited_for_disk_space_does_not_leave_the_disk_reported_as_full() {
    for fills_before_last_stage in [false, true] {
        let engine = engine_with_three_groups(&mut SplitScenario::without_flushes());
        let removal = start_removal(&engine);
        while fills_before_last_stage && is_replica_in_rocksdb(&engine) {
            engine.step().unwrap();
        }
        engine.dir.fill_store_disk();
        engine.run_until_idle();
        assert!(engine.poll().disk_full && !engine.has_response());

        engine.dir.free_store_disk();
        engine.set_clock_ms_and_run(1_000);
        engine.await_response(removal).unwrap();
        assert!(only_tombstone_remains(&engine));
        assert!(!engine.poll().disk_full);
    }
}
