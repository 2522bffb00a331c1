//! Removing a replica from a node. After any failure, either the whole replica or only its
//! *tombstone* (a durable mark of the removal) remains. Other groups in the same keyspace (RocksDB
//! key prefix) keep their data.
//!
//! In `SplitScenario`, group 2 splits off from group 1, and group 3 from group 2. `LAST_INDEXES`
//! has the index at which each of their logs ends.

use std::collections::BTreeMap;

use eraft_core::engine::{EngineError, EngineHandle, ErrorCode, delete_memory_disk, memory_files};
use eraft_core::sys::Fault;
use eraft_core::wal::HardState;

use crate::support::batches::GROUP;
use crate::support::engines::*;
use crate::support::snapshots::*;
use crate::support::split_scenario::{LAST_INDEXES, SplitScenario, small_options};

/// Identifies the removed replica. The low 32 bits are the node id, here 1. The high bits are
/// arbitrary in these tests.
const REPLICA_ID: u64 = 7 << 32 | 1;
/// An arbitrary request id, which the response repeats.
const REMOVE_TAG: u32 = 9;
/// The status of a successful response.
const SUCCESS: u32 = 0;

/// Submits and applies the entries of `scenario` that the engine has not applied yet.
fn run_to_end(scenario: &mut SplitScenario, handle: &EngineHandle) -> Result<(), EngineError> {
    // `run` reports each group's last durable index in this map. These tests ignore it.
    let mut durable_indexes = BTreeMap::new();
    scenario.run(handle, &mut durable_indexes)
}

/// Returns an engine with three groups in one keyspace. Group 2 also has a snapshot.
fn open_with_three_groups(name: &str, scenario: &mut SplitScenario) -> EngineHandle {
    let handle = open(small_options(name)).unwrap();
    run_to_end(scenario, &handle).unwrap();
    create_snapshot_of(&handle, 2);
    handle
}

fn remove(handle: &EngineHandle, group: u32) -> Result<(), EngineError> {
    handle.remove_group(group, REPLICA_ID, REMOVE_TAG)?;
    try_await_response(handle, REMOVE_TAG).map(drop)
}

/// Returns true if only the group's tombstone remains.
fn is_removed(handle: &EngineHandle, group: u32) -> bool {
    handle.tombstones().unwrap() == [(group, REPLICA_ID)]
        && handle.key_range_and_size(group).unwrap().is_none()
        && handle.durable_log(group).unwrap().last_index == 0
        && handle.latest_snapshot(group).unwrap().is_none()
}

#[test]
fn a_removed_replica_can_be_recreated_from_a_snapshot() {
    let name = disk_name("remove");
    // With `true`, the scenario would also flush the store and compact the log as it runs.
    let mut scenario = SplitScenario::new(/* with flushes */ false);
    let handle = open_with_three_groups(&name, &mut scenario);
    let info = create_snapshot_of(&handle, 2);
    let parts = read_parts(&handle, &info);
    // A digest is the applied index and a hash of the group's state.
    let digest = handle.digest(2).unwrap();
    let vote = |term, vote| HardState {
        term,
        vote,
        commit: 0,
    };
    handle
        .submit(&[], vec![(2, vote(/* term */ 9, /* for node */ 4))])
        .unwrap();
    remove(&handle, 2).unwrap();
    assert!(is_removed(&handle, 2));
    assert!(
        is_removed(&handle, 2),
        "reading the state does not change it"
    );
    // The other groups are unaffected: `check_digest` compares a group's digest with the expected
    // one.
    for group in [GROUP, 3] {
        scenario.check_digest(&handle, group).unwrap();
    }
    // The new replica starts with a fresh hard state, so a lower term is accepted.
    handle.submit(&[], vec![(2, vote(3, 8))]).unwrap();
    run_until_idle(&handle);
    assert_eq!(handle.durable_log(2).unwrap().hard_state, vote(3, 8));
    // Simulates a power loss. The seed decides which unsynced writes are lost.
    handle.engine().crash(/* seed */ 1).unwrap();
    let handle = open(small_options(&name)).unwrap();
    assert_eq!(
        handle.durable_log(2).unwrap().hard_state,
        vote(3, 8),
        "the new replica's vote survives a crash"
    );
    send_snapshot(&parts, &info, &handle);
    install_snapshot(&handle, &info);
    assert_eq!(handle.digest(2).unwrap(), digest);
    assert_eq!(
        handle.tombstones().unwrap(),
        [(2, REPLICA_ID)],
        "the old replica's tombstone remains"
    );
    close(handle);
    let handle = open(small_options(&name)).unwrap();
    assert_eq!(handle.digest(2).unwrap(), digest);
    let applied = [1, 2, 3].map(|group| handle.applied(group).unwrap());
    assert_eq!(applied, LAST_INDEXES);
}

