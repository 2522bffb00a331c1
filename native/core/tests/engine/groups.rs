//! Several Raft groups share one storage engine. A group that is blocked must not block the others.
//!
//! The engine *executes* an entry by computing its changes in memory, and *applies* it by also
//! writing them to RocksDB. It has no threads here: `step` runs one unit of its work, and returns
//! whether that made progress.

use crate::support::batches::{GROUP, LogBuilder};
use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::install_fixtures::{Snapshot, empty_follower};
use crate::support::test_engine::Work::QueuedForApplyThread;
use crate::support::test_engine::{TestEngine, empty_log_of, key, put};

const OTHER_GROUP: u32 = 7;

fn value_for(group: u32, index: u64) -> String {
    format!("entry {index} of group {group}")
}

/// A `LogBuilder` encodes the entries of one group, and remembers the last index that it used.
fn append_next_entry(engine: &TestEngine, log: &mut LogBuilder) {
    let text = value_for(log.group, log.index + 1);
    engine.append_durably_to(log, put(key(log.index + 1), text));
}

#[track_caller]
fn assert_has_value_of_entry(engine: &TestEngine, group: u32, index: u64) {
    let found = engine.read_from_memory(group, &[key(index)]).first_value();
    assert_eq!(found, Some(value_for(group, index)));
}

fn snapshot_at_index(leader: &TestEngine, group: u32, index: u64) -> Snapshot {
    let mut log = empty_log_of(group);
    while log.index < index {
        append_next_entry(leader, &mut log);
    }
    leader.apply_whole_log_of(&log);
    leader.export_snapshot_of(group)
}

#[test]
fn snapshots_of_two_groups_with_equal_index_and_term_do_not_collide() {
    let leader = TestEngine::in_memory();
    let snapshots = [GROUP, OTHER_GROUP].map(|group| snapshot_at_index(&leader, group, 5));
    assert_eq!(snapshots[0].info.index, snapshots[1].info.index);
    assert_eq!(snapshots[0].info.term, snapshots[1].info.term);

    // A snapshot is sent in parts. The follower answers with the number of the next missing part.
    let follower = empty_follower();
    for snapshot in &snapshots {
        assert_eq!(follower.receive_announcement(snapshot), Ok(0));
        assert_eq!(follower.receive_one_part(snapshot, 0), Ok(1));
    }
    let follower = follower.restart();
    for snapshot in &snapshots {
        let resumed_at_part = follower.receive_whole_snapshot(snapshot);
        assert_eq!(resumed_at_part, 1);
    }
    for snapshot in &snapshots {
        follower.start_install(snapshot);
    }
    follower.run_until_idle();

    // Each finished installation queues one response.
    assert_eq!(follower.take_all_responses().len(), 2);
    for group in [GROUP, OTHER_GROUP] {
        assert_eq!(follower.state_hash_of(group), leader.state_hash_of(group));
        assert_has_value_of_entry(&follower, group, 5);
    }
}

#[test]
fn a_snapshot_install_suspends_apply_only_for_its_own_group() {
    let (leader, mut follower) = (TestEngine::in_memory(), empty_follower());
    let snapshot = snapshot_at_index(&leader, OTHER_GROUP, 5);
    follower.receive_whole_snapshot(&snapshot);

    follower.start_install(&snapshot);
    // Between the steps of the installation in `OTHER_GROUP`, `GROUP` executes new entries.
    while follower.step().unwrap() && follower.last_log_index() < 30 {
        let wal_write = follower.submit_entry(put("a", "1"));
        while !follower.is_durable(wal_write) && follower.step().unwrap() {}
        let was_executed_at_once = follower.execute(GROUP, follower.last_log_index()).unwrap();
        assert!(was_executed_at_once, "entry {}", follower.last_log_index());
    }
    follower.run_until_idle();
    follower.apply_whole_log();

    assert!(
        follower.last_log_index() > 3,
        "the installation takes several steps"
    );
    assert_eq!(
        follower.applied_index_of(GROUP),
        Ok(follower.last_log_index())
    );
    assert_eq!(
        follower.state_hash_of(OTHER_GROUP),
        leader.state_hash_of(OTHER_GROUP)
    );
}

/// The engine limits the memory of entries that are executed but not applied. A group cannot apply
/// while it installs a snapshot, so its entries must not count against the other groups.
#[test]
fn an_installing_group_with_many_unapplied_bytes_does_not_block_others() {
    const UNAPPLIED_MIB_MAX: u32 = 16;
    let leader = TestEngine::in_memory();
    let snapshot = snapshot_at_index(&leader, OTHER_GROUP, 40);
    // The WAL needs room for entries of 1 MiB.
    let follower_dir = DataDir::in_memory()
        .with_node_id(2)
        .with_options(|options| {
            options.segment_bytes = 4 * MIB as u64;
            options.queue_bytes_max = 4 * MIB as u64;
        });
    let mut follower = follower_dir.open();
    let small_entry = follower.append_durably(put("a", "1"));
    let mut other_log = empty_log_of(OTHER_GROUP);
    for _ in 0..UNAPPLIED_MIB_MAX + 1 {
        follower.append_durably_to(&mut other_log, put("almost 1 MiB", vec![7; MIB - 4096]));
        follower.execute(OTHER_GROUP, other_log.index).unwrap();
        follower.run_until_idle();
        // Discards the replies to the entry's commands, so that their queue does not fill up.
        follower.take_entry_results();
    }
    follower.receive_whole_snapshot(&snapshot);
    follower.start_install(&snapshot);
    for _ in 0..5 {
        assert!(follower.step().unwrap(), "the installation is under way");
    }

    follower.execute(GROUP, small_entry).unwrap();
    let becomes_idle = (0..1000).any(|_| !follower.step().unwrap());

    assert!(becomes_idle);
    assert_eq!(follower.take_indexes_of_results(), [small_entry]);
    assert_eq!(
        follower.state_hash_of(OTHER_GROUP),
        leader.state_hash_of(OTHER_GROUP)
    );
}

#[test]
fn executed_entries_of_several_groups_are_written_and_retried_together() {
    let engine = TestEngine::in_memory();
    let groups = [GROUP, OTHER_GROUP, OTHER_GROUP + 1];
    let applied_indexes = || groups.map(|group| engine.applied_index_of(group).unwrap());
    let mut logs = groups.map(empty_log_of);
    let mut execute_and_queue_one_entry_per_group = || {
        for log in &mut logs {
            append_next_entry(&engine, log);
        }
        for log in &logs {
            let was_executed_at_once = engine.execute(log.group, log.index).unwrap();
            assert!(was_executed_at_once);
        }
        for log in &logs {
            assert_eq!(
                engine.queue_apply_up_to(log.group, log.index),
                QueuedForApplyThread
            );
        }
    };

    execute_and_queue_one_entry_per_group();
    assert!(engine.step().unwrap());
    assert_eq!(applied_indexes(), [1, 1, 1]);

    execute_and_queue_one_entry_per_group();
    engine.dir.fail_next_store_writes(1);
    assert!(!engine.step().unwrap());
    assert_eq!(applied_indexes(), [1, 1, 1]);
    assert!(engine.step().unwrap());
    assert_eq!(applied_indexes(), [2, 2, 2]);

    for group in groups {
        assert_has_value_of_entry(&engine, group, 1);
        assert_has_value_of_entry(&engine, group, 2);
    }
}
