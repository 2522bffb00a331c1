//! Tests shard splits in the storage engine. The engine must initialize each child's log, which
//! continues from the index of the split entry, and report the child to its caller. No group may be
//! lost in a power failure.

use std::collections::BTreeMap;

use eraft_core::engine::{ErrorCode, GroupRecovery};
use eraft_core::sys::Fault;
use eraft_core::wal::HardState;

use crate::support::batches::{GROUP as GROUP_1, UNBOUNDED};
use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::split_scenario::{LAST_INDEXES, SplitScenario};
use crate::support::test_engine::{TestEngine, key, put};

const FIRST_SPLIT_INDEX: u64 = 7;
const SECOND_SPLIT_INDEX: u64 = 11;
/// The Raft configuration that the scenario's split entries give to each child.
const CHILD_RAFT_CONF: &[u8] = b"members";

/// A node can be asked to vote in group 2 before it has applied the split that creates the group.
const EARLY_VOTE: HardState = HardState {
    term: 9,
    vote: std::num::NonZeroU64::new(CANDIDATE_ID),
    commit: 0,
};
/// Larger than 32 bits, to check that a vote is stored in full.
const CANDIDATE_ID: u64 = 0x5_0000_0001;

/// For each group, the last log index that the WAL has reported as durable. The scenario fills in
/// this map as it runs.
type DurableIndexes = BTreeMap<u32, u64>;

/// Memtables and WAL segments are small, so that even a short workload can fill them.
fn new_dir() -> DataDir {
    DataDir::in_memory_with_small_buffers()
}

fn engine_with_early_vote() -> TestEngine {
    let engine = new_dir().open();
    let wal_write = engine.submit_hard_state(/* group */ 2, EARLY_VOTE).unwrap();
    engine.wait_until_durable(wal_write);
    engine
}

fn splits_since_startup(engine: &TestEngine) -> u64 {
    engine.poll().split_count
}

/// Appends and applies the scenario's *records* (encoded log entries) of group 1, up to `index`.
fn run_group_1_up_to(index: u64, scenario: &mut SplitScenario, engine: &TestEngine) {
    while engine.applied_index() < index {
        let has_applied_an_entry = scenario
            .apply_next_record(engine, GROUP_1, &mut DurableIndexes::new())
            .unwrap();
        assert!(has_applied_an_entry);
    }
}

#[test]
fn a_split_child_is_reported_once_and_its_log_starts_after_the_split() {
    let engine = engine_with_early_vote();
    assert_eq!(
        engine.key_range_for_group(GROUP_1),
        None,
        "nothing is applied yet"
    );
    let mut scenario = SplitScenario::without_flushes();
    run_group_1_up_to(FIRST_SPLIT_INDEX - 1, &mut scenario, &engine);
    assert_eq!(splits_since_startup(&engine), 0);
    assert!(engine.take_split_children().unwrap().is_empty());
    // The revision counts the applied commands. The child continues its parent's count.
    let revision_before_split = engine.revision(GROUP_1).unwrap();

    run_group_1_up_to(FIRST_SPLIT_INDEX, &mut scenario, &engine);

    assert_eq!(splits_since_startup(&engine), 1);
    let [child] = &engine.take_split_children().unwrap()[..] else {
        panic!("expected one child")
    };
    assert!(engine.take_split_children().unwrap().is_empty());
    assert_eq!((child.parent, child.group), (1, 2));
    assert_eq!(child.conf, CHILD_RAFT_CONF);
    assert_eq!(child.applied.index, FIRST_SPLIT_INDEX);
    assert_eq!(child.applied.term, 1);
    assert_eq!(child.applied.revision, revision_before_split);
    assert_eq!(
        engine.applied_index_for_group(child.group),
        Ok(FIRST_SPLIT_INDEX)
    );
    assert_eq!(engine.compacted_index(child.group), Ok(FIRST_SPLIT_INDEX));
    let hard_state = engine.durable_log(child.group).unwrap().hard_state;
    assert_eq!(
        (hard_state.term, hard_state.vote),
        (EARLY_VOTE.term, EARLY_VOTE.vote)
    );
    let range = engine.key_range_for_group(child.group).unwrap();
    assert_eq!(range.start, b"h");
    assert_eq!(range.end, UNBOUNDED);
}

