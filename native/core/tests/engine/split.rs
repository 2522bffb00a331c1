//! Shard splits in the storage engine. A split moves a Raft group's upper keys to a new group, the
//! *child*, whose log continues from the index of the split entry. Children must be reported, their
//! logs initialized, and no group lost in a power failure.
//!
//! `SplitScenario` is a fixed series of entries. Group 1 (`GROUP`) splits off group 2 at key `h`
//! and index 7. Group 2 then splits off group 3 at key `p` and index 11.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use eraft_core::command::Split;
use eraft_core::engine::{
    Engine, EngineHandle, ErrorCode, Options, delete_memory_disk, memory_files,
};
use eraft_core::record::KIND_SPLIT;
use eraft_core::sys::Fault;
use eraft_core::wal::{HardState, Wal, WalOptions};

use crate::support::batches::{GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::snapshots::*;
use crate::support::split_scenario::{LAST_INDEXES, SplitScenario, small_options};

/// A vote in group 2, cast before this node has applied the split that creates the group. That
/// happens when other nodes apply the split first and hold an election. `vote` is the candidate's
/// replica id; its value is arbitrary.
const VOTE: HardState = HardState {
    term: 9,
    vote: 5 << 32 | 1,
    commit: 0,
};

#[test]
fn a_split_child_is_reported_once_and_its_log_starts_after_the_split() {
    let name = disk_name("birth");
    let handle = open(small_options(&name)).unwrap();
    handle
        .submit(/* records */ &[], vec![(/* group */ 2, VOTE)])
        .unwrap();
    // Nothing is applied yet, so group 1 has no key range. `take_split_children` returns the
    // children created since its last call.
    assert!(
        handle.key_range_and_size(GROUP).unwrap().is_none()
            && handle.take_split_children().unwrap().is_empty()
    );
    let mut scenario = SplitScenario::new(/* flushes */ false);
    // The last index of each group that the WAL has reported as durable.
    let mut acknowledged_indexes = BTreeMap::new();
    // Each `advance` submits and applies one entry. The seventh is the split.
    for _ in 0..7 {
        assert_eq!(handle.poll().split_count, 0);
        assert!(
            scenario
                .advance(&handle, GROUP, &mut acknowledged_indexes)
                .unwrap()
        );
    }
    // `split_count` counts the children created since the engine was opened.
    assert_eq!(handle.poll().split_count, 1);
    let children = handle.take_split_children().unwrap();
    assert_eq!(
        (children.len(), handle.take_split_children().unwrap().len()),
        (1, 0)
    );
    let child = &children[0];
    assert_eq!(
        (child.group, child.parent, &child.conf[..]),
        (2, GROUP, &b"members"[..])
    );
    assert_eq!(
        (
            child.applied.index,
            child.applied.term,
            child.applied.revision
        ),
        (7, 1, 6)
    );
    assert_eq!(
        (
            handle.applied(2).unwrap(),
            handle.compacted_index(2).unwrap()
        ),
        (7, 7)
    );
    // `durable_log` describes the group's log as it is on disk.
    let state = handle.durable_log(2).unwrap().hard_state;
    assert_eq!(
        (state.term, state.vote),
        (VOTE.term, VOTE.vote),
        "the earlier vote is kept"
    );
    let (range, _size) = handle.key_range_and_size(2).unwrap().unwrap();
    assert_eq!((&range.start[..], &range.end[..]), (&b"h"[..], &b""[..]));

    // Runs the rest of the scenario. `LAST_INDEXES` has the final index of groups 1, 2 and 3.
    scenario.run(&handle, &mut acknowledged_indexes).unwrap();
    assert_eq!(handle.take_split_children().unwrap()[0].group, 3);
    assert_eq!(
        handle.durable_log(3).unwrap().hard_state.term,
        1,
        "the hard state's term is at least the term of the log"
    );
    assert_eq!(
        acknowledged_indexes.into_values().collect::<Vec<_>>(),
        LAST_INDEXES
    );
    close(handle);

    let handle = open(small_options(&name)).unwrap();
    assert_eq!(
        (
            handle.poll().split_count,
            handle.take_split_children().unwrap().len()
        ),
        (0, 0)
    );
    // `recovered` returns each group's state as it was loaded by `open`.
    let groups = handle.recovered().iter();
    let found: Vec<_> = groups
        .map(|group| {
            let conf = group.log.conf.clone();
            (
                group.log.group,
                group.applied.index,
                group.log.compacted_index,
                conf,
            )
        })
        .collect();
    let conf = |index| Some((index, b"members".to_vec()));
    let [first, second, third] = LAST_INDEXES;
    assert_eq!(
        found,
        [
            (1, first, 0, None),
            (2, second, 7, conf(7)),
            (3, third, 11, conf(11))
        ]
    );
}

/// Reopens the engine after a crash, checks what was recovered, and runs the scenario to its end.
fn check_recovery(
    name: &str,
    scenario: &mut SplitScenario,
    acknowledged_indexes: &BTreeMap<u32, u64>,
    context: &str,
) {
    let handle = open(small_options(name)).unwrap_or_else(|e| panic!("{context}: {e}"));
    let mut voted = false;
    for group in handle.recovered() {
        let log = &group.log;
        let acknowledged = acknowledged_indexes.get(&log.group).copied().unwrap_or(0);
        assert!(log.last_index >= acknowledged, "{context}: {log:?}");
        // A child that has log entries must also have its data in the store.
        let has_state = group.applied.index > 0 || log.last_index == 0 || log.group == GROUP;
        assert!(has_state, "{context}: {log:?}");
        voted |= log.group == 2 && log.hard_state.vote == VOTE.vote;
        if group.applied.index > 0 {
            // The checksum of the state must equal the one seen earlier at the same index.
            scenario.check_digest(&handle, log.group).unwrap();
        }
    }
    assert!(voted, "{context}: a vote was lost");
    for group in acknowledged_indexes.keys() {
        let exists = handle
            .recovered()
            .iter()
            .any(|recovered| recovered.log.group == *group);
        assert!(exists, "{context}: group {group} was lost");
    }
    scenario
        .run(&handle, &mut BTreeMap::new())
        .unwrap_or_else(|e| panic!("{context}: {e}"));
    let applied = [1, 2, 3].map(|group| handle.applied(group).unwrap());
    assert_eq!(applied, LAST_INDEXES, "{context}");
}

/// Runs the scenario once per file operation, with `fault` injected into that operation, and checks
/// the recovery. With `flushes`, the scenario also flushes the store and compacts the log.
fn inject_fault_at_every_operation(flushes: bool, fault: Fault) {
    let mut scenario = SplitScenario::new(flushes);
    let run = |scenario: &mut SplitScenario, operation: Option<u64>| {
        let name = disk_name("split");
        let handle = open(small_options(&name)).unwrap();
        handle
            .submit(/* records */ &[], vec![(/* group */ 2, VOTE)])
            .unwrap();
        // Makes the vote durable before any fault is injected.
        handle.start_wal_write().unwrap();
        run_until_idle(&handle);
        let files = memory_files(&name).unwrap();
        let before = files.operation_count();
        if let Some(operation) = operation {
            files.fail_at(before + operation, fault);
        }
        let mut acknowledged_indexes = BTreeMap::new();
        let completed = scenario.run(&handle, &mut acknowledged_indexes);
        let operations = files.operation_count() - before;
        handle
            .engine()
            .crash(/* seed */ operation.unwrap_or(1))
            .unwrap();
        (name, acknowledged_indexes, completed.is_ok(), operations)
    };
    let (name, acknowledged_indexes, completed, operations) = run(&mut scenario, None);
    assert!(completed && operations > 60, "{operations}");
    check_recovery(&name, &mut scenario, &acknowledged_indexes, "at the end");
    for operation in 1..=operations {
        let (name, acknowledged_indexes, ..) = run(&mut scenario, Some(operation));
        let context = format!("{fault:?} at operation {operation} of {operations}");
        check_recovery(&name, &mut scenario, &acknowledged_indexes, &context);
        delete_memory_disk(&name);
    }
}

#[test]
fn splits_survive_a_power_loss_at_any_operation_without_flushes() {
    inject_fault_at_every_operation(/* flushes */ false, Fault::PowerLoss);
}

#[test]
fn splits_survive_a_power_loss_at_any_operation_with_flushes() {
    inject_fault_at_every_operation(/* flushes */ true, Fault::PowerLoss);
}

#[test]
fn splits_survive_an_io_error_at_any_operation() {
    inject_fault_at_every_operation(/* flushes */ true, Fault::Error);
}

#[test]
fn a_child_log_without_a_matching_split_is_rejected() {
    let name = disk_name("orphan");
    let handle = open(small_options(&name)).unwrap();
    let mut scenario = SplitScenario::new(/* flushes */ false);
    for _ in 0..6 {
        scenario
            .advance(&handle, GROUP, &mut BTreeMap::new())
            .unwrap();
    }
    close(handle);
    let fs = memory_files(&name).unwrap();
    // Opens the WAL directly, without the engine. The option values and the progress callback do
    // not matter here.
    let options = WalOptions {
        segment_bytes: 8 * 1024,
        segment_bytes_first: None,
        growth_threshold_bytes: 0,
        tail_bytes: 4 * 1024,
        frame_bytes_max: 4 * 1024,
        threads: false,
        direct_io: false,
        busy_poll: std::time::Duration::ZERO,
        salt: 99,
        repair_groups: Vec::new(),
        clock_micros: Arc::new(|| 0),
    };
    let dir = Path::new("/data/log");
    let (wal, _) = Wal::open(fs, dir, options, Arc::new(|| ())).unwrap();
    // `rebase` restarts a log after a given entry, as a snapshot install does. Here it gives
    // group 2 a log that starts after index 5, although the split has not happened.
    let (group, index, term, time, next_revision, conf) = (2, 5, 1, 0, 1, None);
    wal.rebase(group, index, term, time, next_revision, conf)
        .unwrap();
    wal.close().unwrap();
    drop(wal);
    assert_eq!(
        error_code(open(small_options(&name))),
        ErrorCode::DataDamaged
    );
}

#[test]
fn snapshots_of_split_children_can_be_installed_on_another_node() {
    let (source_disk, target_disk) = (disk_name("half"), disk_name("other"));
    let handle = open(small_options(&source_disk)).unwrap();
    let mut scenario = SplitScenario::new(/* flushes */ true);
    scenario.run(&handle, &mut BTreeMap::new()).unwrap();
    let target = open(second_node_options(&target_disk)).unwrap();
    for group in [3, 2] {
        let info = create_snapshot_of(&handle, group);
        send_snapshot(&read_parts(&handle, &info), &info, &target);
        install_snapshot(&target, &info);
        assert_eq!(target.digest(group).unwrap(), handle.digest(group).unwrap());
        let (target_range, _size) = target.key_range_and_size(group).unwrap().unwrap();
        let (source_range, _size) = handle.key_range_and_size(group).unwrap().unwrap();
        assert_eq!(target_range, source_range);
    }
    assert!(target.key_range_and_size(GROUP).unwrap().is_none());
    close(target);
    let target = open(second_node_options(&target_disk)).unwrap();
    assert_eq!(target.digest(2).unwrap(), handle.digest(2).unwrap());
}

/// Returns the options for a second node.
fn second_node_options(name: &str) -> Options {
    Options {
        node_id: 2,
        ..small_options(name)
    }
}

/// *Executing* an entry computes its effects in memory, and *applying* it writes them to RocksDB.
/// That write may be delayed, but not for a split. This test uses the apply thread; the other tests
/// step the engine manually.
#[test]
fn a_split_is_written_as_soon_as_it_is_executed() {
    let name = disk_name("soon");
    // The engine calls `notify` when it makes progress, which wakes `wait_notified`.
    let (notify, notifications) = notify_channel();
    let engine = Engine::open(threaded_options(&name)).unwrap();
    let handle = EngineHandle::new(engine, Some(notify)).unwrap();
    let mut log = LogBuilder::default();
    let first = log.record(&[put(1, 1)]);
    let split = Split {
        group: 2,
        key: b"m".to_vec(),
        conf: Vec::new(),
    };
    // Builds the next log entry from a kind and a payload. A split holds no client commands.
    let second = log.raw_record(KIND_SPLIT, &split.encode(), /* command count */ 0);
    let third = log.record(&[put(2, 2)]);
    let seq = handle
        .submit(
            &[first, second, third].concat(),
            /* hard_states */ Vec::new(),
        )
        .unwrap();
    handle.start_wal_write().unwrap();
    wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
    handle.execute(GROUP, /* up to index */ 3).unwrap();
    wait_notified(&handle, &notifications, || {
        handle.executed(GROUP).unwrap() == 3 && handle.poll().split_count == 1
    });
    assert!(handle.applied(GROUP).unwrap() >= 2);
    assert_eq!(handle.take_split_children().unwrap()[0].group, 2);
}

#[test]
fn a_thousand_groups_are_recovered_on_open() {
    const GROUPS: u32 = 1000;
    let name = disk_name("thousand");
    let large = || Options {
        segment_bytes: 4 * MIB as u64,
        ..memory_options(&name)
    };
    let handle = open(large()).unwrap();
    let mut log = LogBuilder::default();
    let mut records = Vec::new();
    for group in (2..=GROUPS).rev() {
        let key = format!("key-{group:04}");
        records.extend(log.record(&[put(group.into(), 1)]));
        let split = Split {
            group,
            key: key.into(),
            conf: vec![1; 100],
        };
        records.extend(log.raw_record(KIND_SPLIT, &split.encode(), /* command count */ 0));
    }
    handle
        .submit(&records, /* hard_states */ Vec::new())
        .unwrap();
    run_until_idle(&handle);
    handle
        .apply(GROUP, log.index, /* want_results */ false)
        .unwrap();
    run_until_idle(&handle);
    assert_eq!(
        handle.take_split_children().unwrap().len(),
        GROUPS as usize - 1
    );
    for flush in [false, true] {
        handle.engine().close(flush);
        let handle = open(large()).unwrap();
        assert_eq!(handle.recovered().len(), GROUPS as usize);
        // The highest group was split off first, by entry 2.
        assert_eq!(handle.applied(GROUPS).unwrap(), 2);
        handle.engine().close(/* flush */ true);
    }
}