#[test]
fn a_tombstone_prevents_a_later_split_from_creating_the_group() {
    let name = disk_name("early");
    let handle = open(small_options(&name)).unwrap();
    remove(&handle, 2).unwrap();
    let mut scenario = SplitScenario::new(/* with flushes */ false);
    run_to_end(&mut scenario, &handle).unwrap();
    assert_eq!(handle.applied(GROUP).unwrap(), LAST_INDEXES[0]);
    // `take_split_children` lists the groups that applied splits have created.
    assert!(is_removed(&handle, 2) && handle.take_split_children().unwrap().is_empty());
}

/// The child of a split must survive the removal of the parent's log, which holds the split entry.
#[test]
fn removing_a_parent_keeps_its_split_children() {
    let name = disk_name("parent");
    let mut scenario = SplitScenario::new(/* with flushes */ false);
    let handle = open_with_three_groups(&name, &mut scenario);
    remove(&handle, 2).unwrap();
    handle.engine().crash(/* seed */ 3).unwrap();
    let handle = open(small_options(&name)).unwrap();
    assert!(is_removed(&handle, 2));
    run_to_end(&mut scenario, &handle).unwrap();
    for (group, last) in [(1, LAST_INDEXES[0]), (3, LAST_INDEXES[2])] {
        assert_eq!(handle.applied(group).unwrap(), last);
    }
}

/// Reopens the engine and checks that group 2 is either intact or fully removed. If the removal was
/// `acknowledged`, the group must be removed.
fn check_recovery(name: &str, scenario: &mut SplitScenario, acknowledged: bool, context: &str) {
    let handle = open(small_options(name)).unwrap_or_else(|e| panic!("{context}: {e}"));
    let removed = is_removed(&handle, 2);
    assert!(
        removed || !acknowledged,
        "{context}: an acknowledged removal was undone"
    );
    assert!(
        removed || handle.tombstones().unwrap().is_empty(),
        "{context}: the replica is only partly removed"
    );
    // `recovered` lists the Raft groups that were found on disk at startup.
    let recovered_groups = handle.recovered().iter().map(|group| group.log.group);
    let remaining_groups = if removed { vec![1, 3] } else { vec![1, 2, 3] };
    assert_eq!(
        recovered_groups.collect::<Vec<_>>(),
        remaining_groups,
        "{context}"
    );
    run_to_end(scenario, &handle).unwrap_or_else(|e| panic!("{context}: {e}"));
    for group in remaining_groups {
        let last = LAST_INDEXES[group as usize - 1];
        assert_eq!(
            handle.applied(group).unwrap(),
            last,
            "{context}: group {group}"
        );
        scenario.check_digest(&handle, group).unwrap();
    }
    remove(&handle, 2).unwrap_or_else(|e| panic!("{context}: {e}"));
    assert!(is_removed(&handle, 2), "{context}");
}

/// The first pass injects no fault and counts the removal's file operations. With `flushes`, the
/// scenario flushes the store and compacts the log as it runs.
fn inject_fault_at_every_operation(flushes: bool, fault: Fault) {
    let mut scenario = SplitScenario::new(flushes);
    let mut operations = 1;
    let mut operation = 0;
    while operation < operations {
        let name = disk_name("gone");
        let handle = open_with_three_groups(&name, &mut scenario);
        let files = memory_files(&name).unwrap();
        let before = files.operation_count();
        if operation > 0 {
            files.fail_at(before + operation, fault);
        }
        let outcome = remove(&handle, 2);
        if operation == 0 {
            outcome.clone().unwrap();
            operations = files.operation_count() - before + 1;
            assert!(operations > 5, "{operations}");
        }
        handle.engine().crash(/* seed */ operation).unwrap();
        let context = format!("{fault:?} at operation {operation} ({outcome:?})");
        check_recovery(&name, &mut scenario, outcome.is_ok(), &context);
        delete_memory_disk(&name);
        operation += 1;
    }
}