#[test]
fn split_children_survive_a_restart_and_are_not_reported_again() {
    let engine = engine_with_early_vote();
    let mut durable_indexes = DurableIndexes::new();
    SplitScenario::without_flushes()
        .run(&engine, &mut durable_indexes)
        .unwrap();
    assert!(durable_indexes.into_values().eq(LAST_INDEXES));
    let children = engine.take_split_children().unwrap();
    assert!(children.iter().map(|child| child.group).eq([2, 3]));
    assert_eq!(
        engine.durable_log(/* group */ 3).unwrap().hard_state.term,
        1,
        "group 3 has the term of its split entry"
    );

    let engine = engine.restart();
    assert_eq!(splits_since_startup(&engine), 0);
    assert!(engine.take_split_children().unwrap().is_empty());
    let states = engine.recovered_groups();
    assert!(states.iter().map(|state| state.log.group).eq([1, 2, 3]));
    assert!(
        states
            .iter()
            .map(|state| state.applied.index)
            .eq(LAST_INDEXES)
    );
    assert_eq!(states[0].log.compacted_index, 0);
    assert_eq!(states[0].log.conf, None);
    for (child, split_index) in states[1..]
        .iter()
        .zip([FIRST_SPLIT_INDEX, SECOND_SPLIT_INDEX])
    {
        assert_eq!(child.log.compacted_index, split_index);
        assert_eq!(
            child.log.conf,
            Some((split_index, CHILD_RAFT_CONF.to_vec()))
        );
    }
}

fn assert_recovers_and_finishes(
    engine: TestEngine,
    scenario: &mut SplitScenario,
    durable_indexes: DurableIndexes,
) {
    let log_of = |group| {
        let mut logs = engine.recovered_groups().iter().map(|state| &state.log);
        logs.find(|log| log.group == group)
            .expect("no group is lost")
    };
    assert_eq!(log_of(2).hard_state.vote, EARLY_VOTE.vote);
    for (group, durable_index) in durable_indexes {
        assert!(log_of(group).last_index >= durable_index, "group {group}");
    }
    for GroupRecovery { log, applied, .. } in engine.recovered_groups() {
        let is_child = log.group != GROUP_1;
        // A group has no state until its first entry, or the split that creates it, is applied.
        let has_state = applied.index > 0;
        if is_child && has_state {
            assert!(log.hard_state.term >= log.compacted_term);
        }
        if has_state {
            // The state must be the same as when the scenario first applied this index.
            scenario.check_state_hash(&engine, log.group).unwrap();
        } else if is_child {
            assert_eq!(
                log.last_index, 0,
                "a child without state must not have log entries"
            );
        }
    }

    scenario.run(&engine, &mut DurableIndexes::new()).unwrap();
    assert_eq!(
        [1, 2, 3].map(|group| engine.applied_index_for_group(group).unwrap()),
        LAST_INDEXES
    );
}

fn assert_survives_fault_anywhere(mut scenario: SplitScenario, fault: Fault) {
    // A first run without a fault counts the file operations.
    let (engine, mut durable_indexes) = (engine_with_early_vote(), DurableIndexes::new());
    let operation_count = engine
        .dir
        .count_file_operations(|| scenario.run(&engine, &mut durable_indexes).unwrap());
    assert!(
        operation_count > 60,
        "too few operations to test: {operation_count}"
    );
    // The seed selects which unsynced writes are lost.
    let engine = engine.restart_after_power_loss(/* seed */ 1);
    assert_recovers_and_finishes(engine, &mut scenario, durable_indexes);

    for operation in 1..=operation_count {
        println!("{fault:?} at file operation {operation}");
        let (engine, mut durable_indexes) = (engine_with_early_vote(), DurableIndexes::new());
        engine
            .dir
            .fail_nth_file_operation_from_now(operation, fault);
        let _may_fail = scenario.run(&engine, &mut durable_indexes);
        // Even `Fault::PowerLoss` only makes operations fail. Unsynced writes are lost here.
        let engine = engine.restart_after_power_loss(/* seed */ operation);
        assert_recovers_and_finishes(engine, &mut scenario, durable_indexes);
    }
}

#[test]
fn splits_survive_a_power_loss_at_any_operation_without_flushes() {
    assert_survives_fault_anywhere(SplitScenario::without_flushes(), Fault::PowerLoss);
}

#[test]
fn splits_survive_a_power_loss_at_any_operation_with_flushes() {
    assert_survives_fault_anywhere(SplitScenario::with_flushes(), Fault::PowerLoss);
}

#[test]
fn splits_survive_an_io_error_at_any_operation() {
    assert_survives_fault_anywhere(SplitScenario::with_flushes(), Fault::Error);
}

#[test]
fn an_io_error_while_a_start_repeats_the_splits_is_not_taken_for_damage() {
    let crashed_dir = || {
        let dir = new_dir().with_store_rebuild();
        let engine = dir.open();
        SplitScenario::without_flushes()
            .run(&engine, &mut BTreeMap::new())
            .unwrap();
        engine.cut_power(/* seed */ 1);
        drop(engine);
        dir.lose_unsynced_writes(/* seed */ 1);
        dir
    };
    let dir = crashed_dir();
    for operation in 1..=dir.count_file_operations(|| drop(dir.open())) {
        let dir = crashed_dir();
        dir.fail_nth_file_operation_from_now(operation, Fault::Error);
        match dir.try_open() {
            Ok(engine) => assert!(!is_store_damaged(&engine), "at operation {operation}"),
            Err(error) => assert_eq!(error.code, ErrorCode::Io, "at operation {operation}"),
        }
    }
}

#[test]
fn a_child_log_without_a_matching_split_is_rejected() {
    let engine = new_dir().open();
    run_group_1_up_to(
        FIRST_SPLIT_INDEX - 1,
        &mut SplitScenario::without_flushes(),
        &engine,
    );
    let dir = engine.close_and_get_dir();

    // Group 2 gets a log, although the split that creates the group has not happened.
    dir.forge_log_that_starts_after(/* index */ 5, /* group */ 2);
    assert_eq!(dir.open_error().code, ErrorCode::DataDamaged);
}

/// Returns engines that have yet to split, with a corrupt WAL in which the log of `group` starts
/// after the split. They stand for nodes whose store has also lost its latest files.
fn engines_with_damaged_log_ahead_of_store(group: u32) -> Vec<TestEngine> {
    const COMPACTED_INDEX: u64 = FIRST_SPLIT_INDEX + 2;
    let open_corrupted = |seed| {
        let engine = new_dir().open();
        let mut scenario = SplitScenario::without_flushes();
        run_group_1_up_to(FIRST_SPLIT_INDEX - 1, &mut scenario, &engine);
        let dir = engine.close_and_get_dir();
        // The second call writes a checkpoint, which outlasts a corruption of earlier frames.
        dir.forge_log_that_starts_after(COMPACTED_INDEX, group);
        dir.forge_log_that_starts_after(COMPACTED_INDEX, group);
        dir.corrupt_wal(seed).unwrap();
        dir.in_salvage_mode().open()
    };
    let is_ahead = |engine: &TestEngine| engine.compacted_index(group) == Ok(COMPACTED_INDEX);
    let engines: Vec<_> = (1..=8).map(open_corrupted).filter(is_ahead).collect();
    assert!(!engines.is_empty());
    engines
}

fn is_store_damaged(engine: &TestEngine) -> bool {
    let record: serde_json::Value = serde_json::from_str(&engine.damage_json().unwrap()).unwrap();
    !record["reason"].is_null()
}