#[test]
fn removal_is_atomic_under_a_power_loss_at_any_operation() {
    inject_fault_at_every_operation(/* with flushes */ false, Fault::PowerLoss);
    inject_fault_at_every_operation(/* with flushes */ true, Fault::PowerLoss);
}

#[test]
fn removal_is_atomic_under_an_io_error_at_any_operation() {
    inject_fault_at_every_operation(/* with flushes */ true, Fault::Error);
}

#[test]
fn removal_is_atomic_under_a_crash_between_any_two_steps() {
    let mut scenario = SplitScenario::new(/* with flushes */ false);
    let mut steps = 0;
    loop {
        let name = disk_name("steps");
        let handle = open_with_three_groups(&name, &mut scenario);
        handle.remove_group(2, REPLICA_ID, REMOVE_TAG).unwrap();
        let has_more_steps = (0..steps).all(|_| handle.step().unwrap());
        let acknowledged = take_responses(&handle)
            .iter()
            .any(|(tag, ..)| *tag == REMOVE_TAG);
        match steps % 2 {
            0 => handle.engine().crash(/* seed */ steps).unwrap(),
            _ => handle.engine().close(/* flush */ true),
        }
        check_recovery(
            &name,
            &mut scenario,
            acknowledged,
            &format!("after {steps} steps"),
        );
        delete_memory_disk(&name);
        if !has_more_steps {
            break;
        }
        steps += 1;
    }
    assert!(steps > 5, "{steps}");
}

#[test]
fn a_removal_resumed_at_startup_survives_another_power_loss() {
    let mut scenario = SplitScenario::new(/* with flushes */ false);
    let mut crash_during_removal = || {
        let name = disk_name("again");
        let handle = open_with_three_groups(&name, &mut scenario);
        handle.remove_group(2, REPLICA_ID, REMOVE_TAG).unwrap();
        // Runs until the group is gone from the store, which is before the removal has finished.
        while handle.key_range_and_size(2).unwrap().is_some() {
            handle.step().unwrap();
        }
        handle.engine().crash(/* seed */ 1).unwrap();
        name
    };
    let name = crash_during_removal();
    let files = memory_files(&name).unwrap();
    let before = files.operation_count();
    drop(open(small_options(&name)).unwrap());
    let operations = files.operation_count() - before;
    for operation in 1..=operations {
        let name = crash_during_removal();
        let files = memory_files(&name).unwrap();
        files.fail_at(files.operation_count() + operation, Fault::PowerLoss);
        if let Ok(handle) = open(small_options(&name)) {
            let _ = handle.engine().crash(/* seed */ operation);
        } else {
            eraft_core::engine::crash_memory_disk(&name, operation).unwrap();
        }
        let handle =
            open(small_options(&name)).unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        assert!(is_removed(&handle, 2), "operation {operation}");
        drop(handle);
        delete_memory_disk(&name);
    }
}

#[test]
fn requests_for_a_group_that_is_being_removed_are_rejected() {
    let name = disk_name("busy");
    let mut scenario = SplitScenario::new(/* with flushes */ false);
    let handle = open_with_three_groups(&name, &mut scenario);
    handle.remove_group(2, REPLICA_ID, REMOVE_TAG).unwrap();
    handle.remove_group(2, REPLICA_ID, /* tag */ 10).unwrap();
    handle.create_snapshot(2, /* tag */ 11).unwrap();
    run_until_idle(&handle);
    let responses = take_responses(&handle);
    let status = |tag: u32| {
        let (_, status, _) = responses
            .iter()
            .find(|(response_tag, ..)| *response_tag == tag)
            .unwrap();
        *status
    };
    let busy = u32::from(ErrorCode::Overloaded.wire_code());
    assert_eq!([REMOVE_TAG, 10, 11].map(status), [SUCCESS, busy, busy]);
    assert_eq!(handle.failure(), None);
    assert!(is_removed(&handle, 2));
}