#[test]
fn a_store_behind_the_damaged_log_of_the_meta_group_is_reported_as_damaged() {
    for engine in engines_with_damaged_log_ahead_of_store(GROUP_1) {
        assert!(is_store_damaged(&engine));
    }
}

#[test]
fn a_split_that_is_repeated_after_a_corruption_keeps_the_keys_of_the_child() {
    for engine in engines_with_damaged_log_ahead_of_store(/* group */ 2) {
        let mut scenario = SplitScenario::without_flushes();
        run_group_1_up_to(FIRST_SPLIT_INDEX, &mut scenario, &engine);
        let engine = engine.close_and_get_dir().open();
        assert!(!is_store_damaged(&engine));
        assert_eq!(engine.applied_index_for_group(2), Ok(FIRST_SPLIT_INDEX));
    }
}

#[test]
fn snapshots_of_split_children_can_be_installed_on_another_node() {
    let leader = new_dir().open();
    SplitScenario::with_flushes()
        .run(&leader, &mut DurableIndexes::new())
        .unwrap();
    let follower = new_dir().with_node_id(2).open();

    // Each child is installed while the follower does not have its parent.
    for group in [3, 2] {
        follower.receive_and_install(&leader.export_snapshot_for_group(group));
        assert_eq!(
            follower.state_hash_for_group(group),
            leader.state_hash_for_group(group)
        );
        assert_eq!(
            follower.key_range_for_group(group).unwrap(),
            leader.key_range_for_group(group).unwrap()
        );
    }
    assert_eq!(follower.key_range_for_group(GROUP_1), None);
    assert_eq!(
        follower.restart().state_hash_for_group(2),
        leader.state_hash_for_group(2)
    );
}

/// *Executing* an entry computes its changes in memory, and *applying* it writes them to RocksDB.
/// An executed entry normally waits for a separate request to apply it. A split does not.
#[test]
fn a_split_is_applied_as_soon_as_it_is_executed() {
    const CHILD_GROUP: u32 = 2;
    let mut engine = DataDir::in_memory().with_threads().open();
    engine.submit_entry(put("a", "1"));
    let split = engine.encode_next_split_entry("m", CHILD_GROUP);
    engine.submit_encoded(&split).unwrap();
    let split_index = engine.last_log_index();
    let last_index = engine.append_durably(put("b", "2"));

    engine.start_execute_up_to(last_index);
    engine.wait_until(|| {
        let executed_index = engine.group_progress(GROUP_1).map(|group| group.executed);
        executed_index == Ok(last_index) && splits_since_startup(&engine) == 1
    });

    // Whether the put after the split is applied too does not matter.
    assert!(engine.applied_index() >= split_index);
    assert_eq!(engine.take_split_children().unwrap()[0].group, CHILD_GROUP);
}

#[test]
fn a_thousand_groups_are_recovered_on_open() {
    const GROUPS: u32 = 1000;
    // Each WAL segment starts with the state of all groups, so the segments must be large.
    let dir = DataDir::in_memory().with_options(|options| options.segment_bytes = 4 * MIB as u64);
    let mut engine = dir.open();
    // Child n takes the keys >= `key(n)` that group 1 still has, so the highest n must go first.
    for child in (2..=GROUPS).rev() {
        let first_key = key(child.into());
        engine.submit_entry(put(&first_key, "1"));
        let split = engine.encode_next_split_entry(&first_key, child);
        engine.submit_encoded(&split).unwrap();
    }
    engine.run_until_idle(); // Writes the submitted entries to the WAL.
    engine.apply_whole_log();
    assert_eq!(
        engine.take_split_children().unwrap().len(),
        GROUPS as usize - 1
    );

    for close in [TestEngine::close_without_flush, TestEngine::close] {
        close(&engine);
        engine = dir.open();
        assert_eq!(engine.recovered_groups().len(), GROUPS as usize);
        // The child with the highest id was split off first, by entry 2.
        let (oldest_child, its_split_index) = (GROUPS, 2);
        assert_eq!(
            engine.applied_index_for_group(oldest_child),
            Ok(its_split_index)
        );
    }
}
